//! A server must not log a danger that `jangada doctor` does not report. So each warning and error
//! has a comment directly before it: `Finding:` with the codes under which `doctor` reports the
//! problem, or `No finding:` with the reason why it does not.

use std::fs;
use std::path::Path;

/// The crates whose code runs in a server, and logs there.
const SERVER_CRATES: [&str; 12] = [
    "archive",
    "daemon",
    "engine",
    "files",
    "host",
    "invariants",
    "machine",
    "net",
    "node",
    "raft",
    "s3",
    "storage",
];

/// Returns the codes in the manual's table. A test of the client compares that with the rules.
fn codes() -> Vec<&'static str> {
    let manual = include_str!("../../docs/monitoring.md");
    let table = manual.split("| code | finding |").nth(1).expect("the manual has the table");
    let (table, _) = table.split_once("\n\n").expect("a blank line ends the table");
    let first_cells = table.lines().filter_map(|row| row.split('|').nth(1));
    first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

/// Returns the lines that log a warning or an error without a valid comment, and counts all of them.
fn unexplained(path: &Path, codes: &[&str], count: &mut usize) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("the sources can be listed");
        let entries = entries.map(|entry| entry.expect("the sources can be listed").path());
        return entries.flat_map(|path| unexplained(&path, codes, count)).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return Vec::new();
    }

    let text = fs::read_to_string(path).expect("the sources can be read");
    let lines = Vec::from_iter(text.lines().map(str::trim));
    let mut faults = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let mut words = line.split(|it: char| !it.is_alphanumeric() && !"_!".contains(it));
        if !words.any(|word| ["warn!", "error!", "log!"].contains(&word)) {
            continue;
        }

        // A reason may take several lines, so search the whole comment above this line.
        *count += 1;
        let mut comment = lines[..index].iter().rev().take_while(|above| above.starts_with("//"));
        let is_explained = comment.any(|above| match above.strip_prefix("// Finding: ") {
            Some(list) => list.split(", ").all(|code| codes.contains(&code)),
            None => above.starts_with("// No finding: "),
        });
        if !is_explained {
            faults.push(format!("{}:{}", path.display(), index + 1));
        }
    }
    faults
}

#[test]
fn each_warning_of_a_server_has_a_finding_or_a_reason_why_not() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let codes = codes();
    let mut count = 0;
    let mut faults = Vec::new();
    for name in SERVER_CRATES {
        faults.extend(unexplained(&source.join(name), &codes, &mut count));
    }

    assert!(count > 100, "only {count} warnings were found");
    assert_eq!(faults, [""; 0], "add `// Finding: CODE` or `// No finding: REASON` before these");
}
