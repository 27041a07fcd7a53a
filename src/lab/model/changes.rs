//! The model is a simple reimplementation of the file store, against which simulations compare the
//! real one. This part predicts what each command does to the files. The caller passes a copy of
//! the state and discards it after a refusal, so a refused command may leave that copy half
//! changed.
//!
//! There are two kinds of upload. A *staged upload* collects the chunks of a large content in a
//! client's session, until a command such as `Put` consumes it. A *multipart upload* is S3's, and
//! is handled in `multiparts.rs`.

use std::rc::Rc;

use bytes::Bytes;
use jangada_files::{
    Answer, Attributes, BatchPart, Change, ChangeKind, Command, Condition, Deletion, FeatureLevel,
    FileName, Removal, Tags, Test, Timestamp,
};
use uuid::Uuid;

use super::buckets::split;
use super::seen::{Layout, Seen, Verdict, in_batch, require};
use super::state::{File, State};

/// The context of a command: what its log entry supplies besides the command itself.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) session: u64,
    pub(super) time: Option<Timestamp>,
    /// The number and the total size of the files that the model does not track.
    pub(super) others: (u64, u64),
    /// The content that was sent with the command.
    pub(super) data: &'a Bytes,
}

const DONE: Verdict = Ok(Seen::Plain(Answer::Done));

impl State {
    /// Executes a command, and returns the predicted answer or the name of the refusal.
    pub(super) fn execute(&mut self, entry: Entry<'_>, command: &Command) -> Verdict {
        match command {
            Command::If { file, revision, command } => {
                // Revision 0 stands for a file that does not exist.
                let current_revision = self.file(file).map_or(0, |file| file.revision);
                require(current_revision == *revision, "RevisionChanged")?;
                self.execute(entry, command)
            }
            Command::IfVersion { file, versions, is: must_match, command } => {
                // An empty list of versions matches any existing file.
                let is_listed = |file: &File| versions.contains(&(file.uuid, file.revision));
                let is_match =
                    self.file(file).is_ok_and(|file| versions.is_empty() || is_listed(file));
                require(is_match == *must_match, "OtherVersion")?;
                self.execute(entry, command)
            }
            Command::When { conditions, command } => {
                self.check_conditions(conditions, command)?;
                self.execute(entry, command)
            }
            Command::Batch { parts } => self.execute_batch(entry, parts),
            Command::Stage { upload, offset, .. } | Command::StagePart { upload, offset, .. } => {
                self.stage(entry, *upload, *offset)
            }
            Command::Discard { upload } => {
                let content =
                    self.staged.remove(&(entry.session, *upload)).ok_or("NoSuchUpload")?;
                Ok(Seen::Plain(Answer::Discarded { upload: *upload, bytes: content.len() as u64 }))
            }
            Command::Create { uuid, name, size, upload, replace } => {
                // Here and below, `freed` is the size of the file that the command replaces, or 0.
                let freed =
                    self.check_new(entry, check_no_trailing_slash(name)?, *size, *replace)?;
                self.check_quota(name, *size, freed)?;
                let content = self.content(entry, *upload, *size, freed)?;
                let attributes = with_entry_time(&Attributes::default(), entry);
                let replaced = self.add(*uuid, name, content, attributes, Vec::new());
                Ok(Seen::Plain(Answer::Created { file: self.file(name)?.info(), replaced }))
            }
            Command::Put { uuid, name, size, upload, replace, attributes } => {
                let freed = self.check_new(entry, name, *size, *replace)?;
                self.check_quota(name, *size, freed)?;
                let content = self.content(entry, *upload, *size, freed)?;
                let attributes = with_entry_time(attributes, entry);
                let replaced = self.add(*uuid, name, content, attributes, Vec::new());
                Ok(written(self.file(name)?, replaced))
            }
            Command::Copy { file, uuid, name, replace, attributes } => {
                let mut copy = self.file(file)?.clone();
                let freed = self.check_new(entry, name, copy.size(), *replace)?;
                self.check_quota(name, copy.size(), freed)?;
                self.check_room(entry, copy.size().saturating_sub(freed))?;
                match attributes {
                    Some(attributes) => relabel(&mut copy, attributes, entry),
                    None => copy.attributes.modified = entry.time,
                }
                let replaced = self.add(*uuid, name, copy.content, copy.attributes, copy.layout);
                Ok(written(self.file(name)?, replaced))
            }
            Command::CopyObject { file, uuid, name, attributes, tags, is_public } => {
                // This is a `Copy` whose attributes and tags default to those of the source.
                // The modification time is not inherited, so that `Copy` uses the entry's time.
                let mut original = self.file(file)?.attributes.clone();
                original.modified = None;
                let tags = tags.clone().unwrap_or_else(|| original.tags());
                let mut attributes = attributes.clone().unwrap_or_else(|| Box::new(original));
                set_tags(&mut attributes, &tags);
                attributes.set_public_acl(*is_public);

                let copy = Command::Copy {
                    file: file.clone(),
                    uuid: *uuid,
                    name: name.clone(),
                    replace: true,
                    attributes: Some(attributes),
                };
                self.execute(entry, &copy)
            }
            Command::SetTags { file, tags } => {
                self.amend(file, |attributes| set_tags(attributes, tags))
            }
            Command::SetAcl { file, is_public } => {
                self.amend(file, |attributes| attributes.set_public_acl(*is_public))
            }
            Command::SetAttributes { file, attributes } => {
                let mut file = self.file(file)?.clone();
                relabel(&mut file, attributes, entry);
                Ok(written(&self.revise(file, ChangeKind::AttributesSet), None))
            }
            Command::Append { file } => self.append(entry, file, None, entry.data.len() as u64),
            Command::AppendStaged { file, upload, size } => {
                self.append(entry, file, Some(*upload), *size)
            }
            Command::Delete { file } => self.delete(file),
            Command::DeleteEach { files } => {
                let removals = files.iter().map(|deletion| self.delete_if(deletion));
                Ok(Seen::Plain(Answer::Removals(removals.collect::<Result<_, _>>()?)))
            }
            Command::DeleteBucket { name } => self.delete_bucket(name),
            Command::ConfigureBucket { name, change } => self.configure(name, (**change).clone()),
            Command::Rename { file, name } => {
                // A missing file is reported before an invalid name.
                self.file(file)?;
                // Unlike `Move`, `Rename` never replaces an existing file.
                self.rename(file, check_no_trailing_slash(name)?, false)
            }
            Command::Move { file, name, replace } => self.rename(file, name, *replace),
            Command::RenameFolder { folder, name } => self.rename_folder(folder, name),
            _ => self.change_store(entry, command),
        }
    }

