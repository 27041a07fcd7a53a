//! Executes one step of a folder transfer: makes one file, link or folder in the destination match
//! the source, by copying it or by updating its time and mode.
//!
//! `entry` always names the source's entry, and `existing` the entry that the destination's listing
//! has at the same path. The empty path is the *top*, the root folder of the transfer.
//!
//! In the file store, a folder's attributes are kept in its *marker*, an empty file whose name ends
//! in `/`. A folder without a marker is *implied*: it exists only as a prefix of other names.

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

/// The result of a step that has not failed.
enum Outcome {
    Done(Action),
    Skipped(Reason),
    /// The step has nothing to report, usually because the destination is already right.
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

    /// Reports a change.
    ///
    /// For the top folder, only a new mode is reported. Users do not count that folder among the
    /// transferred files, and its time changes whenever a file is added to it or removed.
    pub(super) fn done(&self, action: Action, path: &str) {
        let entry = &self.source.entries[path];
        let existing = self.dest.entries.get(path);
        let has_new_mode =
            existing.and_then(|it| it.time_and_mode.mode()) != entry.time_and_mode.mode();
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
        let existing = self.dest.entries.get(path);
        let existing = existing.filter(|existing| !existing.is_implied());
        if self.settings.no_replace && existing.is_some() {
            let reason =
                "the destination file already exists, and --no-replace is given".to_owned();
            // `--no-replace` applies to what is inside the top folder, which itself may exist.
            return if path.is_empty() {
                Ok(Outcome::Nothing)
            } else {
                Err(Error::Conflict(reason))
            };
        }

        // In a copy within the cluster, as with `cp`, a folder that exists keeps its permissions,
        // unless `-p` is given.
        let keeps_folders = matches!(self.route, Route::Within(..)) && !self.settings.preserve;
        if keeps_folders && entry.kind == Kind::Folder && existing.is_some() {
            return Ok(Outcome::Nothing);
        }

        // `same_content` is the destination's entry if its content need not be copied.
        let is_stored_top = path.is_empty() && !matches!(self.route, Route::Down(..));
        let same_content = match difference {
            // Never replace the marker of a stored top folder. That folder may be an S3 bucket,
            // whose marker has attributes of its own that a copy would lose.
            Difference::Content if is_stored_top => existing,
            Difference::Content => None,
            // The sizes are equal, and only the hashes can tell whether the contents are.
            Difference::Unknown if !self.has_equal_hashes(path, entry).await? => None,
            Difference::Unknown | Difference::TimeAndMode => existing,
        };

        // Before an upload, the cluster may have said that it will refuse this file. A refusal for
        // size (413) applies only to a copy: a file that exceeds the current limit can still get a
        // new time.
        let needs_copy = same_content.is_none();
        let is_refused =
            self.refusals.get(path).is_some_and(|refusal| needs_copy || refusal.status != 413);

        // Do the least that is needed: nothing, an update of the time and mode, or a copy.
        // `respelled` has the local file's name if that differs from `path` only in letter case.
        match (same_content, self.respelled.get(path)) {
            (Some(existing), _) if entry.time_and_mode.holds_for(existing.time_and_mode) => {
                Ok(Outcome::Nothing)
            }
            _ if is_refused => Err(self.refusals[path].clone().into()),
            (Some(_), _) if self.settings.dry_run => Ok(Outcome::Done(Action::Update)),
            (Some(existing), _) => self.update(path, entry, existing).await,
            // The local file has the same name in another letter case. Only `--delete` replaces it.
            (None, Some(name)) if !self.settings.delete && entry.kind != Kind::Folder => {
                Err(Error::Conflict(format!(
                    "the file system treats this name as equal to the existing `{name}`; rename \
                     one of the two, or replace it with `sync --delete`"
                )))
            }
            (None, _) if self.settings.dry_run => Ok(Outcome::Done(Action::Copy)),
            (None, _) => self.copy(path, entry, existing).await,
        }
    }

