//! Searches for the orders that caused a *symptom*, which is what a `why` question asks about, such
//! as the lack of a leader. A cause is an order without which the symptom does not occur, all else
//! being equal. The *suspects* are the orders that were given before the symptom.
//!
//! A replay without some suspects has one of three results. The symptom occurs (`Yes`), it does not
//! (`No`), or the question no longer makes sense (`Unclear`), for example because the server that
//! it names was never added. In the last case, the question *presupposes* those orders.
//!
//! Every verdict is confirmed by a replay. Long lists of orders are bisected, so that the number of
//! replays grows with the logarithm of their number. That may miss a cause, but never names a false
//! one.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use jangada_raft::Time;
use jangada_why::internal::{Reproduced, Suspect, Symptom};
use jangada_why::{Cause, Verdict};

use super::trial::Trials;
use crate::replay::Timeline;

/// The most orders that are left out one by one.
const FEW: usize = 16;
/// The most replays for one answer.
const MAX_TRIALS: usize = 256;
/// After this many replays, no more necessary orders are searched for.
const MAX_SEARCH_TRIALS: usize = 160;
/// An order that was undone this long before the symptom is not named if other causes were still in
/// force.
const REACH: Duration = Duration::from_secs(1);

/// Finds the cause of a symptom by replaying the run without some of the suspects, which are steps
/// of this timeline. Also returns the orders that the verdict takes as given: those that were kept
/// in the replays that confirm it.
pub(super) fn find(
    timeline: &Timeline,
    suspects: &[Suspect],
    symptom: &Symptom,
    trials: &mut Trials<'_>,
) -> io::Result<(Verdict, Vec<Cause>)> {
    if trials.shows(&BTreeSet::new())? != Reproduced::Yes {
        return Ok((Verdict::Unconfirmed, Vec::new()));
    }
    let all: Vec<usize> = (0..suspects.len()).collect();
    let faults: Vec<usize> = all.iter().copied().filter(|one| suspects[*one].is_fault()).collect();
    let mut search = Search { timeline, suspects, symptom, trials, given: Vec::new() };
    let mut verdict = search.among(&faults)?;
    if matches!(verdict, Verdict::NoOrder | Verdict::Unconfirmed) && faults != all {
        // No fault explains it, but a repair or a setting may.
        verdict = search.among(&all)?;
    }
    Ok((verdict, search.given))
}

/// The search for the cause. Suspects are named by their indexes, and lists of them are sorted.
struct Search<'a, 'b> {
    timeline: &'a Timeline,
    suspects: &'a [Suspect],
    symptom: &'a Symptom,
    trials: &'a mut Trials<'b>,
    given: Vec<Cause>,
}

/// The orders that make a difference if they alone are left out.
#[derive(Default)]
struct Relevant {
    /// Without one of these, the symptom does not occur.
    needed: Vec<usize>,
    /// Without one of these, the question does not make sense.
    presupposed: Vec<usize>,
}

impl Search<'_, '_> {
    /// Searches for the cause among these suspects.
    fn among(&mut self, among: &[usize]) -> io::Result<Verdict> {
        let Relevant { needed, presupposed } = self.find_relevant(among)?;
        if !needed.is_empty() {
            return self.necessary(&needed);
        }

        // No single order is necessary. Try leaving out all of them, except those that the question
        // presupposes.
        let mut rest = among.to_vec();
        let mut without_rest = self.without(&rest)?;
        if without_rest == Reproduced::Unclear && !presupposed.is_empty() {
            rest.retain(|one| !presupposed.contains(one));
            without_rest = self.without(&rest)?;
            if without_rest == Reproduced::Yes && among.len() == self.suspects.len() {
                // These alone caused it: without them, there would be nothing to ask about.
                return Ok(self.named(&presupposed));
            }
        }

        // The question may presuppose several of the earliest orders together. Put those back until
        // it makes sense.
        while without_rest == Reproduced::Unclear && rest.len() > 1 {
            let put_back = if rest.len() > FEW { rest.len() / 2 } else { 1 };
            rest.drain(..put_back);
            without_rest = self.without(&rest)?;
        }
        match without_rest {
            Reproduced::Yes if rest == among => Ok(Verdict::NoOrder),
            Reproduced::Yes | Reproduced::Unclear => Ok(Verdict::Unconfirmed),
            Reproduced::No => self.redundant(&rest, &except(among, &rest)),
        }
    }

    /// Finds the orders that make a difference, the latest first. Long lists are bisected, and a
    /// group is not split further if the symptom still occurs without it.
    fn find_relevant(&mut self, among: &[usize]) -> io::Result<Relevant> {
        let mut relevant = Relevant::default();
        let mut groups = match among.len() {
            0..=FEW => among.chunks(1).collect(),
            _ => vec![among],
        };
        while let Some(group) = groups.pop()
            && self.trials.count() < MAX_SEARCH_TRIALS
        {
            // Once a recent cause is known, orders that were undone long before would not be named
            // anyway.
            let any_near = |orders: &[usize]| orders.iter().any(|one| self.is_near(*one));
            if group.len() > 1 && any_near(&relevant.needed) && !any_near(group) {
                continue;
            }
            match (self.without(group)?, group) {
                (Reproduced::Yes, _) => {}
                (Reproduced::No, [one]) => relevant.needed.insert(0, *one),
                (Reproduced::Unclear, [one]) => relevant.presupposed.insert(0, *one),
                _ => groups.extend(group.chunks(group.len().div_ceil(2))),
            }
        }
        Ok(relevant)
    }

