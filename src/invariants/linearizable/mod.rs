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
//! The history is partitioned first, because files are independent unless a call involves two of
//! them (the locality of Herlihy and Wing). Pruning rules for files keep the search short (see
//! `search`). If it takes too long anyway, it ends with the verdict "undecided".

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
/// A lock appears as the file `NAME (lock)`, whose content is its token, and a fenced change as two
/// calls at the same times: a read of that file, and the change.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct NotLinearizable {
    /// The longest order found for the calls on a file, or on several files that are linked by
    /// calls: each call is consistent with those before it, and none of the others could be added.
    pub placed: Vec<Call>,
    /// One of these calls had to come next, but none is consistent.
    pub unplaced: Vec<Call>,
    /// The files after the placed calls, with their contents.
    pub files: BTreeMap<String, Content>,
    /// How many calls on these files have a known outcome.
    pub answered: usize,
}

/// The search ended without a verdict, because it reached its maximum number of configurations.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct Undecided {
    /// The files for whose calls there is neither an explanation nor a violation. All other files
    /// are linearizable.
    pub files: Vec<String>,
    /// The number of calls on these files.
    pub calls: usize,
    /// The number of those with unknown outcome.
    pub unknown: usize,
    /// The number of configurations entered.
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

/// The maximum number of configurations in one check, in addition to eight per call. This takes
/// some seconds. It is not a time limit, so that the verdict on a history is always the same.
const MAX_CONFIGURATIONS: usize = 1 << 20;
/// The maximum number of configurations in the first search for each group of files, in addition to
/// two per call.
const FIRST_SEARCH_BUDGET: usize = 1 << 13;

/// Checks that every call on a file behaved as if it took effect at one instant between its
/// invocation and its response (Herlihy and Wing 1990). A call with an unknown outcome may have
/// taken effect at any time since its invocation, or never. A lock may expire at any time; each
/// holder has a higher token than the one before, and no call with an earlier token succeeds.
///
/// A verdict is definite. It takes a fraction of a second for ten thousand calls by twenty clients
/// with one in ten outcomes unknown. The problem is NP-complete, however. Hard cases are files
/// about which many calls reveal little, such as appends of equal bytes, and many renames with
/// unknown outcomes among the same few names. So the search gives up after about a million
/// configurations, which takes a few seconds, and reports the history as undecided. For the same
/// history, the result is always the same. Memory usage is bounded by a small multiple of the
/// history's size and about 150 MB for the visited configurations.
///
/// # Errors
///
/// [`LinearizabilityError::Violated`] if no order of the calls explains the responses: for which
/// files, the longest order found, and the calls that do not fit.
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
    let mut left = budget;
    let mut open: Vec<_> = groups.iter().map(|calls| Model::new(calls)).collect();
    let files = open.iter().map(|model| model.names.len()).sum();

    // Search the undecided groups in rounds, with a growing limit. Short searches come first, so
    // that a violation is found even if other files remain undecided.
    let mut factor = 1_usize;
    while left > 0 && !open.is_empty() {
        let mut undecided = Vec::new();
        for model in open {
            let first_limit =
                FIRST_SEARCH_BUDGET + 2 * (model.answered.len() + model.unknown.len());
            match explain(&model, first_limit.saturating_mul(factor), &mut left) {
                Ok(true) => {}
                Ok(false) => undecided.push(model),
                Err(violation) => return (Err(violation.into()), budget - left),
            }
        }
        open = undecided;
        factor = factor.saturating_mul(4);
    }
    let entered = budget - left;

    if open.is_empty() {
        let (_, unknown) = count_calls(groups.iter().flatten().map(|it| it.call));
        return (Ok(Summary { calls: history.count(), unknown, files }), entered);
    }

    // The budget is spent. Report the files that remain undecided.
    let names: BTreeSet<_> = open.iter().flat_map(|model| &model.names).copied().collect();
    let concerned = |call: &&Recorded<'_>| call.touched().any(|name| names.contains(name));
    let (calls, unknown) = count_calls(groups.iter().flatten().filter(concerned).map(|it| it.call));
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
/// `limit` configurations, and no more than are `left` in total. Returns whether an order was
/// found.
///
/// The first search is exact: each call takes effect at most once. The second is relaxed: calls
/// with unknown outcome may take effect repeatedly, so far fewer configurations are distinct. If
/// even the relaxed search fails, the history is not linearizable. If it succeeds, its order counts
/// only if it repeats no call. Which search is faster depends on the history, so they take turns.
fn explain(model: &Model<'_>, limit: usize, left: &mut usize) -> Result<bool, NotLinearizable> {
    for multiplicity in [Multiplicity::Once, Multiplicity::Unlimited] {
        let (verdict, entered) = Search::new(model, multiplicity).run(limit.min(*left));
        *left -= entered;
        match verdict {
            Some(Ok(explained)) if explained.each_once => return Ok(true),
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
    let mut found: BTreeMap<usize, Vec<Recorded<'h>>> = BTreeMap::new();
    for call in calls {
        let first_name = call.touched().next();
        if let Some(name) = first_name {
            found.entry(groups.of(name)).or_default().push(call);
        }
    }
    found.into_values().collect()
}

/// Disjoint sets of names (union-find with path halving).
#[derive(Default)]
struct Groups<'h> {
    places: BTreeMap<&'h str, usize>,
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

    fn join(&mut self, one: &'h str, other: &'h str) {
        let one = self.of(one);
        let other = self.of(other);
        self.parents[one.max(other)] = one.min(other);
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
