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

/// The most log entries for which a frame offers a question, per kind of question.
const MAX_ASKED_ENTRIES: usize = 40;

/// Returns a frame without lamps and questions. `entries` returns the end of a server's log.
pub(crate) fn frame(
    status: &ClusterStatus,
    chronicle: &Chronicle,
    mut entries: impl FnMut(&ServerStatus) -> Vec<Entry>,
) -> Frame {
    let unknown = Past::default();
    let server = |it: &ServerStatus| {
        server(it, status, chronicle.servers.get(&it.id).unwrap_or(&unknown), entries(it))
    };

    // Until a configuration is known, show every server as a voter.
    let members = match status.configuration() {
        Some(known) => Members {
            voters: known.incoming().to_vec(),
            old: Some(known.outgoing().to_vec()).filter(|old| !old.is_empty()),
            learners: known.learners().to_vec(),
        },
        None => Members {
            voters: status.servers.iter().map(|it| it.id).collect(),
            ..Members::default()
        },
    };

    Frame {
        now: Moment(status.at),
        end: Moment(status.at),
        servers: status.servers.iter().map(server).collect(),
        leader: status.leader().map(|leader| leader.id),
        members,
        links: status.servers.iter().flat_map(links).collect(),
        messages: chronicle.ended_messages(status.at).take(MAX_MESSAGES).collect(),
        latest: chronicle.latest.clone(),
        headline: chronicle.headline.clone(),
        ..Frame::default()
    }
}

pub(crate) fn entry(LogLine { index, term, command }: LogLine) -> Entry {
    Entry { index, term, kind: entry_kind(&command), text: command }
}

/// Describes one server for the page. `entries` is the end of its log.
fn server(it: &ServerStatus, cluster: &ClusterStatus, past: &Past, entries: Vec<Entry>) -> Server {
    let raft = it.raft.as_ref();
    let timer = it.timer.zip(cluster.timing).map(|(left, timing)| {
        let (kind, longest) = if it.leads() {
            ("heartbeat", timing.heartbeat)
        } else {
            ("election", timing.election_timeout_max)
        };
        Timer { kind, due: Moment(cluster.at + left), longest: milliseconds(longest.max(left)) }
    });

    let peer = |peer: &PeerStatus| Peer {
        id: peer.id,
        next_index: peer.next_index,
        match_index: peer.match_index,
        alive: peer.alive,
        snapshot: peer.fetched.is_some(),
    };

    let snapshot = raft.map_or(it.sizes.snapshot.index, |raft| raft.snapshot);
    let before_entries = entries.first().map_or(snapshot, |first| first.index.previous());
    let campaigns = matches!(it.role, Some(RoleKind::Candidate | RoleKind::PreCandidate));

    Server {
        id: it.id,
        condition: match it.condition {
            Condition::Running => "running",
            Condition::Paused => "paused",
            Condition::Crashed => "crashed",
            Condition::Stopped => "stopped",
            Condition::Failed => "failed",
        },
        role: it.role.map(role_name),
        stale: it.stale,
        membership: match cluster.membership(it.id) {
            Membership::Voter => "voter",
            Membership::Joining => "joining",
            Membership::Leaving => "leaving",
            Membership::Learner => "learner",
            Membership::NonMember => "none",
        },
        term: it.term,
        voted_for: it.voted_for,
        follows: it.leader.filter(|leader| *leader != it.id),
        votes: (campaigns && past.role == it.role).then(|| past.votes.clone()),
        timer,
        speed: match it.latency {
            latency if latency >= SLOW => "slow",
            latency if latency >= NORMAL => "normal",
            _ => "fast",
        },
        latency: milliseconds(it.latency),
        notes: notes(it),
        log: Log {
            base: raft.map_or(before_entries.min(snapshot), |raft| raft.log_base),
            snapshot,
            durable: raft.map_or(it.last_log.index, |raft| raft.durable_index),
            commit: it.commit_index,
            applied: it.applied_index,
            last: it.last_log.index,
            last_term: it.last_log.term,
            entries,
            overwritten: past.overwritten.iter().copied().collect(),
        },
        peers: raft.map_or_else(Vec::new, |raft| raft.peers.iter().map(peer).collect()),
    }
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
    let lamp_of = |it: &Violated| {
        LAMPS.iter().map(|(id, ..)| *id).find(|id| *id == it.property).unwrap_or("other")
    };
    let lamp = |(id, name, text): (&'static str, _, _)| {
        let violation = violations.iter().find(|it| lamp_of(it) == id).map(|it| match id {
            "other" if !has_student_servers() => {
                Dated { at: it.at, text: format!("{}: {}", it.property, it.text) }
            }
            _ => Dated { at: it.at, text: it.text.clone() },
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

    // Ask about the cluster unless a quorum follows a leader.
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

    // Ask about the newest entries that are uncommitted, and the newest that were overwritten.
    let highest =
        |of: fn(&ServerStatus) -> Index| status.servers.iter().map(of).max().unwrap_or_default();
    let committed = highest(|it| it.commit_index).max(chronicle.committed);
    let last = highest(|it| it.last_log.index);
    let uncommitted = committed.0 + 1..=last.0;
    let entry = |index| ask(AnyQuestion::NotCommitted(index), "entry", None, Some(index));
    questions.extend(uncommitted.rev().take(MAX_ASKED_ENTRIES).map(Index).map(entry));
    let lost = chronicle.servers.values().flat_map(|past| &past.overwritten);
    let lost: BTreeSet<_> = lost.map(|it| (it.index, it.term)).collect();
    for (index, term) in lost.into_iter().rev().take(MAX_ASKED_ENTRIES) {
        questions.push(ask(
            AnyQuestion::Overwritten(index, Some(term)),
            "entry",
            None,
            Some(index),
        ));
    }
    questions
}
