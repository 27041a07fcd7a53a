//! Which orders caused a symptom: those without which it does not occur, all else being equal.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use jangada_why::Suspect;
use jangada_why::{Cause, Verdict};
use jangada_why::{Reproduced, Symptom};

use super::trial::Trials;
use crate::replay::Timeline;

/// The most orders that are left out one by one. The latest ones are chosen.
const MAX_SUSPECTS: usize = 64;
/// After this many replays, a set of causes is not reduced any further.
const MAX_TRIALS: usize = 4 * MAX_SUSPECTS;
/// If an order was undone this long before the symptom, it is not named along with those that were
/// not.
const REACH: Duration = Duration::from_secs(1);

/// Finds the cause of a symptom by replaying the run without some of the suspects, which are steps
/// of this timeline.
pub(super) fn find(
    timeline: &Timeline,
    suspects: &[Suspect],
    symptom: &Symptom,
    trials: &mut Trials<'_>,
) -> io::Result<Verdict> {
    if trials.shows(&BTreeSet::new())? != Reproduced::Yes {
        return Ok(Verdict::Unconfirmed);
    }
    let faults = || (0..suspects.len()).filter(|place| suspects[*place].is_fault());
    let skip = faults().count().saturating_sub(MAX_SUSPECTS);
    let faults: Vec<usize> = faults().skip(skip).collect();
    let mut search = Search { timeline, suspects, symptom, trials };
    let verdict = search.among(&faults)?;
    if verdict != Verdict::NoOrder || faults.len() == suspects.len() {
        return Ok(verdict);
    }
    // No fault explains it, but an order that repaired something may.
    let all: Vec<usize> = (suspects.len().saturating_sub(MAX_SUSPECTS)..suspects.len()).collect();
    search.among(&all)
}

/// The search for the cause. Suspects are named by their indexes.
struct Search<'a, 'b> {
    timeline: &'a Timeline,
    suspects: &'a [Suspect],
    symptom: &'a Symptom,
    trials: &'a mut Trials<'b>,
}

impl Search<'_, '_> {
    fn among(&mut self, among: &[usize]) -> io::Result<Verdict> {
        let mut without_all = self.without(among)?;
        let (mut needed, mut others, mut presupposed) = (Vec::new(), Vec::new(), Vec::new());
        for one in among {
            match self.without(&[*one])? {
                Reproduced::No => needed.push(*one),
                Reproduced::Yes => others.push(*one),
                // Without this order, the question does not make sense.
                Reproduced::Unclear => presupposed.push(*one),
            }
        }
        if !needed.is_empty() {
            // Without a change of members, other majorities decide. An order is enough by itself
            // only if it is so with the changes, too.
            let keeps_members = |one: &usize| !self.suspects[*one].changes_members();
            let rest: Vec<usize> = among.iter().copied().filter(keeps_members).collect();
            for one in needed.iter().rev() {
                if self.only(*one, among)? == Reproduced::Yes
                    && self.only(*one, &rest)? == Reproduced::Yes
                {
                    let alone = needed.len() > 1;
                    return Ok(Verdict::Because(Cause { alone, ..self.cause(*one) }));
                }
            }
            return Ok(self.named(&needed));
        }
        let mut among = among.to_vec();
        if without_all == Reproduced::Unclear {
            without_all = self.without(&others)?;
            if without_all == Reproduced::Yes && !presupposed.is_empty() {
                // These alone caused it: without them, there would be nothing to ask about.
                return Ok(self.named(&presupposed));
            }
            among = others;
        }
        // The first ones may be what the question presupposes, if only together, so they stay.
        let all = among.len();
        while without_all == Reproduced::Unclear && among.len() > 1 {
            among.remove(0);
            without_all = self.without(&among)?;
        }
        match without_all {
            Reproduced::Yes if among.len() == all => return Ok(Verdict::NoOrder),
            Reproduced::Yes | Reproduced::Unclear => return Ok(Verdict::Unconfirmed),
            Reproduced::No => {}
        }
        let minimal = self.minimal(among)?;
        let causes = minimal.iter().map(|one| self.cause(*one)).collect();
        for one in &minimal {
            if self.only(*one, &minimal)? != Reproduced::Yes {
                return Ok(Verdict::JointlyNecessary(causes));
            }
        }
        Ok(Verdict::EachSufficient(causes))
    }

    fn cause(&self, one: usize) -> Cause {
        cause_of(&self.suspects[one], self.timeline)
    }

    /// Names orders that are each necessary, except those that had been undone long before.
    fn named(&self, needed: &[usize]) -> Verdict {
        match self.near(needed).as_slice() {
            [one] => Verdict::Because(self.cause(*one)),
            near => Verdict::EachNecessary(near.iter().map(|one| self.cause(*one)).collect()),
        }
    }

    /// Returns the orders that were still in force when the symptom began, or shortly before. If
    /// there are none, returns the latest one.
    fn near(&self, needed: &[usize]) -> Vec<usize> {
        let onset = self.symptom.onset();
        let is_near = |one: &usize| {
            let mut undone = self.suspects[*one].undone.iter();
            undone.any(|undone| undone.is_none_or(|undone| undone + REACH >= onset))
        };
        let near: Vec<usize> = needed.iter().copied().filter(is_near).collect();
        if near.is_empty() { needed.last().copied().into_iter().collect() } else { near }
    }

    /// Reduces a set of orders without which the symptom does not occur, until none of them can be
    /// put back (delta debugging: Zeller and Hildebrandt, Simplifying and Isolating
    /// Failure-Inducing Input, 2002).
    fn minimal(&mut self, mut set: Vec<usize>) -> io::Result<Vec<usize>> {
        let mut parts = 2;
        while set.len() >= 2 && self.trials.count() < MAX_TRIALS {
            let size = set.len().div_ceil(parts);
            let chunks: Vec<Vec<usize>> = set.chunks(size).map(<[usize]>::to_vec).collect();
            let rest = |chunk: &Vec<usize>| -> Vec<usize> {
                set.iter().copied().filter(|one| !chunk.contains(one)).collect()
            };
            let smaller = chunks.iter().cloned().chain(chunks.iter().map(rest));
            let mut found = None;
            for smaller in smaller {
                if !smaller.is_empty()
                    && smaller.len() < set.len()
                    && self.without(&smaller)? == Reproduced::No
                {
                    found = Some(smaller);
                    break;
                }
            }
            match found {
                Some(smaller) => {
                    set = smaller;
                    parts = 2;
                }
                None if size == 1 => break,
                None => parts = (2 * parts).min(set.len()),
            }
        }
        Ok(set)
    }

    fn without(&mut self, left_out: &[usize]) -> io::Result<Reproduced> {
        let steps = left_out.iter().map(|one| self.suspects[*one].step).collect();
        self.trials.shows(&steps)
    }

    /// Checks whether the symptom occurs if only this one of all these orders is given.
    fn only(&mut self, kept: usize, among: &[usize]) -> io::Result<Reproduced> {
        let others: Vec<usize> = among.iter().copied().filter(|one| *one != kept).collect();
        self.without(&others)
    }
}

/// Returns the step of a suspect as a cause.
fn cause_of(suspect: &Suspect, timeline: &Timeline) -> Cause {
    let step = &timeline.steps()[suspect.step];
    let (text, line) = (step.text.clone(), step.line);
    Cause { at: suspect.at, step: suspect.step, text, line, alone: false }
}
