//! The state machine itself: [`FileStore`] applies log entries and answers queries.
//!
//! [`FileStore::apply`] decodes an entry, and looks up its session and its idempotency key. A retry
//! gets the stored response. A new command goes to [`execute`], which changes the tables, and its
//! response is stored. [`queries`] answers reads. Each of the other modules has the rules of one
//! family of commands.
//!
//! Content that is too large for one entry is first *staged*: the client sends it in chunks, as an
//! upload that belongs to its session, and a later command consumes that upload.
//!
//! Some commands need slow work, such as hashing a large upload. The server can call
//! `FileStore::prepare` repeatedly before `apply`, to do that work in short steps.
//!
//! The *history* is the store's record of recent changes, which answers queries about the past. The
//! *chunk store* holds the chunks of durable snapshots on disk.

pub(crate) mod archived;
mod authors;
mod batch;
mod buckets;
mod capacity;
pub(crate) mod cleanup;
mod condition;
pub(crate) mod corruption;
pub(crate) mod execute;
pub(crate) mod expiry;
mod listing;
mod locks;
mod multipart;
mod queries;
mod recovery;
mod scope;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use blake3::Hasher;
use bytes::Bytes;
use easy_ext::ext;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use self::execute::{Entry, Files};
use crate::content::chunk_cache::{ChunkCache, ChunkStore, DurableBlocks};
use crate::content::tree_hash::TreeHash;
use crate::content::{Content, HASH_STEP_BYTES, Piece, checksum};
use crate::protocol::capacity::{Capacity, Usage};
use crate::protocol::change::Change;
use crate::protocol::command::{Command, IdempotencyKey, Request};
use crate::protocol::envelope::Envelope;
use crate::protocol::level::FeatureLevel;
use crate::protocol::limits::{HistoryLimits, LARGE_CHUNK_BYTES, Limits};
use crate::protocol::locks::LockInfo;
use crate::protocol::metadata::ContentHash;
use crate::protocol::name::FileName;
use crate::protocol::operation::{Operation, describe};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, EncodedReply, Reply, encode_inline};
use crate::protocol::scope::Scope;
use crate::protocol::timestamp::Timestamp;
use crate::tables::active_reads::ActiveReads;
use crate::tables::file::File;
use crate::tables::history::{History, StampedEntry};
use crate::tables::idempotency::IdempotencyKeys;
use crate::tables::session::Sessions;
use crate::tables::stamp::Stamps;
use crate::tables::upload::Uploads;

/// The replicated files, and the sessions of the clients that change them.
#[derive(Debug, Default)]
pub struct FileStore {
    pub(crate) level: FeatureLevel,
    /// The limits that the store was created with. The current limits are in `files.limits`.
    pub(crate) first_limits: Limits,
    /// All tables that commands act on, including the files themselves.
    pub(crate) files: Files,
    pub(crate) sessions: Sessions,
    pub(crate) keys: IdempotencyKeys,
    pub(crate) history: History,
    /// Creates the *stamps* of changed files, which hold the author and the time of a change.
    pub(crate) stamps: Stamps,
    /// The downloads in progress on this server, whose files stay readable even if they are
    /// deleted.
    active_reads: RefCell<ActiveReads>,
    /// The blocks of a durable snapshot that `evict_next_block` has yet to process. A block holds
    /// the last bytes of each of its files, so those bytes can be dropped from memory.
    pub(crate) durable_blocks: DurableBlocks,
    /// The index of the last entry that was applied.
    applied: u64,
    /// The session and the serial number of the request that the last entry executed, if any.
    last_executed: Option<(u64, u64)>,
}

impl FileStore {
    /// Creates an empty store. `limits` must be equal on all servers.
    pub fn new(limits: Limits) -> Self {
        let files = Files { limits: limits.clone(), ..Files::default() };
        Self { first_limits: limits, files, ..Self::default() }
    }

    /// Makes an empty store start at this feature level instead of the first, without a log entry
    /// that raises the level. The level must be the same on all servers, and at every restart.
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

    /// Replaces the history with an empty one that has these limits.
    pub fn with_history(self, limits: HistoryLimits) -> Self {
        Self { history: History::since(self.applied, limits), ..self }
    }

