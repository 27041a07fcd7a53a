//! Lets a test skip itself on a machine that lacks a tool or a privilege. Cargo counts such a test
//! as passed; `scripts/check` names it in its summary, and fails with `CI=true`.

use std::io::Write;

/// Reports that the current test cannot check here what it is meant to.
pub(crate) fn because(why: &str) {
    let line = format!("\nSKIPPED test {}: {why}\n", std::thread::current().name().unwrap_or("?"));
    // The test harness would hide what `eprintln!` prints.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Returns whether a program is missing from the `PATH`, and if so reports the test as skipped.
pub(crate) fn without(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_missing = !std::env::split_paths(&path).any(|folder| folder.join(program).is_file());
    if is_missing {
        because(&format!("{program} is not installed"));
    }
    is_missing
}
