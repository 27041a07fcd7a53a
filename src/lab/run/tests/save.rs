//! These tests save sessions, and check that the saved scenarios pass.

use super::*;
use crate::run::RunnerExt;

/// Executes these lines at the prompt, saves them, and runs the saved scenario on other clusters.
/// Returns the scenario.
pub(super) fn saved(text: &[&str]) -> String {
    saved_for(&[7, 8, 9], text)
}

/// Like [`saved`], on clusters with these seeds. The seed at the prompt is 7.
fn saved_for(seeds: &[u64], text: &[&str]) -> String {
    let directory = directory();
    run(ClockKind::Virtual, async {
        let (mut runner, screen) = runner(5, 7, ClockKind::Virtual);
        runner.working_dir = directory.path().to_owned();
        for line in text.iter().chain(&["save it.jangada"]) {
            // Some lines are refused; the scenario must expect that.
            if let Err(failure) = runner.run_line(line).await {
                screen.record(failure);
            }
        }
        assert_contains(&screen.text(), "saved as ");
    })
    .unwrap();
    let path = directory.path().join("it.jangada");
    let scenario = read_scenario(&path).unwrap();
    for &seed in seeds {
        run(ClockKind::Virtual, async {
            let (mut runner, _) = runner(scenario.servers.unwrap(), seed, ClockKind::Virtual);
            if let Err(failure) = runner.run_scenario(&scenario, &path).await {
                panic!("seed {seed}: {failure}\n{}", fs::read_to_string(&path).unwrap());
            }
        })
        .unwrap();
    }
    fs::read_to_string(&path).unwrap()
}

#[test]
fn saved_session_passes_as_scenario() {
    let text = saved(&[
        "wait leader",
        "let f = load notes.txt",
        "append $f two\\n",
        "status",
        "let old = leader",
        "crash leader",
        "recover leader",
        "append $f three",
        "wait 1.5s",
        "crash 9",
        "let second = leader",
        "crash $second",
        "wait leader",
        "crash leader",
        "append notes.txt \"nobody hears this\"",
        "recover all",
        "append nobody x",
        "rename $f diary",
        "& append $f last",
        "wait jobs",
        "append $f",
        "expect files equal within 5s",
        "get diary copy.txt",
    ]);
    assert_contains(&text, "\nservers 5\nseed 7\nwait leader\nload ");
    for part in [
        "\nappend notes.txt \"two\\\\n\"\n",
        "\ncrash leader\n",
        "\nexpect refused append notes.txt \"nobody hears this\"\n",
        "\nexpect refused append nobody \"x\"\n",
        "\nrename notes.txt diary\n",
        "\n& append diary \"last\"\n",
    ] {
        assert_contains(&text, part);
    }
    assert!(!text.contains("crash 9") && !text.contains("status"), "{text}");
    let pause = text.lines().filter_map(|line| line.strip_prefix("wait ")).nth(1).unwrap();
    assert_contains(pause, "ms");
}

#[test]
fn unknown_outcomes_are_saved() {
    let text = saved(&[
        "wait leader",
        "load notes.txt",
        "let old = leader",
        "partition $old",
        "at $old append notes.txt x",
        "wait 1s",
        "heal",
        "expect logs equal within 5s",
    ]);
    assert_contains(&text, "\nexpect unknown at ");
    assert_contains(&text, "\nexpect leader ");
}

/// The write has no answer because its server crashes later, so the scenario must not wait for one
/// before that.
#[test]
fn saves_write_lost_with_its_leader() {
    let lines = [
        "wait leader",
        "load notes.txt",
        "cut leader -> all",
        "& expect unknown at leader append notes.txt x",
        "wait 20ms",
        "crash leader",
        "wait jobs",
        "heal",
        "recover all",
        "expect files equal within 5s",
    ];
    shown(&lines);
    let known = ["load notes.txt", "& expect unknown delete notes.txt", "wait jobs"];
    let text = failure(directory().path(), &known);
    assert_contains(&text, "in the background, `delete notes.txt` was carried out: ");
    let by_hand = lines.map(|line| line.replace("& expect unknown", "&"));
    let by_hand = by_hand.iter().map(String::as_str).filter(|line| *line != "wait jobs");
    let text = saved(&by_hand.collect::<Vec<_>>());
    assert_contains(&text, "\n& expect unknown at leader append notes.txt \"x\"\n");
}

/// One more election would shift every later entry of the log by one.
#[test]
fn saved_scenario_avoids_needless_elections() {
    let by_hand = ["wait 1s", "speed 3 fast", "load notes.txt", "cat notes.txt at 3"];
    let text = saved_for(&[7], &by_hand);
    assert_contains(&text, "\nspeed 3 fast\nload ");
    assert_contains(&text, "\ncat notes.txt at 3\n");
}

/// As in figure 8 of the paper, no majority ever follows this leader, so waiting for one would
/// never end.
#[test]
fn saved_scenario_does_not_await_unfollowed_leader() {
    let by_hand = [
        "wait leader",
        "load notes.txt",
        "delay all -> all 10ms",
        "wait 100ms",
        "let old = leader",
        "let next = follower",
        "crash $old",
        "timeout $next",
        "wait 15ms",
        "cut $next -> all",
        "wait 10ms",
        "& at $next append notes.txt x",
        "wait 10ms",
        "crash $next",
        "heal",
        "recover all",
        "expect files equal within 5s",
    ];
    let text = saved_for(&[7], &by_hand);
    assert_contains(&text, "\nwait 10ms\n& expect unknown at ");
}

#[test]
fn save_does_not_overwrite_files() {
    let directory = directory();
    let text = failure(directory.path(), &["save notes.txt"]);
    assert_contains(&text, "notes.txt exists; choose another name, or remove it");
}
