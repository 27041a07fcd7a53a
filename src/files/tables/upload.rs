//! The table of staged uploads. Content that is too large for one log entry arrives in chunks,
//! which are collected here until a command makes them a file, or part of one.
//!
//! Chunks may arrive out of order. The *gapless beginning* of an upload is the data from offset 0
//! up to the first missing byte, and chunks after that gap are *ahead*.
//!
//! Every file has a hash of its content. An upload is hashed while it arrives, so that the command
//! that consumes it need not hash it all at once. A hash can only be extended at its end. So an
//! upload that will be appended to a file *continues* the hash of that file's content, which is
//! called the upload's *base*. The base of a new file is empty.
//!
//! If the base changes before the upload is consumed, the whole upload must be hashed again, which
//! can take long. So before the store applies a command, it may try the command in a *dry run*,
//! which is rolled back. The dry run finds the uploads that need hashing, and the store then hashes
//! them in short steps.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::Bytes;
use uuid::Uuid;

use super::undo_log::UndoLog;
use crate::content::chunk_cache::ChunkCache;
use crate::content::{Content, Piece, checksum};
use crate::protocol::limits::Limits;
use crate::protocol::metadata::ContentHash;
use crate::protocol::refusal::Refusal;

/// A staged upload. Chunks are hashed as the gapless beginning grows, so consuming the upload takes
/// constant time, unless its base has changed. Closing a gap may release up to 256 MiB of waiting
/// chunks. These are hashed in steps, as further chunks arrive.
#[derive(Clone, Debug)]
pub(crate) struct Upload {
    /// The content that the upload is to be appended to, as it was when the upload began.
    pub(crate) base: Base,
    /// The hash of the content that this upload's hash currently continues. It starts as
    /// `base.hash`, which never changes. `Uploads::rebase` updates it if the base has changed.
    pub(crate) hashed_after: ContentHash,
    /// The data from offset 0 up to the first missing byte.
    pub(crate) content: Content,
    /// The chunks after the first gap, by offset. They do not overlap. They are never evicted from
    /// memory, because they must be hashed as soon as the gap closes.
    pub(crate) ahead: BTreeMap<u64, Rc<Piece>>,
    /// The total size of the chunks in `ahead`.
    ahead_bytes: u64,
    /// The sum of the checksums of the chunks in `ahead`, each mixed with its offset.
    ahead_checksum: u64,
}

/// Identifies the content that an upload is to be appended to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Base {
    /// What the upload is for:
    ///
    /// - `None`: the upload will become a new file.
    /// - The nil uuid: the upload will become a part of a multipart upload. Its hash does not
    ///   continue a file, but is computed for the offset that the part is expected to have in the
    ///   completed file.
    /// - Any other uuid: the upload will be appended to that file.
    pub(crate) file: Option<Uuid>,
    /// The hash of the base's content when the upload began. It shows whether the base has changed
    /// since.
    pub(crate) hash: ContentHash,
}

/// The ID of the session that an upload belongs to, and the uuid of the upload.
pub(crate) type UploadKey = (u64, Uuid);

/// All uploads of all sessions. An upload belongs to the session that staged it. Clones of the
/// table share the uploads, with copy-on-write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uploads {
    uploads: BTreeMap<UploadKey, Rc<Upload>>,
    /// The total size of all uploads.
    bytes: u64,
    /// The total size of the chunks that wait after a gap. `bytes` includes them.
    ahead: u64,
    /// How many bytes were ever discarded.
    freed: u64,
    checksum: u64,
    /// The earlier state of each upload that the current batch or dry run has changed.
    pub(crate) undo_log: UndoLog<UploadKey, Rc<Upload>>,
    /// Whether a dry run is in progress, whose changes will all be rolled back. A dry run does not
    /// hash staged uploads, so the hashes that depend on them are wrong.
    pub(crate) is_dry_run: bool,
    /// The result of a dry run: the first upload that the command consumed and that still needs
    /// hashing, with the base that the command appended it to. An upload needs hashing if some of
    /// its chunks are not hashed yet, or if its hash continues a different base.
    pub(crate) unhashed: Option<(UploadKey, Content)>,
}

