//! [`Search`] looks for an order of a history's calls that explains every response. It is a
//! depth-first search with backtracking, without recursion.
//!
//! # The basic search
//!
//! The search builds the order, called the *trail*, one call at a time. To *place* a call is to
//! append it to the trail, and an *open* call is one that can still be placed. A call may come next
//! under two conditions:
//!
//! * It respects real time: no unplaced call was answered before this call was invoked.
//! * It *fits*: its outcome is possible in the current state of the files.
//!
//! An *answered* call has a known outcome, and the search succeeds once all of those are placed. A
//! call with *unknown outcome* may be placed or left out.
//!
//! A *configuration* consists of the calls placed so far and the resulting state of the files. The
//! search recognizes a configuration that it has seen before by a hash, the *fingerprint*. Each
//! placed answered call and the state of each file has a hash of its own, called its *key*. The
//! fingerprint is the XOR of these keys, so it is cheap to update.
//!
//! # How calls and files are represented
//!
//! * A *step* is a call's position in `Search::steps`.
//! * A *name* is the number of a file or lock, and a *slot* is the state of that file or lock.
//! * A content is *observed* if a read returned it, or if a conditional append expected it. Both
//!   kinds of call count as reads in this module.
//! * A *rank* is a content's position in the sorted list of observed contents (see [`Model`]).
//! * An observed content is *awaited* until all answered reads of it are placed. The search still
//!   has to produce each awaited content.
//! * A file's content is *unobservable* if no awaited content begins with it. No remaining read can
//!   see it, even after more appends (`Search::is_unobservable`).
//!
//! # Pruning
//!
//! Trying every order would take exponential time. Four groups of rules avoid most of that work.
//!
//! Some calls can never be a wrong choice, so they are placed as soon as they fit, without trying
//! alternatives (`Search::place_safe_calls`):
//!
//! * A call that changes nothing, such as a read or a refusal. Every order that works with the call
//!   later also works with it now.
//! * An append of bytes that nobody observed, if its files are already unobservable. Such an append
//!   makes a content unobservable, which never helps to explain a response. Now it does no harm,
//!   whereas later it might spoil a content that a read needs.
//!
//! Some calls need not be tried next:
//!
//! * Of calls with equal effects, only the one answered first is tried. If an order works with
//!   another of them here, it also works with the two swapped.
//! * Calls on files that are unrelated to the next response are postponed (`Search::scope`).
//! * Calls with unknown outcome are tried last, and only where they change something. Such a call
//!   must be directly followed by a call on the same files, or on files linked to them, as by a
//!   rename. Otherwise it could just as well be placed later.
//!
//! Some configurations are dead ends, and are abandoned at once (`Search::is_feasible`):
//!
//! * A file can no longer get the content that its next read returned.
//! * The latest calls have made an awaited content impossible, for example by deleting the only
//!   file that could grow into it.
//! * A call that an awaited content requires ([`RequiredCalls`]) was placed at the wrong point. For
//!   example, let `abc` be awaited, and let only one call append `b`. Once that call is placed,
//!   some file must begin with `ab`, because the call cannot be placed again. So observed appends
//!   are placed where they were observed, instead of being tried wherever they fit.
//!
//! Some configurations offer nothing new, and are not explored (`Search::visit`):
//!
//! * The configuration differs from an earlier one only in unobservable contents. A conditional
//!   append with unknown outcome might tell such contents apart, but that call can be left out.
//! * The configuration was reached before with only some of the calls with unknown outcome that
//!   are placed now. The earlier visit had more calls left to choose from.
//!
//! The work for one configuration must not grow with the history. So the rules for dead ends look
//! at no more than [`PRUNING_LIMIT`] contents, calls or files. If they overlook a dead end, the
//! search takes longer, but its result is the same.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use super::NotLinearizable;
use super::model::{Effect, Model, Slot, Step};
use super::required_calls::RequiredCalls;
use super::search_state::{Counters, Events, Unknowns, Visited, set};

/// The most contents, calls or files that are examined to decide whether to abandon a
/// configuration.
const PRUNING_LIMIT: usize = 64;

