//! These tests open data directories that earlier versions have written, which every later version
//! has to read.
//!
//! `tests/golden/storage/v1` was written by the first version that had real disks. It is never
//! written again: a format that changes gets a number and a directory of its own, and this one is
//! still read, or refused by its number. `v1-content` has the same format; of the chunks of its
//! snapshot, one is in the log, and another was until its segment contained little else. `v1-old`
//! has that format, too, and its last segment reuses an older one. In `v1-link`, the segments are
//! linked. The snapshot of `v3-lists` has a list of lists, and only these say where its contents
//! are.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use jangada_raft::ChunkId;

use super::*;
use crate::directory::writer::RESERVE;
use crate::lists::{ChunkWalk, list_id};

const SMALL: Options =
    Options { segment_bytes: 1024, pack_bytes: 1024, cached_bytes: 0, ..FILE_OPTIONS };

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/storage").join(name)
}

fn members() -> Configuration {
    let voters = [1, 2, 3].map(ServerId);
    Configuration::new(voters)
}

fn command(term: u64, text: &str) -> Entry {
    let payload = Payload::Command(Bytes::copy_from_slice(text.as_bytes()));
    Entry { term: Term(term), payload }
}

fn chunks() -> [(ChunkId, Bytes); 2] {
    ["all that the first five entries did", "and the rest of it"].map(|text| {
        (ChunkId(*blake3::hash(text.as_bytes()).as_bytes()), Bytes::from_static(text.as_bytes()))
    })
}

fn snapshot() -> Snapshot {
    let meta = SnapshotMeta {
        last_included: Position::new(Term(2), Index(5)),
        configuration: members(),
        configured_at: Index(4),
    };
    Snapshot { meta, chunks: chunks().map(|(id, _)| id).into() }
}

/// The snapshot that replaces it, with one of its two chunks.
fn second() -> Snapshot {
    let last_included = Position::new(Term(3), Index(18));
    let first = snapshot();
    Snapshot {
        meta: SnapshotMeta { last_included, ..first.meta },
        chunks: [first.chunks[1]].into(),
    }
}

/// Entries that are not commands.
fn others() -> [Entry; 3] {
    let ids = |ids: [u64; 3]| ids.map(ServerId);
    let joint = Configuration::joint(ids([1, 2, 4]), ids([1, 2, 3]), [ServerId(5)]);
    let joint = Payload::Configuration(joint.into());
    let decided = Payload::Configuration(members().into());
    [joint, decided, Payload::NoOp].map(|payload| Entry { term: Term(3), payload })
}

/// The log after the first snapshot.
fn log() -> Vec<Entry> {
    let text = |index| format!("entry {index}, as it was acknowledged");
    (6..=30).map(|index| command(3, &text(index))).chain(others()).collect()
}

fn open(path: &Path) -> DataDir {
    with_options(path, SMALL).open(ExpectedIdentity::default()).unwrap()
}

/// The contents of files that arrived in the log.
const CONTENTS: [&str; 2] = [
    "the content of a file, which stays in the segment that it came in",
    "what another file holds, in a segment that the log still needs",
];

fn content_name(text: &str) -> ChunkId {
    ChunkId(*blake3::hash(text.as_bytes()).as_bytes())
}

fn content_snapshot() -> Snapshot {
    let [first, second] = CONTENTS.map(content_name);
    let meta = SnapshotMeta { last_included: Position::new(Term(1), Index(20)), ..snapshot().meta };
    Snapshot { meta, chunks: [first, chunks()[0].0, second].into() }
}

/// The latest snapshot of a log that has had several.
fn latest() -> Snapshot {
    let last_included = Position::new(Term(1), Index(40));
    Snapshot { meta: SnapshotMeta { last_included, ..snapshot().meta }, ..snapshot() }
}

fn acknowledged(index: u64) -> Entry {
    command(1, &format!("entry {index}, as it was acknowledged"))
}

/// What `jangada log dump` prints.
fn dump(path: &Path) -> String {
    let mut text = String::new();
    let inspection = inspect(path, |line| text += &format!("{line}\n")).unwrap();
    assert_eq!((inspection.damage, inspection.in_use), (None, None));
    format!("{text}{}\n{}\n", inspection.identity, inspection.summary)
}

/// Copies a golden directory, for which `log dump` has to print the same as when it was written.
fn copied(golden: &Path, to: &Path) -> PathBuf {
    let said = fs::read_to_string(golden.join("dump.txt")).unwrap();
    // Earlier releases had no singular.
    let said = said
        .replace(" 1 chunks, 1 of them lists of more", " 1 list of chunks")
        .replace(" 1 chunks", " 1 chunk");
    assert_eq!(dump(&golden.join("data")), said);
    let path = to.join("data");
    DirBuilder::new().recursive(true).mode(0o700).create(path.join(LOG)).unwrap();
    for name in [identity_file::IDENTITY_FILE, LOG] {
        let from = golden.join("data").join(name);
        let files = match name {
            LOG => fs::read_dir(&from).unwrap().map(|entry| entry.unwrap().path()).collect(),
            _ => vec![from],
        };
        for file in files {
            let inner = file.strip_prefix(golden.join("data")).unwrap();
            fs::copy(&file, path.join(inner)).unwrap();
        }
    }
    path
}

