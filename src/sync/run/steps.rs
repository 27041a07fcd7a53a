//! Executes one step of a folder transfer: makes one file, link or folder in the destination match
//! the source, by copying it or by updating its time and mode.
//!
//! `entry` always names the source's entry, and `there` the entry that the destination's listing
//! has at the same path. The empty path is the *top*, the root folder of the transfer.

use std::io;

use jangada_client::Error;
use jangada_client::internal::prelude::*;

use super::{Route, Run, Step};
use crate::file_system::Kind;
use crate::file_system::attributes::TimeAndMode;
use crate::local::LocalFolder;
use crate::plan::{self, Difference, Obstacle};
use crate::reporter::Action;
use crate::side::{Entry, Reason, downwards, is_folder};

/// What has become of a step that has not failed.
enum Outcome {
    Done(Action),
    Skipped(Reason),
    Nothing,
}

impl Run<'_> {
    /// Executes a step, and reports its outcome.
    pub(super) async fn take(&self, (path, difference): Step<'_>) {
        let outcome = if self.report.is_stopped() {
            Ok(Outcome::Skipped(Reason::NotTried))
        } else {
            self.copy_or_update(path, difference).await
        };
        self.report.finish_step();
        match outcome {
            Ok(Outcome::Done(action)) => self.done(action, path),
            Ok(Outcome::Skipped(reason)) => self.report.skip(path.as_bytes(), &reason),
            Ok(Outcome::Nothing) => {}
            Err(error) => self.report.fail(path, &error),
        }
    }

    /// Reports a change. For the top folder, only a new mode is reported: that folder is not among
    /// the files that the user counts, and its time changes with them.
    pub(super) fn done(&self, action: Action, path: &str) {
        let entry = &self.source.entries[path];
        let there = self.dest.entries.get(path);
        let has_new_mode =
            there.and_then(|it| it.time_and_mode.mode()) != entry.time_and_mode.mode();
        match action {
            Action::Copy if !path.is_empty() => self.report.done(action, path, entry.size),
            Action::Update if !path.is_empty() || has_new_mode => self.report.done(action, path, 0),
            _ => {}
        }
    }

    /// Makes one entry of the destination match that of the source.
    async fn copy_or_update(&self, path: &str, difference: Difference) -> Result<Outcome, Error> {
        if let Some(reason) = self.check_way(path)? {
            return Ok(Outcome::Skipped(reason));
        }

        let entry = &self.source.entries[path];
        let there = self.dest.entries.get(path);
        let there = there.filter(|there| !there.is_implied());
        if self.settings.no_replace && there.is_some() {
            let reason =
                "the destination file already exists, and --no-replace is given".to_owned();
            return if path.is_empty() {
                Ok(Outcome::Nothing)
            } else {
                Err(Error::Conflict(reason))
            };
        }
        // As with `cp`, a folder that exists keeps its permissions, unless `-p` is given.
        let keeps_folders = matches!(self.route, Route::Within(..)) && !self.settings.preserve;
        if keeps_folders && entry.kind == Kind::Folder && there.is_some() {
            return Ok(Outcome::Nothing);
        }

        // `equal` is the destination's entry if its content need not be copied.
        let equal = match difference {
            // The top folder's marker may be the record of a bucket, with attributes of its own.
            Difference::Content if path.is_empty() && !matches!(self.route, Route::Down(..)) => {
                there
            }
            Difference::Content => None,
            Difference::Unknown if !self.has_equal_hashes(path, entry).await? => None,
            Difference::Unknown | Difference::TimeAndMode => there,
        };

        // Do the least that is needed: nothing, an update of the time and mode, or a copy.
        // A refusal for size (413) applies only to a copy: a file that exceeds the current limit
        // can still get a new time.
        let is_refused =
            self.refusals.get(path).is_some_and(|it| equal.is_none() || it.status != 413);
        match (equal, self.respelled.get(path)) {
            (Some(there), _) if entry.time_and_mode.holds_for(there.time_and_mode) => {
                Ok(Outcome::Nothing)
            }
            _ if is_refused => Err(self.refusals[path].clone().into()),
            (Some(_), _) if self.settings.dry_run => Ok(Outcome::Done(Action::Update)),
            (Some(there), _) => self.update(path, entry, there).await,
            (None, Some(name)) if !self.settings.delete && entry.kind != Kind::Folder => {
                Err(Error::Conflict(format!(
                    "the file system treats this name as equal to the existing `{name}`; rename \
                     one of the two, or replace it with `sync --delete`"
                )))
            }
            (None, _) if self.settings.dry_run => Ok(Outcome::Done(Action::Copy)),
            (None, _) => self.copy(path, entry, there).await,
        }
    }

    /// Checks that nothing blocks a path in the destination. Returns a reason if the path is to be
    /// skipped without an error.
    pub(super) fn check_way(&self, path: &str) -> Result<Option<Reason>, Error> {
        let reason = match plan::obstacle(path, self.source, &self.dest) {
            Some(Obstacle::LeftOut(name, Reason::TimeToLive)) if name == path => {
                return Ok(Some(Reason::TimeToLive));
            }
            Some(Obstacle::LeftOut(name, reason)) => format!(
                "the destination has `{}`, which cannot be replaced because {}",
                name.trim_end_matches('/'),
                reason.describe()
            ),
            Some(Obstacle::OtherKind(other)) => {
                let (has, needs) =
                    if is_folder(&other) { ("folder", "file") } else { ("file", "folder") };
                let advice = if self.settings.delete {
                    "it could not be deleted, or contains excluded or skipped files"
                } else {
                    "delete it first, as `sync --delete` does"
                };
                format!(
                    "the destination has the {has} `{other}` in the place of a {needs}: {advice}"
                )
            }
            None if downwards(path).any(|it| it != path && self.is_unusable(it)) => {
                "its parent directory could not be prepared; see the error for that directory"
                    .to_owned()
            }
            None if self.is_file_and_folder(path) => {
                "the source has a folder of the same name, and a local file system cannot hold \
                 both; download this file separately"
                    .to_owned()
            }
            None => return Ok(None),
        };

        Err(match self.route {
            Route::Down(_, local) => local.error(path, io::Error::other(reason)),
            Route::Up(..) | Route::Within(..) => Error::Conflict(reason),
        })
    }

    /// Whether a download would create a local file whose name the source also uses for a folder.
    fn is_file_and_folder(&self, path: &str) -> bool {
        matches!(self.route, Route::Down(..))
            && self.source.entries.contains_key(&format!("{path}/"))
            && !self.dest.entries.contains_key(path)
    }

    /// Whether the local file and the stored file have the same content. Returns `false` for a copy
    /// within the cluster, and if the stored hash is unknown.
    async fn has_equal_hashes(&self, path: &str, entry: &Entry) -> Result<bool, Error> {
        let (Route::Up(local, ..) | Route::Down(_, local)) = self.route else { return Ok(false) };
        let stored = entry.stored().or_else(|| self.dest.entries[path].stored());
        let Some(hash) = stored.and_then(|it| it.file.hash.as_ref()) else { return Ok(false) };
        let local_hash = local.content(path, entry.kind)?.0.hash().await?;
        if local_hash.to_string() != *hash {
            return Ok(false);
        }

        // The stored hash describes the content as it was written, so an upload also checks that
        // the stored file has not been corrupted since.
        match (self.route, stored) {
            (Route::Up(_, folder, _), Some(stored)) => {
                Ok(!folder.client.is_corrupted(stored).await?)
            }
            _ => Ok(true),
        }
    }

    /// Copies an entry to the destination, where it replaces the entry `there`, if any.
    async fn copy(
        &self,
        path: &str,
        entry: &Entry,
        there: Option<&Entry>,
    ) -> Result<Outcome, Error> {
        let preserve = self.settings.preserve;
        // The outcome if a file with a TTL has taken the source's name since the listing.
        let has_become_lock = Ok(Outcome::Skipped(Reason::TimeToLive));

        match self.route {
            Route::Up(local, stored, options) => {
                let (content, time_and_mode) = local.content(path, entry.kind)?;
                let mut options = options.clone();
                if preserve {
                    options.attributes = time_and_mode.added_to(options.attributes);
                }
                stored.put(path, entry.kind, &content, options, there).await?;
            }
            Route::Within(from, to, attributes) => {
                let Some(original) = from.current(path).await? else { return has_become_lock };
                let attributes = attributes(original.attributes);
                to.copy(&original.file.name, path, attributes.as_ref(), there).await?;
            }
            // Local directories were created before this step, so only check the folder's marker.
            Route::Down(_, local) if entry.kind == Kind::Folder => {
                if self.is_unusable(path) {
                    return Ok(Outcome::Nothing);
                } else if entry.size > 0 {
                    let lost = format!(
                        "the stored name ends in `/` but has {} bytes of content, which a \
                             local directory cannot hold; read them with `jangada cat`",
                        entry.size
                    );
                    return Err(local.error(path, io::Error::other(lost)));
                }
            }
            Route::Down(stored, local) => {
                let Some(mut read) = stored.read(path, entry).await? else {
                    return has_become_lock;
                };
                let is_kept = match entry.kind {
                    Kind::Link => local.write_link(path, &mut read, preserve, there).await?,
                    _ => {
                        local
                            .write_file(path, &mut read, entry.time_and_mode, preserve, there)
                            .await?
                    }
                };
                if !is_kept {
                    self.report.skip(path.as_bytes(), &Reason::AttributesNotKept);
                }
            }
        }
        Ok(Outcome::Done(Action::Copy))
    }

    /// Sets the time and the mode of `entry` on the destination's entry `there`, which has the same
    /// content.
    async fn update(&self, path: &str, entry: &Entry, there: &Entry) -> Result<Outcome, Error> {
        match (self.route, there.stored()) {
            (Route::Up(_, stored, _) | Route::Within(_, stored, _), Some(details)) => {
                stored
                    .set_time_and_mode(details, entry.time_and_mode.or(there.time_and_mode))
                    .await?;
                Ok(Outcome::Done(Action::Update))
            }
            // Hard links to the file, such as those in a snapshot, must keep their time and mode.
            (Route::Down(..), _) if there.is_shared() => self.copy(path, entry, Some(there)).await,
            (Route::Down(_, local), _) if entry.kind != Kind::Folder => {
                let has_changed =
                    self.set_local_time_and_mode(local, path, entry.time_and_mode, there)?;
                Ok(if has_changed { Outcome::Done(Action::Update) } else { Outcome::Nothing })
            }
            // A local folder is updated at the end of the transfer, when its contents no longer
            // change.
            _ => Ok(Outcome::Nothing),
        }
    }

    /// Sets the time and the mode of a local entry. Returns whether they have changed. They have
    /// not if the file system rounds the new time to the old value.
    pub(super) fn set_local_time_and_mode(
        &self,
        local: &LocalFolder<'_>,
        path: &str,
        time_and_mode: TimeAndMode,
        there: &Entry,
    ) -> Result<bool, Error> {
        let (now, is_kept) = local.set_time_and_mode(path, time_and_mode, there)?;
        if !is_kept {
            self.report.skip(path.as_bytes(), &Reason::AttributesNotKept);
        }
        Ok(now != there.time_and_mode)
    }
}
