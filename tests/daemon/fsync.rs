//! These tests watch the system calls with which a command replaces a user's file.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use crate::process::skip;
use crate::support::environment::isolate;

/// Runs `save` under strace with these arguments. Returns its output, its calls and its directory.
fn save(arguments: &[&str]) -> (Output, String, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().canonicalize().unwrap();
    fs::write(path.join("first.jangada"), "save second.jangada\n").unwrap();
    let mut strace = Command::new("strace");
    isolate(&mut strace).args(["-qqfy", "-o", "calls", "-e", "fsync,/rename"]).args(arguments);
    strace.args([env!("CARGO_BIN_EXE_jangada"), "run", "first.jangada"]).current_dir(&path);
    (strace.output().unwrap(), fs::read_to_string(path.join("calls")).unwrap(), path)
}

#[test]
fn a_replaced_file_is_fsynced_before_its_rename_and_its_directory_afterwards() {
    if skip::without("strace") {
        return;
    }
    let (output, calls, path) = save(&[]);
    assert!(output.status.success(), "{output:?}");
    let [file, rename, directory] = Vec::from_iter(calls.lines())[..] else { panic!("{calls}") };
    assert!(file.contains("fsync(") && file.contains("/.jangada-"), "{calls}");
    assert!(rename.contains("second.jangada"), "{calls}");
    assert!(directory.contains(&format!("<{}>)", path.display())), "{calls}");
}

#[test]
fn a_failed_fsync_of_the_directory_is_an_error_unless_the_file_system_has_no_such_call() {
    if skip::without("strace") {
        return;
    }
    for (error, is_tolerated) in [("EIO", false), ("EPERM", false), ("EINVAL", true)] {
        let (output, ..) = save(&["-e", &format!("inject=fsync:error={error}:when=2")]);
        assert_eq!(output.status.success(), is_tolerated, "{error}: {output:?}");
    }
}
