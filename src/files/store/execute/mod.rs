//! Executes commands. Every check comes before the first change, so that a refused command has no
//! effect; a batch is rolled back if one of its commands is refused.
//!
//! `FileStore::apply` calls `Files::execute` for each request that is not a retry. `dispatch` has
//! one arm for each command. This file also has the basic commands: stage, create, append, delete
//! and rename.
//!
//! Content that is too large for one log entry is first *staged*: it is sent in chunks as an
//! upload, which a later command consumes. An upload is hashed as its chunks arrive. If it is meant
//! to be appended to a file, its hash continues the hash of that file, its *base*. If the base
//! changes before the upload is consumed, the upload must be hashed again, which can be slow.
//!
//! A *dry run* executes a command and then rolls it back, to learn whether the command would be
//! refused, and whether it needs such slow work.

pub(super) mod put;

use std::mem;
use std::ops::Bound;
use std::rc::Rc;

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::multipart::joining::Joining;
use crate::content::Content;
use crate::content::chunk_cache::ChunkCache;
use crate::protocol::change::{Change, ChangeKind};
use crate::protocol::command::Command;
use crate::protocol::level::FeatureLevel;
use crate::protocol::limits::{Limits, MAX_FOLDER};
use crate::protocol::metadata::FileInfo;
use crate::protocol::name::{FileName, truncated_name};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::scope::Scope;
use crate::protocol::timestamp::Timestamp;
use crate::protocol::tokens::BearerToken;
use crate::tables::access_keys::AccessKeys;
use crate::tables::attributes::PackedAttributes;
use crate::tables::buckets::Buckets;
use crate::tables::catalogue::Catalogue;
use crate::tables::duplicates::Duplicates;
use crate::tables::file::File;
use crate::tables::history::{Before, ChangeRecord};
use crate::tables::locks::Locks;
use crate::tables::multiparts::Multiparts;
use crate::tables::procedures::Procedures;
use crate::tables::revocations::Revocations;
use crate::tables::tokens::Tokens;
use crate::tables::upload::{UploadKey, Uploads};
use put::Target;

/// All tables that commands act on: files, uploads, locks and settings. This is the store without
/// its sessions, idempotency keys and history.
#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(crate) limits: Limits,
    /// The files themselves, by uuid and by name.
    pub(crate) catalogue: Catalogue,
    /// The staged uploads.
    pub(crate) uploads: Uploads,
    pub(crate) locks: Locks,
    pub(crate) multiparts: Multiparts,
    pub(crate) access_keys: AccessKeys,
    pub(crate) buckets: Buckets,
    pub(crate) tokens: Tokens,
    pub(crate) procedures: Procedures,
    pub(crate) revocations: Revocations,
    /// Reads the content that is on the disk and no longer in memory.
    pub(crate) cache: ChunkCache,
    /// The bytes of deduplicated uploads. The file of such an upload shares the pieces of an older,
    /// equal file. The uploaded bytes are kept until those pieces are verified on the disk, so that
    /// they can repair a corrupted piece.
    pub(crate) duplicates: Duplicates,
    /// What the entry that is being applied has changed so far. Afterwards, these records move to
    /// the *history*, the store's record of recent changes.
    pub(crate) changes: Vec<ChangeRecord>,
    /// The upload that is being hashed for the next entry.
    pub(crate) hashing: Option<UploadKey>,
    /// The parts of a multipart upload that are being joined into a file for the next entry.
    pub(crate) joining: Option<Joining>,
    /// A simulation's override of [`MAX_REHASH`](crate::MAX_REHASH), the limit on how many bytes
    /// are hashed again when a multipart upload is completed.
    pub(crate) max_rehash: Option<u64>,
}

/// The context of a command: what the store knows about the log entry that carries it.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) index: u64,
    pub(crate) session: u64,
    pub(crate) level: FeatureLevel,
    /// The ID of the cluster that logged the entry. Only entries that concern locks carry it.
    pub(crate) cluster: Uuid,
    /// The leader's time when it logged the entry; `None` at feature levels without times.
    pub(crate) time: Option<Timestamp>,
    /// The name prefixes that the client is restricted to, or `None` if it is unrestricted.
    pub(crate) scope: Option<&'a Scope<'a>>,
    /// The content that follows the command in the entry.
    pub(crate) data: &'a Bytes,
}

