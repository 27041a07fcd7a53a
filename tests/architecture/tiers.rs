//! These tests make sure that every check runs somewhere: `scripts/checks/tiers.txt` assigns each
//! to a tier, and no attribute hides a test from all of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The reasons for which a test may be ignored, with the folders in which something then runs it.
const REASONS_TO_IGNORE: &[(&str, &[&str])] = &[
    ("slow: scripts/check slow_tests", &["src", "tests"]),
    ("needs the released program: scripts/check upgrade", &["tests/daemon"]),
    ("scripts/check sqlite", &["src/node/sqlite", "src/node/tests/sqlite.rs"]),
    // These are not tests, but generators and child processes.
    ("writes the golden file of the current format, which is there", &["src/files"]),
    ("writes a golden directory, which is there", &["src/storage"]),
    ("it is the process that `survives_kill_9` kills", &["examples/ledger"]),
    ("runs in a process of its own, until that is killed", &["tests/storage.rs"]),
];

/// Returns the files with this extension below a folder, each with its text.
fn files(folder: impl AsRef<Path>, extension: &str) -> Vec<(PathBuf, String)> {
    let entries = fs::read_dir(Path::new(ROOT).join(folder)).expect("the folder can be read");
    let mut found = Vec::new();
    for path in entries.map(|entry| entry.expect("the folder can be read").path()) {
        if path.is_dir()
            && !path.is_symlink()
            && !["target", "node_modules"].iter().any(|it| path.ends_with(it))
        {
            found.extend(files(path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            let text = fs::read_to_string(&path).expect("sources are UTF-8");
            found.push((path, text));
        }
    }
    found
}

/// Returns cargo's description of the workspace's packages.
pub(super) fn packages() -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]).current_dir(ROOT);
    let output = cargo.output().expect("cargo runs tests");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("it was asked for JSON");
    let list = |value: &Value| value.as_array().expect("it is a list").clone();
    let packages = list(&metadata["packages"]);
    let tested = list(&metadata["workspace_default_members"]);
    assert_eq!(
        packages.len(),
        tested.len(),
        "`cargo test` skips a crate: add it to default-members"
    );
    packages
}

/// Returns cargo's description of all targets of one kind.
fn targets(kind: &str) -> Vec<Value> {
    let of = |package: Value| package["targets"].as_array().expect("it is a list").clone();
    let targets = packages().into_iter().flat_map(of);
    targets.filter(|target| target["kind"][0] == kind).collect()
}

fn text<'a>(target: &'a Value, field: &str) -> &'a str {
    target[field].as_str().expect("cargo prints this field")
}

/// Returns the lines of the table that define a set of checks.
fn sets() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../scripts/checks/tiers.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the checks in those lines of the table that have this beginning.
fn listed(beginning: &str) -> Vec<&'static str> {
    let lines = sets().filter(|line| line.starts_with(beginning));
    sorted(lines.flat_map(|line| line.split_whitespace().skip(1)))
}

fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    names
}

#[test]
fn every_check_is_in_exactly_one_tier() {
    let scripts = files("scripts/checks", "sh");
    let programs = targets("test");
    let lines = scripts.iter().flat_map(|(_, script)| script.lines());
    let functions = lines.filter_map(|line| Some(line.strip_prefix("check_")?.split_once('(')?.0));
    let checks = sorted(functions.chain(programs.iter().map(|it| text(it, "name"))));
    let listed = listed("");
    for check in &checks {
        assert!(listed.contains(check), "add `{check}` to a line of scripts/checks/tiers.txt");
    }
    assert_eq!(listed, checks, "scripts/checks/tiers.txt has an unknown or repeated name");
}

#[test]
fn every_guarantee_names_checks_that_exist() {
    let page = include_str!("../../docs/guarantees.md");
    let (_, table) = page.split_once("| checks |\n").expect("the page lists the assumptions");
    for row in table.lines().skip(1).take_while(|line| line.starts_with('|')) {
        let checks = row.rsplit('|').nth(1).expect("a row has cells");
        for check in checks.split(',').map(|name| name.trim_matches([' ', '`'])) {
            assert!(listed("").contains(&check), "`{check}` is no check: {row}");
        }
    }
}

/// `scripts/check` would overlook a set with any other name, or take a check for that set.
#[test]
fn each_set_has_its_own_name_of_lowercase_letters() {
    let sets = sorted(sets().map(|line| line.split(": ").next().expect("a line has a beginning")));
    for set in &sets {
        assert!(set.bytes().all(|it| it.is_ascii_lowercase()), "use only a to z in `{set}`");
        let others = [listed(""), sets.clone(), vec!["ci", "quick"]].concat();
        assert_eq!(others.iter().filter(|it| *it == set).count(), 1, "`{set}` has two meanings");
    }
}

#[test]
fn the_first_tier_is_what_cargo_test_runs() {
    let programs = targets("test");
    let run = programs.iter().filter(|it| it["test"] == true).map(|it| text(it, "name"));
    let advice = "exactly the test programs of the other tiers need `test = false` in Cargo.toml";
    assert_eq!(listed("test:"), sorted(run.chain(["unit", "doctests"])), "{advice}");
}

#[test]
fn no_manifest_turns_off_existing_tests() {
    for library in targets("lib") {
        let folder = Path::new(text(&library, "src_path")).with_file_name("");
        for (setting, mark) in [("test", "#[cfg(test)]"), ("doctest", "```")] {
            if library[setting] == false {
                let hidden = files(&folder, "rs").into_iter().find(|it| it.1.contains(mark));
                assert_eq!(hidden.map(|it| it.0), None, "its crate has `{setting} = false`");
            }
        }
    }
}

#[test]
fn no_attribute_hides_a_test_from_all_checks() {
    for (path, source) in
        ["src", "tests", "examples", "benches"].iter().flat_map(|it| files(it, "rs"))
    {
        let path = path.strip_prefix(ROOT).expect("it is in the repository");
        let lines = Vec::from_iter(source.lines().map(str::trim));
        for attributes in lines.split(|line| !line.starts_with("#[")) {
            let find = |parts: &[&str]| {
                attributes.iter().find(|it| parts.iter().any(|part| it.contains(part)))
            };
            if let Some(ignore) = find(&["#[ignore", ", ignore)", ", ignore ="]) {
                let is_known = REASONS_TO_IGNORE.iter().any(|(reason, folders)| {
                    ignore.contains(reason) && folders.iter().any(|it| path.starts_with(it))
                });
                assert!(is_known, "{path:?}: no check runs a test with {ignore}");
            }
            let is_test = find(&["#[test]", "::test", "cfg(test)", "all(test"]).is_some();
            let feature = find(&["feature = \"museum\"", "feature = \"fuzzing\""]);
            let is_hidden = is_test && feature.is_some_and(|it| !it.contains("not("));
            assert!(!is_hidden, "{path:?}: `cargo test` lacks {feature:?}");
        }
    }
}
