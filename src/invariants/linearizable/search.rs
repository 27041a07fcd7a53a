//! [`Search`] looks for an order of a history's calls that explains every response. It is a
//! depth-first search with backtracking, without recursion.
//!
//! A configuration consists of the calls placed so far and the resulting state of the files. The
//! next call must have been invoked before any unplaced call was answered. These rules keep the
//! number of configurations small:
//!
//! * A call that changes nothing (a read or a refusal) is placed as soon as it fits: every order
//!   that works with it later also works with it now.
//! * Of calls with equal effects, only the one answered first is tried: in any order that works
//!   with another one here, the two can be swapped.
//! * A configuration is abandoned if the next read of a file returned a content that is no longer
//!   possible, or if a content that is yet to be read has just been lost. Conditional appends count
//!   as reads.
//! * It is also abandoned if a content that is yet to be read requires a call ([`RequiredCalls`])
//!   that has been placed, but no file has the content up to there, because the call cannot be
//!   placed again. So observed appends are placed where they were observed, instead of being tried
//!   wherever they fit.
//! * All contents are equivalent that no remaining call can observe, not even after more appends
//!   (`Search::is_unobservable`): configurations that differ only in these are the same. (An
//!   unanswered call that is conditional on such a content can be omitted.)
//! * An observable content is at least as good as an unobservable one: every order that works with
//!   the latter works with the former. So an append of bytes that nobody observed is placed as soon
//!   as the contents of its files are unobservable. There it does no harm; later it may.
//! * Calls on files that are unrelated to the next response are postponed (`Search::scope`).
//! * Calls with unknown outcome are tried last, only where they change something, and only directly
//!   before a call on the same files, or on files linked to them by a rename. A configuration that
//!   was reached before with fewer of them is not entered again.
//!
//! The work for one configuration does not grow with the history. So the rules that abandon one
//! look at no more than [`PRUNING_LIMIT`] contents, calls or files: overlooking something only
//! costs time.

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

pub(super) struct Search<'m, 'h> {
    model: &'m Model<'h>,
    multiplicity: Multiplicity,
    /// The answered calls, followed by those with unknown outcome.
    steps: Vec<Step<'h>>,
    answered: usize,
    placed: Vec<bool>,
    /// The placed calls in order, each with the previous values of the slots that it changed.
    trail: Vec<Placed>,
    slots: Vec<Slot>,
    events: Events,
    reads: Vec<Reads>,
    unknowns: Unknowns,
    /// The open calls that create a file with an observable content, by their invocations: all of
    /// them, and those for each name.
    creates: Open,
    creates_of: Vec<Open>,
    /// For each name, the open renames to it.
    renames_to: Vec<Open>,
    /// For each rank, how many unplaced answered calls observed that content.
    awaited_by: Vec<usize>,
    /// The ranks whose count in `awaited_by` is not zero.
    awaited: BTreeSet<usize>,
    /// For each rank, how many unplaced creates produce a prefix of that content.
    sources: Counters,
    /// The files that have a prefix of an observed content, by the first rank of those.
    holders: BTreeSet<(usize, usize)>,
    needs: RequiredCalls,
    /// The XOR of the keys of the placed answered calls, and of the `keys` of the files.
    fingerprint: u128,
    keys: Vec<u128>,
    /// The keys that were replaced, each with the length of the trail then, and its file.
    replaced_keys: Vec<(usize, usize, u128)>,
    visited: Visited,
    /// How many calls of the trail had been placed before.
    repeated: usize,
    /// The longest trail without repeated calls, and how much of it the current one begins with.
    longest: Vec<usize>,
    shared: usize,
}

/// Calls that can still be placed, each with the time of its invocation.
type Open = BTreeSet<(u64, usize)>;

/// How often a call with unknown outcome may be placed.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Multiplicity {
    /// At most once, as linearizability requires.
    Once,
    /// Any number of times, unless reads can observe its effect: deletes, renames, and creates with
    /// an unobserved content can be repeated. They need not be remembered then, so that far fewer
    /// configurations are distinct.
    Unlimited,
}

/// An order of the calls that explains every response.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Linearization {
    /// Whether each call takes effect at most once.
    pub(super) each_once: bool,
}

struct Placed {
    step: usize,
    /// Whether the call had been placed before.
    again: bool,
    before: [Option<(usize, Slot)>; 2],
}