    /// Checks the conditions of a `When` that wraps `command`.
    fn check_conditions(&self, conditions: &[Condition], command: &Command) -> Result<(), String> {
        // If this command repeats the completion of a multipart upload, skip its conditions
        // on the file, because its own first success may have made them false.
        let is_repeated_completion = self.completed(command).is_some();
        for condition in conditions {
            let is_skipped = is_repeated_completion && matches!(condition, Condition::File { .. });
            if !is_skipped {
                self.check(condition)?;
            }
        }
        Ok(())
    }

    /// Executes the parts of a batch in order, and stops at the first refusal.
    fn execute_batch(&mut self, entry: Entry<'_>, parts: &[BatchPart]) -> Verdict {
        // The entry's data is the concatenated data of all parts.
        let mut rest = entry.data.clone();
        let mut answers = Vec::new();
        for (place, part) in (1..).zip(parts) {
            let data = &rest.split_to(part.bytes as usize);
            let answer = self.execute(Entry { data, ..entry }, &part.command);
            answers.push(answer.map_err(|refusal| in_batch(place, &refusal))?);
        }
        Ok(Seen::Batch(answers))
    }

    /// Deletes an empty bucket, together with its unfinished multipart uploads.
    fn delete_bucket(&mut self, name: &str) -> Verdict {
        self.check_bucket(name)?;
        // The file `BUCKET/` only records that the bucket exists, so the bucket is empty if
        // it has no other file.
        let record = format!("{name}/");
        let is_empty = self.below(&record).all(|file| file.name.as_str() == record);
        require(is_empty, "BucketNotEmpty")?;

        self.uploads.retain(|_, upload| !upload.name.starts_with(&record));
        self.buckets.remove(name);
        if self.files.contains_key(&record) {
            self.delete(&record)?;
        }
        DONE
    }

