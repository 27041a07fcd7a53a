//! These tests check that stopping, inspecting and rewinding leave a run as it was, and that a fork
//! changes it.

mod script;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::VirtualTime;
use jangada_engine::internal::prelude::*;
use jangada_engine::{ClockKind, Event, EventKind, Sandbox, SandboxOptions, TraceEvent, TraceKind};
use jangada_invariants::internal::Fact;
use jangada_raft::{ServerId, Time};
use jangada_script::Scenario;
use jangada_script::internal::parse;
use jangada_storage::DiskKind;

use super::*;
use crate::internal::{Debugger, ReplayOutput, Submitted, passing};
use crate::replay::timeline::TimelineExt;
use crate::run::{NoScreen, Runner};

/// Elections, writes, losses and delays: everything that draws random numbers.
const SCENARIO: &str = "\
servers 5
seed 11
wait leader
load notes.txt
loss 10%
let old = leader
crash leader
wait leader
& append notes.txt one
append notes.txt two
delay 1 <-> 2 30ms jitter 20ms
recover $old
wait 1.5s
heal
expect files equal within 10s
cat notes.txt
wait jobs
";

const MINUTE: Duration = Duration::from_secs(60);

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("notes.txt"), "zero\n").unwrap();
        Self(folder)
    }

    fn path(&self) -> std::path::PathBuf {
        self.0.path().join("it.jangada")
    }

    fn debugger(&self, text: &str) -> Debugger {
        let scenario = Scenario::parse(text.as_bytes()).unwrap();
        travel(Timeline::new(&scenario, &self.path()))
    }
}

fn travel(timeline: Timeline) -> Debugger {
    let screen = Rc::new(NoScreen);
    Debugger::new(timeline, screen, || Box::new(|_, _| {})).unwrap()
}

fn at(millis: u64) -> Time {
    Time::default() + Duration::from_millis(millis)
}

/// Plays up to this moment. Nothing may fail.
fn play(debugger: &mut Debugger, millis: u64) -> Fingerprint {
    match debugger.go(Until::time(at(millis))) {
        StopReason::Reached => debugger.replayer.fingerprint(),
        reason => panic!("{reason:?}"),
    }
}

fn finish(debugger: &mut Debugger) -> Fingerprint {
    let until = Until { finished: true, ..Until::time(at(60_000)) };
    match debugger.go(until) {
        StopReason::Finished => debugger.replayer.fingerprint(),
        reason => panic!("{reason:?}"),
    }
}

fn give(debugger: &mut Debugger, text: &str) -> Submitted {
    let statement = parse(text, debugger.variables()).unwrap().unwrap();
    let given = debugger.submit(text, &statement).unwrap().unwrap();
    if given != Submitted::Inspected {
        finish(debugger);
    }
    given
}

#[test]
fn every_line_of_the_examples_is_parsed_as_what_it_was() {
    let examples = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let paths = std::fs::read_dir(examples).unwrap().map(|entry| entry.unwrap().path());
    let mut checked = 0;
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "jangada")) {
        let scenario = Scenario::parse(&std::fs::read(&path).unwrap()[..]).unwrap();
        let timeline = Timeline::new(&scenario, &path);
        let lines = Rc::new(std::cell::RefCell::new(Vec::new()));
        let mut replayer = timeline.replayer(Some(Box::new(|_| {}))).unwrap();
        let seen = lines.clone();
        replayer.sandbox().events().watch_trace(move |line| seen.borrow_mut().push(line.clone()));
        let until = Until { finished: true, ..Until::time(Time::from_nanos(u64::MAX / 2)) };
        replayer.follow_past_failures(timeline.steps(), &BTreeSet::new(), until);
        for line in lines.take() {
            let parsed: TraceEvent = line.to_string().parse().unwrap();
            assert_eq!(parsed.to_string(), line.to_string());
            match (&parsed.kind, &line.kind) {
                // The line of a message leaves out some of it.
                (TraceKind::Sent { .. }, TraceKind::Sent { .. }) => {}
                _ => assert_eq!(parsed, line),
            }
            checked += 1;
        }
    }
    assert!(checked > 10_000, "{checked}");
}

