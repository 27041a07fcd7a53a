//! These tests create, open, salvage and reformat data directories on real files, and check which
//! directories are refused.

mod crashes;
mod golden;
mod real;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use bytes::Bytes;
use jangada_raft::{
    ChunkId, Configuration, Entries, Entry, Index, Payload, Position, SnapshotMeta, Term,
};
use tempfile::TempDir;

use super::creation::create_dir_durably;
use super::reader::Reader;
use super::volume::LOCK;
use super::*;
use crate::tests::founding;
use crate::{DiskFiles, Durable, FileId, Snapshot};

fn identity() -> Identity {
    Identity { cluster: Uuid::from_u128(7), server: ServerId(2) }
}

/// Returns a new data directory, in a directory that is removed with the first value.
fn made() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    DataDir::create(&path, &identity(), &founding()).unwrap();
    (folder, path)
}

fn open(path: &Path) -> Result<DataDir, DataDirError> {
    DataDir::open(path, ExpectedIdentity::default())
}

fn salvage(old: &Path, new: &Path, cluster: Uuid) -> Result<Salvage, DataDirError> {
    DataDir::salvage(old, new, cluster, |_, _| Ok(()))
}

fn entries(texts: &[&str]) -> Entries {
    let payload = |text: &&str| Payload::Command(Bytes::copy_from_slice(text.as_bytes()));
    texts.iter().map(|text| Entry { term: Term(1), payload: payload(text) }).collect()
}

/// Waits for all that was written.
fn flush(storage: &mut dyn Storage) -> Durable {
    let now = Time::default();
    let kept = storage.load().persistent;
    let write = storage.save_vote(kept.current_term, kept.voted_for);
    loop {
        storage.sync(now);
        let durable = storage.durable(now).unwrap();
        if durable.write >= write {
            return durable;
        }
        std::thread::yield_now();
    }
}

/// If the reserve were removed and created again, others could take its space in between.
#[test]
fn reserve_file_survives_restart() {
    let (_folder, path) = made();
    let reserve = path.join("log/reserve.new");
    let file = || fs::metadata(&reserve).unwrap();
    let first = file();
    // Keep the inode, so that its number is not reused.
    let held = File::open(&reserve).unwrap();
    drop(open(&path).unwrap());
    assert_eq!(file().ino(), first.ino());
    // A copy that left out the zeros has no space allocated.
    fs::remove_file(&reserve).unwrap();
    File::create(&reserve).unwrap().set_len(first.len()).unwrap();
    assert_eq!(file().blocks(), 0);
    drop(open(&path).unwrap());
    assert_eq!((file().len(), file().blocks() >= first.len() / 512), (first.len(), true));
    drop(held);
}

#[test]
fn reopened_directory_has_durable_writes() {
    let (_folder, path) = made();
    let directory = open(&path).unwrap();
    assert_eq!(directory.identity(), identity());
    let mut storage = directory.storage();
    storage.save_vote(Term(1), Some(ServerId(3)));
    storage.append(Index(1), entries(&["set", "sail"]));
    assert_eq!(flush(&mut *storage).last, Index(2));
    let last_included = Position::new(Term(1), Index(2));
    let configuration = Configuration::new([ServerId(2)]);
    let configured_at = Index(1);
    let meta = SnapshotMeta { last_included, configuration, configured_at };
    storage.save_snapshot(Snapshot { meta, ..Snapshot::default() }, true);
    flush(&mut *storage);
    drop((directory, storage));
    let directory = open(&path).unwrap();
    assert_eq!(directory.founders(), [1, 2, 3].map(ServerId), "whoever the members are by now");
    let kept = directory.storage().load();
    assert_eq!((kept.persistent.current_term, kept.torn), (Term(1), None));
    assert_eq!(directory.storage().read(Index(0), Index(9), u64::MAX), entries(&["set", "sail"]));
}

/// A snapshot of the file store refers to large payloads in the log, so they stay in memory.
#[test]
fn only_the_file_store_keeps_large_payloads_in_memory() {
    for (name, is_kept) in [("files", true), ("bank", false)] {
        let (_folder, path) = made();
        let large = entries(&[&"x".repeat(3 << 20)]);
        let payload = |entries: Entries| match &entries.last().unwrap().payload {
            Payload::Command(bytes) => bytes.clone(),
            other => panic!("{other:?}"),
        };
        let mut storage = open(&path).unwrap().storage();
        storage.label().unwrap().record(name.parse().unwrap()).unwrap();
        storage.append(Index(1), large);
        flush(&mut *storage);
        storage.evict_entries(Index(1));
        let is_in_memory = |storage: Box<dyn Storage>| {
            let [one, other] = [(); 2].map(|()| payload(storage.read(Index(0), Index(1), 0)));
            one.as_ptr() == other.as_ptr()
        };
        assert_eq!(is_in_memory(storage), is_kept, "{name}");
        assert_eq!(is_in_memory(open(&path).unwrap().storage()), is_kept, "{name}");
    }
}