impl Files {
    /// Executes a command, after checking it against its client's scope, if there is one.
    pub(crate) fn execute(&mut self, entry: Entry<'_>, command: Command) -> Reply {
        match entry.scope {
            Some(scope) => self.execute_in(*scope, entry, command),
            None => self.dispatch(entry, command),
        }
    }

    /// Executes a command that its client is allowed to send.
    pub(super) fn dispatch(&mut self, entry: Entry<'_>, command: Command) -> Reply {
        // Completing a multipart upload is idempotent: a repetition gets the file that it created.
        if let Some(answer) = self.earlier_completion(&command) {
            return Ok(answer);
        }

        match command {
            Command::Stage { upload, offset, onto } => {
                // `onto` is the file that the upload will be appended to, if any. It is the base.
                self.stage(entry, upload, offset, |catalogue, cache| {
                    let uuid = onto?;
                    let file = catalogue.get(uuid)?;
                    Some((uuid, Content::based_on(file.content(), cache)))
                })
            }
            Command::Create { uuid, name, size, upload, replace } => {
                let (file, replaced) = self.create(entry, uuid, &name, size, upload, replace)?;
                Ok(Answer::Created { file, replaced })
            }
            Command::Append { file } => self.append(entry, &file),
            Command::AppendStaged { file, upload, size } => {
                self.append_staged(entry, &file, upload, size)
            }
            Command::Delete { file } => {
                let (uuid, _) = self.catalogue.resolve(&file)?;
                self.remove(entry.index, uuid)
            }
            Command::Rename { file, name } => self.rename(entry, &file, &name),
            Command::Discard { upload } => {
                let bytes = self.uploads.discard(entry.session, upload)?;
                Ok(Answer::Discarded { upload, bytes })
            }
            Command::If { file, revision, command } => {
                self.check_revision(&file, revision)?;
                self.execute(entry, *command)
            }
            Command::Batch { parts } => self.batch(entry, parts),
            Command::IfVersion { file, versions, is, command } => {
                self.check_version(&file, &versions, is)?;
                self.execute(entry, *command)
            }
            Command::RenameFolder { folder, name } => self.rename_folder(entry, &folder, &name),
            Command::Acquire { uuid, name, ttl, replace } => {
                self.acquire(entry, uuid, &name, ttl, replace)
            }
            Command::Release { token } => {
                let lock = self.held_lock(token, entry.cluster)?;
                self.remove(entry.index, lock.uuid)
            }
            Command::IfLock { token, command } => {
                if is_on(Bug::FenceIgnoresHolder) {
                    return self.execute(entry, *command);
                }
                self.held_lock(token, entry.cluster)?;
                self.execute(entry, *command)
            }
            Command::Put { uuid, name, size, upload, replace, attributes } => {
                self.put(entry, Target { uuid, name: &name, replace }, size, upload, *attributes)
            }
            Command::Copy { file, uuid, name, replace, attributes } => {
                let target = Target { uuid, name: &name, replace };
                self.copy(entry, &file, target, attributes.map(|it| *it))
            }
            Command::Move { file, name, replace } => self.move_file(entry, &file, &name, replace),
            Command::SetAttributes { file, attributes } => {
                self.set_attributes(entry, &file, *attributes)
            }
            Command::When { conditions, command } => {
                if is_on(Bug::ConditionBeforeCommit) && !command.uploads().is_empty() {
                    return self.execute(entry, *command);
                }
                // A repeated completion of a multipart upload skips the conditions on files,
                // because the file that it has already created could make them fail.
                let is_done = self.earlier_completion(command.innermost()).is_some();
                self.check_conditions(&conditions, is_done)?;
                self.execute(entry, *command)
            }
            Command::DeleteEach { files } => self.delete_each(entry, &files),
            Command::DeleteBucket { name } => self.delete_bucket(entry, &name),
            Command::StagePart { upload, offset, at } => {
                // A part of a multipart upload has no file as its base, and the nil uuid marks that
                // case. The hash of a part depends on its offset in the final file, so it is hashed
                // for `at`, the offset that the client expects.
                self.stage(entry, upload, offset, |_, _| Some((Uuid::nil(), Content::at(at))))
            }
            Command::BeginMultipart { upload, attributes } => {
                self.begin_multipart(entry, upload, *attributes)
            }
            Command::PutPart { upload, label, at, size, staged } => {
                self.put_part(entry, &upload, label, at, size, staged)
            }
            Command::CopyPart { upload, label, file, range } => {
                self.copy_part(entry, &upload, label, &file, range)
            }
            Command::CompleteMultipart { upload, completion } => {
                self.complete_multipart(entry, &upload, completion)
            }
            Command::AbortMultipart { upload } => self.abort_multipart(&upload),
            Command::SetCapacity { file_bytes, store_bytes, files } => {
                self.set_capacity(file_bytes, store_bytes, files)
            }
            Command::PutAccessKey { key, replace } => self.put_access_key(entry, key, replace),
            Command::RevokeAccessKey { id } => self.revoke_access_key(entry, id),
            Command::RecordRevocation { revocation } => self.record_revocation(entry, revocation),
            Command::RecordProcedure { procedure } => self.record_procedure(*procedure),
            Command::FinishProcedure { name } => self.finish_procedure(&name),
            Command::ConfigureBucket { name, change } => self.configure_bucket(&name, *change),
            Command::AddToken { token } => {
                let tokens = self.managed_tokens(entry, &token)?;
                tokens.add(*token, entry.time)?;
                Ok(Answer::Done)
            }
            Command::RevokeToken { token, administrators } => {
                let tokens = self.managed_tokens(entry, &token)?;
                tokens.revoke(*token, &administrators, entry.level)?;
                Ok(Answer::Done)
            }
            Command::SetTags { file, tags } => self.amend(entry, &file, |it| it.set_tags(&tags)),
            Command::SetAcl { file, is_public } => self.amend(entry, &file, |attributes| {
                attributes.set_public_acl(is_public);
                Ok(())
            }),
            Command::CopyObject { file, uuid, name, attributes, tags, is_public } => {
                let attributes =
                    self.attributes_of_copy(&file, attributes.map(|it| *it), tags, is_public)?;
                self.copy(entry, &file, Target { uuid, name: &name, replace: true }, attributes)
            }
        }
    }

