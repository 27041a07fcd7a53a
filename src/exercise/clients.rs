//! [`Clients`] are the clients of a student's key-value service. The lines of a scenario say when
//! they send and retry requests, so the shrinker can remove single operations. The linearizability
//! checker of the file store judges the replies, with a file for each key.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::internal::{ServiceAction, ServiceCall};
use jangada_invariants::{self as checker, History, LinearizabilityError, check_linearizable};
use jangada_raft::ServerId;

use crate::finding::Finding;
use crate::protocol::{Operation, Reply, Request};
use crate::referee::rules;

/// The client that turns a plain command into a `put`. Scenarios number theirs up to 99.
const COMMAND_CLIENT: u64 = 100;
/// The most operations that a finding lists.
const SHOWN_OPERATIONS: usize = 12;

#[derive(Default)]
pub(crate) struct Clients {
    /// All requests, in the order in which they were first sent.
    requests: Vec<Sent>,
    /// The places in `requests` of the scenario's calls by their numbers, and of its commands.
    calls: BTreeMap<u64, usize>,
    commands: BTreeMap<String, usize>,
    /// The latest moment in the history. Events at the same virtual time are a nanosecond apart.
    clock: Duration,
    has_failed: bool,
}

struct Sent {
    request: Request,
    at: Duration,
    replies: Vec<Received>,
}

struct Received {
    from: ServerId,
    at: Duration,
    value: String,
}

/// One operation of a history. A `get` is one for each value that it has returned.
#[derive(Clone, Copy)]
struct Observed<'a> {
    sent: &'a Sent,
    reply: Option<&'a Received>,
}

impl Clients {
    /// Returns the request for a call of the scenario, or nothing if there is none to retry.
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
            ServiceAction::Retry(sequence) => {
                let own = self.requests_of(call.client);
                return own.filter(|it| sequence.is_none_or(|n| n == it.sequence)).last().cloned();
            }
        };
        let known = self.calls.get(&number).copied();
        let place = known.unwrap_or_else(|| self.begin(now, call.client, operation, key, value));
        self.calls.insert(number, place);
        Some(self.requests[place].request.clone())
    }

    /// Returns the request that stands for a plain command.
    pub(crate) fn command(&mut self, now: Duration, command: &str) -> Request {
        let known = self.commands.get(command).copied();
        let place =
            known.unwrap_or_else(|| self.begin(now, COMMAND_CLIENT, Operation::Put, "x", command));
        self.commands.insert(command.to_owned(), place);
        self.requests[place].request.clone()
    }

    /// Says which reply to a command is missing. A reply can be lost, so a retry needs one, too.
    pub(crate) fn unfinished(&self, command: &str) -> Option<String> {
        let Some(place) = self.commands.get(command) else {
            return Some("no leader has received the request".to_owned());
        };
        let Sent { request, replies, .. } = &self.requests[*place];
        match replies.len() {
            0 => Some(format!("the leader does not reply to {request}")),
            1 => Some(format!("the leader does not reply to a retry of {request}")),
            _ => None,
        }
    }

    /// Takes note of a server's reply, and checks that the history is still linearizable.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        from: ServerId,
        reply: &Reply,
    ) -> Option<Finding> {
        let (Reply { client, sequence, value }, at) = (reply, self.tick(now));
        let is_meant = |it: &Sent| (it.request.client, it.request.sequence) == (*client, *sequence);
        let Some(place) = self.requests.iter().position(is_meant) else {
            let what = format!(
                "{from} replies to request {sequence} of client {client}, which was never sent"
            );
            return Some(Finding::new(rules::PROTOCOL, now, what));
        };
        let Sent { request, replies, .. } = &mut self.requests[place];
        let is_new_read =
            request.operation == Operation::Get && replies.iter().all(|it| it.value != *value);
        if is_new_read || replies.len() < 2 {
            replies.push(Received { from, at, value: value.clone() });
        }
        // Only a read can reveal a contradiction.
        if !is_new_read || self.has_failed {
            return None;
        }
        let request = &self.requests[place].request;
        let operations = contradiction(self.operations_on(&request.key))?;
        let what = format!(
            "{from} replies {value:.200?} to {request}, but no order of these operations explains that"
        );
        let shown = operations.iter().skip(operations.len().saturating_sub(SHOWN_OPERATIONS));
        let facts = shown.map(|it| ("history", it.describe())).collect();
        self.has_failed = true;
        Some(Finding { facts, ..Finding::new(rules::LINEARIZABLE, now, what) })
    }

    fn begin(
        &mut self,
        now: Duration,
        client: u64,
        operation: Operation,
        key: &str,
        value: &str,
    ) -> usize {
        let (sequence, at) = (self.requests_of(client).count() as u64 + 1, self.tick(now));
        let request = Request { client, sequence, operation, key: key.into(), value: value.into() };
        self.requests.push(Sent { request, at, replies: Vec::new() });
        self.requests.len() - 1
    }

    fn requests_of(&self, client: u64) -> impl Iterator<Item = &Request> {
        self.requests.iter().map(|it| &it.request).filter(move |it| it.client == client)
    }

    fn tick(&mut self, now: Duration) -> Duration {
        self.clock = now.max(self.clock + Duration::from_nanos(1));
        self.clock
    }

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