#[test]
fn golden_files_with_content_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = copied(&golden("v1-content"), folder.path());
    for _ in 0..2 {
        let directory = open(&path);
        let mut storage = directory.storage();
        assert_eq!(storage.snapshot(), Some(content_snapshot()));
        for text in CONTENTS.into_iter().chain(["all that the first five entries did"]) {
            assert_eq!(storage.chunk(&content_name(text)).unwrap(), text);
        }
        let last =
            storage.load().persistent.log.len() as u64 + storage.load().persistent.base.index.0;
        storage.append(Index(last + 1), vec![command(1, "onward")].into());
        drop(storage);
        directory.close().unwrap();
    }
}

/// Run once.
#[test]
#[ignore = "writes a golden directory, which is there"]
fn write_golden_files_with_lists() {
    let path = golden("v3-lists").join("data");
    let identity = Identity { cluster: Uuid::from_u128(7), server: ServerId(2) };
    with_options(&path, SMALL).create(&identity, &PersistentState::founding(members())).unwrap();
    let directory = open(&path);
    directory.level_writer()(3).unwrap();
    let mut storage = directory.storage();
    storage.save_vote(Term(1), None);
    for index in 1..=40 {
        let content = CONTENTS.get(index as usize - 1).map(|text| text.repeat(12));
        let entry = content.as_ref().map_or(acknowledged(index), |text| command(1, text));
        storage.append(Index(index), vec![entry.clone()].into());
        if let (Some(text), Payload::Command(bytes)) = (content, entry.payload) {
            storage.put_chunk(content_name(&text), bytes);
        }
    }
    let (block, bytes) = chunks()[0].clone();
    storage.put_chunk(block, bytes);
    let mut put_list = |ids: [ChunkId; 2]| {
        let list = Bytes::from(ids.map(|id| id.0).concat());
        storage.put_chunk(list_id(&list), list.clone());
        list_id(&list)
    };
    let inner = put_list(CONTENTS.map(|text| content_name(&text.repeat(12))));
    let chunks = [put_list([block, inner])].into();
    directory.log.borrow_mut().flush(Time::default());
    storage.save_snapshot(Snapshot { chunks, ..latest() }, true);
    storage.compact(Index(38));
    drop(storage);
    directory.close().unwrap();
    Reader::new(&DataPath::real(&path).join(LOG)).clean_up().unwrap();
    for name in [path.join(LOCK), path.join(LOG).join(RESERVE)] {
        fs::remove_file(name).unwrap();
    }
    fs::write(golden("v3-lists").join("dump.txt"), dump(&path)).unwrap();
}

#[test]
fn golden_files_with_lists_are_read_and_salvaged() {
    let folder = tempfile::tempdir().unwrap();
    let path = copied(&golden("v3-lists"), folder.path());
    let new = folder.path().join("new");
    let salvage = DataDir::salvage(&path, &new, Uuid::from_u128(8), |_, _| Ok(())).unwrap();
    assert_eq!(salvage.lost_chunks, []);
    for path in [&path, &path, &new] {
        let directory = open(path);
        let storage = directory.storage();
        let mut walk = ChunkWalk::new(storage.snapshot().unwrap().chunks);
        let read = std::iter::from_fn(|| storage.chunk(&walk.next_leaf(&*storage)?));
        let [first, second] = CONTENTS.map(|text| Bytes::from(text.repeat(12)));
        assert!(read.eq([chunks()[0].1.clone(), first, second]));
        assert_eq!(directory.level(), 3);
        drop(storage);
        directory.close().unwrap();
    }
}

#[test]
fn golden_files_over_old_ones_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = copied(&golden("v1-old"), folder.path());
    let mut segments: Vec<_> = fs::read_dir(path.join(LOG)).unwrap().collect();
    segments.retain(|it| it.as_ref().unwrap().path().extension().unwrap() == "log");
    let last = segments.into_iter().map(|it| it.unwrap().path()).max().unwrap();
    assert_ne!(fs::read(last).unwrap()[SMALL.segment_bytes as usize - 64..], [0; 64], "it is old");
    for _ in 0..2 {
        let directory = open(&path);
        let mut storage = directory.storage();
        assert_eq!((storage.snapshot(), directory.torn()), (Some(latest()), None));
        let read = storage.read(Index(40), Index(43), u64::MAX);
        assert!(read.iter().cloned().eq((41..=43).map(acknowledged)));
        storage.append(Index(44), vec![acknowledged(44)].into());
        drop(storage);
        directory.close().unwrap();
    }
}