    /// Returns the token table, after checking that this entry may change it and that `token` is
    /// valid.
    fn managed_tokens(
        &mut self,
        entry: Entry<'_>,
        token: &BearerToken,
    ) -> Result<&mut Tokens, Refusal> {
        // The entry must come from the HTTP API, because only that checks for the role `admin`.
        self.require_http("tokens")?;
        token.check_fields(entry.level)?;
        Ok(&mut self.tokens)
    }

    /// Finds out with a dry run whether the command needs slow work before it is executed, and sets
    /// that work up. Returns whether there is any. A command that would be refused needs none.
    ///
    /// The work is either [rehashing](Self::hash_some) a staged upload, or joining the parts of a
    /// multipart upload. If several uploads need rehashing, one call sets up only the first.
    pub(crate) fn prepare(&mut self, entry: Entry<'_>, command: Command) -> bool {
        // The dry run reports the first upload that needs hashing, and the content that the upload
        // would be appended to.
        let unhashed = self.dry_run(|this| {
            this.execute(entry, command)?;
            Ok(this.uploads.unhashed.take())
        });
        let Ok(Some((key, base))) = unhashed else {
            // Nothing needs hashing, but the dry run may have set up a join for this entry.
            return self.joining.as_ref().is_some_and(|joining| joining.index == entry.index);
        };
        // If the upload was hashed for other content than `base`, this restarts its hash.
        self.uploads.rebase(key, &base, &self.cache);
        self.hashing = Some(key);
        true
    }

    /// Does one step of hashing the upload that `prepare` found. Returns whether there is more to
    /// do.
    pub(crate) fn hash_some(&mut self) -> bool {
        let Some(key) = self.hashing else { return false };
        let has_more = self.uploads.hash_some(key, &self.cache);
        if !has_more {
            self.hashing = None;
        }
        has_more
    }

    /// Stages the entry's data as a chunk of an upload.
    ///
    /// `base` is called only for the upload's first chunk. If the upload will be appended to a
    /// file, `base` returns that file's uuid, and an empty content whose hash continues the file's
    /// hash.
    fn stage(
        &mut self,
        entry: Entry<'_>,
        upload: Uuid,
        offset: u64,
        base: impl FnOnce(&Catalogue, &ChunkCache) -> Option<(Uuid, Content)>,
    ) -> Reply {
        let free_bytes = self.free_bytes();
        let base = || base(&self.catalogue, &self.cache);
        let key = (entry.session, upload);
        let chunk = (offset, entry.data);
        let received = self.uploads.stage(key, chunk, base, free_bytes, &self.limits)?;

        // Do one step of hashing now. Any remainder is hashed when a command consumes the upload.
        self.uploads.hash_some(key, &self.cache);
        Ok(Answer::Staged { upload, received })
    }

