//! Handles the local directories of a download. They are created with restricted permissions before
//! files are written into them. Their final times and modes are set afterwards, because each write
//! changes a directory's modification time.

use std::collections::BTreeSet;

use jangada_client::Error;

use super::{Route, Run, Step};
use crate::file_system::attributes::TimeAndMode;
use crate::local::LocalFolder;
use crate::plan::{Compare, Difference};
use crate::reporter::Action;
use crate::side::{Entry, downwards, is_folder, split};

impl<'a> Run<'a> {
    /// The destination, if it is local and is to be changed.
    fn local_dest(&self) -> Option<&'a LocalFolder<'a>> {
        match self.route {
            Route::Down(_, local) if !self.settings.dry_run => Some(local),
            _ => None,
        }
    }

    /// The time and the mode that a folder of the destination is to get.
    fn time_and_mode_for(&self, path: &str) -> TimeAndMode {
        let is_preserved = self.settings.preserve && self.settings.folders;
        match self.source.entries.get(path) {
            Some(entry) if is_preserved => entry.time_and_mode,
            _ => TimeAndMode::NONE,
        }
    }

    /// Restricts each existing local folder to the permissions of its source. Also makes a folder
    /// writable for its owner if something in it will change, provided that the transfer sets the
    /// folder's mode or deletes the folder anyway.
    pub(super) fn prepare_local_folders(&self, steps: &[Step<'_>], surplus: &BTreeSet<String>) {
        let Some(local) = self.local_dest() else { return };

        // Collect the folders in or below which an entry is created, deleted or renamed.
        let is_copy = |step: &&Step<'_>| step.1 != Difference::TimeAndMode;
        let changed = steps.iter().filter(is_copy).map(|step| step.0);
        let changed =
            changed.chain(surplus.iter().chain(self.respelled.keys()).map(String::as_str));
        let written: BTreeSet<_> = changed.flat_map(|path| downwards(split(path).0)).collect();

        for path in self.dest.entries.keys().filter(|path| is_folder(path)) {
            let mode = self.time_and_mode_for(path).mode();
            if let (Some((path, _)), Some(mode)) = (self.source.entries.get_key_value(path), mode) {
                self.check_usable(path, local.restrict(path, mode));
            }
            let is_to_be_deleted = self.settings.delete && !self.source.entries.contains_key(path);
            if written.contains(&**path) && (mode.is_some() || is_to_be_deleted) {
                local.make_writable(path);
            }
        }
    }

    /// Creates the local folders that these steps need, parents first.
    pub(super) fn create_local_folders(&self, steps: &[Step<'a>]) {
        let Some(local) = self.local_dest() else { return };
        let needed = steps.iter().flat_map(|step| downwards(step.0)).filter(|it| is_folder(it));
        for path in needed.chain([""]).collect::<BTreeSet<_>>() {
            if !self.dest.entries.contains_key(path) && matches!(self.check_way(path), Ok(None)) {
                let mode = self.source.entries[path].time_and_mode.mode();
                self.check_usable(path, local.create_folder(path, mode));
            }
        }
    }

    /// Reports a local folder that could not be prepared, and keeps all files out of it.
    fn check_usable(&self, path: &'a str, prepared: Result<(), Error>) {
        if let Err(error) = prepared {
            self.report.fail(path, &error);
            self.unusable.borrow_mut().insert(path);
        }
    }

    pub(super) fn is_unusable(&self, path: &str) -> bool {
        self.unusable.borrow().contains(path)
    }

    /// Gives local entries the spelling of the source, and folders their times and modes.
    pub(super) fn finish_local_folders(&self) {
        let Route::Down(_, local) = self.route else { return };

        // Rename the entries, children first. A folder that contains left-out entries keeps its
        // name, because their exclude patterns might not match under the new one.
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
        for path in paths.filter(|path| is_folder(path)).collect::<BTreeSet<_>>().into_iter().rev()
        {
            if let Err(error) = self.finish_local_folder(local, path) {
                self.report.fail(path, &error);
            }
        }
    }

    fn finish_local_folder(&self, local: &LocalFolder<'_>, path: &str) -> Result<(), Error> {
        local.restore_mode(path)?;
        let time_and_mode = self.time_and_mode_for(path);
        let there = self.dest.entries.get(path);
        // A folder that is missing, or whose name collides with another, has been reported already.
        let is_usable = self.check_way(path).is_ok() && !self.is_unusable(path);
        if time_and_mode != TimeAndMode::NONE && is_usable {
            let has_changed = self.set_local_time_and_mode(
                local,
                path,
                time_and_mode,
                there.unwrap_or(&Entry::IMPLIED),
            )?;
            if has_changed && there.is_some() && self.settings.compare != Compare::Nothing {
                self.done(Action::Update, path);
            }
        }
        Ok(())
    }
}
