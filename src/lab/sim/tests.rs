//! These tests check that seeds expand to valid worlds, that every fault occurs, and that failed
//! worlds are shrunk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::Order;
use jangada_files::FeatureLevel;
use jangada_invariants::Undecided;
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{ClusterState, Setting, Statement, Wait};

use super::faults::{FaultInjector, ScenarioBuilder};
use super::random::SimRng;
use super::*;
use crate::run::Failure;

fn world(seed: u64, profile: Profile) -> World {
    let fault_duration = Some(Duration::from_secs(3));
    World::expand(seed, WorldOptions { profile, fault_duration, ..WorldOptions::default() })
}

#[test]
fn a_world_is_a_scenario_that_reads_back_to_the_same() {
    for seed in 0..50 {
        let world = world(seed, Profile::Everything);
        let text = world.scenario.to_string();
        let read = Scenario::parse(text.as_bytes()).unwrap_or_else(|e| panic!("{e}\n{text}"));
        assert_eq!(read, world.scenario);
        assert_eq!(world, self::world(seed, Profile::Everything));
    }
}

#[test]
fn every_fault_has_a_profile_and_a_name_of_its_own() {
    let names: BTreeSet<_> = Fault::ALL.iter().map(|fault| fault.name()).collect();
    assert_eq!(names.len(), Fault::ALL.len());
    assert!(Profile::Calm.faults().is_empty());
    assert_eq!(Profile::Everything.faults(), Fault::ALL);
}

#[test]
fn a_fault_begins_in_every_cluster_that_it_can_happen_to_and_in_no_other() {
    for servers in 1..=3 {
        let options = WorldOptions { servers: Some(servers), ..WorldOptions::default() };
        let worlds = (0..300).map(|seed| World::expand(seed, options));
        let begun: BTreeSet<_> =
            worlds.flat_map(|world| world.faults_by_step.into_values()).collect();
        let can = |fault: &Fault| fault.min_servers() <= servers;
        assert_eq!(begun, Fault::ALL.iter().copied().filter(can).collect(), "{servers} servers");
    }
}

/// Otherwise no crash would interrupt anything in worlds without slow links and disks.
#[test]
fn messages_and_syncs_take_time_in_some_worlds() {
    let takes_time = |seed: &u64| {
        let text = world(*seed, Profile::Calm).scenario.to_string();
        text.contains("try speed all ") && text.contains("try disk all ")
    };
    let count = (0..20).filter(takes_time).count();
    assert!((1..20).contains(&count), "{count}");
}

#[test]
fn disk_faults_are_softer_in_some_worlds() {
    let worlds = (0..200).map(|seed| world(seed, Profile::Disk).scenario.to_string());
    let worlds: String = worlds.collect();
    for fault in ["disk-full", "disk-low", "disk-flip", "disk-rot"] {
        assert!(worlds.contains(fault), "{fault}");
    }
}

/// Only a write in flight can be torn.
#[test]
fn crash_tears_what_was_written_during_a_slow_sync() {
    for seed in 0..20 {
        let rng = &mut SimRng::new(seed);
        let script = ScenarioBuilder::default();
        let mut injector = FaultInjector::new(3, &[Fault::TornWrite], rng, script);
        injector.inject(Fault::TornWrite, Duration::ZERO);
        let (statements, _) = injector.script.finish(Duration::from_secs(9));
        let [
            Statement::Try(Order::DiskLatency { latency, .. }),
            Statement::Try(Order::DiskFault { .. }),
            Statement::Wait(Wait::Time(time)),
            Statement::Try(Order::Crash(_)),
            ..,
        ] = &statements[..]
        else {
            panic!("{statements:?}")
        };
        assert!((*latency..=2 * *latency).contains(time), "{statements:?}");
    }
}

#[test]
fn same_seed_gives_same_run() {
    let mut digests = BTreeSet::new();
    for seed in 0..4 {
        let world = world(seed, Profile::Everything);
        let first = run(&world).unwrap();
        assert_eq!(first, run(&world).unwrap());
        assert_eq!(first.violation, None, "{world}");
        assert!(first.tally.writes > 0, "{first:?}");
        digests.insert(first.tally.digest);
    }
    assert_eq!(digests.len(), 4);
}

/// Otherwise the properties of locks would hold because nothing puts them to the test.
#[test]
fn contenders_do_all_that_can_go_wrong() {
    let text = "servers 3\nclients 6 for 20s every 100ms locking 1s\nwait 10s\npause all\n\
                wait 2s\nresume all\nwait jobs\nexpect linearizable";
    let mut world = world(3, Profile::Calm);
    world.scenario = Scenario::parse(text.as_bytes()).unwrap();
    let (outcome, calls) = super::run::run_counting_calls(&world).unwrap();
    assert_eq!((outcome.violation, outcome.tally.unchecked), (None, 0));
    let expected = "busy, fenced off, fenced write, guard gave up, holder died, holder stalled, \
                    outcome unknown, released, renewed, renewed too late, taken, taken after waiting";
    assert_eq!(Vec::from_iter(calls.locks.into_keys()).join(", "), expected);
}

