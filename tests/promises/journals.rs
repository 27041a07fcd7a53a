//! The state machines whose data the releases have written for `stored_nodes.rs`. Version 2 differs
//! only in that its entries have the leader's time.

use std::fs;
use std::path::{Path, PathBuf};

use jangada::node::{DiskMachine, DiskResult, Machine};
use serde::{Deserialize, Serialize};

/// All commands so far. The reply to one is their number.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Journal<const VERSION: u32>(Vec<u64>);

impl<const VERSION: u32> Machine for Journal<VERSION> {
    const NAME: &str = "journal";
    const VERSION: u32 = VERSION;
    const USES_TIME: bool = VERSION > 1;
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
pub(crate) struct JournalFile<const VERSION: u32> {
    path: PathBuf,
    commands: Vec<u64>,
    checkpoint: Option<Vec<u8>>,
}

impl<const VERSION: u32> DiskMachine for JournalFile<VERSION> {
    const NAME: &str = "journal-file";
    const VERSION: u32 = VERSION;
    const USES_TIME: bool = VERSION > 1;
    type Command = u64;
    type Reply = usize;
    type Query = ();
    type Answer = Vec<u64>;
    type Record = u64;

    fn open(directory: &Path) -> DiskResult<Self> {
        let path = directory.join("journal.json");
        let (commands, checkpoint) = if path.exists() {
            serde_json::from_slice(&fs::read(&path)?)?
        } else {
            Default::default()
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
