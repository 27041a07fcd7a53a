//! Carries out a `sync`.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::{fs, io};

use jangada::actors::Consistency;
use jangada::client::{
    Client, Content, Error, FileDetails, Precondition, PutOptions, ReadOptions, for_each,
};
use jangada::files::{Attributes, FileName};

use super::Synchronize;
use super::plan::{Difference, Side};
use super::report::{Action, Report};
use crate::cli::remote::attributes::{Stamp, with_guessed_type};
use crate::cli::remote::walk::{Reason, local};
use crate::cli::remote::{Failure, Screen, delete, folder};

pub(super) struct Run<'a> {
    command: &'a Synchronize,
    client: &'a Client,
    screen: &'a Screen,
    report: Report<'a>,
    /// The stored files, by their paths below the prefix.
    stored: BTreeMap<String, FileDetails>,
    source: Side,
    dest: Side,
}

impl<'a> Run<'a> {
    /// Reads both sides.
    ///
    /// # Errors
    /// If the list of the stored files is not complete, or there is nothing to fetch.
    pub(super) async fn new(
        command: &'a Synchronize,
        client: &'a Client,
        screen: &'a Screen,
    ) -> Result<Self, Error> {
        let (mut stored, mut remote, mut exists) = (BTreeMap::new(), Side::default(), false);
        let mut list = client.list(&command.prefix, Consistency::Linearizable);
        while let Some(page) = list.next_page().await? {
            exists = true;
            for details in page.files {
                let path = details.file.name[command.prefix.len()..].to_owned();
                // A file with a time to live belongs to whoever renews it.
                if details.ttl_ms.is_some() || command.excludes(&path) {
                    remote.left_out.insert(path.trim_end_matches('/').to_owned());
                } else if !path.is_empty() {
                    let stamp = Stamp::new(details.attributes.modified, details.attributes.mode);
                    remote.entries.insert(path.clone(), (details.file.size, stamp));
                    stored.insert(path, details);
                }
            }
        }
        if command.down && !exists {
            return Err(folder::nothing_below(&command.prefix));
        }
        let report = Report::new(screen);
        let here = local_side(command, screen, &report);
        let (source, dest) = if command.down { (remote, here) } else { (here, remote) };
        Ok(Self { command, client, screen, report, stored, source, dest })
    }

    pub(super) async fn finish(self) -> Result<(), Failure> {
        self.change().await;
        self.report.finish(self.command.dry_run)
    }

    async fn change(&self) {
        let Synchronize { down, delete, dry_run, checksum, files_only, .. } = *self.command;
        let mut differences = self.source.differences(&self.dest, checksum);
        differences.retain(|(path, _)| !files_only || !path.ends_with('/'));
        let surplus = if delete { self.source.surplus(&self.dest) } else { Vec::new() };
        let (in_the_way, surplus): (Vec<_>, Vec<_>) =
            surplus.into_iter().partition(|path| down && self.source.is_blocked_by(path));
        if down && !dry_run {
            self.open_folders(
                differences.iter().map(|it| &it.0).chain(&in_the_way).chain(&surplus),
            );
        }
        self.delete(&in_the_way).await;
        self.report.bar.set_length(differences.len() as u64);
        // What ends it early has been reported.
        let _ = for_each(&differences, async |&(path, difference): &(&str, Difference)| {
            let done = self.align(path, difference).await;
            self.report.bar.inc(1);
            let Err(error) = done else { return Ok(()) };
            self.report.failed(path, &error);
            if folder::affects_all_files(&error) { Err(()) } else { Ok(()) }
        })
        .await;
        self.delete(&surplus).await;
        if down && !dry_run {
            self.stamp_folders();
        }
    }

    /// Makes one entry of the destination like that of the source.
    async fn align(&self, path: &str, difference: Difference) -> Result<(), Error> {
        let (size, stamp) = self.source.entries[path];
        let copies = match difference {
            Difference::Content => true,
            Difference::Unknown => !self.has_equal_hashes(path).await?,
            Difference::Stamp => false,
        };
        if !copies && stamp.holds_for(self.dest.entries[path].1) {
            return Ok(());
        }
        let (dir, name) = (self.command.dir(), format!("{}{path}", self.command.prefix));
        match (self.command.down, copies) {
            _ if self.command.dry_run => {}
            (true, true) => {
                let reading = ReadOptions::default();
                folder::fetch(self.client, &name, size, (dir, path), reading, true).await?;
            }
            // Its turn comes when nothing in it changes any more.
            (true, false) if path.ends_with('/') => {}
            (true, false) => folder::stamp(dir, path, stamp)?,
            (false, true) => {
                let mut options = with_guessed_type(PutOptions::default(), &name);
                options.attributes = stamp.over(Attributes::default());
                let content = folder::content(dir, path)?;
                self.client.put_with(&name, &content, &options, |_| {}).await?;
            }
            (false, false) => {
                let FileDetails { file, attributes, .. } = &self.stored[path];
                let unchanged = Precondition::Version(file.uuid, file.revision);
                self.client
                    .set_attributes(&name, &stamp.over(attributes.clone()), unchanged)
                    .await?;
            }
        }
        match copies {
            true => self.report.done(Action::Copy, path, size),
            false => self.report.done(Action::Update, path, 0),
        }
        Ok(())
    }

