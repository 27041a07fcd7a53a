//! Searches for the orders that caused a *symptom*, which is what a `why` question asks about, such
//! as the lack of a leader. A cause is an order without which the symptom does not occur, all else
//! being equal. The *suspects* are the orders that were given before the symptom.
//!
//! A replay without some suspects has one of three results:
//!
//! - `Yes`: the symptom still occurs.
//! - `No`: the symptom does not occur.
//! - `Unclear`: the question no longer makes sense. For example, a question about S4 has no meaning
//!   without the order that added S4. The question *presupposes* such an order.
//!
//! The result of the search is a `Verdict`, which names the causes. The search has two phases:
//!
//! 1. Look for *necessary* orders: leaving out any one of them removes the symptom.
//! 2. If there are none, leave out all suspects together. If that removes the symptom, the causes
//!    are *redundant*, such as two crashes of which either would do. Reduce them to a minimal set.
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

/// Up to this many orders are tested one by one. A longer list is bisected.
const FEW: usize = 16;
/// The most replays for one answer.
const MAX_TRIALS: usize = 256;
/// After this many replays, no more necessary orders are searched for.
const MAX_SEARCH_TRIALS: usize = 160;
/// How long before the symptom an order may have been undone, and still count as *recent*.
///
/// For example, if the symptom began at 10 s, a crash is recent unless its server was restarted
/// before 9 s. If there is a recent cause, the verdict names no order that is not recent.
const RECENT_WINDOW: Duration = Duration::from_secs(1);

/// Finds the cause of a symptom by replaying the run without some of the suspects, which are steps
/// of this timeline. Returns the verdict, and the orders that it takes as given: the question
/// presupposes them, so they were kept in the replays that confirm the verdict.
pub(super) fn find(
    timeline: &Timeline,
    suspects: &[Suspect],
    symptom: &Symptom,
    trials: &mut Trials<'_>,
) -> io::Result<(Verdict, Vec<Cause>)> {
    // Leaving orders out proves nothing unless a replay with all of them shows the symptom.
    if trials.shows(&BTreeSet::new())? != Reproduced::Yes {
        return Ok((Verdict::Unconfirmed, Vec::new()));
    }

    // Search among the faults first, because they are the likely causes. A *fault* is an order that
    // can do harm, unlike one that only repairs or prepares the cluster.
    let all: Vec<usize> = (0..suspects.len()).collect();
    let faults: Vec<usize> =
        all.iter().copied().filter(|order| suspects[*order].is_fault()).collect();
    let mut search = Search { timeline, suspects, symptom, trials, given: Vec::new() };
    let mut verdict = search.find_among(&faults)?;
    if matches!(verdict, Verdict::NoOrder | Verdict::Unconfirmed) && faults != all {
        // No fault explains the symptom, but a repair or a setting may.
        verdict = search.find_among(&all)?;
    }
    Ok((verdict, search.given))
}

