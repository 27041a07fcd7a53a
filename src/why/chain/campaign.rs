//! The part of the chain builder that explains elections: how a server became a candidate, and why
//! no candidate has won.
//!
//! The *chain* is the list of events in an answer to `why`, and each event is a *link*. A
//! *campaign* is one round of requests for votes or pre-votes. A `seq` is a sequence number in the
//! run log, the record of a run's events and messages. `u64::MAX` stands for the end of the run.
//!
//! A method that *explains* something adds links for it. A link's `Rank` decides which links are
//! kept if there are too many: `End` first, then `Near`, then `Far`.
//!
//! An *outage* is the event in which a server that is down has crashed, stopped or failed. Section
//! numbers refer to the Raft paper.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::ServerStatus;
use jangada_raft::{Message, RoleChangeReason, RoleKind, ServerId, Term, Time, Timing};

use super::{ChainBuilder, Rank, list};
use crate::run_log::{Event, MessageEvent, MessageStatus, Record};
use crate::symptom::Loss;

impl ChainBuilder<'_> {
    /// Explains why a server became a candidate or a pre-candidate in this event.
    pub(super) fn explain_candidacy(&mut self, event: &Record<Event>) {
        let Event::Became { server, role, term, why, .. } = &event.what else { return };
        let server = *server;
        let seq = event.seq;

        // `by_its_clock` adds a remark only if a command has disturbed the server's clock.
        let text = match (role, why) {
            (RoleKind::Candidate, RoleChangeReason::Forced) => {
                format!("{server} started an election in term {term}, as it was told to")
            }
            (RoleKind::Candidate, RoleChangeReason::HandedOver(leader)) => {
                format!(
                    "{server} started an election in term {term}: {leader} had handed over to it"
                )
            }
            (_, RoleChangeReason::HandedOver(leader)) => {
                format!("{leader} handed over to {server}, which asked for pre-votes")
            }
            (RoleKind::Candidate, RoleChangeReason::PreVotesWon) => {
                format!(
                    "{server} had the pre-votes of a majority, and started an election in term \
                     {term}"
                )
            }
            (_, RoleChangeReason::LeaderEnded) => {
                format!(
                    "{server} learnt that the process of its leader had ended, and asked for pre-votes"
                )
            }
            (RoleKind::Candidate, _) => format!(
                "{}{server} had heard no leader for an election timeout, and started an election \
                 in term {term}",
                self.by_its_clock(server)
            ),
            _ => format!(
                "{}{server} had heard no leader for an election timeout, and asked for pre-votes",
                self.by_its_clock(server)
            ),
        };
        self.add(Rank::Near, event.seq, event.at, text);

        // Go one step further back: to the pre-vote, to the end of the leader's process, or to the
        // last message from the leader. `last_heard` with `None` finds the last message from any
        // leader.
        if (*role, *why) == (RoleKind::Candidate, RoleChangeReason::PreVotesWon) {
            self.explain_last_candidacy(seq, server, &[RoleKind::PreCandidate]);
        } else if *why == RoleChangeReason::LeaderEnded
            && let Some(last_message) = self.last_heard(server, None, seq)
        {
            self.add_outage(last_message.what.from, seq);
        } else if *why == RoleChangeReason::ElectionTimeout {
            self.explain_election_timeout(server, seq);
        }
    }

    /// Explains why the election timeout of `server` expired in the event `seq`. Adds the last
    /// message that it received from a leader, and what happened to that leader's later messages.
    fn explain_election_timeout(&mut self, server: ServerId, seq: u64) {
        let Some(last_message) = self.last_heard(server, None, seq) else { return };

        // The message is irrelevant if this server has itself been the leader since.
        let is_own_election = |event: &Event| {
            matches!(event, Event::Became { server: id, role: RoleKind::Leader, .. }
                if *id == server)
        };
        let own_election = self.event_before(seq, is_own_election);
        if own_election.is_some_and(|election| election.seq >= last_message.seq) {
            return;
        }

        let leader = last_message.what.from;
        let term = last_message.what.message.term();
        let text =
            format!("{server} heard from {leader}, the leader of term {term}, for the last time");
        self.add(Rank::Near, last_message.seq, last_message.at, text);
        self.explain_lost_messages(&[(leader, server)], last_message.seq, seq);
    }

    /// Finds the last event before `seq` in which `server` took one of `roles`, and explains why
    /// the server did so.
    pub(super) fn explain_last_candidacy(
        &mut self,
        seq: u64,
        server: ServerId,
        roles: &[RoleKind],
    ) {
        let is_candidacy = |event: &Event| {
            matches!(event, Event::Became { server: id, role, .. }
                if *id == server && roles.contains(role))
        };
        if let Some(event) = self.event_before(seq, is_candidacy) {
            self.explain_candidacy(event);
        }
    }

    /// Explains why there is no leader at the time `at`. There has been none since `since`, and
    /// `last` is the previous leader.
    pub(super) fn no_leader(&mut self, at: Time, since: Time, last: Option<ServerId>) {
        let election_seq = last.and_then(|last| self.explain_last_leader(last, since));

        // Add the voters that are down, and check whether the others form a quorum.
        let status = self.observation.statuses.last();
        let is_up = |id: ServerId| match status {
            Some(status) => status.server(id).is_some_and(ServerStatus::is_up),
            None => self.outage(id, u64::MAX).is_none(),
        };
        let down: Vec<ServerId> =
            self.members.voters().into_iter().filter(|id| !is_up(*id)).collect();
        for id in &down {
            self.add_outage(*id, u64::MAX);
        }
        let quorum = self.quorum();
        let no_quorum_text =
            format!("{} cannot answer: a leader needs the votes of {quorum}", list(&down));
        let has_quorum =
            down.is_empty() || self.members.reached_by_quorum(|id| !down.contains(&id));
        let Some(status) = status else {
            // There is no status of the cluster, as in a run that is known only from a recording.
            // The events show only which servers were down, so no other conclusion is possible.
            if !has_quorum {
                self.conclude(Rank::End, at, no_quorum_text);
            }
            return;
        };

        // No leader has a majority, so a server that still leads must lack followers.
        let unfollowed_leader =
            status.leader().filter(|leader| leader.is_up()).map(|leader| leader.id);
        let eligible: Vec<_> =
            status.servers.iter().filter(|server| may_start_election(server)).collect();
        let first_timeout =
            eligible.iter().filter_map(|server| Some((server.timer?, server.id))).min();
        let has_campaigns = self.add_last_campaigns(since, election_seq.unwrap_or(0));

        // Conclude with the most fundamental obstacle to an election.
        let text = if self.members.voters().is_empty() {
            "no running server knows who may vote: each of them has lost its disk".to_owned()
        } else if !has_quorum {
            no_quorum_text
        } else if let Some(leader) = unfollowed_leader {
            format!("{leader} believes that it leads, but no majority follows it")
        } else if has_campaigns {
            format!("no server has the votes of {quorum}{}", self.timing_problem(since))
        } else if eligible.is_empty() {
            "no running server may start an election: each has priority 0, or has lost its disk"
                .to_owned()
        } else {
            let next = first_timeout.map_or(String::new(), |(timer, server)| {
                format!(": {server}'s election timeout ends first, at {} s", at + timer)
            });
            format!("no server has started an election yet{next}")
        };
        self.conclude(Rank::End, at, text);
    }

    /// Explains how the previous leader `last` was lost at the time `since`. Returns the sequence
    /// number of its election, or `None` if the run log does not show that.
    fn explain_last_leader(&mut self, last: ServerId, since: Time) -> Option<u64> {
        let (term, election_seq) = self.last_election(last, since)?;
        self.explain_leader_loss(last, (term, election_seq), since);

        // If the leader itself stayed up, it may have lost its majority because other servers were
        // down. Those may be back by now, so look at the moment after the loss.
        let after_loss = self.run_log().events().find(|it| it.at > since).map(|it| it.seq);
        if let Some(after_loss) = after_loss
            && self.outage(last, after_loss).is_none()
        {
            for id in self.members.voters() {
                self.add_outage(id, after_loss);
            }
        }
        Some(election_seq)
    }

    /// Adds the last two campaigns since the leader was lost, and returns whether there was any.
    ///
    /// `since` is the time of the loss, and `election_seq` the sequence number of that leader's
    /// election. The time alone would not exclude the leader's own campaign, because a leader may
    /// be elected and lost at the same moment.
    fn add_last_campaigns(&mut self, since: Time, election_seq: u64) -> bool {
        let is_campaign = |event: &&Record<Event>| {
            event.at >= since
                && event.seq > election_seq
                && matches!(
                    event.what,
                    Event::Became { role: RoleKind::PreCandidate | RoleKind::Candidate, .. }
                )
        };
        let campaigns: Vec<_> = self.run_log().events().filter(is_campaign).collect();

        // A pre-vote and the election that follows it count as one attempt.
        let attempts = campaigns.iter().filter(|event| {
            !matches!(event.what, Event::Became { why: RoleChangeReason::PreVotesWon, .. })
        });
        let attempts = attempts.count();
        if let Some(last) = campaigns.last() {
            let reported_attempts = if attempts > 2 { Some(attempts) } else { None };
            self.add_campaign(Rank::End, last, reported_attempts);
        }
        if let [.., previous, _] = campaigns.as_slice() {
            self.add_campaign(Rank::Near, previous, None);
        }
        !campaigns.is_empty()
    }

    /// Returns a remark if the election timeout keeps the elections from succeeding, and otherwise
    /// an empty string. The timeout is compared with the round trip of the last vote since `since`.
    ///
    /// With a round trip of 200 ms, for example, there are two possible problems:
    ///
    /// - The shortest timeout is 200 ms or less. A candidate may then give up before its votes
    ///   arrive.
    /// - The timeouts differ by 100 ms or less, which is the time of one message. The other servers
    ///   then become candidates before the first candidate's request reaches them.
    fn timing_problem(&self, since: Time) -> String {
        // Formats a duration as the console does.
        use jangada_script::internal::Time as Shown;
        let Timing { election_timeout_min: min, election_timeout_max: max, .. } = self.timing;
        let Some(round_trip) = self.last_vote_round_trip(since) else { return String::new() };
        let setting =
            format!("the election timeout (`election-timeout {}..{}`)", Shown(min), Shown(max));
        if round_trip >= min {
            format!(
                ": a vote took {} ms to arrive, and {setting} must be much longer than that \
                 (section 5.6)",
                round_trip.as_millis()
            )
        } else if max - min <= round_trip / 2 {
            format!(
                ": {setting} varies too little, so the servers keep becoming candidates together \
                 (section 5.2)"
            )
        } else {
            String::new()
        }
    }

    /// Returns the time from request to reply, for the last vote that arrived since this moment.
    fn last_vote_round_trip(&self, since: Time) -> Option<Duration> {
        let reply = self.message_before(u64::MAX, |event| {
            event.status == MessageStatus::Delivered
                && matches!(event.message, Message::RequestVoteReply(_))
        });
        let reply = reply.filter(|it| it.at >= since)?;

        // The matching request is the last one that the voter received before it sent the reply.
        let reply_sent = self.sending(reply)?;
        let request = self.message_before(reply_sent.seq, |event| {
            event.is_delivered(reply.what.to, reply.what.from)
                && matches!(event.message, Message::RequestVote(_))
        })?;
        let request_sent = self.sending(request)?;
        Some(reply.at.since(request_sent.at))
    }

    /// Returns the term of the last election that `server` won up to the time `until`, and the
    /// sequence number of that event.
    ///
    /// A run log that a single server has recorded lacks the elections of other servers. There, the
    /// event in which the recording server began to follow `server` counts as the election.
    fn last_election(&self, server: ServerId, until: Time) -> Option<(Term, u64)> {
        let has_sole_observer = self.run_log().sole_observer().is_some();
        self.run_log().events().rev().find_map(|event| match &event.what {
            Event::Became { server: id, term, leader, .. }
                if *leader == Some(server)
                    && (has_sole_observer || *id == server)
                    && event.at <= until =>
            {
                Some((*term, event.seq))
            }
            _ => None,
        })
    }

    /// Explains how the leader `last` lost its majority at the time `since`. It was elected in
    /// `term`, in the event `election_seq`.
    fn explain_leader_loss(
        &mut self,
        last: ServerId,
        (term, election_seq): (Term, u64),
        since: Time,
    ) {
        let run_log = self.run_log();
        let later_events = || run_log.events().filter(move |event| event.seq > election_seq);

        // The leader itself may have ended or stepped down.
        if let Some(event) = later_events().find(|event| event.what.changes() == Some(last))
            && let Some(how) = Loss::by(&event.what)
        {
            return self.lost_leadership(last, term, event.at, event.seq, &how, Rank::Near);
        }

        // Otherwise, the leader lost its followers. Find the last event at the time `since` in
        // which a server ended or changed its role, except a change that made it follow this
        // leader.
        let is_departure = |event: &&Record<Event>| match &event.what {
            Event::Became { leader, .. } => event.at == since && *leader != Some(last),
            Event::Ended { .. } => event.at == since,
            _ => false,
        };
        let Some(event) = later_events().rev().find(is_departure) else { return };
        match &event.what {
            Event::Became { role: RoleKind::PreCandidate | RoleKind::Candidate, .. } => {
                self.explain_candidacy(event);
            }
            Event::Became { server, why, .. } => {
                let text = format!("{server} left {last}, the leader of term {term}: {why}");
                self.add(Rank::Near, event.seq, event.at, text);
            }
            Event::Ended { server, how } => {
                self.add(Rank::Near, event.seq, event.at, format!("{server} {how}"));
            }
            _ => {}
        }
    }

    /// Adds a link for the campaign that begins with this event, with the responses. If `attempts`
    /// is given, the link says that this was the last of that many attempts by all servers.
    fn add_campaign(&mut self, rank: Rank, event: &Record<Event>, attempts: Option<usize>) {
        let Event::Became { server, role, term, .. } = event.what else { return };
        let pre_vote = role == RoleKind::PreCandidate;
        // A pre-vote asks about the next term.
        let term = if pre_vote { term.next() } else { term };
        let responses = self.describe_responses(server, term, pre_vote, event.seq);

        let kind = if pre_vote { "pre-votes" } else { "votes" };
        let mut text = format!("{server} asked for {kind}");
        if let Some(many) = attempts {
            text.push_str(&format!(", the last of {many} attempts by all servers"));
        }
        if !responses.is_empty() {
            text.push_str(&format!(": {}", responses.join(", ")));
        }
        self.add(rank, event.seq, event.at, text);
    }

    /// Describes how the peers responded to the campaign that `server` began at the sequence number
    /// `start`. Returns the clauses of a sentence.
    fn describe_responses(
        &self,
        server: ServerId,
        term: Term,
        pre_vote: bool,
        start: u64,
    ) -> Vec<String> {
        // The campaign lasts until the candidate's role changes again.
        let mut events = self.run_log().events();
        let ended = events.find(|it| it.seq > start && it.what.changes() == Some(server));
        let end = ended.map_or(u64::MAX, |it| it.seq);

        // Collect each peer's response: the reason for its refusal, or `None` for a granted vote.
        // Also note what last happened to the request to each peer, or to the peer's reply.
        let mut answers: BTreeMap<ServerId, Option<String>> = BTreeMap::new();
        let mut message_states: BTreeMap<ServerId, &'static str> = BTreeMap::new();
        let within = |it: &&Record<MessageEvent>| it.seq > start && it.seq < end;
        for record in self.run_log().messages().filter(within) {
            let message_event = &record.what;
            let peer = match &message_event.message {
                Message::RequestVote(request)
                    if message_event.from == server && request.pre_vote == pre_vote =>
                {
                    message_event.to
                }
                // A granted vote counts only if it is for this term. A refusal may name any term.
                Message::RequestVoteReply(reply)
                    if message_event.to == server
                        && reply.pre_vote == pre_vote
                        && (reply.vote.is_err() || reply.term == term) =>
                {
                    if message_event.status == MessageStatus::Delivered {
                        let refusal = reply.vote.err().map(|refusal| refusal.to_string());
                        answers.insert(message_event.from, refusal);
                    }
                    message_event.from
                }
                _ => continue,
            };
            let state = match &message_event.status {
                MessageStatus::Sent => "on the way",
                MessageStatus::Lost(why) if why.contains("cut") => "cut off",
                MessageStatus::Lost(why) if why.contains("down") => "down",
                MessageStatus::Lost(_) => "lost on the way",
                MessageStatus::Delivered => "the request arrived",
            };
            message_states.insert(peer, state);
        }

        response_clauses(answers, message_states)
    }
}

