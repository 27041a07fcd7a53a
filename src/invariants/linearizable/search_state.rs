//! The search for a linearization *places* calls one by one at the end of an order, and takes them
//! back in reverse order when it backtracks. These data structures track its state, so that the
//! search never has to scan the whole history.
//!
//! A *step* is a call's position in the search's list of calls. A *configuration* consists of the
//! placed calls and the resulting state of the files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::model::Step;

/// The invocations and responses of the unplaced calls, sorted by time. This is a doubly linked
/// list, from which a call can be removed in constant time. Calls can be restored just as fast, in
/// the reverse order of their removal.
pub(super) struct Events {
    /// For each event, the number of the event after it.
    next: Vec<usize>,
    /// For each event, the number of the event before it.
    previous: Vec<usize>,
}

impl Events {
    /// The sentinel before the first event and after the last. The events of step `s` are `2s + 1`,
    /// its invocation, and `2s + 2`, its response.
    pub(super) const HEAD: usize = 0;

    pub(super) fn new(steps: &[Step<'_>]) -> Self {
        // List the time of each event by its number. The first value is a dummy for `HEAD`.
        let mut times = vec![u64::MAX];
        times.extend(steps.iter().flat_map(|step| [step.invoked, step.returned]));

        // Sort the events by time. At equal times, invocations (odd numbers) come before responses
        // (even numbers), so that calls that share a time count as concurrent.
        let mut order: Vec<_> = (1..times.len()).collect();
        order.sort_by_key(|event| (times[*event], event % 2 == 0));

        // Link the events in that order.
        let mut next = vec![Self::HEAD; times.len()];
        let mut previous = next.clone();
        let mut last = Self::HEAD;
        for event in order {
            next[last] = event;
            previous[event] = last;
            last = event;
        }
        previous[Self::HEAD] = last;
        Self { next, previous }
    }

    /// Returns the number of the event that is this step's invocation.
    pub(super) fn invocation(step: usize) -> usize {
        2 * step + 1
    }

    pub(super) fn is_empty(&self) -> bool {
        self.next[Self::HEAD] == Self::HEAD
    }

    /// If the event after `event` is an invocation, returns its step. Returns `None` if a response
    /// or the end of the list follows.
    pub(super) fn invoked_after(&self, event: usize) -> Option<usize> {
        let next = self.next[event];
        let is_invocation = next % 2 == 1;
        // Convert the invocation `2s + 1` back to its step `s`.
        is_invocation.then_some(next / 2)
    }

    /// Returns the steps that may be placed next: those invoked before the first response in the
    /// list.
    pub(super) fn candidates(&self) -> impl Iterator<Item = usize> {
        let first = self.invoked_after(Self::HEAD);
        std::iter::successors(first, |step| self.invoked_after(Self::invocation(*step)))
    }

    /// Returns the step whose response comes first. The list must not be empty.
    pub(super) fn first_answered(&self) -> usize {
        // The first response directly follows the invocation of the last candidate.
        let last_invocation = self.candidates().last().map_or(Self::HEAD, Self::invocation);
        let first_response = self.next[last_invocation];
        // Convert the response `2s + 2` back to its step `s`.
        (first_response - 1) / 2
    }

    /// Removes a step's invocation and response from the list.
    pub(super) fn unlink(&mut self, step: usize) {
        for event in [Self::invocation(step), Self::invocation(step) + 1] {
            let previous = self.previous[event];
            let next = self.next[event];
            self.next[previous] = next;
            self.previous[next] = previous;
        }
    }

    /// Reverts the latest [`Events::unlink`] that has not been reverted.
    pub(super) fn relink(&mut self, step: usize) {
        // A removed event keeps its own links, so it still knows the neighbours to go back between.
        for event in [Self::invocation(step) + 1, Self::invocation(step)] {
            let previous = self.previous[event];
            let next = self.next[event];
            self.next[previous] = event;
            self.previous[next] = event;
        }
    }
}

/// The calls with unknown outcome that may come next. These are calls for which the client does not
/// know whether they took effect, so the search may place them or leave them out.
///
/// Calls with equal effects, such as two deletes of one file, are interchangeable. The search
/// therefore places them in the order of their invocations, and considers only the first unplaced
/// one at any time.
pub(super) struct Unknowns {
    /// The step of the first call with unknown outcome. Higher steps were invoked later. The
    /// vectors below are indexed by `step - first`.
    first: usize,
    /// For each call, the next one with the same effect.
    successors: Vec<Option<usize>>,
    /// For each effect, the first call that is not placed.
    pub(super) fresh: BTreeSet<usize>,
    /// The placed calls that may be placed again, which only the relaxed search allows
    /// (`Multiplicity::Unlimited`). Of the calls with equal effects, only the first is listed.
    pub(super) again: BTreeSet<usize>,
    /// For each call, whether it is the first one with its effect.
    is_first_of_effect: Vec<bool>,
}

impl Unknowns {
    pub(super) fn new(first: usize, unknown: &[Step<'_>]) -> Self {
        // Go backwards, so that the step that each call displaces from `earliest` is its successor.
        let mut successors = vec![None; unknown.len()];
        let mut earliest: BTreeMap<_, usize> = BTreeMap::new();
        for (place, step) in unknown.iter().enumerate().rev() {
            successors[place] = earliest.insert(step.kind(), first + place);
        }

        let fresh: BTreeSet<usize> = earliest.into_values().collect();
        let is_first_of_effect =
            (0..unknown.len()).map(|place| fresh.contains(&(first + place))).collect();
        Self { first, successors, fresh, again: BTreeSet::new(), is_first_of_effect }
    }

    /// Marks a call as placed or unplaced. Placing it makes its successor the next candidate.
    /// `repeatable` says whether the search may place this call more than once.
    pub(super) fn mark(&mut self, step: usize, placed: bool, repeatable: bool) {
        set(&mut self.fresh, step, !placed);
        if let Some(successor) = self.successors[step - self.first] {
            set(&mut self.fresh, successor, placed);
        }
        if repeatable && self.is_first_of_effect[step - self.first] {
            set(&mut self.again, step, placed);
        }
    }
}

/// Inserts the item into the set if `inside` is true, and removes it otherwise.
pub(super) fn set<T: Ord>(set: &mut BTreeSet<T>, item: T, inside: bool) {
    if inside {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

/// The configurations that were visited. Each is stored in two parts:
///
/// * Its *fingerprint* is a hash of the state of the files and of the placed calls with known
///   outcome.
/// * Its *used* calls are the placed calls with unknown outcome. These lists of calls are stored as
///   paths in a tree, so that a long list is neither copied nor compared as a whole.
#[derive(Default)]
pub(super) struct Visited {
    /// For each fingerprint, the last node of each path with which it was visited. `None` is the
    /// empty path.
    by_fingerprint: BTreeMap<u128, Vec<Option<usize>>>,
    /// The number of configurations in `by_fingerprint`.
    count: usize,
    /// All nodes of the tree. A node is identified by its position in this vector.
    tree: Vec<Used>,
    /// The nodes of the calls that are used now.
    path: Vec<usize>,
}

/// A node of the tree: a call with unknown outcome that was used after those of its ancestors.
struct Used {
    step: usize,
    parent: Option<usize>,
    /// The number of ancestors. While the node is in `Visited::path`, this is its position there.
    depth: usize,
}

impl Visited {
    /// The most configurations that are remembered (128 MB). Beyond that they are forgotten, and
    /// the search may repeat itself, which is slower, but still correct.
    const MAX_REMEMBERED: usize = 1 << 20;

    /// Adds a call to the current path, or removes the latest call if `used` is false.
    pub(super) fn mark(&mut self, step: usize, used: bool) {
        if used {
            self.tree.push(Used {
                step,
                parent: self.path.last().copied(),
                depth: self.path.len(),
            });
            self.path.push(self.tree.len() - 1);
        } else {
            self.path.pop();
        }
    }

    /// Records the current configuration and returns `true`, unless a visited configuration
    /// *covers* it. `placed` says for each step whether it is placed now.
    ///
    /// A visited configuration covers the current one if it has the same fingerprint, and used only
    /// calls that are also placed now. It had at least the same calls left to choose from, so the
    /// current configuration cannot lead to anything new.
    pub(super) fn insert(&mut self, fingerprint: u128, placed: &[bool]) -> bool {
        let covers = |last: &Option<usize>| {
            // Walk towards the root. Nodes on the current path are placed, and need no check.
            let nodes = std::iter::successors(*last, |node| self.tree[*node].parent);
            let is_off_path = |node: &usize| self.path.get(self.tree[*node].depth) != Some(node);
            nodes.take_while(is_off_path).all(|node| placed[self.tree[node].step])
        };
        if self.by_fingerprint.get(&fingerprint).is_some_and(|known| known.iter().any(covers)) {
            return false;
        }

        if self.count == Self::MAX_REMEMBERED {
            self.by_fingerprint = BTreeMap::new();
            self.count = 0;
        }
        self.count += 1;
        self.by_fingerprint.entry(fingerprint).or_default().push(self.path.last().copied());
        true
    }
}

/// An array of counters that can add to a whole range in logarithmic time. It is a Fenwick tree of
/// the differences between adjacent counters.
pub(super) struct Counters(Vec<isize>);

impl Counters {
    pub(super) fn new(len: usize) -> Self {
        Self(vec![0; len])
    }

    /// Adds `amount` to each counter in `range`.
    pub(super) fn add(&mut self, range: Range<usize>, amount: isize) {
        // Only the differences at the two ends of the range change. Update each node of the Fenwick
        // tree that includes one of them.
        for (mut at, amount) in [(range.start, amount), (range.end, -amount)] {
            while let Some(sum) = self.0.get_mut(at) {
                *sum += amount;
                at |= at + 1;
            }
        }
    }

    /// Returns whether the counter at the position `at` is zero.
    pub(super) fn is_zero(&self, at: usize) -> bool {
        // A counter is the sum of all differences up to its position. Add up the nodes of the
        // Fenwick tree that cover those differences.
        let parts = std::iter::successors(Some(at), |at| (at & (at + 1)).checked_sub(1));
        parts.map(|at| self.0[at]).sum::<isize>() == 0
    }
}
