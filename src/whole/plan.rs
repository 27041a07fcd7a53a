//! A [`Plan`] is the list of steps that the simulation generates from a seed. Each step starts one
//! activity at a given time. An *activity* is a workload (a *use*), or a fault or operator's task
//! (a *disturbance*). Each step belongs to an *era*, the life of one cluster. A plan has one era,
//! or two with a disaster between them.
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
    /// The step's position in the seed's whole plan, from 1. Leaving out steps does not change it.
    pub(crate) number: usize,
    /// The era that the step belongs to, from 0.
    pub(crate) era: usize,
    /// When the step begins, counted from the beginning of its era. For a disaster, it is counted
    /// from the end of the era.
    pub(crate) at: Duration,
    /// The seed of the step's own random stream.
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
        // An era has fewer than `limit` uses, and fewer than `limit` disturbances. The limit is 14
        // for the first era, and 5 for the second.
        for (era, limit) in [14, 5].into_iter().enumerate().take(eras) {
            // In a short era, the activities overlap more with each other and with the bootstrap.
            let length_ms = limit * *rng.pick(&[200, 1000]);
            let uses = choose(USES, rng.range(limit / 3..limit), rng).into_iter().map(Action::Use);
            let faults =
                choose(DISTURBANCES, rng.below(limit), rng).into_iter().map(Action::Disturb);

            // Give each action a random start time within the era.
            let mut actions: Vec<_> =
                uses.chain(faults).map(|action| (rng.millis(0..length_ms), action)).collect();
            actions.sort_by_key(|(at, _)| *at);

            // A disaster ends each era but the last.
            if era + 1 < eras {
                actions.push((Duration::ZERO, Action::Destroy(choose(DISASTERS, 1, rng)[0])));
            }
            for (at, action) in actions {
                steps.push(Step { number: steps.len() + 1, era, at, seed: rng.seed(), action });
            }
        }

        // The extra uses are drawn last, so that a new row in `EXTRA_USES` does not change a seed's
        // other steps. In that table, the weight is the percentage of plans that get the activity.
        let first_era_end = steps.partition_point(|step| step.era == 0);
        for activity in EXTRA_USES {
            if rng.below(100) < activity.weight {
                // The activity begins together with a step of the first era, so that the two
                // overlap.
                let at = rng.pick(&steps[..first_era_end]).at;
                let action = Action::Use(activity);
                steps.push(Step { number: steps.len() + 1, era: 0, at, seed: rng.seed(), action });
            }
        }

        Self { bug: None, trace: None, seed, steps }
    }

    /// Keeps only the steps for which `wanted` returns true, given the step's number and the name
    /// of its activity.
    pub fn retain(&mut self, wanted: impl Fn(usize, &str) -> bool) {
        self.steps.retain(|step| wanted(step.number, step.name()));
    }

    /// Returns how many steps there are.
    pub fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// Describes the plan, in one line for the cluster's setup and one line for each step.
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
            // Step numbers begin at 1, so `0` selects no step.
            command += &if numbers.is_empty() { "0".to_owned() } else { numbers.join(",") };
        }
        if let Some(bug) = self.bug {
            command += &format!(" --bug {bug}");
        }
        command
    }

    /// Returns a plan with fewer steps that violates the same property.
    #[must_use]
    pub fn shrink(&self, violation: &Violation) -> Self {
        self.shrink_while(|plan| {
            plan.run().violation.is_some_and(|it| it.property == violation.property)
        })
    }

    /// Removes as many steps as possible, so that the plan still `fails`.
    ///
    /// Each pass goes through the plan from its end, and tries to remove one group of consecutive
    /// steps after the other. The groups begin as half of the plan, and halve with each pass.
    /// Shrinking stops when no single step can be removed, or after `MAX_RUNS` calls of `fails`.
    fn shrink_while(&self, fails: impl Fn(&Self) -> bool) -> Self {
        let mut best = Self { trace: None, ..self.clone() };
        let mut group_size = self.steps.len().div_ceil(2);
        let mut runs_left = MAX_RUNS;
        while group_size > 0 {
            let length_before = best.steps.len();
            for end in (1..=length_before).rev().step_by(group_size) {
                if runs_left == 0 {
                    return best;
                }
                runs_left -= 1;

                let mut shorter = best.clone();
                shorter.steps.drain(end.saturating_sub(group_size)..end);
                if fails(&shorter) {
                    best = shorter;
                }
            }

            // Halve the groups, but repeat the pass over single steps as long as it removes any.
            let has_shrunk = best.steps.len() < length_before;
            if group_size > 1 || !has_shrunk {
                group_size /= 2;
            }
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
    // Always include one random row, so that the subset is not empty.
    let subset: Vec<_> =
        [rng.pick(table)].into_iter().chain(table.iter().filter(|_| rng.chance(0.6))).collect();
    // Repeat each activity as often as its weight says, so that a uniform pick honours the weights.
    let weighted: Vec<_> =
        subset.into_iter().flat_map(|activity| vec![activity; activity.weight as usize]).collect();
    (0..count).map(|_| *rng.pick(&weighted)).collect()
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
