//! A *symptom* is the fact that a `why` question asks about, such as a missing leader. This module
//! finds the symptom in a run.
//!
//! It also decides whether another run reproduces the symptom. That is how a cause is found: the
//! other run is a replay with some commands left out.
//!
//! A run is examined through its `RunLog`, the record of its events and messages, which is not a
//! Raft log. A `seq` is a sequence number in that record.
//!
//! Four methods of `Symptom` compare runs:
//!
//! - `is_shown_by` checks whether a replay with some commands left out has the symptom at all.
//! - `arises_alike_in` checks whether the symptom also came about in the same way in that replay.
//! - `is_same_incident` checks whether a replay with all commands has repeated the incident of a
//!   live run, possibly with other leaders.
//! - `resembles` compares the kinds of two symptoms and the leaders that they name, but no times.

use std::time::Duration;

use jangada_engine::{ClusterStatus, ServerStatus};
use jangada_raft::{
    Index, Message, Position, RoleChangeReason, RoleKind, ServerId, Term, Time, Timing, VoteRefusal,
};
use jangada_script::internal::AnyQuestion;

use super::leadership::Leadership;
use super::phrase::list;
use super::run_log::{Event, MessageStatus, Record, RunLog};

/// A fact about a run whose cause is asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Symptom {
    /// There is no leader that a majority follows.
    NoLeader {
        /// The moment that the question is about.
        at: Time,
        /// Since when there has been no leader.
        since: Time,
        /// The previous leader.
        last: Option<ServerId>,
    },
    /// This server was the leader of this term, and no longer is.
    LostLeadership {
        /// The former leader.
        server: ServerId,
        /// The term that it led.
        term: Term,
        /// When it was elected.
        since: Time,
        /// When it stopped leading.
        at: Time,
        /// The sequence number of that event in the run log.
        seq: u64,
        /// How it stopped leading.
        how: Loss,
    },
    /// This entry is in a log and is not committed.
    NotCommitted {
        /// The index of the entry.
        index: Index,
        /// The moment that the question is about.
        at: Time,
        /// The highest committed index.
        committed: Index,
        /// A lower bound on how long the entry has been in a log without being committed.
        age: Duration,
    },
    /// This server refused this candidate its vote.
    RefusedVote {
        /// The server that refused.
        voter: ServerId,
        /// The server that asked.
        candidate: ServerId,
        /// When the vote was refused.
        at: Time,
        /// The sequence number of the refusal in the run log.
        seq: u64,
        /// The term that the refusal names.
        term: Term,
        /// Whether the candidate asked only for a pre-vote.
        pre_vote: bool,
        /// The voter's reason.
        reason: VoteRefusal,
    },
    /// This server was the first to discard this entry.
    Overwritten {
        /// The index and the term of the lost entry.
        entry: Position,
        /// The first server to discard the entry.
        server: ServerId,
        /// When the entry was first stored.
        since: Time,
        /// When it was overwritten.
        at: Time,
        /// The sequence number of that event in the run log.
        seq: u64,
    },
}

/// How a leader stops leading.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Loss {
    /// Its process ended in this way.
    Ended(String),
    /// It became a follower.
    SteppedDown(RoleChangeReason),
}

impl Loss {
    /// Returns how `event` ends the leadership of its server, assuming that the server was leading.
    /// Returns `None` if the event is neither a change of role nor the end of a process.
    pub(super) fn by(event: &Event) -> Option<Self> {
        match event {
            Event::Became { why, .. } => Some(Self::SteppedDown(*why)),
            Event::Ended { how, .. } => Some(Self::Ended(how.clone())),
            _ => None,
        }
    }
}

/// What was observed of a run up to some moment.
pub struct Observation {
    /// The events and messages.
    pub run_log: RunLog,
    /// The status of the cluster at each of the [`Symptom::observation_times`]. Empty if the run is
    /// known only from its recorded events.
    pub statuses: Vec<ClusterStatus>,
    /// The number of servers that bootstrapped the cluster.
    pub servers: u64,
}

/// Whether another run has the same symptom.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reproduced {
    /// The symptom occurs there too.
    Yes,
    /// The symptom does not occur there.
    No,
    /// The runs cannot be compared, because something that the symptom presupposes is missing. For
    /// example, a server cannot lose its leadership in a run in which it never leads.
    Unclear,
}

/// The ages that an uncommitted entry can be found to have.
///
/// To estimate how long an entry has been waiting, the logs are observed at each of these intervals
/// before the moment in question. The earliest observation that has the entry gives its age. For
/// example, an entry that existed 20 ms before, but not 100 ms before, has the age 20 ms.
const AGES: [Duration; 4] = [
    Duration::from_millis(100),
    Duration::from_millis(20),
    Duration::from_millis(1),
    Duration::ZERO,
];

