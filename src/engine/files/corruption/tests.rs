//! Tests which files, parts and uploads are named as corrupted when a disk has lost a chunk, and
//! that the others are recovered.

use jangada_files::{
    Command, Completion, FeatureLevel, FileName, IdempotencyKey, Multipart, PartLabel, Request,
    open_session,
};
use jangada_raft::{Configuration, Entry, PersistentState, ServerId, Term};
use jangada_storage::internal::ServerDisk;
use jangada_storage::{DiskKind, Identity};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use super::*;

/// The content that the disk loses, which is a piece of its own, and one that it keeps.
static LOST: [u8; 20_000] = [7; 20_000];
static KEPT: [u8; 20_000] = [8; 20_000];
const SIZE: u64 = LOST.len() as u64;

/// The entries of one session: those that the snapshot covers, and those after it.
struct Log {
    store: FileStore,
    covered: u64,
    later: Vec<Entry>,
}

impl Log {
    fn new() -> Self {
        let mut store = FileStore::default().with_level(FeatureLevel::NEWEST);
        store.apply(1, &open_session());
        Self { store, covered: 1, later: Vec::new() }
    }

    fn request(&self, command: Command, data: &[u8]) -> Bytes {
        let serial = self.covered + self.later.len() as u64;
        Request { session: 1, serial, acknowledged: serial, command }.encode(data)
    }

    fn before_snapshot(&mut self, command: Command, data: &[u8]) {
        let request = self.request(command, data);
        self.covered += 1;
        Answer::decode(&self.store.apply(self.covered, &request)).unwrap();
    }

    fn after_snapshot(&mut self, command: Command, data: &[u8]) {
        let payload = Payload::Command(self.request(command, data));
        self.later.push(Entry { term: Term(1), payload });
    }

    /// Begins an upload with the parts 1 and 2, of which the second is the lost content.
    fn begin_upload(&mut self) -> Multipart {
        let upload = Multipart::new("upload", Uuid::from_u128(9));
        let begin = Command::BeginMultipart { upload: upload.clone(), attributes: Box::default() };
        self.before_snapshot(begin, b"");
        for (number, data) in [(1, &KEPT), (2, &LOST)] {
            let upload = upload.clone();
            let label = PartLabel::new(number, "tag");
            self.before_snapshot(
                Command::PutPart { upload, label, at: 0, size: SIZE, staged: None },
                data,
            );
        }
        upload
    }

    /// Returns a disk with all this, which has lost the first chunk that `is_lost`, and that chunk.
    fn disk(&self, is_lost: impl Fn(&[u8]) -> bool) -> (Box<dyn Storage>, ChunkId) {
        let identity = Identity { cluster: Uuid::nil(), server: ServerId(1) };
        let founding = PersistentState::founding(Configuration::new([identity.server]));
        let rng = ChaCha8Rng::seed_from_u64(1);
        let disk = ServerDisk::new(DiskKind::Simulated, identity, founding, rng);
        let mut storage = disk.storage().unwrap();
        storage.save_vote(Term(1), None);
        let mut frozen = self.store.freeze();
        let mut chunks = Vec::new();
        let mut lost = None;
        while let Some((hash, Some(bytes))) = frozen.next_chunk() {
            let id = ChunkId(hash.0);
            lost = lost.or(is_lost(&bytes).then_some(id));
            chunks.push(id);
            storage.put_chunk(id, if lost == Some(id) { Bytes::new() } else { bytes });
        }
        storage.sync(Time::default());
        let last_included = Position::new(Term(1), Index(self.covered));
        let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        storage.save_snapshot(Snapshot { meta, chunks: chunks.into() }, false);
        if !self.later.is_empty() {
            storage.append(Index(self.covered + 1), self.later.clone().into());
        }
        (storage, lost.expect("no such chunk"))
    }

    /// Recovers such a disk. Afterwards, it must have no other corruption than files and parts.
    fn recovered(&self, is_lost: impl Fn(&[u8]) -> bool) -> Result<Corruption, StorageError> {
        let (mut storage, lost) = self.disk(is_lost);
        let lost = DiskLosses { chunks: vec![lost], ..DiskLosses::default() };
        let corruption = recover_files(&mut *storage, &lost)?;
        let mut rest = Corruption::default();
        rest.files = corruption.files.clone();
        rest.uploads = corruption.uploads.clone();
        assert_eq!(find_corruption(&*storage, &lost), Ok(rest));
        Ok(corruption)
    }
}

fn create(number: u64, name: &str, data: &[u8]) -> Command {
    let uuid = Uuid::from_u64_pair(number.wrapping_mul(0x9e37_79b9_7f4a_7c15), number);
    let name = name.to_owned();
    let size = data.len() as u64;
    Command::Create { uuid, name, size, upload: None, replace: false }
}

fn stage(offset: u64) -> Command {
    Command::Stage { upload: Uuid::from_u128(5), offset, onto: None }
}

