//! A third-party Raft core exposes only its state. This module compares consecutive states, and
//! reports the differences to the sandbox's invariant monitor (as `Fact`s) and to the trace.
//! jangada's own servers derive the same reports from the effects of their core.

use jangada_invariants::internal::{DiskState, EntryDigest, Fact};
use jangada_raft::{
    Configuration, Entry, Index, Position, RoleChangeReason, RoleKind, ServerId, Status, Term, Time,
};
use jangada_storage::Storage;

use super::{StudentInput, StudentState};
use crate::TraceKind;
use crate::messages::Observation;
use crate::observe::event::EventKind;
use crate::observe::record::{Recorder, RecorderExt};

/// Remembers the last state of one student server, and reports what each step has changed.
pub(super) struct Reporter {
    server: ServerId,
    members: Configuration,
    /// Holds a copy of the vote and the log for the supervisor to display. The core never reads it.
    storage: Box<dyn Storage>,
    recorder: Recorder,
    state: StudentState,
    /// A digest of each entry in the core's log, starting at index 1.
    log: Vec<EntryDigest>,
    /// The ID of the latest write to `storage` that was reported to the monitor.
    last_write: u64,
}

impl Reporter {
    pub(super) fn new(
        server: ServerId,
        members: Configuration,
        storage: Box<dyn Storage>,
        recorder: Recorder,
    ) -> Self {
        let state = StudentState {
            role: RoleKind::Follower,
            term: Term(0),
            voted_for: None,
            commit_index: Index(0),
            applied: Index(0),
            snapshot: Index(0),
            leader: None,
            peers: Vec::new(),
        };
        Self { server, members, storage, recorder, state, log: Vec::new(), last_write: 0 }
    }

    /// Reports the state after a step. `log` is `None` if the log has not changed.
    ///
    /// Raft requires a server to make its state durable before it sends a message. So if the step
    /// `sends_messages`, the state is reported as durable. At the server's next start, the monitor
    /// can then detect whether the core has lost any of it.
    pub(super) fn update(
        &mut self,
        input: StudentInput<'_>,
        state: StudentState,
        log: Option<Vec<Entry>>,
        sends_messages: bool,
    ) {
        let old = std::mem::replace(&mut self.state, state);
        if let StudentInput::Start = input {
            self.start(log.unwrap_or_default());
        } else {
            self.report_vote_and_role(&old, input);
            if let Some(log) = log {
                self.replace_log(log);
            }
        }
        self.storage.sync(self.recorder.clock().now());

        let server = self.server;
        let index = self.state.commit_index;
        if sends_messages {
            self.recorder.report(&Fact::Durable { server, write: self.last_write });
        }
        if index != old.commit_index {
            self.recorder.report(&Fact::Committed { server, index });
            self.recorder.trace(|| TraceKind::Committed { server, index });
        }

        // Report the entries that this step has applied. The core exposes no client response or
        // session, so `answer` and `request` stay empty.
        let applied = (1..=self.state.applied.0).map(Index).zip(&self.log);
        for (index, &entry) in applied.skip(old.applied.0 as usize) {
            self.recorder.report(&Fact::Applied {
                server,
                index,
                entry,
                answer: &[],
                request: None,
            });
        }
    }

    /// Reports the persistent state with which the server has started.
    fn start(&mut self, log: Vec<Entry>) {
        let StudentState { term, voted_for, .. } = self.state;
        self.log = log.iter().map(EntryDigest::of).collect();
        self.storage.save_vote(term, voted_for);
        self.storage.append(Index(1), log.into());
        // The log includes the entries that the core's snapshot has replaced, so the monitor is
        // told of a complete log and no snapshot.
        let disk = DiskState {
            term,
            voted_for,
            snapshot: Index(0),
            configuration: (Index(0), &self.members),
            base: Position::default(),
            log: &self.log,
            recovering: false,
        };
        self.recorder.report(&Fact::Started { server: self.server, disk });
    }

    fn report_vote_and_role(&mut self, old: &StudentState, input: StudentInput<'_>) {
        let server = self.server;
        let &StudentState { role, term, voted_for, leader, .. } = &self.state;
        if (term, voted_for) != (old.term, old.voted_for) {
            self.last_write = self.storage.save_vote(term, voted_for).0;
            self.recorder.report(&Fact::WroteVote {
                server,
                write: self.last_write,
                term,
                voted_for,
            });
        }
        if (role, term, leader) != (old.role, old.term, old.leader) {
            // The core gives no reason for the change, so infer the most likely one.
            let why = match (role, leader, input) {
                (RoleKind::Leader, ..) => RoleChangeReason::VotesWon,
                (_, Some(_), _) => RoleChangeReason::HeardLeader,
                (.., StudentInput::Message(from, _)) => RoleChangeReason::HigherTerm(from),
                _ => RoleChangeReason::ElectionTimeout,
            };
            self.recorder.report(&Fact::Became { server, role, term });
            self.recorder.record(EventKind::Became { server, role, term, leader, why });
        }
    }

    /// Reports a changed log as one write, which starts at the first entry that differs.
    fn replace_log(&mut self, mut log: Vec<Entry>) {
        let digests: Vec<_> = log.iter().map(EntryDigest::of).collect();
        if digests == self.log {
            return;
        }

        let kept = self.log.iter().zip(&digests).take_while(|(old, new)| old == new).count();
        let server = self.server;
        let first = Index(kept as u64 + 1);
        let write = self.storage.append(first, log.split_off(kept).into()).0;
        self.recorder.report(&Fact::WroteEntries {
            server,
            write,
            first,
            entries: &digests[kept..],
        });
        self.log = digests;
        self.last_write = write;
    }

    /// Returns how many entries the server has applied since its snapshot.
    pub(super) fn applied_since_snapshot(&self) -> u64 {
        self.state.applied.0.saturating_sub(self.state.snapshot.0)
    }

    /// Returns the server's status in the form that jangada's own servers report. `deadline` is
    /// when the server's timer fires next.
    pub(super) fn observe(&self, deadline: Time) -> Observation {
        let StudentState { role, term, voted_for, commit_index, applied, leader, .. } = self.state;
        let last = Index(self.log.len() as u64);
        let raft = Status {
            id: self.server,
            role,
            term,
            voted_for,
            leader,
            last_log: Position::new(self.log.last().map_or(Term(0), |it| it.term), last),
            log_base: self.state.snapshot,
            snapshot: self.state.snapshot,
            configuration: self.members.clone(),
            configured_at: Index(0),
            recovering: false,
            hands_over_to: None,
            no_commit_before: None,
            durable_index: last,
            commit_index,
            deadline,
            peers: self.state.peers.clone(),
        };
        Observation { raft, applied, catching_up: false }
    }
}
