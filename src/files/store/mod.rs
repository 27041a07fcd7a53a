//! The store as its server uses it: bytes in, bytes out.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use blake3::Hasher;
use bytes::Bytes;
use jangada_museum::{Bug, is_on};
use uuid::Uuid;

use super::active_reads::ActiveReads;
use super::capacity::{Capacity, Usage};
use super::checksum;
use super::chunk_cache::{ChunkCache, ChunkStore, LostChunk};
use super::command::{Command, IdempotencyKey, Request};
use super::content::{Content, HASH_STEP_BYTES, Piece};
use super::execute::{Entry, Files, file_name};
use super::file::{ContentHash, File};
use super::history::{Change, History};
use super::idempotency::IdempotencyKeys;
use super::level::FeatureLevel;
use super::limits::{CHUNK_BYTES, HistoryLimits, Limits, MAX_PAGE, MAX_READ, bounded};
use super::listing::{Excerpt, Span};
use super::locks::LockInfo;
use super::name::FileName;
use super::operation::{Operation, describe, open_envelope};
use super::query::Query;
use super::refusal::Refusal;
use super::reply::{Answer, EncodedReply, PendingUploads, Reply, encode, encode_inline};
use super::session::{Session, Sessions};
use super::snapshot::{DurableBlocks, FrozenStore, ListFormat, Record, Restore, records};
use super::timestamp::Timestamp;
use super::tree_hash::TreeHash;
use super::upload::Uploads;
use super::versions::{Version, Versions};

/// The replicated files, and the sessions of the clients that change them.
#[derive(Debug, Default)]
pub struct FileStore {
    pub(super) level: FeatureLevel,
    /// The limits that it began with. Those in force are the files'.
    first_limits: Limits,
    pub(super) files: Files,
    pub(super) sessions: Sessions,
    pub(super) keys: IdempotencyKeys,
    pub(super) history: History,
    active_reads: RefCell<ActiveReads>,
    /// The blocks of a durable snapshot whose content is yet to be evicted from memory.
    pub(super) durable_blocks: DurableBlocks,
    /// The index of the last entry that was applied.
    applied: u64,
    last_executed: Option<(u64, u64)>,
}

impl FileStore {
    /// Creates an empty store. `limits` must be equal on all servers.
    pub fn new(limits: Limits) -> Self {
        let files = Files { limits: limits.clone(), ..Files::default() };
        Self { first_limits: limits, files, ..Self::default() }
    }

    /// Lets an empty store begin at this feature level instead of the first, with no entry that
    /// raises it. It must be the same on all servers, and whenever they start.
    ///
    /// # Panics
    /// If this version does not know the level.
    pub fn with_level(mut self, level: FeatureLevel) -> Self {
        assert!((FeatureLevel::FIRST..=FeatureLevel::NEWEST).contains(&level), "no level {level}");
        self.set_level(level);
        self
    }

    /// Returns the feature level.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// Changes the limits of the history, which begins anew.
    pub fn with_history(self, limits: HistoryLimits) -> Self {
        Self { history: History::since(self.applied, limits), ..self }
    }

    /// Sets where content is read from once its snapshot is durable, so that it need not stay in
    /// memory; see [`FrozenStore::mark_durable`]. Stores that this one restores use the same chunk
    /// store.
    pub fn set_chunk_store(&mut self, chunks: Box<dyn ChunkStore>) {
        self.files.cache = ChunkCache::new(chunks);
    }

    /// Does part of what would take long when the payload of the next log entry, at `index`, is
    /// applied: a large upload is hashed again if it is appended to something other than what it
    /// was staged for, such as a file that has changed since, and parts are joined. Returns whether
    /// there is more to do. Whatever is left is done by [`apply`](Self::apply).
    pub fn prepare(&mut self, index: u64, command: &Bytes) -> bool {
        let Files { uploads, multiparts, joining, cache, .. } = &mut self.files;
        if uploads.bytes() + multiparts.bytes() <= HASH_STEP_BYTES as u64 {
            return false;
        }
        if let Some(joining) = joining.as_mut().filter(|joining| joining.index == index) {
            return joining.step(cache);
        }
        if self.files.hash_some() {
            return true;
        }
        let (time, _) = open_envelope(command);
        let Ok((operation, data)) = self.decode(command) else { return false };
        let Some((request, key, cluster)) = operation.into_request() else { return false };
        let is_tried = request.command.needs_preparing()
            && self.sessions.is_new(&request, &self.files.limits)
            && key.is_none_or(|key| self.keys.lookup(key).is_none());
        let Request { session, command, .. } = request;
        is_tried
            && self.files.prepare(Entry { index, session, cluster, time, data: &data }, command)
    }