impl Upload {
    /// Creates an upload. If the upload will be appended to a file, `base_file` has the uuid of
    /// that file, and an empty content whose hash [continues](Content::based_on) the file's hash.
    fn new(base_file: Option<(Uuid, Content)>) -> Self {
        let (file, content) = base_file.unzip();
        let content = content.unwrap_or_default();
        // The content is still empty, so its hash is the hash of the base.
        let base = Base { file, hash: content.hash() };
        Self::resume(base, content)
    }

    /// Creates an upload without any chunks, for example to restore one from a snapshot. `content`
    /// is empty, and its hash continues the base as it is now. That may differ from `base`, which
    /// describes the base as it was when the upload began.
    pub(crate) fn resume(base: Base, content: Content) -> Self {
        Self {
            base,
            hashed_after: content.hash(),
            content,
            ahead: BTreeMap::new(),
            ahead_bytes: 0,
            ahead_checksum: 0,
        }
    }

    fn size(&self) -> u64 {
        self.content.size() + self.ahead_bytes
    }

    fn checksum(&self, (session, upload): UploadKey) -> u64 {
        let (high, low) = upload.as_u64_pair();
        let (base_high, base_low) = self.base.file.unwrap_or_default().as_u64_pair();
        let base = checksum::of(&self.base.hash.0);
        let content = self.content.checksum();
        checksum::of_words(&[
            session,
            high,
            low,
            base_high,
            base_low,
            base,
            content,
            self.ahead_checksum,
        ])
    }

    /// Checks a chunk against the chunks that are staged already, and returns whether it must be
    /// added. An empty or repeated chunk is accepted, but need not be added.
    ///
    /// # Errors
    /// If the chunk overlaps other data, or too many chunks are waiting after a gap.
    fn is_new_chunk(
        &self,
        upload: Uuid,
        offset: u64,
        data: &Bytes,
        limits: &Limits,
    ) -> Result<bool, Refusal> {
        let received = self.content.size();
        let end = offset + data.len() as u64;
        if end <= received || data.is_empty() {
            return Ok(false);
        }

        // The chunks in `ahead` do not overlap each other, so it is enough to check the last one
        // that begins before `end`.
        if let Some((&start, chunk)) = self.ahead.range(..end).next_back() {
            if start == offset && chunk.len() == data.len() {
                return Ok(false);
            }
            if start + chunk.len() as u64 > offset {
                return Err(Refusal::Overlap { upload, offset });
            }
        }

        if offset < received {
            return Err(Refusal::Overlap { upload, offset });
        }
        if offset > received && self.ahead.len() >= limits.chunks_ahead {
            return Err(Refusal::TooFarAhead { upload, received });
        }
        Ok(true)
    }

    /// Adds a chunk. If the chunk closes a gap, the waiting chunks that follow it move into
    /// `content`, but are not hashed yet.
    fn insert(&mut self, offset: u64, data: &Bytes) {
        if data.is_empty() {
            // Snapshots have no empty chunks, so an empty chunk after a gap could not be restored.
            return;
        }
        if offset > self.content.size() {
            return self.insert_ahead(offset, data);
        }
        self.content.append(data);
        while let Some(next) = self.ahead.first_entry()
            && *next.key() == self.content.size()
        {
            let (offset, chunk) = next.remove_entry();
            self.ahead_bytes -= chunk.len() as u64;
            self.ahead_checksum =
                self.ahead_checksum.wrapping_sub(checksum::mix(offset, chunk.checksum()));
            self.content.append_piece(chunk);
        }
    }