/// Ends a statement that something did not happen, if the run is so long that its oldest events
/// were dropped.
const IN_RECENT_EVENTS: &str =
    "in the recent events that are kept. To ask about an earlier time, add `at TIME`";

/// Returns when to observe the servers, to find out whether `question` has a symptom at this
/// moment.
pub fn observation_times(question: AnyQuestion, at: Time) -> Vec<Time> {
    match question {
        AnyQuestion::NotCommitted(_) => AGES.iter().map(|age| before(at, *age)).collect(),
        _ => vec![at],
    }
}

/// Returns the time that is `age` before `at`, but not before the start of the run.
fn before(at: Time, age: Duration) -> Time {
    Time::default() + at.since(Time::default() + age)
}

impl Symptom {
    /// Returns the symptom that the question is about. If there is none at the time `at`, the error
    /// is a sentence that says what is true instead.
    pub fn find(
        question: AnyQuestion,
        at: Time,
        observation: &Observation,
    ) -> Result<Self, String> {
        match question {
            AnyQuestion::NoLeader => Self::no_leader(at, observation),
            AnyQuestion::LostLeadership(server) => Self::lost_leadership(server, observation),
            AnyQuestion::NotCommitted(index) => Self::not_committed(index, at, observation),
            AnyQuestion::RefusedVote(voter) => Self::refused_vote(voter, observation),
            AnyQuestion::Overwritten(index, term) => {
                Self::overwritten(index, term, &observation.run_log)
            }
        }
    }

    fn no_leader(at: Time, observation: &Observation) -> Result<Self, String> {
        let leadership = Leadership::of(&observation.run_log, observation.servers);
        match leadership.at(at) {
            (since, None) => Ok(Self::NoLeader { at, since, last: leadership.last_until(since) }),
            (since, Some(leader)) => Err(format!(
                "There is a leader: {leader}, which a majority has followed since {since} s."
            )),
        }
    }

    fn lost_leadership(server: ServerId, observation: &Observation) -> Result<Self, String> {
        let reigns = reigns(server, &observation.run_log);
        let lost = reigns.iter().rev().find_map(|reign| {
            let Record { at, seq, what } = reign.end?;
            let since = reign.since;
            let term = reign.term;
            let how = Loss::by(what)?;
            Some(Self::LostLeadership { server, term, since, at: *at, seq: *seq, how })
        });
        if let Some(lost) = lost {
            return Ok(lost);
        }

        // The server has not lost a leadership: either it has never led, or it still considers
        // itself the leader.
        let Some(Reign { since, term, .. }) = reigns.last() else {
            if !observation.run_log.has_all_events() {
                return Err(format!("{server} was not the leader {IN_RECENT_EVENTS}."));
            }
            return Err(format!("{server} has never been the leader."));
        };
        let elected = observation.run_log.elected();
        Err(match elected.last_key_value().filter(|(later, _)| *later > term) {
            Some((later, successor)) => format!(
                "{server} has led term {term} since {since} s, and has not heard that {successor} \
                 was elected in term {later}."
            ),
            None => format!("{server} leads: it has led term {term} since {since} s."),
        })
    }

    fn not_committed(index: Index, at: Time, observation: &Observation) -> Result<Self, String> {
        let Some(now) = observation.statuses.last() else {
            return Err("The simulated cluster has stopped.".to_owned());
        };
        let committed = committed(now, &observation.run_log);
        if committed >= index {
            return Err(describe_committed(index, now, &observation.run_log));
        }
        let has_entry = |status: &ClusterStatus| highest_log_index(status) >= index;
        if !has_entry(now) {
            return Err(format!(
                "No log has an entry {index}: the longest ends at {}.",
                highest_log_index(now)
            ));
        }

        // There is one status for each of `AGES`. Take the oldest in which some log has the entry.
        let mut ages = AGES.iter().zip(&observation.statuses);
        let age =
            ages.find(|(_, status)| has_entry(status)).map_or(Duration::ZERO, |(age, _)| *age);
        Ok(Self::NotCommitted { index, at, committed, age })
    }

