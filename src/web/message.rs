//! This module describes a message between servers for the laboratory page, with the field names of
//! the Raft paper.

use jangada_engine::internal::has_student_servers;
use jangada_raft::{AppendOutcome, Message, Position, RoleKind, ServerId, Time};

use crate::protocol::{self, Moment};

/// A message that was sent.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    pub(crate) number: u64,
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) message: Message,
    pub(crate) at: Time,
}

impl Sent {
    /// Describes the message for the page. `due` is when it arrives or is lost.
    pub(crate) fn view(&self, state: &'static str, due: Option<Time>) -> protocol::Message {
        let Self { number, from, to, message, at } = *self;
        let (kind, reply, ok) = kind(&message);
        let entries = match message {
            Message::AppendEntries(it) => it.last - it.prev_log.index,
            _ => 0,
        };

        let mut text = message.to_string();
        let mut fields = fields(from, &message);
        if has_student_servers() {
            // A student's program follows figure 2, which has neither hints nor rounds.
            let extras = [" hint=", " has=", " round="];
            if let Some(start) = extras.iter().find_map(|it| text.find(it)) {
                text.truncate(start);
            }
            fields.retain(|(name, _)| *name != "hint");

            // The sandbox carries a message type that the student has defined as a `ReadIndex`.
            if let Message::ReadIndex(it) = message {
                text = format!("a message of a type that your program defines, term={}", it.term);
            }
        }

        protocol::Message {
            number,
            from,
            to,
            kind,
            reply,
            ok,
            term: message.term(),
            entries,
            text,
            fields,
            state,
            sent: Moment(at),
            due: due.map(Moment),
            why: None,
        }
    }
}

/// Returns the name of the message's RPC, whether the message is a reply, and for a reply whether
/// it reports success.
pub(crate) fn kind(message: &Message) -> (&'static str, bool, Option<bool>) {
    let vote = |pre_vote| if pre_vote { "RequestPreVote" } else { "RequestVote" };
    match message {
        Message::RequestVote(it) => (vote(it.pre_vote), false, None),
        Message::RequestVoteReply(it) => (vote(it.pre_vote), true, Some(it.vote.is_ok())),
        Message::AppendEntries(_) => ("AppendEntries", false, None),
        Message::AppendEntriesReply(it) => {
            ("AppendEntries", true, Some(matches!(it.outcome, AppendOutcome::Matched(_))))
        }
        Message::ReadIndex(_) => ("ReadIndex", false, None),
        Message::ReadIndexReply(it) => ("ReadIndex", true, Some(it.index.is_some())),
        Message::InstallSnapshot(_) => ("InstallSnapshot", false, None),
        Message::InstallSnapshotReply(_) => ("InstallSnapshot", true, Some(true)),
        Message::TimeoutNow(_) => ("TimeoutNow", false, None),
        Message::Rejoin(_) => ("Rejoin", false, None),
        Message::RejoinReply(_) => ("Rejoin", true, Some(true)),
    }
}

/// Returns a message's arguments or results, by their names in the paper.
fn fields(from: ServerId, message: &Message) -> Vec<(&'static str, String)> {
    let position =
        |index, term, it: Position| [(index, it.index.to_string()), (term, it.term.to_string())];
    let mut fields = vec![("term", message.term().to_string())];
    match *message {
        Message::RequestVote(it) => {
            fields.push(("candidateId", from.to_string()));
            fields.extend(position("lastLogIndex", "lastLogTerm", it.last_log));
        }
        Message::RequestVoteReply(it) => {
            fields.push(("voteGranted", it.vote.is_ok().to_string()));
            fields.extend(it.vote.err().map(|why| ("because", why.to_string())));
        }
        Message::AppendEntries(it) => {
            let entries = match it.last - it.prev_log.index {
                0 => "none".to_owned(),
                1 => it.last.to_string(),
                _ => format!("{}..{}", it.prev_log.index.next(), it.last),
            };
            fields.push(("leaderId", from.to_string()));
            fields.extend(position("prevLogIndex", "prevLogTerm", it.prev_log));
            fields.extend([("entries", entries), ("leaderCommit", it.leader_commit.to_string())]);
        }
        Message::AppendEntriesReply(it) => fields.extend(match it.outcome {
            AppendOutcome::Matched(index) => {
                [("success", true.to_string()), ("matchIndex", index.to_string())]
            }
            AppendOutcome::Rejected { hint, .. } => {
                [("success", false.to_string()), ("hint", hint.to_string())]
            }
        }),
        Message::InstallSnapshot(it) => {
            fields.extend(position("lastIncludedIndex", "lastIncludedTerm", it.last_included));
        }
        Message::ReadIndexReply(it) => {
            fields.extend(it.index.map(|index| ("readIndex", index.to_string())));
        }
        _ => {}
    }
    fields
}

pub(crate) fn role_name(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Follower => "follower",
        RoleKind::PreCandidate => "pre-candidate",
        RoleKind::Candidate => "candidate",
        RoleKind::Leader => "leader",
    }
}

/// Returns the kind of an entry, by its description.
pub(crate) fn entry_kind(text: &str) -> &'static str {
    match text {
        "no-op" => "no-op",
        _ if text.starts_with("open session") || text.starts_with("close session") => "session",
        _ if text.starts_with("voters") => "members",
        _ => "command",
    }
}
