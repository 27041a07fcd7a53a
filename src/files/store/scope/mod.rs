//! Enforces the [`Scope`] of a client, whichever port the client has used. A scope restricts a
//! client to the files and locks whose names have certain prefixes.
//!
//! Every command and query of a client with a scope passes through this module before the store
//! executes it, including each nested one. The two `confine` functions match without a wildcard, so
//! a new kind of request does not compile until it has a rule here. If a client identifies a file
//! or lock outside its scope by uuid or lock token, the store answers as if it did not exist.
//!
//! A request identifies a file by a *reference*: a name, a uuid, or the first digits of a uuid. An
//! *exact* reference has the form `/NAME`, and can only mean the file with that name. This module
//! makes every reference exact, so that the store cannot resolve it to a file outside the scope.

#[cfg(test)]
mod tests;

use uuid::Uuid;

use super::FileStore;
use super::execute::{Entry, Files};
use crate::protocol::command::Command;
use crate::protocol::condition::Condition;
use crate::protocol::locks::LockToken;
use crate::protocol::name::{FileName, truncated_name};
use crate::protocol::query::Query;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::Reply;
use crate::protocol::scope::Scope;

/// How a refusal describes an administrative request, which no client with a scope may make.
const ADMINISTRATION: &str = "a request about the whole store";

impl Scope<'_> {
    /// Rewrites a file reference (a name or a uuid) to the exact form `/NAME`, and checks that the
    /// name is in this scope. `exists` tests whether a name is in use, and `name_of` looks up a
    /// uuid.
    ///
    /// A uuid prefix is not accepted, or else a client could discover the uuids of files outside
    /// its scope digit by digit.
    fn make_exact<'a>(
        self,
        reference: &mut String,
        exists: impl FnOnce(&str) -> bool,
        name_of: impl FnOnce(Uuid) -> Option<&'a FileName>,
    ) -> Result<(), Refusal> {
        if let Some(name) = reference.strip_prefix('/') {
            // The reference is exact already, so only its name needs checking.
            //
            // A reference of the form `//...` passes unchecked. It matches no file, because no file
            // name begins with `/`. A client sends a command with such a reference to record in the
            // log that a request was rejected (see `protocol/declined.rs`).
            return if name.starts_with('/') { Ok(()) } else { self.require(name) };
        }

        // Text that parses as a uuid is also a valid file name. If a file in the scope has that
        // name, treat the reference as the name, and not as a uuid.
        let could_be_name = self.covers(reference);
        let mut uuid = Uuid::try_parse(reference).ok();
        if uuid.is_some() && could_be_name && exists(reference) {
            uuid = None;
        }

        match uuid.and_then(name_of) {
            // The reference is the uuid of a file in the scope.
            Some(name) if self.covers(name.as_str()) => *reference = name.to_string(),
            // The reference is the uuid of no file, or of a file outside the scope, and cannot be a
            // name in the scope either. Both cases get the same refusal, which reveals nothing.
            _ if uuid.is_some() && !could_be_name => {
                return Err(Refusal::NoSuchFile { file: truncated_name(reference) });
            }
            // Treat everything else as a name, which must be in the scope.
            _ => self.require(reference)?,
        }
        reference.insert(0, '/');
        Ok(())
    }

    /// Fails unless the whole folder is in this scope.
    fn require_folder(self, folder: &str) -> Result<(), Refusal> {
        self.require(&format!("{folder}/"))
    }
}

impl Files {
    /// Executes a command of a client with a scope.
    #[inline(never)]
    pub(super) fn execute_in(
        &mut self,
        scope: Scope<'_>,
        entry: Entry<'_>,
        mut command: Command,
    ) -> Reply {
        self.confine(scope, &mut command)?;
        self.dispatch(entry, command).map_err(|refusal| match refusal {
            // The original refusal would reveal a name outside the scope.
            Refusal::UuidExists { uuid, name } if !scope.covers(name.as_str()) => {
                scope.refuse(&format!("the uuid {uuid}"))
            }
            // The original refusal would reveal the bucket's usage, which includes files outside
            // the scope.
            Refusal::QuotaExceeded { bucket, .. } if scope.require_folder(&bucket).is_err() => {
                let detail = format!(
                    "the quota of the bucket `{bucket}` would be exceeded: delete files or \
                     unfinished uploads, or raise the quota"
                );
                Refusal::Declined { code: "store_full".to_owned(), detail }
            }
            refusal => refusal,
        })
    }

