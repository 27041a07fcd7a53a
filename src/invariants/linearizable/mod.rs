//! A history is *linearizable* if every call seems to take effect at one instant between its
//! invocation and its response. The checker decides that by searching for an order of all calls
//! that explains every response.
//!
//! The search is that of Wing and Gong (1993) with the improvements of Lowe (2017). It builds the
//! order by *placing* one call at a time. A call can be placed next only if no unplaced call was
//! answered before it was invoked. A *configuration* consists of the placed calls and the resulting
//! state of the files; it has nothing to do with Raft's membership. The search never enters the
//! same configuration twice.
//!
//! A check has three phases:
//!
//! 1. Partition the calls into groups that have no file in common. Each group can be checked by
//!    itself (the locality property of Herlihy and Wing).
//! 2. Reduce each group to a `Model`, which has only what the search needs to compare.
//! 3. Search each model for an order. Pruning rules keep the search short (see `search`).
//!
//! The searches share a *budget*, which is the number of configurations that they may enter. If the
//! budget runs out, the result is "undecided".

mod locks;
mod model;
mod required_calls;
mod search;
mod search_state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use self::locks::LockUse;
use self::model::{Model, Recorded, touched};
use self::search::{Multiplicity, Search};
use super::history::{Call, Content, History, HistoryExt, Outcome};

/// Statistics of a history that is linearizable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// The number of calls.
    pub calls: usize,
    /// The number of calls with unknown outcome.
    pub unknown: usize,
    /// The number of files.
    pub files: usize,
}

/// Evidence that a history is not linearizable.
///
/// A lock appears as the file `NAME (lock)`, whose content is its token. A fenced change appears as
/// two calls with the same timestamps: a read of that file, and the change itself.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct NotLinearizable {
    /// The longest order found for the calls on a file, or on several files that are linked by
    /// calls. Each call is consistent with the calls before it, and no further call could be added.
    pub placed: Vec<Call>,
    /// One of these calls had to come next, but none is consistent.
    pub unplaced: Vec<Call>,
    /// The files after the placed calls, with their contents.
    pub files: BTreeMap<String, Content>,
    /// How many calls on these files have a known outcome.
    pub answered: usize,
}

/// The search ended without a result, because it reached its maximum number of configurations.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct Undecided {
    /// The files for which the search found neither a valid order nor a violation. All other files
    /// are linearizable.
    pub files: Vec<String>,
    /// The number of calls on these files.
    pub calls: usize,
    /// How many of those calls have an unknown outcome.
    pub unknown: usize,
    /// The number of configurations (states of the search) that were entered.
    pub configurations: usize,
}

