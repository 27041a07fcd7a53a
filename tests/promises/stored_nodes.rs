//! These tests open data directories that nodes of release cfe76432 have written, for a machine in
//! memory and for one on disk: entries, snapshots, checkpoints, and the addresses of the other
//! nodes.
//!
//! `tests/golden/cfe76432/nodes.tar.gz` has two nodes for each machine. They have applied the
//! commands 1 to 30, with a snapshot after the first 20.

use std::fs;
use std::path::{Path, PathBuf};

use jangada::node::{AnyMachine, DiskMachine, DiskResult, Machine, Node, OnDisk};
use serde::{Deserialize, Serialize};

use crate::process::{PATIENCE, reserve_port};
use crate::stored_files::unpack;

/// All commands so far. The reply to one is their number.
#[derive(Default, Serialize, Deserialize)]
struct Journal(Vec<u64>);

impl Machine for Journal {
    const NAME: &str = "journal";
    type Command = u64;
    type Reply = usize;
    type Query = ();
    type Answer = Vec<u64>;

    fn apply(&mut self, command: u64) -> usize {
        self.0.push(command);
        self.0.len()
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

/// The same in a file, together with its checkpoint.
struct JournalFile {
    path: PathBuf,
    commands: Vec<u64>,
    checkpoint: Option<Vec<u8>>,
}

impl DiskMachine for JournalFile {
    const NAME: &str = "journal-file";
    type Command = u64;
    type Reply = usize;
    type Query = ();
    type Answer = Vec<u64>;
    type Record = u64;

    fn open(directory: &Path) -> DiskResult<Self> {
        let path = directory.join("journal.json");
        let (commands, checkpoint) = match path.exists() {
            true => serde_json::from_slice(&fs::read(&path)?)?,
            false => Default::default(),
        };
        Ok(Self { path, commands, checkpoint })
    }

    fn apply(&mut self, command: u64) -> DiskResult<usize> {
        self.commands.push(command);
        Ok(self.commands.len())
    }

    fn query(&self, (): ()) -> DiskResult<Vec<u64>> {
        Ok(self.commands.clone())
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.checkpoint = Some(checkpoint.to_vec());
        Ok(fs::write(&self.path, serde_json::to_vec(&(&self.commands, checkpoint))?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<u64>> + 'static> {
        Ok(self.commands.clone().into_iter().map(Ok))
    }

    fn import(&mut self, command: u64) -> DiskResult {
        self.commands.push(command);
        Ok(())
    }
}

/// Starts both nodes, which know of each other only by their files `addresses`.
fn assert_goes_on<M>(folder: &Path)
where
    M: AnyMachine<Command = u64, Reply = usize, Query = (), Answer = Vec<u64>>,
{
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
    let nodes = [1, 2].map(|id| {
        let builder =
            Node::<M>::builder(id as u64, data(id)).cluster("golden").admin("127.0.0.1:0");
        builder.join([(id as u64, address(id))]).start_blocking().unwrap()
    });
    for (node, next) in nodes.iter().zip([31, 32]) {
        let client = node.client().with_timeout(PATIENCE).blocking();
        assert_eq!(client.query(()).unwrap(), Vec::from_iter(1..next));
        assert_eq!(client.propose(next).unwrap(), next as usize);
    }
    nodes.iter().for_each(|node| node.stop_blocking().unwrap());
}

#[test]
fn directories_of_a_machine_in_memory_open_whole() {
    let folder = tempfile::tempdir().unwrap();
    unpack("nodes.tar.gz", folder.path());
    assert_goes_on::<Journal>(folder.path());
}

#[test]
fn directories_of_a_machine_on_disk_open_whole() {
    let folder = tempfile::tempdir().unwrap();
    unpack("nodes.tar.gz", folder.path());
    // The first node goes on from its checkpoint, the second from its snapshot and its log.
    fs::remove_dir_all(folder.path().join("journal-file/2/machine")).unwrap();
    assert_goes_on::<OnDisk<JournalFile>>(folder.path());
}
