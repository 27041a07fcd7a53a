//! `jangada sim --whole` simulates whole server processes with their clients, once for each seed.
//!
//! A seed generates a *plan*, which is a numbered list of steps. This file runs the plans on
//! several threads, and adds up their statistics. It then *shrinks* the first plan that violated a
//! checked property: it searches for a shorter plan that still fails.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use indicatif::ProgressBar;
use jangada::sim::Batch;
use jangada_lab::internal::run_seeds;
use jangada_museum::Bug;
use jangada_script::internal::pluralize;
use jangada_whole::internal::{self as whole, Plan, Violation, activity_names};
use serde_json::{Value, json};

use crate::cli::{Outcome, failed, invalid, stopwatch};

/// How long one seed may take, in real time.
const SEED_TIMEOUT: Duration = Duration::from_secs(300);
/// The most outcomes that may be buffered while an earlier seed is still running, perhaps because
/// it hangs. At this limit, no further seed is started.
const MAX_BUFFERED_OUTCOMES: usize = 100_000;
/// The exit code that a shell shows for a program that was killed by SIGPIPE.
const BROKEN_PIPE: i32 = 141;

#[derive(Args, Clone)]
#[command(next_help_heading = "Options for whole servers")]
pub(super) struct WholeArguments {
    /// Simulate whole server processes, with HTTP, S3, the real clients and tools, and an operator
    #[arg(long, conflicts_with_all = ["profile", "servers", "minutes", "scenario"])]
    pub(super) whole: bool,
    /// Run only these steps of a seed, as `--print` numbers them; 0 for none
    #[arg(long, requires = "whole", value_name = "N,...", value_delimiter = ',')]
    steps: Vec<usize>,
    /// Run only the steps with these activities
    #[arg(long, requires = "whole", value_name = "NAME,...", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(activity_names()))]
    only: Vec<String>,
    /// Print every call, fault and maintenance task, one seed after the other
    #[arg(long, requires = "whole", conflicts_with_all = ["jobs", "json"])]
    trace: bool,
    /// Do not shrink the first failure
    #[arg(long, requires = "whole")]
    no_shrink: bool,
    /// Enable a known bug from the museum; requires a binary built with `--features museum`
    #[arg(long, requires = "whole", value_name = "NAME")]
    bug: Option<Bug>,
}

/// The combined results of all seeds so far.
#[derive(Default)]
struct Totals {
    seeds: u64,
    violation_count: u64,
    /// The sum of each named counter of the runs.
    counts: BTreeMap<&'static str, u64>,
    virtual_time: Duration,
    /// The wrapping sum of the runs' hashes, by which two batches can be compared.
    digest: u64,
    /// The first [`Batch::MAX_FAILED`] violations, by seed.
    violations: BTreeMap<u64, Violation>,
}

impl WholeArguments {
    /// Generates the plan of a seed, which is its list of steps, and applies the flags to it.
    pub(super) fn plan(&self, seed: u64) -> Plan {
        let mut plan = Plan::new(seed);
        plan.retain(|number, _| self.steps.is_empty() || self.steps.contains(&number));
        plan.retain(|_, name| {
            self.only.is_empty() || self.only.iter().any(|selected| selected == name)
        });
        plan.bug = self.bug.or_else(enabled_bug);
        if self.trace {
            plan.trace = Some(|line| {
                if !super::print_to_reader(&line) {
                    std::process::exit(BROKEN_PIPE);
                }
            });
        } else {
            plan.trace = None;
        }
        plan
    }

