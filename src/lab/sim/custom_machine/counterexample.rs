//! When the simulation of a custom state machine fails, it reports a [`Counterexample`]: the shrunk
//! scenario, the likely cause, and the command that runs it again.
//!
//! The simulation runs *worlds*, which are scenarios that it generates from seeds. To *shrink* a
//! scenario is to remove as many statements as possible while it still fails. What is left suggests
//! the cause. For example, if a snapshot is left, the state machine probably omits part of its
//! state from snapshots.
//!
//! Some worlds rehearse an upgrade. They start with `install old`, which gives every server the
//! previous version of the state machine. `raise` later activates the new version, which runs the
//! machine's `migrate` function.

use std::env;
use std::fmt::{self, Formatter};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use jangada_engine::{Order, Servers};
use jangada_files::escape_control;
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Program, Statement, pluralize};

use super::SCENARIO_VARIABLE;
use super::run::{ERROR, INVARIANT, IS_BROKEN, PANIC, PROPERTY, UPGRADE};
use crate::sim::Violation;
use crate::sim::shrink::count_orders;

/// The maximum number of lines of the scenario that the report shows.
const SHOWN_LINES: usize = 60;

// The hints about the likely cause, of which `Counterexample::hint` chooses one.
const NOT_DETERMINISTIC: &str = "The same commands give different results, without any fault. \
    Does the state machine iterate\nover a HashMap or a HashSet, reply with one, read a clock, or \
    generate a random number?\nUse a BTreeMap, and put times and random numbers into the \
    command.";
const INCOMPLETE_SNAPSHOT: &str = "The failure occurs only after a snapshot. Is part of the state \
    missing from it: a field with\n#[serde(skip)], a static, or what your own `snapshot`, \
    `commit` or `export` leaves out?";
const NEEDS_RESTART: &str = "The failure occurs only after a restart. Does anything outlive the \
    state machine: a static, a file,\nor a change on disk before `commit`?";
const STOPS_SERVERS: &str = "Such a command stops every server that applies it, and so does a \
    panic of `wake` or `migrate`;\na panic in a query only fails that query. Check the input, and \
    refuse it in the reply.";
const NOT_STORED_YET: &str = "The failure needs a snapshot taken before the raise. Does a rule or \
    a query read a `Since`\nfield, which is not stored until then? Can each program read what the \
    other one has\nstored? Is anything else missing from a snapshot?";
const MIGRATION_DIFFERS: &str = "The failure occurs only after `raise`: `migrate` gives different \
    results. Does it iterate over\na HashMap or a HashSet, read a clock, or generate a random \
    number? Use a BTreeMap, and the\ntime of the context.";
const MIGRATION_BREAKS: &str = "The failure occurs only after `raise`: `migrate` produces this \
    state. A `Since` field has its\ndefault value until `migrate` fills it.";
const MIGRATION_STOPS: &str = "The failure occurs only after `raise`: `migrate` would stop every \
    server, and no server can roll\nback then. It must accept every state that the old program \
    can reach.";
const NEEDS_RAISE: &str = "The failure occurs only after `raise`. Look at `migrate`, and at what \
    the rules of the new\nversion do with a state that the old version has left.";
const ENDLESS: &str = "Does the state machine loop forever, or wait for something?";
const NEEDS_FAULTS: &str = "The failure does not occur when the same calls run sequentially. \
    Unless the state machine depends on\nsomething that seldom changes, this is a bug in jangada: \
    please report the scenario.";

/// A scenario in which a [`Simulation`](super::Simulation) fails. Both `Display` and `Debug` write
/// the whole report.
pub struct Counterexample(Box<Report>);

struct Report {
    /// The name of the state machine.
    machine: &'static str,
    scenario: Scenario,
    violation: Violation,
    /// The seed of the world that the scenario was shrunk from, and that world's number of
    /// *orders*. In the report, every statement besides settings and waits counts as an order.
    world: Option<(u64, usize)>,
    /// The file that contains the scenario, or the reason why there is none.
    file: io::Result<PathBuf>,
    /// The name of the test that runs the simulation, if it runs in a test.
    test: Option<String>,
}