/// One search over the calls of a `Model`. `'m` is the lifetime of the model, and `'h` is that of
/// the history.
pub(super) struct Search<'m, 'h> {
    model: &'m Model<'h>,
    multiplicity: Multiplicity,
    /// The answered calls, followed by those with unknown outcome.
    steps: Vec<Step<'h>>,
    /// The number of answered calls. Steps from this number on have an unknown outcome.
    answered: usize,
    /// For each step, whether it is placed.
    placed: Vec<bool>,
    /// The placed calls in order, each with the previous values of the slots that it changed.
    trail: Vec<Placed>,
    /// For each name, the current state of the file.
    slots: Vec<Slot>,
    /// The invocations and responses of the answered calls that are not placed yet.
    events: Events,
    /// For each name, the calls that observed the file's content.
    reads: Vec<Reads>,
    /// The calls with unknown outcome that may be placed next.
    unknowns: Unknowns,
    /// The open calls that create a file with a prefix of an observed content.
    creates: Open,
    /// For each name, the calls in `creates` that create a file of that name.
    creates_of: Vec<Open>,
    /// For each name, the open renames to it.
    renames_to: Vec<Open>,
    /// For each rank, how many unplaced answered calls observed that content.
    awaited_by: Vec<usize>,
    /// The ranks whose count in `awaited_by` is not zero.
    awaited: BTreeSet<usize>,
    /// For each rank, how many unplaced creates produce a prefix of that content. While there is
    /// such a create, the content can still be built from scratch.
    sources: Counters,
    /// The files whose content is a prefix of some observed contents. Each pair is the lowest rank
    /// among those contents, and the file's name. `is_held` uses this index to find the files that
    /// can still grow into a given content.
    holders: BTreeSet<(usize, usize)>,
    /// The calls without which each observed content cannot come about.
    required: RequiredCalls,
    /// The XOR of the keys of the placed answered calls, and of the `keys` of the files.
    fingerprint: u128,
    /// For each name, the hash of its slot that `fingerprint` currently includes.
    keys: Vec<u128>,
    /// The undo log for `keys`: the length of the trail at the time, the name, and the old key.
    replaced_keys: Vec<(usize, usize, u128)>,
    visited: Visited,
    /// The number of calls in the trail that repeat an earlier call of the trail. Only
    /// `Multiplicity::Unlimited` allows repeats.
    repeated: usize,
    /// The steps of the longest trail so far without repeated calls. If the search fails, the error
    /// shows this order.
    longest: Vec<usize>,
    /// The length of the prefix that the current trail shares with `longest`.
    shared_with_longest: usize,
}

/// Calls that can still be placed, as pairs of the time of the invocation and the step.
type Open = BTreeSet<(u64, usize)>;

/// How often a call with unknown outcome may be placed.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Multiplicity {
    /// At most once, as linearizability requires.
    Once,
    /// Any number of times, if the call is *repeatable*: a delete, a rename, or a create with an
    /// unobserved content. Other calls, whose bytes reads can observe, are still placed at most
    /// once.
    ///
    /// This relaxed search need not remember which repeatable calls it has placed, so far fewer
    /// configurations are distinct. If it finds no order, then none exists. But an order that it
    /// finds proves linearizability only if no call is repeated in it.
    Unlimited,
}

/// The result of a search that has found an order of the calls that explains every response.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Linearization {
    /// Whether each call takes effect at most once.
    pub(super) each_once: bool,
}

/// A call in the trail, with what is needed to undo it.
struct Placed {
    step: usize,
    /// Whether the call had been placed before.
    again: bool,
    /// The names that the call changed, with their previous slots.
    before: [Option<(usize, Slot)>; 2],
}

/// A configuration on the current path, with the alternatives that are yet to be tried.
struct Fork {
    /// The length of the trail in this configuration.
    depth: usize,
    /// Only calls on these names are tried.
    scope: Vec<usize>,
    /// The steps that are yet to be tried, the best one last.
    choices: Vec<usize>,
    /// Whether the answered calls are exhausted, and `choices` has the calls with unknown outcome.
    with_unknown: bool,
}

/// The answered calls that observed the content of one file, by the time of their responses.
#[derive(Default)]
struct Reads {
    steps: Vec<usize>,
    /// A cursor into `steps`. All reads before this position are placed.
    next: usize,
}