#[test]
fn salvage_creates_single_member_cluster() {
    let (folder, path) = made();
    let directory = open(&path).unwrap();
    let mut storage = directory.storage();
    storage.save_vote(Term(1), Some(ServerId(3)));
    storage.append(Index(1), entries(&["set", "sail"]));
    let content = Bytes::from_static(b"what the first entry made");
    let chunk = ChunkId(blake3::hash(&content).into());
    storage.put_chunk(chunk, content.clone());
    flush(&mut *storage);
    let last_included = Position::new(Term(1), Index(1));
    let configuration = Configuration::new([1, 2, 3].map(ServerId));
    let configured_at = Index(0);
    let meta = SnapshotMeta { last_included, configuration, configured_at };
    storage.save_snapshot(Snapshot { meta, chunks: [chunk].into() }, true);
    flush(&mut *storage);

    let new = folder.path().join("new");
    let cluster = Uuid::from_u128(8);
    let refused = salvage(&path, &new, cluster).err();
    assert!(matches!(refused, Some(DataDirError::InUse { .. })), "{refused:?}");
    drop((directory, storage));
    let refused = salvage(&path, &path, cluster).err().unwrap().to_string();
    assert!(refused.ends_with("the new cluster needs a directory of its own"), "{refused}");
    let refused = salvage(&path, &new, identity().cluster).err().unwrap().to_string();
    assert!(refused.ends_with("the new cluster needs a uuid of its own"), "{refused}");
    let salvage = salvage(&path, &new, cluster).unwrap();
    let at = |index| Position::new(Term(1), Index(index));
    assert_eq!((salvage.last, salvage.snapshot), (at(2), at(1)));
    let directory = open(&new).unwrap();
    assert_eq!(directory.identity(), Identity { cluster, ..identity() });
    assert_eq!(directory.founders(), [ServerId(2)]);
    let storage = directory.storage();
    assert_eq!(storage.chunk(&chunk), Some(content));
    let alone = Payload::Configuration(Configuration::new([ServerId(2)]).into());
    let log = storage.read(Index(1), Index(9), u64::MAX);
    assert_eq!(log.iter().next(), entries(&["sail"]).last());
    assert_eq!((log.len(), log.last()), (2, Some(&Entry { term: Term(2), payload: alone })));
    // The old directory is unchanged.
    assert_eq!(open(&path).unwrap().storage().load().persistent.current_term, Term(1));
}

#[test]
fn failed_salvage_can_be_repeated() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    let new = folder.path().join("new");
    DataDir::create(&path, &identity(), &PersistentState::joining()).unwrap();
    for _ in 0..2 {
        let refused = salvage(&path, &new, Uuid::from_u128(8)).err().unwrap().to_string();
        assert!(refused.contains("was still joining"), "{refused}");
    }
    DataDir::create(&new, &identity(), &founding()).unwrap();
}

#[test]
fn directory_of_a_joining_server_has_no_founders() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    DataDir::create(&path, &identity(), &PersistentState::joining()).unwrap();
    let summary = inspect(&path, |_| {}).unwrap().summary.to_string();
    assert!(summary.lines().any(|line| line == "snapshot    none"), "{summary}");
}

#[test]
fn new_directories_are_synced_in_their_parents() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("servers/one");
    let synced = RefCell::new(Vec::new());
    let sync = |above: &DataPath| {
        synced.borrow_mut().push(above.path.clone());
        Ok(())
    };
    create_dir_durably(&DataPath::real(&path), sync).unwrap();
    assert!(path.is_dir());
    assert_eq!(synced.take(), [folder.path().join("servers"), folder.path().to_owned()]);
    create_dir_durably(&DataPath::real(&path), sync).unwrap();
    assert!(synced.take().is_empty(), "they were there");
}

#[test]
fn directory_is_created_private_and_opened_with_any_mode() {
    let (_folder, path) = made();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&path), mode(&path.join(LOG))), (0o700, 0o700));
    assert_eq!(mode(&path.join(LOG).join(FileId::Log(1).to_string())), 0o600);
    for of_platform in [0o2770, 0o755, 0o777] {
        fs::set_permissions(&path, fs::Permissions::from_mode(of_platform)).unwrap();
        open(&path).unwrap().close().unwrap();
        assert_eq!(mode(&path), of_platform & 0o777);
    }
    let other = path.with_file_name("other");
    fs::write(&other, "kept").unwrap();
    fs::remove_file(path.join(LOCK)).unwrap();
    std::os::unix::fs::symlink(&other, path.join(LOCK)).unwrap();
    assert!(open(&path).is_err());
    assert_eq!(fs::read_to_string(other).unwrap(), "kept");
}