    /// Executes a command on the limits, the access keys or the multipart uploads.
    fn change_store(&mut self, entry: Entry<'_>, command: &Command) -> Verdict {
        match command {
            Command::SetCapacity { file_bytes, store_bytes, files } => {
                let capacity = &mut self.capacity;
                capacity.file_bytes = file_bytes.unwrap_or(capacity.file_bytes);
                capacity.store_bytes = store_bytes.unwrap_or(capacity.store_bytes);
                capacity.files = files.unwrap_or(capacity.files);
                Ok(Seen::Capacity(*capacity))
            }
            Command::PutAccessKey { key, replace } => {
                let mut key = key.clone();
                key.created = match (self.access_keys.get(&key.id), *replace) {
                    (Some(old), true) => old.created,
                    (None, false) => entry.time,
                    (Some(_), false) => return Err("AccessKeyExists".to_owned()),
                    (None, true) => return Err("NoSuchAccessKey".to_owned()),
                };
                self.access_keys.insert(key.id.clone(), key);
                DONE
            }
            Command::RevokeAccessKey { id } => {
                let removed = self.access_keys.remove(id);
                require(removed.is_some(), "NoSuchAccessKey")?;
                DONE
            }
            _ => self.change_upload(entry, command),
        }
    }

    /// Appends a chunk to a staged upload. Chunks arrive in order, because the simulated clients
    /// send each chunk only after the previous one has arrived.
    fn stage(&mut self, entry: Entry<'_>, upload: Uuid, offset: u64) -> Verdict {
        let received = offset + entry.data.len() as u64;
        self.check_size(received)?;
        self.check_room(entry, entry.data.len() as u64)?;
        let content = self.staged.entry((entry.session, upload)).or_default();
        *content = joined(content, entry.data);
        Ok(Seen::Plain(Answer::Staged { upload, received: content.len() as u64 }))
    }

    pub(super) fn check_size(&self, size: u64) -> Result<(), String> {
        require(size <= self.capacity.file_bytes, "FileTooLarge")
    }

    /// Checks that the store has free space for this many more bytes.
    pub(super) fn check_room(&self, entry: Entry<'_>, bytes: u64) -> Result<(), String> {
        let (_, used) = self.usage(entry.others);
        require(bytes == 0 || used + bytes <= self.capacity.store_bytes, "StoreFull")
    }

    /// Checks that a file can be created. Returns the size of the file that it would replace, or 0
    /// if the name is free.
    pub(super) fn check_new(
        &self,
        entry: Entry<'_>,
        name: &str,
        size: u64,
        replace: bool,
    ) -> Result<u64, String> {
        self.check_size(size)?;
        let (files, _) = self.usage(entry.others);
        match self.files.get(name) {
            Some(old) => require(replace, "NameExists").map(|()| old.size()),
            None => require(files < self.capacity.files, "TooManyFiles").map(|()| 0),
        }
    }

    /// Returns the content that a command writes. If `upload` is given, this consumes that staged
    /// upload, which already counts towards the store's size. Otherwise it is the entry's data,
    /// which must fit once `freed` bytes are released.
    pub(super) fn content(
        &mut self,
        entry: Entry<'_>,
        upload: Option<Uuid>,
        size: u64,
        freed: u64,
    ) -> Result<Bytes, String> {
        let Some(upload) = upload else {
            self.check_room(entry, size.saturating_sub(freed))?;
            return Ok(entry.data.clone());
        };
        let content = self.staged.remove(&(entry.session, upload)).ok_or("NoSuchUpload")?;
        require(content.len() as u64 == size, "UploadIncomplete")?;
        Ok(content)
    }

    /// Adds a new file. Returns the UUID of the file that it replaces, if any.
    pub(super) fn add(
        &mut self,
        uuid: Uuid,
        name: &str,
        content: Bytes,
        attributes: Attributes,
        layout: Layout,
    ) -> Option<Uuid> {
        let replaced = self.files.get(name).map(|old| old.uuid);
        // `revise` increments the revision, so the file is stored with revision 1.
        let file = File {
            uuid,
            name: file_name(name),
            revision: 0,
            index: self.index,
            content,
            attributes,
            layout,
        };
        let kind = ChangeKind::Created { size: file.size(), replaced };
        self.revise(file, kind);
        replaced
    }