    /// Checks a command of a client with a scope, and makes its references exact.
    fn confine(&self, scope: Scope<'_>, command: &mut Command) -> Result<(), Refusal> {
        let exact = |file| self.make_exact(scope, file);
        match command {
            Command::Stage { onto, .. } => {
                // `Stage` adds a chunk to an upload that a later command will use. `onto` is the
                // file to which the upload will be appended. Ignore that file if it is outside the
                // scope.
                *onto = onto.filter(|uuid| self.is_in(scope, *uuid));
                Ok(())
            }
            // Staged uploads have no name, and each command of a batch is checked when it runs.
            Command::StagePart { .. } | Command::Discard { .. } | Command::Batch { .. } => Ok(()),
            Command::Create { name, .. }
            | Command::Put { name, .. }
            | Command::Acquire { name, .. } => scope.require(name),
            Command::Append { file }
            | Command::AppendStaged { file, .. }
            | Command::Delete { file }
            | Command::If { file, .. }
            | Command::IfVersion { file, .. }
            | Command::SetAttributes { file, .. }
            | Command::SetTags { file, .. }
            | Command::SetAcl { file, .. } => exact(file),
            Command::Rename { file, name }
            | Command::Move { file, name, .. }
            | Command::Copy { file, name, .. }
            | Command::CopyObject { file, name, .. } => scope.require(name).and(exact(file)),
            Command::RenameFolder { folder, name } => {
                scope.require_folder(folder).and(scope.require_folder(name))
            }
            Command::Release { token } | Command::IfLock { token, .. } => {
                self.require_lock_in(scope, *token)
            }
            Command::When { conditions, .. } => {
                conditions.iter_mut().try_for_each(|condition| match condition {
                    Condition::File { file, .. } => exact(file),
                    Condition::Bucket { name } => scope.require_folder(name),
                    Condition::Granted { .. } => Err(scope.refuse(ADMINISTRATION)),
                })
            }
            Command::DeleteEach { files } => {
                files.iter().try_for_each(|file| scope.require(&file.name))
            }
            Command::BeginMultipart { upload, .. }
            | Command::PutPart { upload, .. }
            | Command::CompleteMultipart { upload, .. }
            | Command::AbortMultipart { upload } => scope.require(&upload.name),
            Command::CopyPart { upload, file, .. } => scope.require(&upload.name).and(exact(file)),
            Command::DeleteBucket { .. }
            | Command::ConfigureBucket { .. }
            | Command::SetCapacity { .. }
            | Command::PutAccessKey { .. }
            | Command::RevokeAccessKey { .. }
            | Command::RecordProcedure { .. }
            | Command::FinishProcedure { .. }
            | Command::RecordRevocation { .. }
            | Command::AddToken { .. }
            | Command::RevokeToken { .. } => Err(scope.refuse(ADMINISTRATION)),
        }
    }

    /// Resolves a reference among the current files, rewrites it to `/NAME`, and checks that the
    /// name is in the scope.
    fn make_exact(&self, scope: Scope<'_>, reference: &mut String) -> Result<(), Refusal> {
        let exists = |name: &str| self.catalogue.named(name).is_some();
        scope.make_exact(reference, exists, |uuid| Some(&self.catalogue.get(uuid)?.name))
    }

    /// Returns whether the file with this uuid exists, and has a name in the scope.
    pub(super) fn is_in(&self, scope: Scope<'_>, uuid: Uuid) -> bool {
        self.catalogue.get(uuid).is_some_and(|file| scope.covers(file.name.as_str()))
    }

    /// Fails unless the fencing token belongs to a lock in the scope.
    pub(super) fn require_lock_in(
        &self,
        scope: Scope<'_>,
        token: LockToken,
    ) -> Result<(), Refusal> {
        match self.locks.get(token.index()) {
            Some(lock) if self.is_in(scope, lock.info.uuid) => Ok(()),
            _ => Err(Refusal::LockLost { token }),
        }
    }
}

