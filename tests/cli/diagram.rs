//! These tests cover `jangada diagram`, and draw the diagrams in `docs/` again to check that they
//! are current.
//!
//! `UPDATE_GOLDENFILES=1 cargo test --test cli diagram` rewrites `docs/diagrams/`. Look at the
//! result.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{jangada, text};

/// Runs an example, and draws its trace.
fn draw(example: &str, directory: &Path, more: &[&str]) -> PathBuf {
    let path = |name: &str| directory.join(name).to_string_lossy().into_owned();
    let trace = path("trace.txt");
    let picture = path("picture.svg");
    let scenario = format!("examples/{example}.jangada");
    let output = jangada(&["run", "--trace", &trace, &scenario]);
    assert!(output.status.success(), "{output:?}");
    let output = jangada(&[&["diagram", &trace, "-o", &picture], more].concat());
    assert!(output.status.success(), "{output:?}");
    picture.into()
}

#[test]
fn documented_diagrams_are_current() {
    for (example, title) in
        [("leader_crash", "The crash of a leader"), ("divergent_logs", "Divergent logs")]
    {
        let directory = tempfile::tempdir().unwrap();
        let picture = draw(example, directory.path(), &["--title", title]);
        let kept = PathBuf::from(format!("docs/diagrams/{example}.svg"));
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::create_dir_all(kept.parent().unwrap()).unwrap();
            fs::copy(&picture, &kept).unwrap();
        }
        let drawn = fs::read_to_string(picture).unwrap();
        let kept = fs::read_to_string(kept).unwrap();
        let differs = drawn.lines().zip(kept.lines()).find(|(drawn, kept)| drawn != kept);
        assert_eq!(differs, None, "{example}.svg: UPDATE_GOLDENFILES=1 draws it anew; look at it");
        assert_eq!(drawn.len(), kept.len());
    }
}

#[test]
fn draws_selected_times_and_servers() {
    let directory = tempfile::tempdir().unwrap();
    let part = ["--from", "400ms", "--to", "0.5s", "--servers", "1,2"];
    let svg = fs::read_to_string(draw("leader_crash", directory.path(), &part)).unwrap();
    assert!(svg.contains("; only S1, S2<") && svg.contains(">trace<"), "{svg}");
    assert!(svg.contains("leader, term 2") && !svg.contains("leader, term 1"), "{svg}");
}

#[test]
fn reports_undrawable_input() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    fs::write(path("no.txt"), "servers 5\n").unwrap();
    fs::write(path("short.txt"), "0.000000 S1 started\n").unwrap();
    let picture = path("picture.svg");
    for (arguments, expected) in [
        (vec!["no.txt"], "line 1: \"servers 5\" is not a line of a trace"),
        (vec!["none.txt"], "none.txt: No such file"),
        (vec!["short.txt", "--from", "3s"], "nothing to draw: the trace ends at 0.000 s"),
        (vec!["short.txt", "--servers", "7"], "there is no S7"),
        (vec!["short.txt", "--to", "soon"], "`soon` is not a duration"),
    ] {
        let trace = path(arguments[0]);
        let output = jangada(&[&["diagram", &trace, "-o", &picture], &arguments[1..]].concat());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let said = text(&output.stderr);
        assert!(said.contains(expected), "{said}");
        assert!(!Path::new(&picture).exists());
    }
}
