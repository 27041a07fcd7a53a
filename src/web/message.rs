//! This module describes a message between servers for the laboratory page, with the field names of
//! the Raft paper.

use jangada_engine::internal::has_student_servers;
use jangada_raft::{AppendOutcome, Message, Position, RoleKind, ServerId, Time};

use crate::protocol::{self, Moment};

/// A message that one server has sent to another.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    /// The number that identifies the message in the trace.
    pub(crate) number: u64,
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) message: Message,
    /// When the message was sent.
    pub(crate) at: Time,
}

impl Sent {
    /// Describes the message for the page. `state` is `flying`, `held`, `delivered` or `lost`.
    /// `due` is when the message arrives or is lost, if that is known.
    pub(crate) fn view(&self, state: &'static str, due: Option<Time>) -> protocol::Message {
        let Self { number, from, to, message, at } = *self;
        let (kind, reply, ok) = kind(&message);
        let entries = match message {
            Message::AppendEntries(request) => request.last - request.prev_log.index,
            _ => 0,
        };

        let mut text = message.to_string();
        let mut fields = fields(from, &message);
        if has_student_servers() {
            // In an exercise, the servers run a student's program, which follows figure 2 of the
            // paper. Hide the fields that only jangada's own messages have. They come last in
            // `text`, so cut it off there.
            let extras = [" hint=", " has=", " round="];
            if let Some(start) = extras.iter().find_map(|it| text.find(it)) {
                text.truncate(start);
            }
            fields.retain(|(name, _)| *name != "hint");

            // A student's program may define message types of its own. The sandbox represents such
            // a message as a `ReadIndex`.
            if let Message::ReadIndex(request) = message {
                text =
                    format!("a message of a type that your program defines, term={}", request.term);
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
    let position_fields = |index_name, term_name, position: Position| {
        [(index_name, position.index.to_string()), (term_name, position.term.to_string())]
    };
    let mut fields = vec![("term", message.term().to_string())];
    match *message {
        Message::RequestVote(request) => {
            fields.push(("candidateId", from.to_string()));
            fields.extend(position_fields("lastLogIndex", "lastLogTerm", request.last_log));
        }
        Message::RequestVoteReply(reply) => {
            fields.push(("voteGranted", reply.vote.is_ok().to_string()));
            if let Err(why) = reply.vote {
                fields.push(("because", why.to_string()));
            }
        }
        Message::AppendEntries(request) => {
            let entries = match request.last - request.prev_log.index {
                0 => "none".to_owned(),
                1 => request.last.to_string(),
                _ => format!("{}..{}", request.prev_log.index.next(), request.last),
            };
            fields.push(("leaderId", from.to_string()));
            fields.extend(position_fields("prevLogIndex", "prevLogTerm", request.prev_log));
            fields.extend([
                ("entries", entries),
                ("leaderCommit", request.leader_commit.to_string()),
            ]);
        }
        Message::AppendEntriesReply(reply) => fields.extend(match reply.outcome {
            AppendOutcome::Matched(index) => {
                [("success", true.to_string()), ("matchIndex", index.to_string())]
            }
            AppendOutcome::Rejected { hint, .. } => {
                [("success", false.to_string()), ("hint", hint.to_string())]
            }
        }),
        Message::InstallSnapshot(request) => {
            fields.extend(position_fields(
                "lastIncludedIndex",
                "lastIncludedTerm",
                request.last_included,
            ));
        }
        Message::ReadIndexReply(reply) => {
            if let Some(index) = reply.index {
                fields.push(("readIndex", index.to_string()));
            }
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

/// Classifies a log entry for the page, given the `text` that describes the entry.
pub(crate) fn entry_kind(text: &str) -> &'static str {
    match text {
        "no-op" => "no-op",
        _ if text.starts_with("open session") || text.starts_with("close session") => "session",
        _ if text.starts_with("voters") => "members",
        _ => "command",
    }
}
