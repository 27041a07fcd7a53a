//! The laboratory page narrates a run as it plays. This module turns each step of a server into a
//! *happening*: a sentence, with the rule of the Raft paper that the server follows. A happening is
//! either *routine*, such as a heartbeat, or *notable*, such as an election.
//!
//! In an exercise, the servers run a student's program (`has_student_servers`). The sentences then
//! do not claim that a server's step is justified, because the program may be wrong.
//!
//! A parameter named `past` is what is known about a server from the earlier lines of the trace,
//! such as its role and term.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jangada_engine::internal::has_student_servers;
use jangada_engine::{ServerStatus, TraceEvent, TraceKind};
use jangada_raft::{
    AppendEntriesReply, AppendOutcome, Index, Message, RequestVoteReply, RoleChangeReason,
    RoleKind, ServerId, Term, Time, VoteRefusal,
};
use jangada_script::internal::pluralize;

use crate::chronicle::Past;
use crate::figures as rule;
use crate::message::{self, Sent, entry_kind, role_name};
use crate::protocol::{Happening, Moment, Overwritten, Transition};

/// Returns a routine happening. Its time is zero until the caller sets it.
fn routine(server: ServerId, rule: impl Into<Option<&'static str>>, text: String) -> Happening {
    Happening {
        at: Moment::default(),
        server: Some(server),
        text,
        notable: false,
        rule: rule.into(),
        transition: None,
    }
}

/// Returns a notable happening. Its time is zero until the caller sets it.
fn notable(server: ServerId, rule: impl Into<Option<&'static str>>, text: String) -> Happening {
    Happening { notable: true, ..routine(server, rule, text) }
}

/// Narrates a line of a trace, or returns `None` if the line gets no sentence.
///
/// If the line delivers or loses a message, `ended_message` is that message. `servers` is what was
/// known about each server before the line.
pub(crate) fn of_line(
    line: &TraceEvent,
    ended_message: Option<&Sent>,
    servers: &BTreeMap<ServerId, Past>,
) -> Option<Happening> {
    let unknown = Past::default();
    let past = |server| servers.get(&server).unwrap_or(&unknown);
    let trace_text = || format!("{}.", line.kind);
    let transition_to =
        |server, to| Some(Transition { from: past(server).role.map_or("down", role_name), to });

    let happening = match line.kind {
        TraceKind::Sent { from, to, message, .. } => sent(from, to, &message, past(from))?,
        TraceKind::Delivered { to, .. } => delivered(ended_message?, past(to))?,
        TraceKind::Lost { from, to, ref why, .. } => {
            let (kind, is_reply, _) = message::kind(&ended_message?.message);
            let reply = if is_reply { "Reply" } else { "" };
            routine(from, None, format!("{from}'s {kind}{reply} does not reach {to}: {why}."))
        }
        TraceKind::Became { server, role, term, why, .. } => Happening {
            transition: transition_to(server, role_name(role)),
            ..became(server, role, term, why, past(server))
        },
        TraceKind::Follows { server, leader, term, .. } => Happening {
            transition: transition_to(server, "follower"),
            ..follows(server, leader, term, past(server))
        },
        TraceKind::Committed { server, index, .. } => committed(server, index, past(server)),
        TraceKind::Applied { server, index, ref command, .. } => {
            let why = if is_expiry(command) { "No renewal has come in time, so " } else { "" };
            let text = format!("{why}{server} applies entry {index}: {command}.");
            // A client's command is notable, unless it only renews a lock.
            let notable = entry_kind(command) == "command" && !command.starts_with("renew ");
            Happening { notable, ..routine(server, rule::APPLY, text) }
        }
        TraceKind::Started { server, .. } => Happening {
            transition: transition_to(server, "follower"),
            ..started(server, line.at, past(server))
        },
        TraceKind::Crashed { server, .. } => {
            let text = format!("{server} crashes, and keeps only what is on its disk.");
            Happening { transition: transition_to(server, "down"), ..notable(server, None, text) }
        }
        TraceKind::Stopped { server, .. } | TraceKind::Failed { server, .. } => Happening {
            transition: transition_to(server, "down"),
            ..notable(server, None, trace_text())
        },
        TraceKind::Configured { server, .. } => Happening {
            notable: past(server).role == Some(RoleKind::Leader),
            ..routine(server, rule::MEMBERS, trace_text())
        },
        TraceKind::Snapshotted { server, .. } | TraceKind::Installed { server, .. } => {
            notable(server, rule::SNAPSHOT, trace_text())
        }
        TraceKind::HandingOver { server, .. } | TraceKind::HandoverAborted { server, .. } => {
            notable(server, rule::HANDOVER, trace_text())
        }
        TraceKind::Paused { server, .. } | TraceKind::Resumed { server, .. } => {
            notable(server, None, trace_text())
        }
        TraceKind::Scenario { .. } => return None,
        // The orders at time zero only set up the cluster, so they are not narrated.
        TraceKind::OrderIssued { .. } if line.at == Time::default() => return None,
        // Any other line is quoted from the trace, and is attributed to no server. `ServerId(0)` is
        // only a placeholder, which `server: None` replaces.
        _ => {
            let mut text = trace_text();
            if let Some(first) = text.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            Happening { server: None, ..notable(ServerId(0), None, text) }
        }
    };

    Some(Happening { at: Moment(line.at), ..happening })
}

