//! Builds the *chain* of an answer to `why`: the recorded events that lead from the causes to the
//! *symptom*, the fact that was asked about. Each event is a *link* of the chain.
//!
//! `ChainBuilder` works backwards from the symptom, with one method for each kind of event. Each
//! method searches the run log for the event's reason, and adds links with a sentence each. In the
//! end, the ten most important links are kept.
//!
//! The *run log* is the record of a run's events and messages. A `seq` is a sequence number in it,
//! where `u64::MAX` stands for the end of the run. A *cause* is a console command, such as `crash
//! 2`, that replays have shown to cause the symptom. Section numbers refer to the Raft paper.

mod campaign;
mod commit;
mod messages;
mod overwrite;

use std::collections::{BTreeMap, BTreeSet};

use jangada_engine::{ClusterStatus, Order, Servers};
use jangada_raft::internal::majority;
use jangada_raft::{
    Configuration, HandoverReason, Message, Position, RoleChangeReason, RoleKind, ServerId, Term,
    Time, Timing, VoteRefusal,
};

use super::phrase::{self, list};
use super::run_log::{Event, MessageEvent, MessageStatus, Record, RunLog};
use super::suspect::Suspect;
use super::symptom::{Loss, Observation, Symptom};

/// Something that happened, in plain words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChainLink {
    /// When it happened.
    pub at: Time,
    /// What happened.
    pub text: String,
}

const MAX_LINKS: usize = 10;

/// How much a link matters, the most important first. If there are too many links, the least
/// important are dropped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Rank {
    /// An end of the chain: a cause, or the symptom itself.
    End,
    /// An event that follows from a cause, or leads to the symptom.
    Near,
    /// Background that helps to understand the other links.
    Far,
}

/// Builds the chain that leads to a symptom.
struct ChainBuilder<'a> {
    observation: &'a Observation,
    /// The configuration in force at the end: the latest in a log, committed or not (section 6).
    members: Configuration,
    timing: Timing,
    /// The times at which a cause crashed or stopped servers. The cause's own link says so already,
    /// so other links need not repeat it.
    ends: Vec<Time>,
    /// The servers whose clocks a cause has set, or made run at another rate.
    disturbed_clocks: Vec<Servers>,
    /// The links so far. The key is the event's sequence number, and then a counter that keeps
    /// several links for one event in the order in which they were added.
    links: BTreeMap<(u64, usize), (Rank, ChainLink)>,
}

impl Symptom {
    /// Returns the chain that leads from these causes to a symptom, oldest first: at most ten
    /// links.
    pub fn chain(
        &self,
        causes: &[&Suspect],
        observation: &Observation,
        timing: Timing,
    ) -> Vec<ChainLink> {
        // Note which causes ended servers or disturbed clocks, because later links refer to them.
        let ends_server = |order: &Order| matches!(order, Order::Crash(_) | Order::Stop(_));
        let ends =
            causes.iter().filter(|it| it.orders.iter().any(ends_server)).map(|it| it.at).collect();
        let clocks = causes.iter().flat_map(|it| &it.orders).filter_map(|order| match order {
            Order::ClockRate { servers, .. } | Order::ClockJump { servers, .. } => {
                Some(servers.clone())
            }
            _ => None,
        });
        let disturbed_clocks = clocks.collect();

        // Take the members from the cluster's last status. If that has none, use the last
        // configuration that the run log shows as committed before the symptom.
        let members = observation.statuses.last().and_then(ClusterStatus::configuration).cloned();
        let members = members
            .unwrap_or_else(|| observation.run_log.configuration(observation.servers, self.seq()));
        let mut builder = ChainBuilder {
            observation,
            members,
            timing,
            ends,
            disturbed_clocks,
            links: BTreeMap::new(),
        };

        // Each cause is a link. A cause has ordinary `orders`, or else `interventions`: commands
        // that only a sandbox can carry out, such as holding back a message. Those are just quoted.
        for cause in causes {
            let text = match (&cause.orders[..], &cause.interventions[..]) {
                ([], [order, ..]) => format!("`{order}` was ordered"),
                (orders, _) => phrase::describe(orders, &observation.run_log.started(cause.seq)),
            };
            builder.add(Rank::End, cause.seq, cause.at, text);
        }

        // Work backwards from the symptom to find the other links.
        match self {
            Symptom::NoLeader { at, since, last } => builder.no_leader(*at, *since, *last),
            Symptom::LostLeadership { server, term, at, seq, how, .. } => {
                builder.elected(*server, *term, Rank::Far);
                builder.lost_leadership(*server, *term, *at, *seq, how, Rank::End);
            }
            Symptom::NotCommitted { index, at, .. } => builder.not_committed(*index, *at),
            Symptom::Overwritten { seq, .. } => builder.overwritten(*seq),
            Symptom::RefusedVote { voter, candidate, at, seq, term, pre_vote, reason } => {
                builder.refused_vote((*voter, *candidate), (*at, *seq), *term, *pre_vote, *reason);
            }
        }
        builder.finish()
    }
}