    /// Returns whether the upload has to be hashed before it is appended to `base`. Only the pieces
    /// of a content are hashed in advance, and not the short tail that follows them. So a small
    /// upload, which has no pieces, has nothing to hash.
    fn is_unhashed(&self, base: &Content) -> bool {
        self.content.has_pieces() && (self.hashed_after != base.hash() || !self.content.is_hashed())
    }

    /// Adds a chunk after a gap. The bytes are copied, because they may stay in memory for long,
    /// and a slice would keep the whole log entry or I/O buffer alive.
    pub(crate) fn insert_ahead(&mut self, offset: u64, data: &Bytes) {
        let chunk = Piece::new(Bytes::copy_from_slice(data));
        self.ahead_bytes += chunk.len() as u64;
        self.ahead_checksum =
            self.ahead_checksum.wrapping_add(checksum::mix(offset, chunk.checksum()));
        self.ahead.insert(offset, Rc::new(chunk));
    }
}

/// Returns the keys that the uploads of a session can have.
fn keys_of(session: u64) -> RangeInclusive<UploadKey> {
    (session, Uuid::nil())..=(session, Uuid::max())
}

impl Uploads {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn freed(&self) -> u64 {
        self.freed
    }

    /// Records that this many uploaded bytes were dropped, and are not part of any file.
    pub(crate) fn add_freed(&mut self, bytes: u64) {
        self.freed = self.freed.wrapping_add(bytes);
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn len(&self) -> usize {
        self.uploads.len()
    }

    pub(crate) fn has(&self, key: UploadKey) -> bool {
        self.uploads.contains_key(&key)
    }

    /// Returns the session ID and the size of every upload, sorted by session ID.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (u64, u64)> {
        self.uploads.iter().map(|((session, _), upload)| (*session, upload.size()))
    }

    /// Returns the session ID of every upload, and the upload's data up to its first gap.
    pub(crate) fn contents(&self) -> impl Iterator<Item = (u64, &Content)> {
        self.uploads.iter().map(|((session, _), upload)| (*session, &upload.content))
    }

    pub(crate) fn first(&self) -> Option<(UploadKey, &Rc<Upload>)> {
        self.uploads.first_key_value().map(|(&key, upload)| (key, upload))
    }

    /// Removes the upload with the lowest key. A snapshot calls this on its own clone of the table,
    /// as it writes the uploads one by one.
    pub(crate) fn pop_first(&mut self) {
        if let Some((key, _)) = self.first() {
            self.remove(key);
        }
    }

    /// Stages the chunk `data` at `offset`, and returns the number of bytes that the upload has
    /// before its first gap. A chunk that is already staged changes nothing.
    ///
    /// `base` is called only if this chunk creates the upload. It returns the file that the upload
    /// will be appended to, as `Upload::new` takes it. `free_bytes` is how many more bytes the
    /// store accepts.
    pub(crate) fn stage(
        &mut self,
        key: UploadKey,
        (offset, data): (u64, &Bytes),
        base: impl FnOnce() -> Option<(Uuid, Content)>,
        free_bytes: u64,
        limits: &Limits,
    ) -> Result<u64, Refusal> {
        let (session, upload) = key;
        let bytes = data.len() as u64;
        if offset.checked_add(bytes).is_none_or(|size| size > limits.file_bytes) {
            let file = format!("upload {upload}");
            let size = offset.saturating_add(bytes);
            return Err(Refusal::FileTooLarge { file, size, limit: limits.file_bytes });
        }

        // Check for a repeated chunk first, so that it succeeds even if the store is full.
        let staged = self.uploads.get(&key);
        let received = staged.map_or(0, |staged| staged.content.size());
        if let Some(staged) = staged
            && !staged.is_new_chunk(upload, offset, data, limits)?
        {
            return Ok(received);
        }

        if staged.is_none() && self.uploads.len() >= limits.uploads {
            return Err(Refusal::TooManyUploads { limit: limits.uploads as u64 });
        }
        if bytes > free_bytes {
            return Err(Refusal::StoreFull { bytes, limit: limits.store_bytes });
        }

        // Chunks after a gap have their own limits: one for the store, and one for each session.
        if offset > received
            && (self.ahead + bytes > limits.ahead_bytes
                || self.ahead_of(session) + bytes > limits.session_ahead_bytes)
        {
            return Err(Refusal::TooFarAhead { upload, received });
        }

        // All checks have passed. The upload is copied only if it is shared, as with a snapshot.
        let mut staged = self.remove(key).unwrap_or_else(|| Rc::new(Upload::new(base())));
        Rc::make_mut(&mut staged).insert(offset, data);
        let received = staged.content.size();
        self.insert(key, staged);
        Ok(received)
    }

