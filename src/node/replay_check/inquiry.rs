//! Before a node serves clients, it verifies that replaying its log reproduces the acknowledged
//! results. An [`Inquiry`] collects the state hashes of other nodes for this check, and decides
//! when it has enough of them. It uses neither a clock nor the disk.
//!
//! A node's *journal* holds *marks*: the hashes of its state after each command. A leader replies
//! before its followers apply a command, so other nodes may have acknowledged commands beyond the
//! end of this node's journal. A new binary therefore applies no such command until it has
//! *evidence*: the marks of other nodes, with which it can compare its results. The [parent
//! module](super) lists the kinds of evidence.
//!
//! Two threads share the inquiry:
//!
//! 1. The server's thread passes in the responses of other nodes (`on_answer`, `on_old_hash`) and
//!    the state of the cluster (`consider`), until the evidence is complete.
//! 2. The state machine's thread fetches the evidence (`take`). When it has all of it, it calls
//!    `release`, which allows the rest of the log to be applied.
//!
//! A *program* is a binary together with its type of state machine. A node is *proven* once it has
//! verified its own replay.
//!
//! A node normally sends its marks in a `StateReport`. Nodes of release 0.1.0, called *old* here,
//! keep no journal and send no report. But like all servers, they routinely send a hash of their
//! state to detect divergence, and that hash can serve as evidence instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, ServerId};

use super::journal::Mark;
use super::state_report::{Answer, StateReport};

/// What a node knows while it verifies its replay.
#[derive(Default)]
pub(super) struct Inquiry {
    /// This node's own report, built from its data directory. It is `None` until the directory has
    /// been read.
    pub(super) own: Option<StateReport>,
    /// Whether the node runs the same program as before, and has replayed nothing yet.
    pub(super) is_state_as_stored: bool,
    /// Whether the node has had no leader for so long that the replay is unlikely to start soon.
    is_leaderless: bool,
    /// Whether this node's journal, or the report of any other node, contains a mark.
    has_marks: bool,
    /// Whether no more evidence is needed.
    has_enough: bool,
    /// Whether the state machine has taken all the evidence that it needs. Only then may it apply
    /// commands beyond the end of this node's journal.
    is_released: bool,
    /// Evidence that the machine's thread has not taken yet.
    unread: Vec<(ServerId, Evidence)>,
    /// The nodes that have sent a state report.
    answered: BTreeSet<ServerId>,
    /// The responding nodes that run release 0.1.0 (2026-12-26), which keeps no journal. Each maps
    /// to a log index that covers every write that was acknowledged before the node's response.
    old_release_nodes: BTreeMap<ServerId, Index>,
    /// The voters that have not answered.
    awaited: Vec<ServerId>,
    /// The index up to which the log must be replayed before the node serves. For a new program, it
    /// is the end of the log at the start. For an unchanged program, it is 0.
    ///
    /// This keeps a rollback possible. When a node begins to serve, it records its program in the
    /// data directory, and that record can lock out the previous program. So a new program must
    /// first show that it can read the snapshot and every entry. Otherwise it could fail on one of
    /// them after it has locked out the program that can read them.
    required_replay_end: Option<Index>,
    /// The end of the log, if the node has applied all of it as the leader.
    pub(super) end_of_log: Option<Index>,
}

/// Another node's hashes, which this node's replay must reproduce.
pub(super) enum Evidence {
    /// The report of a node that keeps a journal.
    StateReport(Box<StateReport>),
    /// A hash from a node of release 0.1.0, which keeps no journal.
    Hash(Mark),
}

/// What the node's server knows of its cluster.
pub(super) struct View {
    /// The ID of this node.
    pub(super) own: ServerId,
    pub(super) voters: Vec<ServerId>,
    pub(super) leader: Option<ServerId>,
    /// The end of the server's log.
    pub(super) last: Index,
    /// The end of the server's log, but only if the server leads and its state machine has applied
    /// the whole log.
    pub(super) applied_all: Option<Index>,
    /// Whether the running voters have had time to respond since this server became the leader.
    pub(super) has_waited: bool,
    /// Whether the server has known no leader for longer than an election takes.
    pub(super) is_leaderless: bool,
}

impl Inquiry {
    /// Starts the inquiry with the report from this node's data directory. If the binary has not
    /// changed, the node's own journal is all the evidence that it needs.
    pub(super) fn begin(&mut self, own: StateReport, is_same_program: bool) {
        self.has_enough = is_same_program;
        self.is_released = is_same_program;
        self.has_marks = !own.marks.is_empty();
        self.own = Some(own);
        self.is_state_as_stored = is_same_program;
        self.required_replay_end = is_same_program.then_some(Index(0));
    }

    /// Returns the index of the last command in the journal, or 0.
    pub(super) fn journal_end(&self) -> Index {
        let marks = self.own.iter().flat_map(|own| &own.marks);
        Index(marks.map(|mark| mark.index).max().unwrap_or(0))
    }