    /// Sets where content is read from once its snapshot is durable, so that it need not stay in
    /// memory; see [`mark_durable`](crate::FrozenStore::mark_durable). Stores that this one
    /// restores use the same chunk store.
    pub fn set_chunk_store(&mut self, chunks: Box<dyn ChunkStore>) {
        self.files.cache = ChunkCache::new(chunks);
    }

    /// Does one step of the slow work that applying the next log entry, at `index`, would need.
    /// Returns whether there is more to do. [`apply`](Self::apply) does whatever is left.
    ///
    /// The slow work is one of these:
    ///
    /// - Joining the parts of a multipart upload.
    /// - Hashing a large upload again. An upload is hashed while it is staged, as a continuation of
    ///   the file that it will be appended to. That hash is useless if the upload ends up after
    ///   different content, for example because the file has changed since.
    pub fn prepare(&mut self, index: u64, command: &Bytes) -> bool {
        let Files { uploads, multiparts, joining, cache, duplicates, .. } = &mut self.files;

        // A deduplicated upload shares the pieces of an older file, which are verified in the
        // background. The next snapshot has to wait for that, and applied entries stay in memory
        // until the next snapshot. So if too many have piled up, make this entry wait too.
        if duplicates.is_overdue() {
            return duplicates.verify_some(cache);
        }

        // With so few bytes in uploads, no command can take long.
        if uploads.bytes() + multiparts.bytes() <= HASH_STEP_BYTES as u64 {
            return false;
        }

        // Continue the work that an earlier call has begun.
        if let Some(joining) = joining
            && joining.index == index
        {
            return joining.step(cache);
        }
        if self.files.hash_some() {
            return true;
        }

        // Find out what the command needs with a *dry run*, which executes it and rolls it back. A
        // retry, which its session or its idempotency key reveals, is not executed, so it needs
        // nothing. `Envelope` is the header that a server has put before the client's request.
        let Envelope { time, scope, .. } = Envelope::of(command);
        let Ok((operation, data)) = self.decode(command) else { return false };
        let Some((request, key, cluster)) = operation.into_request() else { return false };
        let needs_dry_run = request.command.needs_preparing()
            && self.sessions.is_new(&request, &self.files.limits)
            && key.is_none_or(|key| self.keys.lookup(key).is_none());
        if !needs_dry_run {
            return false;
        }

        let Request { session, command, .. } = request;
        let level = self.level;
        let scope = scope.as_ref();
        let entry = Entry { index, session, level, cluster, time, scope, data: &data };
        self.files.prepare(entry, command)
    }

