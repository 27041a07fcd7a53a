//! A [`Run`] is one run of the differential test. It executes each action on three replicas of the
//! SQLite state machine and on plain SQLite, and compares their results.
//!
//! The *version* of a database is the number of migrations that it has run. Its *edition* is the
//! set of rules by which it applies entries. A run may raise each from 1 to 2. A *trial* runs a
//! transaction on one replica, and rolls it back.

use bytes::Bytes;
use jangada_machine::internal::specimen::encode;
use jangada_machine::internal::wire::{self, Item};
use jangada_raft::Index;
use rusqlite::ffi;

use super::plain::{Plain, Table, dump};
use super::replica::{Replica, results};
use super::{Action, Coverage, Harbor};
use crate::sqlite::{Rows, Schema, SqlError, Statement, file};

type Reply = Result<Vec<Rows>, SqlError>;

/// Parts of the errors with which jangada may refuse what plain SQLite does. `docs/sqlite.md` lists
/// each of these refusals.
const REFUSALS: [&str; 10] = [
    "may not be indexed",
    "hidden column",
    "has columns that differ",
    "is reserved",
    "`sqlite_schema.rootpage`",
    "has a date function",
    "not replicated",
    "rename them at random",
    "more than 4 MiB",
    "no number left",
];
/// Fragments of SQL that must each occur in a committed transaction, when the test has run a few
/// seeds. They show that the generator covers these features.
pub(super) const KINDS: [&str; 20] = [
    "CREATE TRIGGER",
    "CREATE VIEW",
    "CREATE UNIQUE INDEX",
    "USING fts5",
    " MATCH ",
    " STORED",
    ") VIRTUAL",
    "WITHOUT ROWID",
    "INITIALLY DEFERRED",
    "AUTOINCREMENT",
    "ADD COLUMN",
    "DROP COLUMN",
    "RENAME TO",
    "DROP TABLE",
    "DO UPDATE",
    "RETURNING",
    "json_each",
    "sqlite_sequence",
    "sqlite_schema",
    // Part of the grammar's very long text literal.
    "xxxxxxxx",
];
/// The events that must each occur at least once, when the test has run a few seeds.
pub(super) const EVENTS: [&str; 6] =
    ["failed", "refused", "violated a key", "needed a trial", "migrated", "imported a file"];

pub(super) struct Run {
    plain: Plain,
    /// Replica 0 is never restarted. Replica 1 crashes, and runs the queries and the trials of
    /// transactions. Replica 2 is rebuilt from snapshots.
    replicas: Vec<Replica>,
    log: Vec<Bytes>,
    /// The outcome of each entry on replica 0, which the other replicas must reproduce.
    outcomes: Vec<Bytes>,
    is_first_edition: bool,
    pub(super) coverage: Coverage,
}

impl Run {
    /// Starts a cluster at edition 1 and version 1.
    pub(super) fn new() -> Self {
        let mut run = Self {
            plain: Plain::new(),
            replicas: vec![Replica::new(), Replica::new(), Replica::new()],
            log: Vec::new(),
            outcomes: Vec::new(),
            is_first_edition: true,
            coverage: Coverage::new(),
        };
        run.plain.migrate(Harbor::MIGRATIONS[0], 1).unwrap();

        // Open a session. Then send an empty transaction, at which the replicas run the migration.
        run.append(&wire::open(Harbor::NAME)).unwrap();
        run.propose(&[Vec::new()]).unwrap();
        run
    }

    pub(super) fn tables(&self) -> Vec<Table> {
        self.plain.tables()
    }

    /// Executes an action. An error describes a mismatch between the databases, or a failure of a
    /// replica.
    pub(super) fn take(&mut self, action: &Action) -> Result<(), String> {
        match action {
            Action::Write(transactions) => self.write(transactions),
            Action::RaiseEdition => self.raise_edition(),
            Action::Migrate => self.migrate(),
            Action::Query(query) => self.query(query),
            Action::Try(statements) => {
                self.replicas[1].query(&Statement::trial_of(statements)).map(drop)
            }
            Action::Commit => self.replicas[1].commit(),
            Action::Crash => {
                let restarted = self.replicas.remove(1).crash()?;
                self.replicas.insert(1, restarted);
                self.catch_up(1)
            }
            Action::Rebuild(source) => {
                let snapshot = self.replicas[*source].snapshot()?;
                self.replicas[2] = Replica::restore(&snapshot, Index(self.log.len() as u64))?;
                Ok(())
            }
            Action::Compare => self.compare(),
            Action::ConvertFiles => self.convert_files(),
        }
    }

