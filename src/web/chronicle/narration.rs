//! The laboratory page narrates a run as it plays. This module turns each step of a server into a
//! *happening*: a sentence, with the rule of the Raft paper that the server follows. A happening is
//! either *routine*, such as a heartbeat, or *notable*, such as an election.
//!
//! In an exercise, the servers run a student's program (`has_student_servers`). The sentences then
//! do not claim that a server's step is justified.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jangada_engine::internal::has_student_servers;
use jangada_engine::{ServerStatus, TraceEvent, TraceKind};
use jangada_raft::{
    AppendOutcome, Index, Message, RoleChangeReason, RoleKind, ServerId, Term, Time, VoteRefusal,
};
use jangada_script::internal::pluralize;

use crate::chronicle::Past;
use crate::figures as rule;
use crate::message::{self, Sent, entry_kind, role_name};
use crate::protocol::{Happening, Moment, Overwritten, Transition};

/// Returns a routine happening. Its time is zero until the caller sets it.
fn routine(server: ServerId, rule: impl Into<Option<&'static str>>, text: String) -> Happening {
    let at = Moment::default();
    let server = Some(server);
    let rule = rule.into();
    Happening { at, server, text, notable: false, rule, transition: None }
}

/// Returns a notable happening. Its time is zero until the caller sets it.
fn notable(server: ServerId, rule: impl Into<Option<&'static str>>, text: String) -> Happening {
    Happening { notable: true, ..routine(server, rule, text) }
}

/// Narrates a line of a trace. `about` is the message that has arrived or was lost, and `servers`
/// is what was known before the line.
pub(crate) fn of_line(
    line: &TraceEvent,
    about: Option<&Sent>,
    servers: &BTreeMap<ServerId, Past>,
) -> Option<Happening> {
    let unknown = Past::default();
    let past = |server| servers.get(&server).unwrap_or(&unknown);
    let plain = || format!("{}.", line.kind);
    let transition_to =
        |server, to| Some(Transition { from: past(server).role.map_or("down", role_name), to });

    let happening = match line.kind {
        TraceKind::Sent { from, to, message, .. } => sent(from, to, &message, past(from))?,
        TraceKind::Delivered { to, .. } => delivered(about?, past(to))?,
        TraceKind::Lost { from, to, ref why, .. } => {
            let (kind, reply, _) = message::kind(&about?.message);
            let reply = if reply { "Reply" } else { "" };
            routine(from, None, format!("{from}'s {kind}{reply} does not reach {to}: {why}."))
        }
        TraceKind::Became { server, role, term, why, .. } => Happening {
            transition: transition_to(server, role_name(role)),
            ..became(server, role, term, why, past(server))
        },
        TraceKind::Follows { server, leader, term, .. } => {
            let Past { role, term: before, .. } = *past(server);
            let transition = transition_to(server, "follower");
            let was_follower = role == Some(RoleKind::Follower);
            let rule = match role {
                _ if term > before => rule::HIGHER_TERM,
                Some(RoleKind::Candidate | RoleKind::PreCandidate) => rule::CANDIDATE_YIELD,
                _ => rule::FOLLOWER_ANSWER,
            };
            let text =
                format!("{server} hears from {leader}, the leader of term {term}, and follows it.");
            Happening { transition, notable: !was_follower, ..routine(server, rule, text) }
        }
        TraceKind::Committed { server, index, .. } => match past(server).role {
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
        },
        TraceKind::Applied { server, index, ref command, .. } => {
            let why = if is_expiry(command) { "No renewal has come in time, so " } else { "" };
            let text = format!("{why}{server} applies entry {index}: {command}.");
            let notable = entry_kind(command) == "command" && !command.starts_with("renew ");
            Happening { notable, ..routine(server, rule::APPLY, text) }
        }
        TraceKind::Started { server, .. } if past(server).has_run => {
            let text = format!("{server} starts again, as a follower, with what its disk holds.");
            Happening {
                transition: transition_to(server, "follower"),
                ..notable(server, None, text)
            }
        }
        TraceKind::Started { server, .. } => {
            let text = if line.at == Time::default() {
                "Servers start as followers, and wait to hear from a leader.".to_owned()
            } else {
                format!("{server} starts as a follower, and waits to hear from a leader.")
            };
            Happening {
                transition: transition_to(server, "follower"),
                ..notable(server, None, text)
            }
        }
        TraceKind::Crashed { server, .. } => {
            let text = format!("{server} crashes, and keeps only what is on its disk.");
            Happening { transition: transition_to(server, "down"), ..notable(server, None, text) }
        }
        TraceKind::Stopped { server, .. } | TraceKind::Failed { server, .. } => Happening {
            transition: transition_to(server, "down"),
            ..notable(server, None, plain())
        },
        TraceKind::Configured { server, .. } => Happening {
            notable: past(server).role == Some(RoleKind::Leader),
            ..routine(server, rule::MEMBERS, plain())
        },
        TraceKind::Snapshotted { server, .. } | TraceKind::Installed { server, .. } => {
            notable(server, rule::SNAPSHOT, plain())
        }
        TraceKind::HandingOver { server, .. } | TraceKind::HandoverAborted { server, .. } => {
            notable(server, rule::HANDOVER, plain())
        }
        TraceKind::Paused { server, .. } | TraceKind::Resumed { server, .. } => {
            notable(server, None, plain())
        }
        TraceKind::Scenario { .. } => return None,
        // The orders at time zero only set the scene.
        TraceKind::OrderIssued { .. } if line.at == Time::default() => return None,
        _ => {
            let mut text = plain();
            if let Some(first) = text.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            Happening { server: None, ..notable(ServerId(0), None, text) }
        }
    };

    Some(Happening { at: Moment(line.at), ..happening })
}