impl<'m, 'h> Search<'m, 'h> {
    pub(super) fn new(model: &'m Model<'h>, multiplicity: Multiplicity) -> Self {
        let steps: Vec<_> = model.answered.iter().chain(&model.unknown).copied().collect();
        let answered = model.answered.len();
        let names = model.names.len();

        // Index each file's reads by the time of their responses. Here and below, `demanded`
        // identifies the reads: it returns the file's name and the rank of the observed content.
        let mut reads: Vec<Reads> = model.names.iter().map(|_| Reads::default()).collect();
        for (place, step) in model.answered.iter().enumerate() {
            if let Some((name, _)) = step.effect.demanded() {
                reads[name].steps.push(place);
            }
        }
        for reads in &mut reads {
            reads.steps.sort_by_key(|step| steps[*step].returned);
        }

        let mut search = Self {
            model,
            multiplicity,
            answered,
            placed: vec![false; steps.len()],
            trail: Vec::new(),
            slots: vec![Slot::Absent; names],
            events: Events::new(&model.answered),
            reads,
            unknowns: Unknowns::new(answered, &model.unknown),
            creates: Open::new(),
            creates_of: vec![Open::new(); names],
            renames_to: vec![Open::new(); names],
            awaited_by: vec![0; model.observed.len()],
            awaited: BTreeSet::new(),
            sources: Counters::new(model.observed.len()),
            holders: BTreeSet::new(),
            required: RequiredCalls::new(&model.observed, &steps),
            fingerprint: 0,
            keys: (0..names).map(|name| slot_key(name, Slot::Absent)).collect(),
            replaced_keys: Vec::new(),
            visited: Visited::default(),
            repeated: 0,
            longest: Vec::new(),
            shared_with_longest: 0,
            steps,
        };

        // No call is placed yet, so all count as open.
        for step in 0..search.steps.len() {
            search.set_open(step, true);
        }
        search
    }

    /// Runs the search, and returns its result with the number of configurations that it entered.
    ///
    /// The result is `Some(Ok(_))` if an order was found, `Some(Err(_))` if no order exists, and
    /// `None` if the search gave up after `limit` configurations.
    pub(super) fn run(
        mut self,
        limit: usize,
    ) -> (Option<Result<Linearization, NotLinearizable>>, usize) {
        let mut entered = 0;
        let mut forks: Vec<Fork> = Vec::new();
        // A call with unknown outcome that was just placed. Placing it is pointless unless a call
        // on the same files follows, so it restricts the next choices until such a call is placed.
        let mut pending_unknown = None;
        // The length of the trail at the fork from which the current configuration was reached. The
        // calls in `trail[since..]` are new, so only they need to be checked for a dead end.
        let mut since = 0;

        loop {
            // Place the calls that need no choice. The search succeeds once all answered calls are
            // placed.
            let depth = self.trail.len();
            self.place_safe_calls();
            let safe_calls = &self.trail[depth..];
            if safe_calls.iter().any(|placed| self.shares_name(placed.step, pending_unknown)) {
                pending_unknown = None;
            }
            if self.events.is_empty() {
                return (Some(Ok(Linearization { each_once: self.repeated == 0 })), entered);
            }

            if entered == limit {
                return (None, entered);
            }
            entered += 1;

            // Branch from this configuration, unless it is a dead end or was visited before.
            let files = self.files_to_examine(since);
            let is_feasible = self.is_feasible(since, &files);
            if is_feasible && self.visit(pending_unknown, &files) {
                let scope = self.scope(pending_unknown);
                let depth = self.trail.len();
                let choices = self.answered_choices(&scope);
                forks.push(Fork { depth, scope, choices, with_unknown: false });
            } else {
                self.keep_longest();
            }

            // Continue with the next choice. If none is left, no order exists.
            let Some((step, fork_depth)) = self.place_next_choice(&mut forks) else {
                return (Some(Err(self.violation())), entered);
            };
            since = fork_depth;
            let has_unknown_outcome = step >= self.answered;
            pending_unknown = has_unknown_outcome.then_some(step);
        }
    }

