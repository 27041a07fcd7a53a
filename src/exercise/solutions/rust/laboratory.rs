//! Connects your server to the laboratory, as PROTOCOL.md describes. You need not change this file.

use std::io;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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
#[serde(tag = "type")]
pub enum Message {
    RequestVote(RequestVote),
    RequestVoteReply(RequestVoteReply),
    AppendEntries(AppendEntries),
    AppendEntriesReply(AppendEntriesReply),
}

/// The network, the timer, the disk and the state machine of one server.
#[derive(Default, Serialize)]
pub struct Laboratory {
    state: Value,
    send: Vec<Value>,
    reset_timer: bool,
    save: Option<Saved>,
    apply: Vec<String>,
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
}

#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Event {
    Start { id: ServerId, peers: Vec<ServerId>, saved: Option<Saved> },
    Message { from: ServerId, message: Message },
    Timeout,
    Heartbeat,
    Command { command: String },
}

/// Hands each event to the server, and answers with what that has done.
pub fn run() -> io::Result<()> {
    let (mut server, mut told_log) = (Server::default(), Vec::new());
    for line in io::stdin().lines() {
        match serde_json::from_str(&line?)? {
            Event::Start { id, peers, saved } => {
                server = Server { id, peers, ..Server::default() };
                told_log.clear();
                if let Some(saved) = saved {
                    server.restore(saved);
                }
            }
            Event::Message { from, message } => server.on_message(from, &message),
            Event::Timeout => server.on_timeout(),
            Event::Heartbeat => server.on_heartbeat(),
            Event::Command { command } => server.on_command(command),
        }
        // An index beyond the log is a mistake of another method, which the check can name.
        if server.commit_index <= server.log.len() {
            server.apply_committed();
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
        println!("{}", serde_json::to_string(&answer)?);
    }
    Ok(())
}
