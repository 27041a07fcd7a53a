//! A leader changes the members of the cluster by joint consensus (section 6 of the Raft paper).
//! New servers first catch up with the log as learners (4.2.1 in Ongaro's thesis).
//!
//! A change goes through up to three configurations, each a log entry:
//!
//! 1. The old voters with a *target*, which lists the future voters. New servers are learners.
//! 2. The *joint* configuration, in which decisions need a majority of the old voters and a
//!    majority of the new voters.
//! 3. The new voters alone.
//!
//! The latest configuration determines the next, so a new leader continues where the old one
//! stopped, and a crash at any time leaves a working configuration.
//!
//! A new member catches up in rounds. Each round's goal is the leader's last entry at the start of
//! the round. The member has caught up once a round takes less than the minimum election timeout.
//! All new members begin to vote at the same time.
//!
//! The leader refuses a change until it has committed an entry of its own term, and while the
//! latest configuration is joint or uncommitted. A request can also name the configuration that it
//! expects, and is then refused if the latest configuration is a different one.
//!
//! The leader continues sending to a removed server until that server has applied its removal, but
//! no longer than four election timeouts. A server that has missed its removal cannot disrupt the
//! cluster: it must win a pre-vote before it raises its term, and servers that hear from a leader
//! refuse their votes.
//!
//! "TRAPS 38" refers to an entry of `docs/traps.md`.

use std::sync::Arc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::progress::Progress;
use super::role::{Leader, Role};
use super::{Context, Node};
use crate::configuration::{ConfigurationExt, majority};
use crate::{
    Change, ChangeRefusal, ChangeRequest, Configuration, Effect, EntryMeta, HandoverReason, Index,
    Position, Refusal, RoleChangeReason, ServerId, Time,
};

/// The maximum number of members in a configuration.
pub const MAX_MEMBERS: usize = 64;

/// For how many election timeouts the leader keeps replicating to a removed server, so that the
/// server learns of its removal.
const REMOVAL_NOTICE_TIMEOUTS: u32 = 4;

impl Node {
    /// Handles an operator's request for a membership change.
    pub(super) fn on_change(&mut self, request: &ChangeRequest, context: &mut Context<'_>) {
        match self.plan_change(request, context.now) {
            // The cluster already has the requested configuration, so there is nothing to append.
            Ok(next) if next == **self.log.configuration() => {
                context.effects.push(Effect::ChangeAccepted(self.log.configured_at()));
            }
            Ok(next) => {
                let at = self.append_configuration(next, context);
                context.effects.push(Effect::ChangeAccepted(at));
                self.replicate(context);
            }
            Err(refusal) => context.effects.push(Effect::ChangeRefused(refusal)),
        }
    }

    /// Returns the first configuration of the requested change, or why the change is refused.
    fn plan_change(
        &self,
        request: &ChangeRequest,
        now: Time,
    ) -> Result<Configuration, ChangeRefusal> {
        if let Some(refusal) = self.refusal() {
            return Err(ChangeRefusal::NotLeader(refusal));
        }
        let Role::Leader(leader) = &self.role else {
            return Err(ChangeRefusal::NotLeader(Refusal::ElectionRunning));
        };

        // A change must wait until this leader has committed an entry of its own term, and until
        // the latest configuration is committed and no longer joint.
        let configured_at = self.log.configured_at();
        let current = self.log.configuration();
        let mut too_early = self.commit_index < leader.no_op_index;
        let mut uncommitted = configured_at > self.commit_index;
        if is_on(Bug::ChangesOneByOne) {
            too_early = false;
            uncommitted = false;
        }
        if too_early {
            return Err(ChangeRefusal::TooEarly);
        }
        if uncommitted || current.is_joint() {
            return Err(ChangeRefusal::UnderWay);
        }
        if let Some(expected) = request.expected
            && expected != configured_at
        {
            return Err(ChangeRefusal::Changed { expected, found: configured_at });
        }

        // Compute the new configuration, and refuse it if the cluster could not work with it.
        // `was_learner` matters if the change takes a server out of the target again: the server
        // stays as a learner only if it was one before.
        let wanted = current.with_change(&request.change, |it| self.log.was_learner(it))?;
        if let Change::Add(server) | Change::AddLearner(server) = request.change
            && wanted == **current
        {
            return Err(ChangeRefusal::Member(server));
        }
        if wanted.members().len() > MAX_MEMBERS {
            return Err(ChangeRefusal::TooMany(MAX_MEMBERS));
        }
        if wanted.future_voters().iter().all(|voter| wanted.priority(*voter) == 0) {
            return Err(ChangeRefusal::NobodyLeads);
        }
        self.check_majority(leader, &wanted, now)?;

        if is_on(Bug::ChangesOneByOne) && wanted.is_changing() {
            return Ok(wanted.enter_joint().leave_joint());
        }

        // If the change adds no voter, no server has to catch up, so enter joint consensus at once.
        let adds_no_voter = wanted.target().iter().all(|voter| current.is_voter(*voter));
        Ok(if wanted.is_changing() && adds_no_voter { wanted.enter_joint() } else { wanted })
    }