    /// Backtracks to the innermost fork that has a choice left, and places that call. Returns the
    /// call and the depth of the fork, or `None` if all forks are exhausted. A fork tries the
    /// answered calls first, and then those with unknown outcome.
    fn place_next_choice(&mut self, forks: &mut Vec<Fork>) -> Option<(usize, usize)> {
        loop {
            let fork = forks.last_mut()?;
            self.backtrack_to(fork.depth);
            if let Some(step) = fork.choices.pop() {
                self.place(step);
                return Some((step, fork.depth));
            }
            if !fork.with_unknown {
                fork.with_unknown = true;
                fork.choices = self.unknown_choices(&fork.scope);
                continue;
            }
            forks.pop();
            self.keep_longest();
        }
    }

    /// Saves the current trail in `longest` if it is longer and repeats no call.
    fn keep_longest(&mut self) {
        if self.trail.len() > self.longest.len() && self.repeated == 0 {
            // Copy only the part of the trail that differs from `longest`.
            let shared = self.shared_with_longest;
            self.longest.truncate(shared);
            self.longest.extend(self.trail[shared..].iter().map(|placed| placed.step));
            self.shared_with_longest = self.trail.len();
        }
    }

    /// Places the call if it fits. Returns whether the call was placed.
    fn place(&mut self, step: usize) -> bool {
        let Some(changes) = self.model.apply(&self.steps[step], &self.slots) else {
            return false;
        };
        let before = changes.map(|change| change.map(|(name, _)| (name, self.slots[name])));
        for (name, slot) in changes.into_iter().flatten() {
            self.set_slot(name, slot);
        }

        let again = self.placed[step];
        self.repeated += usize::from(again);
        if !again {
            self.mark(step, true);
        }
        self.trail.push(Placed { step, again, before });
        true
    }

    /// Sets the state of a file, and updates `holders`.
    fn set_slot(&mut self, name: usize, slot: Slot) {
        let before = std::mem::replace(&mut self.slots[name], slot);
        if let Slot::Prefix { first, .. } = before {
            self.holders.remove(&(first, name));
        }
        if let Slot::Prefix { first, .. } = slot {
            self.holders.insert((first, name));
        }
    }

    /// Undoes the placed calls after the first `depth`.
    fn backtrack_to(&mut self, depth: usize) {
        self.shared_with_longest = self.shared_with_longest.min(depth);

        // Restore the files' keys in the fingerprint.
        while let Some((_, name, key)) = self.replaced_keys.pop_if(|(at, ..)| *at > depth) {
            let current = std::mem::replace(&mut self.keys[name], key);
            self.fingerprint ^= current ^ key;
        }

        // Undo the calls, the latest first.
        for Placed { step, again, before } in self.trail.split_off(depth).into_iter().rev() {
            self.repeated -= usize::from(again);
            if !again {
                self.mark(step, false);
            }
            for (name, slot) in before.into_iter().flatten() {
                self.set_slot(name, slot);
            }

            // If the call is a read, it is now unplaced again. Move the file's cursor `Reads::next`
            // back to it.
            if let Some((name, _)) = self.steps[step].effect.demanded() {
                let returned = self.steps[step].returned;
                let steps = &self.steps;
                let reads = &mut self.reads[name];
                let place = reads.steps.partition_point(|read| steps[*read].returned < returned);
                reads.next = reads.next.min(place);
            }
        }
    }

    /// Marks a call as placed or unplaced, in all indexes and in the fingerprint.
    fn mark(&mut self, step: usize, placed: bool) {
        self.placed[step] = placed;
        let repeatable = self.is_repeatable(step);
        if step < self.answered {
            // The same XOR adds the call's key to the fingerprint, and takes it out again.
            self.fingerprint ^= key([TAG_PLACED_CALL, step, 0, 0, 0]);
            if placed { self.events.unlink(step) } else { self.events.relink(step) }
        } else {
            // A call with unknown outcome is not part of the fingerprint. Instead, `visited` tracks
            // which of these calls are used up. A repeatable call is never used up.
            self.unknowns.mark(step, placed, repeatable);
            if !repeatable {
                self.visited.mark(step, placed);
            }
        }

        // A repeatable call stays open even while it is placed.
        if !repeatable {
            self.set_open(step, !placed);
        }
    }