/// Returns few operations on one key that contradict each other, if these are not linearizable.
fn contradiction(mut operations: Vec<Observed<'_>>) -> Option<Vec<Observed<'_>>> {
    if !is_violated(&operations) {
        return None;
    }
    for removes_reads in [true, false] {
        for place in (0..operations.len()).rev() {
            let (mut rest, operation) = (operations.clone(), operations[place]);
            rest.remove(place);
            // Without a write that a read has seen, that read would be wrong for no real reason.
            let value = &operation.sent.request.value;
            let is_seen = rest.iter().any(|it| it.read().is_some_and(|read| read.contains(value)));
            let is_candidate = if removes_reads {
                operation.read().is_some()
            } else {
                operation.read().is_none() && !is_seen
            };
            if is_candidate && is_violated(&rest) {
                operations = rest;
            }
        }
    }
    Some(operations)
}

fn is_violated(operations: &[Observed<'_>]) -> bool {
    // The key has the empty value before the first request, which is at least a nanosecond later.
    let operation =
        checker::Operation::Create { name: String::new(), content: "".into(), replace: true };
    let answer = Some(checker::Answer { at: 0, outcome: checker::Outcome::Done });
    let empty = checker::Call { client: 0, operation, invoked: 0, answer };
    let calls = [empty].into_iter().chain(operations.iter().map(Observed::call)).collect();
    let history = History::from_calls(calls).expect("invariant: the clock only advances");
    matches!(check_linearizable(&history), Err(LinearizabilityError::Violated(_)))
}

impl Observed<'_> {
    /// Returns the value that a `get` has returned.
    fn read(&self) -> Option<&str> {
        self.reply.filter(|_| self.sent.request.operation == Operation::Get).map(|it| &*it.value)
    }

    fn call(&self) -> checker::Call {
        let Sent { request, at, .. } = self.sent;
        let (name, content) = (String::new(), request.value.as_str().into());
        let operation = match request.operation {
            Operation::Get => checker::Operation::Read { name },
            Operation::Put => checker::Operation::Create { name, content, replace: true },
            Operation::Append => checker::Operation::Append { name, content },
        };
        let outcome =
            self.read().map_or(checker::Outcome::Done, |it| checker::Outcome::Observed(it.into()));
        let answer = self.reply.map(|it| checker::Answer { at: it.at.as_nanos() as u64, outcome });
        checker::Call { client: request.client, operation, invoked: at.as_nanos() as u64, answer }
    }

    fn describe(&self) -> String {
        let outcome = match self.reply {
            None => "no reply".to_owned(),
            Some(Received { from, at, .. }) => {
                let result = self.read().map_or("done".to_owned(), |it| format!("{it:.200?}"));
                format!("{result} from {from} at {:.3} s", at.as_secs_f64())
            }
        };
        format!("{:.3} s, {}: {outcome}", self.sent.at.as_secs_f64(), self.sent.request)
    }
}