    /// Creates a file. Returns its metadata, and the uuid of the file that it replaced.
    pub(crate) fn create(
        &mut self,
        entry: Entry<'_>,
        uuid: Uuid,
        name: &str,
        size: u64,
        upload: Option<Uuid>,
        replace: bool,
    ) -> Result<(FileInfo, Option<Uuid>), Refusal> {
        let name = file_name(name)?;
        let freed = self.check_new_file(uuid, &name, size, replace)?;
        self.check_quota(&name, size, freed)?;
        let content = self.take_content(entry, Content::default(), size, upload, freed)?;
        let attributes = PackedAttributes::default().at(entry.time);
        let file = self.new_file(entry, name, content).with(attributes);
        Ok(self.add_file(uuid, file))
    }

    /// Checks that a file can be created. Returns the size of the file that it would replace, or 0.
    pub(crate) fn check_new_file(
        &self,
        uuid: Uuid,
        name: &FileName,
        size: u64,
        replace: bool,
    ) -> Result<u64, Refusal> {
        self.check_file_size(name, size)?;
        if let Some(file) = self.catalogue.get(uuid) {
            return Err(Refusal::UuidExists { uuid, name: file.name.clone() });
        }
        match self.catalogue.named(name.as_str()) {
            Some((uuid, _)) if !replace => Err(Refusal::NameExists { name: name.clone(), uuid }),
            Some((_, replaced)) => Ok(replaced.size()),
            None if self.catalogue.len() >= self.limits.files => {
                Err(Refusal::TooManyFiles { limit: self.limits.files as u64 })
            }
            None => Ok(0),
        }
    }

    /// Fills the empty `content` by consuming a staged upload or, without one, from the entry's
    /// data. `freed` is the number of bytes that the command frees by replacing something.
    pub(crate) fn take_content(
        &mut self,
        entry: Entry<'_>,
        mut content: Content,
        size: u64,
        upload: Option<Uuid>,
        freed: u64,
    ) -> Result<Content, Refusal> {
        match upload {
            Some(upload) => {
                let key = (entry.session, upload);
                let staged = self.uploads.take(key, size, &content, &self.cache)?;
                content.append_content(staged);
            }
            None => {
                let received = entry.data.len() as u64;
                if received != size {
                    return Err(Refusal::SizeMismatch { size, received });
                }
                self.check_free_bytes(size.saturating_sub(freed))?;
                content.append(entry.data);
            }
        }
        Ok(content)
    }

    /// Builds a file from uploaded content. If an existing file has the same bytes, the new file
    /// shares its pieces (deduplication).
    pub(crate) fn new_file(&mut self, entry: Entry<'_>, name: FileName, content: Content) -> File {
        let mut file = File::new(name, content, entry.index);

        // Deduplication changes the file's pieces, and with them the state hash that servers
        // compare. So it starts only at the feature level `BUCKET_SETTINGS`. Below that level, this
        // server would disagree with older servers that do not deduplicate.
        if entry.level >= FeatureLevel::BUCKET_SETTINGS
            && !self.uploads.is_dry_run
            && let Some(equal) = self.catalogue.equal_to(&file)
        {
            // `frozen` returns the number, the total size and the checksum of a content's pieces.
            // If the upload was cut into different pieces than the equal file, dropping the
            // uploaded ones frees space.
            if equal.content().frozen() != file.content().frozen() {
                self.uploads.add_freed(file.size());
            }
            let shared = equal.content().for_duplicate(file.content(), &self.cache);
            let uploaded = mem::replace(file.content_mut(), shared.clone());
            // Keep the uploaded bytes until the shared pieces are verified on the disk.
            if self.cache.has_store() {
                self.duplicates.add(shared, uploaded, &self.cache);
            }
        }
        file
    }

    /// Adds a file that was [checked](Self::check_new_file). Returns its metadata, and the uuid of
    /// the file that it replaced.
    pub(crate) fn add_file(&mut self, uuid: Uuid, file: File) -> (FileInfo, Option<Uuid>) {
        let info = file.info(uuid);
        // If another file had the name, `replaced` is its uuid, and `removed` is that file. The
        // history keeps it, together with its lock if it had one.
        let (replaced, removed) = self.catalogue.insert(uuid, file).unzip();
        let FileInfo { size, revision, index, .. } = info;
        let kind = ChangeKind::Created { size, replaced };
        let change = Change { index, uuid, name: info.name.clone(), revision, kind };
        let before = removed.map_or(Before::Nothing, Before::Removed);
        let ended_lock = replaced.and_then(|uuid| self.locks.remove(uuid)).map(Box::new);
        self.changes.push(ChangeRecord { change, size, before, ended_lock });
        (info, replaced)
    }