    /// Adds the call to the indexes of open creates, renames and reads, or removes it if `open` is
    /// false.
    fn set_open(&mut self, step: usize, open: bool) {
        let Step { effect, invoked, .. } = self.steps[step];
        match (effect, effect.demanded()) {
            (Effect::Create { name, slot: slot @ Slot::Prefix { .. }, .. }, _) => {
                self.sources.add(slot.ranks(), if open { 1 } else { -1 });
                set(&mut self.creates, (invoked, step), open);
                set(&mut self.creates_of[name], (invoked, step), open);
            }
            (Effect::Rename { to, .. }, _) => set(&mut self.renames_to[to], (invoked, step), open),
            // An answered read keeps its content awaited for as long as the read is open.
            (_, Some((_, rank))) if step < self.answered => {
                let calls = &mut self.awaited_by[rank];
                *calls = if open { *calls + 1 } else { *calls - 1 };
                set(&mut self.awaited, rank, *calls > 0);
            }
            _ => {}
        }
    }

    /// Places each call that may come next, fits, and can never be a wrong choice.
    fn place_safe_calls(&mut self) {
        // Placing a call removes it from `events`, so the cursor advances only past unplaced calls.
        let mut cursor = Events::HEAD;
        while let Some(step) = self.events.invoked_after(cursor) {
            let placed = self.is_safe_to_place(self.steps[step].effect) && self.place(step);
            if !placed {
                cursor = Events::invocation(step);
            }
        }
    }

    /// Returns whether the call can be placed as soon as it fits, without trying alternatives.
    fn is_safe_to_place(&self, effect: Effect<'h>) -> bool {
        if effect.changes_nothing() {
            return true;
        }
        // An append of unobserved bytes (`hides`) is harmless once its files are unobservable. It
        // must be unconditional, which means that it demands no particular content.
        effect.hides()
            && effect.demanded().is_none()
            && effect.names().all(|name| self.is_unobservable(self.slots[name]))
    }

    /// Returns whether the content of the file will never be observed, not even after more appends.
    fn is_unobservable(&self, slot: Slot) -> bool {
        matches!(slot, Slot::Unobserved | Slot::Prefix { .. })
            && self.awaited_among(slot.ranks()).next().is_none()
    }

    /// Returns the ranks in this range whose contents are yet to be read, up to `PRUNING_LIMIT` of
    /// them.
    fn awaited_among(&self, ranks: Range<usize>) -> impl Iterator<Item = usize> {
        self.awaited.range(ranks).copied().take(PRUNING_LIMIT)
    }

    /// Returns the answered calls to try next. The caller pops them from the end, so the call that
    /// was answered first comes last.
    fn answered_choices(&self, scope: &[usize]) -> Vec<usize> {
        let mut choices = self.fitting(self.events.candidates(), scope);
        choices.sort_by_key(|step| std::cmp::Reverse(self.steps[*step].returned));
        choices
    }

    /// Returns the calls with unknown outcome to try next. The caller pops them from the end, so
    /// the call that was invoked first comes last.
    fn unknown_choices(&self, scope: &[usize]) -> Vec<usize> {
        let mut choices = self.fitting(self.open_unknowns(), scope);
        choices.retain(|step| self.is_worth_placing(&self.steps[*step]));
        choices.sort_unstable_by(|one, other| other.cmp(one));
        choices
    }

    /// Returns the calls with unknown outcome that may come next: first the unplaced calls, and
    /// then the placed calls that may be repeated. A call qualifies only if it was invoked no later
    /// than the earliest response of an unplaced call.
    fn open_unknowns(&self) -> impl Iterator<Item = usize> {
        let first_answer = self.steps[self.events.first_answered()].returned;
        let in_time = move |step: &usize| self.steps[*step].invoked <= first_answer;
        let Unknowns { fresh, again, .. } = &self.unknowns;
        fresh.iter().copied().take_while(in_time).chain(again.iter().copied().take_while(in_time))
    }

    /// Returns those of `steps` that fit and involve a name in `scope`. Of several calls with equal
    /// effects, returns only the call that was answered first.
    fn fitting(&self, steps: impl Iterator<Item = usize>, scope: &[usize]) -> Vec<usize> {
        let mut best: BTreeMap<_, usize> = BTreeMap::new();
        for step in steps {
            let is_in_scope =
                self.steps[step].names().any(|name| scope.binary_search(&name).is_ok());
            if !is_in_scope {
                continue;
            }
            let kept = best.entry(self.steps[step].kind()).or_insert(step);
            if self.steps[step].returned < self.steps[*kept].returned {
                *kept = step;
            }
        }
        best.retain(|_, step| self.model.apply(&self.steps[*step], &self.slots).is_some());
        best.into_values().collect()
    }