/// Returns the clauses that describe the responses to a campaign. `answers` has each peer's reason
/// for its refusal, or `None` for a granted vote. `message_states` says what last happened to the
/// request to each peer, or to its reply.
fn response_clauses(
    answers: BTreeMap<ServerId, Option<String>>,
    mut message_states: BTreeMap<ServerId, &'static str>,
) -> Vec<String> {
    // Group the peers that have not responded by the state of their last message.
    message_states.retain(|id, _| !answers.contains_key(id));
    let mut unanswered: BTreeMap<&str, Vec<ServerId>> = BTreeMap::new();
    for (id, state) in message_states {
        unanswered.entry(state).or_default().push(id);
    }

    // List the votes, the refusals and the missing responses.
    let granted = answers.iter().filter(|(_, refusal)| refusal.is_none()).map(|(id, _)| *id);
    let granted: Vec<ServerId> = granted.collect();
    let mut parts = Vec::new();
    if !granted.is_empty() {
        parts.push(format!("{} agreed", list(&granted)));
    }
    for (id, refusal) in answers {
        if let Some(why) = refusal {
            parts.push(format!("{id} refused ({why})"));
        }
    }
    for (state, ids) in unanswered {
        parts.push(format!("no answer from {} ({state})", list(&ids)));
    }
    parts
}

/// Returns whether a server would start an election when its election timeout ends. If its Raft
/// state is unknown, it is assumed to be eligible.
fn may_start_election(server: &ServerStatus) -> bool {
    let is_eligible = server.raft.as_ref().is_none_or(|raft| {
        let members = &raft.configuration;
        !raft.recovering && members.is_voter(server.id) && members.priority(server.id) > 0
    });
    server.is_up() && !server.leads() && is_eligible
}
