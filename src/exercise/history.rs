//! Checks that the operations on one key of a student's key-value service are linearizable, and
//! explains a contradiction. The check reuses the file store's linearizability checker, and treats
//! the key as a file.

use std::time::Duration;

use jangada_invariants::{self as checker, History, LinearizabilityError, check_linearizable};
use jangada_raft::ServerId;

use crate::protocol::{Operation, Request};

/// A request that a client has sent, with the replies to it.
pub(crate) struct Sent {
    pub(crate) request: Request,
    pub(crate) at: Duration,
    /// When the client last retried the request.
    pub(crate) retried_at: Option<Duration>,
    pub(crate) replies: Vec<Received>,
}

/// A server's reply to a request.
pub(crate) struct Received {
    pub(crate) from: ServerId,
    pub(crate) at: Duration,
    pub(crate) value: String,
}

/// One operation of a history. A retried `get` counts as one operation for each value that it has
/// returned.
#[derive(Clone, Copy)]
pub(crate) struct Observed<'a> {
    pub(crate) sent: &'a Sent,
    pub(crate) reply: Option<&'a Received>,
}

/// If the operations on one key are not linearizable, returns a small subset that still is not.
pub(crate) fn contradiction(mut operations: Vec<Observed<'_>>) -> Option<Vec<Observed<'_>>> {
    if !is_violated(calls(&operations)) {
        return None;
    }

    // Drop each operation that the contradiction does not need: first the reads, then the writes.
    for removes_reads in [true, false] {
        for position in (0..operations.len()).rev() {
            let mut rest = operations.clone();
            let operation = operations[position];
            rest.remove(position);

            // Keep a write whose value a read has returned. Without the write, that read would
            // return a value that nobody wrote, which is not the contradiction that really
            // occurred.
            let value = &operation.sent.request.value;
            let is_seen =
                rest.iter().any(|other| other.read().is_some_and(|read| read.contains(value)));
            let is_candidate = if removes_reads {
                operation.read().is_some()
            } else {
                operation.read().is_none() && !is_seen
            };
            if is_candidate && is_violated(calls(&rest)) {
                operations = rest;
            }
        }
    }
    Some(operations)
}

/// Returns advice on the mistake that has probably made these operations non-linearizable.
///
/// Each hypothesis is tested by relaxing the history and checking it again. The first is that a
/// write was executed twice, and the second that a read was stale. If neither explains the history,
/// the service has computed a wrong value.
pub(crate) fn likely_cause(operations: &[Observed<'_>]) -> &'static str {
    let writes = || operations.iter().filter(|it| it.read().is_none());
    // Removes the reply from a write, so that the checker lets it take effect at any later time, or
    // never.
    let without_reply = |write: &Observed<'_>| checker::Call { answer: None, ..write.call() };

    // Hypothesis 1: a write was executed twice. That is likely if a read contains the write's value
    // twice, or if adding a copy of the write makes the history linearizable.
    //
    // A `put` is suspected only if its client retried it, because a copy of a `put` would also
    // explain any stale read. For example, if a `get` returns 1 after `put 1` and `put 2`, a late
    // copy of `put 1` would make that correct.
    let may_repeat = |write: &&Observed<'_>| {
        write.sent.request.operation == Operation::Append || write.sent.retried_at.is_some()
    };
    let is_doubled = |write: &Observed<'_>| {
        let value = &write.sent.request.value;
        let mut reads = operations.iter().filter_map(Observed::read);
        reads.any(|read| !value.is_empty() && read.matches(value).count() > 1)
            || !is_violated(calls(operations).chain([without_reply(write)]))
    };

    // Hypothesis 2: a read was stale. Pretend that all reads were invoked at the beginning of the
    // history, which allows them to return any earlier value.
    let reads = operations.iter().filter(|it| it.read().is_some()).map(Observed::call);
    let backdated_reads = reads.map(|call| checker::Call { invoked: 1, ..call });

    if writes().filter(may_repeat).any(is_doubled) {
        "A write seems to have been executed more than once. Execute a request only if it is\n\
         newer than its client's latest, and keep those numbers in snapshots."
    } else if !is_violated(writes().map(without_reply).chain(backdated_reads)) {
        "A get seems to have missed a write that had taken effect. Reply only to a request that\n\
         was committed and executed, even to a get, and restore all values from a snapshot."
    } else {
        "No sequence of these writes gives this value. Check how the service executes put and\n\
         append, and what its snapshots contain."
    }
}

fn calls(operations: &[Observed<'_>]) -> impl Iterator<Item = checker::Call> {
    operations.iter().map(Observed::call)
}

/// Returns whether the checker finds that these calls are not linearizable.
fn is_violated(calls: impl Iterator<Item = checker::Call>) -> bool {
    // A key initially has the empty value. Model that as the creation of an empty file at time 0.
    // Every real request has a timestamp of at least one nanosecond, and so comes after it.
    let operation =
        checker::Operation::Create { name: String::new(), content: "".into(), replace: true };
    let answer = Some(checker::Answer { at: 0, outcome: checker::Outcome::Done });
    let initial = checker::Call { client: 0, operation, invoked: 0, answer };
    let history = History::from_calls([initial].into_iter().chain(calls).collect());
    let history = history.expect("invariant: the clock only advances");
    matches!(check_linearizable(&history), Err(LinearizabilityError::Violated(_)))
}

impl Observed<'_> {
    /// Returns the value that a `get` has returned, or `None` for a write.
    fn read(&self) -> Option<&str> {
        if self.sent.request.operation != Operation::Get {
            return None;
        }
        self.reply.map(|reply| &*reply.value)
    }

    /// Converts this operation to the checker's equivalent, on a file with an empty name.
    fn call(&self) -> checker::Call {
        let Sent { request, at, .. } = self.sent;
        let name = String::new();
        let content = request.value.as_str().into();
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

    /// Formats this operation as one line of the history that the student sees.
    pub(crate) fn describe(&self) -> String {
        let outcome = match self.reply {
            None => "no reply".to_owned(),
            Some(Received { from, at, .. }) => {
                let result = self.read().map_or("done".to_owned(), |it| format!("{it:.200?}"));
                format!("{result} from {from} at {:.3} s", at.as_secs_f64())
            }
        };
        let Sent { request, at, retried_at, .. } = self.sent;
        let retry = retried_at.map(|at| format!("; retried at {:.3} s", at.as_secs_f64()));
        format!("{:.3} s, {request}: {outcome}{}", at.as_secs_f64(), retry.unwrap_or_default())
    }
}
