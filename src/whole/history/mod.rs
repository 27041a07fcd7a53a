//! Checks that the calls of all clients in the whole-server simulation, through all interfaces,
//! form one linearizable history.
//!
//! A general linearizability checker searches for a valid order of the calls. That would not scale
//! to tools that change many files, nor to calls with unknown outcomes. So this checker takes the
//! order from the committed log instead. An entry takes effect at the moment when the first server
//! learns that it is committed. It is then applied to a [reference] store, which yields a timeline
//! of plain [states](State).
//!
//! The checker trusts the log only for that order. Each simulated client describes the effect that
//! its call was meant to have. A *transition* is the step from one state to the next, and a call
//! *claims* the transitions that match its description. The checker verifies these rules:
//!
//! - No two servers commit different entries at one index.
//! - Each read and each refusal matches a state between the beginning and the end of its [`Call`].
//! - Each acknowledged change is one [`Transition`] in that window, which no other call claims.
//! - A change with an unknown outcome is at most one transition, at any later time.
//! - Each change of a file or of bucket settings is [claimed](claims) by a call, unless it is the
//!   expiry of a file or a lock.
//! - Each transition keeps to the quotas and the expiry rules of the [buckets].

mod buckets;
mod call;
mod claims;
mod reference;
pub(crate) mod salvage;
mod state;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::iter::once;
use std::rc::Rc;

use jangada_engine::internal::prelude::*;
use jangada_engine::{EventKind, Recorder};
use jangada_raft::{Entry, Payload, ServerId};

pub(crate) use self::call::Call;
use self::claims::Claim;
use self::reference::Reference;
pub(crate) use self::reference::empty_store;
pub(crate) use self::state::{File, State, Transition};
use crate::violation::{Check, Violation};

/// What has happened to the store of one cluster. Clones share it.
#[derive(Clone)]
pub(crate) struct History(Rc<RefCell<Timeline>>);

struct Timeline {
    reference: Reference,
    /// The state with which the history begins: empty, or else the snapshot of a salvage.
    first: Rc<State>,
    /// The committed entries after the first state, by index.
    log: BTreeMap<u64, Entry>,
    /// The effect of each entry in `log` that has changed the state, in order.
    transitions: Vec<Rc<Transition>>,
    /// For each call that may have changed the store, the transitions that it may have caused.
    claims: Vec<Claim>,
    /// For each server process, in the order of their starts, the log index up to which it may have
    /// loaded a snapshot instead of applying the entries. See `was_skipped`.
    restored: Vec<u64>,
    /// A description of the first commit by a server that contradicted `log`, if any.
    divergence: Option<String>,
    /// The files that a salvage has found corrupted, each with the index of its last change.
    corrupted: BTreeMap<String, u64>,
}

impl Default for History {
    fn default() -> Self {
        Self(Rc::new(RefCell::new(Timeline::new(Reference::new(empty_store(), 0)))))
    }
}

impl History {
    /// Starts to record what a new server process commits. Call this before its actors first run.
    pub(crate) fn follow(&self, server: ServerId, events: &Recorder) {
        let process = self.0.borrow().restored.len();
        let committed = self.committed();
        // The process starts from a snapshot, whose index is unknown until the process applies an
        // entry. Until then, assume that the snapshot covers all that is committed.
        self.0.borrow_mut().restored.push(committed);

        // Note each snapshot that the process installs later. `Repaired` means that the process has
        // fetched a lost chunk of its snapshot. That event has no index, so again assume that the
        // snapshot covers all that is committed.
        let history = self.clone();
        events.watch(move |event| {
            let index = match event.kind {
                EventKind::Installed { last_included, .. }
                | EventKind::Replaced { last_included, .. } => last_included.index.0,
                EventKind::Repaired { .. } => history.committed(),
                _ => return,
            };
            history.0.borrow_mut().restored[process] = index;
        });

        // Add the entries that the process commits to the timeline.
        let history = self.clone();
        let mut next_index = 0;
        events.watch_committed(move |first, entries| {
            let timeline = &mut *history.0.borrow_mut();
            // A gap before these entries means that the process has loaded a snapshot.
            let has_gap = first.0 != next_index;
            next_index = first.0 + entries.len() as u64;
            if has_gap {
                timeline.restored[process] = first.0 - 1;
            }
            for (index, entry) in (first.0..).zip(entries.iter()) {
                timeline.commit(server, index, entry);
            }
        });
    }

    /// Appends all entries that another cluster has committed since its bootstrap.
    pub(crate) fn repeat(&self, other: &Self) {
        for entry in other.0.borrow().log.values() {
            self.0.borrow_mut().append(entry);
        }
    }

