//! These tests cover the scenarios that the console's `save` writes, and scenarios that arrive
//! through a pipe.

use std::fs;
use std::path::Path;

use crate::{console, text};

/// Returns what the program shows for these lines. It must succeed.
fn shown(directory: &Path, arguments: &str, lines: &str) -> String {
    let output = console(directory, &Vec::from_iter(arguments.split_whitespace()), lines);
    assert!(output.status.success(), "{arguments}\n{lines}\n{}", text(&output.stderr));
    text(&output.stdout)
}

#[test]
fn a_saved_session_shows_the_same_as_a_file_and_in_a_pipe() {
    let directory = tempfile::tempdir().unwrap();
    let shown = |arguments, lines: &str| shown(directory.path(), arguments, lines);
    let lines = "wait leader\ndelay all -> all 10ms\ncrash leader\ntimeout 2,3\nplay 15ms\n";
    let questions = "why no-leader\nstatus\n";
    let session = shown("--virtual --seed 11", &format!("{lines}save it.jangada\n{questions}"));
    let saved = fs::read_to_string(directory.path().join("it.jangada")).unwrap();
    assert!(saved.ends_with(&format!("\nas-typed\n{}", lines.replace("play", "wait"))), "{saved}");
    shown("run it.jangada", "");
    // A typed line has no number.
    let bare = |text: &str| {
        let lines = text.lines().filter(|line| !line.starts_with("saved as"));
        lines.map(|line| line.split("   (line ").next().unwrap().to_owned() + "\n").collect()
    };
    let session: String = bare(&session);
    assert!(session.contains("How it happened"), "{session}");
    for arguments in ["", "--virtual"] {
        assert_eq!(bare(&shown(arguments, &format!("{saved}{questions}"))), session);
    }
    assert!(session.contains(&bare(&shown("why no-leader --scenario it.jangada", ""))));
}

#[test]
fn a_job_without_an_answer_is_not_waited_for() {
    for time in ["--virtual", ""] {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("f"), "text").unwrap();
        let lines = "wait leader\nload f\ncrash followers\n& append f x\nsave it.jangada\n";
        shown(directory.path(), &format!("{time} --seed 1 --servers 3"), lines);
        let saved = fs::read_to_string(directory.path().join("it.jangada")).unwrap();
        assert!(saved.contains("\n& append f ") && !saved.contains("wait jobs"), "{saved}");
        shown(directory.path(), "run it.jangada", "");
        shown(directory.path(), "", &saved);
    }
}

#[test]
fn every_example_runs_in_a_pipe() {
    let examples = Path::new("examples");
    let paths = fs::read_dir(examples).unwrap().map(|entry| entry.unwrap().path());
    let scenarios = paths.filter(|path| path.extension().is_some_and(|it| it == "jangada"));
    let run = scenarios.map(|path| shown(examples, "", &fs::read_to_string(path).unwrap()));
    assert!(run.count() > 20);
}

#[test]
fn a_scenario_in_a_pipe_fails_as_a_file_does() {
    for (arguments, lines, status, error) in [
        ("", "# a\n\nservers 3\ncrash 4\n", 1, "standard input:4: there is no S4"),
        ("--servers 2", "servers 3\ncrash 3\n", 1, "standard input:2: there is no S3"),
        ("", "servers 3\nstatus\ncrahs 1\n", 2, "standard input:3: unknown word"),
        ("", "servers 3\ncrash all\n& list\n", 1, "standard input:3: in the background"),
        ("--keep-going", "servers 3\ncrash 4\ncrash 5\n", 1, "standard input:3: there is no S5"),
        ("", "status\nservers 3\n", 1, "line 2: `servers 3` must be at the top"),
    ] {
        let output = console(Path::new("."), &Vec::from_iter(arguments.split_whitespace()), lines);
        let said = text(&output.stderr);
        assert!(output.status.code() == Some(status) && said.contains(error), "{lines}{said}");
    }
}