    /// Checks that a majority of the future voters responds, and that one of them may lead, which
    /// takes a priority above 0.
    ///
    /// A peer that is recovering from the loss of its disk does not count. New servers are assumed
    /// to respond. That is safe, because they do not become voters before they have caught up.
    fn check_majority(
        &self,
        leader: &Leader,
        wanted: &Configuration,
        now: Time,
    ) -> Result<(), ChangeRefusal> {
        let timeout = self.options.timing.election_timeout_max;
        let responds = |voter: &ServerId| match leader.peer(*voter) {
            Some(peer) if self.log.configuration().is_member(*voter) => {
                peer.is_alive(now, timeout) && peer.counts_for_quorum()
            }
            // The voter is a new server, or this leader itself.
            _ => true,
        };

        // An empty target means that the voters stay the same, so the change cannot lose the
        // majority.
        let voters = match wanted.target() {
            [] => return Ok(()),
            target => target.to_vec(),
        };
        let alive: Vec<_> = voters.iter().copied().filter(responds).collect();
        let mut needed = majority(voters.len());
        if is_on(Bug::LetsGoOfTheMajority) {
            needed = 0;
        }
        if alive.len() < needed {
            return Err(ChangeRefusal::LosesMajority { voters, alive, needed });
        }

        if alive.iter().all(|voter| wanted.priority(*voter) == 0) {
            Err(ChangeRefusal::NobodyLeads)
        } else {
            Ok(())
        }
    }

    /// Appends a configuration, which takes effect immediately. Returns its index.
    pub(super) fn append_configuration(
        &mut self,
        configuration: Configuration,
        context: &mut Context<'_>,
    ) -> Index {
        let configuration = Arc::new(configuration);
        let position = Position::new(self.current_term, self.log.last().index.next());
        self.log.append(&[EntryMeta {
            configuration: Some(configuration.clone()),
            ..EntryMeta::new(position.term, 0)
        }]);
        context.effects.push(Effect::AppendConfiguration { position, configuration });
        self.refresh_peers(context.now);
        position.index
    }

    /// Updates the leader's peers to the members of the latest configuration. Removed servers
    /// remain for a while, so that they learn of their removal.
    pub(super) fn refresh_peers(&mut self, now: Time) {
        let last = self.log.last().index;
        let timeout = self.options.timing.election_timeout_max;
        let notice_period = timeout.saturating_mul(REMOVAL_NOTICE_TIMEOUTS);
        let Role::Leader(Leader { peers, .. }) = &mut self.role else { return };
        let configuration = self.log.configuration();

        // Add the new members.
        for id in configuration.members() {
            if id != self.id && peers.iter().all(|peer| peer.id != id) {
                peers.push(Progress::new(id, last));
            }
        }
        peers.sort_unstable_by_key(|peer| peer.id);

        for peer in peers {
            // A peer that is no longer a member gets a deadline, until which the leader keeps
            // replicating to it. An existing deadline is not extended.
            peer.removal_notice_until = if configuration.is_member(peer.id) {
                None
            } else {
                peer.removal_notice_until.or(Some(now + notice_period))
            };

            // A future voter begins its first catch-up round, unless it is already in a round. Any
            // other peer loses its catch-up state.
            let is_becoming_voter =
                configuration.target().contains(&peer.id) && !configuration.is_voter(peer.id);
            if is_becoming_voter {
                peer.catching_up = peer.catching_up.or(Some((last, now)));
            } else {
                peer.catching_up = None;
                peer.caught_up = false;
            }
        }
    }