/// After root has started the server once, the next start by its own user says what to do.
#[test]
fn permission_errors_name_the_owner() {
    let said = |owners, user| error::ownership_hint(Path::new("n1"), owners, user);
    let file = said((Some(7), Some(0)), 7).unwrap();
    assert!(file.contains("belongs to user 0, ") && file.contains("`chown -R 7 n1`"), "{file}");
    // Nobody is advised to take over the directory of a server that has a user of its own.
    let directory = said((Some(7), None), 8).unwrap();
    assert!(directory.contains("n1 belongs to user 7, "), "{directory}");
    assert!(!directory.contains("chown"), "{directory}");
    assert!(said((Some(0), None), 7).unwrap().contains("`chown -R 7 n1`"));
    assert_eq!(said((Some(7), Some(7)), 7), None);
    assert_eq!(said((Some(7), Some(7)), 0), None, "root may have it");
}

#[test]
fn directory_is_locked_while_in_use() {
    let (_folder, path) = made();
    let first = open(&path).unwrap();
    let storage = first.storage();
    drop(first);
    // A storage holds the lock, too.
    let refused = open(&path).err().unwrap().to_string();
    let expected = format!("in use by another process (pid {})", std::process::id());
    assert!(refused.contains(&expected), "{refused}");
    let refused = DataDir::reformat_joining(&path).err().unwrap().to_string();
    assert!(refused.contains(&expected), "{refused}");
    drop(storage);
    open(&path).unwrap();
}

#[test]
fn open_checks_identity_and_format() {
    let (_folder, path) = made();
    let other = Uuid::from_u128(8);
    for (cluster, server, right) in [
        (None, None, true),
        (Some(identity().cluster), Some(ServerId(2)), true),
        (Some(other), None, false),
        (None, Some(ServerId(3)), false),
    ] {
        let opened = DataDir::open(&path, ExpectedIdentity { cluster, server });
        match opened {
            Ok(_) => assert!(right),
            Err(DataDirError::IdentityMismatch { found, expected, .. }) => {
                assert!(!right && found == identity() && expected != found);
            }
            Err(error) => panic!("{error}"),
        }
    }
    let label = path.join(identity_file::IDENTITY_FILE);
    let text = fs::read_to_string(&label).unwrap();
    let cluster = identity().cluster;
    assert_eq!(text, format!("format 1\ncluster {cluster}\nserver 2\nfounders 1,2,3\n"));
    fs::write(&label, text.replace("format 1", "format 7")).unwrap();
    let format = DataDirError::Format { path: path.clone(), found: 7, reads: 6 };
    assert_eq!(open(&path).err(), Some(format));
    fs::write(&label, text.replace("server", "sever")).unwrap();
    let unreadable = DataDirError::Unreadable { path: label, what: "server" };
    assert_eq!(open(&path).err(), Some(unreadable));
}

#[test]
fn create_refuses_non_empty_directory() {
    let (folder, path) = made();
    let refused = DataDir::create(&path, &identity(), &founding()).err().unwrap();
    assert!(matches!(refused, DataDirError::NotEmpty { .. }), "{refused}");
    let other = folder.path().join("other");
    fs::create_dir(&other).unwrap();
    fs::write(other.join("letters"), "dear").unwrap();
    let refused = DataDir::create(&other, &identity(), &founding()).err();
    let entry = "letters".to_owned();
    assert_eq!(refused, Some(DataDirError::NotEmpty { path: other.clone(), entry }));
    assert!(!other.join("lock").exists());
    fs::rename(other.join("letters"), other.join("lock")).unwrap();
    assert!(DataDir::create(&other, &identity(), &founding()).is_err());
    assert_eq!(fs::read(other.join("lock")).unwrap(), b"dear");
    let missing = folder.path().join("missing");
    assert_eq!(open(&missing).err(), Some(DataDirError::NotFound { path: missing.clone() }));
    assert!(!missing.exists());
}

