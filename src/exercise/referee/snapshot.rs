//! The referee's rules for log compaction and `InstallSnapshot` in a student's server (section 7
//! and figure 13 of the Raft paper).
//!
//! The referee puts the entries that a snapshot has replaced back in front of the server's log. All
//! other rules, and the sandbox's invariant monitor, therefore work with whole logs.
//!
//! `State::base` is the index of the last entry that a server's snapshot covers, or 0 without a
//! snapshot. In *relaxed* mode, the referee also accepts safe designs that differ from the paper.
//!
//! Each check looks at one `Step`: an event, the program's answer, and the server's states before
//! and after. `require!` returns a breach of the named rule if its condition is false. Brackets
//! after the rule name a safe design that would explain the breach.

use std::rc::Rc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::rules::{self, Breach, Verdict, require};
use super::{Referee, Step, follower};
use crate::protocol::{Entry, Event, Message, Snapshot, State};

/// In relaxed mode, how many of the entries that a new snapshot covers a server may keep in its
/// log.
const MAX_KEPT_ENTRIES: usize = 20;

/// Returns the snapshot data for the state after these entries. Until a student writes the
/// key-value service, jangada plays the state machine, whose state is a hash of the commands.
pub(crate) fn state_after(entries: &[Entry]) -> String {
    let commands = entries.iter().map(|it| it.command.as_deref().unwrap_or_default());
    let hash = commands.fold(0, |hash, command| xxh3_64_with_seed(command.as_bytes(), hash));
    format!("state {:08x} after entry {}", hash as u32, entries.len())
}

impl Referee {
    /// Returns a server's full state, given the partial state that its program has `reported`.
    ///
    /// A program may omit its log and its snapshot while they are unchanged, and it never reports
    /// the entries that the snapshot covers. `is_start` says whether the server has just started,
    /// in which case nothing carries over from its previous state. `committed` has the entries that
    /// any server has committed.
    pub(crate) fn complete(
        &self,
        reported: &State,
        is_start: bool,
        committed: &[Entry],
    ) -> Result<State, Breach> {
        let empty_state = State::default();
        let mut state = reported.clone();
        let before = if is_start { &empty_state } else { &self.state };

        // An omitted snapshot is unchanged. A snapshot that covers no entries counts as none.
        state.snapshot = state.snapshot.or(before.snapshot.clone());
        state.snapshot.take_if(|snapshot| snapshot.last_included_index == 0);

        // The whole log is the entries that the snapshot covers, followed by the reported entries.
        state.log = match (&reported.log, &state.snapshot) {
            // Neither the log nor the snapshot has changed.
            (None, snapshot) if *snapshot == before.snapshot => before.log.clone(),
            // Without a snapshot, the reported entries are the whole log.
            (Some(log), None) => Some(log.clone()),
            // Otherwise join the two halves. If the log is omitted, its second half is the entries
            // that followed the previous snapshot.
            (log, snapshot) => {
                let rest = log.as_deref().unwrap_or(&before.log()[before.base()..]);
                let covered: &[Entry] = match snapshot {
                    Some(snapshot) => self.covered_by(snapshot, committed)?,
                    None => &[],
                };
                Some(Rc::from([covered, rest].concat()))
            }
        };

        // A snapshot proves that its entries are committed, so the commit index is at least the
        // snapshot's last index. Relaxed mode also lets a server lower its commit index, which is
        // safe. The referee then keeps the earlier, higher value.
        let earlier_commit = if self.mode.is_relaxed { before.commit_index } else { 0 };
        state.commit_index = state.commit_index.max(state.base()).max(earlier_commit);
        Ok(state)
    }