/// The state of the search for the cause. Its methods identify an order by its index in `suspects`,
/// and keep lists of such indexes sorted.
struct Search<'a, 'b> {
    timeline: &'a Timeline,
    suspects: &'a [Suspect],
    symptom: &'a Symptom,
    trials: &'a mut Trials<'b>,
    /// The orders that the verdict takes as given, because the question presupposes them.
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
    fn find_among(&mut self, among: &[usize]) -> io::Result<Verdict> {
        let Relevant { needed, presupposed } = self.find_relevant(among)?;
        if !needed.is_empty() {
            return self.judge_necessary(&needed);
        }

        // No single order is necessary. Try leaving out all of them, except those that the question
        // presupposes.
        let mut left_out = among.to_vec();
        let mut reproduced = self.replay_without(&left_out)?;
        if reproduced == Reproduced::Unclear && !presupposed.is_empty() {
            left_out.retain(|order| !presupposed.contains(order));
            reproduced = self.replay_without(&left_out)?;
            let covers_all_suspects = among.len() == self.suspects.len();
            if reproduced == Reproduced::Yes && covers_all_suspects {
                // The symptom occurs with no orders but the presupposed ones, so they are its
                // cause.
                return Ok(self.name_causes(&presupposed));
            }
        }

        // The result may still be unclear, if the question presupposes a group of orders without
        // depending on any single one. Put orders back into the replay, earliest first, until the
        // question makes sense again.
        while reproduced == Reproduced::Unclear && left_out.len() > 1 {
            let put_back = if left_out.len() > FEW { left_out.len() / 2 } else { 1 };
            left_out.drain(..put_back);
            reproduced = self.replay_without(&left_out)?;
        }

        match reproduced {
            // The symptom occurs without any of these orders.
            Reproduced::Yes if left_out == among => Ok(Verdict::NoOrder),
            // The cause may be among the orders that had to stay, but no replay can show that.
            Reproduced::Yes | Reproduced::Unclear => Ok(Verdict::Unconfirmed),
            // The orders that were left out cause the symptom together.
            Reproduced::No => self.judge_redundant(&left_out, &except(among, &left_out)),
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
            let any_recent = |orders: &[usize]| orders.iter().any(|order| self.is_recent(*order));
            if group.len() > 1 && any_recent(&relevant.needed) && !any_recent(group) {
                continue;
            }

            match (self.replay_without(group)?, group) {
                (Reproduced::Yes, _) => {}
                (Reproduced::No, [order]) => relevant.needed.insert(0, *order),
                (Reproduced::Unclear, [order]) => relevant.presupposed.insert(0, *order),
                // A group of several orders makes a difference, so test each half.
                _ => groups.extend(group.chunks(group.len().div_ceil(2))),
            }
        }
        Ok(relevant)
    }

    /// Returns the verdict on orders that are each necessary. If one of them explains the symptom
    /// by itself, the verdict names only that order.
    fn judge_necessary(&mut self, needed: &[usize]) -> io::Result<Verdict> {
        if needed.len() > 1 {
            for order in needed.iter().rev().take(FEW) {
                if self.stands_alone(*order, needed)? {
                    return Ok(Verdict::Because(Cause { alone: true, ..self.cause(*order) }));
                }
            }
        }
        Ok(self.name_causes(needed))
    }

    /// Returns whether the verdict may name `order` alone, without the other `needed` orders.
    ///
    /// An order can be necessary by accident, because leaving it out changes all later random
    /// choices. The other orders count as such accidents if both of these hold:
    ///
    /// - Each of them only makes things happen sooner or later, or is not recent.
    /// - `order` causes the same incident by itself. `shows_alike` checks that in a replay: for
    ///   example, the same leader must be lost at about the same time.
    fn stands_alone(&mut self, order: usize, needed: &[usize]) -> io::Result<bool> {
        let suspects = self.suspects;
        let matters =
            |other: &usize| self.is_recent(*other) && !suspects[*other].only_shifts_timing();
        if except(needed, &[order]).iter().any(matters) {
            return Ok(false);
        }

        // Replay without any other order.
        let others = suspects.iter().filter(|other| other.step != suspects[order].step);
        let other_steps: BTreeSet<usize> = others.clone().map(|other| other.step).collect();
        if !self.trials.shows_alike(&other_steps)? {
            return Ok(false);
        }

        // That replay also lacks the repairs, settings and membership changes, and without them the
        // order may do more harm than it did originally. So replay again with those orders kept,
        // and only the other faults left out.
        let other_faults = others.filter(|other| other.is_fault() && !other.changes_members());
        let other_fault_steps: BTreeSet<usize> = other_faults.map(|fault| fault.step).collect();
        self.trials.shows_alike(&other_fault_steps)
    }