    /// Applies the payload of the log entry at `index`, and returns the answer for
    /// [`Answer::decode`]. Indices must increase from call to call. Accepts any bytes: those that
    /// are not a command are answered with [`Refusal::Malformed`].
    pub fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        let answer = self.apply_encoded(index, command);
        if answer.spilled() { answer.into_vec().into() } else { Bytes::copy_from_slice(&answer) }
    }

    /// Applies the payload like [`apply`](Self::apply) if nobody is waiting for the answer, which
    /// is the case on every server but one.
    pub fn apply_without_reply(&mut self, index: u64, command: &Bytes) {
        self.apply_encoded(index, command);
    }

    fn apply_encoded(&mut self, index: u64, command: &Bytes) -> EncodedReply {
        self.last_executed = None;
        self.applied = index;
        self.files.locks.clear_touched();
        let (time, _) = open_envelope(command);
        if time.is_some() && self.level < FeatureLevel::ATTRIBUTES {
            self.set_level(FeatureLevel::ATTRIBUTES);
        }
        let (operation, data) = match self.decode(command) {
            Ok(decoded) => decoded,
            Err(refusal) => return encode_inline(&Err(refusal)),
        };
        let reply = match operation {
            Operation::Request(request) => {
                return self.apply_request(index, None, request, Uuid::nil(), time, &data);
            }
            Operation::Keyed(key, request) => {
                return self.apply_request(index, Some(key), request, Uuid::nil(), time, &data);
            }
            Operation::Stamped { cluster, key, request } => {
                return self.apply_request(
                    index,
                    key,
                    request,
                    Uuid::from_bytes(cluster),
                    time,
                    &data,
                );
            }
            Operation::OpenSession => Ok(self.open_session(index)),
            Operation::CloseSession { session } => self.close_session(session),
            Operation::Renew { cluster, token } => {
                self.files.renew(index, token, Uuid::from_bytes(cluster))
            }
            Operation::Expire(due) => {
                let answer = self.files.expire(index, &due);
                self.record_changes();
                Ok(answer)
            }
            Operation::Ages(ages) => {
                self.files.locks.set_ages(ages);
                Ok(Answer::Expired { files: 0 })
            }
            Operation::RaiseLevel { level, opens_session } => match self.raise_level(level) {
                Ok(_) if opens_session => Ok(self.open_session(index)),
                reply => reply,
            },
            Operation::ExpireMultiparts { now } => {
                Ok(Answer::Expired { files: self.files.multiparts.expire(now) })
            }
        };
        encode_inline(&reply)
    }

    fn decode(&self, payload: &Bytes) -> Result<(Operation, Bytes), Refusal> {
        let (operation, data) = Operation::decode(payload)?;
        self.level.require(operation.level())?;
        Ok((operation, data))
    }

    /// Records that the entries up to `index` are applied, so that queries about that index can be
    /// answered. Those after the last command do not concern the store (a leader's no-op). Changes
    /// nothing else.
    pub fn advance_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
    }

    /// Returns the store in its current state, for a snapshot, while this one continues. Takes less
    /// than a millisecond for a million files, and shares all content.
    pub fn freeze(&self) -> FrozenStore {
        FrozenStore::new(self, None)
    }

    /// Like [`freeze`](Self::freeze), for a chunk store that knows lists of chunks, with `length`
    /// IDs on average, each named by `id`. If the store is large, lists are handed out right after
    /// what is in them, and those of the last durable snapshot without what is in them.
    #[doc(hidden)]
    pub fn freeze_with_lists(&self, length: usize, id: fn(&[u8]) -> ContentHash) -> FrozenStore {
        FrozenStore::new(self, Some(ListFormat { length, id }))
    }

    /// Frees part of a store that is no longer used. Returns whether there is more.
    #[doc(hidden)]
    pub fn dismantle(&mut self) -> bool {
        self.files.catalogue.dismantle()
    }

    /// Adds a file that claims to have [`CHUNK_BYTES`] in each of these chunks of the chunk store,
    /// and cannot be read. This is for measuring stores that no disk at hand would hold.
    #[doc(hidden)]
    pub fn add_hollow_file(&mut self, uuid: Uuid, name: FileName, chunks: &[ContentHash]) {
        let mut content = Content::default();
        for id in chunks {
            content.restore_stored_piece(Piece::stored(*id, CHUNK_BYTES, 0));
        }
        content.set_hash_of_pieces(TreeHash::unknown());
        self.files.catalogue.insert(uuid, File::new(name, content, self.applied));
    }

    /// Evicts some of the small contents that a snapshot holds, now that it [is
    /// durable](FrozenStore::mark_durable). Returns whether there is more to do. All of it must be
    /// done before the next snapshot is taken, whose chunks may replace those that are read here.
    pub fn evict_next_block(&mut self) -> bool {
        let Some(block) = self.durable_blocks.borrow_mut().pop_front() else { return false };
        let Files { catalogue, cache, .. } = &mut self.files;
        // If it is missing, the chunk store has declared this store unusable.
        let (chunk, block) = (cache.read_uncached(block.id).unwrap_or_default(), Rc::new(block));
        for (record, end) in records(&chunk).map_while(Result::ok) {
            if let Record::File { uuid, content, .. } = record {
                catalogue.evict_tail(uuid, content.tail, &block, end - content.tail.len());
            }
        }
        true
    }

    /// Begins to rebuild a store from a snapshot, with the limits of this store, which does not
    /// change.
    pub fn restore(&self) -> Restore {
        let limits = self.history.limits().clone();
        let mut empty = Self::new(self.first_limits.clone()).with_history(limits);
        empty.files.cache = self.files.cache.clone();
        Restore::new(empty)
    }

    /// Forgets the files that were removed up to and including the entry at `index`, once no
    /// snapshot holds them any more. The changes can still be followed.
    pub fn prune_removed(&mut self, index: u64) {
        self.history.prune_removed(index);
    }

    /// Returns the chunks of removed files that are still being read. The chunk store has to keep
    /// them even if no later snapshot references them. Called for each snapshot; `now` is relative
    /// to any fixed moment.
    pub fn chunks_in_use(&mut self, now: Duration) -> BTreeSet<ContentHash> {
        self.active_reads.get_mut().removed_chunks(now)
    }

    /// Returns a checksum of files, locks, sessions, stored answers and uploads. Every entry
    /// updates it, so servers that have applied the same entries can compare it at no cost.
    pub fn state_hash(&self) -> u64 {
        self.state_hash_with(&self.files.uploads, &self.sessions)
    }

    /// Answers an encoded [`Query`], for [`Answer::decode`]. Changes nothing that the servers have
    /// in common: this one only records [which files are being read](Self::chunks_in_use).
    pub fn query(&self, query: &Bytes) -> Bytes {
        encode(&Query::decode(query).and_then(|query| self.answer(query)))
    }

    /// Returns a digest of all files: uuid, name, size, hash and revision. It is equal on servers
    /// that have applied the same entries. Visits every file.
    pub fn digest(&self) -> ContentHash {
        let mut hasher = Hasher::new();
        for (uuid, file) in self.files.catalogue.iter() {
            let name = file.name.as_str().as_bytes();
            hasher.update(uuid.as_bytes());
            hasher.update(&(name.len() as u64).to_le_bytes());
            hasher.update(name);
            hasher.update(&file.size().to_le_bytes());
            hasher.update(&file.content().hash().0);
            hasher.update(&file.revision().to_le_bytes());
        }
        hasher.finalize().into()
    }

    /// Describes a payload that is to be applied next in one line, for people. If its client has
    /// sent it before, the line says so, because it will change nothing.
    pub fn describe(&self, payload: &Bytes) -> String {
        let text = describe(payload);
        match Operation::decode(payload) {
            Ok((operation, _))
                if operation.request().is_some_and(|it| self.sessions.is_duplicate(it)) =>
            {
                format!("{text}, already answered")
            }
            _ => text,
        }
    }

    /// Returns the session and the serial number of the request that the last
    /// [`apply`](Self::apply) executed; `None` if the answer was stored already, or if the request
    /// was refused before it was executed.
    pub fn last_executed(&self) -> Option<(u64, u64)> {
        self.last_executed
    }

    /// Returns the number of files, and the size of all files, staged uploads and parts.
    pub fn size(&self) -> (u64, u64) {
        let Usage { files, bytes, .. } = self.usage();
        (files, bytes)
    }

    /// Returns the limits that are in force, and how full the store is.
    pub fn usage(&self) -> Usage {
        self.files.usage()
    }

    /// Returns whether any upload in parts is open.
    #[doc(hidden)]
    pub fn has_multiparts(&self) -> bool {
        self.files.multiparts.counts().0 > 0
    }

    /// Returns whether [expiring](crate::expire_multiparts) uploads in parts would do something.
    #[doc(hidden)]
    pub fn has_abandoned_multiparts(&self, now: Timestamp) -> bool {
        self.files.multiparts.has_due(now)
    }

    /// Returns all locks.
    #[doc(hidden)]
    pub fn locks(&self) -> impl Iterator<Item = LockInfo> {
        self.files.locks.iter().map(|lock| lock.info)
    }

    /// Returns the locks that the last command has changed: the index of each token, and the lock
    /// if it still exists.
    #[doc(hidden)]
    pub fn touched_locks(&self) -> impl Iterator<Item = (u64, Option<LockInfo>)> {
        let locks = &self.files.locks;
        locks.touched().iter().map(|&index| (index, locks.get(index).map(|lock| lock.info)))
    }

    /// Returns the last [report](crate::report_ages) of a leader.
    #[doc(hidden)]
    pub fn reported_ages(&self) -> &[(u64, u64)] {
        self.files.locks.ages()
    }

    /// Returns the changes of the entries after this index that the history has, the latest first.
    #[doc(hidden)]
    pub fn changes_since(&self, index: u64) -> impl Iterator<Item = &Change> {
        let changes = self.history.records().iter().rev().map(|record| &record.change);
        changes.take_while(move |change| change.index > index)
    }

    /// Returns whether no file has this name.
    #[doc(hidden)]
    pub fn is_free(&self, name: &str) -> bool {
        self.files.catalogue.named(name).is_none()
    }

    /// Returns the state hash that the store would have with these uploads and sessions.
    pub(super) fn state_hash_with(&self, uploads: &Uploads, sessions: &Sessions) -> u64 {
        let parts = [self.files.catalogue.checksum(), uploads.checksum(), sessions.checksum()];
        let hash = checksum::of_words(&parts).wrapping_add(self.keys.checksum());
        if self.level == FeatureLevel::FIRST {
            return hash;
        }
        let Files { locks, multiparts, access_keys, limits, .. } = &self.files;
        let hash = checksum::with_words(hash, &[self.level.get().into(), locks.checksum()]);
        if self.level == FeatureLevel::LOCKS {
            return hash;
        }
        let Capacity { file_bytes, store_bytes, files } = limits.capacity();
        let words = [multiparts.checksum(), access_keys.checksum(), file_bytes, store_bytes, files];
        checksum::with_words(hash, &words)
    }

    fn apply_request(
        &mut self,
        index: u64,
        mut key: Option<IdempotencyKey>,
        request: Request,
        cluster: Uuid,
        time: Option<Timestamp>,
        data: &Bytes,
    ) -> EncodedReply {
        match self.sessions.admit(index, &request, &self.files.limits) {
            Ok(None) => {}
            Ok(Some(answer)) => return answer,
            Err(refusal) => return encode_inline(&Err(refusal)),
        }
        let Request { session, serial, command, .. } = request;
        if is_on(Bug::KeyEndsWithSession) {
            key = key.map(|key| IdempotencyKey { client: key.client ^ session << 8, ..key });
        }
        let known = key.and_then(|key| self.keys.admit(index, key, &self.files.limits));
        let answer = if let Some(answer) = known {
            for upload in command.uploads() {
                // The client has staged it again, and nobody else will use it.
                let _ = self.files.uploads.discard(session, upload);
            }
            answer
        } else {
            self.last_executed = Some((session, serial));
            self.execute(Entry { index, session, cluster, time, data }, key, command)
        };
        self.sessions.record(session, serial, EncodedReply::from_slice(&answer));
        for expired in self.sessions.expire_largest(session, &self.files.limits) {
            self.files.uploads.discard_all(expired);
        }
        answer
    }

    /// Executes a command. Records what it changed in the history, and its answer for the key.
    fn execute(
        &mut self,
        entry: Entry<'_>,
        key: Option<IdempotencyKey>,
        command: Command,
    ) -> EncodedReply {
        let reply = self.files.execute(entry, command);
        self.record_changes();
        let answer = encode_inline(&reply);
        // The client may stage the upload again, and retry with the same key.
        let lacks_upload = reply.is_err_and(|refusal| refusal.lacks_upload());
        if let Some(key) = key.filter(|_| !lacks_upload) {
            self.keys.record(key, EncodedReply::from_slice(&answer));
        }
        answer
    }

    fn record_changes(&mut self) {
        let active_reads = self.active_reads.get_mut();
        self.history.extend(self.files.changes.drain(..).inspect(|change| {
            if let Some((uuid, file)) = change.removed() {
                active_reads.keep_removed(uuid, file);
            }
        }));
    }

    fn raise_level(&mut self, level: FeatureLevel) -> Reply {
        if level > FeatureLevel::NEWEST {
            return Err(Refusal::UnknownLevel { level, newest: FeatureLevel::NEWEST });
        }
        self.set_level(self.level.max(level));
        Ok(Answer::Level(self.level))
    }

    fn set_level(&mut self, level: FeatureLevel) {
        if self.level < FeatureLevel::ATTRIBUTES && level >= FeatureLevel::ATTRIBUTES {
            self.files.limits.raise_defaults();
        }
        self.level = level;
    }

    fn open_session(&mut self, index: u64) -> Answer {
        if let Some(expired) = self.sessions.open(index, &self.files.limits) {
            self.files.uploads.discard_all(expired);
        }
        Answer::SessionOpened { session: index }
    }

    fn close_session(&mut self, session: u64) -> Reply {
        self.sessions.close(session)?;
        self.files.uploads.discard_all(session);
        Ok(Answer::SessionClosed)
    }

    fn answer(&self, query: Query) -> Reply {
        let catalogue = &self.files.catalogue;
        match query {
            Query::Stat { file } => {
                let (uuid, file) = catalogue.resolve(&file)?;
                Ok(Answer::Stat(file.info(uuid)))
            }
            Query::List { after, limit } => {
                let limit = bounded(limit, MAX_PAGE);
                let mut following = catalogue.after(after.as_deref());
                let page = following.by_ref().take(limit);
                let files = page.map(|(uuid, file)| file.info(uuid)).collect();
                Ok(Answer::List { files, more: following.next().is_some() })
            }
            Query::Read { uuid, offset, limit } => {
                let file = self.readable(uuid, offset, limit).ok_or(Refusal::Gone { uuid })?;
                let bytes = self.read(file.content(), offset, limit)?;
                let size = file.size();
                if !bytes.is_empty() && offset + (bytes.len() as u64) < size {
                    let gone = catalogue.get(uuid).is_none().then_some(file);
                    self.active_reads.borrow_mut().touch(uuid, gone);
                }
                Ok(Answer::Content { offset, size, bytes })
            }
            Query::Checksum => Ok(Answer::Checksum {
                checksum: catalogue.checksum(),
                files: catalogue.len() as u64,
                bytes: catalogue.bytes(),
            }),
            Query::Changes { after, limit } => {
                let limit = bounded(limit, MAX_PAGE);
                let (changes, next) = self.history.changes(after, limit, self.applied)?;
                Ok(Answer::Changes { changes, next })
            }
            Query::StatAt { file, index } => {
                let (uuid, version) = self.versions().at(&file, index, self.applied)?;
                Ok(Answer::Version(version.info(uuid)))
            }
            Query::ReadAt { file, index, offset, limit } => {
                let (_, version) = self.versions().at(&file, index, self.applied)?;
                self.page(&version, offset, limit)
            }
            Query::ReadRevision { uuid, revision, offset, limit } => {
                let version = self.versions().at_revision(uuid, revision)?;
                self.page(&version, offset, limit)
            }
            Query::Fetch { file, offset, limit } => {
                let (uuid, file) = catalogue.resolve(&file)?;
                let bytes = self.read(file.content(), offset, limit)?;
                Ok(Answer::Fetched { file: file.info(uuid), offset, bytes })
            }
            Query::Uploads => Ok(Answer::Uploads(self.pending_uploads())),
            Query::Level => Ok(Answer::Level(self.level)),
            Query::WithLocks { query } => Ok(self.with_locks(self.answer(*query)?)),
            Query::Turn { name, place, .. } => {
                let free = self.is_free(file_name(&name)?.as_str());
                Ok(Answer::Turn { free, place: place.unwrap_or(self.applied) })
            }
            Query::Get { file, span, limit } => self.get(&file, span, limit),
            Query::AttributesAt { file, index } => {
                let (uuid, version) = self.versions().at(&file, index, self.applied)?;
                let attributes = Box::new(version.attributes.unpack());
                Ok(Answer::VersionAttributes { version: version.info(uuid), attributes })
            }
            Query::Browse(selection) => Ok(Answer::Listing(self.files.browse(&selection))),
            Query::InBucket { bucket, query } => {
                self.files.check_bucket(&bucket)?;
                self.answer(*query)
            }
            Query::Multiparts { selection, after_id } => {
                Ok(Answer::Multiparts(self.files.multiparts.list(&selection, after_id)))
            }
            Query::Parts { upload, after, limit } => Ok(Answer::Parts(Box::new(
                self.files.multiparts.list_parts(&upload, after, limit)?,
            ))),
            Query::Layout { uuid } => {
                let file = catalogue.get(uuid).ok_or(Refusal::Gone { uuid })?;
                Ok(Answer::Layout(file.attributes.layout()))
            }
            Query::LayoutAt { file, index } => {
                let (_, version) = self.versions().at(&file, index, self.applied)?;
                Ok(Answer::Layout(version.attributes.layout()))
            }
            Query::Granted { key, bucket, access, query } => {
                self.files.access_keys.check(&key, &bucket, access)?;
                self.answer(*query)
            }
            Query::Usage => Ok(Answer::Usage(self.usage())),
            Query::AccessKeys { id } => {
                Ok(Answer::AccessKeys(self.files.access_keys.select(id.as_deref())))
            }
            Query::RecallKey(key) => {
                self.keys.lookup(key).map_or(Ok(Answer::Unanswered), |it| Answer::decode(&it))
            }
            Query::RecallSerial { session, serial } => {
                let mut kept = self.sessions.get(session).into_iter().flat_map(Session::replies);
                let kept = kept.find(|it| it.serial == serial);
                kept.map_or(Ok(Answer::Unanswered), |it| Answer::decode(&it.reply))
            }
        }
    }

    fn get(&self, file: &str, span: Span, limit: u64) -> Reply {
        let (uuid, file) = self.files.catalogue.resolve(file)?;
        let span = span.of(file)?;
        let length = span.end - span.start;
        let bytes = self.read(file.content(), span.start, limit.min(length))?;
        if (1..length).contains(&(bytes.len() as u64)) {
            self.active_reads.borrow_mut().touch(uuid, None);
        }
        Ok(Answer::Excerpt(Box::new(Excerpt { file: self.files.details(uuid, file), span, bytes })))
    }

    fn pending_uploads(&self) -> Vec<PendingUploads> {
        let mut all: Vec<PendingUploads> = Vec::new();
        for (session, bytes) in self.files.uploads.owners() {
            if let Some(last) = all.last_mut().filter(|last| last.session == session) {
                last.uploads += 1;
                last.bytes += bytes;
                continue;
            }
            let last_used = self.sessions.last_used(session);
            all.push(PendingUploads { session, last_used, uploads: 1, bytes });
        }
        all
    }

    /// Returns the file, if there is one, or a removed one if this part of it is still stored.
    fn readable(&self, uuid: Uuid, offset: u64, limit: u64) -> Option<Rc<File>> {
        if let Some(file) = self.files.catalogue.files().get(uuid) {
            return Some(Rc::clone(file));
        }
        let limit = bounded(limit, MAX_READ);
        let read = self.active_reads.borrow().get(uuid).cloned();
        let gone = read.or_else(|| self.history.last_removed(uuid).cloned());
        gone.filter(|file| file.content().is_available(offset, limit, &self.files.cache))
    }

    fn read(&self, content: &Content, offset: u64, limit: u64) -> Result<Bytes, Refusal> {
        Ok(content.read(offset, bounded(limit, MAX_READ), &self.files.cache)?)
    }

    /// Reads part of a version. If its file was removed, the content may no longer be stored.
    fn page(&self, version: &Version<'_>, offset: u64, limit: u64) -> Reply {
        let Version { content, size, .. } = *version;
        let (start, limit) = (offset.min(size), limit.min(size.saturating_sub(offset)));
        if !content.is_available(start, bounded(limit, MAX_READ), &self.files.cache) {
            return Err(Refusal::HistoryGone { first: self.applied });
        }
        Ok(Answer::Content { offset, size, bytes: self.read(content, start, limit)? })
    }

    fn versions(&self) -> Versions<'_> {
        Versions { catalogue: &self.files.catalogue, history: &self.history }
    }
}

impl From<LostChunk> for Refusal {
    fn from(LostChunk(chunk): LostChunk) -> Self {
        Self::ContentLost { chunk }
    }
}

#[cfg(test)]
mod tests;
