//! Checks a scenario before `jangada run --cluster` runs it on real processes. Some commands, such
//! as disk faults and clock jumps, work only in a sandbox, and are reported before anything starts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jangada_engine::Order;
use jangada_lab::internal::ONLY_IN_A_SANDBOX;
use jangada_lab::run::read_scenario;
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{MAX_BYTES, Setting, Statement, Variables, parse};
use jangada_storage::DiskKind;

/// The most levels of nested `submit` that are checked.
const MAX_DEPTH: usize = 8;

// The reasons for which an order is unsupported. `LOST` is for the orders that bring a server back
// after the loss of a disk.
const DISK: &str =
    "the disks of processes are real: a scenario cannot make them fail, stall or lose data";
const CLOCK: &str = "processes use the clock of this host, which a scenario cannot change";
const LOST: &str =
    "no server of a cluster of processes has lost its disk; this command works only in a sandbox";

/// Returns an error message for each unsupported line of a scenario, including the scenarios that
/// it runs with `submit`. `path` is the scenario's file.
pub fn unsupported_lines(scenario: &Scenario, path: &Path) -> Vec<String> {
    let mut errors = Vec::new();
    let mut seen = BTreeSet::new();
    if let Ok(canonical) = path.canonicalize() {
        seen.insert(canonical);
    }
    check(scenario, path, MAX_DEPTH, &mut seen, &mut errors);
    errors
}

/// Adds a message to `errors` for each unsupported line of a scenario. Follows `submit` into other
/// scenarios for up to `depth` levels. `seen` holds the canonical paths of the files that were
/// checked, so that each file is checked only once.
fn check(
    scenario: &Scenario,
    path: &Path,
    depth: usize,
    seen: &mut BTreeSet<PathBuf>,
    errors: &mut Vec<String>,
) {
    let error = |number: usize, line: &str, why: &str| {
        let path = path.display();
        format!("{path}:{number}: not for a cluster of processes: {why}\n    {line}")
    };

    // Report a `disks` setting that asks for simulated disks.
    if let Some(kind) = scenario.disks
        && kind != DiskKind::default()
    {
        let setting = Statement::Setting(Setting::Disks(kind));
        // Parsed settings have no line numbers, so find the line in the file. A pipe cannot be read
        // again, so its setting is reported as line 0.
        let text = if path.is_file() {
            jangada_text::read(path, MAX_BYTES as u64).unwrap_or_default()
        } else {
            String::new()
        };
        let is_the_setting = |line: &str| {
            parse(line, &Variables::new()).is_ok_and(|it| it.as_ref() == Some(&setting))
        };
        let number = text.lines().position(is_the_setting).map_or(0, |index| index + 1);
        errors.push(error(number, &setting.to_string(), DISK));
    }

    for (step, statement) in scenario.statements() {
        // For `try for TIME LINE`, check the inner line.
        let statement = match statement {
            Statement::TryFor { line, .. } => *line,
            statement => statement,
        };
        let why = match &statement {
            Statement::Order(order) | Statement::Try(order) => unsupported_reason(order),
            // A line such as `cut 1 <-> 2` has the same order for each direction. Check one of
            // them.
            Statement::BothWays { there, .. } => unsupported_reason(there),
            _ if statement.needs_sandbox() => Some(ONLY_IN_A_SANDBOX),
            Statement::Submit(other) if depth > 0 => {
                let folder = path.parent().unwrap_or(Path::new(""));
                let other = jangada_text::resolve(folder, Path::new(other));
                if let Some(submitted) = read_unless_seen(&other, seen) {
                    check(&submitted, &other, depth - 1, seen, errors);
                }
                None
            }
            _ => None,
        };
        if let Some(why) = why {
            errors.push(error(step.number, step.text.trim(), why));
        }
    }
}

/// Reads the scenario at `path`, and adds its file to `seen`. Returns `None` if the file was seen
/// before, is not a regular file, or cannot be read. Running the scenario will report a read error.
fn read_unless_seen(path: &Path, seen: &mut BTreeSet<PathBuf>) -> Option<Scenario> {
    let canonical = path.canonicalize().ok()?;
    if !canonical.is_file() {
        return None;
    }
    let is_new = seen.insert(canonical.clone());
    if is_new { read_scenario(&canonical).ok() } else { None }
}

/// Returns why a cluster of processes cannot carry out this order, or `None` if it can.
pub(super) fn unsupported_reason(order: &Order) -> Option<&'static str> {
    match order {
        Order::DiskLatency { .. } | Order::DiskStall(_) | Order::DiskFault { .. } => Some(DISK),
        Order::ClockRate { .. } | Order::ClockJump { .. } => Some(CLOCK),
        Order::Rejoin(_) | Order::Salvage(_) => Some(LOST),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_unsupported_lines() {
        let text = "# a storm\nservers 3\ndisks simulated\nwait leader\nlet a = leader\n\
                    clock-rate $a 2\ncrash $a\ntry rejoin $a\nbug votes-twice\n";
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("storm.jangada");
        std::fs::write(&path, text).unwrap();
        let found = unsupported_lines(&read_scenario(&path).unwrap(), &path);
        let expected = [
            (3, "disks simulated"),
            (6, "clock-rate $a 2"),
            (8, "try rejoin $a"),
            (9, "bug votes-twice"),
        ];
        assert_eq!(found.len(), expected.len());
        for (error, (number, line)) in found.iter().zip(expected) {
            assert!(error.contains(&format!("storm.jangada:{number}: ")), "{error}");
            assert!(error.ends_with(&format!("\n    {line}")), "{error}");
        }
        // A scenario that submits it has the same unsupported lines.
        let other = folder.path().join("other.jangada");
        std::fs::write(&other, "submit storm.jangada\n").unwrap();
        assert_eq!(unsupported_lines(&read_scenario(&other).unwrap(), &other), found);
        // Each line is reported once, however often it is submitted.
        std::fs::write(&other, "submit storm.jangada\nsubmit ./other.jangada\n".repeat(4)).unwrap();
        assert_eq!(unsupported_lines(&read_scenario(&other).unwrap(), &other), found);
    }
}