    /// Returns the total size of a session's chunks that wait after a gap.
    fn ahead_of(&self, session: u64) -> u64 {
        self.uploads.range(keys_of(session)).map(|(_, upload)| upload.ahead_bytes).sum()
    }

    /// Makes `base` the content that an upload's hash continues. If the hash continued something
    /// else, the upload has to be [hashed](Self::hash_some) again.
    pub(crate) fn rebase(&mut self, key: UploadKey, base: &Content, cache: &ChunkCache) {
        let hash = base.hash();
        if let Some(staged) = self.uploads.get_mut(&key)
            && staged.hashed_after != hash
        {
            let staged = Rc::make_mut(staged);
            staged.hashed_after = hash;
            staged.content.rebase(base, cache);
        }
    }

    /// Does one step of the hashing that an upload still needs. Returns whether more steps remain.
    pub(crate) fn hash_some(&mut self, key: UploadKey, cache: &ChunkCache) -> bool {
        let Some(staged) = self.uploads.get_mut(&key).map(Rc::make_mut) else { return false };

        // The hash becomes replicated state, so all servers must compute the same value. The cache
        // normally fails at once for a chunk that this server has marked as lost, which means
        // corrupted beyond repair. But another server may have recovered that chunk, so `insisting`
        // makes the cache try to read it anyway.
        cache.insisting(|| staged.content.hash_some(cache))
    }

    /// Removes a complete upload of `size` bytes, and returns its content for appending to `base`.
    ///
    /// # Errors
    /// If the upload does not exist, has gaps or has another size. The upload is then kept.
    pub(crate) fn take(
        &mut self,
        key: UploadKey,
        size: u64,
        base: &Content,
        cache: &ChunkCache,
    ) -> Result<Content, Refusal> {
        let (_, upload) = key;
        let staged = self.uploads.get(&key).ok_or(Refusal::NoSuchUpload { upload })?;
        let received = staged.content.size();
        if received < size || !staged.ahead.is_empty() {
            return Err(Refusal::UploadIncomplete { upload, received, size });
        }
        if received > size {
            return Err(Refusal::SizeMismatch { size, received });
        }

        // Finish the hash. A dry run skips that work, and only records that it is needed.
        if !self.is_dry_run {
            self.rebase(key, base, cache);
            while self.hash_some(key, cache) {}
        } else if self.unhashed.is_none() && staged.is_unhashed(base) {
            self.unhashed = Some((key, base.clone()));
        }

        let staged = self.remove(key).ok_or(Refusal::NoSuchUpload { upload })?;
        Ok(Rc::unwrap_or_clone(staged).content)
    }

    /// Drops an upload. Returns how many bytes that freed.
    pub(crate) fn discard(&mut self, session: u64, upload: Uuid) -> Result<u64, Refusal> {
        let staged = self.remove((session, upload)).ok_or(Refusal::NoSuchUpload { upload })?;
        self.add_freed(staged.size());
        Ok(staged.size())
    }

    /// Drops all uploads of a session that has ended.
    pub(crate) fn discard_all(&mut self, session: u64) {
        while let Some((&key, staged)) = self.uploads.range(keys_of(session)).next() {
            self.add_freed(staged.size());
            self.remove(key);
        }
    }