    /// Applies the payload of the log entry at `index`, and returns the answer for
    /// [`Answer::decode`]. Indices must increase from call to call. Accepts any bytes: those that
    /// are not a command are answered with [`Refusal::Malformed`].
    pub fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        let answer = self.apply_encoded(index, command);
        // A large answer is already on the heap ("spilled"), so take over its buffer.
        if answer.spilled() { answer.into_vec().into() } else { Bytes::copy_from_slice(&answer) }
    }

    /// Applies the payload like [`apply`](Self::apply), but saves the allocation for the answer.
    /// Use this if no client is waiting for the answer, which is the case on every server but one.
    pub fn apply_without_reply(&mut self, index: u64, command: &Bytes) {
        self.apply_encoded(index, command);
    }

    /// Does the bookkeeping that every entry needs, even one that cannot be decoded.
    fn begin_entry(&mut self, index: u64, command: &Bytes) {
        self.last_executed = None;
        self.applied = index;
        // Forget which locks the previous entry has changed.
        self.files.locks.clear_touched();
        // Count the bytes that pile up while deduplicated uploads are verified; see `prepare`.
        self.files.duplicates.count_entry(command.len());
        // The disk is asked for each corrupted chunk only once per entry, so reset that limit.
        if let Some(lost) = self.files.cache.lost() {
            lost.note_entry();
        }
    }

    /// Applies an envelope, the header that a server has put before the client's request. It may
    /// raise the feature level, and it has the author and the time that are recorded in each
    /// changed file.
    fn apply_envelope(&mut self, envelope: &Envelope<'_>) {
        if let Some(level) = envelope.level()
            && level > self.level
        {
            self.set_level(level);
        }
        self.files.catalogue.stamp = match (envelope.author, envelope.time) {
            (Some(author), Some(time)) => Some(self.stamps.make(author, time)),
            _ => None,
        };
    }

    /// Applies the payload of the log entry at `index`, and returns the encoded answer.
    fn apply_encoded(&mut self, index: u64, command: &Bytes) -> EncodedReply {
        self.begin_entry(index, command);
        let envelope = Envelope::of(command);
        let scope = envelope.scope;
        self.apply_envelope(&envelope);

        let (operation, data) = match self.decode(command) {
            Ok(decoded) => decoded,
            Err(refusal) => return encode_inline(&Err(refusal)),
        };

        // Requests go through their client's session. The other operations are executed directly.
        //
        // Only commands that concern locks need the ID of the cluster, and those always come as
        // `WithCluster`. The other requests get the nil uuid as a placeholder.
        let reply = match operation {
            Operation::Request(request) => {
                return self.apply_request(index, None, request, Uuid::nil(), &envelope, &data);
            }
            Operation::Keyed(key, request) => {
                let cluster = Uuid::nil();
                return self.apply_request(index, Some(key), request, cluster, &envelope, &data);
            }
            Operation::WithCluster { cluster, key, request } => {
                let cluster = Uuid::from_bytes(cluster);
                return self.apply_request(index, key, request, cluster, &envelope, &data);
            }
            Operation::OpenSession => Ok(self.open_session(scope.unwrap_or(Scope::ALL), index)),
            Operation::CloseSession { session } => self.close_session(session),
            Operation::Renew { cluster, token } => {
                // A client that is restricted to a scope may renew only the locks in that scope.
                let allowed = match scope {
                    Some(scope) => self.files.require_lock_in(scope, token),
                    None => Ok(()),
                };
                allowed.and_then(|()| self.files.renew(index, token, Uuid::from_bytes(cluster)))
            }
            Operation::Expire(due) => {
                let answer = self.files.expire(index, &due);
                self.record_changes();
                Ok(answer)
            }
            Operation::Ages(ages) => {
                // The leader reports how old the locks are, for its successor. Nothing expires.
                self.files.locks.set_ages(ages);
                Ok(Answer::Expired { files: 0 })
            }
            Operation::RaiseLevel { level, opens_session } => match self.raise_level(level) {
                // `Scope::ALL` stands for a client without restrictions.
                Ok(_) if opens_session => Ok(self.open_session(Scope::ALL, index)),
                reply => reply,
            },
            Operation::ExpireMultiparts { now } => {
                Ok(Answer::Expired { files: self.files.multiparts.expire(now) })
            }
            Operation::ExpireByRules { now, due } => {
                let answer = self.files.expire_by_rules(index, now, &due);
                self.record_changes();
                Ok(answer)
            }
            // `data` has the last bytes of a file, to replace a copy that is corrupted on the disk.
            Operation::RepairTail { file } => Ok(self.repair_tail(file, &data)),
        };
        encode_inline(&reply)
    }

    /// Decodes a payload into its operation and its data. Refuses an operation that needs a higher
    /// feature level than the store has.
    fn decode(&self, payload: &Bytes) -> Result<(Operation, Bytes), Refusal> {
        let (operation, data) = Operation::decode(payload)?;
        self.level.require(operation.level())?;
        Ok((operation, data))
    }

    /// Records that the entries up to `index` are applied, so that queries about that index can be
    /// answered. This covers entries that do not concern the store, such as a leader's no-op.
    /// Changes nothing else.
    pub fn advance_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
    }

    /// Drops the history's copies of the files that were removed up to and including the entry at
    /// `index`. Call this once no snapshot holds those files any more. The history still lists the
    /// changes themselves.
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

    /// Returns a human-readable line that describes the payload to be applied next. If the payload
    /// is a retry, which will change nothing, the line says so.
    pub fn describe(&self, payload: &Bytes) -> String {
        let text = describe(payload);
        let Ok((operation, _)) = Operation::decode(payload) else { return text };
        let is_retry = operation.request().is_some_and(|it| self.sessions.is_duplicate(it));
        if is_retry { format!("{text}, already answered") } else { text }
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

    /// Returns the state hash that the store would have with these uploads and sessions.
    pub(crate) fn state_hash_with(&self, uploads: &Uploads, sessions: &Sessions) -> u64 {
        // Each feature level adds tables to the hash. The hash at a given level must never change,
        // because servers of different releases compare it.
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

        // Empty tables have the checksum 0, so the hash is unchanged at the feature levels that
        // predate these tables.
        let Files { buckets, tokens, procedures, revocations, .. } = &self.files;
        let tables =
            [buckets.checksum(), tokens.checksum(), procedures.checksum(), revocations.checksum()];
        let settings = tables.into_iter().fold(0, u64::wrapping_add);
        checksum::with_words(hash, &words).wrapping_add(settings)
    }

    /// Executes a client's request at most once, and returns its response.
    fn apply_request(
        &mut self,
        index: u64,
        mut key: Option<IdempotencyKey>,
        request: Request,
        cluster: Uuid,
        envelope: &Envelope<'_>,
        data: &Bytes,
    ) -> EncodedReply {
        // A retry within the session gets the stored response.
        match self.sessions.admit(index, &request, &self.files.limits) {
            Ok(None) => {}
            Ok(Some(answer)) => return answer,
            Err(refusal) => return encode_inline(&Err(refusal)),
        }

        // A retry in another session is recognized by its idempotency key.
        let Request { session, serial, command, .. } = request;
        if is_on(Bug::KeyEndsWithSession) {
            key = key.map(|key| IdempotencyKey { client: key.client ^ session << 8, ..key });
        }
        let stored_answer = match key {
            Some(key) => self.keys.admit(index, key, &self.files.limits),
            None => None,
        };
        let answer = if let Some(answer) = stored_answer {
            for upload in command.uploads() {
                // The client has staged the upload again, and no command will use it.
                let _ = self.files.uploads.discard(session, upload);
            }
            answer
        } else {
            self.last_executed = Some((session, serial));
            let entry = Entry {
                index,
                session,
                level: self.level,
                cluster,
                time: envelope.time,
                scope: envelope.scope.as_ref(),
                data,
            };
            self.execute(entry, key, command)
        };

        // Store the response for retries. If the stored responses take too much memory, other
        // sessions expire, and their uploads are discarded.
        self.sessions.record(session, serial, EncodedReply::from_slice(&answer));
        for expired in self.sessions.expire_largest(session, &self.files.limits) {
            self.files.uploads.discard_all(expired);
        }
        answer
    }

    /// Executes a command. Records its changes in the history, and its answer under the idempotency
    /// key.
    fn execute(
        &mut self,
        entry: Entry<'_>,
        key: Option<IdempotencyKey>,
        command: Command,
    ) -> EncodedReply {
        // The history keeps a description of each administrative command. `innermost` strips the
        // command's conditions, and the 0 is the size of its data.
        let act = command.is_administrative().then(|| command.innermost().describe(0).into());

        // A client with a revoked token may do nothing but discard what it has staged. The stamp
        // that `apply_envelope` has set identifies the client's token.
        let mut allowed = self.files.tokens.check(self.files.catalogue.stamp.as_ref());
        if matches!(command, Command::Discard { .. }) {
            allowed = Ok(());
        }
        let reply = allowed.and_then(|()| self.files.execute(entry, command));

        // Record the changes in the history. Also record the author, if the command has succeeded,
        // and is administrative or has changed a file.
        let stamp = self.files.catalogue.stamp.take();
        let has_effect = reply.is_ok() && (act.is_some() || !self.files.changes.is_empty());
        if has_effect && let Some(stamp) = stamp {
            self.history.add_stamp(StampedEntry { index: entry.index, stamp, act });
        }
        self.record_changes();

        // Store the answer under the key, unless an upload was missing: the client may then stage
        // the upload again, and retry with the same key.
        let answer = encode_inline(&reply);
        let lacks_upload = reply.is_err_and(|refusal| refusal.lacks_upload());
        if !lacks_upload && let Some(key) = key {
            self.keys.record(key, EncodedReply::from_slice(&answer));
        }
        answer
    }

    /// Moves the current entry's changes to the history. If a removed file is being downloaded,
    /// keeps it readable for that download.
    fn record_changes(&mut self) {
        let active_reads = self.active_reads.get_mut();
        self.history.extend(self.files.changes.drain(..).inspect(|change| {
            if let Some((uuid, file)) = change.removed() {
                active_reads.keep_removed(uuid, file);
            }
        }));
    }

    /// Raises the feature level to `level`, unless it is already at least that high.
    fn raise_level(&mut self, level: FeatureLevel) -> Reply {
        if level > FeatureLevel::NEWEST {
            return Err(Refusal::UnknownLevel { level, newest: FeatureLevel::NEWEST });
        }
        self.set_level(self.level.max(level));
        Ok(Answer::Level(self.level))
    }

    /// Sets the feature level. Reaching the level `ATTRIBUTES` also raises the default limits.
    fn set_level(&mut self, level: FeatureLevel) {
        if self.level < FeatureLevel::ATTRIBUTES && level >= FeatureLevel::ATTRIBUTES {
            self.files.limits.raise_defaults();
        }
        self.level = level;
    }

    /// Opens a session whose ID is the log index `index`. If there are too many sessions, the least
    /// recently used one expires, and its staged uploads are discarded.
    fn open_session(&mut self, scope: Scope<'_>, index: u64) -> Answer {
        // If the scope names the client's token, the store keeps the session under an ID that is
        // hashed with that token, so that no other client can use the session.
        let stored_id = scope.session(index);
        let expired = self.sessions.open_as(stored_id, index, &self.files.limits);
        if let Some(expired) = expired {
            self.files.uploads.discard_all(expired);
        }
        Answer::SessionOpened { session: index }
    }

    fn close_session(&mut self, session: u64) -> Reply {
        self.sessions.close(session)?;
        self.files.uploads.discard_all(session);
        Ok(Answer::SessionClosed)
    }
}

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreExt)]
impl FileStore {
    /// Lowers [`MAX_REHASH`](crate::MAX_REHASH), the limit on how many bytes are hashed again when
    /// a multipart upload is completed. Beyond that limit, the file's hash is unknown. A simulation
    /// lowers it to reach this case with small files. The value must be the same on all servers.
    pub fn with_max_rehash(mut self, bytes: u64) -> Self {
        self.files.max_rehash = Some(bytes);
        self
    }

