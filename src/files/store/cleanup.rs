//! Answers two questions for a server whose disk is full:
//!
//! - How much space have deletions freed?
//! - Would this command really remove something? Even a deletion takes space in the log, so the
//!   server spends its last free space only on commands that would have an effect.

use bytes::Bytes;
use easy_ext::ext;

use super::FileStore;
use super::execute::Files;
use crate::protocol::command::Command;
use crate::protocol::locks::LockToken;
use crate::protocol::operation::Operation;

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreCleanupExt)]
pub impl FileStore {
    /// Returns about how many bytes of files, uploads and parts were dropped since the store was
    /// created or restored, modulo 2^64. A deleted copy of a file counts with its full size,
    /// although it may share its bytes with another file, and so free less.
    fn freed_bytes(&self) -> u64 {
        let Files { uploads, multiparts, .. } = &self.files;
        self.history.freed().wrapping_add(uploads.freed()).wrapping_add(multiparts.freed())
    }

    /// Returns whether a payload would remove anything if it were applied now. The payload must be
    /// of a kind that a full disk accepts (see [`makes_room`](crate::makes_room)).
    ///
    /// Also returns `true` for a retry, and for a request in an expired session. Those remove
    /// nothing, but the client needs the response before it can continue.
    fn would_remove(&self, payload: &Bytes) -> bool {
        let Ok((operation, _)) = Operation::decode(payload) else { return false };

        if let Some(request) = operation.request() {
            if self.sessions.is_new(request, &self.files.limits) {
                return self.files.would_remove(request.session, &request.command);
            }
            // The request would not be executed. Its client still needs the response if the request
            // is a retry, or if its session has expired.
            return self.sessions.is_duplicate(request) || !self.sessions.has(request.session);
        }

        match operation {
            Operation::CloseSession { session } => self.sessions.has(session),
            Operation::Expire(_)
            | Operation::ExpireMultiparts { .. }
            | Operation::ExpireByRules { .. } => true,
            _ => false,
        }
    }
}

impl Files {
    /// Returns whether `command` would remove anything if it were executed now.
    fn would_remove(&self, session: u64, command: &Command) -> bool {
        // `held_lock` also compares the token with the cluster that logged the entry. There is no
        // entry yet, so pass the token's own cluster, which skips that check.
        let is_held = |token: &LockToken| self.held_lock(*token, token.cluster()).is_ok();
        let nested_removes = |command| self.would_remove(session, command);
        match command {
            Command::If { file, revision, command } => {
                self.check_revision(file, *revision).is_ok() && nested_removes(command)
            }
            Command::IfVersion { file, versions, is, command } => {
                self.check_version(file, versions, *is).is_ok() && nested_removes(command)
            }
            Command::IfLock { token, command } => is_held(token) && nested_removes(command),
            Command::When { conditions, command } => {
                // `is_done` is for a repeated completion of a multipart upload, which skips some
                // conditions. Here all conditions must hold.
                let is_done = false;
                self.check_conditions(conditions, is_done).is_ok() && nested_removes(command)
            }
            Command::Batch { parts } => {
                !parts.is_empty() && parts.iter().all(|part| nested_removes(&part.command))
            }
            Command::Delete { file } => self.catalogue.resolve(file).is_ok(),
            Command::DeleteEach { files } => {
                files.iter().any(|file| self.file_to_delete(file).is_ok())
            }
            // `record_of_empty_bucket` succeeds if the bucket exists and is empty.
            Command::DeleteBucket { name } => self.record_of_empty_bucket(name).is_ok(),
            Command::Discard { upload } => self.uploads.has((session, *upload)),
            Command::Release { token } => is_held(token),
            Command::AbortMultipart { upload } => self.multiparts.get(upload).is_ok(),
            Command::RevokeAccessKey { id } => !self.access_keys.select(Some(id)).is_empty(),
            Command::RevokeToken { token, .. } => !self.tokens.is_revoked(&token.hash),
            // Any real change counts, because it may remove public access or make files expire.
            Command::ConfigureBucket { name, change } => {
                let old = self.buckets.get(name).cloned().unwrap_or_default();
                old.clone().changed((**change).clone()).is_ok_and(|new| new != old)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::store::cleanup::FileStoreCleanupExt;
    use crate::testing::objects::{complete, copy, label};
    use crate::testing::{Harness, delete, uuid};
    use crate::{Attributes, Command, Condition, Deletion, Test, close_session};

    /// Some of these leave the size of the store as it is.
    #[test]
    fn whatever_drops_contents_counts_as_freed() {
        const SIZE: u64 = 10_000;
        let mut harness = Harness::with_attributes();
        let data = [7; SIZE as usize];
        for name in ["a", "b", "c"] {
            harness.put(name, &data, Attributes::default()).unwrap();
        }
        let [aborted, completed] = ["aborted", "completed"].map(|name| harness.begin(name));
        for (upload, number) in [(&aborted, 1), (&completed, 1), (&completed, 2)] {
            harness.part(upload, number, 0, &data).unwrap();
        }
        harness.stage(9, 0, &data).unwrap();
        harness.stage(10, 0, &data).unwrap();
        harness.rename("c", "d").unwrap();
        assert_eq!(harness.store.freed_bytes(), 0);
        let upload = aborted.clone();
        let file = "a".to_owned();
        let commands = [
            delete("d"),
            copy("a", 99, "b", None),
            Command::CopyPart { upload, label: label(1), file, range: None },
            Command::AbortMultipart { upload: aborted },
            complete(&completed, [2]),
            Command::Discard { upload: uuid(9) },
        ];
        for (count, command) in (1..).zip(commands) {
            harness.run_timed(command.clone(), b"").unwrap();
            assert_eq!(harness.store.freed_bytes() / SIZE, count, "{command:?}");
        }
        harness.apply(close_session(harness.session)).unwrap();
        assert_eq!(harness.store.freed_bytes() / SIZE, 7);
    }

    #[test]
    fn a_command_would_remove_something_only_once() {
        let mut harness = Harness::with_attributes();
        for name in ["a", "b", "c", "d", "bucket/"] {
            harness.put(name, b"", Attributes::default()).unwrap();
        }
        harness.stage(9, 0, b"x").unwrap();
        let upload = harness.begin("big");
        for command in [
            delete("a"),
            delete("b").when(vec![Condition::on("c", Test::Exists)]),
            Command::batch([(delete("c").if_revision("c", 1), &b""[..])]).0,
            Command::DeleteEach { files: vec![Deletion::new("a"), Deletion::new("d")] },
            Command::DeleteBucket { name: "bucket".into() },
            Command::Discard { upload: uuid(9) },
            Command::AbortMultipart { upload },
        ] {
            let hindered = harness.request(command.clone().if_revision("none", 1), b"");
            let payload = harness.request(command.clone(), b"");
            assert!(harness.store.would_remove(&payload) && !harness.store.would_remove(&hindered));
            harness.apply(payload.clone()).unwrap();
            let again = harness.request(command, b"");
            assert!(harness.store.would_remove(&payload) && !harness.store.would_remove(&again));
        }
        assert_eq!([0, 1].map(|it| harness.store.would_remove(&close_session(it))), [false, true]);
    }
}