    /// Appends the entry's data to a file.
    fn append(&mut self, entry: Entry<'_>, file: &str) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        let added = entry.data.len() as u64;
        let before = Before::changed(file);
        self.check_file_size(&file.name, file.size().saturating_add(added))?;
        self.check_quota(&file.name, added, 0)?;
        self.check_free_bytes(added)?;
        self.grow(entry, uuid, added, before, |content| content.append(entry.data))
    }

    /// Appends a staged upload of `added` bytes to a file, and consumes the upload.
    fn append_staged(&mut self, entry: Entry<'_>, file: &str, upload: Uuid, added: u64) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        let before = Before::changed(file);
        self.check_file_size(&file.name, file.size().saturating_add(added))?;
        self.check_quota(&file.name, added, 0)?;
        let key = (entry.session, upload);
        let staged = self.uploads.take(key, added, file.content(), &self.cache)?;
        self.grow(entry, uuid, added, before, |content| content.append_content(staged))
    }

    /// Calls `append` to add `added` bytes to a file, and records the change. `before` is the
    /// file's previous state, for the history.
    fn grow(
        &mut self,
        Entry { index, time, .. }: Entry<'_>,
        uuid: Uuid,
        added: u64,
        before: Before,
        append: impl FnOnce(&mut Content),
    ) -> Reply {
        let file =
            self.catalogue.change(uuid, |file| file.grow(index, time, &self.cache, append))?;
        let size = file.size();
        let revision = file.revision();
        let kind = ChangeKind::Appended { added, size };
        self.changes.push(ChangeRecord::new(index, uuid, file, kind, before));
        Ok(Answer::Appended { uuid, name: file.name.clone(), size, revision, added })
    }

    /// Deletes a file and its lock, if it has one, and records the change under the log index
    /// `index`.
    pub(crate) fn remove(&mut self, index: u64, uuid: Uuid) -> Reply {
        let file = self.catalogue.remove(uuid).ok_or(Refusal::Gone { uuid })?;
        if is_on(Bug::CopyDiesWithSource) {
            let shares = |other: &File| other.content().hash() == file.content().hash();
            let copy = self.catalogue.after(None).find(|(_, other)| shares(other));
            if let Some((copy, _)) = copy {
                let lose = |content: &mut Content| *content = Content::default();
                self.catalogue.change(copy, |it| it.grow(index, None, &self.cache, lose))?;
            }
        }
        let name = file.name.clone();
        let size = file.size();
        let kind = ChangeKind::Deleted { size };
        let mut record =
            ChangeRecord::new(index, uuid, &file, kind, Before::Removed(Rc::clone(&file)));
        record.ended_lock = self.locks.remove(uuid).map(Box::new);
        self.changes.push(record);
        Ok(Answer::Deleted { uuid, size, name })
    }

    fn rename(&mut self, entry: Entry<'_>, file: &str, name: &str) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        let name = self.require_free_name(file_name(name)?)?;
        self.check_quota_for_rename(&file.name, &name, file.size(), 0)?;
        self.rename_to(entry.index, uuid, name)
    }

    /// Renames all files in a folder. All new names are checked before the first file is renamed.
    fn rename_folder(&mut self, entry: Entry<'_>, folder: &str, name: &str) -> Reply {
        let prefix = format!("{folder}/");
        let mut renamed = Vec::new();
        let mut moved = 0;
        for (uuid, file) in self.catalogue.from(Bound::Included(&prefix)) {
            let Some(rest) = file.name.as_str().strip_prefix(&prefix) else { break };
            if renamed.len() == MAX_FOLDER {
                let folder = truncated_name(folder);
                let limit = MAX_FOLDER as u64;
                return Err(Refusal::FolderTooLarge { folder, limit });
            }

            // Some names, such as the folder marker `a/b/`, are valid only under the extended rules
            // for S3 keys. The new name of such a file is checked by those rules, too.
            let is_extended = FileName::new(file.name.as_str()).is_err();
            let parse_name = if is_extended { extended_name } else { file_name };
            let new_name = parse_name(&format!("{name}/{rest}"))?;
            let new_name = self.require_free_name(new_name)?;

            // No file has moved yet, so check the quota against the total size of the files so far.
            // The 0 says that the rename replaces no file, and so frees no bytes.
            moved += file.size();
            self.check_quota_for_rename(&file.name, &new_name, moved, 0)?;
            renamed.push((uuid, new_name));
        }

        if renamed.is_empty() {
            return Err(Refusal::NoSuchFile { file: truncated_name(&prefix) });
        }
        for (uuid, name) in renamed {
            self.rename_to(entry.index, uuid, name)?;
        }
        Ok(Answer::FolderRenamed)
    }

