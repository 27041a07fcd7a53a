//! A process that writes to a data directory is killed with `kill -9` again and again. Whatever it
//! reported as durable has to survive.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::channel;

use bytes::Bytes;
use jangada::raft::{
    ChunkId, Configuration, Entry, Index, Payload, PersistentState, Position, ServerId,
    SnapshotMeta, Term, Time,
};
use jangada::storage::{DataDir, DataDirError, ExpectedIdentity, Identity, Snapshot, inspect};

/// The environment variable that names the directory to the process that is killed.
const CHILD: &str = "JANGADA_TEST_STORAGE_CHILD";
const KILLS: usize = 12;
/// The writer takes a snapshot after this many batches.
const SNAPSHOT: u64 = 50;
/// One in this many entries is large. The latest of them is a chunk of the snapshot that stays in
/// the log.
const LARGE: u64 = 10;

fn identity() -> Identity {
    Identity { cluster: uuid::Uuid::from_u128(7), server: ServerId(1) }
}

/// Returns the entry at an index. It contains the index, and its length varies.
fn entry(index: u64) -> Entry {
    let times = if index.is_multiple_of(LARGE) { 100 } else { 1 };
    let text = format!("{index} ").repeat((1 + (index * 37 % 200) as usize) * times);
    Entry { term: Term(1), payload: Payload::Command(Bytes::from(text)) }
}

fn chunk(index: u64) -> (ChunkId, Bytes) {
    let bytes = Bytes::from(format!("state at {index} ").repeat(5_000));
    (ChunkId(*blake3::hash(&bytes).as_bytes()), bytes)
}

/// Returns the latest large entry up to this index: its ID as a chunk, and its index.
fn large(index: u64) -> (ChunkId, u64) {
    let index = index / LARGE * LARGE;
    let Payload::Command(bytes) = entry(index).payload else { panic!("a command") };
    (ChunkId(*blake3::hash(&bytes).as_bytes()), index)
}

/// Writes forever, and prints each index up to which the log is durable on a line of its own.
#[test]
#[ignore = "runs in a process of its own, until that is killed"]
fn child() {
    let Ok(path) = std::env::var(CHILD) else { return };
    let (woken, wakes) = channel();
    let directory = DataDir::open(Path::new(&path), ExpectedIdentity::default()).unwrap();
    directory.on_progress(move || {
        let _ = woken.send(());
    });
    let mut storage = directory.storage();
    let now = Time::default();
    let mut next = storage.durable(now).unwrap().last.0 + 1;
    for batch in 1.. {
        let count = 1 + next % 7;
        storage.append(Index(next), (next..next + count).map(entry).collect());
        next += count;
        if batch % SNAPSHOT == 0 {
            let (id, bytes) = chunk(next - 1);
            let write = storage.put_chunk(id, bytes);
            storage.sync(now);
            while storage.durable(now).unwrap().chunks < write {
                wakes.recv().unwrap();
            }
            let (chunk_in_log, index) = large(next - 1);
            let entries = storage.read(Index(index - 1), Index(index), u64::MAX);
            let Some(Payload::Command(bytes)) = entries.last().map(|it| it.payload.clone()) else {
                panic!("the log has entry {index}")
            };
            storage.put_chunk(chunk_in_log, bytes);
            let meta = SnapshotMeta {
                last_included: Position::new(Term(1), Index(next - 1)),
                ..SnapshotMeta::founding(Configuration::new([ServerId(1)]))
            };
            storage.save_snapshot(Snapshot { meta, chunks: [id, chunk_in_log].into() }, true);
            storage.compact(Index(next - 4));
        }
        storage.sync(now);
        if batch % 3 == 0 {
            wakes.recv().unwrap();
        }
        let durable = storage.durable(now).unwrap();
        // The other process may read this after this one is dead.
        writeln!(std::io::stderr(), "{}", durable.last).unwrap();
    }
}

fn spawn(path: &Path) -> Child {
    let mut command = Command::new(std::env::current_exe().expect("a program"));
    command.args(["--ignored", "--exact", "child", "--nocapture"]).env(CHILD, path);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command.spawn().expect("a child")
}

#[test]
fn durable_writes_survive_kill_9() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    let founding = PersistentState::founding(Configuration::new([ServerId(1)]));
    DataDir::create(&path, &identity(), &founding).unwrap();
    let mut acknowledged = 0;
    let mut torn = 0;
    let mut snapshots = 0;
    for kill in 0..KILLS {
        let mut child = spawn(&path);
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        for _ in 0..20 + kill * 7 % 90 {
            let line = lines.next().expect("it goes on until it is killed").unwrap();
            acknowledged = line.parse().unwrap_or_else(|_| panic!("it says: {line}"));
        }
        if kill == 0 {
            let refused = DataDir::open(&path, ExpectedIdentity::default()).err();
            let process = Some(child.id());
            assert_eq!(refused, Some(DataDirError::InUse { path: path.clone(), process }));
            assert_eq!(inspect(&path, |_| {}).unwrap().in_use, Some(process));
        }
        child.kill().unwrap();
        child.wait().unwrap();
        for line in lines {
            acknowledged = line.unwrap().parse().unwrap();
        }
        let inspection = inspect(&path, |_| {}).unwrap();
        assert_eq!((inspection.damage, inspection.in_use), (None, None));
        torn += usize::from(inspection.summary.torn.is_some());
        let directory = DataDir::open(&path, ExpectedIdentity::default()).unwrap();
        let storage = directory.storage();
        let kept = storage.load().persistent;
        let last = kept.base.index.0 + kept.log.len() as u64;
        assert!(last >= acknowledged, "{acknowledged} was durable, {last} is the last");
        let read = storage.read(kept.base.index, Index(last), u64::MAX);
        assert!(read.iter().cloned().eq((kept.base.index.0 + 1..=last).map(entry)));
        if let Some(snapshot) = storage.snapshot() {
            let (id, bytes) = chunk(snapshot.meta.last_included.index.0);
            let (chunk_in_log, index) = large(snapshot.meta.last_included.index.0);
            assert_eq!(&*snapshot.chunks, [id, chunk_in_log]);
            assert_eq!(storage.chunk(&id), Some(bytes));
            let found = storage.chunk(&chunk_in_log).map(Payload::Command);
            assert_eq!(found, Some(entry(index).payload));
            snapshots += 1;
        }
        drop(storage);
        if kill % 2 == 0 {
            directory.close().unwrap();
        }
    }
    assert!(acknowledged > 1000 && snapshots > 0, "{acknowledged} {snapshots} {torn}");
    println!("{KILLS} kills, {acknowledged} entries, {torn} torn tails");
}