/// The features of a scenario that point to the cause of its failure.
struct Features {
    /// Whether servers take snapshots, because of a setting or an order.
    has_snapshots: bool,
    /// Whether a server crashes or recovers.
    has_restarts: bool,
    /// Whether the scenario is a plain sequence of calls, apart from snapshots and restarts.
    is_sequence: bool,
    /// Whether the scenario installs the old program.
    is_upgrade: bool,
    /// Whether `raise` has completed the upgrade, which runs the machine's `migrate`.
    is_raised: bool,
    /// Whether a call follows the completed upgrade.
    calls_after_raise: bool,
}

impl Features {
    /// Collects the features from the settings and statements of a scenario.
    fn of(scenario: &Scenario) -> Self {
        let mut has_snapshots = scenario.snapshots.is_some();
        let mut has_restarts = false;
        let mut is_sequence = true;
        let mut is_upgrade = false;
        let mut is_raised = false;
        let mut calls_after_raise = false;
        for (_, statement) in scenario.statements() {
            // The statements are visited in order. So `raise` counts only after `install old`, and
            // a call, which is a `Statement::File`, counts only after such a `raise`.
            match statement {
                Statement::Install { program: Program::Old, .. } => is_upgrade = true,
                Statement::Raise => is_raised = is_upgrade,
                Statement::File { .. } => calls_after_raise = is_raised,
                Statement::Order(order) | Statement::Try(order) => match order {
                    Order::Snapshot(_) => has_snapshots = true,
                    Order::Crash(_) | Order::Recover(_) => has_restarts = true,
                    // A jump of all clocks is not a fault. It only lets time pass.
                    Order::ClockJump { servers: Servers::All, .. } => {}
                    _ => is_sequence = false,
                },
                Statement::Intervene(_)
                | Statement::TryIntervene(_)
                | Statement::TryFor { .. }
                | Statement::TryCall { .. } => {
                    is_sequence = false;
                }
                _ => {}
            }
        }
        Self { has_snapshots, has_restarts, is_sequence, is_upgrade, is_raised, calls_after_raise }
    }
}