    /// Checks whether a new member has caught up: it must receive what was appended during the last
    /// round in less than the minimum election timeout, so that it does not delay commits as a
    /// voter (thesis 4.2.1, TRAPS 38).
    pub(super) fn check_catch_up(&mut self, from: ServerId, context: &mut Context<'_>) {
        let max_round_duration = self.options.timing.election_timeout_min;
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(peer) = leader.peer_mut(from) else { return };
        let Some((goal, began)) = peer.catching_up else { return };
        if !peer.counts_for_quorum() || peer.match_index < goal {
            return;
        }

        // The peer has reached this round's goal. Record whether it was fast enough, and begin the
        // next round.
        peer.caught_up = context.now.since(began) <= max_round_duration;
        peer.catching_up = Some((last, context.now));
        self.advance_membership_change(context);
    }

    /// Takes the next step of a membership change once the previous one is committed.
    pub(super) fn advance_membership_change(&mut self, context: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let configured_at = self.log.configured_at();
        let configuration = self.log.configuration();
        // A leader that has told its successor to start an election (`TimeoutNow`) must append no
        // more entries, or the successor's log would fall behind.
        if configured_at > self.commit_index || leader.has_sent_timeout_now() {
            return;
        }

        // Stop replicating to removed peers that have applied their removal, and so know that it is
        // committed, or that could not be notified in time.
        leader.peers.retain(|peer| match peer.removal_notice_until {
            // The peer is still a member.
            None => true,
            Some(until) => context.now < until && peer.applied < configured_at,
        });

        // The latest configuration determines the next step. Once the change is complete, a leader
        // that is no longer a voter resigns.
        let next = if configuration.is_joint() {
            configuration.leave_joint()
        } else if !configuration.target().is_empty() {
            if !self.may_enter_joint(context.now) {
                return;
            }
            configuration.enter_joint()
        } else if !configuration.is_voter(self.id) && leader.handover.is_none() {
            return self.resign(context);
        } else {
            return;
        };

        self.append_configuration(next, context);
        if is_on(Bug::RemovedLeaderLeavesEarly) && !self.log.configuration().is_voter(self.id) {
            return self.follow_nobody(RoleChangeReason::Removed, context);
        }
        self.replicate(context);
        // If this step has left the joint configuration, the old voters no longer count. Entries
        // that were waiting only for them can be committed at once.
        self.advance_commit(context);
    }

    /// Whether the leader may enter joint consensus: each new voter has caught up, and a majority
    /// of the future voters responds. This is checked again because servers may have failed or
    /// fallen behind since the change was accepted.
    fn may_enter_joint(&self, now: Time) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let configuration = self.log.configuration();
        let timing = &self.options.timing;
        let keeps_up = |peer: &Progress| {
            let mut caught_up = peer.keeps_up(now, timing.election_timeout_min);
            if is_on(Bug::PromotesLaggards) {
                caught_up = true;
            }
            caught_up && peer.counts_for_quorum() && peer.is_alive(now, timing.election_timeout_max)
        };
        let is_ready = |voter: &ServerId| {
            configuration.is_voter(*voter) || leader.peer(*voter).is_some_and(keeps_up)
        };
        configuration.target().iter().all(is_ready)
            && self.check_majority(leader, configuration, now).is_ok()
    }

    /// Transfers leadership once the configuration without this leader is committed (TRAPS 40).
    fn resign(&mut self, context: &mut Context<'_>) {
        match self.successor(context.now) {
            Some(to) => self.hand_over(to, HandoverReason::Removed, context),
            None => self.follow_nobody(RoleChangeReason::Removed, context),
        }
    }
}
