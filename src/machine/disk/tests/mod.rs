//! This file has a disk machine that records what is done to it, and the tests of opening and
//! importing that need no server.

#[cfg(feature = "tcp")]
mod replicas;
mod sandboxes;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex};
use std::time::Duration;
use std::{fs, iter};

use bytes::Bytes;
use jangada_engine::internal::{Checkpoint, MachineOpener, OpenMachine};
use jangada_engine::{Consistency, Proposer};
use jangada_raft::Index;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::open::Opener;
use crate::machine::disk::{DiskMachine, DiskResult, OnDisk};
use crate::tests::formats::assert_golden;
use crate::value::{decode, encode};
use crate::wire::{self, Item, Outcome};

/// Lines in a file, which each commit replaces.
struct Journal {
    path: PathBuf,
    checkpoint: Option<Vec<u8>>,
    lines: Vec<String>,
    work: Work,
}

type Client = crate::Client<OnDisk<Journal>>;

/// How many lines a journal has, and how many of them it has got since it was opened.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Work {
    lines: usize,
    applied: usize,
    imported: usize,
}

fn work(lines: usize, applied: usize, imported: usize) -> Work {
    Work { lines, applied, imported }
}

thread_local! {
    /// The method that fails on this thread, or `eager`: each line is durable at once.
    static FAULT: Cell<&'static str> = const { Cell::new("") };
}

/// How many machines have come to the line `block`, and whether they may pass.
static GATE: (Mutex<(usize, bool)>, Condvar) = (Mutex::new((0, false)), Condvar::new());
const TIMEOUT: Duration = Duration::from_secs(60);

fn fault(method: &str) -> DiskResult {
    if FAULT.get() == method { Err(format!("{method} broke").into()) } else { Ok(()) }
}

impl Journal {
    fn write(&self) -> DiskResult {
        Ok(fs::write(&self.path, encode(&(&self.checkpoint, &self.lines))?)?)
    }
}

impl DiskMachine for Journal {
    const NAME: &str = "journal";
    type Command = String;
    type Reply = usize;
    type Query = ();
    type Answer = Work;
    type Record = String;

    fn open(directory: &Path) -> DiskResult<Self> {
        fault("open")?;
        let path = directory.join("journal");
        let (checkpoint, lines) =
            if path.exists() { decode(&fs::read(&path)?)? } else { Default::default() };
        Ok(Self { path, checkpoint, lines, work: Work::default() })
    }

    fn apply(&mut self, line: String) -> DiskResult<usize> {
        self.lines.push(line.clone());
        self.work.applied += 1;
        fault("apply")?;
        if fault("eager").is_err() {
            self.write()?;
        }
        match &*line {
            "fail" => return Err("the disk is on fire".into()),
            "panic" => panic!("the journal panics"),
            "block" => {
                let mut gate = GATE.0.lock().unwrap();
                gate.0 += 1;
                drop(GATE.1.wait_timeout_while(gate, TIMEOUT, |(_, is_open)| !*is_open));
            }
            // Answered differently in a directory of this name.
            "where" if self.path.ends_with("3/state/journal") => return Ok(0),
            _ => {}
        }
        Ok(self.lines.len())
    }

    fn query(&self, (): ()) -> DiskResult<Work> {
        fault("query").map(|()| Work { lines: self.lines.len(), ..self.work })
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        fault("commit")?;
        self.checkpoint = Some(checkpoint.to_vec());
        self.write()
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        fault("checkpoint").map(|()| self.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<String>> + 'static> {
        Ok(self.lines.clone().into_iter().map(|line| fault("export").map(|()| line)))
    }

    fn import(&mut self, line: String) -> DiskResult {
        self.lines.push(line);
        self.work.imported += 1;
        fault("import")
    }
}

/// Returns the entry with which a session appends a line.
fn append(session: u64, serial: u64, line: &str) -> Bytes {
    wire::request(session, serial, iter::once(Item::Value(&encode(line).unwrap())))
}

fn question() -> Bytes {
    wire::query("journal", Some(&[]))
}

/// Returns the only reply or answer of an outcome.
fn result<T: serde::de::DeserializeOwned>(outcome: &[u8]) -> T {
    let Some(Outcome::Done { mut results, .. }) = Outcome::parse(outcome) else { panic!() };
    let Some(Item::Value(value)) = results.next() else { panic!("no result") };
    decode(value).unwrap()
}

/// Asks one server what its own journal has done.
async fn work_of(server: &Proposer) -> Work {
    result(&server.query(question(), Consistency::Stale).await.unwrap().answer)
}

const CLUSTER: Uuid = Uuid::from_u128(7);

fn open(directory: &Path) -> Box<dyn OpenMachine> {
    Opener::<Journal>(crate::machine::factory::MachineFactory::default())
        .open(directory, CLUSTER)
        .unwrap()
}

/// Opens a new journal, and commits these lines, from entry 2 on.
fn filled(directory: &Path, lines: &[String]) -> Box<dyn OpenMachine> {
    let mut machine = open(directory);
    machine.apply(Index(1), &wire::open("journal")).unwrap();
    for (serial, line) in (1..).zip(lines) {
        machine.apply(Index(serial + 1), &append(1, serial, line)).unwrap();
    }
    let index = Index(lines.len() as u64 + 1);
    machine.commit(Checkpoint { index, fingerprint: Some(9) }).unwrap();
    machine
}

fn exported(machine: &dyn OpenMachine) -> Vec<Bytes> {
    machine.export().unwrap().map(Result::unwrap).collect()
}

#[test]
fn import_that_was_killed_leaves_an_empty_machine() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    let chunks = exported(&*filled(from.path(), &vec!["x".repeat(1 << 20); 18]));
    let mut machine = filled(to.path(), &["old".to_owned()]).clear().unwrap();
    for chunk in &chunks[..chunks.len() - 1] {
        machine.import(chunk).unwrap();
    }
    drop(machine);
    let committed = fs::metadata(to.path().join("state/journal")).unwrap().len();
    assert!(committed > 14 << 20, "a long import commits on its way");

