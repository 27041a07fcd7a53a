//! The simulation generates a *world* from each seed: a scenario with random clients and faults. A
//! [`Batch`] runs the worlds of a range of seeds on several threads, and adds up their results in a
//! [`Report`].

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::parallel::run_seeds;
use super::run::run_counting_calls;
use super::tally::CallCounts;
use super::{Fault, Outcome, Tally, Violation, World, WorldOptions, tally};

/// The base timeout of a world, in real time. Longer worlds get more.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The worlds to run.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The seeds of the worlds.
    pub seeds: Range<u64>,
    /// The options that all worlds share.
    pub options: WorldOptions,
    /// How many worlds run at a time, each on a thread of its own.
    pub jobs: usize,
    /// Whether to continue after a violation.
    pub keep_going: bool,
}

/// The results of a batch.
#[derive(Clone, Debug)]
pub struct Report {
    /// The counts of faults, elections and other events, summed over all worlds.
    pub tally: Tally,
    /// The first [`Batch::MAX_FAILED`] worlds in which a violation was found, sorted by seed.
    pub failed: Vec<FailedWorld>,
    /// How many worlds had a violation.
    pub violations: u64,
    /// The sorted seeds of the first [`Batch::MAX_FAILED`] worlds whose linearizability could not
    /// be decided.
    pub undecided: Vec<u64>,
    /// How often locks were taken, renewed or lost, their holders stalled or died, and so on.
    pub locks: BTreeMap<&'static str, u64>,
    /// How often each kind of command or query was run, in the worlds that test the file store's
    /// whole interface.
    pub commands: BTreeMap<&'static str, u64>,
    /// How many of the calls in `commands` were not refused, for each kind.
    pub commands_done: BTreeMap<&'static str, u64>,
    /// For each block of 1000 seeds, by `seed / 1000`: how many worlds were run, and how often each
    /// fault occurred.
    thousands: BTreeMap<u64, (u64, BTreeMap<&'static str, u64>)>,
}

/// A world with a violation.
#[derive(Clone, PartialEq, Debug)]
pub struct FailedWorld {
    /// The world.
    pub world: World,
    /// What was violated in it.
    pub violation: Violation,
}

impl Report {
    fn new() -> Self {
        Self {
            tally: Tally::new(),
            failed: Vec::new(),
            violations: 0,
            undecided: Vec::new(),
            locks: BTreeMap::new(),
            commands: BTreeMap::new(),
            commands_done: BTreeMap::new(),
            thousands: BTreeMap::new(),
        }
    }

    /// Adds the result of one world. `regenerate_world` is called only if the world has failed, and
    /// is to be kept in `failed`.
    fn add(
        &mut self,
        seed: u64,
        outcome: Outcome,
        calls: &CallCounts,
        regenerate_world: impl FnOnce() -> World,
    ) {
        tally::add(&mut self.locks, &calls.locks);
        tally::add(&mut self.commands, &calls.commands);
        tally::add(&mut self.commands_done, &calls.commands_done);
        self.tally.add(&outcome.tally);

        let (worlds_in_block, faults_in_block) = self.thousands.entry(seed / 1000).or_default();
        *worlds_in_block += 1;
        tally::add(faults_in_block, &outcome.tally.faults);

        if outcome.tally.undecided > 0 && self.undecided.len() < Batch::MAX_FAILED {
            self.undecided.push(seed);
        }
        if let Some(violation) = outcome.violation {
            self.violations += 1;
            if self.failed.len() < Batch::MAX_FAILED {
                self.failed.push(FailedWorld { world: regenerate_world(), violation });
            }
        }
    }

    /// Checks that the simulation really injects its faults. `options.profile` selects some kinds
    /// of fault, and each of them should occur in every block of 1000 seeds. Returns each fault
    /// that was missing from a block, paired with the first seed of that block.
    ///
    /// Blocks that were not run completely are skipped, as are faults that need more servers than
    /// `options` allows.
    pub fn missing(&self, options: &WorldOptions) -> Vec<(u64, Fault)> {
        let mut expected_faults = options.profile.faults();
        if let Some(servers) = options.servers {
            expected_faults.retain(|fault| fault.min_servers() <= servers);
        }

        let mut missing = Vec::new();
        for (block, (worlds_run, fault_counts)) in &self.thousands {
            if *worlds_run != 1000 {
                continue;
            }
            for fault in &expected_faults {
                if fault_counts.get(fault.name()).is_none_or(|count| *count == 0) {
                    missing.push((block * 1000, *fault));
                }
            }
        }
        missing
    }
}

/// A function that runs one world.
type RunWorld = dyn Fn(&World) -> io::Result<(Outcome, CallCounts)> + Send + Sync;

impl Batch {
    /// The maximum length of a report's `failed` list, and of its `undecided` list.
    pub const MAX_FAILED: usize = 100;

    /// Runs every seed. Stops at the first violation unless `keep_going` is set. `progress` is
    /// called with the report after each world.
    ///
    /// A world that loops without letting virtual time pass cannot be stopped. It counts as a
    /// violation of `termination` once all other worlds are done and it has taken hundreds of times
    /// as long as a world should. Its thread is left behind.
    ///
    /// # Errors
    /// If a runtime or a thread cannot be created.
    pub fn run(&self, mut progress: impl FnMut(&Report)) -> io::Result<Report> {
        let expand = Arc::new(World::expand);
        let run = Arc::new(run_counting_calls);
        self.run_with(expand, run, self.timeout(), &mut progress)
    }

    /// Returns how long a world may take, in real time.
    pub(super) fn timeout(&self) -> Duration {
        TIMEOUT + 4 * self.options.fault_duration.unwrap_or(World::FAULT_DURATION)
    }

    /// Runs the batch. `expand` generates the world of a seed, and `run` runs it. They are trait
    /// objects, so that this method is not compiled again for each type of state machine.
    pub(super) fn run_with(
        &self,
        expand: Arc<dyn Fn(u64, WorldOptions) -> World + Send + Sync>,
        run: Arc<RunWorld>,
        timeout: Duration,
        progress: &mut dyn FnMut(&Report),
    ) -> io::Result<Report> {
        let options = self.options;
        let mut report = Report::new();

        // The worker threads generate and run the worlds. This thread adds up the results, and
        // generates a world again if the report has to keep it.
        let regenerate = expand.clone();
        let run_seed = move |seed| run(&expand(seed, options));
        // The closure returns whether to continue with further seeds.
        let on_result = |seed, (outcome, calls)| {
            report.add(seed, outcome, &calls, || regenerate(seed, options));
            progress(&report);
            report.violations == 0 || self.keep_going
        };
        let endless_seeds = run_seeds(self.seeds.clone(), self.jobs, timeout, run_seed, on_result)?;

        // Count each world that did not end within the timeout as a violation.
        for seed in endless_seeds {
            let tally = Tally { seeds: 1, ..Tally::default() };
            let outcome = Outcome { tally, violation: Some(Violation::endless(timeout)) };
            report.add(seed, outcome, &CallCounts::default(), || regenerate(seed, options));
        }

        report.failed.sort_by_key(|failed| failed.world.seed);
        report.undecided.sort_unstable();
        Ok(report)
    }
}