    fn refused_vote(voter: ServerId, observation: &Observation) -> Result<Self, String> {
        // Find the last refusal that the voter has sent.
        for record in observation.run_log.messages().rev() {
            let event = &record.what;
            if let Message::RequestVoteReply(reply) = event.message
                && let Err(reason) = reply.vote
                && event.from == voter
                && event.status == MessageStatus::Sent
            {
                return Ok(Self::RefusedVote {
                    voter,
                    candidate: event.to,
                    at: record.at,
                    seq: record.seq,
                    term: reply.term,
                    pre_vote: reply.pre_vote,
                    reason,
                });
            }
        }
        Err(if observation.run_log.is_whole() {
            format!("{voter} has refused nobody its vote.")
        } else {
            format!("{voter} has refused nobody its vote {IN_RECENT_EVENTS}.")
        })
    }

    fn overwritten(index: Index, term: Option<Term>, run_log: &RunLog) -> Result<Self, String> {
        // The run log records stored and overwritten entries only at the `index` that the question
        // names. So it is enough to compare the term, if the question gives one.
        let is_asked_about = |entry: Position| term.is_none_or(|term| term == entry.term);
        let losses = || {
            run_log.events().filter_map(|event| match event.what {
                Event::Overwritten { server, entry, .. } if is_asked_about(entry) => {
                    Some((entry, server, event))
                }
                _ => None,
            })
        };

        // Explain the entry that was overwritten most recently, at the first server that discarded
        // it.
        let latest = losses().next_back();
        let first = latest.and_then(|(latest, ..)| losses().find(|(entry, ..)| *entry == latest));
        if let Some((entry, server, &Record { at, seq, .. })) = first {
            let since = run_log.copies(entry).next().map_or(at, |(_, event)| event.at);
            return Ok(Self::Overwritten { entry, server, since, at, seq });
        }

        // The entry was not overwritten, so say what is true instead.
        let name = term.map_or(index.to_string(), |term| Position::new(term, index).to_string());
        let stores = |event: &Record<Event>| {
            matches!(event.what, Event::Stored { entry, .. }
                if is_asked_about(entry))
        };
        Err(if !run_log.has_all_events() {
            format!("Entry {name} was not overwritten {IN_RECENT_EVENTS}.")
        } else if run_log.events().any(stores) {
            format!("Entry {name} has not been overwritten in any log.")
        } else {
            format!("No server has stored an entry {name} in this run.")
        })
    }

    /// Returns the log index whose entries another run must record, so that it can be checked for
    /// this symptom.
    pub fn watched_index(&self) -> Option<Index> {
        if let Self::Overwritten { entry, .. } = self { Some(entry.index) } else { None }
    }

    /// Returns whether two symptoms are of the same kind, and about the same former leader if they
    /// name one. A leadership must also have been lost in the same way. The times may differ.
    pub(super) fn resembles(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::NoLeader { last, .. }, Self::NoLeader { last: other_last, .. }) => {
                last == other_last
            }
            (
                Self::LostLeadership { server, how, .. },
                Self::LostLeadership { server: other_server, how: other_how, .. },
            ) => server == other_server && how == other_how,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// Returns whether `other`, from a run with the same orders, is the same incident. That run may
    /// have had other leaders, and its times may differ a little.
    pub fn is_same_incident(&self, other: &Self, timing: &Timing) -> bool {
        let has_same_details = match (self, other) {
            (
                Self::RefusedVote { candidate, pre_vote, reason, .. },
                Self::RefusedVote {
                    candidate: other_candidate,
                    pre_vote: other_pre_vote,
                    reason: other_reason,
                    ..
                },
            ) => {
                candidate == other_candidate && pre_vote == other_pre_vote && reason == other_reason
            }
            _ => true,
        };
        has_same_details && are_close(self.at(), other.at(), timing)
    }

    /// Returns when the symptom occurred or, if it is a lasting state, when it was observed.
    pub fn at(&self) -> Time {
        match self {
            Self::NoLeader { at, .. }
            | Self::LostLeadership { at, .. }
            | Self::NotCommitted { at, .. }
            | Self::RefusedVote { at, .. }
            | Self::Overwritten { at, .. } => *at,
        }
    }

    /// Returns the symptom's sequence number in the run log. Only earlier steps can have caused it.
    pub fn seq(&self) -> u64 {
        match self {
            Self::NoLeader { .. } | Self::NotCommitted { .. } => u64::MAX,
            Self::LostLeadership { seq, .. }
            | Self::RefusedVote { seq, .. }
            | Self::Overwritten { seq, .. } => *seq,
        }
    }

    /// Returns when the symptom began, as far as that is known.
    pub fn onset(&self) -> Time {
        match self {
            Self::NoLeader { since, .. } | Self::Overwritten { since, .. } => *since,
            Self::LostLeadership { at, .. } | Self::RefusedVote { at, .. } => *at,
            Self::NotCommitted { at, age, .. } => before(*at, *age),
        }
    }