    /// Increments a file's revision, stores the file, and records the change for watchers.
    fn revise(&mut self, file: File, kind: ChangeKind) -> Rc<File> {
        let file = Rc::new(File { revision: file.revision + 1, index: self.index, ..file });
        self.announce(&file, kind);
        self.files.insert(file.name.as_str().to_owned(), Rc::clone(&file));
        file
    }

    /// Changes some attributes of a file. The file keeps its modification time and its ETag.
    fn amend(&mut self, file: &str, change: impl FnOnce(&mut Attributes)) -> Verdict {
        let mut file = self.file(file)?.clone();
        // A file without a stored ETag has a default that depends on its revision, which is about
        // to change. Store the current ETag to keep it.
        file.attributes.etag = Some(file.etag());
        change(&mut file.attributes);
        Ok(written(&self.revise(file, ChangeKind::AttributesSet), None))
    }

    /// Records the change that watchers must see.
    fn announce(&mut self, file: &File, kind: ChangeKind) {
        self.changes.push(Change {
            index: self.index,
            uuid: file.uuid,
            name: file.name.clone(),
            revision: file.revision,
            kind,
        });
    }

    /// Appends `added` bytes to a file. They come from the staged `upload` if one is given, and
    /// otherwise from the entry's data.
    fn append(
        &mut self,
        entry: Entry<'_>,
        file: &str,
        upload: Option<Uuid>,
        added: u64,
    ) -> Verdict {
        let mut file = self.file(file)?.clone();
        let size = file.size() + added;
        self.check_size(size)?;
        self.check_quota(file.name.as_str(), added, 0)?;
        file.content = joined(&file.content, &self.content(entry, upload, added, 0)?);

        // The ETag, the checksum and the list of parts described the old content.
        let attributes = &mut file.attributes;
        attributes.modified = entry.time;
        attributes.etag = None;
        attributes.checksum = None;
        file.layout.clear();

        let file = self.revise(file, ChangeKind::Appended { added, size });
        Ok(Seen::Plain(Answer::Appended {
            uuid: file.uuid,
            name: file.name.clone(),
            size,
            revision: file.revision,
            added,
        }))
    }

    pub(super) fn delete(&mut self, file: &str) -> Verdict {
        let file = self.file(file)?.clone();
        let size = file.size();
        self.files.remove(file.name.as_str());
        self.announce(&file, ChangeKind::Deleted { size });
        Ok(Seen::Plain(Answer::Deleted { uuid: file.uuid, name: file.name, size }))
    }

    /// Deletes one file of a `DeleteEach`, if the file exists and passes all of the deletion's
    /// tests.
    fn delete_if(&mut self, Deletion { name, tests, .. }: &Deletion) -> Result<Removal, String> {
        match self.file(name).map(|file| tests.iter().all(|test| file.passes(test))) {
            Ok(true) => self.delete(name).map(|_| Removal::Deleted),
            Ok(false) => Ok(Removal::ConditionFailed),
            Err(_) => Ok(Removal::Missing),
        }
    }

    fn rename(&mut self, file: &str, to: &str, replace: bool) -> Verdict {
        let file = self.file(file)?.clone();
        let uuid = file.uuid;
        let from = file.name.clone();
        let name = file_name(to);
        let mut revision = file.revision;

        require(replace || !self.files.contains_key(to), "NameExists")?;
        let changes_bucket = split(from.as_str()).0 != split(to).0;
        if changes_bucket {
            let freed = self.file(to).map_or(0, File::size);
            self.check_quota(to, file.size(), freed)?;
        }

        if from != name {
            if self.files.contains_key(to) {
                self.delete(to)?;
            }
            self.files.remove(from.as_str());
            let kind = ChangeKind::Renamed { from: from.clone() };
            revision = self.revise(File { name: name.clone(), ..file }, kind).revision;
        }
        Ok(Seen::Plain(Answer::Renamed { uuid, from, name, revision }))
    }

    fn rename_folder(&mut self, folder: &str, name: &str) -> Verdict {
        let prefix = format!("{folder}/");
        let names = self.below(&prefix).map(|file| file.name.as_str());
        let moves = names.map(|old| (old.to_owned(), format!("{name}{}", &old[folder.len()..])));
        let moves: Vec<_> = moves.collect();
        require(!moves.is_empty(), "NoSuchFile")?;

        // No new name may exist before the command, even if its file is moved away by this command.
        let files_before = self.files.clone();
        for (old, new) in moves {
            require(!files_before.contains_key(&new), "NameExists")?;
            self.rename(&old, &new, false)?;
        }
        Ok(Seen::Plain(Answer::FolderRenamed))
    }
}