#[test]
fn every_fourth_world_has_locks_and_some_begin_without() {
    let text = |seed| world(seed, Profile::Calm).scenario.to_string();
    let with = |part| Vec::from_iter((0..40).filter(|seed| text(*seed).contains(part)));
    assert_eq!(with(" locking "), Vec::from_iter((3..40).step_by(4)));
    let old = world(with("\nlevel 1\n")[0], Profile::Calm);
    let machine = (old.scenario.sandbox().machine)();
    assert_eq!(machine.file_store().unwrap().level(), FeatureLevel::FIRST);
    assert_eq!(run(&old).unwrap().violation, None);
}

/// Otherwise the model would agree with the store because everything is refused, or never tried.
#[test]
fn every_kind_of_command_and_query_succeeds() {
    let text = "servers 3\nsnapshots every 150 keep 0\nlevel 1\n\
                clients 4 for 9s every 10ms using all\nwait 1s\nlevel 4\nwait 4s\n\
                crash 1\nwait 1s\nrecover 1\nwait jobs\n";
    // Only a new leader looks for abandoned uploads at once.
    let days = "clock-jump all +24h\n".repeat(8);
    let end = "crash all\nrecover all\nexpect progress within 5s\nwait 1s\nexpect linearizable";
    let mut world = world(9, Profile::Calm);
    world.scenario = Scenario::parse([text, &days, end].concat().as_bytes()).unwrap();
    let (outcome, calls) = super::run::run_counting_calls(&world).unwrap();
    assert_eq!(outcome.violation, None);
    let done = calls.commands_done.iter().filter(|(_, count)| **count > 0);
    let expected = "abort multipart, access keys, append, append staged, attributes at, \
        batch, begin multipart, bucket, buckets, complete multipart, configure bucket, copy, \
        copy object, copy part, create, delete, delete bucket, delete each, discard, \
        expire by rules, expire multiparts, folder size, get, if granted, if public, if revision, \
        if version, in bucket, layout, list, list multiparts, list parts, move, new key, put, \
        put access key, put part, range, range at, range of a revision, rename, rename folder, \
        repeated key, revoke access key, set acl, set attributes, set limits, set tags, stage, \
        stage part, stat, stat at, usage, watch, when absent, when bucket, when etag, \
        when exists, when granted, when size, when time, when version";
    assert_eq!(Vec::from_iter(done.map(|(kind, _)| *kind)).join(", "), expected);
    assert_eq!(calls.commands.len(), expected.split(", ").count());
}

/// The model fails a world in which a command is applied although its client was told "not done".
#[test]
fn large_commands_are_refused_before_the_disks_are_full() {
    let options = WorldOptions { profile: Profile::Disk, ..WorldOptions::default() };
    let worlds = (9..2400).step_by(12).map(|seed| World::expand(seed, options));
    let mut worlds = worlds.filter(|world| world.scenario.to_string().contains("disk-low"));
    let has_refusals = |world: World| {
        let (outcome, calls) = super::run::run_counting_calls(&world).unwrap();
        assert_eq!(outcome.violation, None, "{world}");
        calls.without_space > 0
    };
    assert!(worlds.any(has_refusals));
}

#[test]
fn every_twelfth_world_uses_all_commands_and_some_begin_without() {
    let text = |seed| world(seed, Profile::Calm).scenario.to_string();
    let with = |part| Vec::from_iter((0..240).filter(|seed| text(*seed).contains(part)));
    assert_eq!(with(" using all"), Vec::from_iter((9..240).step_by(12)));
    let old = world(with(" level 6\n")[0], Profile::Calm);
    let machine = (old.scenario.sandbox().machine)();
    assert!(machine.file_store().unwrap().level() < FeatureLevel::BUCKET_SETTINGS);
    assert_eq!(run(&old).unwrap(), run(&old).unwrap());
    assert_eq!(run(&old).unwrap().violation, None);
}

#[test]
fn parallel_runs_equal_sequential_runs() {
    let fault_duration = Some(Duration::from_secs(1));
    let options =
        WorldOptions { profile: Profile::Network, fault_duration, ..WorldOptions::default() };
    let mut alone = Tally::new();
    for seed in 5..9 {
        alone.add(&run(&World::expand(seed, options)).unwrap().tally);
    }
    let batch = Batch { seeds: 5..9, options, jobs: 2, keep_going: false };
    let mut seen = 0;
    let report = batch.run(|report| seen = report.tally.seeds).unwrap();
    assert_eq!((report.tally, report.violations, seen), (alone, 0, 4));
}