/// Where a scenario comes from.
pub(super) enum Origin<'a> {
    /// A generated world. `scenario` is its original scenario, before shrinking.
    World { seed: u64, scenario: &'a Scenario },
    /// A saved scenario file that was replayed.
    File(&'a Path),
    /// There is no scenario to run. The failure was found by comparing the types of the old and the
    /// new version of the state machine.
    Types,
}

impl Counterexample {
    /// Creates the report. If the scenario comes from a generated world, also saves it to a new
    /// file, so that it can be replayed.
    pub(super) fn new(
        machine: &'static str,
        scenario: Scenario,
        violation: Violation,
        origin: &Origin<'_>,
        test: Option<&str>,
    ) -> Self {
        let (world, file) = match *origin {
            Origin::World { seed, scenario: original } => {
                let text = format!("# {}\n{scenario}", headline(machine, &violation));
                (Some((seed, count_orders(original))), save(machine, &text))
            }
            Origin::File(path) => (None, std::path::absolute(path)),
            // There is no file. The report has no scenario either, so it never shows this error.
            Origin::Types => (None, Err(io::ErrorKind::NotFound.into())),
        };
        let test = test.map(str::to_owned);
        Self(Box::new(Report { machine, scenario, violation, world, file, test }))
    }

    /// Returns the seed that failed. Returns `None` if the failure came from a saved scenario, or
    /// from checking the types of an upgrade.
    pub fn seed(&self) -> Option<u64> {
        self.0.world.map(|(seed, _)| seed)
    }

    /// Returns the property that was violated, and how.
    pub fn violation(&self) -> &Violation {
        &self.0.violation
    }

    /// Returns the shortest scenario that was found to fail. It spells out every call, so it can
    /// be replayed without the simulation's generator of commands.
    pub fn scenario(&self) -> &Scenario {
        &self.0.scenario
    }

    /// Returns how many statements the scenario has, besides settings and waits.
    pub fn orders(&self) -> usize {
        count_orders(&self.0.scenario)
    }

    /// Returns the file that contains the scenario, or `None` if no file was written.
    pub fn file(&self) -> Option<&Path> {
        self.0.file.as_deref().ok()
    }

    /// Returns a hint about the likely cause, or `None` if there is no useful hint. Every statement
    /// that survived shrinking is needed for the failure, so the scenario points to the cause.
    fn hint(&self) -> Option<&'static str> {
        let Report { scenario, violation, .. } = &*self.0;

        // Find out which features the scenario needs.
        let Features {
            has_snapshots,
            has_restarts,
            is_sequence,
            is_upgrade,
            is_raised,
            calls_after_raise,
        } = Features::of(scenario);

        // Choose the first hint that fits these features and the kind of violation.
        if violation.is_endless() {
            return Some(ENDLESS);
        }
        // A user-defined property, or a mistake in an upgrade, gets no hint.
        if violation.property.starts_with(PROPERTY) || violation.property.starts_with(UPGRADE) {
            return None;
        }

        // The state machine is the likely culprit if it has broken its own invariant, has stopped a
        // server, or has given different results on two of its copies. But jangada is more likely
        // at fault if the failure needs faults or concurrent calls, and involves no snapshot.
        let breaks_invariant = violation.property.starts_with(INVARIANT);
        let stops_server = violation.property.starts_with(PANIC) || violation.property == ERROR;
        let is_machine_violation = breaks_invariant || stops_server || violation.is_difference();
        let needs_faults = !is_sequence && !has_snapshots;
        if !is_machine_violation || needs_faults {
            // A scenario file may have been written by hand, so its faults are not necessarily
            // needed. Only a shrunk world, which has a seed, gets this hint.
            let is_shrunk = self.seed().is_some();
            is_shrunk.then_some(NEEDS_FAULTS)
        } else if has_snapshots && is_upgrade && !is_raised {
            Some(NOT_STORED_YET)
        } else if has_snapshots {
            Some(INCOMPLETE_SNAPSHOT)
        } else if has_restarts {
            Some(NEEDS_RESTART)
        } else if calls_after_raise {
            Some(NEEDS_RAISE)
        } else if is_raised && breaks_invariant {
            Some(MIGRATION_BREAKS)
        } else if is_raised && stops_server {
            Some(MIGRATION_STOPS)
        } else if is_raised {
            Some(MIGRATION_DIFFERS)
        } else if breaks_invariant {
            // The calls alone break the invariant, so the scenario says all there is to say.
            None
        } else if stops_server {
            Some(STOPS_SERVERS)
        } else {
            Some(NOT_DETERMINISTIC)
        }
    }

    /// Writes the shell command that replays the scenario.
    fn write_replay(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let file = match &self.0.file {
            Ok(file) => file.to_string_lossy(),
            Err(error) => return write!(f, "The scenario could not be saved: {error}"),
        };

        // An environment variable selects the scenario. On Windows, use the syntax of PowerShell.
        let variable = if cfg!(windows) {
            format!("$env:{SCENARIO_VARIABLE}='{}';", file.replace('\'', "''"))
        } else {
            format!("{SCENARIO_VARIABLE}={}", shell_word(&file))
        };
        let Some(test) = &self.0.test else {
            return write!(f, "To replay it, run this program again with:\n\n    {variable}");
        };

        let package = match env::var("CARGO_PKG_NAME") {
            Ok(name) => format!(" -p {}", shell_word(&name)),
            Err(_) => String::new(),
        };
        let test = shell_word(test);
        let target = target_option().unwrap_or_default();
        write!(f, "To replay it:\n\n    {variable} cargo test{package}{target} -- --exact {test}")
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Report { machine, scenario, violation, world, .. } = &*self.0;
        writeln!(f, "{}", headline(machine, violation))?;
        // For a broken invariant, the headline already says all that the violation's text does.
        if !violation.property.starts_with(INVARIANT) {
            write_indented(f, violation.text.lines())?;
        }
        if scenario.steps.is_empty() {
            return Ok(());
        }

        // Show the scenario, or its beginning if it is long.
        let orders = pluralize(self.orders(), "order");
        match world {
            Some((seed, original_count)) => {
                writeln!(f, "\nSeed {seed} has {original_count} orders; shrunk to {orders}:")?;
            }
            None => writeln!(f, "\nThe scenario has {orders}:")?,
        }
        let text = scenario.to_string();
        let omitted = text.lines().count().saturating_sub(SHOWN_LINES);
        let footer = (omitted > 0).then(|| format!("# and {}", pluralize(omitted, "more line")));
        write_indented(f, text.lines().take(SHOWN_LINES).chain(footer.as_deref()))?;

        if let Some(hint) = self.hint() {
            writeln!(f, "\n{hint}")?;
        }
        writeln!(f)?;
        self.write_replay(f)
    }
}

