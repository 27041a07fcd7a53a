//! This part of the simulation's history checker matches the clients' calls with the *transitions*,
//! the changes that log entries have made to the store. Each call has left a [`Claim`] on the
//! transitions that it may have caused.
//!
//! A claim can fit several transitions, for example if two clients write the same content to the
//! same file. So the checker needs a bipartite matching between calls and transitions, in which:
//!
//! 1. every acknowledged call has a transition, and
//! 2. every change of a file has a call.
//!
//! The two conditions are checked separately. That is enough, by the Mendelsohn-Dulmage theorem: if
//! each condition is met by some matching, then a single matching meets both.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Transition;
use crate::violation::{Check, Violation};

/// Returns whether a call may have caused a transition.
type Fits = Box<dyn Fn(&Transition) -> bool>;

/// The transitions that a call may have caused.
pub(super) enum Claim {
    /// An acknowledged call has caused exactly one of the transitions at these indexes.
    One { call: String, indexes: Vec<u64> },
    /// A call with an unknown outcome has caused at most one of the transitions that fit.
    AtMostOne(Fits),
    /// A tool has caused any number of the transitions that fit.
    Any(Fits),
}

/// Checks that every acknowledged call has its own transition, and that every change has a call.
pub(super) fn check(claims: &[Claim], transitions: &[Rc<Transition>]) -> Check {
    // Each acknowledged call needs a transition of its own.
    let mut calls = Matching::default();
    for claim in claims {
        let Claim::One { call, indexes } = claim else { continue };
        let is_matched = calls.add(indexes.clone());
        if !is_matched {
            let text = format!("{call} fits only the entries {indexes:?}, which other calls made");
            return Err(Violation::new("acknowledged_change_is_made", text));
        }
    }

    // Each change needs a call of its own, unless it fits a claim for any number of changes.
    let mut changes = Matching::default();
    for transition in transitions.iter().filter(|it| needs_call(it)) {
        let fitting: Vec<_> = (0..).zip(claims).filter(|(_, it)| it.fits(transition)).collect();
        if fitting.iter().any(|(_, claim)| matches!(claim, Claim::Any(_))) {
            continue;
        }
        let is_matched = changes.add(fitting.iter().map(|(number, _)| *number).collect());
        if !is_matched {
            let reason = if fitting.is_empty() {
                "no call meant this, or its caller was told that it had failed"
            } else {
                "a call took effect twice"
            };
            return Err(Violation::new(
                "every_change_has_a_call",
                format!("{reason}: {transition}"),
            ));
        }
    }
    Ok(())
}

/// Returns whether a client's call must account for a transition. That holds for any change of
/// files or bucket settings, except for the expiry of locks and files, which the cluster does by
/// itself.
fn needs_call(Transition { before, after, names }: &Transition) -> bool {
    let is_expiry = after.is_expiry || after.expired_by.is_some();
    let changes_files = !names.is_empty() && !is_expiry;
    changes_files || before.buckets != after.buckets
}

impl Claim {
    fn fits(&self, transition: &Transition) -> bool {
        match self {
            Self::One { indexes, .. } => indexes.contains(&transition.after.index),
            Self::AtMostOne(fits) | Self::Any(fits) => fits(transition),
        }
    }
}

/// A bipartite matching that grows by augmenting paths (Kuhn's algorithm).
#[derive(Default)]
struct Matching {
    /// For each vertex on the left, its neighbours on the right.
    neighbours: Vec<Vec<u64>>,
    /// For each matched vertex on the right, its partner on the left.
    partners: BTreeMap<u64, usize>,
}

impl Matching {
    /// Adds a vertex on the left. Returns whether it can be matched along with all earlier ones.
    fn add(&mut self, neighbours: Vec<u64>) -> bool {
        self.neighbours.push(neighbours);
        self.augment(self.neighbours.len() - 1, &mut BTreeSet::new())
    }

    /// Tries to match `left`, moving earlier vertices to other partners if necessary. `visited`
    /// holds the vertices on the right that this search has already tried.
    fn augment(&mut self, left: usize, visited: &mut BTreeSet<u64>) -> bool {
        for right in self.neighbours[left].clone() {
            let is_first_visit = visited.insert(right);
            if !is_first_visit {
                continue;
            }

            // `right` is available if it has no partner, or if its partner can be matched
            // elsewhere.
            let partner = self.partners.get(&right).copied();
            let is_available = partner.is_none_or(|other| self.augment(other, visited));
            if is_available {
                self.partners.insert(right, left);
                return true;
            }
        }
        false
    }
}
