//! A *frame* is everything that the laboratory page draws for one moment. This module builds the
//! part that all engines (sandbox, real cluster and recording) share, from a cluster's status and
//! its recorded history, the `Chronicle`.
//!
//! A frame includes *lamps*, which show whether each safety property holds, and the `why` questions
//! that the page can offer.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada_engine::internal::has_student_servers;
use jangada_engine::{ClusterStatus, Condition, LogLine, Membership, ServerStatus};
use jangada_raft::{Index, PeerStatus, RoleKind, ServerId};
use jangada_script::internal::{AnyInquiry, AnyQuestion, NORMAL, SLOW, Time};
use jangada_storage::DiskSpeed;

use crate::chronicle::{Chronicle, MAX_MESSAGES, Past, Violated};
use crate::figures::LAMPS;
use crate::message::{entry_kind, role_name};
use crate::protocol::{
    self, Dated, Entry, Frame, Lamp, Link, Log, Members, Moment, Peer, Server, Timer, milliseconds,
};

/// The maximum number of log entries for which a frame offers a question, per kind of question.
const MAX_ASKED_ENTRIES: usize = 40;

/// Returns a frame without lamps and questions. `entries` returns the last entries of a server's
/// log. It is called once for each server, in the order of `status.servers`.
pub(crate) fn frame(
    status: &ClusterStatus,
    chronicle: &Chronicle,
    mut entries: impl FnMut(&ServerStatus) -> Vec<Entry>,
) -> Frame {
    let unknown = Past::default();
    let describe = |server: &ServerStatus| {
        let past = chronicle.servers.get(&server.id).unwrap_or(&unknown);
        describe_server(server, status, past, entries(server))
    };

    // Until a configuration is known, show every server as a voter.
    let members = match status.configuration() {
        Some(configuration) => Members {
            voters: configuration.incoming().to_vec(),
            old: Some(configuration.outgoing().to_vec()).filter(|old| !old.is_empty()),
            learners: configuration.learners().to_vec(),
        },
        None => Members {
            voters: status.servers.iter().map(|it| it.id).collect(),
            ..Members::default()
        },
    };

    Frame {
        now: Moment(status.at),
        end: Moment(status.at),
        servers: status.servers.iter().map(describe).collect(),
        leader: status.leader().map(|leader| leader.id),
        members,
        links: status.servers.iter().flat_map(links).collect(),
        messages: chronicle.ended_messages(status.at).take(MAX_MESSAGES).collect(),
        latest: chronicle.latest.clone(),
        headline: chronicle.headline.clone(),
        ..Frame::default()
    }
}

/// Describes a log entry for the page.
pub(crate) fn entry(LogLine { index, term, command }: LogLine) -> Entry {
    Entry { index, term, kind: entry_kind(&command), text: command }
}

/// Describes one server for the page. `past` is its recorded history, and `entries` are the last
/// entries of its log.
fn describe_server(
    server: &ServerStatus,
    cluster: &ClusterStatus,
    past: &Past,
    entries: Vec<Entry>,
) -> Server {
    let raft = server.raft.as_ref();
    let peer = |peer: &PeerStatus| Peer {
        id: peer.id,
        next_index: peer.next_index,
        match_index: peer.match_index,
        alive: peer.alive,
        snapshot: peer.fetched.is_some(),
    };

    // Show the votes that a candidate has collected. They come from `past`. If `past` has another
    // role for the server, it is out of date, and its votes are not those of the current election.
    let is_campaigning = matches!(server.role, Some(RoleKind::Candidate | RoleKind::PreCandidate));
    let shows_votes = is_campaigning && past.role == server.role;

    Server {
        id: server.id,
        condition: match server.condition {
            Condition::Running => "running",
            Condition::Paused => "paused",
            Condition::Crashed => "crashed",
            Condition::Stopped => "stopped",
            Condition::Failed => "failed",
        },
        role: server.role.map(role_name),
        stale: server.stale,
        membership: match cluster.membership(server.id) {
            Membership::Voter => "voter",
            Membership::Joining => "joining",
            Membership::Leaving => "leaving",
            Membership::Learner => "learner",
            Membership::NonMember => "none",
        },
        term: server.term,
        voted_for: server.voted_for,
        follows: server.leader.filter(|leader| *leader != server.id),
        votes: shows_votes.then(|| past.votes.clone()),
        timer: timer(server, cluster),
        speed: match server.latency {
            latency if latency >= SLOW => "slow",
            latency if latency >= NORMAL => "normal",
            _ => "fast",
        },
        latency: milliseconds(server.latency),
        notes: notes(server),
        log: describe_log(server, past, entries),
        peers: raft.map_or_else(Vec::new, |raft| raft.peers.iter().map(peer).collect()),
    }
}

/// Describes a server's log for the page. `entries` are the last entries of that log.
fn describe_log(server: &ServerStatus, past: &Past, entries: Vec<Entry>) -> Log {
    let raft = server.raft.as_ref();

    // `raft` is the status of the Raft core. It is missing while the server is down, for example.
    // The log's `base`, its last compacted index, is then estimated: it lies before the first of
    // `entries`, and cannot be after the snapshot. The whole log then counts as durable.
    let snapshot = raft.map_or(server.sizes.snapshot.index, |raft| raft.snapshot);
    let before_entries = entries.first().map_or(snapshot, |first| first.index.previous());

    Log {
        base: raft.map_or(before_entries.min(snapshot), |raft| raft.log_base),
        snapshot,
        durable: raft.map_or(server.last_log.index, |raft| raft.durable_index),
        commit: server.commit_index,
        applied: server.applied_index,
        last: server.last_log.index,
        last_term: server.last_log.term,
        entries,
        overwritten: past.overwritten.iter().copied().collect(),
    }
}