impl<'a> ChainBuilder<'a> {
    fn run_log(&self) -> &'a RunLog {
        &self.observation.run_log
    }

    /// Adds a link for the event `seq`. If the event has a link with this text already, that link
    /// gets the more important of the two ranks instead.
    fn add(&mut self, rank: Rank, seq: u64, at: Time, text: String) {
        let mut links_of_event = self.links.range_mut((seq, 0)..=(seq, usize::MAX));
        match links_of_event.find(|(_, (_, link))| link.text == text) {
            Some((_, (known_rank, _))) => *known_rank = rank.min(*known_rank),
            None => {
                self.links.insert((seq, self.links.len()), (rank, ChainLink { at, text }));
            }
        }
    }

    /// Adds a final link, about the moment of the question itself.
    fn conclude(&mut self, rank: Rank, at: Time, text: String) {
        self.add(rank, u64::MAX, at, text);
    }

    /// Returns the most important links. Among equally important ones, the latest are kept.
    fn finish(self) -> Vec<ChainLink> {
        let mut keys: Vec<_> = self.links.iter().map(|(key, (rank, _))| (*rank, *key)).collect();
        keys.sort_unstable_by_key(|(rank, key)| (*rank, std::cmp::Reverse(*key)));
        keys.truncate(MAX_LINKS);
        let kept: BTreeSet<_> = keys.into_iter().map(|(_, key)| key).collect();
        let links = self.links.into_iter().filter(|(key, _)| kept.contains(key));
        links.map(|(_, (_, link))| link).collect()
    }

    /// Returns the words to put before a statement about a timeout of `server`. They are empty
    /// unless a cause has disturbed that server's clock.
    fn by_its_clock(&self, server: ServerId) -> &'static str {
        let includes_server = |servers: &Servers| match servers {
            Servers::Only(some) => some.contains(&server),
            _ => true,
        };
        if self.disturbed_clocks.iter().any(includes_server) { "by its own clock, " } else { "" }
    }

    /// Describes how many voters are a quorum, such as `2 of 3`. During a change of members, names
    /// the majorities of both the old and the new voters.
    fn quorum(&self) -> String {
        let new = self.members.incoming();
        match self.members.outgoing() {
            [] => format!("{} of {}", majority(new.len()), new.len()),
            old => format!(
                "{} of the old voters {} and {} of the new ones {} (section 6)",
                majority(old.len()),
                list(old),
                majority(new.len()),
                list(new)
            ),
        }
    }

    /// Returns the voters other than `server`.
    fn others(&self, server: ServerId) -> Vec<ServerId> {
        self.members.voters().into_iter().filter(|id| *id != server).collect()
    }

    /// Returns the last event before `seq` that satisfies `predicate`.
    fn event_before(
        &self,
        seq: u64,
        predicate: impl Fn(&Event) -> bool,
    ) -> Option<&'a Record<Event>> {
        self.run_log().events().rev().find(|event| event.seq < seq && predicate(&event.what))
    }

    /// If `server` was down at the sequence number `until`, returns the event in which it crashed,
    /// stopped or failed.
    fn outage(&self, server: ServerId, until: u64) -> Option<&'a Record<Event>> {
        let is_start_or_end = |event: &Event| match event {
            Event::Started(id) | Event::Ended { server: id, .. } => *id == server,
            _ => false,
        };
        let last = self.event_before(until, is_start_or_end);
        last.filter(|event| matches!(event.what, Event::Ended { .. }))
    }

    /// Returns the last sending, delivery or loss of a message before `seq` that satisfies
    /// `predicate`.
    fn message_before(
        &self,
        seq: u64,
        predicate: impl Fn(&MessageEvent) -> bool,
    ) -> Option<&'a Record<MessageEvent>> {
        self.run_log()
            .messages()
            .rev()
            .find(|message| message.seq < seq && predicate(&message.what))
    }

    /// Returns the event in which a delivered message was sent.
    fn sending(&self, arrived: &Record<MessageEvent>) -> Option<&'a Record<MessageEvent>> {
        self.message_before(arrived.seq, |event| {
            event.number == arrived.what.number && event.status == MessageStatus::Sent
        })
    }

    /// Adds a link for the election of `server` as the leader of `term`, if the run log has it.
    fn elected(&mut self, server: ServerId, term: Term, rank: Rank) {
        let is_election = |event: &Event| {
            matches!(event, Event::Became { server: id, role: RoleKind::Leader, term: won, .. }
                if *id == server && *won == term)
        };
        if let Some(event) = self.event_before(u64::MAX, is_election) {
            let text = format!("{server} became the leader of term {term}");
            self.add(rank, event.seq, event.at, text);
        }
    }

    /// Adds a link for the event `seq`, in which `server` stopped leading `term` at the time `at`.
    /// For some kinds of loss, also adds the earlier events that led to it.
    fn lost_leadership(
        &mut self,
        server: ServerId,
        term: Term,
        at: Time,
        seq: u64,
        how: &Loss,
        rank: Rank,
    ) {
        let text = match how {
            Loss::Ended(how) => {
                // If a cause ended the server, its link comes first, and "that" refers to it.
                let what = if self.ends.contains(&at) {
                    format!("{server}'s leadership of term {term} ended with that")
                } else {
                    format!("{server} {how}, and its leadership of term {term} ended")
                };
                format!("{what}: a server restarts as a follower")
            }
            Loss::SteppedDown(RoleChangeReason::HigherTerm(peer)) => {
                let had_handed_over = self.explain_handover(server, *peer, seq);
                if had_handed_over {
                    format!(
                        "{server} stepped down: {peer}, to which it had handed over, started an \
                         election"
                    )
                } else {
                    self.explain_higher_term(server, *peer, term, seq);
                    format!(
                        "{server} stepped down: {peer} has a higher term, and a server that hears \
                         of one becomes a follower (section 5.1)"
                    )
                }
            }
            Loss::SteppedDown(RoleChangeReason::QuorumLost) => {
                self.quorum_lost(server, seq);
                let timeout = jangada_script::internal::Time(self.timing.election_timeout_max);
                format!(
                    "{server} stepped down: {}no heartbeat of the last {timeout} was answered by a \
                     quorum (check-quorum waits for the longest election timeout); it takes {}",
                    self.by_its_clock(server),
                    self.quorum()
                )
            }
            Loss::SteppedDown(RoleChangeReason::Stalled(reason)) => format!(
                "{server} stepped down: {}, and nobody took over from it in time",
                describe_stall(*reason, self.timing)
            ),
            Loss::SteppedDown(why) => format!("{server} stepped down: {why}"),
        };
        self.add(rank, seq, at, text);
    }

    /// If the leader `server` had begun to hand over to `to` before this sequence number, adds a
    /// link with the reason and returns `true`.
    fn explain_handover(&mut self, server: ServerId, to: ServerId, seq: u64) -> bool {
        // The handover counts only if it was not aborted, and the server was not elected again
        // since.
        let is_handover_or_election = |event: &Event| match event {
            Event::HandingOver { server: id, .. } | Event::HandoverAborted { server: id, .. } => {
                *id == server
            }
            Event::Became { server: id, role: RoleKind::Leader, .. } => *id == server,
            _ => false,
        };
        let Some(event) = self.event_before(seq, is_handover_or_election) else { return false };
        let Event::HandingOver { to: other, why, .. } = &event.what else { return false };
        if *other != to {
            return false;
        }

        let text = match why {
            HandoverReason::Ordered => {
                format!("{server} handed over to {to}, on request (thesis 3.10)")
            }
            HandoverReason::Priority => {
                format!("{server} handed over to {to}, which has a higher priority")
            }
            HandoverReason::Removed => {
                format!("{server} is no voter any more, and handed over to {to}")
            }
            HandoverReason::DiskStalled | HandoverReason::ApplyStalled => format!(
                "{server} handed over to {to}, because {}; its messages arrived all the time, so \
                 the network is not the cause",
                describe_stall(*why, self.timing)
            ),
        };
        self.add(Rank::Near, event.seq, event.at, text);
        true
    }

    /// Adds the message in which `server` received a term above `old_term` from the server `from`.
    /// Also explains the candidacy that raised the term.
    fn explain_higher_term(&mut self, server: ServerId, from: ServerId, old_term: Term, seq: u64) {
        let brings_higher_term = |event: &MessageEvent| {
            event.is_delivered(from, server) && event.message.term() > old_term
        };
        let Some(message) = self.message_before(seq, brings_higher_term) else { return };
        let term = message.what.message.term();
        let what = match message.what.message {
            Message::RequestVote(_) => "asked for its vote",
            Message::AppendEntries(_) => "sent a message as the leader",
            _ => "answered",
        };
        let text = format!("{from} {what} in term {term}, and {server} received that");
        self.add(Rank::Near, message.seq, message.at, text);

        // The first server that became a candidate in a higher term has caused the increase.
        let is_candidacy = |event: &&Record<Event>| {
            matches!(&event.what, Event::Became { role: RoleKind::Candidate, term: new_term, .. }
                if *new_term > old_term && *new_term <= term)
        };
        let first = self.run_log().events().find(|it| it.seq < message.seq && is_candidacy(it));
        if let Some(first) = first {
            self.explain_candidacy(first);
        }
    }

    /// Explains why `voter` refused `candidate` its vote or pre-vote, in the event `seq`.
    fn refused_vote(
        &mut self,
        (voter, candidate): (ServerId, ServerId),
        (at, seq): (Time, u64),
        term: Term,
        pre_vote: bool,
        reason: VoteRefusal,
    ) {
        let kind = if pre_vote { "pre-vote" } else { "vote" };

        // Find the request that was refused.
        let is_request = |event: &MessageEvent| {
            event.is_delivered(candidate, voter)
                && matches!(event.message, Message::RequestVote(request)
                    if request.pre_vote == pre_vote)
        };
        let request = self.message_before(seq, is_request);
        let candidate_log_end = match request.map(|it| it.what.message) {
            Some(Message::RequestVote(request)) => Some(request.last_log),
            _ => None,
        };
        // The candidate may have started another election while the request was in flight. So look
        // for its candidacy before the request was sent, rather than before the refusal.
        let sent = request.and_then(|request| self.sending(request));

        // A server that hears from a leader promises to elect no other for a while. It refuses with
        // `JustStarted` if it cannot name the one leader that has its promise:
        //
        // - The voter has just started, and may have made a promise before that.
        // - The voter has made promises to more than one leader.
        //
        // In the second case, the voter has heard from a leader since it started. `leader_message`
        // is that message, and is `None` in every other case.
        let started = self.event_before(seq, |event| *event == Event::Started(voter));
        let leader_message = self.last_heard(voter, None, seq).filter(|message| {
            reason == VoteRefusal::JustStarted
                && started.is_none_or(|start| start.seq < message.seq)
        });

        // Add the refusal, and the candidacy that led to it.
        let why = describe_refusal(
            reason,
            voter,
            candidate,
            term,
            candidate_log_end,
            leader_message.is_some(),
        );
        let text = format!("{voter} refused {candidate} its {kind}: {why}");
        self.add(Rank::End, seq, at, text);
        let roles = [RoleKind::PreCandidate, RoleKind::Candidate];
        self.explain_last_candidacy(sent.map_or(seq, |sent| sent.seq), candidate, &roles);

        // Add the event on the voter's side that explains its reason.
        match reason {
            VoteRefusal::LeaderAlive(leader) if leader != voter => {
                self.add_last_leader_message(voter, leader, seq);
            }
            VoteRefusal::AlreadyVoted(other) if other == voter => {
                self.explain_last_candidacy(seq, voter, &[RoleKind::Candidate]);
            }
            VoteRefusal::AlreadyVoted(other) => self.add_granted_vote(voter, other, term, seq),
            VoteRefusal::LogBehind => {
                let seq = request.map_or(seq, |request| request.seq);
                self.explain_missing_entry(candidate, voter, seq);
            }
            VoteRefusal::Recovering | VoteRefusal::JustStarted => {
                if let Some(message) = leader_message {
                    let text = format!("{voter} heard from {}", message.what.from);
                    self.add(Rank::Near, message.seq, message.at, text);
                } else if let Some(event) = started {
                    let disk = match reason {
                        VoteRefusal::Recovering => ", with an empty disk",
                        _ => "",
                    };
                    self.add(Rank::Near, event.seq, event.at, format!("{voter} started{disk}"));
                }
            }
            // The voter itself leads, or the candidate's term is too old. The refusal says it all.
            VoteRefusal::LeaderAlive(_) | VoteRefusal::StaleTerm => {}
        }
    }

    /// Adds a link for the last message that `server` accepted from `leader` before `seq`.
    fn add_last_leader_message(&mut self, server: ServerId, leader: ServerId, seq: u64) {
        let Some(heard) = self.last_heard(server, Some(leader), seq) else { return };
        let text = format!("{server} heard from {leader}, which leads");
        self.add(Rank::Near, heard.seq, heard.at, text);
    }

    /// Adds a link for the vote that `voter` granted to `candidate` in `term`, before `seq`.
    fn add_granted_vote(&mut self, voter: ServerId, candidate: ServerId, term: Term, seq: u64) {
        let grants_vote = |event: &MessageEvent| {
            event.is_sent(voter, candidate)
                && matches!(event.message, Message::RequestVoteReply(reply)
                    if reply.vote.is_ok() && !reply.pre_vote && reply.term == term)
        };
        let Some(vote) = self.message_before(seq, grants_vote) else { return };
        let text = format!("{voter} gave {candidate} its vote in term {term}");
        self.add(Rank::Near, vote.seq, vote.at, text);
    }

    /// Explains why the log of `server` was behind the log of `other` at `seq`. Adds the last entry
    /// that `other` is known to have, and what kept that entry from `server`.
    fn explain_missing_entry(&mut self, server: ServerId, other: ServerId, seq: u64) {
        let carries_entries = |event: &MessageEvent| {
            matches!(event.message, Message::AppendEntries(append)
                if append.last > append.prev_log.index)
        };
        // `other` has an entry if it has received or sent it.
        let shows_entry_of_other = |event: &MessageEvent| {
            let is_received = event.to == other && event.status == MessageStatus::Delivered;
            let is_sent = event.from == other && event.status == MessageStatus::Sent;
            carries_entries(event) && (is_received || is_sent)
        };
        let Some(record) = self.message_before(seq, shows_entry_of_other) else { return };
        let Message::AppendEntries(append) = record.what.message else { return };

        let leader = record.what.from;
        let term = append.term;
        let text = if leader == other {
            format!("{other} sent entry {}, as the leader of term {term}", append.last)
        } else {
            format!("{other} got entry {} from {leader}", append.last)
        };
        self.add(Rank::Near, record.seq, record.at, text);

        // Report only the losses since the last message that `server` accepted from the leader.
        // Earlier losses no longer matter, because that message got through after them.
        let heard = self.last_heard(server, Some(leader), seq);
        let after = heard.and_then(|heard| self.sending(heard)).map_or(0, |sent| sent.seq);
        self.explain_lost_messages(&[(leader, server)], after, seq);
    }
}