    /// Returns the verdict on redundant orders: the symptom disappears if all of them are left out,
    /// but not if any single one is. The `given` orders are never left out.
    fn judge_redundant(&mut self, orders: &[usize], given: &[usize]) -> io::Result<Verdict> {
        let minimal = self.minimize(orders.to_vec())?;
        if let [order] = minimal[..] {
            return Ok(Verdict::Because(self.cause(order)));
        }

        // Make the stronger claim, that each order is sufficient, only if a replay confirms it for
        // every order.
        let causes = minimal.iter().map(|order| self.cause(*order)).collect();
        for order in &minimal {
            if self.trials.count() >= MAX_TRIALS || !self.is_sufficient(*order, given)? {
                return Ok(Verdict::JointlyNecessary(causes));
            }
        }
        self.given = given.iter().map(|order| self.cause(*order)).collect();
        Ok(Verdict::EachSufficient(causes))
    }

    /// Takes a set of orders whose removal makes the symptom disappear, and returns a minimal
    /// subset for which that still holds (delta debugging: Zeller and Hildebrandt, Simplifying and
    /// Isolating Failure-Inducing Input, 2002).
    fn minimize(&mut self, mut set: Vec<usize>) -> io::Result<Vec<usize>> {
        loop {
            let before = set.clone();
            let mut groups = vec![&before[..]];
            while let Some(group) = groups.pop()
                && self.trials.count() < MAX_TRIALS
            {
                // Put this group back into the replay. If the symptom still disappears, the set
                // does not need the group. Otherwise, try each half of the group.
                let smaller = except(&set, group);
                if self.replay_without(&smaller)? == Reproduced::No {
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

    /// Describes an order as a cause, with the text of its line as it was typed.
    fn cause(&self, order: usize) -> Cause {
        let Suspect { at, step, .. } = self.suspects[order];
        let typed = &self.timeline.steps()[step];
        Cause { at, step, text: typed.text.clone(), line: typed.line, alone: false }
    }

    /// Returns the verdict that names the recent orders among `needed`, which are each necessary.
    /// If none is recent, the verdict names the latest order.
    fn name_causes(&self, needed: &[usize]) -> Verdict {
        let recent: Vec<usize> =
            needed.iter().copied().filter(|order| self.is_recent(*order)).collect();
        match (&recent[..], needed) {
            // Exactly one order is recent, or none is and the latest one is named.
            ([order], _) | ([], [.., order]) => Verdict::Because(self.cause(*order)),
            _ => Verdict::EachNecessary(recent.iter().map(|order| self.cause(*order)).collect()),
        }
    }

    /// Returns whether the order was still in effect when the symptom began, or shortly before.
    fn is_recent(&self, order: usize) -> bool {
        // Compute `onset - RECENT_WINDOW`, but no earlier than the start of the run.
        let window_start = self.symptom.onset().since(Time::default() + RECENT_WINDOW);
        self.suspects[order].lasts_until(Time::default() + window_start)
    }

    /// Replays the run without these suspects, and returns whether the symptom occurs.
    fn replay_without(&mut self, left_out: &[usize]) -> io::Result<Reproduced> {
        let steps = left_out.iter().map(|order| self.suspects[*order].step).collect();
        self.trials.shows(&steps)
    }

    /// Returns whether the symptom occurs with no orders but `order` and the `given` ones.
    fn is_sufficient(&mut self, order: usize, given: &[usize]) -> io::Result<bool> {
        let others: Vec<usize> = (0..self.suspects.len()).filter(|other| *other != order).collect();
        let steps = except(&others, given).iter().map(|other| self.suspects[*other].step).collect();
        match self.symptom {
            // Any stuck entry would count as reproducing this symptom, but the question is about
            // one particular entry. So require that the symptom arises in the same way.
            Symptom::NotCommitted { .. } => self.trials.shows_alike(&steps),
            _ => Ok(self.trials.shows(&steps)? == Reproduced::Yes),
        }
    }
}

/// Returns the `orders` that are not in `excluded`, which must be sorted.
fn except(orders: &[usize], excluded: &[usize]) -> Vec<usize> {
    orders.iter().copied().filter(|order| excluded.binary_search(order).is_err()).collect()
}