    /// Frees the memory of a discarded store, one short step at a time. Returns whether there is
    /// more to free.
    pub fn dismantle(&mut self) -> bool {
        self.files.catalogue.dismantle()
    }

    /// Adds a fake file that cannot be read, for measuring stores that are larger than any
    /// available disk. Each of `chunks` is recorded as a piece of `LARGE_CHUNK_BYTES` that is in
    /// the chunk store, whatever the real size of that chunk is.
    pub fn add_hollow_file(&mut self, uuid: Uuid, name: FileName, chunks: &[ContentHash]) {
        let mut content = Content::default();
        for id in chunks {
            content.restore_stored_piece(Piece::stored(*id, LARGE_CHUNK_BYTES, 0));
        }
        content.set_hash_of_pieces(TreeHash::unknown());
        self.files.catalogue.insert(uuid, File::new(name, content, self.applied));
    }

    /// Returns whether any multipart upload is open.
    pub fn has_multiparts(&self) -> bool {
        let (uploads, _parts) = self.files.multiparts.counts();
        uploads > 0
    }

    /// Returns whether [expiring](crate::protocol::operation::expire_multiparts) multipart uploads
    /// would have an effect.
    pub fn has_abandoned_multiparts(&self, now: Timestamp) -> bool {
        self.files.multiparts.has_due(now)
    }