    /// Renames a file. The name must not be in use.
    pub(crate) fn rename_to(&mut self, index: u64, uuid: Uuid, name: FileName) -> Reply {
        let file = self.catalogue.get(uuid).ok_or(Refusal::Gone { uuid })?;
        let from = file.name.clone();
        let before = Before::changed(file);
        let file = self.catalogue.rename(uuid, name.clone(), index)?;
        let revision = file.revision();
        let kind = ChangeKind::Renamed { from: from.clone() };
        self.changes.push(ChangeRecord::new(index, uuid, file, kind, before));

        // If the file is a lock, its fencing token becomes invalid, because another client can now
        // acquire the old name.
        self.locks.revoke(uuid);
        Ok(Answer::Renamed { uuid, from, name, revision })
    }

    /// Returns `name`, or a refusal if a file already has it.
    fn require_free_name(&self, name: FileName) -> Result<FileName, Refusal> {
        match self.catalogue.named(name.as_str()) {
            Some((uuid, _)) => Err(Refusal::NameExists { name, uuid }),
            None => Ok(name),
        }
    }

    /// Returns how many more bytes the store's size limit allows.
    fn free_bytes(&self) -> u64 {
        self.limits.store_bytes.saturating_sub(self.usage().bytes)
    }

    pub(crate) fn check_free_bytes(&self, bytes: u64) -> Result<(), Refusal> {
        if bytes > self.free_bytes() {
            return Err(Refusal::StoreFull { bytes, limit: self.limits.store_bytes });
        }
        Ok(())
    }

    pub(crate) fn check_file_size(&self, name: &FileName, size: u64) -> Result<(), Refusal> {
        let limit = self.limits.file_bytes;
        if size > limit {
            return Err(Refusal::FileTooLarge { file: name.to_string(), size, limit });
        }
        Ok(())
    }
}

/// Validates a file name by the ordinary rules.
pub(crate) fn file_name(name: &str) -> Result<FileName, Refusal> {
    FileName::new(name).map_err(|reason| Refusal::BadName { name: truncated_name(name), reason })
}

