//! Enforces the [`Scope`] of a client, whichever port the client has used.
//!
//! Every command and query passes through this module before the store executes it, and so does each
//! one that is nested in it. The two matches have no wildcard, so a new kind of request does not
//! compile until it has a rule here. A file or lock that a client identifies by a number seems not to
//! exist if it is outside the scope.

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

/// What a scope refuses besides names.
const ADMINISTRATION: &str = "a request about the whole store";

impl Scope<'_> {
    /// Replaces a reference to a file with an exact name in this scope. `exists` tests for a name, and
    /// `name_of` looks up a uuid.
    ///
    /// A uuid must be complete, or else a client could search for foreign ones digit by digit.
    fn make_exact<'a>(
        self,
        reference: &mut String,
        exists: impl FnOnce(&str) -> bool,
        name_of: impl FnOnce(Uuid) -> Option<&'a FileName>,
    ) -> Result<(), Refusal> {
        if let Some(name) = reference.strip_prefix('/') {
            // No file has a name that begins with `/`. The stand-in of a refusal relies on that.
            return if name.starts_with('/') { Ok(()) } else { self.require(name) };
        }
        let is_name = self.covers(reference);
        let uuid = Uuid::try_parse(reference).ok().filter(|_| !(is_name && exists(reference)));
        match uuid.map(|uuid| name_of(uuid).filter(|name| self.covers(name.as_str()))) {
            Some(Some(name)) => *reference = name.to_string(),
            Some(None) if !is_name => {
                return Err(Refusal::NoSuchFile { file: truncated_name(reference) });
            }
            _ => self.require(reference)?,
        }
        reference.insert(0, '/');
        Ok(())
    }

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
            Refusal::UuidExists { uuid, name } if !scope.covers(name.as_str()) => {
                scope.refuse(&format!("the uuid {uuid}"))
            }
            // The usage of the bucket includes files outside the scope.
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
                *onto = onto.filter(|uuid| self.is_in(scope, *uuid));
                Ok(())
            }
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
            Command::When { conditions, .. } => conditions.iter_mut().try_for_each(|it| match it {
                Condition::File { file, .. } => exact(file),
                Condition::Bucket { name } => scope.require_folder(name),
                Condition::Granted { .. } => Err(scope.refuse(ADMINISTRATION)),
            }),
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

    fn make_exact(&self, scope: Scope<'_>, reference: &mut String) -> Result<(), Refusal> {
        let exists = |name: &str| self.catalogue.named(name).is_some();
        scope.make_exact(reference, exists, |uuid| Some(&self.catalogue.get(uuid)?.name))
    }

    /// Returns whether a file has this uuid, and a name in the scope.
    pub(super) fn is_in(&self, scope: Scope<'_>, uuid: Uuid) -> bool {
        self.catalogue.get(uuid).is_some_and(|file| scope.covers(file.name.as_str()))
    }

    /// Fails unless the token is that of a lock in the scope.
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
        let gone_unless =
            |is_inside: bool, uuid| is_inside.then_some(()).ok_or(Refusal::Gone { uuid });
        match query {
            Query::Stat { file }
            | Query::Fetch { file, .. }
            | Query::Get { file, .. }
            | Query::Verify { file, .. } => self.files.make_exact(scope, file),
            Query::StatAt { file, index }
            | Query::ReadAt { file, index, .. }
            | Query::AttributesAt { file, index }
            | Query::LayoutAt { file, index } => {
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
                    Err(_) => self.files.is_in(scope, *uuid),
                };
                gone_unless(is_inside, *uuid)
            }
            Query::Author { uuid, index } => {
                let file = self.files.catalogue.get(*uuid);
                let is_latest = file.is_some_and(|file| file.index() == *index);
                let mut changes = self.history.records().iter().map(|record| &record.change);
                let is_inside = is_latest && self.files.is_in(scope, *uuid)
                    || changes.any(|it| {
                        (it.uuid, it.index) == (*uuid, *index) && scope.view(it, 0).is_some()
                    });
                if !is_inside {
                    // Ask about entry 0 instead, which has no author.
                    *uuid = Uuid::nil();
                    *index = 0;
                }
                Ok(())
            }
            Query::FolderSize { prefix, .. } => scope.require_part_of(prefix),
            Query::Turn { name, .. } => scope.require(name),
            Query::Parts { upload, .. } | Query::VerifyParts { upload, .. } => {
                scope.require(&upload.name)
            }
            Query::InBucket { bucket, .. } | Query::Bucket { name: bucket } => {
                scope.require_folder(bucket)
            }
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

    /// Returns whether the file that a read by uuid would return is in the scope.
    pub(super) fn is_or_was_in(&self, scope: Scope<'_>, uuid: Uuid) -> bool {
        let file = self.files.catalogue.files().get(uuid).cloned().or_else(|| self.removed(uuid));
        file.is_some_and(|file| scope.covers(file.name.as_str()))
    }
}
