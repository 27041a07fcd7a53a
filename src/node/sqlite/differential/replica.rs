//! A [`Replica`] is one copy of the SQLite state machine in the differential test. The test drives
//! it as a server would: through log entries, checkpoints and snapshots.

use std::path::PathBuf;

use bytes::Bytes;
use jangada_engine::internal::{Checkpoint, OpenMachine};
use jangada_machine::internal::MachineFactory;
use jangada_machine::internal::specimen::{decode, encode};
use jangada_machine::internal::wire::{self, Item, Outcome};
use jangada_raft::Index;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use uuid::Uuid;

use super::Harbor;
use crate::AnyMachine;
use crate::sqlite::{Rows, Schema, SqlError, Sqlite, Statement};

pub(super) struct Replica {
    machine: Box<dyn OpenMachine>,
    directory: TempDir,
    /// The index of the last applied entry.
    applied: Index,
}

impl Replica {
    pub(super) fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap()).unwrap()
    }

    fn open(directory: TempDir) -> Result<Self, String> {
        let opener = Sqlite::<Harbor>::opener(MachineFactory::default());
        let machine = opener.open(directory.path(), Uuid::nil())?;
        Ok(Self { applied: machine.checkpoint().index, machine, directory })
    }

    /// Builds a replica from the chunks of a snapshot whose last entry is `applied`.
    pub(super) fn restore(snapshot: &[Bytes], applied: Index) -> Result<Self, String> {
        let mut replica = Self { applied, ..Self::new() };
        for chunk in snapshot {
            replica.machine.import(chunk)?;
        }
        replica.commit()?;
        Ok(replica)
    }

    pub(super) fn file(&self) -> PathBuf {
        self.directory.path().join("state/database.sqlite")
    }

    /// Applies the rest of the log, and returns the encoded outcome of each newly applied entry.
    pub(super) fn catch_up(&mut self, log: &[Bytes]) -> Result<Vec<Bytes>, String> {
        let mut outcomes = Vec::new();
        for entry in &log[self.applied.0 as usize..] {
            self.applied = self.applied.next();
            outcomes.push(self.machine.apply(self.applied, entry)?);
        }
        Ok(outcomes)
    }

    /// Runs a query, and repeats it as a long query if it exceeds the limits of a short one. The
    /// outer error is a failure of the replica, and the inner one is the SQL's.
    pub(super) fn query(
        &mut self,
        statement: &Statement,
    ) -> Result<Result<Rows, SqlError>, String> {
        let query = wire::query(Harbor::NAME, Some(&encode(statement)?));
        let answer: Result<Rows, SqlError> = results(&self.machine.query(&query)?)?.remove(0);

        // A trial, which runs a transaction and rolls it back, is sent as a query too. It is never
        // repeated as a long query.
        let exceeds_budget = answer.as_ref().is_err_and(SqlError::exceeds_budget);
        if !exceeds_budget || statement.trial().is_some() {
            return Ok(answer);
        }

        // A server commits before each long query, and then runs the query on another thread. Here
        // it runs on this one.
        self.commit()?;
        let run_long_query = self.machine.detach_query(&query)?;
        Ok(results(&run_long_query())?.remove(0))
    }

    pub(super) fn commit(&mut self) -> Result<(), String> {
        self.machine.commit(Checkpoint { index: self.applied, fingerprint: None })
    }

    /// Simulates a crash: reopens the database, which loses all uncommitted changes.
    pub(super) fn crash(self) -> Result<Self, String> {
        drop(self.machine);
        Self::open(self.directory)
    }

    pub(super) fn snapshot(&mut self) -> Result<Vec<Bytes>, String> {
        self.commit()?;
        self.machine.export()?.collect()
    }

    /// Returns the committed records as text, to show where two replicas differ. These are the
    /// records that `audit` hashes in edition 2.
    pub(super) fn contents(&self) -> Vec<String> {
        let db = rusqlite::Connection::open(self.file()).unwrap();
        crate::sqlite::contents::read(db.into()).map(|it| format!("{it:?}")).collect()
    }

    /// Commits, and returns the hash by which nodes compare their databases.
    pub(super) fn audit(&mut self) -> Result<u64, String> {
        self.machine.begin_scan(self.applied)?;
        loop {
            // Each step hashes some records. Only the last step returns the hash.
            let step = self.machine.continue_scan().ok_or("there is no scan")?;
            if let Some(hash) = step? {
                return Ok(hash);
            }
        }
    }
}

/// Decodes the state machine's response: one reply for each command of an entry, or the single
/// answer to a query.
pub(super) fn results<T: DeserializeOwned>(outcome: &[u8]) -> Result<Vec<T>, String> {
    let unexpected = || format!("the outcome is {}", outcome.escape_ascii());
    let Some(Outcome::Done { results, .. }) = Outcome::parse(outcome) else {
        return Err(unexpected());
    };
    results
        .map(|item| if let Item::Value(bytes) = item { decode(bytes) } else { Err(unexpected()) })
        .collect()
}