#[test]
fn a_world_that_never_ends_is_reported_and_not_run_again() {
    let batch = Batch { seeds: 6..7, options: WorldOptions::default(), jobs: 1, keep_going: false };
    let hang = |_: &World| loop {
        std::thread::park();
    };
    let expand = Arc::new(World::expand);
    let hang = Arc::new(hang);
    let report = batch.run_with(expand, hang, Duration::from_millis(10), &mut |_| {}).unwrap();
    let [FailedWorld { world, violation }] = &report.failed[..] else { panic!("{report:?}") };
    assert_eq!((world.seed, violation.property.as_str(), report.violations), (6, "termination", 1));
    assert_eq!(shrink(world, violation, 100, None).unwrap().runs, 0);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn shrinks_failing_scenario_to_its_cause() {
    let mut world = world(1, Profile::Everything);
    let statements = [
        "clients 3 for 2s every 50ms",
        "wait 500ms",
        "try cut all -> 2",
        "wait 1s",
        "try crash 1,2,3",
        "wait 300ms",
        "try heal",
        "wait 2s",
    ];
    let statement =
        |text: &&str| jangada_script::internal::parse(text, &Default::default()).unwrap().unwrap();
    let mut statements: Vec<Statement> = statements.iter().map(statement).collect();
    let within = Duration::from_secs(1);
    statements.push(Statement::Expect(ClusterState::Leader(None).within(within)));
    world.closing = 1;
    world.scenario = Scenario::new(&[Setting::Servers(5), Setting::Seed(1)], &statements);
    let violation = run_scenario(&world.scenario).unwrap().violation.unwrap();
    assert_eq!(violation.property, "liveness");
    let shrunk = shrink(&world, &violation, 300, None).unwrap();
    assert!(shrunk.orders <= 2, "{}", shrunk.scenario);
    let again = run_scenario(&shrunk.scenario).unwrap();
    assert_eq!(again.violation, Some(shrunk.violation));
    for limit in [0, 7] {
        let shrunk = shrink(&world, &violation, limit, None).unwrap();
        assert!(shrunk.runs <= limit, "{} of {limit} runs", shrunk.runs);
    }
}

/// Without the repairs at the end, the files of any cluster may differ.
#[test]
fn shrinking_keeps_the_end_if_files_differ() {
    let text = "servers 3\nclients 3 for 2s every 50ms\nwait 500ms\ntry apply 3 stall\nwait 2s\n\
                heal\nexpect files equal within 100ms";
    let mut world = world(1, Profile::Everything);
    world.scenario = Scenario::parse(text.as_bytes()).unwrap();
    world.closing = 2;
    let violation = run_scenario(&world.scenario).unwrap().violation.unwrap();
    assert_eq!(violation.property, "equal_files");
    let shrunk = shrink(&world, &violation, 60, None).unwrap().scenario.to_string();
    assert!(shrunk.contains("heal"), "{shrunk}");
}

/// A leader that cannot read the snapshot which a follower needs must fail, as with a corrupted
/// log. Otherwise it would offer for ever what it cannot send (TRAPS 73).
#[test]
fn a_leader_with_a_corrupted_snapshot_does_not_keep_others_waiting() {
    for seed in 0..40 {
        let text = format!(
            "servers 3\nseed {seed}\ndisks simulated\nsnapshots every 1000 keep 0\n\
             expect leader within 5s\nclients 4 for 500ms every 5ms\nwait 100ms\n\
             crash 3\nwait leader within 5s\nwait jobs\nsnapshot all\nwait 100ms\n\
             try disk-flip leader\nrecover 3\nexpect caught-up 3 within 5s"
        );
        let scenario = Scenario::parse(text.as_bytes()).unwrap();
        assert_eq!(run_scenario(&scenario).unwrap().violation, None, "{text}");
    }
}

#[test]
fn a_history_that_is_not_decided_is_no_violation() {
    let at = |cause| Failure::AtLine {
        file: "world.jangada".into(),
        line: 7,
        text: "expect linearizable".to_owned(),
        cause: Box::new(cause),
    };
    let files = vec!["ants".to_owned()];
    let undecided = Undecided { files, calls: 9, unknown: 5, configurations: 1000 };
    let failure = at(Failure::Undecided(undecided));
    assert_eq!(Violation::of(&failure, Duration::ZERO), None);
    let text = failure.to_string();
    let begin = "world.jangada:7: not decided: after 1000 configurations it is still unknown \
                 whether the 9 calls";
    assert!(text.starts_with(begin), "{text}");
    let failure = at(Failure::Other("nothing".to_owned()));
    let violation = Violation::of(&failure, Duration::ZERO).unwrap();
    assert_eq!(violation.property, "liveness");
}
