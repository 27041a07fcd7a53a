//! Connects your server to the laboratory, as PROTOCOL.md describes. You need not change this file.

use std::io;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::kv::Service;
use crate::{Saved, Server};

pub type ServerId = u64;
pub type Term = u64;

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub term: Term,
    pub command: String,
}

/// The state of the state machine after an entry. With index 0, there is no snapshot.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    pub last_included_index: usize,
    pub last_included_term: Term,
    pub data: String,
}

/// A client's request to the key-value service. A retry has the same `client` and `sequence`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub client: u64,
    pub sequence: u64,
    pub operation: Operation,
    pub key: String,
    pub value: String,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    Get,
    Put,
    Append,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RequestVote {
    pub term: Term,
    pub last_log_index: usize,
    pub last_log_term: Term,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RequestVoteReply {
    pub term: Term,
    pub vote_granted: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AppendEntries {
    pub term: Term,
    pub prev_log_index: usize,
    pub prev_log_term: Term,
    pub entries: Vec<Entry>,
    pub leader_commit: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AppendEntriesReply {
    pub term: Term,
    pub success: bool,
    /// After a success, the logs agree up to this index. The paper's leader knows that from its
    /// request, but here a reply is a message of its own.
    pub match_index: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct InstallSnapshot {
    pub term: Term,
    #[serde(flatten)]
    pub snapshot: Snapshot,
}

/// After a success, `match_index` is the `last_included_index` of the request.
pub type InstallSnapshotReply = AppendEntriesReply;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Message {
    RequestVote(RequestVote),
    RequestVoteReply(RequestVoteReply),
    AppendEntries(AppendEntries),
    AppendEntriesReply(AppendEntriesReply),
    InstallSnapshot(InstallSnapshot),
    InstallSnapshotReply(InstallSnapshotReply),
}

/// The network, the timer, the disk and the state machine of one server.
#[derive(Default, Serialize)]
pub struct Laboratory {
    state: Value,
    send: Vec<Value>,
    reset_timer: bool,
    save: Option<Saved>,
    restore: Option<String>,
    apply: Vec<String>,
    reply: Vec<Value>,
}

impl Laboratory {
    /// Sends a message. It may be lost, late, overtaken, or delivered twice.
    pub fn send(&mut self, to: ServerId, message: Message) {
        self.send.push(json!({ "to": to, "message": message }));
    }

    /// Begins a new, random election timeout.
    pub fn reset_election_timer(&mut self) {
        self.reset_timer = true;
    }

    /// Replaces what is on the disk.
    pub fn save(&mut self, saved: Saved) {
        self.save = Some(saved);
    }

    /// Gives a committed command to the state machine.
    pub fn apply(&mut self, command: &str) {
        self.apply.push(command.to_owned());
    }

    /// Replaces the state of the state machine with the data of a snapshot. Empty data changes
    /// nothing.
    pub fn restore(&mut self, data: &str) {
        self.restore = Some(data.to_owned());
    }

    /// Tells a client that its request is done. `value` is the result of a get.
    pub fn reply(&mut self, Request { client, sequence, .. }: &Request, value: &str) {
        self.reply.push(json!({ "client": client, "sequence": sequence, "value": value }));
    }
}

#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Event {
    Start { id: ServerId, peers: Vec<ServerId>, saved: Option<Saved>, service: Option<bool> },
    Message { from: ServerId, message: Message },
    Timeout,
    Heartbeat,
    Command { command: String },
    Snapshot { index: usize, data: Option<String> },
    Request(Request),
}

/// Hands each event to the server, and answers with what that has done.
pub fn run() -> io::Result<()> {
    let mut server = Server::default();
    let mut service = Service::default();
    let mut has_service = false;
    let mut told_log = Vec::new();
    let mut told_snapshot = Snapshot::default();

    for line in io::stdin().lines() {
        match serde_json::from_str(&line?)? {
            Event::Start { id, peers, saved, service: is_wanted } => {
                server = Server { id, peers, ..Server::default() };
                service = Service::default();
                has_service = is_wanted == Some(true);
                told_log = Vec::new();
                told_snapshot = Snapshot::default();
                if let Some(saved) = saved {
                    server.restore(saved);
                }
            }
            Event::Message { from, message } => server.on_message(from, &message),
            Event::Timeout => server.on_timeout(),
            Event::Heartbeat => server.on_heartbeat(),
            Event::Command { command } => server.on_command(command),
            Event::Snapshot { index, data } => {
                server.on_snapshot(index, data.unwrap_or_else(|| service.take_snapshot()));
            }
            Event::Request(request) => service.on_request(&mut server, &request),
        }
        // An index outside the log is a mistake of another method, which the check can name.
        if server.snapshot.last_included_index <= server.last_applied
            && server.commit_index <= server.last_index()
        {
            server.apply_committed();
        }
        if has_service {
            if let Some(data) = server.lab.restore.as_ref().filter(|data| !data.is_empty()) {
                service.restore_snapshot(data);
            }
            for command in server.lab.apply.clone() {
                service.apply(&mut server.lab, &command);
            }
        }
        let mut answer = std::mem::take(&mut server.lab);
        answer.state = json!({
            "role": server.role,
            "current_term": server.current_term,
            "voted_for": server.voted_for,
            "commit_index": server.commit_index,
            "next_index": server.next_index,
            "match_index": server.match_index,
        });
        if server.log != told_log {
            told_log.clone_from(&server.log);
            answer.state["log"] = json!(told_log);
        }
        if server.snapshot != told_snapshot {
            told_snapshot.clone_from(&server.snapshot);
            answer.state["snapshot"] = json!(told_snapshot);
        }
        println!("{}", serde_json::to_string(&answer)?);
    }
    Ok(())
}
