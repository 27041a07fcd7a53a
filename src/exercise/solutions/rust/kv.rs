//! Stage 6, `kv`: a key-value service on top of your Raft (section 8 of the paper).
//!
//! Each client numbers its requests from 1, and may send each of them again, to any server, at any
//! later time.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Server;
use crate::laboratory::{Laboratory, Operation, Request, Role};

/// Turns a value, such as a request, into a text for the log or for a snapshot.
fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the value can be written as JSON")
}

fn decode<T: DeserializeOwned>(text: &str) -> T {
    serde_json::from_str(text).expect("`encode` has written the text")
}

#[derive(Default)]
pub struct Service {
    /// The value of a key that was never written is the empty text.
    values: BTreeMap<String, String>,
    /// For each client, the sequence number of its latest request that was executed.
    executed: BTreeMap<u64, u64>,
    /// For each client that waits for this server's reply, the sequence number of that request.
    waiting: BTreeMap<u64, u64>,
}

impl Service {
    /// Blank 24: a client sends a request.
    ///
    /// Section 8: the leader proposes it with `raft.on_command`, and notes that the client is
    /// `waiting`, unless it waits for a later request. Any other server ignores it. A get goes
    /// through the log, too: a leader may not know yet that it has been deposed.
    pub fn on_request(&mut self, raft: &mut Server, request: &Request) {
        // >>> kv
        if raft.role == Role::Leader {
            let waiting = self.waiting.entry(request.client).or_default();
            *waiting = request.sequence.max(*waiting);
            raft.on_command(encode(request));
        }
        // <<< // Your code goes here.
    }

    /// Blank 25: Raft has committed a command. All servers get the same ones, in the same order.
    ///
    /// Section 8: the log can have a request twice, so execute it only if it is newer than the
    /// client's latest. Then `lab.reply` if the client waits here for exactly this request, even if
    /// it is a retry. Do not reply to an older request than the latest, because it may never have
    /// been executed.
    pub fn apply(&mut self, lab: &mut Laboratory, command: &str) {
        // >>> kv
        let request: Request = decode(command);
        let latest = self.executed.entry(request.client).or_default();
        let value = self.values.entry(request.key.clone()).or_default();
        if request.sequence > *latest {
            *latest = request.sequence;
            match request.operation {
                Operation::Get => {}
                Operation::Put => value.clone_from(&request.value),
                Operation::Append => value.push_str(&request.value),
            }
        }
        if request.sequence == *latest && self.waiting.get(&request.client) == Some(latest) {
            self.waiting.remove(&request.client);
            lab.reply(&request, if request.operation == Operation::Get { value } else { "" });
        }
        // <<< // Your code goes here.
    }

    /// Blank 26: returns the replicated state of the service as a text.
    ///
    /// Section 7: a server that starts from this text must handle all later commands as this one
    /// does.
    pub fn take_snapshot(&self) -> String {
        // >>> kv
        encode(&(&self.values, &self.executed))
        // <<< String::new() // Your code goes here.
    }

    /// Blank 27: replaces the replicated state with that of a snapshot, which may be from another
    /// server.
    pub fn restore_snapshot(&mut self, data: &str) {
        // >>> kv
        (self.values, self.executed) = decode(data);
        // <<< // Your code goes here.
    }
}