/// Why a history was not found to be linearizable.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LinearizabilityError {
    /// The history is not linearizable.
    #[error(transparent)]
    Violated(#[from] NotLinearizable),
    /// The check was inconclusive.
    #[error(transparent)]
    Undecided(#[from] Undecided),
}

/// A check may enter this many configurations, plus eight for each call, which takes a few seconds.
/// The limit is a count instead of a time, so that a history always gets the same result.
const MAX_CONFIGURATIONS: usize = 1 << 20;
/// The first search of a group of files may enter this many configurations, plus two for each call.
const FIRST_SEARCH_BUDGET: usize = 1 << 13;

/// Checks that every call on a file behaved as if it took effect at one instant between its
/// invocation and its response (Herlihy and Wing 1990). A call with an unknown outcome may have
/// taken effect at any time since its invocation, or never. A lock may expire at any time; each
/// holder has a higher token than the one before, and no call with an earlier token succeeds.
///
/// The results "linearizable" and "violated" are certain. The check takes a fraction of a second
/// for ten thousand calls by twenty clients with one in ten outcomes unknown. The problem is
/// NP-complete, however. Hard cases are files about which many calls reveal little, such as appends
/// of equal bytes, and many renames with unknown outcomes among the same few names. So the search
/// gives up after about a million configurations, which takes a few seconds, and reports the
/// history as undecided. For the same history, the result is always the same. Memory usage is
/// bounded by a small multiple of the history's size and about 150 MB for the visited
/// configurations.
///
/// # Errors
///
/// [`LinearizabilityError::Violated`] if no order of the calls explains the responses. The error
/// names the files, and has the longest order found and the calls that do not fit after it.
///
/// [`LinearizabilityError::Undecided`] if the search gave up, with the files concerned.
pub fn check_linearizable(history: &History) -> Result<Summary, LinearizabilityError> {
    let budget = MAX_CONFIGURATIONS.saturating_add(history.count().saturating_mul(8));
    let (result, _entered) = check_within(history, budget);
    result
}

/// Checks a history, entering at most `budget` configurations. Also returns how many were entered.
fn check_within(
    history: &History,
    budget: usize,
) -> (Result<Summary, LinearizabilityError>, usize) {
    // Each group of files is checked by itself.
    let locks: Vec<_> = history.lock_calls().iter().filter_map(LockUse::of).collect();
    let groups = partition_by_files(history.calls(), &locks);
    let mut pending: Vec<_> = groups.iter().map(|calls| Model::new(calls)).collect();
    let files = pending.iter().map(|model| model.names.len()).sum();

    // Search all undecided groups repeatedly, with four times the limit in each pass. Starting with
    // short searches keeps one hard group from using up the whole budget, which could hide a
    // violation in another group.
    let mut budget_left = budget;
    let mut factor = 1_usize;
    while budget_left > 0 && !pending.is_empty() {
        let mut undecided = Vec::new();
        for model in pending {
            let first_limit =
                FIRST_SEARCH_BUDGET + 2 * (model.answered.len() + model.unknown.len());
            match find_order(&model, first_limit.saturating_mul(factor), &mut budget_left) {
                Ok(true) => {}
                Ok(false) => undecided.push(model),
                Err(violation) => return (Err(violation.into()), budget - budget_left),
            }
        }
        pending = undecided;
        factor = factor.saturating_mul(4);
    }
    let entered = budget - budget_left;

    if pending.is_empty() {
        let (_, unknown) = count_calls(groups.iter().flatten().map(|recorded| recorded.call));
        return (Ok(Summary { calls: history.count(), unknown, files }), entered);
    }

    // The budget is spent. Report the files that remain undecided.
    let names: BTreeSet<_> = pending.iter().flat_map(|model| &model.names).copied().collect();
    let is_undecided = |call: &&Recorded<'_>| call.touched().any(|name| names.contains(name));
    let undecided_calls = groups.iter().flatten().filter(is_undecided);
    let (calls, unknown) = count_calls(undecided_calls.map(|recorded| recorded.call));
    let files = names.iter().map(|name| (*name).to_owned()).collect();
    let undecided = Undecided { files, calls, unknown, configurations: entered };
    (Err(undecided.into()), entered)
}

/// Returns the number of calls, and the number of those with unknown outcome.
fn count_calls<'h>(calls: impl Iterator<Item = &'h Call>) -> (usize, usize) {
    let mut total = 0;
    let mut unknown = 0;
    for call in calls {
        total += 1;
        if *call.outcome() == Outcome::Unknown {
            unknown += 1;
        }
    }
    (total, unknown)
}

/// Searches for an order that explains the responses. Each of the two searches enters at most
/// `limit` configurations, which are deducted from `budget_left`. Returns `Ok(true)` if an order
/// was found, `Ok(false)` if the searches were inconclusive, and an error if no order exists.
///
/// The first search is exact: each call takes effect at most once. The second is relaxed: calls
/// with unknown outcome may take effect repeatedly, so far fewer configurations are distinct. If
/// even the relaxed search fails, the history is not linearizable. If it succeeds, its order counts
/// only if it repeats no call. Which search is faster depends on the history, so they take turns.
fn find_order(
    model: &Model<'_>,
    limit: usize,
    budget_left: &mut usize,
) -> Result<bool, NotLinearizable> {
    for multiplicity in [Multiplicity::Once, Multiplicity::Unlimited] {
        let (result, entered) = Search::new(model, multiplicity).run(limit.min(*budget_left));
        *budget_left -= entered;
        match result {
            Some(Ok(order)) if order.each_once => return Ok(true),
            Some(Err(violation)) => return Err(violation),
            _ => {}
        }
    }
    Ok(false)
}