    let machine = open(to.path());
    assert_eq!(machine.checkpoint(), Checkpoint::default());
    assert_eq!(result::<Work>(&machine.query(&question()).unwrap()), work(0, 0, 0));
}

#[test]
fn machine_that_has_lost_its_files_is_empty() {
    let directory = tempfile::tempdir().unwrap();
    drop(filled(directory.path(), &["a".to_owned()]));
    fs::remove_file(directory.path().join("state/journal")).unwrap();
    assert_eq!(open(directory.path()).checkpoint(), Checkpoint::default());
}

#[test]
fn state_of_another_cluster_is_refused_and_kept() {
    let directory = tempfile::tempdir().unwrap();
    drop(filled(directory.path(), &["a".to_owned()]));
    let refusal = Opener::<Journal>(crate::machine::factory::MachineFactory::default())
        .open(directory.path(), Uuid::nil())
        .err()
        .unwrap();
    assert!(refusal.contains(&format!("belongs to the cluster {CLUSTER}")), "{refusal}");
    assert_eq!(open(directory.path()).checkpoint().index, Index(2));
}

#[test]
fn foreign_and_truncated_snapshots_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let chunks = exported(&*filled(directory.path(), &["line".to_owned()]));
    let refusal = |chunks: &[Bytes]| {
        let mut machine = open(directory.path()).clear().unwrap();
        let fed = chunks.iter().try_for_each(|chunk| machine.import(chunk));
        fed.and_then(|()| machine.commit(Checkpoint::default())).unwrap_err()
    };
    let changed = |at: usize| {
        let mut head = chunks[0].to_vec();
        head[at] += 4;
        refusal(&[head.into()])
    };
    assert!(changed(4).contains("not written by a `DiskMachine`"));
    assert!(changed(25).contains("has format 5"));
    assert!(changed(27).contains("belongs to the state machine `nournal`"));
    assert!(refusal(&[chunks[0].clone(), chunks[1].slice(..6)]).contains("ends in the middle"));
}

/// Directories and snapshots outlive the program: never change these files.
#[test]
fn format_3_and_the_hash_of_the_records_are_as_in_their_golden_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut machine = filled(directory.path(), &["a", "b"].map(str::to_owned));
    machine.apply(Index(4), &wire::renumbered(1 << 40, &append(1, 3, "c"))).unwrap();
    machine.begin_scan(Index(4)).unwrap();
    let hash = machine.continue_scan().unwrap().unwrap().unwrap();
    assert_golden("records-hash.bin", &hash.to_le_bytes());
    assert_golden("disk-snapshot-v3.bin", &exported(&*machine).concat());
    let hash = machine.state_hash();
    drop(machine);
    let checkpoint = Journal::open(&directory.path().join("state")).unwrap().checkpoint.unwrap();
    assert_golden("checkpoint-v3.bin", &checkpoint);
    assert_eq!(open(directory.path()).state_hash(), hash);
}

#[test]
fn format_1_is_read_and_written() {
    let checkpoint = include_bytes!("1.checkpoint");
    let snapshot = include_bytes!("1.snapshot");
    let lines = ["a", "b"].map(str::to_owned);
    let directory = tempfile::tempdir().unwrap();
    let written = exported(&*filled(directory.path(), &lines)).concat();
    let state = Journal::open(&directory.path().join("state")).unwrap();
    assert_eq!((&state.checkpoint.unwrap()[..], &written[..]), (&checkpoint[..], &snapshot[..]));

    let knows_session = |machine: &mut dyn OpenMachine| {
        assert_eq!(result::<usize>(&machine.apply(Index(4), &append(1, 2, "b")).unwrap()), 2);
        assert_eq!(result::<usize>(&machine.apply(Index(5), &append(1, 3, "c")).unwrap()), 3);
    };
    let mut machine = open(directory.path());
    assert_eq!(machine.checkpoint(), Checkpoint { index: Index(3), fingerprint: Some(9) });
    knows_session(&mut *machine);
    let mut machine = machine.clear().unwrap();
    machine.import(&Bytes::from_static(snapshot)).unwrap();
    knows_session(&mut *machine);
}
