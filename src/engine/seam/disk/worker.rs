//! The worker owns an on-disk state machine, and makes all calls to it that may block. It does one
//! [`Job`] at a time and responds with [`Report`]s; the state machine actor decides which job comes
//! next.
//!
//! To *commit* means here to make the machine's state durable, which is unrelated to Raft's commit.
//! Each commit stores a *checkpoint*: the index of the last applied entry, and a hash of that entry
//! (its *fingerprint*). To *export* is to read the committed state as the chunks of a snapshot.

use std::time::Duration;

use actix::Message;
use bytes::Bytes;
use jangada_raft::{ChunkId, Entries, Entry, Index, Payload};
use tokio::time::Instant;

use super::{Checkpoint, DetachedQuery, ExportedChunks, OpenMachine, fingerprint};
use crate::messages::Inspection;

/// After this time, a job starts no further query, so that entries get their turn.
const QUERY_SLICE: Duration = Duration::from_millis(20);

/// A piece of work that the actor gives to its worker.
pub(crate) enum Job {
    /// Apply these entries, which follow the last applied one.
    Apply(Entries),
    /// Answer these queries in order, until the time slice ends.
    Query(Vec<Bytes>),
    /// Begin a long query, which another thread will complete.
    Detach(Bytes),
    /// Make the applied entries durable.
    Commit,
    /// Let the machine verify its state.
    CheckState,
    /// Commit, and begin a snapshot.
    Export,
    /// Produce the next chunk of that snapshot.
    NextChunk,
    /// Record that the state differs from that of the other servers.
    MarkDiverged,
    /// Drop the state, in order to import a snapshot.
    Clear,
    /// Import the next chunk of a snapshot.
    Import(Bytes),
    /// Commit what was imported, as the state after this entry.
    FinishImport(Index),
}

/// A message from a worker to its actor.
///
/// Each applied entry is reported at once, and not at the end of the job. A leader that reported
/// its progress later than its followers would seem slow, and would transfer leadership to one of
/// them.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum Report {
    /// The machine is at this checkpoint, and its state has this hash.
    Opened(Checkpoint, u64),
    /// The next entry was applied. `request` is the session and the serial number of the client
    /// request that it carried out, if any. `hash` is the hash of the state afterwards.
    Applied { answer: Bytes, request: Option<(u64, u64)>, hash: u64 },
    /// The answer to the next query.
    Answered(Bytes),
    /// The function that completes a long query on another thread.
    Detached(DetachedQuery),
    /// The answer to the long query with this number. Its own thread reports this.
    AnsweredLong(u64, Bytes),
    /// The applied entries were committed, if the machine allowed that.
    Committed,
    /// The snapshot has begun.
    Exporting,
    /// The snapshot cannot be completed. The state is intact.
    ExportFailed(String),
    /// The next chunk of the snapshot; `None` after the last.
    Chunk(Option<(ChunkId, Bytes)>),
    /// The next chunk is not ready.
    NoChunkYet,
    /// The import is complete. The fields are the last entry that the imported state includes, and
    /// the hash of that state.
    Imported(Index, u64),
    /// The job is done.
    Idle,
    /// The machine has failed for this reason, and was closed without a commit.
    Failed(String),
    /// The machine has panicked on its thread, with this message.
    Panicked(String),
}

/// An open state machine, with its progress and any snapshot that it is exporting.
pub(crate) struct Worker {
    /// The remaining chunks of the snapshot that is being exported. This field is declared first,
    /// because the iterator reads from `machine` and must be dropped before it.
    export: Option<ExportedChunks>,
    machine: Box<dyn OpenMachine>,
    applied: Index,
    /// The last applied entry, whose fingerprint goes into the next checkpoint; `None` if the
    /// machine has already made that entry durable.
    uncommitted: Option<Entry>,
}

impl Worker {
    /// Wraps a machine that was just opened, and reports its checkpoint through `report`.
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
                    let is_listening = report(self.apply(entry)?);
                    if !is_listening {
                        break;
                    }
                }
            }
            Job::Query(queries) => {
                let began = Instant::now();
                for query in queries {
                    let answer = self.machine.query(&query)?;
                    let is_listening = report(Report::Answered(answer));
                    if !is_listening || began.elapsed() >= QUERY_SLICE {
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
                match self.machine.export() {
                    Ok(chunks) => {
                        self.export = Some(chunks);
                        report(Report::Exporting);
                    }
                    Err(reason) => {
                        report(Report::ExportFailed(reason));
                    }
                }
            }
            Job::NextChunk => {
                report(self.export_next_chunk());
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

    /// Reads the next chunk of the running export, and returns the report for the actor.
    fn export_next_chunk(&mut self) -> Report {
        let chunk = self.export.as_mut().and_then(Iterator::next).transpose();
        // The export ends after its last chunk, or after an error.
        if !matches!(chunk, Ok(Some(_))) {
            self.export = None;
        }

        match chunk {
            Ok(Some(bytes)) if bytes.is_empty() => Report::NoChunkYet,
            Ok(Some(bytes)) => {
                let id = ChunkId(blake3::hash(&bytes).into());
                Report::Chunk(Some((id, bytes)))
            }
            Ok(None) => Report::Chunk(None),
            Err(reason) => Report::ExportFailed(reason),
        }
    }

    /// Applies the next entry of the log, and returns the report for the actor.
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

    /// Commits the applied entries, if there are new ones and the machine allows it.
    fn commit(&mut self) -> Result<(), String> {
        if !self.machine.may_commit() {
            return Ok(());
        }
        let Some(last) = self.uncommitted.take() else { return Ok(()) };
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

    /// Answers a query directly, outside of any job. Returns the last applied index and the answer.
    /// If the machine fails, the answer is empty, and reporting the failure is left to the next
    /// job.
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
