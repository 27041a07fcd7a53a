//! A [`Node`] holds the whole state of one Raft server, and [`Node::step`] passes each input to the
//! module that handles it. Before a message reaches its handler, this module applies the *term
//! rule* (section 5.1): a server adopts any higher term as a follower, and rejects any lower term.
//!
//! The *driver* is the code that owns a node. It feeds the node with inputs, and executes the
//! effects that the node returns. *Leader stickiness* is the rule that a server which has heard
//! from a leader *promises* to elect no other leader for the minimum election timeout.
//!
//! "Section" and "figure" refer to the Raft paper, and "TRAPS 21" to
//! an entry of `docs/traps.md`. Code under `is_on(Bug::..)` is a deliberate bug, which tests enable
//! to show that they detect it.

pub(crate) mod bootstrap;
pub(crate) mod busy_links;
mod election;
mod failover;
mod handover;
pub(crate) mod inspect;
mod install;
pub(crate) mod manual_control;
pub(crate) mod membership;
pub(crate) mod progress;
mod promise;
mod read;
mod rejoin;
mod replication;
pub(crate) mod role;
mod rollback;
mod timers;
mod transitions;

use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};

use super::log::Log;
use super::{
    AppendEntries, AppendOutcome, Effect, EntryMeta, Index, Input, InstallSnapshot, Message,
    Options, PersistentState, Position, ReadIndexReply, Refusal, RequestVoteReply,
    RoleChangeReason, Round, ServerId, SnapshotMeta, Term, Ticket, Time, VoteRefusal,
};
use promise::Promise;
use rejoin::Recovery;
use role::{Follower, Leader, Role};
use timers::random_election_timeout;

/// One Raft server as a plain value: no clock, no disk, no network, no randomness of its own.
/// [`step`](Node::step) is the only way to advance it; what it needs done comes out as [`Effect`]s.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Node {
    pub(super) id: ServerId,
    pub(super) options: Options,
    /// Persistent (figure 2): the latest term this server has seen. Never decreases.
    pub(super) current_term: Term,
    /// Persistent: the candidate that got its vote in `current_term`.
    pub(super) voted_for: Option<ServerId>,
    /// Persistent: terms, sizes and configurations of the log; the driver has the entries.
    pub(super) log: Log,
    /// Persistent: what the snapshot on this server's disk covers.
    pub(super) snapshot: SnapshotMeta,
    /// Persistent: set while the server does not know what it voted for or acknowledged before its
    /// disk was formatted.
    pub(super) recovery: Option<Recovery>,
    /// All entries up to this index are on this server's disk.
    pub(super) durable_index: Index,
    /// The term in which this server last truncated its log. A disk write that was requested in an
    /// earlier term may contain entries that have been replaced since, so its completion is
    /// ignored.
    pub(super) truncated_in: Term,
    /// Volatile: all entries up to this index are committed. Starts at the end of the snapshot,
    /// never decreases.
    pub(super) commit_index: Index,
    /// Volatile: the last index that the state machine has applied.
    pub(super) applied: Index,
    /// What remains of an earlier promise to elect no other leader (`promise.rs`). The promise was
    /// made to a leader that this server no longer follows, or before a restart or a change of the
    /// timings. The promise to the current leader is derived from `role` instead.
    pub(super) promise: Promise,
    /// Until this time, a failed election is retried quickly (*fast failover*). It is set when this
    /// server finds that the leader's process has exited. Other voters may refuse their votes
    /// because they have not noticed the exit yet, but they soon will.
    pub(super) fast_failover_until: Time,
    /// The latest time that the server's clock has shown. A step with an earlier time means that
    /// the clock went backwards.
    pub(super) latest_time: Time,
    pub(super) role: Role,
    /// Whether the driver suppresses timeouts while data is still arriving over a slow link
    /// (`busy_links.rs`). This is a property of the driver, so it is not serialized with the state.
    #[serde(skip)]
    pub(super) links_watched: bool,
}

