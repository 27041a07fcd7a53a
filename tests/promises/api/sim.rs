//! `jangada::sim` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::io;
use std::ops::Range;
use std::time::Duration;

use jangada::script;
use jangada::sim::{
    Batch, FailedWorld, Fault, Outcome, PassesWithoutBug, Profile, Report, Shrunk, Tally,
    Violation, World, WorldOptions, run, run_scenario, shrink,
};
use serde::Serialize;

use super::{Auto, Value};

constants! {
    Batch::MAX_FAILED: usize;
    Fault::ALL: &[Fault];
    Profile::ALL: &'static [Profile];
    World::FAULT_DURATION: Duration;
}

aliases! {
    PassesWithoutBug<'static> = &'static mut dyn FnMut(&script::Scenario) -> io::Result<bool>;
}

structs! {
    Batch { seeds: Range<u64>, options: WorldOptions, jobs: usize, keep_going: bool };
    FailedWorld { world: World, violation: Violation };
    Outcome { tally: Tally, violation: Option<Violation> };
    Shrunk { scenario: script::Scenario, violation: Violation, orders: usize, runs: u64 };
    Tally {
        seeds: u64, virtual_time: Duration, faults: BTreeMap<&'static str, u64>,
        messages: BTreeMap<&'static str, u64>, elections: u64, writes: u64, reads: u64,
        unknown: u64, unchecked: u64, undecided: u64, received: BTreeMap<String, u64>, digest: u64,
    };
    Violation { property: String, text: String, at: Duration };
    WorldOptions { profile: Profile, servers: Option<u64>, fault_duration: Option<Duration> };
}

fields! {
    Report { tally: Tally, failed: Vec<FailedWorld>, violations: u64, undecided: Vec<u64> };
    World { seed: u64, options: WorldOptions, scenario: script::Scenario };
}

enums! {
    Profile { Calm, Network, Process, Disk, Clock, Operator, Everything }
}

variants! {
    Fault {
        Delay, Jitter, SlowLink, LateAnswers, Loss, Duplicate, Reorder, OneWayCut, PartialCut,
        Partition, Chain, Constrained, QuorumLoss, Speed, Crash, CrashAll, Stop, Pause, Campaign,
        OldLeader, Outlived, SlowApply, StalledApply, Retime, SlowDisk, StalledDisk, FullDisk,
        FailedSync, TornWrite, BitFlip, LostWrite, MisdirectedWrite, LostDisk, Rejoin, ClockRate,
        ClockJump, Snapshot, BrokenSnapshot, Add, AddLearner, Remove, Members, RivalMembers,
        Priority, Transfer, BrokenTransfer,
    }
}

implements! {
    for Batch { Auto + Clone + Debug }
    for FailedWorld { Auto + Clone + Debug + PartialEq }
    for Fault { Value + Copy + Display + Ord }
    for Outcome { Value }
    for Profile { Value + Copy + Default + Display }
    for Report { Auto + Clone + Debug }
    for Shrunk { Auto + Clone + Debug + PartialEq }
    for Tally { Value + Default + Serialize }
    for Violation { Value + Display + Serialize }
    for World { Auto + Clone + Debug + Display + PartialEq }
    for WorldOptions { Value + Copy + Default }
}

functions! {
    fn run(world: &World) -> io::Result<Outcome>;
    fn run_scenario(scenario: &script::Scenario) -> io::Result<Outcome>;
    fn shrink(world: &World, violation: &Violation, limit: u64,
        passes_without_bug: Option<PassesWithoutBug<'_>>) -> io::Result<Shrunk>;
}

functions! { Batch:
    fn run(it: &Batch, progress: impl FnMut(&Report)) -> io::Result<Report>;
}

functions! { Fault:
    fn name(it: Fault) -> &'static str;
    fn profile(it: Fault) -> Profile;
}

functions! { Profile:
    fn name(it: Profile) -> &'static str;
    fn faults(it: Profile) -> Vec<Fault>;
}

functions! { Report:
    fn missing(it: &Report, options: &WorldOptions) -> Vec<(u64, Fault)>;
}

functions! { Tally:
    fn new() -> Tally;
    fn add(it: &mut Tally, other: &Tally);
    fn coverage(it: &Tally) -> (usize, usize);
}

functions! { World:
    fn expand(seed: u64, options: WorldOptions) -> World;
}