    /// Returns the last entry that the state machine may apply for now.
    pub(super) fn applies_up_to(&self) -> Index {
        if self.is_released { Index(u64::MAX) } else { self.journal_end() }
    }

    /// Returns whether stale queries may be answered before the replay is verified.
    ///
    /// Without a leader, a node does not learn which entries are committed, so it cannot replay its
    /// log. But if the same binary has stored the state, that state needs no verification, and is
    /// enough for a stale query.
    pub(super) fn admits_stale_reads(&self) -> bool {
        self.is_state_as_stored && self.is_leaderless
    }

    pub(super) fn needs_evidence(&self) -> bool {
        !self.has_enough
    }

    /// Records another node's response. One report from a proven node is enough evidence.
    pub(super) fn on_answer(&mut self, from: ServerId, answer: Answer) {
        if self.has_enough {
            return;
        }
        match answer {
            Answer::Old(index) => {
                self.old_release_nodes.entry(from).or_insert(index);
            }
            Answer::StateReport(report) => {
                self.has_enough = report.is_proven;
                self.has_marks |= !report.marks.is_empty();
                self.old_release_nodes.remove(&from);

                // Nodes are asked repeatedly. Keep only a node's first report, and a proven one.
                let is_first_report = self.answered.insert(from);
                if is_first_report || report.is_proven {
                    self.unread.push((from, Evidence::StateReport(report)));
                }
            }
        }
    }

    /// Records `running`, the hash of the state after entry `index` that a node has sent for the
    /// routine comparison of states. A node of release 0.1.0 sends no state report, so this hash
    /// takes the report's place, if it covers all writes that clients have seen succeed. Hashes
    /// from other nodes are ignored.
    pub(super) fn on_old_hash(&mut self, from: ServerId, index: Index, running: u64) {
        let Some(&acknowledged) = self.old_release_nodes.get(&from) else { return };
        let covers_all_writes = index >= self.journal_end().max(acknowledged);
        if covers_all_writes && !self.has_enough {
            self.has_enough = true;
            self.unread.push((from, Evidence::Hash(Mark { index: index.0, running, whole: None })));
        }
    }

    /// Updates the inquiry with the server's current `view` of the cluster. Decides whether the
    /// evidence is complete, or the node must wait for the voters that have not responded.
    pub(super) fn consider(&mut self, view: &View) {
        let Some(own) = &self.own else { return };
        let leads = view.leader == Some(view.own);

        // Find the voters that have not responded. A node of release 0.1.0 responds only if it has
        // a leader, and its response has no marks. So the evidence must come from that leader:
        //
        // - If the leader keeps a journal, the old node counts as having responded.
        // - If the leader runs 0.1.0 too, keep waiting for the leader's hash (see `on_old_hash`).
        let leader_has_journal =
            view.leader.is_some_and(|id| id == view.own || self.answered.contains(&id));
        let has_responded = |id: &ServerId| {
            *id == view.own
                || self.answered.contains(id)
                || (leader_has_journal && self.old_release_nodes.contains_key(id))
        };
        self.awaited = view.voters.iter().copied().filter(|id| !has_responded(id)).collect();

        // Remember the end of the log from the first call, and lower it if the log is truncated.
        let required_end = self.required_replay_end.unwrap_or(view.last);
        self.required_replay_end = Some(required_end.min(view.last));
        self.end_of_log = self.end_of_log.or(view.applied_all);
        self.is_leaderless = view.is_leaderless;

        // The evidence is complete in any of three cases.
        //
        // 1. All voters have responded. If no journal has a mark, there is nothing to compare with,
        //    and the nodes may begin from different snapshots. Then only the leader continues, and
        //    the others wait for its report as a proven node.
        let have_all_responded = self.awaited.is_empty() && !view.voters.is_empty();
        let has_all_reports = have_all_responded && (self.has_marks || leads);

        // 2. This node leads and has applied its whole log, so no command lies beyond its journal.
        let has_applied_whole_log = view.applied_all.is_some();

        // 3. This node leads, has no journal, and has waited long enough for the other voters.
        //    Every program that keeps a journal also records the types of its data when it begins
        //    to serve. So if `own.types` is `None`, no such program has served here.
        let has_waited_without_journal = leads && view.has_waited && own.types.is_none();

        self.has_enough |= has_all_reports || has_applied_whole_log || has_waited_without_journal;
    }

    /// Returns the evidence that has arrived since the last call, and whether the evidence is
    /// complete.
    pub(super) fn take(&mut self) -> (Vec<(ServerId, Evidence)>, bool) {
        (std::mem::take(&mut self.unread), self.has_enough)
    }

    /// Returns whether the replay has reached the end of the log that this binary found at its
    /// start.
    pub(super) fn has_replayed(&self, applied: u64) -> bool {
        self.required_replay_end.is_some_and(|end| applied >= end.0)
    }

    /// Lets the state machine apply commands beyond the journal. Call this once `take` has returned
    /// all the evidence.
    pub(super) fn release(&mut self) {
        self.is_released = true;
    }

