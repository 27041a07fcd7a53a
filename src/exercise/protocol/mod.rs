//! These types are the lines of JSON that a student's program reads and prints, as
//! `solutions/PROTOCOL.md` describes them. The program reads an `Event`, and prints an `Answer`.

mod display;

use std::collections::BTreeMap;
use std::rc::Rc;

use jangada_raft::ServerId;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// The maximum length of a log.
const MAX_ENTRIES: usize = 10_000;
/// The maximum number of messages, and of replies to clients, in one answer.
const MAX_MESSAGES: usize = 100;

pub(crate) type Term = u32;

/// One input line of the program.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum Event {
    Start {
        id: ServerId,
        peers: Vec<ServerId>,
        /// What the server saved last before it crashed, or `null` if it has saved nothing.
        saved: Value,
        /// Whether the program must run the key-value service.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        service: bool,
    },
    Message {
        from: ServerId,
        message: Letter,
    },
    Timeout,
    Heartbeat,
    Command {
        command: String,
    },
    Snapshot {
        index: usize,
        /// The snapshot's contents. `None` for a program with a key-value service, which produces
        /// the contents itself.
        #[serde(skip_serializing_if = "Option::is_none")]
        data: Option<String>,
    },
    Request(Request),
}

/// A client's request to the key-value service.
#[derive(Clone, Serialize)]
pub(crate) struct Request {
    pub(crate) client: u64,
    pub(crate) sequence: u64,
    pub(crate) operation: Operation,
    pub(crate) key: String,
    pub(crate) value: String,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Operation {
    Get,
    Put,
    Append,
}

/// The service's response to a [`Request`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reply {
    pub(crate) client: u64,
    pub(crate) sequence: u64,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) value: String,
}

/// A parsed message with its original JSON, so that fields which a student has added reach the
/// receiver.
#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct Letter {
    pub(crate) json: Value,
    #[serde(skip)]
    pub(crate) message: Message,
}

/// A message between two servers, as in figures 2 and 13 of the Raft paper.
#[derive(Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Message {
    RequestVote {
        term: Term,
        last_log_index: usize,
        last_log_term: Term,
    },
    RequestVoteReply {
        term: Term,
        vote_granted: bool,
    },
    AppendEntries(Append),
    AppendEntriesReply(Outcome),
    InstallSnapshot {
        term: Term,
        #[serde(flatten)]
        snapshot: Snapshot,
    },
    InstallSnapshotReply(Outcome),
    /// A message that matches none of the above, such as one of the student's own design. `why` is
    /// the parse error. Such messages are allowed only with `--relaxed`.
    #[serde(skip)]
    Own {
        name: String,
        term: Term,
        why: String,
    },
}

/// A follower's reply to its leader.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) term: Term,
    pub(crate) success: bool,
    pub(crate) match_index: usize,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) last_included_index: usize,
    pub(crate) last_included_term: Term,
    pub(crate) data: String,
}

/// The arguments of `AppendEntries`.
#[derive(Deserialize)]
pub(crate) struct Append {
    pub(crate) term: Term,
    pub(crate) prev_log_index: usize,
    pub(crate) prev_log_term: Term,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) entries: Vec<Entry>,
    pub(crate) leader_commit: usize,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct Entry {
    pub(crate) term: Term,
    /// `None` is the no-op of section 8 of the Raft paper.
    pub(crate) command: Option<String>,
}

/// One output line of the program: its state after an event, and the actions that it requests.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Answer {
    pub(crate) state: State,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) send: Vec<Outgoing>,
    #[serde(default)]
    pub(crate) reset_timer: bool,
    /// The state to persist. The server gets it back in the next `Event::Start`.
    pub(crate) save: Option<Value>,
    /// The commands to apply to the state machine, in order. `None` is a no-op entry.
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) apply: Vec<Option<String>>,
    /// The data of a snapshot that replaces the state machine's state, before `apply` takes effect.
    pub(crate) restore: Option<String>,
    /// The replies to clients of the key-value service.
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) reply: Vec<Reply>,
}

#[derive(Deserialize)]
pub(crate) struct Outgoing {
    pub(crate) to: ServerId,
    pub(crate) message: Letter,
}

/// A server's state, as in figure 2 of the Raft paper.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    pub(crate) role: Role,
    pub(crate) current_term: Term,
    pub(crate) voted_for: Option<ServerId>,
    pub(crate) commit_index: usize,
    /// The log has two forms. In an answer, it has only the entries after the snapshot, and is
    /// `None` if the program omits it because it is unchanged. The *referee*, which checks each
    /// answer, completes it: in the referee's copy of the state, it has all entries from index 1
    /// on. `term_at` and `last` expect that complete form.
    pub(crate) log: Option<Rc<[Entry]>>,
    pub(crate) snapshot: Option<Rc<Snapshot>>,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) next_index: BTreeMap<ServerId, i64>,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) match_index: BTreeMap<ServerId, usize>,
}

#[derive(Clone, Copy, PartialEq, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    #[default]
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// Deserializes `null` as the default value, because some languages write an empty list as `null`.
fn or_default<'a, T: Default + Deserialize<'a>, D: Deserializer<'a>>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

impl<'a> Deserialize<'a> for Letter {
    fn deserialize<D: Deserializer<'a>>(from: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(from)?;
        let message = match (Message::deserialize(&json), json["type"].as_str()) {
            (Ok(message), _) => message,
            (Err(why), Some(name)) => {
                let term = json["term"].as_u64().and_then(|it| it.try_into().ok()).unwrap_or(0);
                Message::Own { name: name.to_owned(), term, why: in_plain_words(&why) }
            }
            (Err(why), None) => {
                return Err(serde::de::Error::custom(format!("{why}, in the message {json}")));
            }
        };
        Ok(Self { json, message })
    }
}