    /// Returns the times at which to take the cluster's status in another run, to check that run
    /// for this symptom. That run ends at the last of these times.
    pub fn observation_times(&self, timing: &Timing) -> Vec<Time> {
        match self {
            Self::NoLeader { at, .. } => vec![*at],
            Self::LostLeadership { at, .. }
            | Self::RefusedVote { at, .. }
            | Self::Overwritten { at, .. } => {
                // The event may come a little later in the other run, so let that run go on longer.
                vec![*at + slack(timing)]
            }
            Self::NotCommitted { at, age, .. } => vec![before(*at, *age), *at],
        }
    }

    /// Returns a copy of the symptom for use with another run. `translate` maps a time in this run
    /// to the corresponding time in the other run.
    #[must_use]
    pub fn moved(&self, translate: impl Fn(Time) -> Time) -> Self {
        let mut moved = self.clone();
        match &mut moved {
            Self::NoLeader { at, since, .. }
            | Self::LostLeadership { at, since, .. }
            | Self::Overwritten { at, since, .. } => {
                *at = translate(*at);
                *since = translate(*since);
            }
            Self::NotCommitted { at, .. } | Self::RefusedVote { at, .. } => *at = translate(*at),
        }
        moved
    }

    /// Returns whether the symptom has arisen in the same way in another run that reproduces it:
    /// the same leader was lost at about the same time, or the same entry is stuck.
    pub fn arises_alike_in(&self, observation: &Observation, timing: &Timing) -> bool {
        let in_other_run = match *self {
            Self::NoLeader { at, .. } => Self::no_leader(at, observation),
            Self::LostLeadership { server, .. } => Self::lost_leadership(server, observation),
            Self::NotCommitted { index, at, .. } => Self::not_committed(index, at, observation),
            // For these, `is_shown_by` has already required the same refusal or the same entry.
            Self::RefusedVote { .. } | Self::Overwritten { .. } => return true,
        };
        in_other_run
            .is_ok_and(|it| self.resembles(&it) && are_close(self.onset(), it.onset(), timing))
    }

    /// Returns whether another run reproduces the symptom. `observation` must have that run's
    /// status at each of the symptom's `observation_times`.
    pub fn is_shown_by(&self, observation: &Observation, timing: &Timing) -> Reproduced {
        match self {
            Self::NoLeader { at, last, .. } => {
                let leadership = Leadership::of(&observation.run_log, observation.servers);
                // A run that has never had a leader says nothing about why one was lost.
                match (last, leadership.last_until(*at)) {
                    (Some(_), None) => Reproduced::Unclear,
                    _ => {
                        let (_, leader) = leadership.at(*at);
                        Reproduced::from(leader.is_none())
                    }
                }
            }
            Self::LostLeadership { server, since, at, .. } => {
                // Find the server's last period as leader that overlaps the original period, from
                // `since` to `at`. The symptom is reproduced if that period has ended too.
                let reigns = reigns(*server, &observation.run_log);
                let overlaps = |reign: &&Reign<'_>| {
                    reign.since < *at && reign.end.is_none_or(|end| end.at > *since)
                };
                match reigns.iter().rfind(overlaps) {
                    None => Reproduced::Unclear,
                    Some(reign) => Reproduced::from(reign.end.is_some()),
                }
            }
            Self::NotCommitted { index, .. } => {
                // `now` is the moment in question, and `then` is earlier by the entry's `age`.
                let [then, now] = observation.statuses.as_slice() else {
                    return Reproduced::Unclear;
                };

                // The symptom is reproduced if some entry existed `then` and is still uncommitted
                // `now`, whatever its index. It is absent if `index` is committed. Otherwise, no
                // log had reached `index` in time, so this run says nothing about that entry.
                let committed = committed(now, &observation.run_log);
                if highest_log_index(then) > committed {
                    Reproduced::Yes
                } else if committed >= *index {
                    Reproduced::No
                } else {
                    Reproduced::Unclear
                }
            }
            Self::Overwritten { entry, .. } => {
                let run_log = &observation.run_log;
                // A run in which no server has stored the entry says nothing about its loss.
                match run_log.copies(*entry).next() {
                    None => Reproduced::Unclear,
                    Some(_) => {
                        Self::overwritten(entry.index, Some(entry.term), run_log).is_ok().into()
                    }
                }
            }
            Self::RefusedVote { voter, candidate, at, pre_vote, reason, .. } => {
                // Look for a refusal between the same servers, at about the same time. It must also
                // have the same reason, because another election may follow soon, with refusals of
                // its own. For `LeaderAlive`, it does not matter which leader the reason names.
                let is_same_reason = |other: VoteRefusal| match (reason, other) {
                    (VoteRefusal::LeaderAlive(_), VoteRefusal::LeaderAlive(_)) => true,
                    _ => *reason == other,
                };
                let refuses = |message: &Message| {
                    matches!(message, Message::RequestVoteReply(reply)
                        if reply.pre_vote == *pre_vote && reply.vote.is_err_and(is_same_reason))
                };
                let earliest = before(*at, slack(timing));
                Reproduced::from(observation.run_log.messages().any(|record| {
                    record.at >= earliest
                        && record.what.is_sent(*voter, *candidate)
                        && refuses(&record.what.message)
                }))
            }
        }
    }
}