#[test]
fn stops_do_not_change_the_trace() {
    let folder = Folder::new();
    let scenario = Scenario::parse(SCENARIO.as_bytes()).unwrap();
    let written = tempfile::NamedTempFile::new().unwrap();
    let trace = std::io::LineWriter::new(written.reopen().unwrap());
    let time = VirtualTime::start().unwrap();
    time.block_on(async {
        let options =
            SandboxOptions { seed: 11, trace: Some(Box::new(trace)), ..SandboxOptions::default() };
        let screen = Rc::new(NoScreen);
        let sandbox = Sandbox::start(options).unwrap();
        let mut runner = Runner::new(sandbox, screen, ClockKind::Virtual);
        runner.run_scenario(&scenario, &folder.path()).await.unwrap();
        time.until_idle().await;
    });
    let mut expected = Fingerprint::default();
    let trace = std::fs::read_to_string(written).unwrap();
    for line in trace.lines() {
        expected.add(line.as_bytes());
    }
    assert!(expected.lines > 500, "{expected:?}");

    let mut whole = folder.debugger(SCENARIO);
    finish(&mut whole);
    let mut cut = folder.debugger(SCENARIO);
    for millis in [1, 2, 150, 151, 203, 204, 400, 401, 402, 777, 1300, 1301, 1700] {
        play(&mut cut, millis);
        give(&mut cut, "status");
        give(&mut cut, "log all");
        if millis % 2 == 0 {
            give(&mut cut, "list");
        }
    }
    finish(&mut cut);
    assert_eq!(whole.replayer.fingerprint(), expected);
    assert_eq!(cut.replayer.fingerprint(), expected);
    assert_eq!(cut.take_difference(), None);
}

#[test]
fn queries_before_the_start_do_not_change_the_run() {
    let folder = Folder::new();
    let text = "crash 1\nwait leader\nload notes.txt\n";
    let mut debugger = folder.debugger(text);
    give(&mut debugger, "status");
    give(&mut debugger, "status");
    assert_eq!(debugger.now(), at(0));
    assert_eq!(finish(&mut debugger), finish(&mut folder.debugger(text)));
    debugger.goto(at(0)).unwrap();
    assert_eq!(debugger.progress(), (0, false), "nothing has begun");
}

#[test]
fn going_back_and_forth_repeats_the_same_trace() {
    let folder = Folder::new();
    let mut debugger = folder.debugger(SCENARIO);
    let stops = [0, 1, 180, 250, 700, 1200, 2100];
    let prints: Vec<Fingerprint> =
        stops.into_iter().map(|millis| play(&mut debugger, millis)).collect();
    for (millis, print) in stops.into_iter().zip(&prints).skip(1).rev() {
        debugger.goto(at(millis)).unwrap();
        assert_eq!(debugger.now(), at(millis));
        assert_eq!(debugger.replayer.fingerprint(), *print, "at {millis} ms");
    }
    debugger.goto(at(250)).unwrap();
    assert_eq!(play(&mut debugger, 2100), prints[6]);
    assert_eq!(debugger.take_difference(), None);
}

#[test]
fn interactive_steps_are_replayed_until_fork() {
    let mut debugger = travel(Timeline::interactive(3, 5, DiskKind::default()));
    give(&mut debugger, "wait leader");
    give(&mut debugger, "let old = leader");
    play(&mut debugger, 1000);
    give(&mut debugger, "loss 20%");
    give(&mut debugger, "crash $old");
    let first = play(&mut debugger, 3000);
    debugger.goto(at(900)).unwrap();
    assert_eq!(give(&mut debugger, "status"), Submitted::Inspected);
    assert!(debugger.has_steps(), "the crash lies ahead");
    // More lines of the trace than there are between two checkpoints.
    for _ in 0..10 {
        assert_eq!(give(&mut debugger, "list"), Submitted::Inspected);
    }
    assert_eq!(play(&mut debugger, 3000), first);

    debugger.goto(at(900)).unwrap();
    assert_eq!(give(&mut debugger, "pause $old"), Submitted::Scheduled { forgotten: 2 });
    assert!(!debugger.has_future());
    let other = play(&mut debugger, 3000);
    assert_ne!(other, first);
    debugger.goto(at(950)).unwrap();
    assert_eq!(play(&mut debugger, 3000), other);
    assert_eq!(debugger.take_difference(), None);
}