/// A source of random numbers, passed to every step; election timeouts are generated from it. It
/// must differ between servers, or they keep timing out together.
pub trait RandomSource {
    /// Returns a uniformly distributed number.
    fn next_u64(&mut self) -> u64;
}

impl<F: FnMut() -> u64> RandomSource for F {
    fn next_u64(&mut self) -> u64 {
        self()
    }
}

/// What the handlers of one step share.
pub(super) struct Context<'a> {
    pub(super) now: Time,
    pub(super) rng: &'a mut dyn RandomSource,
    pub(super) effects: &'a mut Vec<Effect>,
}

impl Context<'_> {
    pub(super) fn send(&mut self, to: ServerId, message: impl Into<Message>) {
        self.effects.push(Effect::Send { to, message: message.into() });
    }
}

impl Node {
    /// Creates a follower from what its disk has preserved, at the first start and at every
    /// restart. Its election timer runs from `now`.
    pub fn new(
        id: ServerId,
        options: Options,
        mut persistent: PersistentState,
        now: Time,
        rng: &mut dyn RandomSource,
    ) -> Self {
        if is_on(Bug::LearnersVoteAfterRestart) {
            persistent.make_learners_voters();
        }
        let mut log = Log::new(persistent.base, &persistent.snapshot);
        log.append(&persistent.log);
        let durable_index = log.last().index;

        // The term is saved separately from the log, so after a crash the log may have entries of a
        // later term. Adopt that term. The saved vote belongs to the earlier term, and is dropped.
        let last_log_term = log.last().term;
        let (mut current_term, mut voted_for) = if last_log_term > persistent.current_term {
            (last_log_term, None)
        } else {
            (persistent.current_term, persistent.voted_for)
        };
        if is_on(Bug::ForgetsTermAtRestart) {
            current_term = last_log_term;
            voted_for = None;
        }
        if is_on(Bug::ForgetsVoteAtRestart) {
            voted_for = None;
        }

        // The commit index is not stored, so only the snapshot is known to be committed.
        let snapshot_index = persistent.snapshot.last_included.index;
        let mut commit_index = snapshot_index;
        if is_on(Bug::CommitsItsLogAtRestart) {
            commit_index = durable_index;
        }

        // Before a restart, this server may have promised a leader to elect no other. It keeps that
        // promise for the minimum election timeout (see `promise.rs`). A server in term 0 has never
        // heard from a leader, so it has promised nothing.
        let election_deadline = now + random_election_timeout(&options.timing, rng);
        let mut may_have_promised = current_term > Term(0);
        if is_on(Bug::RestartEndsPromises) {
            may_have_promised = false;
        }
        let promise_duration =
            if may_have_promised { options.timing.election_timeout_min } else { Duration::ZERO };

        // The random ticket lets the leader tell this attempt to recover from earlier ones.
        let recovery = persistent.recovering.then(|| Recovery::new(Ticket(rng.next_u64())));
        Self {
            id,
            options,
            current_term,
            voted_for,
            log,
            snapshot: persistent.snapshot,
            recovery,
            durable_index,
            truncated_in: Term(0),
            commit_index,
            applied: snapshot_index,
            // The server does not remember who got the promise, so it may elect nobody.
            promise: Promise { to: None, until: now + promise_duration },
            fast_failover_until: now,
            latest_time: now,
            role: Role::Follower(Follower { election_deadline, leader: None }),
            links_watched: false,
        }
    }