    /// Adds to the coverage counter of `kind`. A kind that has never occurred gets no counter.
    fn count(&mut self, kind: &'static str, times: usize) {
        if times > 0 {
            *self.coverage.entry(kind).or_default() += times as u64;
        }
    }

    /// Has all replicas apply an entry, and returns its outcome.
    fn append(&mut self, entry: &[u8]) -> Result<Bytes, String> {
        // The leader's clock starts at an arbitrary date, and advances by 77 ms for each entry.
        let milliseconds = 1_800_000_000_000 + 77 * self.log.len() as u64;
        self.log.push(wire::timed(milliseconds, entry));
        let outcome = self.replicas[0].catch_up(&self.log)?.remove(0);
        self.outcomes.push(outcome.clone());
        self.catch_up(1)?;
        self.catch_up(2)?;
        Ok(outcome)
    }

    /// Has a replica apply the rest of the log, and checks that its outcomes are those of replica
    /// 0.
    fn catch_up(&mut self, number: usize) -> Result<(), String> {
        let outcomes = self.replicas[number].catch_up(&self.log)?;
        let expected = &self.outcomes[self.outcomes.len() - outcomes.len()..];
        match outcomes.iter().zip(expected).find(|(actual, reference)| actual != reference) {
            Some((actual, reference)) => Err(format!(
                "replica {number} replies {:.1000}, and replica 0 {:?}",
                format!("{:?}", results::<Reply>(actual)),
                results::<Reply>(reference)
            )),
            None => Ok(()),
        }
    }

    /// Logs one entry with these commands, and returns their replies. If the replies grow large,
    /// the state machine does not apply the remaining commands, so there may be fewer replies.
    fn propose(&mut self, commands: &[Vec<Statement>]) -> Result<Vec<Reply>, String> {
        let commands = commands.iter().map(encode).collect::<Result<Vec<_>, _>>()?;
        // The session's ID is 1, the index of the entry that opened it. Its requests need rising
        // serial numbers, which the length of the log provides.
        let serial = self.log.len() as u64;
        let entry =
            wire::request(/* session */ 1, serial, commands.iter().map(|it| Item::Value(it)));
        results(&self.append(&entry)?)
    }

    /// Sends transactions as a `Database` does. All are first proposed in one entry, under the
    /// limits of a small transaction. Each that exceeds those limits then gets a trial run, and an
    /// entry of its own.
    fn write(&mut self, transactions: &[Vec<Statement>]) -> Result<(), String> {
        let untried = Vec::from_iter(transactions.iter().map(|it| Statement::untried(it)));
        let mut large = Vec::new();
        for (statements, reply) in transactions.iter().zip(self.propose(&untried)?) {
            if reply.as_ref().is_err_and(SqlError::exceeds_budget) {
                large.push(statements);
            } else {
                self.check_reply(statements, reply)?;
            }
        }

        for statements in large {
            self.count("needed a trial", 1);
            self.take(&Action::Try(statements.clone()))?;
            let reply = self.propose(std::slice::from_ref(statements))?.remove(0);
            self.check_reply(statements, reply)?;
        }
        Ok(())
    }

    /// Returns whether this is one of jangada's documented refusals, which plain SQLite does not
    /// share.
    fn is_refusal(&self, error: &SqlError) -> bool {
        REFUSALS.iter().any(|it| error.message.contains(it))
            || error.code == ffi::SQLITE_TOOBIG
            || error.is_interrupt()
            || (self.is_first_edition && error.code == ffi::SQLITE_AUTH)
    }

    /// Runs a transaction on plain SQLite, and compares the result with the replicas' `reply`. If
    /// the replicas have refused the transaction, plain SQLite does not run it either.
    fn check_reply(&mut self, statements: &[Statement], mut reply: Reply) -> Result<(), String> {
        self.count("statements", statements.len());
        if reply.as_ref().is_err_and(|it| self.is_refusal(it)) {
            self.count("refused", 1);
            return Ok(());
        }

        let mut expected = self.plain.transaction(statements);
        for results in [&mut reply, &mut expected].into_iter().flatten() {
            for (rows, statement) in results.iter_mut().zip(statements) {
                // Normalize `changes`, the number of changed rows, where plain SQLite differs:
                //
                // - After a statement that is not DML, it keeps the previous count. Use 0.
                // - For a write to a view, it counts nothing. Use the number of returned rows.
                let is_dml =
                    ["INSERT", "REPLACE", "UPDATE", "DELETE"].contains(&&statement.text[..6]);
                rows.changes = if is_dml { rows.changes.max(rows.rows.len() as u64) } else { 0 };
            }
        }
        if reply != expected {
            return Err(format!("the reply is {:.1400}, not {expected:?}", format!("{reply:?}")));
        }

        // Record which features and events the transaction has covered.
        match reply {
            Ok(_) => {
                self.count("committed", 1);
                for kind in KINDS {
                    self.count(kind, statements.iter().filter(|it| it.text.contains(kind)).count());
                }
            }
            Err(error) => {
                self.count("failed", 1);
                self.count(
                    "violated a key",
                    usize::from(error.code == ffi::SQLITE_CONSTRAINT_FOREIGNKEY),
                );
            }
        }
        Ok(())
    }