/// Another user can guess the name of a directory in `/tmp`, and make it first.
#[test]
fn create_overwrites_nothing_behind_a_link() {
    let folder = tempfile::tempdir().unwrap();
    let letter = folder.path().join("letter");
    fs::write(&letter, "dear").unwrap();
    for name in [LOCK, identity_file::NEW_IDENTITY_FILE] {
        let path = folder.path().join(name).join("data");
        fs::create_dir_all(&path).unwrap();
        std::os::unix::fs::symlink(&letter, path.join(name)).unwrap();
        let refused = DataDir::create(&path, &identity(), &founding()).err();
        assert_eq!(fs::read_to_string(&letter).unwrap(), "dear");
        assert_eq!(refused, Some(DataDirError::NotEmpty { path, entry: name.to_owned() }));
    }
}

/// Wherever its creation is interrupted, a directory can be created again, and cannot be opened
/// before.
#[test]
fn interrupted_create_can_be_repeated() {
    for done in 0..3 {
        let (_folder, path) = made();
        fs::rename(path.join(LOG), path.join(NEW_LOG)).unwrap();
        if done < 2 {
            fs::rename(
                path.join(identity_file::IDENTITY_FILE),
                path.join(identity_file::NEW_IDENTITY_FILE),
            )
            .unwrap();
        }
        if done < 1 {
            fs::remove_file(path.join(NEW_LOG).join("00000001.log")).unwrap();
        }
        assert!(open(&path).is_err());
        DataDir::create(&path, &identity(), &founding()).unwrap();
        open(&path).unwrap();
    }
    // A log that is missing has been in use.
    let (_folder, path) = made();
    fs::remove_dir_all(path.join(LOG)).unwrap();
    let refused = DataDir::create(&path, &identity(), &founding()).err().unwrap();
    assert!(matches!(refused, DataDirError::NotEmpty { .. }), "{refused}");
    let refused = open(&path).err().unwrap();
    assert!(matches!(refused, DataDirError::Storage { .. }), "{refused}");
    assert_eq!(inspect(&path, |_| {}).unwrap().damage, Some(StorageError::NotFormatted));
}

const SMALL: Options = Options { segment_bytes: 64 << 10, ..FILE_OPTIONS };

fn with_options(path: &Path, options: Options) -> DataPath {
    DataPath { options, ..DataPath::real(path) }
}

fn open_small(path: &Path) -> Result<DataDir, DataDirError> {
    with_options(path, SMALL).open(ExpectedIdentity::default())
}

/// Returns a data directory after an orderly shutdown, and the last two of its segments.
fn with_segments() -> (TempDir, PathBuf, [FileId; 2]) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    with_options(&path, SMALL).create(&identity(), &founding()).unwrap();
    let directory = open_small(&path).unwrap();
    let mut storage = directory.storage();
    // A segment has space for one.
    let long = "ahoy ".repeat(8 << 10);
    for index in 1..=4 {
        storage.append(Index(index), entries(&[&long]));
        flush(&mut *storage);
    }
    drop(storage);
    directory.close().unwrap();
    let files = Reader::read_only(&DataPath::real(&path).join(LOG)).files().unwrap();
    let [.., before, last] = files[..] else { panic!("{files:?}") };
    (folder, path, [before, last])
}

/// TRAPS 73: deleting or emptying the newest file of a log loses what was acknowledged. What is
/// left does not pass for a log that ended earlier.
#[test]
fn trap_73_missing_last_segment_is_detected() {
    let (_folder, path, [_, last]) = with_segments();
    let place = path.join(LOG).join(last.to_string());
    let sound = fs::read(&place).unwrap();
    for left in [None, Some(0), Some(100)] {
        match left {
            None => fs::remove_file(&place).unwrap(),
            Some(length) => fs::write(&place, &sound[..length]).unwrap(),
        }
        let refused = open_small(&path).err().map(|error| error.to_string()).unwrap_or_default();
        let named = format!("{last} is corrupted at byte 0: ");
        assert!(refused.contains(&named), "{left:?}: {refused:?}");
        let Inspection { summary, damage, .. } = inspect(&path, |_| {}).unwrap();
        assert!(damage.as_ref().is_some_and(StorageError::must_join_again));
        assert!(summary.to_string().contains(&format!("; {last} follows\n")), "{summary}");
        fs::write(&place, &sound).unwrap();
    }
    open_small(&path).unwrap();
}

/// Replaces a file of the log with a directory, whose bytes cannot be read either.
fn make_unreadable(path: &Path, file: FileId) {
    let place = path.join(LOG).join(file.to_string());
    fs::remove_file(&place).unwrap();
    // Some file systems give an empty directory no size.
    fs::create_dir_all(place.join("something")).unwrap();
}

