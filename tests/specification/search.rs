//! Runs Quint's simulator on the specification, and on copies that each lack one rule.

use std::fs;
use std::process::Command;

const SPECIFICATION: &str = include_str!("raft.qnt");

/// Conditions of the specification, each with a replacement that disables its rule.
const WEAKENINGS: [(&str, &str); 4] = [
    ("last.isUpToDate(me.stored.log)", "true"),
    ("me.hasDurably(c.terms[term].log.positionAt(m.matched))", "true"),
    ("not(entersJoint or leavesJoint)", "false"),
    ("not(hasEntry or isNew)", "false"),
];

/// Searches a specification for a violation of its invariants, and returns Quint's report.
fn search(specification: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("raft.qnt"), specification).unwrap();
    fs::write(folder.path().join("simulation.qnt"), include_str!("simulation.qnt")).unwrap();

    let quint = concat!(env!("CARGO_MANIFEST_DIR"), "/target/tools/quint/node_modules/.bin/quint");
    let mut run = Command::new(quint);
    // The default backend would download a program.
    run.args(["run", "simulation.qnt", "--backend=typescript", "--verbosity=1"]);
    run.args(["--seed=1", "--max-samples=120", "--max-steps=80"]);
    let output = run.current_dir(&folder).output().expect("`scripts/need quint` installs Quint");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn allowed_steps_keep_the_invariants() {
    // Quint also withholds `[ok]` if no run has reached one of the observations.
    let report = search(SPECIFICATION);
    assert!(report.contains("[ok]"), "{report}");
}

#[test]
fn the_search_notices_a_missing_rule() {
    for (condition, replacement) in WEAKENINGS {
        assert_eq!(SPECIFICATION.matches(condition).count(), 1, "{condition}");
        let report = search(&SPECIFICATION.replace(condition, replacement));
        assert!(report.contains("[violation]"), "without `{condition}`: {report}");
    }
}