    async fn has_equal_hashes(&self, path: &str) -> Result<bool, Error> {
        let Some(stored) = &self.stored[path].file.hash else { return Ok(false) };
        Ok(Content::from_file(&self.command.dir().join(path))?.hash().await?.to_string() == *stored)
    }

    /// Deletes entries of the destination, unless anything has failed: what seems to be missing in
    /// the source may only be unreadable, or be what could not be copied under a new name.
    async fn delete(&self, paths: &[&str]) {
        let deleted = |path: &str| self.report.done(Action::Delete, path, 0);
        let prefix = &self.command.prefix;
        if self.report.has_failures() && !paths.is_empty() {
            let count = paths.len();
            self.screen
                .say(format_args!("jangada: because of the errors, {count} were not deleted"));
        } else if self.command.dry_run {
            paths.iter().copied().for_each(deleted);
        } else if self.command.down {
            for path in paths {
                match self.delete_local(path) {
                    Ok(true) => deleted(path),
                    Ok(false) => {}
                    Err(error) => {
                        self.report.failed(path, &local(&self.command.dir().join(path), error));
                    }
                }
            }
        } else {
            let names: Vec<_> = paths.iter().map(|path| format!("{prefix}{path}")).collect();
            delete::each(self.client, &names, |name, outcome| match outcome {
                Err(error) if error.code() != "no_such_file" => self.report.failed(name, &error),
                _ => deleted(&name[prefix.len()..]),
            })
            .await;
        }
    }

    /// Deletes a file or an empty folder. Returns `false` if another file has taken its place, as a
    /// fetched one does on a file system that ignores case.
    fn delete_local(&self, below: &str) -> io::Result<bool> {
        let path = folder::inside(self.command.dir(), below)?;
        if fs::symlink_metadata(&path)?.ino() != self.command.local.entries[below].inode {
            return Ok(false);
        }
        if below.ends_with('/') { fs::remove_dir(path) } else { fs::remove_file(path) }
            .map(|()| true)
    }

    /// Creates the local folder, and lets the owner write to those below it that these paths are
    /// in, if they get their modes back or are deleted.
    fn open_folders<'b>(&self, paths: impl Iterator<Item = &'b &'b str>) {
        // If this fails, so do the files, which say why.
        let _ = fs::create_dir_all(self.command.dir());
        let folders = paths.flat_map(|path| path.match_indices('/').map(|(end, _)| &path[..=end]));
        for below in folders.collect::<BTreeSet<_>>() {
            let has_mode = self.stored.get(below).is_some_and(|it| it.attributes.mode.is_some());
            let is_doomed = self.command.delete && !self.source.has_below(below);
            if (is_doomed || (has_mode && !self.command.files_only))
                && let Ok(path) = folder::inside(self.command.dir(), below)
                && let Ok(found) = fs::symlink_metadata(&path)
                && found.is_dir()
                && found.mode() & 0o700 != 0o700
            {
                let _ = fs::set_permissions(path, fs::Permissions::from_mode(found.mode() | 0o700));
            }
        }
    }

    /// Gives the local folders their times and modes, the inner ones first.
    fn stamp_folders(&self) {
        let entries = self.source.entries.iter().rev();
        for (path, (_, stamp)) in
            entries.filter(|it| it.0.ends_with('/') && !self.command.files_only)
        {
            // One that could not be made has been reported.
            if self.command.dir().join(path).is_dir()
                && let Err(error) = folder::stamp(self.command.dir(), path, *stamp)
            {
                self.report.failed(path, &error);
            }
        }
    }
}

/// The local side. Reports what is left out of it against the user's will.
fn local_side(command: &Synchronize, screen: &Screen, report: &Report<'_>) -> Side {
    let mut side = Side::default();
    let unfit = |path: &str, why: &str| {
        report.failed(path, &Error::InvalidRequest(format!("no file can have this name: {why}")));
    };
    for (path, reason) in &command.local.left_out {
        let shown = path.to_string_lossy();
        match reason {
            Reason::Unreadable(error) => {
                let error = io::Error::new(error.kind(), error.to_string());
                report.failed(&shown, &local(&command.dir().join(path), error));
            }
            Reason::Irregular if !command.down => {
                folder::say_skipped(screen, &command.dir().join(path));
            }
            Reason::NotUtf8 if !command.down => unfit(&shown, "it is not UTF-8"),
            _ => {}
        }
        side.left_out.insert(shown.into_owned());
    }
    for (path, entry) in &command.local.entries {
        match FileName::extended(&format!("{}{path}", command.prefix)) {
            Ok(_) => {
                side.entries.insert(path.clone(), (entry.size, entry.stamp));
            }
            Err(reason) => {
                if !command.down {
                    unfit(path, &reason.to_string());
                }
                side.left_out.insert(path.trim_end_matches('/').to_owned());
            }
        }
    }
    side
}