    /// Explains to an operator what the node is waiting for. `folder` is the directory of its
    /// journal.
    pub(super) fn reason(&self, folder: &Path) -> String {
        // The data directory records types only once a program has served from it.
        let has_previous_program = self.own.as_ref().is_some_and(|own| own.types.is_some());
        if self.has_enough || self.awaited.is_empty() {
            return "the node is still verifying that replaying its log gives the results that \
                 clients saw"
                .to_owned();
        }
        let awaited = ServerId::comma_separated(&self.awaited);
        if has_previous_program {
            format!(
                "this node runs a new binary, and waits to hear from {awaited} what was \
                 acknowledged after entry {}. Start those nodes, or roll this node back to the \
                 previous binary. If they are permanently lost, remove {} to continue without \
                 this check",
                self.journal_end(),
                folder.display()
            )
        } else {
            format!(
                "the node is waiting for a leader or for {awaited}, to verify its state against \
                 theirs"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replay_check::program::Types;
    use crate::tests::Bank;

    const S: [ServerId; 4] = [ServerId(0), ServerId(1), ServerId(2), ServerId(3)];

    fn report(index: u64, is_proven: bool) -> StateReport {
        let types = Some(Types::of::<Bank>(1, Vec::new(), None));
        let marks = vec![Mark { index, running: 0, whole: None }];
        let (fingerprint, skips, scan) = Default::default();
        StateReport {
            version: 1,
            in_force: 1,
            is_proven,
            fingerprint,
            predecessor: None,
            migrations: Vec::new(),
            editions: Default::default(),
            marks,
            types,
            skips,
            scan,
        }
    }

    /// Returns the inquiry of S1, whose journal ends at entry 9.
    fn of_new_program() -> Inquiry {
        let mut inquiry = Inquiry::default();
        inquiry.begin(report(9, false), false);
        inquiry
    }

    fn is_complete(inquiry: &mut Inquiry, leader: usize) -> bool {
        let voters = S[1..].to_vec();
        let leader = Some(S[leader]);
        inquiry.consider(&View {
            own: S[1],
            voters,
            leader,
            last: Index(10),
            applied_all: None,
            has_waited: true,
            is_leaderless: false,
        });
        !inquiry.needs_evidence()
    }

    #[test]
    fn a_majority_of_new_programs_waits_for_the_last_voter() {
        let mut inquiry = of_new_program();
        inquiry.on_answer(S[2], Answer::StateReport(report(9, false).into()));
        assert!(!is_complete(&mut inquiry, 1));
        assert!(
            inquiry.reason(Path::new("")).contains("from S3 what was acknowledged after entry 9")
        );
        inquiry.on_answer(S[3], Answer::StateReport(report(10, false).into()));
        assert!(is_complete(&mut inquiry, 1));
        assert_eq!((inquiry.take().0.len(), inquiry.applies_up_to()), (2, Index(9)));
    }

    #[test]
    fn without_any_hash_a_follower_waits_for_a_node_that_serves() {
        let mut inquiry = Inquiry::default();
        let empty = StateReport { marks: Vec::new(), ..report(0, false) };
        inquiry.begin(empty.clone(), false);
        for id in &S[2..] {
            inquiry.on_answer(*id, Answer::StateReport(empty.clone().into()));
        }
        assert!(!is_complete(&mut inquiry, 2));
        assert!(is_complete(&mut inquiry, 1));
    }

    #[test]
    fn the_same_program_answers_no_stale_query_while_it_can_replay() {
        let mut inquiry = Inquiry::default();
        inquiry.begin(report(9, false), true);
        assert!(is_complete(&mut inquiry, 2) && !inquiry.admits_stale_reads());
    }

    #[test]
    fn one_proven_node_is_enough() {
        let mut inquiry = of_new_program();
        inquiry.on_answer(S[2], Answer::StateReport(report(9, false).into()));
        inquiry.on_answer(S[2], Answer::StateReport(report(12, true).into()));
        assert!(is_complete(&mut inquiry, 2));
        assert_eq!(inquiry.take().0.len(), 2);
    }

    #[test]
    fn an_old_leader_is_evidence_by_a_hash_that_covers_what_it_had_applied() {
        let mut inquiry = of_new_program();
        inquiry.on_old_hash(S[2], Index(12), 7);
        inquiry.on_answer(S[2], Answer::Old(Index(12)));
        inquiry.on_answer(S[3], Answer::Old(Index(12)));
        inquiry.on_old_hash(S[2], Index(11), 7);
        assert!(!is_complete(&mut inquiry, 2));
        inquiry.on_old_hash(S[2], Index(13), 7);
        assert!(is_complete(&mut inquiry, 2));
    }

    #[test]
    fn a_leader_without_a_journal_does_not_wait_for_the_dead() {
        let mut inquiry = Inquiry::default();
        inquiry.begin(StateReport { types: None, marks: Vec::new(), ..report(0, false) }, false);
        assert!(!is_complete(&mut inquiry, 2));
        assert!(is_complete(&mut inquiry, 1));
    }
}
