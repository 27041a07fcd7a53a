//! [`Clients`] simulates the clients of a student's key-value service, and checks that their
//! history is linearizable.
//!
//! The lines of a scenario say when the clients send and retry requests, so the shrinker can remove
//! single operations. Requests come from two sources:
//!
//! - A *call* is a line that names a client and an operation. It produces one request.
//! - A plain *command*, such as `x=1`, is what the sandbox submits to a Raft without a service. For
//!   the key-value service, it stands for the fixed series of requests in `COMMAND_STEPS`. Each
//!   time the sandbox submits the command, the first request that still lacks a reply is sent.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::internal::{ServiceAction, ServiceCall};
use jangada_raft::ServerId;

use crate::finding::Finding;
use crate::history::{Observed, Received, Sent, contradiction, likely_cause};
use crate::protocol::{Operation, Reply, Request};
use crate::referee::rules;

/// The ID of the client that turns a plain command into requests. A scenario's own clients have IDs
/// up to 99.
const COMMAND_CLIENT: u64 = 100;
/// The requests that stand for a plain command, each with its key and the number of replies that it
/// needs. A request that needs two replies is sent again after the first one, because a service
/// must also reply to a retry, in case the first reply was lost. The last two requests read the
/// keys of the scenario's own clients, to reveal whether the scenario's faults have damaged them.
const COMMAND_STEPS: [(Operation, &str, usize); 5] = [
    (Operation::Put, "x", 1),
    (Operation::Append, "x", 2),
    (Operation::Get, "x", 2),
    (Operation::Get, "a", 1),
    (Operation::Get, "b", 1),
];
/// The maximum number of operations that a finding lists.
const SHOWN_OPERATIONS: usize = 12;

#[derive(Default)]
pub(crate) struct Clients {
    /// All requests, in the order in which they were first sent.
    requests: Vec<Sent>,
    /// Maps the number of each call to the position of its request in `requests`.
    calls: BTreeMap<u64, usize>,
    /// Maps each plain command to the positions of its requests in `requests`.
    commands: BTreeMap<String, Vec<usize>>,
    /// The latest timestamp in the history. Events at the same virtual time get timestamps that are
    /// a nanosecond apart, which preserves their order.
    clock: Duration,
    /// Whether a violation of linearizability has been reported. Only the first one is.
    has_failed: bool,
}

impl Clients {
    /// Returns the request for a call of the scenario. Returns `None` if the call is a retry, and
    /// the client has no such earlier request.
    pub(crate) fn call(
        &mut self,
        now: Duration,
        number: u64,
        call: &ServiceCall,
    ) -> Option<Request> {
        let (operation, key, value) = match &call.action {
            ServiceAction::Get(key) => (Operation::Get, key, ""),
            ServiceAction::Put(key, value) => (Operation::Put, key, value.as_str()),
            ServiceAction::Append(key, value) => (Operation::Append, key, value.as_str()),
            // A retry without a sequence number repeats the client's latest request.
            ServiceAction::Retry(sequence) => {
                let sent = self.requests.iter_mut().rfind(|Sent { request, .. }| {
                    request.client == call.client && sequence.is_none_or(|n| n == request.sequence)
                })?;
                sent.retried_at = Some(now);
                return Some(sent.request.clone());
            }
        };

        // A call that is sent to several servers arrives here once for each, with the same number.
        let known = self.calls.get(&number).copied();
        let position = known.unwrap_or_else(|| self.begin(now, call.client, operation, key, value));
        self.calls.insert(number, position);
        Some(self.requests[position].request.clone())
    }

    /// Returns the first request of a plain command that still lacks a reply, or the last request
    /// if none does. So a command that is submitted only once produces just its `put`.
    pub(crate) fn command(&mut self, now: Duration, command: &str) -> Request {
        let step = self.unfinished_step(command).unwrap_or(COMMAND_STEPS.len() - 1);
        let position = self.position_of(command, step).unwrap_or_else(|| {
            let (operation, key, _) = COMMAND_STEPS[step];
            let value = if operation == Operation::Get { "" } else { command };
            let position = self.begin(now, COMMAND_CLIENT, operation, key, value);
            self.commands.entry(command.to_owned()).or_default().push(position);
            position
        });
        self.requests[position].request.clone()
    }