/// Describes why a voter refuses a candidate its vote. `last` is where the candidate's log ends, if
/// that is known. `has_heard_leader` says whether the voter has heard from a leader since it
/// started.
fn describe_refusal(
    reason: VoteRefusal,
    voter: ServerId,
    candidate: ServerId,
    term: Term,
    last: Option<Position>,
    has_heard_leader: bool,
) -> String {
    match reason {
        VoteRefusal::LeaderAlive(leader) if leader == voter => {
            "it leads itself, and a server that hears a leader elects no other".to_owned()
        }
        VoteRefusal::LeaderAlive(leader) => {
            format!(
                "it had just heard from {leader}, and a server that hears a leader elects no other"
            )
        }
        VoteRefusal::AlreadyVoted(other) if other == voter => {
            format!("it is a candidate itself, and has voted for itself in term {term}")
        }
        VoteRefusal::AlreadyVoted(other) => {
            format!("it has voted for {other} in term {term}, and has one vote per term")
        }
        VoteRefusal::LogBehind => {
            let end = last.map_or(String::new(), |last| {
                let index = last.index;
                let term = last.term;
                format!(", which ends with entry {index} of term {term}")
            });
            format!("its log is more up-to-date than that of {candidate}{end} (section 5.4.1)")
        }
        VoteRefusal::StaleTerm => {
            format!("it is already in term {term}, and {candidate} did not ask for a later one")
        }
        VoteRefusal::Recovering => {
            "it lost its disk, and does not vote before a quorum has recovered it".to_owned()
        }
        VoteRefusal::JustStarted if has_heard_leader => {
            "more than one leader may rely on it, so it voted for nobody for a while".to_owned()
        }
        VoteRefusal::JustStarted => {
            "it had just started, and may have heard from a leader before".to_owned()
        }
    }
}

/// Describes what a stalled leader failed to do: finish a disk write, or apply an entry. This tells
/// the reader that the leader was not simply cut off from the network.
fn describe_stall(reason: HandoverReason, timing: Timing) -> String {
    let timeout = jangada_script::internal::Time(timing.election_timeout_max);
    match reason {
        HandoverReason::DiskStalled => format!("its disk had finished no write for {timeout}"),
        HandoverReason::ApplyStalled => {
            format!("its state machine had applied nothing for {timeout}")
        }
        other => other.to_string(),
    }
}