/// Returns whether `command`, the description of a log entry, describes the expiry of a lock.
pub(crate) fn is_expiry(command: &str) -> bool {
    command.starts_with("expire ")
}

/// Narrates a change of role.
fn became(
    server: ServerId,
    role: RoleKind,
    term: Term,
    why: RoleChangeReason,
    past: &Past,
) -> Happening {
    use RoleChangeReason as Why;
    let (rule, text) = match (role, why) {
        // A student's server may become leader without a majority, so do not claim that it has one.
        (RoleKind::Leader, _) if has_student_servers() => {
            (Some(rule::CANDIDATE_WIN), format!("{server} leads term {term}."))
        }
        (RoleKind::Leader, _) => (
            Some(rule::CANDIDATE_WIN),
            format!("{server} has the votes of a majority, and leads term {term}."),
        ),
        (RoleKind::PreCandidate, _) => (
            Some(rule::PRE_VOTE),
            format!("{server} asks whether it could win an election: {why}."),
        ),
        (RoleKind::Candidate, Why::ElectionTimeout) if past.role == Some(role) => (
            Some(rule::CANDIDATE_RETRY),
            format!("{server} has not won in time, and stands again in term {term}."),
        ),
        (RoleKind::Candidate, Why::ElectionTimeout) => (
            Some(rule::FOLLOWER_TIMEOUT),
            format!("{server}'s timer runs out: it stands for election in term {term}."),
        ),
        (RoleKind::Candidate, _) => (
            Some(rule::CANDIDATE_ASK),
            format!("{server} stands for election in term {term}: {why}."),
        ),
        (RoleKind::Follower, Why::HigherTerm(other)) => {
            let what = if past.role == Some(role) { "enters it" } else { "steps down" };
            (
                Some(rule::HIGHER_TERM),
                format!("{server} learns of term {term} from {other}, and {what}."),
            )
        }
        (RoleKind::Follower, _) => {
            let rule = match why {
                Why::QuorumLost => Some(rule::CHECK_QUORUM),
                Why::Removed => Some(rule::MEMBERS),
                _ => (term > past.term).then_some(rule::HIGHER_TERM),
            };
            (rule, format!("{server} is a follower in term {term}: {why}."))
        }
    };

    // A follower that stays a follower is routine.
    let stays_follower = role == RoleKind::Follower && past.role == Some(role);
    Happening { notable: !stays_follower, ..routine(server, rule, text) }
}

/// Narrates that `server` begins to follow `leader` in `term`.
fn follows(server: ServerId, leader: ServerId, term: Term, past: &Past) -> Happening {
    let Past { role, term: previous_term, .. } = *past;
    let was_follower = role == Some(RoleKind::Follower);
    let rule = match role {
        _ if term > previous_term => rule::HIGHER_TERM,
        Some(RoleKind::Candidate | RoleKind::PreCandidate) => rule::CANDIDATE_YIELD,
        _ => rule::FOLLOWER_ANSWER,
    };
    let text = format!("{server} hears from {leader}, the leader of term {term}, and follows it.");
    Happening { notable: !was_follower, ..routine(server, rule, text) }
}