    /// Returns all locks.
    pub fn locks(&self) -> impl Iterator<Item = LockInfo> {
        self.files.locks.iter().map(|lock| lock.info)
    }

    /// Returns the locks that the last command has changed. Each pair has the log index in the
    /// lock's fencing token, and the lock, or `None` if the lock no longer exists.
    pub fn touched_locks(&self) -> impl Iterator<Item = (u64, Option<LockInfo>)> {
        let locks = &self.files.locks;
        locks.touched().iter().map(|&index| (index, locks.get(index).map(|lock| lock.info)))
    }

    /// Returns a leader's last [report](crate::protocol::operation::report_ages) on the ages of the
    /// locks: log indexes, each with how many milliseconds before the report that entry was
    /// applied.
    pub fn reported_ages(&self) -> &[(u64, u64)] {
        self.files.locks.ages()
    }

    /// Returns the changes after the log index `index`, the latest first, as far back as the
    /// history reaches.
    pub fn changes_since(&self, index: u64) -> impl Iterator<Item = &Change> {
        let changes = self.history.records().iter().rev().map(|record| &record.change);
        changes.take_while(move |change| change.index > index)
    }

    /// Returns whether no file has this name.
    pub fn is_free(&self, name: &str) -> bool {
        self.files.catalogue.named(name).is_none()
    }
}

#[cfg(test)]
mod tests;
