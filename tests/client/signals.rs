//! These tests check what the client commands do when they are interrupted, or when nobody reads
//! their output.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::json;

use crate::fake_servers::{TAG, headers_of, mute, nobody};
use crate::helpers::{client_command, listen};
use crate::process::{send_signal, until};

/// The beginning of a download that is never finished.
fn head_of_content(length: usize) -> String {
    let headers = headers_of("");
    format!("HTTP/1.1 200 OK\r\nETag: {TAG}\r\n{headers}\r\nContent-Length: {length}\r\n\r\n")
}

/// Starts the program and waits until it has connected. A `get` has then received 13 of 100 bytes.
fn under_way(folder: &Path, arguments: &[&str]) -> (Child, TcpStream) {
    let (listener, endpoint) = listen();
    let child = client_command(&endpoint, arguments)
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut stream, _) = listener.accept().unwrap();
    let mut piece = [0; 1024];
    assert!(stream.read(&mut piece).unwrap() > 0);
    if arguments[0] == "get" {
        write!(stream, "{}the beginning", head_of_content(100)).unwrap();
        // Its file is in the folder, but has no name yet.
        let folder = folder.canonicalize().unwrap();
        let open = format!("/proc/{}/fd", child.id());
        let files = || std::fs::read_dir(&open).unwrap().flatten();
        let targets = || files().filter_map(|file| std::fs::read_link(file.path()).ok());
        until("it writes", || targets().any(|file| file.starts_with(&folder)).then_some(()));
    }
    (child, stream)
}

/// Sends a signal to the program and waits for its end. Returns the signal that ended it, and its
/// error output.
fn interrupt(mut child: Child, signal: &str) -> (Option<i32>, String) {
    send_signal(child.id(), signal);
    let mut error = String::new();
    child.stderr.take().unwrap().read_to_string(&mut error).unwrap();
    (child.wait().unwrap().signal(), error)
}

/// The command dies of the signal: otherwise a shell would go on with its script.
#[test]
fn an_interrupted_command_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    for (name, number) in [("INT", 2), ("TERM", 15)] {
        let (child, _stream) = under_way(folder.path(), &["get", "a"]);
        let result = interrupt(child, name);
        assert_eq!(result, (Some(number), "jangada: interrupted\n".to_owned()));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
    // A program that is killed cannot clean up.
    let (child, _stream) = under_way(folder.path(), &["get", "a"]);
    assert_eq!(interrupt(child, "KILL"), (Some(9), String::new()));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    // The server may have received this request.
    let (child, _stream) = under_way(folder.path(), &["rm", "a"]);
    let (signal, error) = interrupt(child, "INT");
    assert_eq!(signal, Some(2));
    assert!(error.contains("not known whether the change was made"), "{error}");
}

/// Whether a process handles SIGINT.
fn handles_interrupt(process: u32) -> Option<()> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let handled = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
    let handled = u64::from_str_radix(handled.trim(), 16).unwrap();
    (handled & 2 != 0).then_some(())
}

/// It reads everything before it asks a server, which takes minutes for a large backup.
#[test]
fn a_restore_that_checks_its_backup_can_be_interrupted() {
    let folder = tempfile::tempdir().unwrap();
    let contents = folder.path().join("contents");
    std::fs::create_dir(&contents).unwrap();
    let hash = blake3::hash(b"").to_string();
    // It takes no space on the disk, but many seconds to read.
    let size = 32_u64 << 30;
    std::fs::File::create(contents.join(&hash)).unwrap().set_len(size).unwrap();
    let uuid = uuid::Uuid::nil();
    let file = json!({ "name": "a", "size": size, "hash": hash, "uuid": uuid, "revision": 1 });
    let manifest = json!({ "format": "jangada-backup-1", "index": 1, "files": [file] });
    std::fs::write(folder.path().join("manifest.json"), manifest.to_string()).unwrap();
    let child = client_command(&mute(), &["restore", "."])
        .current_dir(folder.path())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    until("it handles the signal", || handles_interrupt(child.id()));
    assert_eq!(interrupt(child, "INT"), (Some(2), "jangada: interrupted\n".to_owned()));
}

/// Nobody may ever read the output.
#[test]
fn a_command_that_prints_into_a_full_pipe_can_be_ended() {
    let folder = tempfile::tempdir().unwrap();
    let (mut child, mut stream) = under_way(folder.path(), &["cat", "a"]);
    write!(stream, "{}", head_of_content(1_000_000)).unwrap();
    stream.write_all(&[b'x'; 256 << 10]).unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(interrupt(child, "TERM"), (Some(15), String::new()));
}

/// As in `jangada watch | head -1`: the next change may never come.
#[test]
fn a_watch_that_nobody_reads_ends() {
    let folder = tempfile::tempdir().unwrap();
    let watch = ["watch", "--from", "0"];
    let (mut child, _stream) = under_way(folder.path(), &watch);
    drop(child.stdout.take());
    assert_eq!(child.wait().unwrap().code(), Some(0));
    // The reader may be gone before the command starts.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let status = client_command(&mute(), &watch).stdout(writer).status().unwrap();
    assert_eq!(status.code(), Some(0));
}

/// As in `set -o pipefail; jangada status | grep -q leader`.
#[test]
fn a_failure_is_reported_though_nobody_reads_the_output() {
    for format in ["table", "json"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut status = client_command(&nobody(), &["status", "-o", format]);
        assert_eq!(status.stdout(writer).status().unwrap().code(), Some(4), "{format}");
    }
}