    /// Restores every upload in the undo log to its earlier state, and ends any dry run.
    pub(crate) fn rollback(&mut self) {
        self.is_dry_run = false;
        self.unhashed = None;
        for (key, before) in self.undo_log.end() {
            self.remove(key);
            if let Some(upload) = before {
                self.insert(key, upload);
            }
        }
    }

    /// Adds an upload whose key is not in the table.
    pub(crate) fn insert(&mut self, key: UploadKey, upload: Rc<Upload>) {
        self.undo_log.record(key, || None);
        self.bytes += upload.size();
        self.ahead += upload.ahead_bytes;
        self.checksum = self.checksum.wrapping_add(upload.checksum(key));
        self.uploads.insert(key, upload);
    }

    fn remove(&mut self, key: UploadKey) -> Option<Rc<Upload>> {
        let upload = self.uploads.remove(&key)?;
        self.undo_log.record(key, || Some(Rc::clone(&upload)));
        self.bytes -= upload.size();
        self.ahead -= upload.ahead_bytes;
        self.checksum = self.checksum.wrapping_sub(upload.checksum(key));
        Some(upload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Harness, create_from};

    const KEY: (u64, Uuid) = (1, Uuid::from_u128(7));
    const UPLOAD: Uuid = KEY.1;

    fn limits() -> Limits {
        Limits { file_bytes: 100, uploads: 2, chunks_ahead: 2, ..Limits::default() }
    }

    fn stage(uploads: &mut Uploads, offset: u64, data: &'static str) -> Result<u64, Refusal> {
        uploads.stage(KEY, (offset, &Bytes::from(data)), || None, 1000, &limits())
    }

    fn taken(uploads: &mut Uploads, size: u64) -> Result<Bytes, Refusal> {
        let content = uploads.take(KEY, size, &Content::default(), &ChunkCache::default())?;
        Ok(content.read(0, 1000, &ChunkCache::default()).unwrap())
    }

    #[test]
    fn accepts_reordered_and_duplicate_chunks() {
        let mut uploads = Uploads::default();
        for (offset, data, received) in
            [(6, "678", 0), (3, "345", 0), (6, "678", 0), (0, "012", 9), (3, "345", 9), (9, "", 9)]
        {
            assert_eq!(stage(&mut uploads, offset, data), Ok(received));
        }
        assert_eq!(uploads.bytes(), 9);
        assert_eq!(taken(&mut uploads, 9).unwrap(), "012345678");
        assert_eq!((uploads.checksum(), uploads.bytes()), (0, 0));
    }

    #[test]
    fn restores_upload_started_by_an_empty_chunk() {
        let mut harness = Harness::new();
        harness.stage(9, 5, b"").unwrap();
        harness.restart_from_snapshot();
        harness.stage(9, 5, b"world").unwrap();
        harness.restart_from_snapshot();
        harness.stage(9, 0, b"hello").unwrap();
        harness.run(create_from(1, "a", 10, 9), b"").unwrap();
        assert_eq!(harness.cat("a").unwrap(), b"helloworld");
    }

    #[test]
    fn overlapping_chunks_are_refused() {
        let mut uploads = Uploads::default();
        stage(&mut uploads, 0, "0123").unwrap();
        stage(&mut uploads, 8, "89").unwrap();
        for (offset, data) in [(3, "34"), (7, "789"), (7, "78"), (8, "8"), (9, "9a"), (8, "89a")] {
            let refused = Err(Refusal::Overlap { upload: UPLOAD, offset });
            assert_eq!(stage(&mut uploads, offset, data), refused);
        }
        assert_eq!(uploads.bytes(), 6);
    }

    #[test]
    fn takes_only_complete_uploads_of_announced_size() {
        let mut uploads = Uploads::default();
        assert_eq!(taken(&mut uploads, 0), Err(Refusal::NoSuchUpload { upload: UPLOAD }));
        stage(&mut uploads, 0, "01").unwrap();
        stage(&mut uploads, 4, "45").unwrap();
        let incomplete = Refusal::UploadIncomplete { upload: UPLOAD, received: 2, size: 6 };
        assert_eq!(taken(&mut uploads, 6), Err(incomplete));
        stage(&mut uploads, 2, "23").unwrap();
        assert_eq!(taken(&mut uploads, 5), Err(Refusal::SizeMismatch { size: 5, received: 6 }));
        assert_eq!(taken(&mut uploads, 6).unwrap(), "012345");
    }

    #[test]
    fn limits_are_inclusive() {
        let mut uploads = Uploads::default();
        let file = format!("upload {UPLOAD}");
        let too_large = Refusal::FileTooLarge { file, size: 101, limit: 100 };
        assert_eq!(stage(&mut uploads, 98, "abc"), Err(too_large));
        assert_eq!(stage(&mut uploads, 98, "ab"), Ok(0));
        assert_eq!(stage(&mut uploads, 10, "a"), Ok(0));
        let too_far = Refusal::TooFarAhead { upload: UPLOAD, received: 0 };
        assert_eq!(stage(&mut uploads, 20, "a"), Err(too_far));
        assert_eq!(stage(&mut uploads, 0, "a"), Ok(1), "the chunk that is waited for");
        let data = Bytes::from_static(b"abc");
        let limit = limits().store_bytes;
        let mut other = |number, free_bytes| {
            let key = (1, Uuid::from_u128(number));
            uploads.stage(key, (0, &data), || None, free_bytes, &limits())
        };
        assert_eq!(other(8, 2), Err(Refusal::StoreFull { bytes: 3, limit }));
        assert_eq!(other(8, 3), Ok(3));
        assert_eq!(other(9, 3), Err(Refusal::TooManyUploads { limit: 2 }));
    }

    /// Every server has these bytes in memory, even after a restart.
    #[test]
    fn out_of_order_bytes_are_limited_across_uploads() {
        let mut uploads = Uploads::default();
        let limits = Limits { ahead_bytes: 5, ..limits() };
        let stage = |uploads: &mut Uploads, session, offset, data: &'static str| {
            let data = Bytes::from(data);
            uploads.stage((session, UPLOAD), (offset, &data), || None, 1000, &limits)
        };
        let refused = Err(Refusal::TooFarAhead { upload: UPLOAD, received: 0 });
        assert_eq!(stage(&mut uploads, 1, 3, "345"), Ok(0));
        assert_eq!(stage(&mut uploads, 2, 3, "345"), refused);
        assert_eq!(stage(&mut uploads, 2, 3, "34"), Ok(0));
        assert_eq!(stage(&mut uploads, 1, 0, "012"), Ok(6), "the chunk that is waited for");
        uploads.discard(2, UPLOAD).unwrap();
        assert_eq!(stage(&mut uploads, 2, 5, "56789"), Ok(0));
        assert_eq!(
            stage(&mut uploads, 1, 7, "7"),
            Err(Refusal::TooFarAhead { upload: UPLOAD, received: 6 })
        );
    }

