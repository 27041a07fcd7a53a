//! A [`Plan`] is the list of steps that the simulation generates from a seed. Each step starts one
//! activity at a given time, within an *era*: the life of one cluster.
//!
//! Each step has a number and its own random stream. So a failing plan can be shrunk by leaving
//! steps out, and replayed from the seed and the numbers of the remaining steps.

use std::time::Duration;

use jangada_museum::Bug;

use crate::activities::{Activity, DISASTERS, DISTURBANCES, EXTRA_USES, USES};
use crate::cluster::Cluster;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::Violation;

/// The most runs that shrinking a plan may take.
const MAX_RUNS: usize = 200;

/// The steps of a run.
#[derive(Clone)]
pub struct Plan {
    /// The known bug to switch on, to test that the simulation finds it. Requires the feature
    /// `museum`.
    pub bug: Option<Bug>,
    /// Where the lines of the trace go.
    pub trace: Option<fn(String)>,
    pub(crate) seed: u64,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) number: usize,
    /// The era that it belongs to, from 0.
    pub(crate) era: usize,
    /// When it begins, counted from the beginning of that era. A disaster waits for the era's end.
    pub(crate) at: Duration,
    pub(crate) seed: u64,
    pub(crate) action: Action,
}

#[derive(Clone, Copy)]
pub(crate) enum Action {
    /// Uses the store as a client or tool does.
    Use(&'static Activity),
    /// Injects a fault, or does a task of the operator.
    Disturb(&'static Activity),
    /// Ends the era with a disaster, which returns the next era's cluster.
    Destroy(&'static Activity<Cluster>),
}

impl Step {
    pub(crate) fn name(&self) -> &'static str {
        match self.action {
            Action::Use(activity) | Action::Disturb(activity) => activity.name,
            Action::Destroy(disaster) => disaster.name,
        }
    }
}

impl Plan {
    /// Returns the whole plan of a seed.
    pub fn new(seed: u64) -> Self {
        let rng = &mut Rng::new(seed).fork();

        let mut steps = Vec::new();
        let eras = if rng.chance(0.3) { 2 } else { 1 };
        // `most` bounds the number of uses, and of faults, in an era. `length` is in milliseconds.
        for (era, most) in [14, 5].into_iter().enumerate().take(eras) {
            // In a short era, the activities overlap more with each other and with the bootstrap.
            let length = most * *rng.pick(&[200, 1000]);
            let uses = choose(USES, rng.range(most / 3..most), rng).into_iter().map(Action::Use);
            let faults =
                choose(DISTURBANCES, rng.below(most), rng).into_iter().map(Action::Disturb);
            let mut actions: Vec<_> =
                uses.chain(faults).map(|it| (rng.millis(0..length), it)).collect();
            actions.sort_by_key(|(at, _)| *at);
            // A disaster ends each era but the last.
            if era + 1 < eras {
                actions.push((Duration::ZERO, Action::Destroy(choose(DISASTERS, 1, rng)[0])));
            }
            for (at, action) in actions {
                steps.push(Step { number: steps.len() + 1, era, at, seed: rng.seed(), action });
            }
        }

        // The extra uses are drawn last, so that adding one does not change a seed's other steps.
        let first_era = steps.partition_point(|it| it.era == 0);
        for activity in EXTRA_USES {
            if rng.below(100) < activity.weight {
                // The activity begins together with a step of the first era, so that the two
                // overlap.
                let at = rng.pick(&steps[..first_era]).at;
                let action = Action::Use(activity);
                steps.push(Step { number: steps.len() + 1, era: 0, at, seed: rng.seed(), action });
            }
        }

        Self { bug: None, trace: None, seed, steps }
    }

    /// Keeps only the steps whose number and activity are `wanted`.
    pub fn retain(&mut self, wanted: impl Fn(usize, &str) -> bool) {
        self.steps.retain(|step| wanted(step.number, step.name()));
    }

    /// Returns how many steps there are.
    pub fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// Returns a line for the cluster, and one for each step.
    pub fn describe(&self) -> String {
        let line = |step: &Step| {
            let time = match step.action {
                Action::Destroy(_) => "afterwards".to_owned(),
                _ => format!("at {:.3} s", step.at.as_secs_f64()),
            };
            format!("step {}: {} {time}\n", step.number, step.name())
        };
        let setup = format!("{}\n", Setup::random(&mut Rng::new(self.seed)));
        [setup].into_iter().chain(self.steps.iter().map(line)).collect()
    }

    /// Returns the command that runs this plan.
    pub fn command(&self) -> String {
        let mut command = format!("jangada sim --whole --seeds {}", self.seed);
        if self.steps.len() < Self::new(self.seed).steps.len() {
            let numbers: Vec<_> = self.steps.iter().map(|it| it.number.to_string()).collect();
            command += " --steps ";
            command += &if numbers.is_empty() { "0".to_owned() } else { numbers.join(",") };
        }
        command.extend(self.bug.map(|bug| format!(" --bug {bug}")));
        command
    }

    /// Returns a plan with fewer steps that violates the same property.
    #[must_use]
    pub fn shrink(&self, violation: &Violation) -> Self {
        self.shrink_while(|plan| {
            plan.run().violation.is_some_and(|it| it.property == violation.property)
        })
    }

    /// Leaves out ever shorter runs of consecutive steps while the plan still `fails`. Stops when
    /// no single step can be removed, or after `MAX_RUNS` runs.
    fn shrink_while(&self, fails: impl Fn(&Self) -> bool) -> Self {
        let mut best = Self { trace: None, ..self.clone() };
        let mut stretch = self.steps.len().div_ceil(2);
        let mut runs = 0..MAX_RUNS;
        while stretch > 0 {
            let before = best.steps.len();
            for (end, _) in (1..=before).rev().step_by(stretch).zip(&mut runs) {
                let mut shorter = best.clone();
                shorter.steps.drain(end.saturating_sub(stretch)..end);
                if fails(&shorter) {
                    best = shorter;
                }
            }
            // Halve the stretch, but repeat the pass over single steps as long as it removes any.
            let has_shrunk = best.steps.len() < before;
            stretch = (stretch / 2).max(usize::from(has_shrunk));
        }
        best
    }
}

/// Draws `count` activities by their weights, from a random non-empty subset of the table. A run
/// with few kinds of activity has more of each, and so reaches states that an even mixture would
/// not.
fn choose<T>(
    table: &'static [Activity<T>],
    count: u64,
    rng: &mut Rng,
) -> Vec<&'static Activity<T>> {
    let kinds: Vec<_> =
        [rng.pick(table)].into_iter().chain(table.iter().filter(|_| rng.chance(0.6))).collect();
    let lots: Vec<_> = kinds.into_iter().flat_map(|it| vec![it; it.weight as usize]).collect();
    (0..count).map(|_| *rng.pick(&lots)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extra_use_is_the_last_step_of_a_few_plans() {
        let plans = (0..200).map(|seed| Plan::new(seed).steps);
        let places = plans.filter_map(|it| it.iter().rev().position(|it| it.name() == "tenant"));
        let places: Vec<_> = places.collect();
        assert!((15..45).contains(&places.len()), "{places:?}");
        assert!(places.iter().all(|from_end| *from_end < EXTRA_USES.len()), "{places:?}");
    }

    #[test]
    fn shrinking_keeps_the_steps_that_matter_and_their_numbers() {
        let has = |plan: &Plan, number| plan.steps.iter().any(|it| it.number == number);
        let shrunk = Plan::new(7).shrink_while(|plan| has(plan, 2) && has(plan, 4));
        assert_eq!(shrunk.command(), "jangada sim --whole --seeds 7 --steps 2,4");
    }
}