impl FileStore {
    /// Checks a query of a client with a scope, and makes its references exact.
    #[inline(never)]
    pub(super) fn confine(&self, scope: Scope<'_>, query: &mut Query) -> Result<(), Refusal> {
        let gone_unless = |is_inside: bool, uuid: Uuid| {
            if is_inside { Ok(()) } else { Err(Refusal::Gone { uuid }) }
        };
        match query {
            Query::Stat { file }
            | Query::Fetch { file, .. }
            | Query::Get { file, .. }
            | Query::Verify { file, .. } => self.files.make_exact(scope, file),
            Query::StatAt { file, index }
            | Query::ReadAt { file, index, .. }
            | Query::AttributesAt { file, index }
            | Query::LayoutAt { file, index } => {
                // These queries ask about the past, so resolve the reference among the files as
                // they were at the log index `index`.
                let versions = self.versions();
                let exists = |name: &str| versions.named(name, *index).is_some();
                scope.make_exact(file, exists, |uuid| versions.name_at(uuid, *index))
            }
            Query::Read { uuid, .. } | Query::Layout { uuid } => {
                gone_unless(self.is_or_was_in(scope, *uuid), *uuid)
            }
            Query::ReadRevision { uuid, revision, .. } => {
                let is_inside = match self.versions().at_revision(*uuid, *revision) {
                    Ok(version) => scope.covers(version.name.as_str()),
                    // The revision is unknown, so the query will fail. Its refusal names the
                    // current file, so let the query run only if that file is in the scope.
                    Err(_) => self.files.is_in(scope, *uuid),
                };
                gone_unless(is_inside, *uuid)
            }
            Query::Author { uuid, index } => {
                if !self.is_change_in_scope(scope, *uuid, *index) {
                    // Ask about entry 0 instead, which has no author. The client then gets the same
                    // response as for a change that does not exist.
                    *uuid = Uuid::nil();
                    *index = 0;
                }
                Ok(())
            }
            // It is enough if a part of the folder is in the scope. Only that part is counted.
            Query::FolderSize { prefix, .. } => scope.require_part_of(prefix),
            Query::Turn { name, .. } => scope.require(name),
            Query::Parts { upload, .. } | Query::VerifyParts { upload, .. } => {
                scope.require(&upload.name)
            }
            Query::InBucket { bucket, .. } | Query::Bucket { name: bucket } => {
                scope.require_folder(bucket)
            }
            // A token with a scope has its own namespace of idempotency keys and sessions.
            // Translate the client's ID to the ID under which the store keeps the response.
            Query::RecallKey(key) => {
                *key = scope.key(*key);
                Ok(())
            }
            Query::RecallSerial { session, .. } => {
                *session = scope.session(*session);
                Ok(())
            }
            // The responses to these queries leave out what is outside the scope.
            Query::List { .. }
            | Query::Browse(_)
            | Query::Usage
            | Query::Multiparts { .. }
            | Query::Buckets { .. }
            | Query::Locks { .. }
            | Query::Changes { .. }
            | Query::AttributedChanges { .. }
            | Query::Corrupted { .. }
            | Query::Level
            | Query::WithLocks { .. } => Ok(()),
            Query::Checksum
            | Query::Uploads
            | Query::UnreadableTails { .. }
            | Query::AccessKeys { .. }
            | Query::Granted { .. }
            | Query::Procedures
            | Query::Revocations
            | Query::Tokens { .. } => Err(scope.refuse(ADMINISTRATION)),
        }
    }

    /// Returns whether a client with this scope may see the change that the log entry `index` made
    /// to the file `uuid`.
    fn is_change_in_scope(&self, scope: Scope<'_>, uuid: Uuid, index: u64) -> bool {
        let file = self.files.catalogue.get(uuid);
        let is_latest_change = file.is_some_and(|file| file.index() == index);
        if is_latest_change && self.files.is_in(scope, uuid) {
            return true;
        }

        // Look for the change in the history. `view` returns the change as this client would see
        // it, or `None` if it is hidden. The second argument of `view` is a file size to put in the
        // result, so any value will do here.
        let mut changes = self.history.records().iter().map(|record| &record.change);
        changes.any(|change| {
            change.uuid == uuid && change.index == index && scope.view(change, 0).is_some()
        })
    }

    /// Returns whether the file with this uuid is in the scope. A removed file that can still be
    /// read counts under the last name that it had.
    pub(super) fn is_or_was_in(&self, scope: Scope<'_>, uuid: Uuid) -> bool {
        let file = self.files.catalogue.files().get(uuid).cloned().or_else(|| self.removed(uuid));
        file.is_some_and(|file| scope.covers(file.name.as_str()))
    }
}
