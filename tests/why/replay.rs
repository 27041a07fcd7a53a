//! These tests run simulated worlds in pieces. Where a run stops must not change it, or `why` would
//! explain a different run.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use jangada::raft::Time;
use jangada::replay::{Fingerprint, Replayer, StopReason, Timeline, Until};
use jangada::sim::{World, WorldOptions, run};

const NONE: BTreeSet<usize> = BTreeSet::new();

fn world(seed: u64) -> World {
    let fault_duration = Some(Duration::from_secs(8));
    World::expand(seed, WorldOptions { fault_duration, ..WorldOptions::default() })
}

fn timeline(seed: u64) -> Timeline {
    Timeline::new(&world(seed).scenario, Path::new("world.jangada"))
}

fn end() -> Until<'static> {
    Until { finished: true, ..Until::time(Time::default() + Duration::from_secs(600)) }
}

fn run_to_end(timeline: &Timeline) -> Fingerprint {
    let (replayer, reason) = timeline.run(&NONE, end()).expect("a runtime");
    assert!(matches!(reason, StopReason::Finished), "{reason:?}");
    replayer.fingerprint()
}

#[test]
fn run_in_pieces_has_same_trace() {
    for seed in 0..10 {
        let timeline = timeline(seed);
        let expected = run_to_end(&timeline);
        assert!(expected.lines > 200, "seed {seed}: {expected:?}");
        let mut time = Time::default() + Duration::from_millis(1);
        let mut replayer: Option<Replayer> = None;
        loop {
            let until = Until { finished: true, ..Until::time(time) };
            let reason = match &mut replayer {
                Some(replayer) => replayer.follow(timeline.steps(), &NONE, until),
                None => {
                    let (begun, reason) = timeline.run(&NONE, until).expect("a runtime");
                    replayer = Some(begun);
                    reason
                }
            };
            match reason {
                StopReason::Finished => break,
                StopReason::Reached => {
                    time = time + Duration::from_millis(1 + time.as_nanos() % 83);
                }
                reason => panic!("seed {seed}: {reason:?}"),
            }
        }
        let found = replayer.expect("it has begun").fingerprint();
        assert_eq!(found, expected, "seed {seed}");
    }
}

/// Watching or recording a run must not change it: the console replays what `sim` saw.
#[test]
fn replayed_seed_matches_simulation() {
    for seed in 0..4 {
        let seen = run(&world(seed)).expect("a runtime").tally.digest;
        let (replayer, _) = timeline(seed).run(&NONE, end()).expect("a runtime");
        assert_eq!(replayer.sandbox().traffic().digest(), seen, "seed {seed}");
    }
}
