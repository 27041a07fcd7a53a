//! Formats events, states and messages for the reports of mistakes.

use std::fmt::{self, Display, Formatter};

use serde_json::Value;

use super::{Append, Entry, Event, Message, Operation, Request, Role, Snapshot, State};

/// The maximum number of entries that a report shows. Earlier ones are left out.
const SHOWN_ENTRIES: usize = 8;

/// Lists entries that start after the index `after`, each as `INDEX@TERM`.
fn listed(after: usize, entries: &[Entry]) -> String {
    let skipped = entries.len().saturating_sub(SHOWN_ENTRIES);
    let shown = entries.iter().enumerate().skip(skipped);
    let labels = shown.map(|(position, entry)| {
        let index = after.saturating_add(position + 1);
        format!("{index}@{}", entry.term)
    });
    let ellipsis = if skipped > 0 { "… " } else { "" };
    format!("[{ellipsis}{}]", Vec::from_iter(labels).join(" "))
}

impl Display for Role {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(["follower", "pre-candidate", "candidate", "leader"][*self as usize])
    }
}

impl Display for State {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let vote = self.voted_for.map_or("nobody".to_owned(), |it| it.to_string());
        write!(f, "{} in term {}, voted for {vote}", self.role, self.current_term)?;

        if self.log().is_empty() {
            return Ok(());
        }
        if let Some(snapshot) = &self.snapshot {
            write!(f, ", {snapshot}")?;
        }
        // List only the entries after the snapshot, which ends at index `base`.
        let log = listed(self.base(), &self.log()[self.base()..]);
        write!(f, ", log {log}, commit_index={}", self.commit_index)?;

        if self.role != Role::Leader || self.next_index.is_empty() {
            return Ok(());
        }
        let next = self.next_index.iter().map(|(peer, index)| format!("{peer}: {index}"));
        write!(f, ", next_index={{{}}}", Vec::from_iter(next).join(", "))
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:.80}(term={}, ", self.name(), self.term())?;
        match self {
            Self::RequestVote { last_log_index, last_log_term, .. } => {
                write!(f, "last_log_index={last_log_index}, last_log_term={last_log_term})")
            }
            Self::RequestVoteReply { vote_granted, .. } => {
                write!(f, "vote_granted={vote_granted})")
            }
            Self::AppendEntries(Append {
                prev_log_index,
                prev_log_term,
                entries,
                leader_commit,
                ..
            }) => write!(
                f,
                "prev_log_index={prev_log_index}, prev_log_term={prev_log_term}, entries={}, \
                 leader_commit={leader_commit})",
                listed(*prev_log_index, entries)
            ),
            Self::AppendEntriesReply(reply) | Self::InstallSnapshotReply(reply) => {
                write!(f, "success={}, match_index={})", reply.success, reply.match_index)
            }
            Self::InstallSnapshot { snapshot, .. } => write!(f, "{snapshot})"),
            // The fields of a message type that the student has defined are unknown.
            Self::Own { .. } => f.write_str("…)"),
        }
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start { saved: Value::Null, .. } => f.write_str("a start, with nothing saved"),
            Self::Start { saved, .. } => write!(f, "a start with {:.300}", saved.to_string()),
            Self::Message { from, message } => write!(f, "{} from {from}", message.message),
            Self::Timeout => f.write_str("its election timeout"),
            Self::Heartbeat => f.write_str("its heartbeat timer"),
            Self::Command { command } => write!(f, "the command {command:?} of a client"),
            Self::Snapshot { index, .. } => {
                write!(f, "a snapshot of the state after entry {index}")
            }
            Self::Request(request) => request.fmt(f),
        }
    }
}

impl Display for Snapshot {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot up to {}@{}", self.last_included_index, self.last_included_term)
    }
}

impl Display for Request {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { client, sequence, key, value, .. } = self;
        write!(f, "request {sequence} of client {client}, ")?;
        match self.operation {
            Operation::Get => write!(f, "get {key}"),
            Operation::Put => write!(f, "put {key} {value:?}"),
            Operation::Append => write!(f, "append {key} {value:?}"),
        }
    }
}