    /// Checks that nothing blocks `path` in the destination. Returns `Ok(None)` if the path can be
    /// written, and `Ok(Some(reason))` if it should be skipped without an error.
    pub(super) fn check_way(&self, path: &str) -> Result<Option<Reason>, Error> {
        let reason = match plan::obstacle(path, self.source, &self.dest) {
            // The destination has a lock, or another file with a TTL, under this very name.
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
            None if downwards(path).any(|parent| parent != path && self.is_unusable(parent)) => {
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

    /// Returns whether a download would create a local file whose name the source also uses for a
    /// folder.
    fn is_file_and_folder(&self, path: &str) -> bool {
        matches!(self.route, Route::Down(..))
            && self.source.entries.contains_key(&format!("{path}/"))
            && !self.dest.entries.contains_key(path)
    }

    /// Returns whether the local file and the stored file have the same content. Returns `false`
    /// for a copy within the cluster, and if the stored hash is unknown.
    async fn has_equal_hashes(&self, path: &str, entry: &Entry) -> Result<bool, Error> {
        let (Route::Up(local, ..) | Route::Down(_, local)) = self.route else { return Ok(false) };
        // The stored file is the source in a download, and the destination in an upload.
        let stored = entry.stored().or_else(|| self.dest.entries[path].stored());
        let Some(hash) = stored.and_then(|it| it.file.hash.as_ref()) else { return Ok(false) };
        let local_hash = {
            let (content, _) = local.content(path, entry.kind)?;
            content.hash().await?
        };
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

    /// Copies an entry to the destination, where it replaces the entry `existing`, if any.
    async fn copy(
        &self,
        path: &str,
        entry: &Entry,
        existing: Option<&Entry>,
    ) -> Result<Outcome, Error> {
        let preserve = self.settings.preserve;
        // The outcome if the source file has been replaced, since the listing, by a lock or another
        // file with a TTL. Such files are never copied.
        let has_become_lock = Ok(Outcome::Skipped(Reason::TimeToLive));

        match self.route {
            Route::Up(local, stored, options) => {
                let (content, time_and_mode) = local.content(path, entry.kind)?;
                let mut options = options.clone();
                if preserve {
                    options.attributes = time_and_mode.added_to(options.attributes);
                }
                stored.put(path, entry.kind, &content, options, existing).await?;
            }
            Route::Within(from, to, map_attributes) => {
                let Some(original) = from.current(path).await? else { return has_become_lock };
                let attributes = map_attributes(original.attributes);
                to.copy(&original.file.name, path, attributes.as_ref(), existing).await?;
            }
            // Local directories were created before this step, and any failure to create one has
            // been reported. What remains is to check that the folder's marker has no content.
            Route::Down(_, local) if entry.kind == Kind::Folder => {
                if self.is_unusable(path) {
                    return Ok(Outcome::Nothing);
                } else if entry.size > 0 {
                    let reason = format!(
                        "the stored name ends in `/` but has {} bytes of content, which a \
                             local directory cannot hold; read them with `jangada cat`",
                        entry.size
                    );
                    return Err(local.error(path, io::Error::other(reason)));
                }
            }
            Route::Down(stored, local) => {
                let Some(mut download) = stored.read(path, entry).await? else {
                    return has_become_lock;
                };
                let has_attributes = match entry.kind {
                    Kind::Link => local.write_link(path, &mut download, preserve, existing).await?,
                    _ => {
                        local
                            .write_file(
                                path,
                                &mut download,
                                entry.time_and_mode,
                                preserve,
                                existing,
                            )
                            .await?
                    }
                };
                if !has_attributes {
                    self.report.skip(path.as_bytes(), &Reason::AttributesNotKept);
                }
            }
        }
        Ok(Outcome::Done(Action::Copy))
    }

    /// Sets the time and the mode of `entry` on the destination's entry `existing`, which has the
    /// same content.
    async fn update(&self, path: &str, entry: &Entry, existing: &Entry) -> Result<Outcome, Error> {
        match (self.route, existing.stored()) {
            (Route::Up(_, stored, _) | Route::Within(_, stored, _), Some(details)) => {
                stored
                    .set_time_and_mode(details, entry.time_and_mode.or(existing.time_and_mode))
                    .await?;
                Ok(Outcome::Done(Action::Update))
            }
            // The local file has other hard links, for example in a backup made of hard links. An
            // update in place would change their time and mode too, so write a new file instead.
            (Route::Down(..), _) if existing.is_shared() => {
                self.copy(path, entry, Some(existing)).await
            }
            (Route::Down(_, local), _) if entry.kind != Kind::Folder => {
                let has_changed =
                    self.set_local_time_and_mode(local, path, entry.time_and_mode, existing)?;
                Ok(if has_changed { Outcome::Done(Action::Update) } else { Outcome::Nothing })
            }
            // A local folder is updated at the end of the transfer, when its contents no longer
            // change.
            _ => Ok(Outcome::Nothing),
        }
    }

    /// Sets the time and the mode of a local entry, and returns whether either has changed. The
    /// result can be `false` for a different time, if the file system rounds it to the old value.
    pub(super) fn set_local_time_and_mode(
        &self,
        local: &LocalFolder<'_>,
        path: &str,
        time_and_mode: TimeAndMode,
        existing: &Entry,
    ) -> Result<bool, Error> {
        let (actual, is_accepted) = local.set_time_and_mode(path, time_and_mode, existing)?;
        if !is_accepted {
            self.report.skip(path.as_bytes(), &Reason::AttributesNotKept);
        }
        Ok(actual != existing.time_and_mode)
    }
}