impl From<bool> for Reproduced {
    fn from(shows: bool) -> Self {
        if shows { Self::Yes } else { Self::No }
    }
}

/// Returns by how much the times of two runs may differ if they are to count as the same.
fn slack(timing: &Timing) -> Duration {
    timing.election_timeout_max.saturating_mul(2)
}

fn are_close(one: Time, other: Time, timing: &Timing) -> bool {
    one.since(other).max(other.since(one)) <= slack(timing)
}

/// One period in which a server was the leader.
struct Reign<'a> {
    since: Time,
    term: Term,
    /// The event that ended the period, or `None` if the server still leads.
    end: Option<&'a Record<Event>>,
}

/// Returns the periods in which `server` was the leader, oldest first.
fn reigns(server: ServerId, run_log: &RunLog) -> Vec<Reign<'_>> {
    let mut reigns: Vec<Reign<'_>> = Vec::new();
    for event in run_log.events().filter(|event| event.what.changes() == Some(server)) {
        if let Event::Became { role: RoleKind::Leader, term, .. } = &event.what {
            reigns.push(Reign { since: event.at, term: *term, end: None });
        } else if let Some(Reign { end: end @ None, .. }) = reigns.last_mut() {
            *end = Some(event);
        }
    }
    reigns
}

/// Returns the highest index that is known to be committed, even if the servers that knew it have
/// crashed since.
fn committed(status: &ClusterStatus, run_log: &RunLog) -> Index {
    let known = status.servers.iter().map(|server| server.commit_index).max();
    known.unwrap_or_default().max(run_log.committed())
}

/// Describes which servers know that this entry is committed, and which have a conflicting one.
fn describe_committed(index: Index, now: &ClusterStatus, run_log: &RunLog) -> String {
    let (knowing, others): (Vec<&ServerStatus>, Vec<&ServerStatus>) =
        now.servers.iter().partition(|it| it.commit_index >= index);
    let who: Vec<ServerId> = knowing.iter().map(|it| it.id).collect();
    let known = match who.len() {
        0 => {
            return format!(
                "{index} is committed, but the servers that knew it have crashed or restarted since."
            );
        }
        1 => format!("{index} is committed: {} knows it.", list(&who)),
        _ => format!("{index} is committed: {} know it.", list(&who)),
    };
    let Some(term) = term_of(index, &knowing, run_log) else { return known };

    // Terms never decrease along a log. So a log that reaches the index but ends in an older term
    // must have a different entry there.
    let has_conflict = |it: &&&ServerStatus| it.last_log.index >= index && it.last_log.term < term;
    let conflicting: Vec<ServerId> = others.iter().filter(has_conflict).map(|it| it.id).collect();
    let have = match conflicting.len() {
        0 => return known,
        1 => "has",
        _ => "have",
    };
    format!(
        "{known} That is the entry of term {term}; {} {have} another one there, of an older term, \
         which will be replaced.",
        list(&conflicting)
    )
}

/// Returns the term of the committed entry at `index`, if it can be inferred from the `knowing`
/// servers, which know that it is committed. One of them must have it as its last entry, or must
/// have sent it as the `prev_log` of an `AppendEntries`.
fn term_of(index: Index, knowing: &[&ServerStatus], run_log: &RunLog) -> Option<Term> {
    let last = knowing.iter().map(|it| it.last_log).find(|last| last.index == index);
    let sent = || {
        run_log.messages().rev().find_map(|message_event| match message_event.what.message {
            Message::AppendEntries(append)
                if append.prev_log.index == index
                    && knowing.iter().any(|it| it.id == message_event.what.from) =>
            {
                Some(append.prev_log)
            }
            _ => None,
        })
    };
    last.or_else(sent).map(|entry| entry.term)
}

/// Returns the last index of the longest log.
fn highest_log_index(status: &ClusterStatus) -> Index {
    status.servers.iter().map(|server| server.last_log.index).max().unwrap_or_default()
}
