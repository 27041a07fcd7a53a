//! [`DiskLedger`] is the [ledger](super::ledger) as a `DiskMachine`, whose database is one real file.

use std::fs;
use std::path::{Path, PathBuf};

use jangada_node::{Context, DiskMachine, DiskResult, OnDisk};
use serde::{Deserialize, Serialize};

use super::ledger::AnyLedger;

const FILE: &str = "rows.json";

pub(super) struct DiskLedger {
    file: PathBuf,
    rows: Vec<Row>,
    committed: Stored,
}

/// A value, and the number of its entry. No query returns that, so only an audit can see it change.
pub(super) type Row = (u64, u64);

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    rows: Vec<Row>,
    checkpoint: Option<Vec<u8>>,
}

impl DiskLedger {
    /// Changes the first row in the folder of a stopped node, and returns that row.
    pub(super) fn corrupt(folder: &Path) -> DiskResult<Row> {
        // A node that has stopped during a rebuild starts from its previous database again.
        let name = if folder.join("previous").try_exists()? { "previous" } else { "state" };
        let Self { file, mut committed, .. } = Self::open(&folder.join(name))?;
        committed.rows.first_mut().ok_or("the database is empty")?.1 += 1;
        fs::write(file, serde_json::to_vec(&committed)?)?;
        Ok(committed.rows[0])
    }

    /// Returns whether the database in the folder of a node has a first row, and another than this.
    pub(super) fn has_replaced(folder: &Path, corrupted: Row) -> bool {
        let ledger = Self::open(&folder.join("state"));
        ledger.is_ok_and(|ledger| ledger.rows.first().is_some_and(|row| *row != corrupted))
    }
}

impl DiskMachine for DiskLedger {
    const NAME: &str = "ledger";

    type Command = u64;
    type Reply = (usize, u64);
    type Query = ();
    type Answer = Vec<u64>;
    type Record = Row;

    fn open(directory: &Path) -> DiskResult<Self> {
        let file = directory.join(FILE);
        let committed: Stored = if file.try_exists()? {
            serde_json::from_slice(&fs::read(&file)?)?
        } else {
            Stored::default()
        };
        Ok(Self { file, rows: committed.rows.clone(), committed })
    }

    fn apply_with(
        &mut self,
        value: u64,
        context: &mut Context<OnDisk<Self>>,
    ) -> DiskResult<(usize, u64)> {
        self.rows.push((value, context.index()));
        Ok((self.rows.len() - 1, context.index()))
    }

    fn query(&self, (): ()) -> DiskResult<Vec<u64>> {
        Ok(self.rows.iter().map(|(value, _)| *value).collect())
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.committed = Stored { rows: self.rows.clone(), checkpoint: Some(checkpoint.to_vec()) };
        Ok(fs::write(&self.file, serde_json::to_vec(&self.committed)?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.committed.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Row>> + 'static> {
        Ok(self.committed.rows.clone().into_iter().map(Ok))
    }

    fn import(&mut self, row: Row) -> DiskResult {
        self.rows.push(row);
        Ok(())
    }
}

impl AnyLedger for OnDisk<DiskLedger> {}