#[test]
fn replays_interruptions() {
    let mut debugger = travel(Timeline::interactive(3, 5, DiskKind::default()));
    give(&mut debugger, "wait leader");
    let text = "wait 1h";
    let statement = parse(text, debugger.variables()).unwrap().unwrap();
    debugger.submit(text, &statement).unwrap().unwrap();
    play(&mut debugger, 2000);
    assert_eq!(debugger.progress(), (2, true));
    debugger.cancel_step();
    assert_eq!(debugger.progress(), (2, false));
    give(&mut debugger, "crash leader");
    let print = play(&mut debugger, 4000);
    debugger.goto(at(1000)).unwrap();
    assert_eq!(debugger.progress(), (2, true));
    assert_eq!(play(&mut debugger, 4000), print);
    assert_eq!(debugger.take_difference(), None);
}

#[test]
fn order_interrupts_wait_of_scenario() {
    let folder = Folder::new();
    let mut debugger = folder.debugger(SCENARIO);
    play(&mut debugger, 1000);
    let (begun, under_way) = debugger.progress();
    assert!(under_way);
    let forgotten = debugger.timeline().steps().len() - begun + 1;
    assert_eq!(give(&mut debugger, "heal"), Submitted::Scheduled { forgotten });
    let print = play(&mut debugger, 3000);
    debugger.goto(at(500)).unwrap();
    assert_eq!(play(&mut debugger, 3000), print);
    assert_eq!(debugger.take_difference(), None);
}

#[test]
fn steps_count_messages() {
    let mut debugger = travel(Timeline::interactive(3, 5, DiskKind::default()));
    let arrived = |output: &ReplayOutput| matches!(output, ReplayOutput::Delivered(_));
    let mut seen = 0;
    for _ in 0..20 {
        debugger.step(arrived, 1, MINUTE).unwrap();
        while let Some(output) = debugger.next_output() {
            seen += usize::from(arrived(&output));
            if arrived(&output) {
                break;
            }
        }
    }
    assert_eq!(seen, 20);
    assert!(debugger.now() < at(2000));

    give(&mut debugger, "stop all");
    let now = debugger.now();
    let print = debugger.replayer.fingerprint();
    assert!(matches!(debugger.step(arrived, 1, MINUTE), Ok(StopReason::Reached)));
    assert_eq!((debugger.now(), debugger.replayer.fingerprint()), (now, print), "as before");
}

#[test]
fn a_long_step_looks_at_each_message_once() {
    thread_local!(static LOOKS: Cell<usize> = const { Cell::new(0) });
    let arrived = |output: &ReplayOutput| {
        LOOKS.set(LOOKS.get() + 1);
        matches!(output, ReplayOutput::Delivered(_))
    };
    let mut debugger = travel(Timeline::interactive(3, 5, DiskKind::default()));
    assert!(matches!(debugger.step(arrived, 500, MINUTE), Ok(StopReason::Seen)));
    assert!((500..600).contains(&LOOKS.get()), "{} looks", LOOKS.get());
}

/// A step may end between two lines of the same moment, and the next one continues there.
#[test]
fn stepping_does_not_change_the_run() {
    let folder = Folder::new();
    let mut debugger = folder.debugger(SCENARIO);
    for step in 1..=8 {
        let reason =
            debugger.step(|output| matches!(output, ReplayOutput::Event(_)), 1, MINUTE).unwrap();
        assert!(matches!(reason, StopReason::Seen), "step {step}: {reason:?}");
        while debugger.next_output().is_some() {}
        assert_eq!(debugger.take_difference(), None, "step {step}");
    }
}