impl Answer {
    /// Reads the answer of a server that has these peers, or says what is wrong with it.
    pub(crate) fn parse(line: &str, peers: &[ServerId]) -> Result<Self, String> {
        let answer: Self = serde_json::from_str(line).map_err(|error| explain(&error, line))?;
        if let Some(Outgoing { to, .. }) = answer.send.iter().find(|it| !peers.contains(&it.to)) {
            return Err(format!("it sends to server {}, which is not one of its peers", to.0));
        }
        if answer.send.len() > MAX_MESSAGES {
            return Err(format!("it sends more than {MAX_MESSAGES} messages at once"));
        }
        if answer.reply.len() > MAX_MESSAGES {
            return Err(format!("it sends more than {MAX_MESSAGES} replies to clients at once"));
        }
        let last_index = answer.state.base().saturating_add(answer.state.log().len());
        if last_index.max(answer.state.commit_index) > MAX_ENTRIES {
            return Err(format!(
                "its log length or its commit_index exceeds the limit of {MAX_ENTRIES}"
            ));
        }
        Ok(answer)
    }
}

/// Rewords an error for somebody who knows no Rust.
fn in_plain_words(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let mut text = text.rsplit_once(" at line ").map_or(&*text, |(why, _)| why).to_owned();
    for number in ["usize", "u32", "u64", "i64"] {
        text = text
            .replace(&format!("expected {number}"), "expected a whole number that is 0 or greater");
    }
    text
}

/// Describes an error together with the text that leads up to it.
fn explain(error: &serde_json::Error, line: &str) -> String {
    let text = in_plain_words(error);
    // An error from parsing a `Letter` already quotes the whole message.
    if text.contains(", in the message ") {
        return text;
    }

    // Quote the 40 bytes before the error.
    let [start, end] =
        [error.column().saturating_sub(40), error.column()].map(|at| line.floor_char_boundary(at));
    format!("{text}, at the end of `{}`", &line[start..end])
}

impl State {
    pub(crate) fn log(&self) -> &[Entry] {
        self.log.as_deref().unwrap_or_default()
    }

    /// Returns the index of the last entry that the snapshot covers, and 0 without a snapshot.
    pub(crate) fn base(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |it| it.last_included_index)
    }

    /// Returns the term of the entry at an index, and 0 for index 0.
    pub(crate) fn term_at(&self, index: usize) -> Option<Term> {
        match index.checked_sub(1) {
            None => Some(0),
            Some(position) => self.log().get(position).map(|entry| entry.term),
        }
    }

    /// Returns the term and the index of the last entry. Of two logs, the one with the greater
    /// tuple is more up to date (section 5.4.1 of the Raft paper).
    pub(crate) fn last(&self) -> (Term, usize) {
        (self.log().last().map_or(0, |entry| entry.term), self.log().len())
    }

    /// Returns the state that must survive a crash: the term, the vote, the log and the snapshot.
    pub(crate) fn persistent(&self) -> (Term, Option<ServerId>, &[Entry], Option<&Snapshot>) {
        (self.current_term, self.voted_for, self.log(), self.snapshot.as_deref())
    }
}

impl Append {
    /// Returns the index of the request's last entry, or `prev_log_index` if it has no entries.
    pub(crate) fn last_index(&self) -> usize {
        self.prev_log_index.saturating_add(self.entries.len())
    }
}

impl Message {
    pub(crate) fn term(&self) -> Term {
        let (Self::RequestVote { term, .. }
        | Self::RequestVoteReply { term, .. }
        | Self::AppendEntries(Append { term, .. })
        | Self::AppendEntriesReply(Outcome { term, .. })
        | Self::InstallSnapshot { term, .. }
        | Self::InstallSnapshotReply(Outcome { term, .. })
        | Self::Own { term, .. }) = self;
        *term
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::RequestVote { .. } => "RequestVote",
            Self::RequestVoteReply { .. } => "RequestVoteReply",
            Self::AppendEntries(_) => "AppendEntries",
            Self::AppendEntriesReply(_) => "AppendEntriesReply",
            Self::InstallSnapshot { .. } => "InstallSnapshot",
            Self::InstallSnapshotReply(_) => "InstallSnapshotReply",
            Self::Own { name, .. } => name,
        }
    }

    /// For a reply, returns whether it grants the vote or reports success. Returns `None` for a
    /// request.
    pub(crate) fn agrees(&self) -> Option<bool> {
        match self {
            Self::RequestVoteReply { vote_granted, .. } => Some(*vote_granted),
            _ => self.outcome().map(|it| it.success),
        }
    }

    /// Returns the fields of a follower's reply to its leader.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        match self {
            Self::AppendEntriesReply(it) | Self::InstallSnapshotReply(it) => Some(*it),
            _ => None,
        }
    }

    /// For a leader's request, returns `(prev, last)`: the request carries the entries after index
    /// `prev`, up to and including `last`. Returns `None` for any other message.
    pub(crate) fn covered(&self) -> Option<(usize, usize)> {
        match self {
            Self::AppendEntries(it) => Some((it.prev_log_index, it.last_index())),
            Self::InstallSnapshot { snapshot, .. } => Some((0, snapshot.last_included_index)),
            _ => None,
        }
    }

    /// Returns whether this is an `AppendEntries` or an `InstallSnapshot`, which only a leader
    /// sends.
    pub(crate) fn is_from_leader(&self) -> bool {
        self.covered().is_some()
    }
}