    /// Returns whether a call with unknown outcome is worth placing. The call must change some
    /// slot. An append that only makes a content unobserved does not count, because that cannot
    /// help to explain any response.
    fn is_worth_placing(&self, step: &Step<'h>) -> bool {
        let changes = self.model.apply(step, &self.slots).into_iter().flatten().flatten();
        let hides = |slot| step.effect.appends() && slot == Slot::Unobserved;
        changes.into_iter().any(|(name, slot)| self.slots[name] != slot && !hides(slot))
    }

    /// Returns the *scope* of the next choice, which is a sorted list of names. Only calls that
    /// involve one of these names are tried next. The order of calls on unrelated files does not
    /// matter, so the other calls can wait.
    ///
    /// Two names are *linked* if an open call involves both: a rename, an append to two files, or a
    /// change that is fenced by a lock. Such a call may fit only after further calls on either
    /// name. For example, `rename a b` may need `delete b` first. So the scope includes linked
    /// names:
    ///
    /// * Normally, the search works towards the unplaced call that was answered first. The scope
    ///   has the names of that call, and all names that are linked to them, directly or not.
    /// * `pending_unknown` is a call with unknown outcome that has just been placed. It is useful
    ///   here only if a related call follows, because otherwise it could be placed later. The scope
    ///   then has the names of `pending_unknown`, and the names that are directly linked to them.
    fn scope(&self, pending_unknown: Option<usize>) -> Vec<usize> {
        let origin = pending_unknown.unwrap_or_else(|| self.events.first_answered());
        let mut scope: BTreeSet<usize> = self.steps[origin].names().collect();
        let open = self.events.candidates().chain(self.open_unknowns());
        // A call that involves several names `ties` them together.
        let linking_calls: Vec<_> =
            open.map(|step| &self.steps[step]).filter(|call| call.ties()).collect();

        // Add the linked names: once for `pending_unknown`, and otherwise until no name is new.
        loop {
            let calls_in_scope =
                linking_calls.iter().filter(|call| call.names().any(|name| scope.contains(&name)));
            let linked_names: Vec<_> = calls_in_scope.flat_map(|call| call.names()).collect();
            let previous_len = scope.len();
            scope.extend(linked_names);
            if pending_unknown.is_some() || scope.len() == previous_len {
                return scope.into_iter().collect();
            }
        }
    }