    /// Processes one input and appends to `effects` what the driver is to do.
    ///
    /// # Panics
    /// If an assumption of Raft is violated, for example if two servers lead the same term:
    /// continuing could lose acknowledged writes.
    pub fn step(
        &mut self,
        now: Time,
        input: Input<'_>,
        rng: &mut dyn RandomSource,
        effects: &mut Vec<Effect>,
    ) {
        let context = &mut Context { now, rng, effects };

        // Correct the timers if the clock went backwards. Skip that for `Persisted` and `Applied`:
        // these inputs are frequent, and their handling does not depend on a timer.
        if !matches!(input, Input::Persisted { .. } | Input::Applied(_)) {
            self.clamp_timers(context);
        }

        match input {
            Input::Message { from, message, entries } => {
                self.on_message(from, message, entries, context);
            }
            Input::Propose { sizes } => self.on_propose(sizes, context),
            Input::Read { ticket, lease } => self.on_read(ticket, lease, context),
            Input::Persisted { term, last } => self.on_persisted(term, last, context),
            Input::Deadline => self.on_deadline(context),
            Input::Campaign => self.on_campaign(context),
            Input::PeerGone(server) => self.on_peer_gone(server, context),
            Input::SetTiming(timing) => self.set_timing(timing, context),
            Input::Change(request) => self.on_change(request, context),
            Input::HandOver { to } => self.on_hand_over(to, context),
            Input::Applied(index) => self.applied = self.applied.max(index),
            Input::Snapshotted(snapshot) => self.on_snapshotted(snapshot, context),
            Input::SnapshotFetching { last_included, want, have } => {
                self.on_fetching(last_included, want, have, context);
            }
            Input::SnapshotFetched(snapshot) => self.on_fetched(snapshot, context),
        }
    }