/// Describes a leader's heartbeat timer, or another server's election timer. Returns `None` if the
/// timer or the cluster's timing is unknown.
fn timer(server: &ServerStatus, cluster: &ClusterStatus) -> Option<Timer> {
    let remaining = server.timer?;
    let timing = cluster.timing?;
    let (kind, longest) = if server.leads() {
        ("heartbeat", timing.heartbeat)
    } else {
        ("election", timing.election_timeout_max)
    };
    Some(Timer {
        kind,
        due: Moment(cluster.at + remaining),
        longest: milliseconds(longest.max(remaining)),
    })
}

/// Describes the faults that currently affect a server.
fn notes(server: &ServerStatus) -> Vec<String> {
    let recovering = server.raft.as_ref().is_some_and(|raft| raft.recovering);
    let notes = [
        server.failure.as_ref().map(ToString::to_string),
        recovering.then(|| "it recovers from the loss of its disk".to_owned()),
        server.disk_full.then(|| "its disk is full".to_owned()),
        (server.disk != DiskSpeed::default()).then(|| "its disk is slow".to_owned()),
        match server.apply {
            Some(Duration::ZERO) => None,
            Some(time) => Some(format!("it takes {} to apply entries", Time(time))),
            None => Some("its state machine is stalled".to_owned()),
        },
        server.clock.as_ref().map(|_| "its clock is wrong".to_owned()),
    ];
    notes.into_iter().flatten().collect()
}

/// Describes the network conditions on a server's outgoing links.
fn links(server: &ServerStatus) -> impl Iterator<Item = Link> {
    server.links.iter().map(|(to, rule)| Link {
        from: server.id,
        to: *to,
        cut: rule.cut,
        latency: milliseconds(rule.latency),
        jitter: milliseconds(rule.jitter),
        loss: rule.loss,
        duplicate: rule.duplicate,
        reorder: rule.reorder,
    })
}

/// Returns a lamp for each safety property, with its first violation, if any.
pub(crate) fn lamps(violations: &[Violated]) -> Vec<Lamp> {
    // A property without a lamp of its own belongs to the lamp `other`.
    let lamp_id_of = |violated: &Violated| {
        LAMPS.iter().map(|(id, ..)| *id).find(|id| *id == violated.property).unwrap_or("other")
    };

    let lamp = |(id, name, text): (&'static str, _, _)| {
        let first_violation = violations.iter().find(|violated| lamp_id_of(violated) == id);
        let violation = first_violation.map(|violated| match id {
            // The lamp `other` stands for several properties, so its text names the violated one.
            "other" if !has_student_servers() => {
                Dated { at: violated.at, text: format!("{}: {}", violated.property, violated.text) }
            }
            _ => Dated { at: violated.at, text: violated.text.clone() },
        });
        match id {
            "other" if has_student_servers() => {
                let text = "Your program follows the protocol, and the rules of the exercise.";
                Lamp { id, name: "Exercise rules", text, violation }
            }
            _ => Lamp { id, name, text, violation },
        }
    };
    LAMPS.map(lamp).into()
}

/// Returns the `why` questions that have an answer at this moment.
pub(crate) fn questions(status: &ClusterStatus, chronicle: &Chronicle) -> Vec<protocol::Question> {
    let ask = |question, about, server: Option<ServerId>, index| {
        let line = AnyInquiry { question, at: None }.to_string();
        protocol::Question { line, about, server, index }
    };
    let mut questions = Vec::new();

    // Offer to explain why there is no leader, unless a quorum follows a leader.
    let has_quorum = |leader: &ServerStatus| {
        let follows =
            |id| status.server(id).is_some_and(|it| it.is_up() && it.leader == Some(leader.id));
        status.configuration().is_none_or(|members| members.reached_by_quorum(follows))
    };
    if !status.leader().is_some_and(has_quorum) {
        questions.push(ask(AnyQuestion::NoLeader, "cluster", None, None));
    }

    for (&id, past) in &chronicle.servers {
        if past.lost_leadership {
            questions.push(ask(AnyQuestion::LostLeadership(id), "server", Some(id), None));
        }
        if past.refused_vote {
            questions.push(ask(AnyQuestion::RefusedVote(id), "vote", Some(id), None));
        }
    }

    // Offer a question about each of the newest uncommitted entries.
    let highest = |index_of: fn(&ServerStatus) -> Index| {
        status.servers.iter().map(index_of).max().unwrap_or_default()
    };
    let committed = highest(|it| it.commit_index).max(chronicle.committed);
    let last = highest(|it| it.last_log.index);
    let uncommitted = committed.0 + 1..=last.0;
    let ask_not_committed =
        |index| ask(AnyQuestion::NotCommitted(index), "entry", None, Some(index));
    questions.extend(uncommitted.rev().take(MAX_ASKED_ENTRIES).map(Index).map(ask_not_committed));

    // Offer a question about each of the newest entries that any server has overwritten.
    let overwritten: BTreeSet<_> = chronicle
        .servers
        .values()
        .flat_map(|past| &past.overwritten)
        .map(|entry| (entry.index, entry.term))
        .collect();
    for (index, term) in overwritten.into_iter().rev().take(MAX_ASKED_ENTRIES) {
        questions.push(ask(
            AnyQuestion::Overwritten(index, Some(term)),
            "entry",
            None,
            Some(index),
        ));
    }
    questions
}
