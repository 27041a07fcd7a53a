//! These tests cover `jangada run`, which runs scenario files.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::{jangada_in, text};

fn directory(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(directory.path().join(name), text).unwrap();
    }
    directory
}

/// A scenario with random message loss, and some files.
const LOSSY_SCENARIO: &str = "wait leader
loss 10%
load life.jangada as life
append life more
crash leader
wait leader
append life again
";

#[test]
fn passing_scenario_exits_with_0() {
    let directory = directory(&[("life.jangada", LOSSY_SCENARIO)]);
    let output = jangada_in(directory.path(), &["run", "life.jangada"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let said = text(&output.stdout);
    assert!(said.starts_with("ok   life.jangada (") && said.contains(" s virtual, "), "{said}");
}

#[test]
fn every_ending_of_a_talk_is_checked() {
    let talk = "# One\n# show: rolls\nwait leader\n# Two\ncrash 1\nquit\n# Other\n# after: 1\n";
    for (ending, code, said) in [("crash 1", 0, "names no panel"), ("recover 1", 1, "talk:9")] {
        let directory = directory(&[("talk", &format!("{talk}{ending}"))]);
        let output = jangada_in(directory.path(), &["run", "talk"]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(text(&output.stderr).contains(said), "{output:?}");
    }
}

/// Most kinds of disk faults in one scenario, in which two of five servers fail.
const DISK_FAULTS_SCENARIO: &str = "servers 5
disks simulated
wait leader
load disks.jangada as f
wait 100ms
disk-fail 1
append f once
expect role 1 dead within 1s
disk-tear all
disk all 20ms
append f twice
crash all
recover all
disk-full 1
disk-free 1
disk-mend all
wait leader
append f thrice
wait 100ms
disk-flip 2
crash 2,3
disk-destroy 3
recover all
expect refused because damaged recover 2
expect role 2,3 dead
append f enough
expect files equal within 2s
expect linearizable
status
";

#[test]
fn injects_disk_faults() {
    let directory = directory(&[("disks.jangada", DISK_FAULTS_SCENARIO)]);
    let output = jangada_in(directory.path(), &["run", "disks.jangada"]);
    let said = text(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(said.contains("00000001.log is corrupted at byte "), "{said}");
    assert!(said.contains("its disk has no log"), "{said}");
}

#[test]
fn verbose_shows_every_line() {
    let scenario = "wait leader\nload a.jangada as a\ncat a\n\n# Who leads?\nstatus\n";
    let directory = directory(&[("a.jangada", scenario)]);
    let shown = text(&jangada_in(directory.path(), &["run", "a.jangada"]).stdout);
    assert!(shown.starts_with(&format!("{scenario}5 of 5 up; S")), "{shown}");
    let shown = text(&jangada_in(directory.path(), &["run", "-v", "a.jangada"]).stdout);
    assert!(shown.starts_with("   1  wait leader\n      "), "{shown}");
    assert!(shown.contains(" leads\n   2  load a.jangada as a\n      loaded `a`"), "{shown}");
    assert!(shown.contains("\n      # Who leads?\n   6  status\n5 of 5 up; S"), "{shown}");
}

#[test]
fn verbose_shows_times_and_affected_servers() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ncrash leader\n";
    let directory = directory(&[("a.jangada", scenario)]);
    let shown = text(&jangada_in(directory.path(), &["run", "-v", "a.jangada"]).stdout);
    // The other servers stop at the end, which is not shown.
    let end = "   5  crash leader\n         1.286 s  S3 crashed\n      leader: S3\nok   a.jangada";
    assert!(shown.contains(end), "{shown}");
}

#[test]
fn failed_expectation_exits_with_1() {
    let scenario = "wait leader\n\nexpect no leader for 1s\n";
    let directory = directory(&[("a.jangada", scenario), ("b.jangada", "wait leader\n")]);
    let output = jangada_in(directory.path(), &["run", "a.jangada", "b.jangada"]);
    assert_eq!(output.status.code(), Some(1));
    let complaint = text(&output.stderr);
    assert!(
        complaint.starts_with("a.jangada:3: expect no leader for 1s does not hold\n    found: "),
        "{complaint}"
    );
    assert!(complaint.contains("a majority voted for it"), "{complaint}");
    assert!(text(&output.stdout).starts_with("ok   b.jangada"), "the others run all the same");
}

#[test]
fn reports_all_parse_errors_before_running() {
    let files = [("a.jangada", "list\nlits\ncrash\n"), ("b.jangada", "quti\n")];
    let directory = directory(&files);
    let arguments = ["run", "a.jangada", "b.jangada", "nothing.jangada"];
    let output = jangada_in(directory.path(), &arguments);
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
    let complaint = text(&output.stderr);
    for part in [
        "a.jangada:2: unknown word `lits`; did you mean `list`?\n    lits\n    ^^^^\n",
        "a.jangada:3: expected servers",
        "b.jangada:1: unknown word `quti`; did you mean `quit`?",
        "no such file on this host: nothing.jangada",
    ] {
        assert!(complaint.contains(part), "`{part}` is not in:\n{complaint}");
    }
    for arguments in [&["run"][..], &["rnu"], &["run", "--servers", "0", "a.jangada"]] {
        assert_eq!(jangada_in(directory.path(), arguments).status.code(), Some(2), "{arguments:?}");
    }
}

#[test]
fn same_seed_gives_same_trace() {
    let directory = directory(&[("life.jangada", LOSSY_SCENARIO)]);
    let trace = |seed: &str, file: &str| {
        let arguments = ["run", "--seed", seed, "--trace", file, "life.jangada"];
        let output = jangada_in(directory.path(), &arguments);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        fs::read(directory.path().join(file)).unwrap()
    };
    let one = trace("3", "one");
    let same = trace("3", "same");
    let other = trace("4", "other");
    assert!(text(&one).lines().count() > 100, "{}", text(&one));
    assert!(one == same, "two processes, one seed");
    assert!(one != other, "another seed");
    let output = jangada_in(directory.path(), &["run", "--trace", "no/where", "life.jangada"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).starts_with("cannot write the trace to no/where: "));
}

/// Time would go back in such a file, which no tool accepts.
#[test]
fn trace_and_history_require_a_single_scenario() {
    let directory = directory(&[("a.jangada", "wait leader\n"), ("b.jangada", "wait leader\n")]);
    for option in ["--trace", "--history"] {
        let arguments = ["run", option, "it", "a.jangada", "b.jangada"];
        let output = jangada_in(directory.path(), &arguments);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
        let complaint = text(&output.stderr);
        assert!(
            complaint.starts_with(option) && complaint.contains("run one scenario at a time"),
            "{complaint}"
        );
        assert!(!directory.path().join("it").exists());
    }
}

#[test]
fn arguments_override_servers_and_seed() {
    let scenario = "servers 3\nseed 4\nwait leader\nstatus\n";
    let directory = directory(&[("a.jangada", scenario)]);
    let shown = |arguments: &[&str]| {
        let output = jangada_in(directory.path(), &[&["run"], arguments, &["a.jangada"]].concat());
        let shown = text(&output.stdout);
        shown.split("ok ").next().unwrap().to_owned()
    };
    assert_eq!(shown(&[]).lines().count(), 2 + 3);
    assert_eq!(shown(&["--servers", "1"]).lines().count(), 2 + 1);
    assert_eq!(shown(&["--seed", "4"]), shown(&[]));
    assert_ne!(shown(&["--seed", "5"]), shown(&[]));
}

#[test]
fn example_scenarios_pass() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    let names = fs::read_dir(&examples).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
    names.retain(|name| name.ends_with(".jangada"));
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    assert!(names.len() >= 14, "{names:?}");
    for seed in ["1", "2", "3"] {
        let output = jangada_in(&examples, &[&["run", "--seed", seed], &names[..]].concat());
        assert_eq!(output.status.code(), Some(0), "seed {seed}: {}", text(&output.stderr));
    }
}

/// The output must say what an expectation does not cover.
#[test]
fn reports_unchecked_files() {
    let life = "wait leader\nload large\nexpect linearizable\n";
    let directory = directory(&[("life.jangada", life), ("large", &"x".repeat(1_100_000))]);
    let output = jangada_in(directory.path(), &["run", "life.jangada", "--history", "calls"]);
    assert!(output.status.success(), "{output:?}");
    let part = "; 1 file not checked: larger than 1 MiB, a lock, or changed with others at once";
    assert!(text(&output.stdout).contains(part), "{output:?}");
    assert!(text(&output.stderr).contains(part), "{output:?}");
}

/// TRAPS 55, for elections: a voter that enters a new term and votes in it waits for only one sync.
#[test]
fn trap_55_slow_disks_still_elect_a_leader() {
    let output = crate::jangada(&["run", "tests/cli/slow_disks.jangada"]);
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// The loop takes no virtual time, so with it the run never ends.
#[test]
fn a_snapshot_without_space_is_not_begun_again_and_again() {
    let output = crate::jangada(&["run", "tests/cli/snapshot_without_space.jangada"]);
    assert!(output.status.success(), "{}", text(&output.stderr));
}