    /// Rejects a `--steps` or `--only` that selects steps which the seeds do not have, because such
    /// a run would pass without testing them. Only the first 1,000 seeds are examined.
    pub(super) fn check_selection(&self, seeds: &Range<u64>) -> Result<(), String> {
        let mut sample = seeds.clone().take(1000);
        let last_step = self.steps.iter().max().copied();
        if let Some(last_step) = last_step
            && sample.clone().all(|seed| Plan::new(seed).step_count() < last_step)
        {
            return Err(format!(
                "there is no step {last_step}: to list the steps, use `--print` without `--steps`"
            ));
        }
        if !self.only.is_empty() && sample.all(|seed| self.plan(seed).step_count() == 0) {
            return Err(
                "`--only` leaves no step to run: to list the steps of these seeds, use `--print` \
                 without `--only`"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Runs the seeds of a batch. Prints messages with `say`, and passes the JSON report to `save`.
    /// Exits with 1 if a property was violated.
    pub(super) fn run(
        &self,
        batch: &Batch,
        say: impl Fn(String),
        save: impl FnOnce(Value) -> Result<(), String>,
    ) -> Outcome {
        if self.bug.is_some() && !cfg!(feature = "museum") {
            return Err(invalid("`--bug` needs a binary built with `--features museum`"));
        }

        let (jobs, bar) = if self.trace {
            (1, ProgressBar::hidden())
        } else {
            (batch.jobs, ProgressBar::new(batch.seeds.end - batch.seeds.start))
        };
        let arguments = self.clone();
        let elapsed = stopwatch();
        let mut totals = Totals::default();
        let describe = |plan: &Plan, violation: &Violation| {
            format!("{violation}\nagain: {} --trace\n\n", plan.command())
        };

        // Count the outcomes in the order of their seeds, so that the report does not depend on the
        // timing of the threads. An outcome stays in `buffered` until all earlier seeds are
        // counted. `on_outcome` returns whether more seeds should be started.
        let mut buffered = BTreeMap::new();
        let mut on_outcome = |finished_seed, outcome: whole::Outcome| {
            buffered.insert(finished_seed, outcome);
            bar.inc(1);
            while totals.violation_count == 0 || batch.keep_going {
                let seed = batch.seeds.start + totals.seeds;
                let Some(outcome) = buffered.remove(&seed) else {
                    return buffered.len() < MAX_BUFFERED_OUTCOMES;
                };
                if let Some(violation) = &outcome.violation {
                    let text = format!("seed {seed}: {}", describe(&self.plan(seed), violation));
                    bar.suspend(|| say(text));
                }
                totals.add(seed, outcome);
            }
            false
        };

        // Run the seeds. A run in an endless loop cannot be stopped, so `run_seeds` abandons it
        // after the timeout, and returns its seed. Each such seed counts as a violation.
        let run = move |seed| Ok(arguments.plan(seed).run());
        let hung_seeds =
            run_seeds(batch.seeds.clone(), jobs, SEED_TIMEOUT, run, &mut on_outcome)
                .map_err(|error| failed(format!("jangada: the simulation was aborted: {error}")))?;
        for &seed in &hung_seeds {
            let violation =
                Violation::new("termination", "the run loops without letting time pass");
            on_outcome(seed, whole::Outcome { violation: Some(violation), ..Default::default() });
        }
        let wall_time = elapsed();
        bar.finish_and_clear();

        // Shrink the plan of the first failed seed. Skip a seed that hung, because shrinking would
        // run it again.
        let mut report = totals.as_json(wall_time);
        let should_shrink = !self.no_shrink && !self.trace;
        if should_shrink
            && let Some((seed, violation)) = totals.violations.first_key_value()
            && !hung_seeds.contains(seed)
        {
            let shrunk = self.plan(*seed).shrink(violation);
            // Run the shrunk plan once more, because its violation may differ in the details.
            let ending = describe(&shrunk, shrunk.run().violation.as_ref().unwrap_or(violation));
            say(format!("seed {seed}, shrunk:\n{}{ending}", shrunk.describe()));
            report["shrunk"] = json!({ "steps": shrunk.step_count(), "command": shrunk.command() });
        }

        say(totals.summary(wall_time, jobs));
        save(report).map_err(failed)?;
        Ok(if totals.violation_count == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Returns the known bug that the environment variable `JANGADA_BUG` has switched on, if any.
pub(super) fn enabled_bug() -> Option<Bug> {
    Bug::ALL.iter().copied().find(|bug| jangada_museum::enabled(*bug))
}

impl Totals {
    fn add(&mut self, seed: u64, outcome: whole::Outcome) {
        self.seeds += 1;
        self.virtual_time += outcome.virtual_time;
        // A sum does not depend on the order in which the threads finish.
        self.digest = self.digest.wrapping_add(outcome.digest);
        for (name, count) in outcome.counts {
            *self.counts.entry(name).or_default() += count;
        }
        if let Some(violation) = outcome.violation {
            self.violation_count += 1;
            if self.violations.len() < Batch::MAX_FAILED {
                self.violations.insert(seed, violation);
            }
        }
    }

    /// Formats the final output: the counters in two columns, the speed, and the number of
    /// violations.
    fn summary(&self, wall_time: Duration, jobs: usize) -> String {
        let counts: Vec<_> =
            self.counts.iter().map(|(name, count)| format!("{count:>9} {name:<30}")).collect();
        let rows: String =
            counts.chunks(2).map(|pair| pair.concat().trim_end().to_owned() + "\n").collect();
        let virtual_seconds = self.virtual_time.as_secs_f64();
        let wall_seconds = wall_time.as_secs_f64();
        format!(
            "{rows}{} in {wall_seconds:.1} s on {}: {virtual_seconds:.0} virtual s, \
             {:.0} a second; digest {:016x}\n{}\n",
            pluralize(self.seeds as usize, "seed"),
            pluralize(jobs, "thread"),
            virtual_seconds / wall_seconds.max(1e-9),
            self.digest,
            super::verdict(self.violation_count),
        )
    }

    /// Builds the report for `--json`. The caller fills in `shrunk` if it shrinks a plan.
    fn as_json(&self, wall_time: Duration) -> Value {
        let violations = self.violations.iter().map(|(seed, violation)| {
            json!({ "seed": seed, "property": violation.property, "text": violation.text })
        });
        json!({
            "seeds": self.seeds,
            "virtual_seconds": self.virtual_time.as_secs_f64(),
            "wall_seconds": wall_time.as_secs_f64(),
            "counts": self.counts,
            "digest": format!("{:016x}", self.digest),
            "violations": violations.collect::<Vec<_>>(),
            "shrunk": null,
        })
    }
}