    /// Returns the entries that a snapshot covers, from the server's earlier log or else from the
    /// `committed` entries.
    fn covered_by<'a>(
        &'a self,
        snapshot: &Snapshot,
        committed: &'a [Entry],
    ) -> Result<&'a [Entry], Breach> {
        let Snapshot { last_included_index: index, last_included_term: term, .. } = *snapshot;
        let mut prefixes =
            [self.state.log(), committed].into_iter().filter_map(|log| log.get(..index));
        prefixes.find(|log| log[index - 1].term == term).ok_or_else(|| {
            rules::COMPACT.broken(match committed.get(index - 1) {
                Some(entry) => {
                    format!("has a {snapshot}, but entry {index} is of term {}", entry.term)
                }
                None => format!("has a {snapshot}, but no server has committed entry {index}"),
            })
        })
    }

    /// Checks that a new snapshot has the right data, and that the log does not grow without bound.
    pub(super) fn check_compaction(&self, Step { event, before, after, .. }: &Step<'_>) -> Verdict {
        // A program with a key-value service chooses its own snapshot format, so the referee cannot
        // check that program's data.
        if let Some(snapshot) = &after.snapshot
            && after.snapshot != before.snapshot
            && !self.mode.has_service()
        {
            let data = &snapshot.data;
            let index = snapshot.last_included_index;
            require!(
                *data == state_after(&after.log()[..index]),
                COMPACT,
                "has a {snapshot} whose data is `{data:.80}`, and not the state after entry {index}"
            );
        }

        // The event `snapshot` tells the server to discard its entries up to `index`. Count how
        // many of those it has kept.
        if let Event::Snapshot { index, .. } = **event {
            let kept = index.saturating_sub(after.base());
            let max_kept = if self.mode.is_relaxed { MAX_KEPT_ENTRIES } else { 0 };
            let may_be_delayed_compaction = after.base() > 0 && kept <= MAX_KEPT_ENTRIES;
            require!(
                kept <= max_kept,
                COMPACT[may_be_delayed_compaction.then_some("delayed compaction")],
                "gets a snapshot up to entry {index}, and keeps {kept} of those entries in its log"
            );
        }
        Ok(())
    }
}

/// Checks that a server's snapshot changes only on a `snapshot` event or an `InstallSnapshot`
/// message, and that any snapshot that the server sends is its current snapshot.
pub(super) fn check_change(step: &Step<'_>) -> Verdict {
    let Step { before, after, .. } = step;
    let old = step.before.base();
    let new = step.after.base();

    require!(new >= old, LATE_SNAPSHOT, "replaces its snapshot up to {old} with one up to {new}");

    // `step.current()` is the received message, unless that message is from an earlier term.
    match (step.event, step.current()) {
        (&Event::Snapshot { index, .. }, _) => {
            require!(
                new <= index.max(old),
                COMPACT,
                "gets a snapshot up to entry {index}, and takes it for one up to entry {new}"
            );
            require!(
                after.log() == before.log(),
                COMPACT,
                "does not keep exactly the entries that follow its snapshot"
            );
        }
        // `check_install` checks this case.
        (_, Some((_, Message::InstallSnapshot { .. }))) => {}
        _ => require!(
            after.snapshot == before.snapshot,
            COMPACT["delayed compaction"],
            "changes its snapshot without a reason"
        ),
    }

    for (to, message) in step.sent() {
        if let Message::InstallSnapshot { snapshot, .. } = message {
            require!(
                after.snapshot.as_deref() == Some(snapshot),
                SEND_SNAPSHOT,
                "sends {to} a snapshot that differs from its own"
            );
        }
    }
    Ok(())
}

/// Checks a step that handles a snapshot from the leader of the current term.
pub(super) fn check_install(step: &Step<'_>, snapshot: &Snapshot) -> Verdict {
    let Step { before, after, .. } = step;
    let index = snapshot.last_included_index;
    let old = before.commit_index;
    let new = after.commit_index;

    // `step.agrees()` says whether the server replies with success.
    require!(step.agrees(), INSTALL, "refuses the snapshot of its leader");
    require!(new >= old, LATE_SNAPSHOT, "lowers its commit_index from {old} to {new}");

    // A follower that has the snapshot's last entry keeps its log, and need not install the
    // snapshot. Any other follower must install it, and discard its log.
    let is_installed = after.snapshot.as_deref() == Some(snapshot);
    if before.term_at(index) == Some(snapshot.last_included_term) {
        require!(
            is_installed || after.snapshot == before.snapshot,
            INSTALL,
            "has another snapshot than the one that it has received"
        );
        require!(
            after.log() == before.log(),
            INSTALL,
            "has the snapshot's last entry {index}, and does not keep the entries that follow it"
        );
    } else {
        require!(is_installed, INSTALL, "lacks entry {index}, and does not install the {snapshot}");
        require!(
            after.log().len() == index,
            INSTALL,
            "keeps its entry {}, although its log conflicts with the snapshot",
            index + 1
        );
    }

    require!(
        new <= old.max(index),
        FOLLOWER_COMMIT,
        "commits entry {new}, but the snapshot reaches only up to {index}"
    );
    follower::check_match_index(step, index)
}