    /// Begins a call. Use this just before the call's first attempt.
    pub(crate) fn begin(&self, what: impl Into<String>) -> Call<'_> {
        Call { history: self, what: what.into(), began: self.committed() }
    }

    /// Returns the highest index that any server knows to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.0.borrow().committed()
    }

    /// Returns the index at which this history begins, which is above 0 for a salvaged cluster.
    pub(crate) fn first_index(&self) -> u64 {
        self.0.borrow().first.index
    }

    /// Returns how many files the expiry rules of buckets have deleted.
    pub(crate) fn expired_files(&self) -> usize {
        let all = self.transitions_since(0);
        all.iter().filter(|it| it.after.expired_by.is_some()).map(|it| it.names.len()).sum()
    }

    /// Returns whether the last change of this file was its expiry: either a bucket's expiry rule
    /// has deleted it, or it was a lock whose TTL ran out.
    pub(crate) fn has_expired(&self, name: &str) -> bool {
        let all = self.transitions_since(self.first_index());
        let last = all.iter().rfind(|it| it.names.contains(name));
        last.is_some_and(|it| it.after.is_expiry || it.after.expired_by.is_some())
    }

    pub(crate) fn latest(&self) -> Rc<State> {
        self.state_at(u64::MAX)
    }

    /// Returns the state after the entry at `index`, or the first state if the history begins
    /// later.
    pub(crate) fn state_at(&self, index: u64) -> Rc<State> {
        let timeline = self.0.borrow();
        if index == 0 && timeline.first.index > 0 {
            // A server that joins a salvaged cluster is empty at first.
            return Reference::new(empty_store(), 0).state();
        }
        let (earlier, _) = timeline.split_after(index);
        Rc::clone(earlier.last().map_or(&timeline.first, |it| &it.after))
    }

    /// Returns the state at `index`, and all later ones.
    pub(crate) fn states_since(&self, index: u64) -> Vec<Rc<State>> {
        let later = self.transitions_since(index).into_iter().map(|it| Rc::clone(&it.after));
        // If the history begins after `index`, its first state is one of the later ones.
        let first = Some(self.0.borrow().first.clone()).filter(|it| it.index > index);
        once(self.state_at(index)).chain(first).chain(later).collect()
    }

    /// Returns the transitions of the entries after `index`.
    pub(crate) fn transitions_since(&self, index: u64) -> Vec<Rc<Transition>> {
        self.0.borrow().split_after(index).1.to_vec()
    }

    /// Returns whether some process may know the entry at `index` only from a snapshot. Such a
    /// process has never applied the entry, so it may refuse a watch or a read of the past that
    /// needs the entry.
    pub(crate) fn was_skipped(&self, index: u64) -> bool {
        self.0.borrow().restored.iter().any(|last| index <= *last)
    }

    /// Checks that all servers have committed the same entries so far.
    pub(crate) fn check_log(&self) -> Check {
        let divergence = self.0.borrow().divergence.clone();
        divergence.map_or(Ok(()), |text| Err(Violation::new("one_committed_log", text)))
    }

    /// Runs the final checks: the servers agree on the log, the buckets' rules hold, each
    /// acknowledged write has a transition, and each change has a call. Call this only when all
    /// calls have ended.
    pub(crate) fn check(&self) -> Check {
        self.check_log()?;
        let timeline = self.0.borrow();
        timeline.transitions.iter().try_for_each(|it| it.check_buckets())?;
        claims::check(&timeline.claims, &timeline.transitions)
    }

    fn claim(&self, claim: Claim) {
        self.0.borrow_mut().claims.push(claim);
    }
}

impl Timeline {
    fn new(reference: Reference) -> Self {
        Self {
            first: reference.state(),
            reference,
            log: BTreeMap::new(),
            transitions: Vec::new(),
            claims: Vec::new(),
            restored: Vec::new(),
            divergence: None,
            corrupted: BTreeMap::new(),
        }
    }

    fn committed(&self) -> u64 {
        self.first.index + self.log.len() as u64
    }

    /// Splits the transitions into those up to `index` and those after it.
    fn split_after(&self, index: u64) -> (&[Rc<Transition>], &[Rc<Transition>]) {
        self.transitions.split_at(self.transitions.partition_point(|it| it.after.index <= index))
    }

    /// Records that a server has committed an entry. Appends it if it is the next one, and notes a
    /// divergence if it contradicts the log or leaves a gap.
    fn commit(&mut self, server: ServerId, index: u64, entry: &Entry) {
        let conflict = match self.log.get(&index) {
            None if index == self.committed() + 1 => return self.append(entry),
            None => format!("the log goes from {} to {}", self.first.index, self.committed()),
            Some(known) if known == entry => return,
            Some(known) => format!("{} was committed there", self.reference.describe(known)),
        };
        let description = self.reference.describe(entry);
        self.divergence
            .get_or_insert(format!("{server} commits {description} at {index}, but {conflict}"));
    }

    fn append(&mut self, entry: &Entry) {
        let index = self.committed() + 1;
        self.log.insert(index, entry.clone());
        let Payload::Command(command) = &entry.payload else { return };
        if let Some(transition) = self.reference.apply(index, command) {
            self.transitions.push(Rc::new(transition));
        }
    }
}
