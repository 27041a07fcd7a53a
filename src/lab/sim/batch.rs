//! Runs many worlds, several at a time.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use super::run::run_counting_locks;
use super::{Fault, Tally, Violation, World, WorldOptions, tally};

/// The worlds to run.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Which seeds.
    pub seeds: Range<u64>,
    /// The options that they share.
    pub options: WorldOptions,
    /// How many run at a time, each on a thread of its own.
    pub jobs: usize,
    /// Whether to continue after a violation.
    pub keep_going: bool,
}

/// The results of a batch.
#[derive(Clone, Debug)]
pub struct Report {
    /// What happened, in all worlds together.
    pub tally: Tally,
    /// The worlds with a violation, by seed: the first [`Batch::MAX_FAILED`] that were found.
    pub failed: Vec<FailedWorld>,
    /// How many worlds had a violation.
    pub violations: u64,
    /// The worlds whose linearizability could not be decided, by seed: the first
    /// [`Batch::MAX_FAILED`] that were found.
    pub undecided: Vec<u64>,
    /// How often locks were taken, renewed or lost, their holders stalled or died, and so on.
    pub locks: BTreeMap<&'static str, u64>,
    /// How many worlds of each thousand seeds were run, and the faults in them.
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
    /// Returns the faults that never happened in a thousand seeds, with the first seed of the
    /// thousand. Only complete thousands count, and only faults that are possible with this many
    /// servers.
    pub fn missing(&self, options: &WorldOptions) -> Vec<(u64, Fault)> {
        let mut demanded = options.profile.faults();
        if let Some(servers) = options.servers {
            demanded.retain(|fault| fault.min_servers() <= servers);
        }
        let mut missing = Vec::new();
        for (thousand, (seeds, faults)) in &self.thousands {
            let never = |fault: &&Fault| faults.get(fault.name()).is_none_or(|it| *it == 0);
            if *seeds == 1000 {
                let never = demanded.iter().filter(never);
                missing.extend(never.map(|fault| (thousand * 1000, *fault)));
            }
        }
        missing
    }
}

impl Batch {
    /// The most failed worlds in a report, and the most undecided ones.
    pub const MAX_FAILED: usize = 100;

    /// Runs every seed, or up to the first violation. `progress` is called with the report after
    /// each world.
    ///
    /// # Errors
    /// If a runtime or a thread cannot be created.
    pub fn run(&self, mut progress: impl FnMut(&Report)) -> io::Result<Report> {
        let next = AtomicU64::new(self.seeds.start);
        let mut report = Report {
            tally: Tally::new(),
            failed: Vec::new(),
            violations: 0,
            undecided: Vec::new(),
            locks: BTreeMap::new(),
            thousands: BTreeMap::new(),
        };
        std::thread::scope(|scope| {
            // At most one result per thread is queued, so that a slow receiver holds the threads
            // up.
            let (sender, results) = mpsc::sync_channel(self.jobs);
            for _ in 0..self.jobs {
                let (sender, next) = (sender.clone(), &next);
                let work = move || {
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= self.seeds.end {
                            return;
                        }
                        let world = World::expand(seed, self.options);
                        let outcome = run_counting_locks(&world);
                        if sender.send((world, outcome)).is_err() {
                            return;
                        }
                    }
                };
                std::thread::Builder::new().name("world".to_owned()).spawn_scoped(scope, work)?;
            }
            drop(sender);
            for (world, outcome) in results {
                let (outcome, locks) = outcome?;
                tally::add(&mut report.locks, &locks);
                report.tally.add(&outcome.tally);
                let (seeds, faults) = report.thousands.entry(world.seed / 1000).or_default();
                *seeds += 1;
                for (fault, count) in outcome.tally.faults {
                    *faults.entry(fault).or_default() += count;
                }
                if outcome.tally.undecided > 0 && report.undecided.len() < Self::MAX_FAILED {
                    report.undecided.push(world.seed);
                }
                if let Some(violation) = outcome.violation {
                    report.violations += 1;
                    if report.failed.len() < Self::MAX_FAILED {
                        report.failed.push(FailedWorld { world, violation });
                    }
                    if !self.keep_going {
                        next.store(self.seeds.end, Ordering::Relaxed);
                    }
                }
                progress(&report);
            }
            report.failed.sort_by_key(|failed| failed.world.seed);
            report.undecided.sort_unstable();
            Ok(report)
        })
    }
}
