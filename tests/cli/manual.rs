//! Checks that the documentation is correct: repeats the sessions in README.md, docs/console.md and
//! docs/raft.md, and runs the commands in docs/console.md, docs/simulation.md and
//! docs/exploration.md.

use std::path::Path;

use jangada::museum::Bug;

use crate::support::manual::{block, blocks};
use crate::{console, jangada_in, text};

const README: &str = include_str!("../../README.md");
const CONSOLE: &str = include_str!("../../docs/console.md");
const RAFT: &str = include_str!("../../docs/raft.md");
const SIMULATION: &str = include_str!("../../docs/simulation.md");
const EXPLORATION: &str = include_str!("../../docs/exploration.md");
const MUSEUM: &str = include_str!("../../docs/museum.md");

#[test]
fn readme_session_matches() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("notes.txt"), "first line\n").unwrap();
    let typed: Vec<&str> =
        README.lines().filter_map(|line| line.strip_prefix("jangada> ")).collect();
    assert!(typed.len() > 5, "the README has lost its session");
    // A person waits until a notice announces the leader.
    let mut lines = String::from("wait leader\n");
    for line in &typed {
        if *line == "crash leader" || line.starts_with("cat") {
            lines.push_str("wait leader\n");
        }
        lines.push_str(&format!("{line}\n"));
    }
    let output = console(directory.path(), &["--seed", "11", "--keep-going"], &lines);
    let stdout = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert!(stdout.ends_with("first line\nand a second line\n"), "{stdout}\n{stderr}");
    let quorum_is_gone = |line: &str| line.starts_with("append") && line.contains("third");
    let refused = README.lines().filter(|line| line.starts_with("not done")).collect::<Vec<_>>();
    assert_eq!(refused.len(), typed.iter().filter(|line| quorum_is_gone(line)).count());
    for reason in refused {
        assert!(stderr.contains(reason), "{stderr}");
    }
    for shown in
        README.lines().filter(|line| line.starts_with("loaded") || line.starts_with("appended"))
    {
        assert!(stdout.contains(shown), "`{shown}` is not in:\n{stdout}");
    }
    assert_eq!(stderr.lines().count(), 1, "only the shown line fails: {stderr}");
}

#[test]
fn virtual_time_sessions_match_exactly() {
    assert_session(CONSOLE, &["rewind", "step"]);
    assert_session(RAFT, &["log all"]);
}

/// Repeats the session on a page, which must contain all of these commands.
fn assert_session(page: &str, about: &[&str]) {
    let is_time = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let mut lines = String::new();
    let mut shown = String::new();
    for line in block(page, "0.000s> ").lines() {
        match line.split_once("s> ").filter(|(time, _)| is_time(time)) {
            Some((_, typed)) => lines.push_str(&format!("{typed}\n")),
            None => shown.push_str(&format!("{line}\n")),
        }
    }
    assert!(about.iter().all(|typed| lines.contains(typed)), "{lines}");
    let output = console(Path::new("."), &["--virtual", "--seed", "11"], &lines);
    assert_eq!(text(&output.stdout), shown, "{}", text(&output.stderr));
}

/// Returns the commands in a page's code blocks, without their explanations.
fn commands(page: &'static str) -> Vec<&'static str> {
    let lines = blocks(page)
        .flat_map(|(_, text)| text.lines())
        .filter_map(|line| line.strip_prefix("jangada "));
    let command = |line: &'static str| line.split("  ").next().unwrap_or(line);
    lines.filter(|line| !line.starts_with('<')).map(command).collect()
}

/// With fewer seeds and states than on the pages, to save time.
#[test]
fn documented_commands_succeed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let place = |word: &str| match word {
        "0..1000" => "0..2".to_owned(),
        word if word.starts_with("examples/") => root.join(word).display().to_string(),
        word => word.to_owned(),
    };
    for (page, least) in [(CONSOLE, 10), (SIMULATION, 4), (EXPLORATION, 4)] {
        let directory = tempfile::tempdir().unwrap();
        let commands = commands(page);
        assert!(commands.len() >= least, "a page has lost its commands: {commands:?}");
        for command in commands {
            let (more, success): (&[&str], i32) = match command.split(' ').next() {
                Some("sim") if command.contains("--whole") => (&[], 0),
                Some("sim") => (&["--minutes", "0.02"], 0),
                // It stops before it has seen everything, and says so.
                Some("explore") => (&["--states", "1000", "--quiet"], 1),
                _ => (&[], 0),
            };
            let arguments: Vec<_> = command.split(' ').map(place).collect();
            let arguments = arguments.iter().map(String::as_str).chain(more.iter().copied());
            let output = jangada_in(directory.path(), &arguments.collect::<Vec<_>>());
            let stderr = text(&output.stderr);
            assert_eq!(output.status.code(), Some(success), "{command}: {stderr}");
            assert!(stderr.lines().all(|line| line.contains("debug build")), "{command}: {stderr}");
        }
    }
}

/// The error for an unknown bug sends its reader to this page.
#[test]
fn the_museum_page_names_every_bug() {
    for bug in Bug::ALL {
        assert!(MUSEUM.contains(&format!("`{bug}`")), "docs/museum.md lacks `{bug}`");
    }
}
