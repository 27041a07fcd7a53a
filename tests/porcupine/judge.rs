//! Porcupine searches for an order of the calls in which a sequential model gives every response.
//! This module has that model of the file store.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use porcupine_rs::Model;

use crate::history::{Call, Operation, Outcome};
use crate::simplify::simplify;

/// The most steps of the model in one search. Porcupine's own limit is a time, with which a verdict
/// would depend on the machine.
const MAX_STEPS: u64 = 300_000;

thread_local! {
    /// The steps of the current search. Porcupine searches a single group on the caller's thread.
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Verdict {
    Linearizable,
    Undecided,
    Violated,
}

/// The content of each file.
type Files = BTreeMap<Arc<str>, Arc<str>>;

#[derive(Clone, Debug)]
struct FileStore;

impl Model for FileStore {
    /// `None` once the history has ended.
    type State = Option<Files>;
    /// `None` is the end of the history, which follows all responses.
    type Op = Option<Arc<Call>>;
    type Metadata = ();

    fn init() -> Option<Files> {
        Some(Files::new())
    }

    fn step(files: &Option<Files>, call: &Option<Arc<Call>>) -> (bool, Option<Files>) {
        STEPS.set(STEPS.get() + 1);
        let (Some(files), Some(call)) = (files, call) else { return (true, None) };

        // A call with an unknown outcome is placed only where it has an effect, or after the end.
        let mut after = files.clone();
        let outcome = perform(&mut after, &call.operation);
        let fits = match (&call.operation, call.outcome()) {
            (_, Outcome::Unknown) => outcome == Outcome::Done,
            // If the source is missing and the target exists, a store may give either refusal.
            (Operation::Rename { to, .. }, Outcome::NameExists) => files.contains_key(to.as_str()),
            (_, recorded) => outcome == *recorded,
        };
        // If every step fails, the search ends soon.
        (fits && STEPS.get() <= MAX_STEPS, Some(after))
    }
}

fn perform(files: &mut Files, operation: &Operation) -> Outcome {
    let content_of = |name: &String| files.get(name.as_str()).cloned();
    let appended = |name, more| content_of(name).map(|old| Arc::from(format!("{old}{more}")));

    // Find each file that the operation changes, and its new content.
    let changes = match operation {
        Operation::Read { name } => {
            let observed = |content: Arc<str>| Outcome::Observed(content.to_string());
            return content_of(name).map_or(Outcome::NoSuchFile, observed);
        }
        Operation::Create { name, replace: false, .. } if content_of(name).is_some() => {
            return Outcome::NameExists;
        }
        Operation::Create { name, content, .. } => vec![(name, Some(Arc::from(content.as_str())))],
        Operation::AppendBoth { names, .. } if names.iter().any(|it| content_of(it).is_none()) => {
            return Outcome::NotDone;
        }
        Operation::AppendBoth { names, content } => {
            names.iter().map(|name| (name, appended(name, content))).collect()
        }
        Operation::Append { name, .. }
        | Operation::AppendIf { name, .. }
        | Operation::Delete { name }
        | Operation::Rename { from: name, .. }
            if content_of(name).is_none() =>
        {
            return Outcome::NoSuchFile;
        }
        Operation::AppendIf { name, holds, .. } if content_of(name).as_deref() != Some(holds) => {
            return Outcome::NotDone;
        }
        Operation::Append { name, content } | Operation::AppendIf { name, content, .. } => {
            vec![(name, appended(name, content))]
        }
        Operation::Delete { name } => vec![(name, None)],
        Operation::Rename { from, to } if from != to && content_of(to).is_some() => {
            return Outcome::NameExists;
        }
        Operation::Rename { from, to } => vec![(from, None), (to, content_of(from))],
    };

    for (name, content) in changes {
        match content {
            Some(content) => files.insert(Arc::from(name.as_str()), content),
            None => files.remove(name.as_str()),
        };
    }
    Outcome::Done
}

/// Returns Porcupine's verdict on a history.
pub(crate) fn judge(calls: &[Call]) -> Verdict {
    let verdicts = simplify(calls).into_iter().map(judge_group);
    verdicts.max().unwrap_or(Verdict::Linearizable)
}

fn judge_group(calls: Vec<Call>) -> Verdict {
    let operation = |op, call_time, return_time| porcupine_rs::Operation::<FileStore> {
        client_id: None,
        call_time,
        return_time,
        op,
        metadata: None,
    };
    let mut operations = vec![operation(None, i64::MAX - 1, i64::MAX)];
    for call in calls {
        // A call with an unknown outcome never returns.
        let answer = call.answer.as_ref().filter(|answer| answer.outcome != Outcome::Unknown);
        let return_time = answer.map_or(i64::MAX, |answer| answer.at);
        let call_time = call.invoked;
        operations.push(operation(Some(Arc::new(call)), call_time, return_time));
    }

    STEPS.set(0);
    if porcupine_rs::check_operations(&operations) {
        Verdict::Linearizable
    } else if STEPS.get() > MAX_STEPS {
        Verdict::Undecided
    } else {
        Verdict::Violated
    }
}