#[test]
fn golden_files_with_links_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = copied(&golden("v1-link"), folder.path());
    for _ in 0..2 {
        let directory = open(&path);
        let mut storage = directory.storage();
        let read = storage.read(Index(0), Index(15), u64::MAX);
        assert!(read.iter().cloned().eq((1..=15).map(acknowledged)));
        storage.append(Index(16), vec![acknowledged(16)].into());
        drop(storage);
        directory.close().unwrap();
    }
    fs::remove_file(path.join(LOG).join("00000003.log")).unwrap();
    let damage = inspect(&path, |_| {}).unwrap().damage;
    let file = FileId::Log(3);
    assert_eq!(damage, Some(StorageError::Damaged { file, at: 0, sequence: 27 }));
}

#[test]
fn golden_files_of_format_1_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = copied(&golden("v1"), folder.path());
    let expected =
        ExpectedIdentity { cluster: Some(Uuid::from_u128(7)), server: Some(ServerId(2)) };
    let open = || with_options(&path, SMALL).open(expected).unwrap();
    for _ in 0..2 {
        let directory = open();
        let mut storage = directory.storage();
        let kept = storage.load();
        let state = kept.persistent;
        assert_eq!((state.current_term, state.voted_for), (Term(3), Some(ServerId(2))));
        assert!(!state.recovering && kept.torn.is_none());
        assert_eq!(storage.snapshot(), Some(second()));
        let (id, bytes) = chunks()[1].clone();
        assert_eq!(storage.chunk(&id), Some(bytes));
        let read = storage.read(Index(18), Index(33), u64::MAX);
        assert!(read.iter().eq(&log()[18 - 5..]));
        // The log continues.
        storage.append(Index(34), entries(&["onward"]));
        drop(storage);
        directory.close().unwrap();
    }
}

/// Format 2 differs from format 1 only in this file.
#[test]
fn golden_identity_of_format_2_is_written_read_and_salvaged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    let new = folder.path().join("new");
    DataPath::real(&path).create_founder(&identity(), &founding(), 2, false).unwrap();
    let directory = DataDir::open(&path, ExpectedIdentity::default()).unwrap();
    assert_eq!((directory.level(), directory.bootstrap_level()), (1, Some(2)));
    directory.level_writer()(2).unwrap();
    directory.close().unwrap();
    let written = fs::read_to_string(path.join(identity_file::IDENTITY_FILE)).unwrap();
    assert_eq!(written.replace(NO_CHARTER, ""), fs::read_to_string(golden("v2.identity")).unwrap());
    DataDir::salvage(&path, &new, Uuid::from_u128(8), |_, _| Ok(())).unwrap();
    for path in [path, new] {
        assert_eq!(DataDir::open(&path, ExpectedIdentity::default()).unwrap().level(), 2);
    }
}

/// The line of a founder that has not started yet. Older releases do not write it, and ignore it.
const NO_CHARTER: &str = "charter new\n";

#[test]
fn golden_identity_with_a_charter_is_written_and_read_but_not_salvaged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    let new = folder.path().join("new");
    let open = |path| DataDir::open(path, ExpectedIdentity::default()).unwrap();
    let expected = fs::read_to_string(golden("charter.identity")).unwrap();
    let charter = expected.lines().find_map(|line| line.strip_prefix("charter "));
    DataPath::real(&path).create_founder(&identity(), &founding(), 3, false).unwrap();
    let directory = open(&path);
    assert_eq!(directory.charter(), Some("new"));
    directory.charter_writer()(charter.unwrap()).unwrap();
    directory.level_writer()(3).unwrap();
    directory.close().unwrap();
    assert_eq!(fs::read_to_string(path.join(identity_file::IDENTITY_FILE)).unwrap(), expected);
    assert_eq!(open(&path).charter(), charter);
    DataDir::salvage(&path, &new, Uuid::from_u128(8), |_, _| Ok(())).unwrap();
    assert_eq!(open(&new).charter(), Some("salvaged 1"));
}

/// Programs that know no names must refuse it, at whatever feature level.
#[test]
fn golden_identity_of_a_named_machine_is_written_read_and_salvaged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    let new = folder.path().join("new");
    let bank = "bank".parse().unwrap();
    let file = path.join(identity_file::IDENTITY_FILE);
    DataPath::real(&path).create_founder(&identity(), &founding(), 2, false).unwrap();
    DataDir::adopt(&path, bank, None).unwrap();
    DataDir::open(&path, ExpectedIdentity::default()).unwrap().level_writer()(2).unwrap();
    let written = fs::read_to_string(&file).unwrap();
    let released = fs::read_to_string(golden("v1002.identity")).unwrap();
    assert_eq!(written.replace(NO_CHARTER, ""), released);
    DataDir::salvage(&path, &new, Uuid::from_u128(8), |_, _| Ok(())).unwrap();
    for path in [&path, &new] {
        assert_eq!(DataDir::open(path, ExpectedIdentity::default()).unwrap().level(), 2);
        assert_eq!(DataDir::machine_of(path), Ok(Some(bank)));
    }
    for damaged in ["", "machine my bank\n"] {
        fs::write(&file, written.replace("machine bank\n", damaged)).unwrap();
        let unreadable = DataDirError::Unreadable { path: file.clone(), what: "machine" };
        assert_eq!(DataDir::open(&path, ExpectedIdentity::default()).err(), Some(unreadable));
    }
}