/// Narrates that the commit index of `server` advances to `index`.
fn committed(server: ServerId, index: Index, past: &Past) -> Happening {
    match past.role {
        Some(RoleKind::Leader) if has_student_servers() => {
            notable(server, rule::LEADER_COMMIT, format!("{server} commits entry {index}."))
        }
        Some(RoleKind::Leader) => {
            let text = format!("A majority has entry {index}, so {server} commits it.");
            notable(server, rule::LEADER_COMMIT, text)
        }
        _ => {
            let text = format!("{server} learns that the log is committed up to {index}.");
            routine(server, rule::APPEND_COMMIT, text)
        }
    }
}

/// Narrates the start or the restart of `server` at the time `at`.
fn started(server: ServerId, at: Time, past: &Past) -> Happening {
    let text = if past.has_run {
        format!("{server} starts again, as a follower, with what its disk holds.")
    } else if at == Time::default() {
        "Servers start as followers, and wait to hear from a leader.".to_owned()
    } else {
        format!("{server} starts as a follower, and waits to hear from a leader.")
    };
    notable(server, None, text)
}

/// Narrates the sending of a message, or returns `None` for a kind of message that gets no
/// sentence. `past` describes the sender.
fn sent(from: ServerId, to: ServerId, message: &Message, past: &Past) -> Option<Happening> {
    Some(match *message {
        Message::RequestVote(request) if request.pre_vote => {
            routine(from, rule::PRE_VOTE, format!("{from} asks whether {to} would vote for it."))
        }
        Message::RequestVote(_) => {
            routine(from, rule::CANDIDATE_ASK, format!("{from} asks {to} for its vote."))
        }
        Message::RequestVoteReply(reply) => sent_vote_reply(from, to, reply),
        Message::AppendEntries(request) if request.last > request.prev_log.index => {
            let entries = describe_entries(&(request.prev_log.index.next()..=request.last));
            routine(from, rule::LEADER_SEND, format!("{from} sends {to} {entries}."))
        }
        Message::AppendEntries(_) => {
            routine(from, rule::LEADER_HEARTBEAT, format!("{from} sends {to} a heartbeat."))
        }
        Message::AppendEntriesReply(reply) => sent_append_reply(from, to, reply, past),
        Message::InstallSnapshot(request) => {
            let text =
                format!("{from} sends {to} its snapshot up to {}.", request.last_included.index);
            routine(from, rule::SNAPSHOT, text)
        }
        Message::TimeoutNow(_) => {
            routine(from, rule::HANDOVER, format!("{from} tells {to} to stand for election."))
        }
        _ => return None,
    })
}

/// Narrates that `from` grants or refuses `to` its vote or pre-vote.
fn sent_vote_reply(from: ServerId, to: ServerId, reply: RequestVoteReply) -> Happening {
    let kind = if reply.pre_vote { "pre-vote" } else { "vote" };
    let (rule, why) = match reply.vote {
        Ok(()) if reply.pre_vote => {
            return routine(from, rule::PRE_VOTE, format!("{from} would vote for {to}."));
        }
        Ok(()) => {
            let text = format!("{from} votes for {to} in term {}.", reply.term);
            return notable(from, rule::VOTE_ONCE, text);
        }
        Err(VoteRefusal::StaleTerm) => {
            (Some(rule::VOTE_STALE), format!("it is in term {} already", reply.term))
        }
        Err(VoteRefusal::AlreadyVoted(other)) if other == from => {
            (Some(rule::VOTE_ONCE), "it has voted for itself".to_owned())
        }
        Err(VoteRefusal::AlreadyVoted(other)) => {
            (Some(rule::VOTE_ONCE), format!("it has voted for {other}"))
        }
        Err(VoteRefusal::LogBehind) => {
            (Some(rule::VOTE_LOG), format!("{to}'s log is behind its own"))
        }
        Err(why @ VoteRefusal::Recovering) => (None, why.to_string()),
        Err(why) => (Some(rule::STICKY), why.to_string()),
    };
    notable(from, rule, format!("{from} refuses {to} its {kind}: {why}."))
}