/// A disk reports most of the sectors that it has lost. The error says what to do.
#[test]
fn unreadable_segment_is_corruption() {
    let (_folder, path, [before, _]) = with_segments();
    make_unreadable(&path, before);
    let Some(DataDirError::Storage { error, .. }) = open_small(&path).err() else {
        panic!("it cannot be read")
    };
    assert!(error.to_string().starts_with(&format!("{before} cannot be read at byte 0: ")));
    assert!(error.must_join_again());
}

/// Only a chunk is lost, which the server gets from the others.
#[test]
fn server_starts_with_unreadable_pack() {
    let (_folder, path) = made();
    let directory = open(&path).unwrap();
    let mut storage = directory.storage();
    storage.append(Index(1), entries(&["ahoy"]));
    let content = Bytes::from_static(b"what the entry made");
    let chunk = ChunkId(blake3::hash(&content).into());
    storage.put_chunk(chunk, content);
    flush(&mut *storage);
    let meta =
        SnapshotMeta { last_included: Position::new(Term(1), Index(1)), ..founding().snapshot };
    storage.save_snapshot(Snapshot { meta, chunks: [chunk].into() }, true);
    flush(&mut *storage);
    drop((directory, storage));
    make_unreadable(&path, FileId::Pack(1));
    let storage = open(&path).unwrap().storage();
    assert_eq!(storage.read(Index(0), Index(9), u64::MAX), entries(&["ahoy"]));
    assert_eq!(storage.chunk(&chunk), None);
}

/// A corrupted file system may return sparse files that are larger than the memory.
#[test]
fn sparse_files_are_not_read_as_a_whole() {
    let (_folder, path, [_, last]) = with_segments();
    for file in [last, FileId::Log(99)] {
        let place = path.join(LOG).join(file.to_string());
        let file = File::options().write(true).create(true).truncate(false).open(place).unwrap();
        file.set_len(1 << 40).unwrap();
        assert_eq!(inspect(&path, |_| {}).unwrap().damage, None);
    }
    open_small(&path).unwrap();
}

/// TRAPS 73: the salt of a log is only in its headers. Whatever part of a header is lost, the
/// records after it do not pass for a torn tail, and the corruption is not attributed to the
/// segment before.
#[test]
fn trap_73_corrupted_header_is_reported_in_its_own_segment() {
    let (_folder, path, files) = with_segments();
    for file in files {
        let place = path.join(LOG).join(file.to_string());
        let sound = fs::read(&place).unwrap();
        // The checksum, the salt, a sector.
        for harmed in [0..2, 36..38, 0..512] {
            let mut bytes = sound.clone();
            for byte in &mut bytes[harmed.clone()] {
                *byte ^= 0x5a;
            }
            fs::write(&place, bytes).unwrap();
            let refused =
                open_small(&path).err().map(|error| error.to_string()).unwrap_or_default();
            let named = format!("{file} is corrupted at byte 0: ");
            assert!(refused.contains(&named), "{file} {harmed:?}: {refused:?}");
        }
        fs::write(&place, sound).unwrap();
    }
    open_small(&path).unwrap();
}

#[test]
fn reformat_moves_corrupted_log_aside() {
    let (_folder, path) = made();
    let sound = DataDir::reformat_joining(&path).err();
    assert_eq!(sound, Some(DataDirError::Sound { path: path.clone() }));
    for number in 1..3 {
        let file = path.join(LOG).join("00000001.log");
        let mut bytes = fs::read(&file).unwrap();
        bytes[150] ^= 3;
        fs::write(&file, &bytes).unwrap();
        let refused = open(&path).err().unwrap();
        assert!(matches!(refused, DataDirError::Storage { .. }), "{refused}");
        let aside = DataDir::reformat_joining(&path).unwrap();
        assert_eq!(aside, Some(path.join(format!("damaged-{number}"))));
        let aside = aside.unwrap();
        assert_eq!(fs::read(aside.join("00000001.log")).unwrap(), bytes);
        assert_eq!(fs::read_dir(aside).unwrap().count(), 1, "it needs no reserve");
        assert_eq!(open(&path).unwrap().storage().load().persistent, PersistentState::joining());
    }
}

/// A log that cannot be used for another reason than corruption may have the only copy of
/// something.
#[test]
fn reformat_leaves_log_of_another_cluster() {
    let (folder, path) = made();
    let other = folder.path().join("other");
    let cluster = Uuid::from_u128(8);
    DataDir::create(&other, &Identity { cluster, ..identity() }, &founding()).unwrap();
    fs::remove_dir_all(path.join(LOG)).unwrap();
    fs::rename(other.join(LOG), path.join(LOG)).unwrap();
    let refused = DataDir::reformat_joining(&path).err();
    assert!(refused.is_some() && refused == open(&path).err(), "{refused:?}");
}
