//! These tests open data directories and backups that released nodes have written, for a machine in
//! memory and for one on disk: entries, snapshots, checkpoints, the hashes in `applied/`, and the
//! addresses of the other nodes.
//!
//! `tests/golden/COMMIT/nodes.tar.gz` has two nodes for each machine. They have applied the
//! commands 1 to 30, with a snapshot after the first 20. Those of 87e592b3 were raised to version 2
//! after the first 10, and exported at the end. Those of 52a9c40a were restored from a backup of the
//! first 10, so they have format 3. They were restarted after 25, and exported at the end.

use std::fs;
use std::path::Path;

use jangada::node::{AnyMachine, Machine, Node, OnDisk, block_on};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::journals::{Journal, JournalFile};
use crate::process::{PATIENCE, reserve_port};
use crate::stored_files::unpack;

trait AnyJournal: AnyMachine<Command = u64, Reply = usize, Query = (), Answer = Vec<u64>> {}
impl<M: AnyMachine<Command = u64, Reply = usize, Query = (), Answer = Vec<u64>>> AnyJournal for M {}

fn nodes_of(commit: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    unpack(&format!("{commit}/nodes.tar.gz"), folder.path());
    // The first node goes on from its checkpoint, the second from its snapshot and its log.
    fs::remove_dir_all(folder.path().join("journal-file/2/machine")).unwrap();
    folder
}

/// Starts both nodes, which know of each other only by their files `addresses`.
pub(crate) fn start<M: AnyMachine>(folder: &Path) -> [Node<M>; 2] {
    let ports = [(); 2].map(|()| reserve_port(0).unwrap());
    let address = |id: usize| ports[id - 1].local_addr().unwrap().as_socket().unwrap().to_string();
    let data = |id: usize| folder.join(M::NAME).join(id.to_string());
    for (id, other) in [(1, 2), (2, 1)] {
        // The ports of that time may be somebody else's by now.
        let path = data(id).join("addresses");
        let text = fs::read_to_string(&path).unwrap();
        let (front, _old_address) = text.rsplit_once(' ').unwrap();
        fs::write(path, format!("{front} {}\n", address(other))).unwrap();
    }
    [1, 2].map(|id| {
        let builder =
            Node::<M>::builder(id as u64, data(id)).cluster("golden").admin("127.0.0.1:0");
        builder.join([(id as u64, address(id))]).start_blocking().unwrap()
    })
}

fn assert_goes_on<M: AnyJournal>(commit: &str) {
    let folder = nodes_of(commit);
    let nodes = start::<M>(folder.path());
    for (node, next) in nodes.iter().zip([31, 32]) {
        let client = node.client().with_timeout(PATIENCE).blocking();
        assert_eq!(client.query(()).unwrap(), Vec::from_iter(1..next));
        assert_eq!(client.propose(next).unwrap(), next as usize);
    }
    for node in &nodes {
        node.stop_blocking().unwrap();
    }
}

#[test]
fn directories_of_a_machine_in_memory_open_whole() {
    assert_goes_on::<Journal<1>>("cfe76432");
    assert_goes_on::<Journal<2>>("87e592b3");
    assert_goes_on::<Journal<2>>("52a9c40a");
}

#[test]
fn directories_of_a_machine_on_disk_open_whole() {
    assert_goes_on::<OnDisk<JournalFile<1>>>("cfe76432");
    assert_goes_on::<OnDisk<JournalFile<2>>>("87e592b3");
    assert_goes_on::<OnDisk<JournalFile<2>>>("52a9c40a");
}

fn assert_is_imported<M: AnyJournal>(commit: &str) {
    let folder = nodes_of(commit);
    let builder = Node::<M>::builder(1, folder.path().join("new")).cluster("new");
    let node = builder.members([(1, "127.0.0.1:0")]).admin("127.0.0.1:0").start_blocking().unwrap();
    block_on(node.import(folder.path().join(M::NAME).join("machine.backup"))).unwrap();
    let client = node.client().with_timeout(PATIENCE).blocking();
    assert_eq!(client.query(()).unwrap(), Vec::from_iter(1..=30));
    node.stop_blocking().unwrap();
}

#[test]
fn backups_of_both_machines_are_imported_whole() {
    for commit in ["87e592b3", "52a9c40a"] {
        assert_is_imported::<Journal<2>>(commit);
        assert_is_imported::<OnDisk<JournalFile<2>>>(commit);
    }
}

/// A journal with the same types, which ignores commands.
#[derive(Default, Serialize, Deserialize)]
struct Forgetful(Vec<u64>);

impl Machine for Forgetful {
    const NAME: &str = "journal";
    const VERSION: u32 = 2;
    const USES_TIME: bool = true;
    type Command = u64;
    type Reply = usize;
    type Query = ();
    type Answer = Vec<u64>;

    fn apply(&mut self, _: u64) -> usize {
        self.0.len()
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

/// Both nodes run the wrong program, so only `applied/` can show that.
#[tokio::test]
async fn the_hashes_of_the_release_stop_a_program_that_changes_the_past() {
    let folder = nodes_of("87e592b3");
    let [first, second] = start::<Forgetful>(folder.path());
    let error = tokio::select! {
        error = first.failed() => error,
        error = second.failed() => error,
        () = tokio::time::sleep(PATIENCE) => panic!("both nodes have accepted the program"),
    };
    assert!(error.to_string().contains("would change the past"), "{error}");
}