    /// The limits count only the bytes of the chunk.
    #[test]
    fn out_of_order_chunk_does_not_keep_its_log_entry() {
        let mut uploads = Uploads::default();
        let data = Bytes::from(vec![7; 20_000]);
        uploads.stage(KEY, (1, &data), || None, 20_000, &Limits::default()).unwrap();
        assert!(data.is_unique());
    }

    /// Otherwise, a client whose uploads are stuck would stop those of all others.
    #[test]
    fn one_session_cannot_use_all_out_of_order_bytes() {
        let mut uploads = Uploads::default();
        let limits = Limits { session_ahead_bytes: 3, uploads: 3, ..limits() };
        let mut stage = |session, upload, data: &'static str| {
            let key = (session, Uuid::from_u128(upload));
            uploads.stage(key, (3, &Bytes::from(data)), || None, 1000, &limits)
        };
        assert_eq!(stage(1, 7, "34"), Ok(0));
        let refused = Refusal::TooFarAhead { upload: Uuid::from_u128(8), received: 0 };
        assert_eq!(stage(1, 8, "34"), Err(refused));
        assert_eq!(stage(1, 8, "3"), Ok(0));
        assert_eq!(stage(2, 7, "345"), Ok(0));
    }

    #[test]
    fn discard_all_spares_other_sessions() {
        let mut uploads = Uploads::default();
        let data = Bytes::from_static(b"abc");
        for session in [1, 2, 3] {
            for upload in [Uuid::nil(), UPLOAD] {
                let limits = Limits::default();
                uploads.stage((session, upload), (0, &data), || None, 9, &limits).unwrap();
            }
        }
        uploads.discard_all(2);
        assert_eq!(uploads.bytes(), 12);
        assert_eq!(uploads.discard(2, UPLOAD), Err(Refusal::NoSuchUpload { upload: UPLOAD }));
        assert_eq!(uploads.discard(3, UPLOAD), Ok(3));
    }

    #[test]
    fn upload_hash_is_correct_after_rebase() {
        let content = |text: &'static str| {
            let mut content = Content::default();
            content.append(&Bytes::from_static(text.as_bytes()));
            content
        };
        let limits = Limits::default();
        let cache = ChunkCache::default();
        let chunk = Bytes::from(vec![7; 20_000]);
        let before = content("abc");
        // A file that was deleted may be created again with its uuid, and other content of the same
        // size.
        for now in ["abc", "abcd", "abd", ""] {
            let mut uploads = Uploads::default();
            let mut file = content(now);
            let following = Content::based_on(&before, &cache);
            let began = || Some((Uuid::from_u128(1), following));
            uploads.stage(KEY, (0, &chunk), began, 20_000, &limits).unwrap();
            file.append_content(uploads.take(KEY, 20_000, &file, &cache).unwrap());
            let plain = [now.as_bytes(), &chunk[..]].concat();
            assert_eq!(file.hash(), blake3::hash(&plain).into(), "{now}");
        }
    }

    #[test]
    fn rollback_restores_the_previous_state() {
        let totals = |uploads: &Uploads| (uploads.checksum(), uploads.bytes(), uploads.ahead);
        let mut uploads = Uploads::default();
        stage(&mut uploads, 0, "01").unwrap();
        let before = totals(&uploads);
        uploads.undo_log.begin();
        stage(&mut uploads, 2, "2").unwrap();
        stage(&mut uploads, 9, "9").unwrap();
        let other = (KEY.0, Uuid::nil());
        uploads.stage(other, (3, &"x".into()), || None, 9, &limits()).unwrap();
        uploads.discard(KEY.0, UPLOAD).unwrap();
        uploads.rollback();
        assert_eq!(totals(&uploads), before);
        assert_eq!(taken(&mut uploads, 2).unwrap(), "01");
        assert_eq!(totals(&uploads), (0, 0, 0));
    }

    #[test]
    fn checksum_covers_out_of_order_chunks() {
        let checksum = |chunks: &[(u64, &'static str)]| {
            let mut uploads = Uploads::default();
            for &(offset, data) in chunks {
                stage(&mut uploads, offset, data).unwrap();
            }
            uploads.checksum()
        };
        assert_eq!(checksum(&[(2, "b"), (4, "d")]), checksum(&[(4, "d"), (2, "b")]));
        assert_eq!(checksum(&[(1, "b"), (0, "a")]), checksum(&[(0, "a"), (1, "b")]));
        assert_ne!(checksum(&[(2, "b")]), checksum(&[(3, "b")]));
        assert_ne!(checksum(&[(2, "b")]), checksum(&[(2, "c")]));
    }
}