/// Whether the description of a log entry is that of a lock expiry.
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
        // A student's server may be wrong about its majority.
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
    let stays = role == RoleKind::Follower && past.role == Some(role);
    Happening { notable: !stays, ..routine(server, rule, text) }
}

/// Narrates the sending of a message. `past` is that of the sender.
fn sent(from: ServerId, to: ServerId, message: &Message, past: &Past) -> Option<Happening> {
    Some(match *message {
        Message::RequestVote(it) if it.pre_vote => {
            routine(from, rule::PRE_VOTE, format!("{from} asks whether {to} would vote for it."))
        }
        Message::RequestVote(_) => {
            routine(from, rule::CANDIDATE_ASK, format!("{from} asks {to} for its vote."))
        }
        Message::RequestVoteReply(it) => {
            let kind = if it.pre_vote { "pre-vote" } else { "vote" };
            let (rule, why) = match it.vote {
                Ok(()) if it.pre_vote => {
                    return Some(routine(
                        from,
                        rule::PRE_VOTE,
                        format!("{from} would vote for {to}."),
                    ));
                }
                Ok(()) => {
                    let text = format!("{from} votes for {to} in term {}.", it.term);
                    return Some(notable(from, rule::VOTE_ONCE, text));
                }
                Err(VoteRefusal::StaleTerm) => {
                    (Some(rule::VOTE_STALE), format!("it is in term {} already", it.term))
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
        Message::AppendEntries(it) if it.last > it.prev_log.index => {
            let entries = entries(&(it.prev_log.index.next()..=it.last));
            routine(from, rule::LEADER_SEND, format!("{from} sends {to} {entries}."))
        }
        Message::AppendEntries(_) => {
            routine(from, rule::LEADER_HEARTBEAT, format!("{from} sends {to} a heartbeat."))
        }
        Message::AppendEntriesReply(it) => match it.outcome {
            AppendOutcome::Matched(index) => {
                let text = format!("{from} tells {to} that their logs agree up to {index}.");
                routine(from, rule::FOLLOWER_ANSWER, text)
            }
            _ if past.heard.get(&to).is_some_and(|term| *term < it.term) => {
                let text = format!(
                    "{from} refuses {to} as its leader: it is in term {} already.",
                    it.term
                );
                notable(from, rule::APPEND_STALE, text)
            }
            AppendOutcome::Rejected { prev, .. } => {
                let text =
                    format!("{from} refuses what {to} sent: it does not have {to}'s entry {prev}.");
                notable(from, rule::APPEND_GAP, text)
            }
        },
        Message::InstallSnapshot(it) => {
            let text = format!("{from} sends {to} its snapshot up to {}.", it.last_included.index);
            routine(from, rule::SNAPSHOT, text)
        }
        Message::TimeoutNow(_) => {
            routine(from, rule::HANDOVER, format!("{from} tells {to} to stand for election."))
        }
        _ => return None,
    })
}

/// Narrates the arrival of a reply. A request's arrival is not narrated, because its reply shows
/// the effect.
fn delivered(sent: &Sent, past: &Past) -> Option<Happening> {
    let Sent { from, to, .. } = *sent;
    match sent.message {
        Message::RequestVoteReply(it) if it.vote.is_ok() && past.counts_vote(sent) => {
            let kind = if it.pre_vote { "pre-vote" } else { "vote" };
            let votes = pluralize(past.votes.granted.len() + 1, kind);
            Some(routine(to, None, format!("With that of {from}, {to} has {votes}.")))
        }
        Message::AppendEntriesReply(it)
            if past.role == Some(RoleKind::Leader) && it.term == past.term =>
        {
            Some(match it.outcome {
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
    let entries = entries(&written);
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

/// Narrates how a server's role, term or leader has changed since the previous poll, if at all.
pub(crate) fn of_status(
    at: Time,
    before: Option<&ServerStatus>,
    now: &ServerStatus,
) -> Option<Happening> {
    let state = |it: &ServerStatus| (it.role, it.term, it.leader);
    let server = now.id;
    let term = now.term;
    let text = match (now.role, now.leader) {
        _ if before.is_some_and(|before| state(before) == state(now)) => return None,
        (None, _) => format!("{server} does not answer."),
        (Some(RoleKind::Leader), _) => format!("{server} leads term {term}."),
        (_, Some(leader)) => format!("{server} follows {leader} in term {term}."),
        (Some(role), None) => format!("{server} is a {role} in term {term}, and knows no leader."),
    };
    let name = |it: &ServerStatus| it.role.map_or("down", role_name);
    Some(Happening {
        at: Moment(at),
        notable: now.role != Some(RoleKind::Follower)
            || before.is_some_and(|it| it.role != now.role),
        transition: before.map(|before| Transition { from: name(before), to: name(now) }),
        ..routine(server, None, text)
    })
}

fn entries(range: &RangeInclusive<Index>) -> String {
    if range.start() == range.end() {
        format!("entry {}", range.start())
    } else {
        format!("entries {} to {}", range.start(), range.end())
    }
}