    /// Describes the reply that a command's requests still lack, or returns `None` if they lack
    /// none.
    pub(crate) fn unfinished(&self, command: &str) -> Option<String> {
        let step = self.unfinished_step(command)?;
        let Some(position) = self.position_of(command, step) else {
            return Some("no leader has received the request".to_owned());
        };
        let Sent { request, replies, .. } = &self.requests[position];
        let retry = if replies.is_empty() { "" } else { "a retry of " };
        Some(format!("the leader does not reply to {retry}{request}"))
    }

    /// Returns the first of the `COMMAND_STEPS` that has too few replies.
    fn unfinished_step(&self, command: &str) -> Option<usize> {
        (0..COMMAND_STEPS.len()).find(|&step| {
            let replies = self
                .position_of(command, step)
                .map(|position| self.requests[position].replies.len());
            let (_, _, needed) = COMMAND_STEPS[step];
            replies.unwrap_or(0) < needed
        })
    }

    /// Returns the position in `requests` of the request for this step of a command, or `None` if
    /// it has not been sent yet.
    fn position_of(&self, command: &str, step: usize) -> Option<usize> {
        self.commands.get(command)?.get(step).copied()
    }

    /// Records a server's reply. Returns a finding if the reply matches no request, or if the
    /// history is no longer linearizable.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        from: ServerId,
        reply: &Reply,
    ) -> Option<Finding> {
        let Reply { client, sequence, value } = reply;
        let at = self.tick(now);
        let matches_reply =
            |sent: &Sent| (sent.request.client, sent.request.sequence) == (*client, *sequence);
        let Some(position) = self.requests.iter().position(matches_reply) else {
            let what = format!(
                "{from} replies to request {sequence} of client {client}, which was never sent"
            );
            return Some(Finding::new(rules::PROTOCOL, now, what));
        };

        // Keep the first two replies, which is the most that `COMMAND_STEPS` counts. For a read,
        // also keep every reply with a value that no earlier reply had.
        let Sent { request, replies, .. } = &mut self.requests[position];
        let is_new_read =
            request.operation == Operation::Get && replies.iter().all(|it| it.value != *value);
        if is_new_read || replies.len() < 2 {
            replies.push(Received { from, at, value: value.clone() });
        }

        // Only a read can reveal that the history is not linearizable. In that case,
        // `contradiction` returns the few operations that show it.
        if !is_new_read || self.has_failed {
            return None;
        }
        let request = &self.requests[position].request;
        let operations = contradiction(self.operations_on(&request.key))?;

        let what = format!(
            "{from} replies {value:.200?} to {request}, but no order of these operations explains that"
        );
        let shown = operations.iter().skip(operations.len().saturating_sub(SHOWN_OPERATIONS));
        let mut facts: Vec<_> = shown.map(|it| ("history", it.describe())).collect();
        facts.extend(likely_cause(&operations).lines().map(|line| ("cause", line.to_owned())));
        self.has_failed = true;
        Some(Finding { facts, ..Finding::new(rules::LINEARIZABLE, now, what) })
    }

    /// Records a client's next request, and returns its position in `requests`.
    fn begin(
        &mut self,
        now: Duration,
        client: u64,
        operation: Operation,
        key: &str,
        value: &str,
    ) -> usize {
        let sequence = self.requests_of(client).count() as u64 + 1;
        let at = self.tick(now);
        let request = Request { client, sequence, operation, key: key.into(), value: value.into() };
        self.requests.push(Sent { request, at, retried_at: None, replies: Vec::new() });
        self.requests.len() - 1
    }

    fn requests_of(&self, client: u64) -> impl Iterator<Item = &Request> {
        self.requests.iter().map(|it| &it.request).filter(move |it| it.client == client)
    }

    /// Returns a timestamp that is at least `now`, and later than all earlier timestamps.
    fn tick(&mut self, now: Duration) -> Duration {
        self.clock = now.max(self.clock + Duration::from_nanos(1));
        self.clock
    }

    /// Returns the history of one key. A write is one operation, and a read is one operation for
    /// each recorded reply.
    fn operations_on(&self, key: &str) -> Vec<Observed<'_>> {
        let mut operations = Vec::new();
        for sent in self.requests.iter().filter(|it| it.request.key == key) {
            match sent.request.operation {
                Operation::Get => {
                    operations
                        .extend(sent.replies.iter().map(|it| Observed { sent, reply: Some(it) }));
                }
                _ => operations.push(Observed { sent, reply: sent.replies.first() }),
            }
        }
        operations
    }
}