/// Validates a file name by the extended rules for S3 keys: the name may end with a `/`, and its
/// bucket does not count towards its length.
pub(crate) fn extended_name(name: &str) -> Result<FileName, Refusal> {
    let bad = |reason| Refusal::BadName { name: truncated_name(name), reason };
    FileName::extended(name).map_err(bad)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Harness, create, create_from, delete, rename, replace, uuid};
    use crate::{MAX_DATA, Query};

    fn created(reply: Reply) -> (FileInfo, Option<Uuid>) {
        match reply {
            Ok(Answer::Created { file, replaced }) => (file, replaced),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn create_returns_the_file_info() {
        let mut harness = Harness::new();
        let (file, replaced) = created(harness.create(1, "notes.txt", b"hello"));
        let name = FileName::new("notes.txt").unwrap();
        let hash = blake3::hash(b"hello").into();
        let expected = FileInfo { uuid: uuid(1), name, size: 5, hash, revision: 1, index: 2 };
        assert_eq!((&file, replaced), (&expected, None));
        assert_eq!(harness.stat("notes.txt"), Ok(expected));
        assert_eq!(harness.cat("notes.txt").unwrap(), b"hello");
    }

    #[test]
    fn a_taken_name_is_refused_unless_replaced() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"old").unwrap();
        let name = FileName::new("a").unwrap();
        let exists = Err(Refusal::NameExists { name, uuid: uuid(1) });
        assert_eq!(harness.create(2, "a", b"new"), exists);
        assert_eq!(harness.cat("a").unwrap(), b"old");
        let (file, replaced) = created(harness.run(replace(2, "a", 3), b"new"));
        assert_eq!((file.uuid, file.revision, replaced), (uuid(2), 1, Some(uuid(1))));
        assert_eq!(harness.cat("a").unwrap(), b"new");
        assert!(harness.stat(&uuid(1).to_string()).is_err(), "the old file is gone");
    }

    #[test]
    fn a_taken_uuid_is_refused_even_to_replace() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        let name = FileName::new("a").unwrap();
        let exists = Err(Refusal::UuidExists { uuid: uuid(1), name });
        assert_eq!(harness.create(1, "b", b""), exists);
        assert_eq!(harness.run(replace(1, "a", 0), b""), exists);
    }

    #[test]
    fn create_rejects_size_mismatch() {
        let mut harness = Harness::new();
        let refused = Err(Refusal::SizeMismatch { size: 3, received: 2 });
        assert_eq!(harness.run(create(1, "a", 3), b"ab"), refused);
        assert!(harness.stat("a").is_err());
    }

    #[test]
    fn a_bad_name_is_refused_in_create_and_rename() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        assert!(matches!(harness.create(2, "b/", b""), Err(Refusal::BadName { .. })));
        assert!(matches!(harness.rename("a", ".."), Err(Refusal::BadName { .. })));
    }

    /// Sessions store hundreds of answers.
    #[test]
    fn refusals_truncate_long_names() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        harness.create(2, "b", b"").unwrap();
        let long = "é".repeat(3000);
        let ambiguous = format!("0000{}", "-".repeat(6000));
        let commands = [
            delete(&long),
            delete(&format!("/{long}")),
            delete(&ambiguous),
            create(3, &long, 0),
            rename("a", &long),
            delete("a").if_revision(long.clone(), 1),
            delete("a").if_version(long.clone(), Vec::new(), true),
            Command::batch([(delete("a"), &b""[..]), (delete(&long), b"")]).0,
        ];
        for (index, command) in (100..).zip(commands) {
            let request = harness.request(command, b"");
            let answer = harness.store.apply(index, &request);
            let refusal = Answer::decode(&answer).unwrap_err();
            assert!((1024..1200).contains(&answer.len()), "{} B: {refusal}", answer.len());
        }
        for file in [long, ambiguous] {
            let answer = harness.store.query(&Query::StatAt { file, index: 100 }.encode());
            assert!((1024..1200).contains(&answer.len()), "{} B", answer.len());
        }
    }

    #[test]
    fn a_staged_file_appears_all_at_once() {
        let mut harness = Harness::new();
        harness.stage(9, 0, b"hello ").unwrap();
        harness.stage(9, 6, b"world").unwrap();
        assert!(harness.stat("a").is_err());
        let (file, _) = created(harness.run(create_from(1, "a", 11, 9), b""));
        assert_eq!(file.hash, blake3::hash(b"hello world").into());
        assert_eq!(harness.cat("a").unwrap(), b"hello world");
        let used = harness.run(create_from(2, "b", 11, 9), b"");
        assert_eq!(used, Err(Refusal::NoSuchUpload { upload: uuid(9) }));
    }

    #[test]
    fn a_refused_create_keeps_the_upload() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        harness.stage(9, 0, b"x").unwrap();
        harness.run(create_from(2, "a", 1, 9), b"").unwrap_err();
        harness.run(create_from(2, "b", 1, 9), b"").unwrap();
    }

    #[test]
    fn appending_adds_exactly_the_bytes() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"one").unwrap();
        let name = FileName::new("a").unwrap();
        let appended = Answer::Appended { uuid: uuid(1), name, size: 7, revision: 2, added: 4 };
        assert_eq!(harness.append("a", b" two"), Ok(appended));
        assert_eq!(harness.cat("a").unwrap(), b"one two");
        let none = Err(Refusal::NoSuchFile { file: "b".into() });
        assert_eq!(harness.append("b", b"x"), none);
    }

    #[test]
    fn deleting_and_renaming() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"x").unwrap();
        harness.create(2, "b", b"y").unwrap();
        let name = |text| FileName::new(text).unwrap();
        let exists = Err(Refusal::NameExists { name: name("b"), uuid: uuid(2) });
        assert_eq!(harness.rename("a", "b"), exists);
        let renamed =
            Answer::Renamed { uuid: uuid(1), from: name("a"), name: name("c"), revision: 2 };
        assert_eq!(harness.rename("a", "c"), Ok(renamed));
        let deleted = Answer::Deleted { uuid: uuid(1), name: name("c"), size: 1 };
        assert_eq!(harness.delete("c"), Ok(deleted));
        assert!(harness.delete("c").is_err());
        assert_eq!(harness.cat("b").unwrap(), b"y");
    }

    #[test]
    fn a_folder_is_renamed_as_a_whole_or_not_at_all() {
        let mut harness = Harness::new();
        let rename = |harness: &mut Harness, folder: &str, name: &str| {
            let folder = folder.to_owned();
            let name = name.to_owned();
            harness.run(Command::RenameFolder { folder, name }, b"")
        };
        for (number, name) in (1..).zip(["a/1", "a/b/2", "a", "a.txt", "c/b/2", "c/3"]) {
            harness.create(number, name, b"").unwrap();
        }
        let exists = Refusal::NameExists { name: FileName::new("c/b/2").unwrap(), uuid: uuid(5) };
        assert_eq!(rename(&mut harness, "a", "c"), Err(exists));
        assert_eq!(rename(&mut harness, "d", "e"), Err(Refusal::NoSuchFile { file: "d/".into() }));
        assert!(matches!(rename(&mut harness, "a", ".."), Err(Refusal::BadName { .. })));
        assert_eq!(harness.stat("a/1").unwrap().revision, 1);
        // Into itself, and beside the files of another folder.
        rename(&mut harness, "a", "a/b").unwrap();
        rename(&mut harness, "a/b", "c").unwrap_err();
        harness.delete("c/b/2").unwrap();
        rename(&mut harness, "a/b", "c").unwrap();
        let files = harness.store.files.catalogue.after(None);
        let names: Vec<_> = files.map(|(_, file)| file.name.as_str()).collect();
        assert_eq!(names, ["a", "a.txt", "c/1", "c/3", "c/b/2"]);

        for number in 0..MAX_FOLDER as u128 {
            harness.create(100 + number, &format!("d/{number}"), b"").unwrap();
        }
        rename(&mut harness, "d", "e").unwrap();
        harness.create(7, "e/more", b"").unwrap();
        let too_large = Refusal::FolderTooLarge { folder: "e".into(), limit: MAX_FOLDER as u64 };
        assert_eq!(rename(&mut harness, "e", "f"), Err(too_large));
    }

    #[test]
    fn the_file_limit_is_inclusive() {
        let limits = Limits { file_bytes: 5, ..Limits::default() };
        let mut harness = Harness::with(limits);
        let too_large = Refusal::FileTooLarge { file: "a".into(), size: 6, limit: 5 };
        assert_eq!(harness.create(1, "a", b"123456"), Err(too_large.clone()));
        harness.create(1, "a", b"1234").unwrap();
        assert_eq!(harness.append("a", b"56"), Err(too_large.clone()));
        harness.stage(9, 0, b"56").unwrap();
        let staged = Command::AppendStaged { file: "a".into(), upload: uuid(9), size: 2 };
        assert_eq!(harness.run(staged, b""), Err(too_large));
        harness.append("a", b"5").unwrap();
        assert_eq!(harness.cat("a").unwrap(), b"12345");
    }

    #[test]
    fn store_limit_counts_files_uploads_and_replacements() {
        let mut harness = Harness::with(Limits { store_bytes: 10, ..Limits::default() });
        let full = |bytes| Err(Refusal::StoreFull { bytes, limit: 10 });
        harness.create(1, "a", b"1234").unwrap();
        harness.stage(9, 0, b"1234").unwrap();
        assert_eq!(harness.create(2, "b", b"123"), full(3));
        assert_eq!(harness.append("a", b"123"), full(3));
        assert_eq!(harness.stage(8, 0, b"123"), full(3));
        harness.run(replace(2, "a", 6), b"123456").unwrap();
        harness.run(create_from(3, "b", 4, 9), b"").unwrap();
        assert_eq!(harness.append("b", b"1"), full(1));
        harness.delete("a").unwrap();
        harness.append("b", b"123456").unwrap();
    }

    #[test]
    fn file_count_limit_still_allows_replacing() {
        let mut harness = Harness::with(Limits { files: 1, ..Limits::default() });
        harness.create(1, "a", b"").unwrap();
        assert_eq!(harness.create(2, "b", b""), Err(Refusal::TooManyFiles { limit: 1 }));
        harness.run(replace(2, "a", 0), b"").unwrap();
    }

    #[test]
    fn command_data_is_limited() {
        let mut harness = Harness::new();
        harness.create(1, "a", &vec![0; MAX_DATA]).unwrap();
        let refused = harness.append("a", &vec![0; MAX_DATA + 1]);
        assert!(matches!(refused, Err(Refusal::DataTooLarge { .. })));
        assert_eq!(harness.stat("a").unwrap().size, MAX_DATA as u64);
    }
}
