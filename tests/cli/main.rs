//! These tests run the `jangada` program without a cluster of processes, and check what it prints
//! and how it exits.
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]

mod cert;
mod check_history;
mod console;
mod diagram;
mod help;
mod input;
mod lesson;
mod manual;
#[path = "../support/mod.rs"]
mod support;
// The manual describes the default build.
#[cfg(not(feature = "museum"))]
mod reference;
mod run;
mod save;
mod settings;
mod sim;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use support::environment::isolate;
use support::generated;

/// Runs the program in the folder of the project.
fn jangada(arguments: &[&str]) -> Output {
    jangada_in(Path::new("."), arguments)
}

fn jangada_in(directory: &Path, arguments: &[&str]) -> Output {
    console(directory, arguments, "")
}

/// Runs the program in a folder on these lines.
fn console(directory: &Path, arguments: &[&str], lines: &(impl AsRef<[u8]> + ?Sized)) -> Output {
    let mut child = isolate(&mut Command::new(env!("CARGO_BIN_EXE_jangada")))
        .args(arguments)
        .current_dir(directory)
        .env("HOME", directory.canonicalize().unwrap().join("home"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A program that ends early reads no further.
    let _ = child.stdin.take().unwrap().write_all(lines.as_ref());
    child.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