#[test]
fn a_failure_stops_the_run_and_not_its_repetition() {
    let folder = Folder::new();
    let text = "servers 3\nwait leader\nexpect no leader\nwait 1s\nstop all\n";
    let mut debugger = folder.debugger(text);
    let until = Until { finished: true, ..Until::time(at(60_000)) };
    let StopReason::Failed { step: 1, failure } = debugger.go(until) else { panic!() };
    assert!(debugger.placed(1, failure).to_string().contains("it.jangada:3: "));
    let print = finish(&mut debugger);
    let end = debugger.now();
    assert!(debugger.goto(at(1000)).unwrap().is_none(), "it was told when it failed");
    debugger.goto(at(100)).unwrap();
    let failure = debugger.goto(end).unwrap().expect("a failure on the way");
    assert!(failure.to_string().contains("it.jangada:3: "), "{failure}");
    assert_eq!(debugger.replayer.fingerprint(), print);
}

#[test]
fn a_violation_stops_the_run_in_which_it_happens() {
    let mut debugger = travel(Timeline::interactive(3, 5, DiskKind::default()));
    let events = debugger.replayer.sandbox().events().clone();
    let violated = debugger.violated();
    let looks = Cell::new(0);
    let seen = || {
        looks.set(looks.get() + 1);
        if looks.get() == 20 {
            let server = ServerId(1);
            let what = "boats";
            events.report(&Fact::ResourceUsage { server, what, count: 2, limit: 1 });
        }
        violated()
    };
    let reason = debugger.go(Until { seen: Some(&seen), ..Until::time(at(60_000)) });
    assert!(matches!(reason, StopReason::Seen), "{reason:?}");
    assert!(debugger.violated()() && debugger.now() < at(60_000));
    assert_eq!(looks.get(), 20, "it stops at that moment");
    debugger.goto(at(1)).unwrap();
    assert!(!debugger.violated()(), "done again, it has not come to it yet");
}

#[test]
fn a_file_of_the_host_that_changed_makes_a_difference() {
    let folder = Folder::new();
    let mut debugger = folder.debugger("seed 3\nwait leader\nload notes.txt\nwait 2s\n");
    finish(&mut debugger);
    std::fs::write(folder.0.path().join("notes.txt"), "other, and longer\n").unwrap();
    let end = debugger.now();
    debugger.goto(at(1000)).unwrap();
    debugger.goto(end).unwrap();
    assert!(debugger.take_difference().is_some());
}

#[test]
fn a_timeline_runs_without_some_of_its_steps() {
    let folder = Folder::new();
    let scenario = Scenario::parse(SCENARIO.as_bytes()).unwrap();
    let timeline = Timeline::new(&scenario, &folder.path());
    let until = || Until { finished: true, ..Until::time(at(60_000)) };
    let crashed = |replayer: &Replayer| {
        let ended = |event: &Event| matches!(event.kind, EventKind::Ended { .. });
        replayer.sandbox().events().latest(1000).iter().any(ended)
    };
    let (whole, reason) = timeline.run(&BTreeSet::new(), until()).unwrap();
    assert!(matches!(reason, StopReason::Finished) && crashed(&whole));
    let (again, _) = timeline.run(&BTreeSet::new(), until()).unwrap();
    assert_eq!(whole.fingerprint(), again.fingerprint());
    let crash = timeline.steps().iter().position(|step| step.text == "crash leader").unwrap();
    // Without the crash, `recover` is refused.
    let (mut other, reason) = timeline.run(&BTreeSet::from([crash]), until()).unwrap();
    assert!(matches!(reason, StopReason::Failed { step, .. } if step > crash), "{reason:?}");
    other.follow(timeline.steps(), &BTreeSet::from([crash]), until());
    assert!(!crashed(&other));
    assert_ne!(other.fingerprint(), whole.fingerprint());
}