/// A configuration on the current path: the alternatives that are yet to be tried, the best one
/// last.
struct Fork {
    depth: usize,
    /// Only calls on these names are tried.
    scope: Vec<usize>,
    choices: Vec<usize>,
    with_unknown: bool,
}

/// The answered calls that observed the content of one file, by the time of their responses.
#[derive(Default)]
struct Reads {
    steps: Vec<usize>,
    /// All before this position are placed.
    next: usize,
}

impl<'m, 'h> Search<'m, 'h> {
    pub(super) fn new(model: &'m Model<'h>, multiplicity: Multiplicity) -> Self {
        let steps: Vec<_> = model.answered.iter().chain(&model.unknown).copied().collect();
        let answered = model.answered.len();
        let names = model.names.len();

        // Index each file's reads by the time of their responses.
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
            needs: RequiredCalls::new(&model.observed, &steps),
            fingerprint: 0,
            keys: (0..names).map(|name| slot_key(name, Slot::Absent)).collect(),
            replaced_keys: Vec::new(),
            visited: Visited::default(),
            repeated: 0,
            longest: Vec::new(),
            shared: 0,
            steps,
        };

        // No call is placed yet, so all count as open.
        for step in 0..search.steps.len() {
            search.count_open(step, true);
        }
        search
    }

    /// Searches until there is a verdict, or until `limit` configurations have been entered.
    /// Also returns how many were entered.
    pub(super) fn run(
        mut self,
        limit: usize,
    ) -> (Option<Result<Linearization, NotLinearizable>>, usize) {
        let mut entered = 0;
        let mut forks: Vec<Fork> = Vec::new();
        // A call with unknown outcome that was just placed, as long as no later call has involved
        // its files.
        let mut unused = None;
        // The number of placed calls in the previous configuration.
        let mut since = 0;

        loop {
            // Place the calls that need no choice. The search succeeds once all answered calls are
            // placed.
            let depth = self.trail.len();
            self.place_safe_calls();
            if self.trail[depth..].iter().any(|placed| self.share(placed.step, unused)) {
                unused = None;
            }
            if self.events.is_empty() {
                return (Some(Ok(Linearization { each_once: self.repeated == 0 })), entered);
            }

            if entered == limit {
                return (None, entered);
            }
            entered += 1;

            // Branch from this configuration, unless it is a dead end or was visited before.
            let focus = self.focus(since);
            if self.is_feasible(since, &focus) && self.is_new(unused, &focus) {
                let scope = self.scope(unused);
                let depth = self.trail.len();
                let choices = self.answered_choices(&scope);
                forks.push(Fork { depth, scope, choices, with_unknown: false });
            } else {
                self.keep_longest();
            }

            // Take the next choice of the innermost fork that has one left. A fork tries the
            // answered calls first, and then those with unknown outcome.
            loop {
                let Some(fork) = forks.last_mut() else {
                    return (Some(Err(self.violation())), entered);
                };
                self.backtrack_to(fork.depth);
                since = fork.depth;
                if let Some(step) = fork.choices.pop() {
                    self.place(step);
                    unused = (step >= self.answered).then_some(step);
                    break;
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
    }

    fn keep_longest(&mut self) {
        if self.trail.len() > self.longest.len() && self.repeated == 0 {
            self.longest.truncate(self.shared);
            self.longest.extend(self.trail[self.shared..].iter().map(|placed| placed.step));
            self.shared = self.trail.len();
        }
    }

    /// Places the call if it fits. Returns whether it does.
    fn place(&mut self, step: usize) -> bool {
        let Some(changes) = self.model.apply(&self.steps[step], &self.slots) else {
            return false;
        };
        let before = changes.map(|change| change.map(|(name, _)| (name, self.slots[name])));
        for (name, slot) in changes.into_iter().flatten() {
            self.put(name, slot);
        }
        let again = self.placed[step];
        self.repeated += usize::from(again);
        if !again {
            self.mark(step, true);
        }
        self.trail.push(Placed { step, again, before });
        true
    }

    fn put(&mut self, name: usize, slot: Slot) {
        let before = std::mem::replace(&mut self.slots[name], slot);
        for (slot, holds) in [(before, false), (slot, true)] {
            if let Slot::Prefix { first, .. } = slot {
                set(&mut self.holders, (first, name), holds);
            }
        }
    }

    fn backtrack_to(&mut self, depth: usize) {
        self.shared = self.shared.min(depth);
        while let Some((_, name, key)) = self.replaced_keys.pop_if(|(at, ..)| *at > depth) {
            self.fingerprint ^= std::mem::replace(&mut self.keys[name], key) ^ key;
        }
        for Placed { step, again, before } in self.trail.split_off(depth).into_iter().rev() {
            self.repeated -= usize::from(again);
            if !again {
                self.mark(step, false);
            }
            for (name, slot) in before.into_iter().flatten() {
                self.put(name, slot);
            }
            if let Some((name, _)) = self.steps[step].effect.demanded() {
                let returned = self.steps[step].returned;
                let steps = &self.steps;
                let reads = &mut self.reads[name];
                let place = reads.steps.partition_point(|read| steps[*read].returned < returned);
                reads.next = reads.next.min(place);
            }
        }
    }

    fn mark(&mut self, step: usize, placed: bool) {
        self.placed[step] = placed;
        let repeatable = self.is_repeatable(step);
        if step < self.answered {
            self.fingerprint ^= key([0, step, 0, 0, 0]);
            if placed { self.events.unlink(step) } else { self.events.relink(step) }
        } else {
            self.unknowns.mark(step, placed, repeatable);
            if !repeatable {
                self.visited.mark(step, placed);
            }
        }
        if !repeatable {
            self.count_open(step, !placed);
        }
    }

    /// Counts what the call can still do and still demands, or takes that back.
    fn count_open(&mut self, step: usize, open: bool) {
        let Step { effect, invoked, .. } = self.steps[step];
        match (effect, effect.demanded()) {
            (Effect::Create { name, slot: slot @ Slot::Prefix { .. }, .. }, _) => {
                self.sources.add(slot.ranks(), if open { 1 } else { -1 });
                set(&mut self.creates, (invoked, step), open);
                set(&mut self.creates_of[name], (invoked, step), open);
            }
            (Effect::Rename { to, .. }, _) => set(&mut self.renames_to[to], (invoked, step), open),
            (_, Some((_, rank))) if step < self.answered => {
                let calls = &mut self.awaited_by[rank];
                *calls = if open { *calls + 1 } else { *calls - 1 };
                set(&mut self.awaited, rank, *calls > 0);
            }
            _ => {}
        }
    }

    fn place_safe_calls(&mut self) {
        let mut at = Events::HEAD;
        while let Some(step) = self.events.invoked_after(at) {
            let placed = self.is_safe_to_place(self.steps[step].effect) && self.place(step);
            if !placed {
                at = Events::invocation(step);
            }
        }
    }

    /// Whether the call can be placed as soon as it fits.
    fn is_safe_to_place(&self, effect: Effect<'h>) -> bool {
        effect.changes_nothing()
            || effect.hides()
                && effect.demanded().is_none()
                && effect.names().all(|name| self.is_unobservable(self.slots[name]))
    }

    /// Whether the content of the file will never be observed, not even after more appends.
    fn is_unobservable(&self, slot: Slot) -> bool {
        matches!(slot, Slot::Unobserved | Slot::Prefix { .. })
            && self.awaited_among(slot.ranks()).next().is_none()
    }

    /// The first of these contents that are yet to be read.
    fn awaited_among(&self, ranks: Range<usize>) -> impl Iterator<Item = usize> {
        self.awaited.range(ranks).copied().take(PRUNING_LIMIT)
    }

    /// The answered calls to try next, the one answered first at the end.
    fn answered_choices(&self, scope: &[usize]) -> Vec<usize> {
        let mut choices = self.fitting(self.events.candidates(), scope);
        choices.sort_by_key(|step| std::cmp::Reverse(self.steps[*step].returned));
        choices
    }

    /// The calls with unknown outcome to try next, the one invoked first at the end.
    fn unknown_choices(&self, scope: &[usize]) -> Vec<usize> {
        let mut choices = self.fitting(self.open_unknowns(), scope);
        choices.retain(|step| self.helps(&self.steps[*step]));
        choices.sort_unstable_by(|one, other| other.cmp(one));
        choices
    }

    /// The calls with unknown outcome that may come next, those that are not placed first.
    fn open_unknowns(&self) -> impl Iterator<Item = usize> {
        let first_answer = self.steps[self.events.first_answered()].returned;
        let invoked = move |step: &usize| self.steps[*step].invoked <= first_answer;
        let Unknowns { fresh, again, .. } = &self.unknowns;
        fresh.iter().copied().take_while(invoked).chain(again.iter().copied().take_while(invoked))
    }

    /// For each effect among the calls that fit, the call answered first.
    fn fitting(&self, steps: impl Iterator<Item = usize>, scope: &[usize]) -> Vec<usize> {
        let mut best: BTreeMap<_, usize> = BTreeMap::new();
        for step in steps
            .filter(|step| self.steps[*step].names().any(|name| scope.binary_search(&name).is_ok()))
        {
            let kept = best.entry(self.steps[step].kind()).or_insert(step);
            if self.steps[step].returned < self.steps[*kept].returned {
                *kept = step;
            }
        }
        best.retain(|_, step| self.model.apply(&self.steps[*step], &self.slots).is_some());
        best.into_values().collect()
    }

    /// Whether a call with unknown outcome is worth placing. Merely hiding a content from reads is
    /// not.
    fn helps(&self, step: &Step<'h>) -> bool {
        let changes = self.model.apply(step, &self.slots).into_iter().flatten().flatten();
        let hides = |slot| step.effect.appends() && slot == Slot::Unobserved;
        changes.into_iter().any(|(name, slot)| self.slots[name] != slot && !hides(slot))
    }

    /// The names of which the next call must involve at least one, sorted.
    ///
    /// A call with unknown outcome that has just been placed could be placed later instead, as long
    /// as none of the calls in between involve its files. So the next call must do so, or must
    /// involve another name of a rename, of an append to two files, or of a fenced change, that
    /// does. Such a call may need more than one call before it.
    ///
    /// Otherwise, some call must be placed before the first response that is due. Calls on names
    /// that no call links to those of the due one can be placed after it instead.
    fn scope(&self, unused: Option<usize>) -> Vec<usize> {
        let from = unused.unwrap_or_else(|| self.events.first_answered());
        let mut scope: BTreeSet<usize> = self.steps[from].names().collect();
        let open = self.events.candidates().chain(self.open_unknowns());
        let ties: Vec<_> = open.map(|step| &self.steps[step]).filter(|it| it.ties()).collect();
        loop {
            let tied = ties.iter().filter(|tie| tie.names().any(|name| scope.contains(&name)));
            let tied: Vec<_> = tied.flat_map(|it| it.names()).collect();
            let size = scope.len();
            scope.extend(tied);
            if unused.is_some() || scope.len() == size {
                return scope.into_iter().collect();
            }
        }
    }

    /// The files to look at after the calls from `since` on were placed: all, if they are few.
    fn focus(&self, since: usize) -> Vec<usize> {
        if self.slots.len() <= PRUNING_LIMIT {
            return (0..self.slots.len()).collect();
        }
        let steps = self.trail[since..].iter().map(|placed| placed.step);
        let names =
            steps.chain(self.events.candidates()).flat_map(|it| self.steps[it].effect.names());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn is_repeatable(&self, step: usize) -> bool {
        let repeatable = match self.steps[step].effect {
            Effect::Create { slot, .. } => slot == Slot::Unobserved,
            Effect::Delete { .. } | Effect::Rename { .. } => true,
            _ => false,
        };
        repeatable && step >= self.answered && self.multiplicity == Multiplicity::Unlimited
    }

    fn share(&self, step: usize, other: Option<usize>) -> bool {
        let names = |step: usize| self.steps[step].names();
        other.is_some_and(|other| names(step).any(|name| names(other).any(|other| other == name)))
    }

    /// Whether these files can still get the content of their next reads, and the calls placed from
    /// `since` on have lost no content that is yet to be read.
    fn is_feasible(&mut self, since: usize, files: &[usize]) -> bool {
        if self.trail[since..].iter().any(|placed| self.loses(placed)) {
            return false;
        }
        files.iter().all(|&name| match self.next_read(name) {
            None => true,
            Some((rank, returned)) => {
                self.slots[name].begins(rank) || self.can_be_put(name, rank, returned)
            }
        })
    }

    /// Whether a content that is yet to be read was overwritten, or requires the placed call at
    /// another point.
    fn loses(&self, placed: &Placed) -> bool {
        let overwritten = placed.before.into_iter().flatten().any(|(_, slot)| {
            let lost = |rank: usize| {
                let made = self.needs.first[rank].filter(|first| *first <= slot.len());
                !self.is_held(rank, made.unwrap_or(0))
                    && (made.is_some() || self.sources.is_zero(rank))
            };
            self.awaited_among(slot.ranks()).any(lost)
        });
        overwritten
            || self.needs.of_step[placed.step].iter().any(|(ranks, len)| {
                self.awaited_among(ranks.clone()).any(|rank| !self.is_held(rank, *len))
            })
    }

    /// Whether a file may have at least this many bytes of the observed content.
    fn is_held(&self, rank: usize, len: usize) -> bool {
        let slots =
            self.holders.range(..=(rank, usize::MAX)).rev().map(|(_, name)| self.slots[*name]);
        may_have(slots, |slot| slot.begins(rank) && slot.len() >= len)
    }

    /// The rank of the content that the next unplaced read observed, and the time of its response.
    fn next_read(&mut self, name: usize) -> Option<(usize, u64)> {
        let reads = &mut self.reads[name];
        while reads.steps.get(reads.next).is_some_and(|read| self.placed[*read]) {
            reads.next += 1;
        }
        let step = self.steps[*reads.steps.get(reads.next)?];
        step.effect.demanded().map(|(_, rank)| (rank, step.returned))
    }

    /// Whether an unplaced create or rename can, before this time, put a prefix of the observed
    /// content under this name.
    fn can_be_put(&self, name: usize, rank: usize, before: u64) -> bool {
        let in_time = ..=(before, usize::MAX);
        let renamed = self.renames_to[name].range(in_time).next().is_some();
        let creates = if renamed { &self.creates } else { &self.creates_of[name] };
        let begins = |(_, step): &(u64, usize)| matches!(self.steps[*step].effect, Effect::Create { slot, .. } if slot.begins(rank));
        renamed && self.is_held(rank, 0)
            || !self.sources.is_zero(rank) && may_have(creates.range(in_time), begins)
    }

    /// Whether no configuration was visited that is at least as good: with the same answered calls
    /// placed, the same files, and no calls with unknown outcome placed that are not placed now.
    /// The `files` include all that have changed.
    fn is_new(&mut self, unused: Option<usize>, files: &[usize]) -> bool {
        for &name in files {
            let slot = self.slots[name];
            let key =
                slot_key(name, if self.is_unobservable(slot) { Slot::Unobserved } else { slot });
            let replaced = std::mem::replace(&mut self.keys[name], key);
            if replaced != key {
                self.fingerprint ^= replaced ^ key;
                self.replaced_keys.push((self.trail.len(), name, replaced));
            }
        }
        let fingerprint = self.fingerprint ^ unused.map_or(0, |step| key([4, step, 0, 0, 0]));
        self.visited.insert(fingerprint, &self.placed)
    }

    /// Extends the longest order as far as possible, and returns it as evidence.
    fn violation(mut self) -> NotLinearizable {
        let everywhere = Vec::from_iter(0..self.slots.len());
        self.backtrack_to(0);
        for step in std::mem::take(&mut self.longest) {
            self.place(step);
        }

        // Pruning may have abandoned this order early, so add the calls that still fit.
        loop {
            self.place_safe_calls();
            let Some(step) = self.answered_choices(&everywhere).pop() else { break };
            self.place(step);
        }

        // The slots do not hold the actual contents, so compute them by performing the calls.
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

/// Whether one of the first [`PRUNING_LIMIT`] items matches, or there are more items than that.
fn may_have<T>(mut items: impl Iterator<Item = T>, is_such: impl FnMut(T) -> bool) -> bool {
    items.by_ref().take(PRUNING_LIMIT).any(is_such) || items.next().is_some()
}

fn slot_key(name: usize, slot: Slot) -> u128 {
    match slot {
        Slot::Absent => key([1, name, 0, 0, 0]),
        Slot::Unobserved => key([2, name, 0, 0, 0]),
        Slot::Prefix { first, end, len } => key([3, name, first, end, len]),
        Slot::Lock(lock) => {
            let [kind, high, low] = lock.numbers();
            key([5, name, kind, high, low])
        }
    }
}

/// 128 well-mixed bits, so that even the combinations of a billion configurations are all distinct.
fn key(numbers: [usize; 5]) -> u128 {
    xxh3_128(numbers.map(usize::to_le_bytes).as_flattened())
}
