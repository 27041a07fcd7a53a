//! Porcupine tries every order of concurrent appends until a read contradicts it, which takes too
//! long for real histories. These steps make its work easier, and never change the verdict.

use std::collections::BTreeMap;

use crate::history::{Call, Operation, Outcome};

/// Returns an equivalent history, divided into groups of calls that have no file in common.
pub(crate) fn simplify(calls: &[Call]) -> Vec<Vec<Call>> {
    let evidence = Evidence::of(calls);
    independent_groups(calls.iter().filter_map(|call| evidence.simplify(call)).collect())
}

/// What a history shows about the lines that clients write.
struct Evidence<'a> {
    /// How many calls write each line.
    writes: BTreeMap<&'a str, usize>,
    /// For each line that a call has seen in a file, the text that preceded it.
    preceding: BTreeMap<&'a str, &'a str>,
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive('\n')
}

impl<'a> Evidence<'a> {
    fn of(calls: &'a [Call]) -> Self {
        let mut writes = BTreeMap::new();
        let mut preceding = BTreeMap::new();
        for call in calls {
            let (written, seen) = match (&call.operation, call.outcome()) {
                (Operation::AppendIf { content, holds, .. }, Outcome::Done) => {
                    (&**content, &**holds)
                }
                (
                    Operation::Create { content, .. }
                    | Operation::Append { content, .. }
                    | Operation::AppendIf { content, .. }
                    | Operation::AppendBoth { content, .. },
                    _,
                ) => (&**content, ""),
                (_, Outcome::Observed(content)) => ("", &**content),
                _ => continue,
            };

            for line in lines(written) {
                *writes.entry(line).or_default() += 1;
            }
            let mut start = 0;
            for line in lines(seen) {
                preceding.entry(line).or_insert(&seen[..start]);
                start += line.len();
            }
        }

        // If a call writes only a part of a line, a line may have had several writers.
        if writes.keys().any(|line| !line.ends_with('\n')) {
            preceding.clear();
        }
        Self { writes, preceding }
    }

    /// Returns a call that says the same as `call` in this history, or `None` if it says nothing.
    fn simplify(&self, call: &Call) -> Option<Call> {
        let operation = match (&call.operation, call.outcome()) {
            (_, Outcome::NotDone) | (Operation::Read { .. }, Outcome::Unknown) => return None,
            // If only this append writes a line, it has followed what a reader saw before that
            // line.
            (Operation::Append { name, content }, Outcome::Done | Outcome::Unknown)
                if self.writes.get(&**content) == Some(&1)
                    && self.preceding.contains_key(&**content) =>
            {
                let holds = self.preceding[&**content].to_owned();
                Operation::AppendIf { name: name.clone(), holds, content: content.clone() }
            }
            (operation, _) => operation.clone(),
        };
        Some(Call { operation, ..call.clone() })
    }
}

fn independent_groups(calls: Vec<Call>) -> Vec<Vec<Call>> {
    // Each name belongs to the group of one name. A call with two names merges their groups.
    let mut group_of = BTreeMap::<String, String>::new();
    for call in &calls {
        let mut merged = Vec::new();
        for name in call.names() {
            merged.push(group_of.entry(name.clone()).or_insert_with(|| name.clone()).clone());
        }
        for group in group_of.values_mut().filter(|group| merged.contains(group)) {
            group.clone_from(&merged[0]);
        }
    }

    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for call in calls {
        groups.entry(&group_of[call.names()[0]]).or_default().push(call);
    }
    groups.into_values().collect()
}