    /// Returns the verdict on orders that are each necessary.
    fn necessary(&mut self, needed: &[usize]) -> io::Result<Verdict> {
        if needed.len() > 1 {
            for one in needed.iter().rev().take(FEW) {
                if self.stands_alone(*one, needed)? {
                    return Ok(Verdict::Because(Cause { alone: true, ..self.cause(*one) }));
                }
            }
        }
        Ok(self.named(needed))
    }

    /// Whether this order may be named without the others that are `needed`. The others must only
    /// affect timing or have been undone long before, and this order must cause the same incident
    /// by itself.
    fn stands_alone(&mut self, one: usize, needed: &[usize]) -> io::Result<bool> {
        let suspects = self.suspects;
        let matters = |it: &usize| self.is_near(*it) && !suspects[*it].only_shifts_timing();
        if except(needed, &[one]).iter().any(matters) {
            return Ok(false);
        }
        // With other members or settings, or without its repair, an order may do more harm than it
        // did originally. So it must also suffice when only the other faults are left out, and
        // those orders stay.
        let others = suspects.iter().filter(|it| it.step != suspects[one].step);
        let faults = others.clone().filter(|it| it.is_fault() && !it.changes_members());
        Ok(self.trials.shows_alike(&others.map(|it| it.step).collect())?
            && self.trials.shows_alike(&faults.map(|it| it.step).collect())?)
    }

    /// Returns the verdict on redundant orders: the symptom disappears if all of them are left out,
    /// but not if any single one is. The `given` orders are never left out.
    fn redundant(&mut self, orders: &[usize], given: &[usize]) -> io::Result<Verdict> {
        let minimal = self.minimal(orders.to_vec())?;
        if let [one] = minimal[..] {
            return Ok(Verdict::Because(self.cause(one)));
        }
        let causes = minimal.iter().map(|one| self.cause(*one)).collect();
        for one in &minimal {
            if self.trials.count() >= MAX_TRIALS || !self.is_enough(*one, given)? {
                return Ok(Verdict::JointlyNecessary(causes));
            }
        }
        self.given = given.iter().map(|one| self.cause(*one)).collect();
        Ok(Verdict::EachSufficient(causes))
    }

    /// Reduces a set of orders without which the symptom does not occur, until none of them can be
    /// put back (delta debugging: Zeller and Hildebrandt, Simplifying and Isolating
    /// Failure-Inducing Input, 2002).
    fn minimal(&mut self, mut set: Vec<usize>) -> io::Result<Vec<usize>> {
        loop {
            let before = set.clone();
            let mut groups = vec![&before[..]];
            while let Some(group) = groups.pop()
                && self.trials.count() < MAX_TRIALS
            {
                let smaller = except(&set, group);
                if self.without(&smaller)? == Reproduced::No {
                    set = smaller;
                } else if group.len() > 1 {
                    groups.extend(group.chunks(group.len().div_ceil(2)).rev());
                }
            }
            if set == before {
                return Ok(set);
            }
        }
    }

    fn cause(&self, one: usize) -> Cause {
        let Suspect { at, step, .. } = self.suspects[one];
        let typed = &self.timeline.steps()[step];
        Cause { at, step, text: typed.text.clone(), line: typed.line, alone: false }
    }

    /// Names orders that are each necessary, except those that had been undone long before. If all
    /// had been, names the latest one.
    fn named(&self, needed: &[usize]) -> Verdict {
        let near: Vec<usize> = needed.iter().copied().filter(|one| self.is_near(*one)).collect();
        match (&near[..], needed) {
            ([one], _) | ([], [.., one]) => Verdict::Because(self.cause(*one)),
            _ => Verdict::EachNecessary(near.iter().map(|one| self.cause(*one)).collect()),
        }
    }

    /// Whether the order was still in force when the symptom began, or shortly before.
    fn is_near(&self, one: usize) -> bool {
        let shortly_before = self.symptom.onset().since(Time::default() + REACH);
        self.suspects[one].lasts_until(Time::default() + shortly_before)
    }

    /// Replays the run without these suspects, and returns whether the symptom occurs.
    fn without(&mut self, left_out: &[usize]) -> io::Result<Reproduced> {
        let steps = left_out.iter().map(|one| self.suspects[*one].step).collect();
        self.trials.shows(&steps)
    }

    /// Whether the symptom occurs with no order but this one and the `given` ones.
    fn is_enough(&mut self, one: usize, given: &[usize]) -> io::Result<bool> {
        let others: Vec<usize> = (0..self.suspects.len()).filter(|it| *it != one).collect();
        let steps = except(&others, given).iter().map(|it| self.suspects[*it].step).collect();
        match self.symptom {
            // Any stuck entry reproduces this symptom, but the claim is about one of them.
            Symptom::NotCommitted { .. } => self.trials.shows_alike(&steps),
            _ => Ok(self.trials.shows(&steps)? == Reproduced::Yes),
        }
    }
}

/// Returns `orders` without `these`, which must be sorted.
fn except(orders: &[usize], these: &[usize]) -> Vec<usize> {
    orders.iter().copied().filter(|one| these.binary_search(one).is_err()).collect()
}
