//! Porcupine searches for an order of the calls in which a sequential model gives every response.
//! This module has that model of the file store.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use porcupine_rs::Model;

use crate::history::{Call, Operation, Outcome};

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
    type State = Files;
    type Op = Call;
    type Metadata = ();

    fn init() -> Files {
        Files::new()
    }

    fn step(files: &Files, call: &Call) -> (bool, Files) {
        STEPS.set(STEPS.get() + 1);
        let mut after = files.clone();
        let outcome = perform(&mut after, &call.operation);
        let fits = *call.outcome() == Outcome::Unknown || *call.outcome() == outcome;
        // If every step fails, the search ends at once.
        (fits && STEPS.get() <= MAX_STEPS, after)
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
    let verdicts = independent_groups(calls).into_iter().map(judge_group);
    verdicts.max().unwrap_or(Verdict::Linearizable)
}

fn judge_group(calls: Vec<&Call>) -> Verdict {
    let to_operation = |call: &Call| {
        // A call with an unknown outcome never returns. If it had no effect, it can be placed last.
        let answer = call.answer.as_ref().filter(|answer| answer.outcome != Outcome::Unknown);
        porcupine_rs::Operation::<FileStore> {
            client_id: None,
            call_time: call.invoked,
            return_time: answer.map_or(i64::MAX, |answer| answer.at),
            op: call.clone(),
            metadata: None,
        }
    };
    let operations = Vec::from_iter(calls.into_iter().map(to_operation));

    STEPS.set(0);
    if porcupine_rs::check_operations(&operations) {
        Verdict::Linearizable
    } else if STEPS.get() > MAX_STEPS {
        Verdict::Undecided
    } else {
        Verdict::Violated
    }
}

/// Divides the calls that matter into groups that have no file in common.
fn independent_groups(calls: &[Call]) -> Vec<Vec<&Call>> {
    let matters = |call: &&Call| match call.outcome() {
        Outcome::NotDone => false,
        Outcome::Unknown => !matches!(call.operation, Operation::Read { .. }),
        _ => true,
    };

    // Each name belongs to the group of one name. A call with two names merges their groups.
    let mut group_of = BTreeMap::new();
    for call in calls.iter().filter(matters) {
        let names = call.names().into_iter();
        let groups = Vec::from_iter(names.map(|name| *group_of.entry(name).or_insert(name)));
        for group in group_of.values_mut().filter(|group| groups.contains(group)) {
            *group = groups[0];
        }
    }

    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for call in calls.iter().filter(matters) {
        groups.entry(group_of[call.names()[0]]).or_default().push(call);
    }
    groups.into_values().collect()
}