    /// Returns the leader of the current term, if this server knows it.
    pub fn leader(&self) -> Option<ServerId> {
        match &self.role {
            Role::Follower(follower) => follower.leader.as_ref().map(|leader| leader.id),
            Role::Leader(_) => Some(self.id),
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// Applies the term rule (section 5.1) for all roles, then handles the message in the resulting
    /// role, so that a server that steps down handles the very message that caused it.
    fn on_message(
        &mut self,
        from: ServerId,
        message: Message,
        entries: &[EntryMeta],
        context: &mut Context<'_>,
    ) {
        // Drop a message whose term is implausibly far ahead, as if it had been lost (TRAPS 21).
        let term = message.term();
        if term > self.current_term.latest_plausible() {
            return;
        }

        // For a vote request, find out whether leader stickiness refuses it, and whether a vote
        // would break a promise to a leader. The two can differ, because a forced election may
        // override stickiness. Both must be computed before a higher term makes this server forget
        // its leader.
        let mut stickiness_refusal = None;
        let mut breaks_promise = false;
        if let Message::RequestVote(request) = &message {
            stickiness_refusal = self.stickiness_refusal(from, request, context.now);
            breaks_promise = self.promise_broken_by(from, context.now).is_some();
        }

        // Adopt a higher term as a follower, and reject a message from an earlier term.
        if term > self.current_term {
            match &message {
                // A pre-vote and its grant name a term that no server has entered yet.
                Message::RequestVote(request) if request.pre_vote => {}
                Message::RequestVoteReply(reply) if reply.pre_vote && reply.vote.is_ok() => {}
                // Leader stickiness: a server that hears from a leader does not even adopt the
                // term.
                Message::RequestVote(_) if stickiness_refusal.is_some() => {}
                _ => self.become_follower(term, None, RoleChangeReason::HigherTerm(from), context),
            }
        } else if term < self.current_term && !self.accepts_stale(&message) {
            self.reject_stale(from, &message, context);
            return;
        }

        match message {
            Message::RequestVote(request) => {
                self.on_request_vote(from, request, stickiness_refusal, breaks_promise, context);
            }
            Message::RequestVoteReply(reply) => self.on_request_vote_reply(from, reply, context),
            Message::AppendEntries(append) => {
                self.on_append_entries(from, append, entries, context);
            }
            Message::AppendEntriesReply(reply) => {
                self.on_append_entries_reply(from, reply, context);
            }
            Message::ReadIndex(read) => self.on_read_index(from, read, context),
            Message::ReadIndexReply(reply) => self.on_read_index_reply(reply, context),
            Message::InstallSnapshot(install) => self.on_install_snapshot(from, install, context),
            Message::InstallSnapshotReply(reply) => {
                self.on_install_snapshot_reply(from, reply, context);
            }
            Message::TimeoutNow(order) => self.on_timeout_now(from, order, context),
            Message::Rejoin(rejoin) => self.on_rejoin(from, rejoin, context),
            Message::RejoinReply(reply) => self.on_rejoin_reply(reply),
        }
    }

    /// Returns whether a message of an earlier term is handled as if it were current: never, unless
    /// a deliberate bug is enabled.
    fn accepts_stale(&self, message: &Message) -> bool {
        if is_on(Bug::CountsVotesOfEarlierTerms) {
            return matches!(message, Message::RequestVoteReply(_));
        }
        if is_on(Bug::FollowsOldLeaders) && !matches!(self.role, Role::Leader(_)) {
            return matches!(message, Message::AppendEntries(_));
        }
        if is_on(Bug::CountsAnswersOfEarlierTerms) {
            return matches!(message, Message::AppendEntriesReply(_));
        }
        false
    }

    /// Answers requests of an earlier term with the current term. Replies of an earlier term are
    /// dropped.
    fn reject_stale(&self, from: ServerId, message: &Message, context: &mut Context<'_>) {
        let term = self.current_term;
        match message {
            Message::RequestVote(request) => {
                let reply = RequestVoteReply {
                    term,
                    pre_vote: request.pre_vote,
                    vote: Err(VoteRefusal::StaleTerm),
                    early: false,
                };
                context.send(from, reply);
            }
            // The sender is a deposed leader, and only needs to learn the current term. A reply
            // normally echoes the leader's latest round (the number of its heartbeat), which
            // confirms its leadership. This one names round 0, which confirms nothing.
            Message::AppendEntries(AppendEntries { prev_log: refused, .. })
            | Message::InstallSnapshot(InstallSnapshot { last_included: refused, .. }) => {
                let outcome =
                    AppendOutcome::Rejected { prev: refused.index, hint: Position::default() };
                context.send(from, self.append_reply(Round(0), outcome));
            }
            Message::ReadIndex(read) => {
                context.send(from, ReadIndexReply { term, ticket: read.ticket, index: None });
            }
            Message::RequestVoteReply(_)
            | Message::AppendEntriesReply(_)
            | Message::ReadIndexReply(_)
            | Message::InstallSnapshotReply(_)
            | Message::TimeoutNow(_)
            | Message::Rejoin(_)
            | Message::RejoinReply(_) => {}
        }
    }

    /// Returns why this server does not accept a proposal or a read, or `None` if it is a leader
    /// that accepts them.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        if is_on(Bug::TakesWritesWhileHandingOver) && matches!(self.role, Role::Leader(_)) {
            return None;
        }
        match &self.role {
            Role::Leader(Leader { handover: Some(handover), .. }) if handover.timeout_now_sent => {
                Some(Refusal::HandingOver(handover.to))
            }
            Role::Leader(_) => None,
            Role::Follower(follower) => Some(match &follower.leader {
                Some(leader) => Refusal::NotLeader(leader.id),
                None => Refusal::ElectionRunning,
            }),
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => {
                // Report `NoQuorum` only if two elections in a row, the previous one and this one,
                // got no replies from a majority. This election alone proves nothing, because its
                // replies may still be on their way. `heard_before` is `None` in the first
                // election.
                let voters = self.log.configuration().voters().len();
                if let Some(previous_replies) = campaign.heard_before {
                    let most_replies = previous_replies.max(campaign.votes.len());
                    if most_replies <= voters / 2 {
                        return Some(Refusal::NoQuorum { heard: most_replies, voters });
                    }
                }
                Some(Refusal::ElectionRunning)
            }
        }
    }
}