    fn raise_edition(&mut self) -> Result<(), String> {
        self.is_first_edition = false;
        self.plain.sort_schema();
        self.append(&wire::raise_edition(2)).map(drop)
    }

    /// Runs the second migration, unless the run is in edition 1 or has migrated already. The
    /// replicas and plain SQLite must either both succeed or both fail.
    fn migrate(&mut self) -> Result<(), String> {
        if self.is_first_edition || self.coverage.contains_key("migrated") {
            return Ok(());
        }
        // Raising the version to 2 makes the replicas run the migration.
        let outcome = self.append(&wire::raise(2))?;
        match (wire::refusal_of(&outcome), self.plain.migrate(Harbor::MIGRATIONS[1], 2)) {
            (None, Ok(())) => self.count("migrated", 1),
            (Some(_), Err(_)) => {}
            (refusal, plain) => {
                return Err(format!("the migration gives {refusal:?}, not {plain:?}"));
            }
        }
        Ok(())
    }

    fn query(&mut self, query: &Statement) -> Result<(), String> {
        self.count("statements", 1);
        let answer = self.replicas[1].query(query)?;
        if answer.as_ref().is_err_and(|it| self.is_refusal(it)) {
            return Ok(());
        }
        let expected = self.plain.query(query);
        if answer != expected {
            return Err(format!("the answer is {:.1400}, not {expected:?}", format!("{answer:?}")));
        }
        Ok(())
    }

    /// Checks that every replica has the same dump as plain SQLite, and the same hash of its
    /// records as replica 0.
    fn compare(&mut self) -> Result<(), String> {
        let reference_hash = self.replicas[0].audit()?;
        for number in 0..self.replicas.len() {
            let hash = self.replicas[number].audit()?;
            self.compare_dump(&format!("replica {number}"), &self.replicas[number].file())?;
            if hash != reference_hash {
                let reference_records = self.replicas[0].contents();
                let records = self.replicas[number].contents();
                let difference = reference_records
                    .iter()
                    .zip(&records)
                    .find(|(expected, actual)| expected != actual);
                return Err(format!(
                    "the audit finds that replicas 0 and {number} differ: {difference:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that the database in `file` has the same contents as plain SQLite. `what` names that
    /// database in the error.
    fn compare_dump(&self, what: &str, file: &std::path::Path) -> Result<(), String> {
        let found = dump(file);
        let expected = dump(&self.plain.file());
        match found.keys().chain(expected.keys()).find(|it| found.get(*it) != expected.get(*it)) {
            Some(name) => Err(format!(
                "in {what}, {name} is {:.1400}, not {:?}",
                format!("{:?}", found.get(name)),
                expected.get(name)
            )),
            None => Ok(()),
        }
    }

    /// Exports a replica to a file, imports the file of plain SQLite, and checks the dumps of both
    /// results.
    fn convert_files(&mut self) -> Result<(), String> {
        let directory = tempfile::tempdir().unwrap();
        let exported = directory.path().join("exported.sqlite");
        let snapshot = self.replicas[2].snapshot()?.into_iter().map(Ok);
        file::write_parts::<Harbor>(snapshot, &exported).map_err(|it| it.to_string())?;
        self.compare_dump("the exported file", &exported)?;

        let mut frames = Vec::new();
        let read = file::read_file::<Harbor>(&self.plain.file(), |frame| {
            frames.push(Bytes::copy_from_slice(frame));
            true
        });
        match read {
            Ok(()) => {}
            // The import rightly refuses a database that fails SQLite's own checks.
            Err(_) if !self.plain.is_sound() => return Ok(()),
            Err(error) => return Err(format!("the import fails: {error}")),
        }
        // The frames form a backup. Without the first, which describes the backup, and the empty
        // last one, they are the chunks of a snapshot.
        let imported = Replica::restore(&frames[1..frames.len() - 1], Index(1))?;
        self.count("imported a file", 1);
        self.compare_dump("the imported file", &imported.file())
    }
}
