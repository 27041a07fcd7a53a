//! The worker owns an on-disk state machine, and makes all calls to it that may block. It does one
//! [`Job`] at a time and responds with [`Report`]s; the state machine actor decides which job comes
//! next.

use std::time::Duration;

use actix::Message;
use bytes::Bytes;
use jangada_raft::{ChunkId, Entries, Entry, Index, Payload};
use tokio::time::Instant;

use super::{Checkpoint, DetachedQuery, ExportedChunks, OpenMachine, fingerprint};
use crate::messages::Inspection;

/// After this time, a job starts no further query, so that entries get their turn.
const QUERY_SLICE: Duration = Duration::from_millis(20);

/// What the actor has its worker do.
pub(crate) enum Job {
    /// Apply the entries that follow the last one.
    Apply(Entries),
    /// Answer some of these queries, beginning with the first.
    Query(Vec<Bytes>),
    /// Begin a long query.
    Detach(Bytes),
    Commit,
    CheckState,
    /// Commit, and begin a snapshot.
    Export,
    NextChunk,
    MarkDiverged,
    /// Drop the state, for an import.
    Clear,
    Import(Bytes),
    /// Commit what was imported, as the state after this entry.
    FinishImport(Index),
}

/// What a worker tells its actor. Each entry is reported at once: a leader whose progress showed
/// later than that of its followers would hand over to one of them.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum Report {
    /// The machine is at this checkpoint, and its state has this hash.
    Opened(Checkpoint, u64),
    /// The next entry was applied.
    Applied {
        answer: Bytes,
        request: Option<(u64, u64)>,
        hash: u64,
    },
    /// The answer to the next query.
    Answered(Bytes),
    /// The rest of the long query.
    Detached(DetachedQuery),
    /// The answer to the long query with this number. Its own thread reports this.
    AnsweredLong(u64, Bytes),
    Committed,
    Exporting,
    /// The snapshot cannot be completed. The state is intact.
    ExportFailed(String),
    /// The next chunk of the snapshot; `None` after the last.
    Chunk(Option<(ChunkId, Bytes)>),
    /// The next chunk is not ready.
    NoChunkYet,
    /// The machine has the state after this entry, which has this hash.
    Imported(Index, u64),
    /// The job is done.
    Idle,
    /// The machine has failed for this reason, and was closed without a commit.
    Failed(String),
    /// It has panicked on its thread, with this message.
    Panicked(String),
}

/// A machine, and what is being done with it.
pub(crate) struct Worker {
    /// Declared first, because it reads from the machine and must be dropped before it.
    export: Option<ExportedChunks>,
    machine: Box<dyn OpenMachine>,
    applied: Index,
    /// The last entry that was applied, unless it is committed.
    uncommitted: Option<Entry>,
}

impl Worker {
    pub(super) fn new(
        machine: Box<dyn OpenMachine>,
        report: &mut dyn FnMut(Report) -> bool,
    ) -> Self {
        let checkpoint = machine.checkpoint();
        report(Report::Opened(checkpoint, machine.state_hash()));
        report(Report::Idle);
        Self { export: None, machine, applied: checkpoint.index, uncommitted: None }
    }

    /// Runs a job, and stops early if `report` returns false because nobody listens any more. An
    /// error or a panic drops the worker, so that nothing can commit a half-applied entry.
    pub(super) fn run(
        mut self,
        job: Job,
        report: &mut dyn FnMut(Report) -> bool,
    ) -> Result<Self, String> {
        match job {
            Job::Apply(entries) => {
                for entry in entries.iter() {
                    if !report(self.apply(entry)?) {
                        break;
                    }
                }
            }
            Job::Query(queries) => {
                let began = Instant::now();
                for query in queries {
                    let answer = self.machine.query(&query)?;
                    if !report(Report::Answered(answer)) || began.elapsed() >= QUERY_SLICE {
                        break;
                    }
                }
            }
            Job::Detach(query) => {
                self.commit()?;
                report(Report::Detached(self.machine.detach_query(&query)?));
            }
            Job::MarkDiverged => self.machine.mark_diverged(),
            Job::Commit => {
                self.commit()?;
                report(Report::Committed);
            }
            Job::CheckState => self.machine.check_state(self.applied)?,
            Job::Export => {
                self.export = None;
                self.commit()?;
                report(Report::Committed);
                let export = self.machine.export().map(|chunks| self.export = Some(chunks));
                report(export.map_or_else(Report::ExportFailed, |()| Report::Exporting));
            }
            Job::NextChunk => {
                let chunk = self.export.as_mut().and_then(Iterator::next).transpose();
                if !matches!(chunk, Ok(Some(_))) {
                    self.export = None;
                }
                report(match chunk {
                    Ok(Some(it)) if it.is_empty() => Report::NoChunkYet,
                    Ok(it) => Report::Chunk(it.map(|it| (ChunkId(blake3::hash(&it).into()), it))),
                    Err(reason) => Report::ExportFailed(reason),
                });
            }
            Job::Clear => {
                self.export = None;
                self.applied = Index(0);
                self.uncommitted = None;
                self.machine = self.machine.clear()?;
            }
            Job::Import(chunk) => self.machine.import(&chunk)?,
            Job::FinishImport(index) => {
                self.machine.commit(Checkpoint { index, fingerprint: None })?;
                self.applied = index;
                report(Report::Imported(index, self.machine.state_hash()));
            }
        }

        report(Report::Idle);
        Ok(self)
    }

    fn apply(&mut self, entry: &Entry) -> Result<Report, String> {
        let index = self.applied.next();
        let (answer, request) = match &entry.payload {
            Payload::Command(command) => {
                (self.machine.apply(index, command)?, self.machine.last_executed())
            }
            Payload::NoOp | Payload::Configuration(_) => (Bytes::new(), None),
        };
        self.applied = index;
        self.uncommitted = Some(entry.clone());
        Ok(Report::Applied { answer, request, hash: self.machine.state_hash() })
    }

    fn commit(&mut self) -> Result<(), String> {
        let may_commit = self.machine.may_commit();
        let Some(last) = self.uncommitted.take_if(|_| may_commit) else { return Ok(()) };
        let fingerprint = Some(fingerprint(&last));
        self.machine.commit(Checkpoint { index: self.applied, fingerprint })
    }

    /// Closes the machine after a last commit, so that the next start has nothing to apply again.
    pub(super) fn close(mut self) {
        if let Err(reason) = self.commit() {
            // No finding: the server is stopping, and applies the entries again when it starts.
            log::warn!("the last commit of the state machine has failed: {reason}");
        }
        self.machine.close();
    }

    pub(crate) fn inspect(&self) -> Inspection {
        Inspection { applied: self.applied, digest: self.machine.digest() }
    }

    /// Answers a query out of turn. An error is left for the next job to find.
    pub(crate) fn peek(&self, query: &Bytes) -> (Index, Bytes) {
        (self.applied, self.machine.query(query).unwrap_or_default())
    }

    /// Reads the whole state, and returns its digest; `None` unless all of it is committed.
    pub(crate) fn export_digest(&self) -> Option<[u8; 32]> {
        if self.uncommitted.is_some() || self.applied == Index(0) {
            return None;
        }
        let mut hasher = blake3::Hasher::new();
        for chunk in self.machine.compared_export().ok()? {
            hasher.update(&chunk.ok()?);
        }
        Some(hasher.finalize().into())
    }
}
