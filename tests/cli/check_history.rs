//! These tests cover `jangada check-history`, and the commands that write the histories that it
//! checks.

use std::fs;

use jangada::invariants::{Answer, Call, History, Operation, Outcome};

use crate::{jangada_in, text};

/// Checks a history from a file. Returns the exit status and the output.
fn check(calls: Vec<Call>) -> (i32, String) {
    let directory = tempfile::tempdir().unwrap();
    let mut lines = Vec::new();
    History::from_calls(calls).unwrap().write_lines(&mut lines).unwrap();
    fs::write(directory.path().join("calls.jsonl"), lines).unwrap();
    let output = jangada_in(directory.path(), &["check-history", "calls.jsonl"]);
    (output.status.code().unwrap(), text(&output.stdout) + &text(&output.stderr))
}

fn call(operation: Operation, [invoked, at]: [u64; 2], outcome: Outcome) -> Call {
    Call { client: 1, operation, invoked, answer: Some(Answer { at, outcome }) }
}

#[test]
fn the_exit_code_tells_the_verdict() {
    let name = || "a".to_owned();
    let create = Operation::Create { name: name(), content: "x".into(), replace: false };
    for (seen, expected, mark, verdict) in [
        ("x", 0, "ok   calls.jsonl (", "\nlinearizable: 2 calls on 1 file, "),
        ("y", 1, "FAIL calls.jsonl (", "\nnot linearizable: no order of the calls on a "),
    ] {
        let read = Operation::Read { name: name() };
        let (code, said) = check(vec![
            call(create.clone(), [0, 1], Outcome::Done),
            call(read, [2, 3], Outcome::Observed(seen.into())),
        ]);
        assert_eq!(code, expected, "{said}");
        assert!(said.starts_with(mark) && said.contains(verdict), "{said}");
    }
}

#[test]
fn a_run_writes_the_history_that_is_checked() {
    let directory = tempfile::tempdir().unwrap();
    let scenario = "wait leader\nload a.jangada as a\n& append a x\ncrash leader\nwait jobs\n\
                    cat a\nhistory inside.jsonl\n";
    fs::write(directory.path().join("a.jangada"), scenario).unwrap();
    let output = jangada_in(directory.path(), &["run", "--history", "all.jsonl", "a.jangada"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    for name in ["all.jsonl", "inside.jsonl"] {
        let output = jangada_in(directory.path(), &["check-history", name]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let said = text(&output.stdout);
        assert!(said.contains("linearizable: 3 calls on 1 file"), "{said}");
    }
    // The keyword `history` does not overwrite an existing file.
    let output = jangada_in(directory.path(), &["run", "a.jangada"]);
    assert_eq!(output.status.code(), Some(1));
    let said = text(&output.stderr);
    assert!(said.contains("inside.jsonl exists; choose another name"), "{said}");
}

#[test]
fn reads_standard_input() {
    let line = r#"{"client":1,"operation":{"read":{"name":"a"}},"invoked":5,"answer":null}"#;
    let output =
        crate::console(".".as_ref(), &["check-history", "-"], &format!("\u{feff}{line}\r\n"));
    let said = text(&output.stdout);
    assert!(said.starts_with("ok   standard input") && said.contains(": 1 calls"), "{output:?}");
}

#[test]
fn reports_unreadable_histories() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("bad.jsonl"), "\n{\"client\":1}\n").unwrap();
    for (file, expected) in [
        ("bad.jsonl", "bad.jsonl: line 2: this is not a call: missing field `operation`"),
        ("/dev/zero", "/dev/zero: line 1 has a zero byte"),
        ("none.jsonl", "none.jsonl: No such file"),
    ] {
        let output = jangada_in(directory.path(), &["check-history", file]);
        assert_eq!(output.status.code(), Some(2));
        let said = text(&output.stderr);
        assert!(said.starts_with(expected), "{said}");
    }
}
