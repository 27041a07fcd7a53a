//! These tests generate sessions, save them, and check that the saved scenarios pass with the same
//! trace.

use std::cell::RefCell;
use std::path::Path;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::replay::timeline::TimelineExt;

/// Many of these fail, depending on what came before. `NOTES` is a file on the host.
const LINES: [&str; 34] = [
    "wait leader within 1s",
    "wait 70ms",
    "wait jobs",
    "crash leader",
    "crash 2",
    "crash 9",
    "try crash leader",
    "recover all",
    "recover all",
    "timeout 1,2",
    "transfer",
    "add 6",
    "cut leader <-> followers",
    "heal",
    "drop message 3",
    "hold next message",
    "wait 1500us",
    "loss 20%",
    "delay all -> all 10ms jitter 5ms",
    "let it = follower",
    "let file = load NOTES as f",
    "load NOTES as g",
    "load NOTES.missing",
    "append f text  ",
    "at leader append g x",
    "& append f later",
    "& at 1 delete g",
    "cat f",
    "get f NOTES.copy",
    "get f NOTES/no/folder",
    "clients 2 for 300ms every 30ms",
    "expect no leader within 40ms",
    "try for 30ms wait leader",
    "status",
];

/// Types lines, interrupts some, lets time pass and goes back.
fn act(debugger: &mut Debugger, rng: &mut ChaCha8Rng, notes: &Path) {
    let mut below = |limit: usize| rng.next_u64() % limit as u64;
    let now = debugger.now();
    let later = now + Duration::from_millis(below(300));
    match below(12) {
        0..=2 => drop(debugger.go(Until::time(later))),
        3 => drop(debugger.goto(at((now.as_nanos() / 1_000_000).saturating_sub(below(200))))),
        _ => {
            let text = LINES[below(LINES.len()) as usize].replace("NOTES", notes.to_str().unwrap());
            let statement = parse(&text, debugger.variables()).unwrap().unwrap();
            if let Ok(Submitted::Scheduled { .. }) = debugger.submit(&text, &statement).unwrap() {
                let time = if below(4) == 0 { later } else { now + 2 * MINUTE };
                debugger.go(Until { time, finished: true, seen: None });
            }
        }
    }
}

/// Runs a scenario as `jangada run` does. Returns its trace, and when it ends.
fn run(path: &Path) -> (Fingerprint, Time) {
    let text = std::fs::read_to_string(path).unwrap();
    let scenario = Scenario::parse(text.as_bytes()).unwrap();
    let trace = Rc::new(RefCell::new(Fingerprint::default()));
    let time = VirtualTime::start().unwrap();
    time.block_on(async {
        let sandbox = Sandbox::start(scenario.sandbox()).unwrap();
        let lines = trace.clone();
        let clock = sandbox.clock();
        sandbox.events().watch_trace(move |it| lines.borrow_mut().add(it.to_string().as_bytes()));
        let mut runner = Runner::new(sandbox, Rc::new(NoScreen), ClockKind::Virtual);
        runner.run_scenario(&scenario, path).await.unwrap_or_else(|why| panic!("{why}\n{text}"));
        time.until_idle().await;
        (trace.take(), clock.now())
    })
}

#[test]
fn a_saved_session_passes_with_the_same_trace() {
    let sessions = std::env::var("JANGADA_SESSIONS").map_or(40, |count| count.parse().unwrap());
    let mut kinds = BTreeSet::new();
    for seed in 0..sessions {
        let folder = Folder::new();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut debugger = match seed % 4 {
            0 => folder.debugger(&SCENARIO.replace("heal", "expect no leader\nheal")),
            _ => travel(Timeline::interactive(2 + seed % 4, seed, DiskKind::default())),
        };
        if seed % 4 == 0 {
            debugger.goto(at(rng.next_u64() % 3000)).unwrap();
        }
        for _ in 0..1 + rng.next_u64() % 24 {
            act(&mut debugger, &mut rng, &folder.0.path().join("notes.txt"));
        }
        assert_eq!(debugger.take_difference(), None, "seed {seed}");
        let expected = (debugger.replayer.fingerprint(), debugger.now());
        let path = folder.0.path().join("elsewhere/saved.jangada");
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        give(&mut debugger, &format!("save {}", path.display()));
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(run(&path), expected, "seed {seed}\n{text}");

        let scenario = Scenario::parse(text.as_bytes()).unwrap();
        let mut again = travel(Timeline::new(&scenario, &path));
        assert!(matches!(again.go(Until::end()), StopReason::Finished), "seed {seed}\n{text}");
        assert_eq!((again.replayer.fingerprint(), again.now()), expected, "seed {seed}\n{text}");
        assert_eq!(again.script().unwrap(), text, "seed {seed}: saved once more");
        let marks = ["try for", "try crash 9", "expect refused", "/dev/null", "& append"];
        kinds.extend(marks.into_iter().filter(|mark| text.contains(mark)));
    }
    assert_eq!(kinds.len(), 5, "the sessions had only {kinds:?}");
}

#[test]
fn a_scenario_that_fails_is_made_to_pass() {
    let folder = Folder::new();
    let good = "servers 3\nwait leader\n".to_owned();
    assert_eq!(passing(good.clone(), &folder.path()).unwrap(), (good.clone(), 0));
    let (text, failed) = passing(good + "expect no leader within 1s\n", &folder.path()).unwrap();
    assert!(text.contains("\ntry for 1s expect no leader within 1s\n") && failed == 1, "{text}");
    std::fs::write(folder.path(), text).unwrap();
    assert!(run(&folder.path()).1 > at(1000));
}