impl fmt::Debug for Counterexample {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Counterexample {}

/// Returns a summary of the violation in one line. The prefix of the property's name tells which
/// kind of violation it is.
fn headline(machine: &str, violation: &Violation) -> String {
    let property = escape_control(&violation.property);
    if let Some(mistake) = property.strip_prefix(UPGRADE) {
        return format!("the upgrade of `{machine}` {mistake}");
    }
    match property.strip_prefix(PANIC) {
        Some(location) => format!("`{machine}` panics at {location}"),
        None if property.starts_with(INVARIANT) || property.starts_with(PROPERTY) => {
            format!("`{machine}`: {property}{IS_BROKEN}")
        }
        None if property == ERROR => format!("`{machine}` returns an error"),
        None if violation.is_difference() => format!("`{machine}` gives inconsistent results"),
        None => format!("a cluster of `{machine}` violates {property}"),
    }
}

fn write_indented<'a>(
    f: &mut Formatter<'_>,
    mut lines: impl Iterator<Item = &'a str>,
) -> fmt::Result {
    writeln!(f)?;
    lines.try_for_each(|line| writeln!(f, "{}", format!("    {}", escape_control(line)).trim_end()))
}

/// Saves a scenario in a new file, and returns its path. The file is in cargo's target directory if
/// this program runs from there, and otherwise in the temporary directory.
fn save(machine: &str, text: &str) -> io::Result<PathBuf> {
    let program = env::current_exe().unwrap_or_default();
    // Cargo marks its target directory with the file `CACHEDIR.TAG`.
    let target = program.ancestors().find(|folder| folder.join("CACHEDIR.TAG").is_file());
    let folder = match target.map(|target| target.join("jangada")) {
        Some(folder) if std::fs::create_dir_all(&folder).is_ok() => folder,
        _ => env::temp_dir(),
    };

    let prefix = machine.replace(|c: char| !c.is_ascii_alphanumeric(), "_") + "-";
    let mut builder = tempfile::Builder::new();
    builder.prefix(&prefix).suffix(".jangada");
    let mut file = builder.tempfile_in(folder)?;
    file.write_all(text.as_bytes())?;
    let (_, path) = file.keep()?;
    Ok(path)
}

/// Returns the `--example` option that `cargo test` needs if this program is an example. An
/// example's executable is `examples/NAME-HASH`.
fn target_option() -> Option<String> {
    let program = env::current_exe().ok()?;
    let (name, _) = program.file_stem()?.to_str()?.rsplit_once('-')?;
    // Cargo replaces `-` with `_` in the file name, so use a glob pattern that matches either.
    let pattern = shell_word(&name.replace('_', "?"));
    program.parent()?.ends_with("examples").then(|| format!(" --example {pattern}"))
}

/// Quotes a text for a POSIX shell, if necessary.
fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:".contains(c)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
