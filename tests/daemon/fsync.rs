//! These tests watch the system calls with which a command replaces a user's file.

use std::fs;
use std::process::Command;

use crate::process::skip;
use crate::support::environment::isolate;

#[test]
fn a_replaced_file_is_fsynced_before_its_rename_and_its_directory_afterwards() {
    if skip::without("strace") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().canonicalize().unwrap();
    fs::write(path.join("first.jangada"), "save second.jangada\n").unwrap();
    let mut strace = Command::new("strace");
    isolate(&mut strace).args(["-qqfy", "-o", "calls", "-e", "fsync,/rename"]).current_dir(&path);
    let output = strace.args([env!("CARGO_BIN_EXE_jangada"), "run", "first.jangada"]).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    let calls = fs::read_to_string(path.join("calls")).unwrap();
    let [file, rename, directory] = Vec::from_iter(calls.lines())[..] else { panic!("{calls}") };
    assert!(file.contains("fsync(") && file.contains("/.jangada-"), "{calls}");
    assert!(rename.contains("second.jangada"), "{calls}");
    assert!(directory.contains(&format!("<{}>)", path.display())), "{calls}");
}