/// Returns the feature level that a command needs. The levels are, in ascending order, `FIRST`,
/// `ATTRIBUTES` and `BUCKET_SETTINGS`. The last of these also introduced `Test::Version`.
pub(super) fn level_of(command: &Command) -> FeatureLevel {
    let is_version = |test: &Test| matches!(test, Test::Version(..));
    let has_version = |condition: &Condition| match condition {
        Condition::File { test, .. } => is_version(test),
        _ => false,
    };
    match command {
        Command::When { conditions, .. } if conditions.iter().any(has_version) => {
            FeatureLevel::BUCKET_SETTINGS
        }
        Command::DeleteEach { files }
            if files.iter().flat_map(|file| &file.tests).any(is_version) =>
        {
            FeatureLevel::BUCKET_SETTINGS
        }
        Command::If { command, .. } | Command::IfVersion { command, .. } => level_of(command),
        Command::When { command, .. } => level_of(command).max(FeatureLevel::ATTRIBUTES),
        Command::Batch { parts } => {
            parts.iter().map(|part| level_of(&part.command)).fold(FeatureLevel::FIRST, Ord::max)
        }
        Command::Stage { .. }
        | Command::Discard { .. }
        | Command::Create { .. }
        | Command::Append { .. }
        | Command::AppendStaged { .. }
        | Command::Delete { .. }
        | Command::Rename { .. }
        | Command::RenameFolder { .. } => FeatureLevel::FIRST,
        Command::ConfigureBucket { .. }
        | Command::SetTags { .. }
        | Command::SetAcl { .. }
        | Command::CopyObject { .. } => FeatureLevel::BUCKET_SETTINGS,
        _ => FeatureLevel::ATTRIBUTES,
    }
}

/// Returns the IDs of the staged uploads that a command consumes.
pub(super) fn uploads_of(command: &Command) -> Vec<Uuid> {
    match command {
        Command::If { command, .. }
        | Command::IfVersion { command, .. }
        | Command::When { command, .. } => uploads_of(command),
        Command::Batch { parts } => {
            parts.iter().flat_map(|part| uploads_of(&part.command)).collect()
        }
        Command::Create { upload, .. }
        | Command::Put { upload, .. }
        | Command::PutPart { staged: upload, .. } => Vec::from_iter(*upload),
        Command::AppendStaged { upload, .. } => vec![*upload],
        _ => Vec::new(),
    }
}

/// Returns the answer to a command that wrote `file`. `replaced` is the UUID of the file that was
/// overwritten, if any.
pub(super) fn written(file: &File, replaced: Option<Uuid>) -> Seen {
    let modified = file.attributes.modified;
    Seen::Written { file: file.info(), modified, etag: file.etag(), replaced }
}

/// Returns a copy of the attributes in which a missing modification time is set to the time of the
/// entry.
pub(super) fn with_entry_time(attributes: &Attributes, entry: Entry<'_>) -> Attributes {
    let mut attributes = attributes.clone();
    attributes.modified = attributes.modified.or(entry.time);
    attributes
}

/// Replaces the attributes of a file, but keeps its ETag and its checksum unless new ones are
/// given.
fn relabel(file: &mut File, attributes: &Attributes, entry: Entry<'_>) {
    let old = std::mem::replace(&mut file.attributes, with_entry_time(attributes, entry));
    file.attributes.etag = attributes.etag.clone().or(old.etag);
    file.attributes.checksum = attributes.checksum.clone().or(old.checksum);
}

/// Refuses a name that ends with `/`, as the commands of the first feature level do.
fn check_no_trailing_slash(name: &str) -> Result<&str, String> {
    require(!name.ends_with('/'), "BadName").map(|()| name)
}

fn set_tags(attributes: &mut Attributes, tags: &Tags) {
    attributes.set_tags(tags).expect("invariant: the clients use valid tags");
}

fn file_name(name: &str) -> FileName {
    FileName::extended(name).expect("invariant: the clients use valid names")
}

fn joined(front: &[u8], back: &[u8]) -> Bytes {
    [front, back].concat().into()
}
