//! These tests use `jangada exercise` as students and teachers do.
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]

mod commands;
mod designs;
mod misbehaviour;
mod mistakes;
mod mistakes_of_later_stages;
#[path = "../support/mod.rs"]
mod support;

use std::fs;

use tempfile::TempDir;

use crate::process::shell;
use support::{process, terminal};

/// Whether this is `scripts/check mistakes solutions`, which takes too long for every change.
fn is_thorough() -> bool {
    std::env::var_os("JANGADA_THOROUGH").is_some()
}

/// A folder in which commands are typed. `raft` in it has the solution in Python.
struct Desk(TempDir);

impl Desk {
    fn new() -> Self {
        Self::up_to("kv")
    }

    /// Leaves the blanks after a stage empty, as a student has them.
    fn up_to(stage: &str) -> Self {
        let desk = Self(tempfile::tempdir().unwrap());
        desk.expect(&format!("jangada exercise new python raft --solved {stage}"), 0, "raft.py");
        desk
    }

    /// Replaces the first `old` from a method of the solution on.
    #[track_caller]
    fn edit(self, method: &str, old: &str, new: &str) -> Self {
        let (file, source) = self.source_of(method);
        let (before, rest) = source.split_at(source.find(&format!("def {method}(")).unwrap());
        assert!(rest.contains(old), "{method} has no `{old}`");
        self.write(file, &(before.to_owned() + &rest.replacen(old, new, 1)));
        self
    }

    /// Returns the name and the text of the solution's file that has a method.
    fn source_of(&self, method: &str) -> (&'static str, String) {
        let files = ["raft/raft.py", "raft/kv.py"].map(|file| (file, self.read(file)));
        files.into_iter().find(|(_, source)| source.contains(&format!("def {method}("))).unwrap()
    }

    /// Keeps the solution from reporting the fields of its state that are optional.
    fn without_optional_fields(self) -> Self {
        let harness = self.read("raft/laboratory.py");
        let fields = r#", "next_index", "match_index""#;
        assert!(harness.contains(fields));
        self.write("raft/laboratory.py", &harness.replace(fields, ""));
        self
    }

    /// Runs a script that must end with this code, and print this `part`. Returns its output.
    #[track_caller]
    fn expect(&self, script: &str, code: i32, part: &str) -> String {
        let output = shell(&format!("exec 2>&1\n{script}"), self.0.path()).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.code() == Some(code) && said.contains(part), "{script}: {said}");
        said
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }
}