fn complete(upload: Multipart) -> Command {
    let completion = Completion::new(vec![(1, "tag".into()), (2, "tag".into())]);
    Command::CompleteMultipart { upload, completion }
}

fn is_content(chunk: &[u8]) -> bool {
    chunk == LOST
}

fn mentions(text: &'static str) -> impl Fn(&[u8]) -> bool {
    move |chunk| chunk.windows(text.len()).any(|it| it == text.as_bytes())
}

fn names(files: &[FileName]) -> Vec<&str> {
    files.iter().map(FileName::as_str).collect()
}

#[test]
fn everything_that_has_a_lost_chunk_is_named() {
    let mut log = Log::new();
    log.before_snapshot(create(1, "old", &LOST), &LOST);
    log.before_snapshot(create(2, "sound", &KEPT), &KEPT);
    let upload = log.begin_upload();
    log.before_snapshot(stage(0), &LOST);
    let file = "old".to_owned();
    let uuid = Uuid::from_u128(3);
    let name = "copy".to_owned();
    log.after_snapshot(Command::Copy { file, uuid, name, replace: false, attributes: None }, b"");
    log.after_snapshot(Command::Rename { file: "old".to_owned(), name: "new".to_owned() }, b"");
    let corruption = log.recovered(is_content).unwrap();
    assert_eq!(names(&corruption.files), ["copy", "new"]);
    assert_eq!((corruption.uploads, corruption.staged), (vec![(upload, vec![2])], 1));
}

/// A server would read the content to hash it, at every start.
#[test]
fn log_that_needs_lost_content_is_applied_once_and_for_all() {
    let mut log = Log::new();
    log.before_snapshot(create(1, "old", &LOST), &LOST);
    let upload = log.begin_upload();
    log.after_snapshot(Command::Append { file: "old".to_owned() }, b"more");
    log.after_snapshot(complete(upload), b"");
    assert_eq!(names(&log.recovered(is_content).unwrap().files), ["old", "upload"]);
}

#[test]
fn lost_chunk_after_a_gap_costs_only_its_upload() {
    let mut log = Log::new();
    log.before_snapshot(stage(SIZE), &LOST);
    let corruption = log.recovered(is_content).unwrap();
    assert_eq!((corruption.staged, corruption.missing_files), (1, 0));
}

#[test]
fn lost_records_of_uploads_are_counted_unless_the_log_needs_them() {
    let mut log = Log::new();
    let upload = log.begin_upload();
    let corruption = log.recovered(mentions("upload")).unwrap();
    assert_eq!((corruption.missing_uploads, corruption.missing_parts), (1, 2));
    log.after_snapshot(complete(upload), b"");
    let needed = log.recovered(mentions("upload"));
    assert!(matches!(needed, Err(StorageError::ChunkLost { .. })), "{needed:?}");
}

/// The log has the retry of an append, which the cluster has answered from the stored key. Without
/// that key, the salvage appends again.
#[test]
fn a_retry_whose_idempotency_key_is_lost_is_reported_as_uncertain() {
    let mut log = Log::new();
    log.before_snapshot(create(1, "journal", b"a"), b"a");
    log.before_snapshot(create(2, "other", b"a"), b"a");
    let key = IdempotencyKey { client: 7, serial: 1, fingerprint: 1 };
    let append = |serial| {
        let command = Command::Append { file: "journal".to_owned() };
        Request { session: 1, serial, acknowledged: serial, command }.encode_keyed(key, b"b")
    };
    log.covered += 1;
    Answer::decode(&log.store.apply(log.covered, &append(3))).unwrap();
    log.later.push(Entry { term: Term(1), payload: Payload::Command(append(4)) });

    // The block of the clients comes before the last one, which has the totals.
    let mut frozen = log.store.freeze();
    let mut blocks = Vec::new();
    while let Some((_, Some(bytes))) = frozen.next_chunk() {
        blocks.push(bytes);
    }
    let of_clients = &blocks[blocks.len() - 2];
    let corruption = log.recovered(|chunk| chunk == of_clients).unwrap();
    assert_eq!(corruption.uncertain_writes, 1);
    assert_eq!(names(&Vec::from_iter(corruption.uncertain_files)), ["journal"]);
}

/// The lost chunk describes some of the files. What follows it is the content of one of them, and
/// looks like records of sessions.
#[test]
fn files_are_recovered_without_those_that_a_lost_chunk_describes() {
    const FILES: u64 = 5000;
    let mut log = Log::new();
    log.before_snapshot(create(0, "first", &[2; 100_000]), &[2; 100_000]);
    for number in 1..FILES {
        log.before_snapshot(create(number, &format!("f{number}"), b""), b"");
    }
    let corruption = log.recovered(mentions("first")).unwrap();
    assert!(
        (1..FILES).contains(&corruption.missing_files) && corruption.files.is_empty(),
        "{corruption:?}"
    );
}