/// Groups the calls that may have taken effect, so that calls in different groups are about
/// different files. The groups are in the order of their first names.
fn partition_by_files<'h>(calls: &'h [Call], locks: &'h [LockUse]) -> Vec<Vec<Recorded<'h>>> {
    let calls = calls.iter().filter(|call| *call.outcome() != Outcome::NotDone);
    let calls = calls.map(Recorded::from).chain(locks.iter().map(Recorded::from));

    // Names that occur in the same call belong to the same group.
    let mut groups = Groups::default();
    for call in calls.clone() {
        if let Some(first) = call.touched().next() {
            for name in call.touched() {
                groups.join(first, name);
            }
        }
    }

    // All names of a call are now in one group, so its first name determines the group.
    let mut calls_by_group: BTreeMap<usize, Vec<Recorded<'h>>> = BTreeMap::new();
    for call in calls {
        let first_name = call.touched().next();
        if let Some(name) = first_name {
            calls_by_group.entry(groups.of(name)).or_default().push(call);
        }
    }
    calls_by_group.into_values().collect()
}

/// Disjoint sets of names (union-find with path halving).
#[derive(Default)]
struct Groups<'h> {
    /// The node of each name, as a position in `parents`.
    places: BTreeMap<&'h str, usize>,
    /// The parent of each node. A root is its own parent, and its position is the number of its
    /// set.
    parents: Vec<usize>,
}

impl<'h> Groups<'h> {
    /// Returns the number of the name's set. A new name gets a set of its own.
    fn of(&mut self, name: &'h str) -> usize {
        let fresh = self.parents.len();
        let mut place = *self.places.entry(name).or_insert(fresh);
        if place == fresh {
            self.parents.push(fresh);
        }
        while self.parents[place] != place {
            self.parents[place] = self.parents[self.parents[place]];
            place = self.parents[place];
        }
        place
    }

    /// Merges the sets of the two names. The merged set keeps the lower number.
    fn join(&mut self, name: &'h str, other_name: &'h str) {
        let root = self.of(name);
        let other_root = self.of(other_name);
        self.parents[root.max(other_root)] = root.min(other_root);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, unknown, files } = self;
        let plural = if *files == 1 { "" } else { "s" };
        write!(
            f,
            "linearizable: {calls} calls on {files} file{plural}, {unknown} with unknown outcome"
        )
    }
}

impl fmt::Display for Undecided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { files, calls, unknown, configurations } = self;
        write!(
            f,
            "not decided: after {configurations} configurations it is still unknown whether the \
             {calls} calls on {}, {unknown} of them with unknown outcome, are linearizable. No \
             violation was found. A history is easier to decide with fewer clients at a time, \
             fewer calls of unknown outcome, and appends of bytes that no other call adds",
            files.join(", ")
        )
    }
}

impl fmt::Display for NotLinearizable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 10;
        let names: BTreeSet<_> =
            self.placed.iter().chain(&self.unplaced).flat_map(touched).collect();
        let names = Vec::from_iter(names).join(", ");
        let known = |call: &&Call| *call.outcome() != Outcome::Unknown;
        let placed = self.placed.iter().filter(known).count();
        let answered = self.answered;
        writeln!(f, "not linearizable: no order of the calls on {names} explains their answers.")?;

        writeln!(
            f,
            "{placed} of {answered} answered calls can be put in order, the last of them:"
        )?;
        for call in &self.placed[self.placed.len().saturating_sub(SHOWN)..] {
            writeln!(f, "  {call}")?;
        }

        f.write_str("After them,")?;
        for (name, content) in &self.files {
            write!(f, " {name} holds {content}.")?;
        }
        if self.files.is_empty() {
            f.write_str(" there is no file.")?;
        }

        f.write_str(" Of these one had to come next, and none fits:")?;
        for call in self.unplaced.iter().take(SHOWN) {
            write!(f, "\n  {call}")?;
        }
        match self.unplaced.len().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => write!(f, "\n  and {more} more"),
        }
    }
}
