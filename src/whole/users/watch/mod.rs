//! Simulated users who watch the store for changes: programs with the production client, and web
//! pages that read server-sent events.
//!
//! Both kinds must see exactly the changes in the *history*, the simulation's record of the
//! committed log, and in the same order. An `Audit` checks that for one watch.

mod page;
mod program;

use jangada_client::Change;

pub(crate) use self::page::page;
pub(crate) use self::program::program;
use super::names;
use crate::cluster::Cluster;
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// Compares what a watch reports with the history.
struct Audit<'a> {
    cluster: &'a Cluster,
    /// The watch covers the names that begin with this prefix.
    prefix: String,
    /// The indexes after which the watch may have begun, in ascending order.
    ///
    /// A watch from a given index has one start. The exact start of a watch "from now" is unknown:
    /// if the commit index went from 5 to 7 while the watch opened, it is 5, 6 or 7. If that watch
    /// then reports a change at index 6, only the start 5 remains.
    starts: Vec<u64>,
    /// How many changes the watch has reported.
    seen: usize,
    /// Whether the watch began after the last fault, and so has no reason to fail.
    began_healed: bool,
}

impl<'a> Audit<'a> {
    fn new(cluster: &'a Cluster, prefix: &str, starts: impl IntoIterator<Item = u64>) -> Self {
        Self {
            cluster,
            prefix: prefix.to_owned(),
            starts: starts.into_iter().collect(),
            seen: 0,
            began_healed: cluster.is_healed(),
        }
    }

    /// Returns the change that the watch must report next, assuming that it began after the index
    /// `start`. Returns `None` if no such change is committed yet.
    fn due_after(&self, start: u64) -> Option<Change> {
        let transitions = self.cluster.history.transitions_since(start);
        let changes = transitions.iter().flat_map(|it| &it.after.changes).map(Change::from);
        let is_watched = |name: &String| name.starts_with(&self.prefix);
        // `from` is the old name of a renamed file. Skip the changes that were reported already.
        changes.filter(|it| is_watched(&it.name) || it.from.iter().any(is_watched)).nth(self.seen)
    }

    /// Returns the next change that the watch must report, if any. This assumes the latest possible
    /// start, which obliges the watch to report the fewest changes.
    fn due(&self) -> Option<Change> {
        self.due_after(*self.starts.last()?)
    }

    /// Returns whether the watch has reported all changes up to this index.
    fn has_reached(&self, index: u64) -> bool {
        self.due().is_none_or(|due| due.index > index)
    }

    /// Checks that `change` is the next one for some possible start, and keeps only those starts.
    fn report(&mut self, change: &Change) -> Check {
        let prefix = &self.prefix;
        let Change { index, kind, name, .. } = change;
        self.cluster.note(format_args!("a watch of `{prefix}`: {index} {kind} `{name:.60}`"));
        self.cluster.count("changes watched");
        let fits = |start: &u64| self.due_after(*start).as_ref() == Some(change);
        let starts: Vec<_> = self.starts.iter().copied().filter(fits).collect();
        ensure!(
            !starts.is_empty(),
            "watch_misses_nothing",
            "a watch of `{prefix}` reports {change:?}, but the next change is {:?}",
            self.due()
        );
        self.starts = starts;
        self.seen += 1;
        Ok(())
    }

    /// Checks a server's response that it no longer has the changes which the watch asks for.
    /// `first` is the index up to which the server says that it lacks changes, or `None` if it gave
    /// no index.
    ///
    /// A run has too few changes for a server to discard old ones. So a server can lack a change
    /// only if it has skipped that log entry by starting from a snapshot.
    fn check_gone(&self, first: Option<u64>) -> Check {
        let history = &self.cluster.history;
        let start = self.starts[0];
        self.cluster.count("watches whose changes were gone");

        // Some server must have skipped an entry after the watch's start. If the response has named
        // an index, it must be that entry.
        let mut candidates =
            (start + 1..=history.committed()).filter(|it| first.is_none_or(|first| first == *it));
        ensure!(
            candidates.any(|index| history.was_skipped(index)),
            "changes_are_kept",
            "the changes after {start} are said to be gone, but no server has skipped any"
        );
        Ok(())
    }

    /// Checks the HTTP status with which a server refused the watch. Only an outage and 410 (Gone)
    /// are acceptable.
    fn check_refusal(&self, status: u16) -> Check {
        if status == 410 {
            return self.check_gone(None);
        }
        let is_outage = matches!(status, 408 | 429 | 503 | 504);
        ensure!(is_outage, "watch_is_accepted", "a watch is refused with {status}");
        Ok(())
    }
}

fn random_prefix(rng: &mut Rng) -> String {
    match rng.below(6) {
        0 => names::name(rng),
        1 => names::folder(rng),
        2 => names::one_of(rng, &["locks/", names::BUCKET]),
        _ => String::new(),
    }
}

/// Draws an index of the current cluster's log to watch from, or `None` to watch from now.
fn random_start(cluster: &Cluster, rng: &mut Rng) -> Option<u64> {
    let history = &cluster.history;
    rng.chance(0.5).then(|| rng.range(history.first_index()..history.committed() + 1))
}