/// Narrates that `from` accepts or rejects an `AppendEntries` of `to`. `past` describes `from`.
fn sent_append_reply(
    from: ServerId,
    to: ServerId,
    reply: AppendEntriesReply,
    past: &Past,
) -> Happening {
    match reply.outcome {
        AppendOutcome::Matched(index) => {
            let text = format!("{from} tells {to} that their logs agree up to {index}.");
            routine(from, rule::FOLLOWER_ANSWER, text)
        }
        // A rejection does not state its cause, so infer it. `past.heard` has the term of the
        // latest request from `to`. If that term is older than the reply's, the request was
        // rejected for its stale term, and not for a mismatch of the logs.
        _ if past.heard.get(&to).is_some_and(|request_term| *request_term < reply.term) => {
            let text =
                format!("{from} refuses {to} as its leader: it is in term {} already.", reply.term);
            notable(from, rule::APPEND_STALE, text)
        }
        AppendOutcome::Rejected { prev, .. } => {
            let text =
                format!("{from} refuses what {to} sent: it does not have {to}'s entry {prev}.");
            notable(from, rule::APPEND_GAP, text)
        }
    }
}

/// Narrates the arrival of a reply. A request's arrival is not narrated, because its reply shows
/// the effect. `past` describes the receiver.
fn delivered(sent: &Sent, past: &Past) -> Option<Happening> {
    let Sent { from, to, .. } = *sent;
    match sent.message {
        Message::RequestVoteReply(reply) if reply.vote.is_ok() && past.counts_vote(sent) => {
            let kind = if reply.pre_vote { "pre-vote" } else { "vote" };
            // `past` does not include this vote yet.
            let votes = pluralize(past.votes.granted.len() + 1, kind);
            Some(routine(to, None, format!("With that of {from}, {to} has {votes}.")))
        }
        Message::AppendEntriesReply(reply)
            if past.role == Some(RoleKind::Leader) && reply.term == past.term =>
        {
            Some(match reply.outcome {
                AppendOutcome::Matched(index) => {
                    let text = format!("{to} knows that {from} has its log up to {index}.");
                    routine(to, rule::LEADER_MATCH, text)
                }
                AppendOutcome::Rejected { .. } => {
                    let text = format!("{to} looks further back for where {from}'s log agrees.");
                    routine(to, rule::LEADER_BACK_UP, text)
                }
            })
        }
        _ => None,
    }
}

/// Narrates a write to a server's log. `lost` is the first entry that the write has overwritten, if
/// any.
pub(crate) fn of_write(
    at: Time,
    server: ServerId,
    past: &Past,
    written: RangeInclusive<Index>,
    lost: Option<Overwritten>,
) -> Happening {
    let entries = describe_entries(&written);
    // `past.just_elected` marks the first write of a new leader, which is its no-op entry.
    let happening = match lost {
        Some(Overwritten { index, term, .. }) => {
            let text = format!(
                "{server}'s entry {index} of term {term} conflicts with the leader's, and is overwritten."
            );
            notable(server, rule::APPEND_CONFLICT, text)
        }
        None if past.just_elected => {
            routine(server, rule::NO_OP, format!("{server} appends a no-op as {entries}."))
        }
        None if past.role == Some(RoleKind::Leader) => {
            notable(server, rule::LEADER_APPEND, format!("{server} appends {entries} to its log."))
        }
        None => routine(server, rule::APPEND_NEW, format!("{server} appends {entries}.")),
    };
    Happening { at: Moment(at), ..happening }
}

/// Narrates how the role, term or leader of a real cluster's server has changed since the previous
/// poll. Returns `None` if none of them has changed.
pub(crate) fn of_status(
    at: Time,
    before: Option<&ServerStatus>,
    now: &ServerStatus,
) -> Option<Happening> {
    let state = |status: &ServerStatus| (status.role, status.term, status.leader);
    if before.is_some_and(|before| state(before) == state(now)) {
        return None;
    }

    let server = now.id;
    let term = now.term;
    let text = match (now.role, now.leader) {
        (None, _) => format!("{server} does not answer."),
        (Some(RoleKind::Leader), _) => format!("{server} leads term {term}."),
        (_, Some(leader)) => format!("{server} follows {leader} in term {term}."),
        (Some(role), None) => format!("{server} is a {role} in term {term}, and knows no leader."),
    };

    let role_of = |status: &ServerStatus| status.role.map_or("down", role_name);
    let has_new_role = before.is_some_and(|before| before.role != now.role);
    Some(Happening {
        at: Moment(at),
        notable: now.role != Some(RoleKind::Follower) || has_new_role,
        transition: before.map(|before| Transition { from: role_of(before), to: role_of(now) }),
        ..routine(server, None, text)
    })
}

fn describe_entries(range: &RangeInclusive<Index>) -> String {
    if range.start() == range.end() {
        format!("entry {}", range.start())
    } else {
        format!("entries {} to {}", range.start(), range.end())
    }
}
