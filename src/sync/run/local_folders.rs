//! Handles the local directories of a download. They are created with restricted permissions before
//! files are written into them. Their final times and modes are set afterwards, because each write
//! changes a directory's modification time.
//!
//! Paths are relative to the transfer's root folder, whose own path is empty. A *step* is the path
//! of a source entry that may have to be copied or updated, together with how the destination
//! differs. The *surplus* is the set of paths that `--delete` removes. A path is *respelled* if the
//! destination has it in another letter case, on a file system that ignores case.

use std::collections::BTreeSet;

use jangada_client::Error;

use super::{Route, Run, Step};
use crate::file_system::attributes::TimeAndMode;
use crate::local::LocalFolder;
use crate::plan::{Compare, Difference};
use crate::reporter::Action;
use crate::side::{Entry, downwards, is_folder, split};

impl<'a> Run<'a> {
    /// Returns the local destination, or `None` if this is not a download or is a dry run.
    fn local_dest(&self) -> Option<&'a LocalFolder<'a>> {
        match self.route {
            Route::Down(_, local) if !self.settings.dry_run => Some(local),
            _ => None,
        }
    }

    /// Returns the time and the mode that the destination's folder `path` should get.
    fn time_and_mode_for(&self, path: &str) -> TimeAndMode {
        let is_preserved = self.settings.preserve && self.settings.folders;
        match self.source.entries.get(path) {
            Some(entry) if is_preserved => entry.time_and_mode,
            _ => TimeAndMode::NONE,
        }
    }

    /// Restricts each existing local folder: takes away the permissions for group and others that
    /// its source lacks.
    ///
    /// A read-only folder whose contents will change is also made writable for its owner. This is
    /// done only if the transfer would set the folder's mode or delete the folder anyway.
    pub(super) fn prepare_local_folders(&self, steps: &[Step<'_>], surplus: &BTreeSet<String>) {
        let Some(local) = self.local_dest() else { return };

        // Collect the folders in or below which an entry is created, deleted or renamed. For the
        // entry `a/b/c`, these are the root folder, `a/` and `a/b/`.
        let is_copy = |step: &&Step<'_>| step.1 != Difference::TimeAndMode;
        let copied = steps.iter().filter(is_copy).map(|step| step.0);
        let deleted_or_renamed = surplus.iter().chain(self.respelled.keys()).map(String::as_str);
        let changed_folders: BTreeSet<_> =
            copied.chain(deleted_or_renamed).flat_map(|path| downwards(split(path).0)).collect();

        for path in self.dest.entries.keys().filter(|path| is_folder(path)) {
            let mode = self.time_and_mode_for(path).mode();
            // `source_path` equals `path`. But it borrows from the source's listing, and so lives
            // long enough for `mark_unusable_on_error` to store it.
            if let Some(mode) = mode
                && let Some((source_path, _)) = self.source.entries.get_key_value(path)
            {
                self.mark_unusable_on_error(source_path, local.restrict(source_path, mode));
            }

            let is_to_be_deleted = self.settings.delete && !self.source.entries.contains_key(path);
            if changed_folders.contains(path.as_str()) && (mode.is_some() || is_to_be_deleted) {
                local.make_writable(path);
            }
        }
    }

    /// Creates the local folders that these steps need, parents first.
    pub(super) fn create_local_folders(&self, steps: &[Step<'a>]) {
        let Some(local) = self.local_dest() else { return };
        let needed = steps.iter().flat_map(|step| downwards(step.0)).filter(|it| is_folder(it));
        for path in needed.chain([""]).collect::<BTreeSet<_>>() {
            // `check_way` returns `Ok(None)` if nothing in the destination blocks the path.
            let is_missing = !self.dest.entries.contains_key(path);
            if is_missing && matches!(self.check_way(path), Ok(None)) {
                let mode = self.source.entries[path].time_and_mode.mode();
                self.mark_unusable_on_error(path, local.create_folder(path, mode));
            }
        }
    }

    /// If preparing the local folder `path` has failed, reports the error and marks the folder as
    /// unusable, so that no file is written into it.
    fn mark_unusable_on_error(&self, path: &'a str, prepared: Result<(), Error>) {
        if let Err(error) = prepared {
            self.report.fail(path, &error);
            self.unusable.borrow_mut().insert(path);
        }
    }

    /// Returns whether the local folder `path` could not be created or restricted.
    pub(super) fn is_unusable(&self, path: &str) -> bool {
        self.unusable.borrow().contains(path)
    }

    /// Completes a download. With `--delete`, renames the local entries whose names differ from the
    /// source's only in letter case. Then sets the times and modes of the folders.
    pub(super) fn finish_local_folders(&self) {
        let Route::Down(_, local) = self.route else { return };

        // Rename the entries, children first. A folder that contains excluded or skipped entries
        // (`spares_below`) keeps its name, because the exclude patterns might not match them under
        // the new name.
        let paths = self.respelled.keys().rev().filter(|it| !self.dest.spares_below(it));
        for path in paths {
            if !self.settings.delete || self.report.has_failures() {
                continue;
            }
            let renamed = if self.settings.dry_run { Ok(()) } else { local.respell(path) };
            match renamed {
                Ok(()) => self.report.done(Action::Update, path, 0),
                Err(error) => self.report.fail(path, &error),
            }
        }

        // Set the times and modes of the folders, children first.
        let Some(local) = self.local_dest() else { return };
        let paths = self.source.entries.keys().chain(self.dest.entries.keys());
        let folders: BTreeSet<_> = paths.filter(|path| is_folder(path)).collect();
        for path in folders.into_iter().rev() {
            if let Err(error) = self.finish_local_folder(local, path) {
                self.report.fail(path, &error);
            }
        }
    }

    /// Takes back a folder's temporary write permission, and sets its final time and mode.
    fn finish_local_folder(&self, local: &LocalFolder<'_>, path: &str) -> Result<(), Error> {
        local.restore_mode(path)?;
        let time_and_mode = self.time_and_mode_for(path);
        let existing = self.dest.entries.get(path);

        // Skip a folder that something blocks, or that could not be created or restricted. Its
        // error has been reported already.
        let is_usable = self.check_way(path).is_ok() && !self.is_unusable(path);
        if time_and_mode != TimeAndMode::NONE && is_usable {
            let has_changed = self.set_local_time_and_mode(
                local,
                path,
                time_and_mode,
                // The local path must still match this entry. A folder that this transfer has
                // created was never listed, so pass `IMPLIED`, which matches any folder.
                existing.unwrap_or(&Entry::IMPLIED),
            )?;
            // Report an update only if the folder's own step has not reported a copy. It has if the
            // folder is new, or if the transfer copies without comparing.
            if has_changed && existing.is_some() && self.settings.compare != Compare::Nothing {
                self.done(Action::Update, path);
            }
        }
        Ok(())
    }
}