    /// Returns the files to examine in a new configuration, which was reached by placing the calls
    /// in `trail[since..]`. If there are few files, returns all of them. Otherwise returns the
    /// files of those calls, and of the answered calls that may come next.
    fn files_to_examine(&self, since: usize) -> Vec<usize> {
        if self.slots.len() <= PRUNING_LIMIT {
            return (0..self.slots.len()).collect();
        }
        let steps = self.trail[since..].iter().map(|placed| placed.step);
        let names =
            steps.chain(self.events.candidates()).flat_map(|step| self.steps[step].effect.names());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns whether this search may place the call more than once (see
    /// [`Multiplicity::Unlimited`]).
    fn is_repeatable(&self, step: usize) -> bool {
        let repeatable = match self.steps[step].effect {
            Effect::Create { slot, .. } => slot == Slot::Unobserved,
            Effect::Delete { .. } | Effect::Rename { .. } => true,
            _ => false,
        };
        repeatable && step >= self.answered && self.multiplicity == Multiplicity::Unlimited
    }

    /// Returns whether the two calls involve a common name, or `false` if there is no `other` call.
    fn shares_name(&self, step: usize, other: Option<usize>) -> bool {
        let Some(other) = other else { return false };
        let names = |step: usize| self.steps[step].names();
        names(step).any(|name| names(other).any(|other_name| other_name == name))
    }

    /// Returns `false` if the configuration is certainly a dead end. That is the case if a call in
    /// `trail[since..]` has made an awaited content impossible, or if one of `files` can no longer
    /// get the content that its next read observed.
    fn is_feasible(&mut self, since: usize, files: &[usize]) -> bool {
        if self.trail[since..].iter().any(|placed| self.loses_awaited_content(placed)) {
            return false;
        }
        files.iter().all(|&name| match self.next_read(name) {
            None => true,
            // The file must be able to grow into the content that was read. Either its content is a
            // prefix of that content now (`begins`), or a create or rename can give it one in time.
            Some((rank, returned)) => {
                self.slots[name].begins(rank) || self.can_receive_prefix(name, rank, returned)
            }
        })
    }

    /// Returns whether the placed call has made it impossible to produce a content that an unplaced
    /// read observed.
    fn loses_awaited_content(&self, placed: &Placed) -> bool {
        // The call has replaced the previous contents of its files. One of those may have been the
        // only prefix from which an awaited content could still grow.
        let overwritten = placed.before.into_iter().flatten().any(|(_, slot)| {
            let is_lost = |rank: usize| match self.required.first[rank] {
                // The first `required_len` bytes of the awaited content end with the bytes of a
                // required call. The replaced prefix included them, so that call is used up. The
                // content is therefore lost unless some file still has a prefix of that length.
                Some(required_len) if required_len <= slot.len() => {
                    !self.is_held(rank, required_len)
                }
                // Otherwise, the content is lost only if no file has a prefix of it, and no open
                // create can start it over.
                _ => !self.is_held(rank, 0) && self.sources.is_zero(rank),
            };
            self.awaited_among(slot.ranks()).any(is_lost)
        });
        if overwritten {
            return true;
        }

        // Each pair in `of_step` has the ranks of contents that require this call, and the offset
        // `len` at which the call's bytes end in them. Some file must now have the first `len`
        // bytes of each such content that is awaited. Otherwise the call was placed at the wrong
        // point, and cannot be placed again.
        self.required.of_step[placed.step].iter().any(|(ranks, len)| {
            self.awaited_among(ranks.clone()).any(|rank| !self.is_held(rank, *len))
        })
    }

    /// Returns whether some file holds a prefix of the observed content of this rank that is at
    /// least `len` bytes long. Also returns `true` if there are too many files to examine.
    fn is_held(&self, rank: usize, len: usize) -> bool {
        // A file qualifies only if its range of ranks includes `rank`, so the range must start at
        // or before `rank`. Try the nearest starts first.
        let slots =
            self.holders.range(..=(rank, usize::MAX)).rev().map(|(_, name)| self.slots[*name]);
        may_have(slots, |slot| slot.begins(rank) && slot.len() >= len)
    }

    /// Finds the unplaced read of this file that was answered first. Returns the rank of the
    /// content that it observed and the time of its response, or `None` if all reads are placed.
    fn next_read(&mut self, name: usize) -> Option<(usize, u64)> {
        let reads = &mut self.reads[name];
        while reads.steps.get(reads.next).is_some_and(|read| self.placed[*read]) {
            reads.next += 1;
        }
        let step = self.steps[*reads.steps.get(reads.next)?];
        step.effect.demanded().map(|(_, rank)| (rank, step.returned))
    }

    /// Returns whether an open create or rename that was invoked by `deadline` may give the file
    /// `name` a prefix of the observed content of this rank.
    fn can_receive_prefix(&self, name: usize, rank: usize, deadline: u64) -> bool {
        let in_time = ..=(deadline, usize::MAX);
        // A rename to this name can bring in the content of another file that has such a prefix.
        let can_be_renamed = self.renames_to[name].range(in_time).next().is_some();
        if can_be_renamed && self.is_held(rank, 0) {
            return true;
        }

        // If a rename to this name is open, a create under any name will do.
        let creates = if can_be_renamed { &self.creates } else { &self.creates_of[name] };
        let creates_prefix = |(_, step): &(u64, usize)| match self.steps[*step].effect {
            Effect::Create { slot, .. } => slot.begins(rank),
            _ => false,
        };
        !self.sources.is_zero(rank) && may_have(creates.range(in_time), creates_prefix)
    }

    /// Updates the fingerprint for `files`, which must include all changed files, and records the
    /// configuration as visited.
    ///
    /// Returns `false` if an earlier configuration makes this one redundant. That is so if both
    /// have the same files and the same answered calls placed, and the earlier one used no call
    /// with unknown outcome that this one has not used.
    fn visit(&mut self, pending_unknown: Option<usize>, files: &[usize]) -> bool {
        for &name in files {
            let slot = self.slots[name];
            // All unobservable contents get the same key, because no call can tell them apart.
            let key =
                slot_key(name, if self.is_unobservable(slot) { Slot::Unobserved } else { slot });
            let replaced = std::mem::replace(&mut self.keys[name], key);
            if replaced != key {
                self.fingerprint ^= replaced ^ key;
                self.replaced_keys.push((self.trail.len(), name, replaced));
            }
        }

        // `pending_unknown` restricts the next choices, so it is part of the configuration.
        let mut fingerprint = self.fingerprint;
        if let Some(step) = pending_unknown {
            fingerprint ^= key([TAG_PENDING_UNKNOWN, step, 0, 0, 0]);
        }
        self.visited.insert(fingerprint, &self.placed)
    }

    /// Builds the error for a failed search. The error shows the longest order that was found,
    /// extended as far as possible.
    fn violation(mut self) -> NotLinearizable {
        let all_names = Vec::from_iter(0..self.slots.len());
        self.backtrack_to(0);
        for step in std::mem::take(&mut self.longest) {
            self.place(step);
        }

        // Pruning may have abandoned this order early, so add the calls that still fit.
        loop {
            self.place_safe_calls();
            let Some(step) = self.answered_choices(&all_names).pop() else { break };
            self.place(step);
        }

        // The slots do not hold the actual contents, so compute them by performing the calls.
        // `evidence` returns a call in the form that the error shows, in which a lock is a file.
        let calls = |step: usize| self.steps[step].recorded.evidence().cloned();
        let trail = || self.trail.iter().map(|placed| placed.step);
        let mut files = BTreeMap::new();
        for call in trail().filter_map(|step| self.steps[step].recorded.on_files()) {
            call.operation.perform(&mut files);
        }
        let locks =
            self.model.names.iter().zip(&self.slots).filter_map(|(name, slot)| match slot {
                Slot::Lock(lock) => Some(((*name).to_owned(), lock.content()?)),
                _ => None,
            });
        let files = files.into_iter().map(|(name, content)| (name, content.into()));

        NotLinearizable {
            files: files.chain(locks).collect(),
            placed: trail().flat_map(calls).collect(),
            unplaced: self.events.candidates().flat_map(calls).collect(),
            answered: self.model.answered.iter().flat_map(|step| step.recorded.evidence()).count(),
        }
    }
}

/// Returns whether an item may match `predicate`. Examines only the first [`PRUNING_LIMIT`] items,
/// and returns `true` if there are more items than that.
fn may_have<T>(mut items: impl Iterator<Item = T>, predicate: impl FnMut(T) -> bool) -> bool {
    items.by_ref().take(PRUNING_LIMIT).any(predicate) || items.next().is_some()
}

// The tags that tell the kinds of fingerprint component apart (see `key`).
const TAG_PLACED_CALL: usize = 0;
const TAG_ABSENT: usize = 1;
const TAG_UNOBSERVED: usize = 2;
const TAG_PREFIX: usize = 3;
const TAG_PENDING_UNKNOWN: usize = 4;
const TAG_LOCK: usize = 5;

/// Hashes the state of a file for the fingerprint.
fn slot_key(name: usize, slot: Slot) -> u128 {
    match slot {
        Slot::Absent => key([TAG_ABSENT, name, 0, 0, 0]),
        Slot::Unobserved => key([TAG_UNOBSERVED, name, 0, 0, 0]),
        Slot::Prefix { first, end, len } => key([TAG_PREFIX, name, first, end, len]),
        Slot::Lock(lock) => {
            let [kind, high, low] = lock.numbers();
            key([TAG_LOCK, name, kind, high, low])
        }
    }
}

/// Hashes one component of a fingerprint. The first number is one of the `TAG_` constants. With
/// 128 bits, even the fingerprints of a billion configurations are all distinct.
fn key(numbers: [usize; 5]) -> u128 {
    xxh3_128(numbers.map(usize::to_le_bytes).as_flattened())
}
