//! [`DiskLedger`] is the simulation's sample `DiskMachine`. Like the in-memory
//! [ledger](super::ledger), it is an append-only list of numbers. Its database is one real JSON
//! file.

use std::fs;
use std::path::{Path, PathBuf};

use jangada_node::{Context, DiskMachine, DiskResult, OnDisk};
use serde::{Deserialize, Serialize};

use super::ledger::AnyLedger;

/// The name of the database file.
const FILE: &str = "rows.json";

pub(super) struct DiskLedger {
    file: PathBuf,
    /// All rows, including those that were applied since the last `commit`.
    rows: Vec<Row>,
    /// The content of `file`.
    committed: Stored,
}

/// A value, and the number of the log entry that appended it. No query returns the number. So if it
/// is corrupted, no client notices, and only the node's own audit of its database can.
pub(super) type Row = (u64, u64);

/// The content of the database file.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    rows: Vec<Row>,
    checkpoint: Option<Vec<u8>>,
}

impl DiskLedger {
    /// Corrupts the first row of the database in the directory of a stopped node. Returns the
    /// corrupted row.
    pub(super) fn corrupt(folder: &Path) -> DiskResult<Row> {
        // The database is normally in `state/`. When a node starts with a new build of its program,
        // it recomputes the database from the log, and meanwhile keeps the old one in `previous/`.
        // A node that has stopped at that stage restarts from `previous/`, so that is the copy to
        // corrupt.
        let name = if folder.join("previous").try_exists()? { "previous" } else { "state" };
        let Self { file, mut committed, .. } = Self::open(&folder.join(name))?;
        let (_, entry_number) = committed.rows.first_mut().ok_or("the database is empty")?;
        *entry_number += 1;
        fs::write(file, serde_json::to_vec(&committed)?)?;
        Ok(committed.rows[0])
    }

    /// Returns whether the node with this directory has replaced the `corrupted` row, that is,
    /// whether its database has a different first row.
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
