//! `jangada museum` enables known bugs, one at a time, and checks that the simulation finds them.
//! The *museum* is the collection of those bugs. The command exists only in a build with the
//! feature `museum`.
//!
//! There are two simulations. Each derives a run from a *seed*, which determines all random
//! choices:
//!
//! - The simulation of the engine finds most bugs. It expands a seed into a *world*, which is a
//!   generated scenario. The commands of that scenario, such as `crash 2`, are its *orders*.
//! - The simulation of the whole server finds the bugs in HTTP, S3 and the tools. It expands a seed
//!   into a *plan*, which consists of *steps*.
//!
//! For each bug, the command tries seeds until a run violates a property, and checks that the same
//! run passes without the bug. It then *shrinks* the run, which means removing steps for as long as
//! the violation remains.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use jangada::museum::{self, Bug, BugInfo, FOUND_BY_TEST};
use jangada::script::Scenario;
use jangada::sim::{self, World, WorldOptions};
use jangada_whole::internal::Plan;
use serde_json::json;

use super::{Outcome, failed, print_error, stopwatch};

/// The simulation of the whole server must find each of its bugs within this many seeds.
const MAX_WHOLE_SEEDS: u64 = 2_000;
/// The stack size of a worker thread. In a build without optimizations, a whole server needs as
/// much stack as a main thread has.
const STACK_BYTES: usize = 8 << 20;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The bugs to look for [default: all that the simulation should find]
    #[arg(value_name = "BUG")]
    bugs: Vec<Bug>,
    /// The maximum number of seeds to try for each bug; at most 2000 for whole-server bugs
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    seeds: u64,
    /// First try the seeds recorded in this file, which --table wrote
    #[arg(long, value_name = "FILE", conflicts_with = "table")]
    known: Option<PathBuf>,
    /// The maximum number of runs spent shrinking each scenario; 0 disables shrinking
    #[arg(long, value_name = "N", default_value_t = 600)]
    runs: u64,
    /// How many bugs to look for at a time [default: one per processor]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Write a JSON report to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results to this file, in the form of tests/golden/museum.md
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    /// Write the shortest scenario or the command that reproduces each bug to this directory
    #[arg(long, value_name = "FOLDER")]
    scenarios: Option<PathBuf>,
}

/// The result of the search for one bug.
struct Finding {
    bug: Bug,
    /// The number of seeds that were run, including the one that exposed the bug.
    seeds: u64,
    /// The wall-clock time that those seeds took.
    wall: Duration,
    /// How the bug was exposed; `None` if no seed exposed it.
    caught: Option<Caught>,
}

/// How a bug was exposed.
struct Caught {
    /// The name of the property that was violated.
    property: String,
    /// The number of orders in the scenario, or of steps in the plan for the whole server.
    orders: usize,
    /// The scenario, or the command that runs the plan.
    replay: String,
}

/// Searches for the bugs. Exits with 1 if one was not found.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    // By default, leave out the bugs that only a dedicated test can find. `FOUND_BY_TEST` marks the
    // bugs that the simulation of the engine misses, but the whole server may still expose them.
    let is_simulated = |bug: &Bug| bug.needs_whole_server() || bug.info().breaks != FOUND_BY_TEST;
    let bugs = match arguments.bugs.as_slice() {
        [] => Bug::ALL.iter().copied().filter(is_simulated).collect(),
        named => named.to_vec(),
    };
    let bugs = &bugs[..];
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.jobs.map_or(processors, usize::from);

    // Assertions catch many of the bugs. Do not print their panics.
    std::panic::set_hook(Box::new(|_| {}));

    let outcome = look_for_all(bugs, arguments, jobs).and_then(|findings| {
        let missed = findings.iter().filter(|finding| finding.caught.is_none()).count();
        println!("{} of {} bugs caught", findings.len() - missed, findings.len());
        if let Some(path) = &arguments.json {
            fs::write(path, format!("{:#}\n", as_json(&findings)))?;
        }
        if let Some(path) = &arguments.table {
            fs::write(path, table(&findings))?;
        }
        if let Some(folder) = &arguments.scenarios {
            write_scenarios(&findings, folder)?;
        }
        Ok(missed)
    });

    match outcome {
        Ok(0) => Ok(ExitCode::SUCCESS),
        Ok(_) => Ok(ExitCode::FAILURE),
        Err(error) => Err(failed(format!("jangada: the search was aborted: {error}"))),
    }
}

/// Searches for the bugs on several threads. Which bug is enabled is a thread-local setting.
fn look_for_all(bugs: &[Bug], arguments: &Arguments, jobs: usize) -> io::Result<Vec<Finding>> {
    let next_index = AtomicUsize::new(0);
    let known_table = match &arguments.known {
        Some(path) => fs::read_to_string(path)?,
        None => String::new(),
    };

    std::thread::scope(|scope| {
        // Each worker takes the next bug from the list until none is left.
        let (sender, results) = mpsc::channel();
        for _ in 0..jobs {
            let sender = sender.clone();
            let next_index = &next_index;
            let known_table = &known_table;
            let work = move || {
                while let Some(bug) = bugs.get(next_index.fetch_add(1, Ordering::Relaxed)) {
                    let finding = look_for(*bug, known_seed(known_table, *bug), arguments);
                    if sender.send(finding).is_err() {
                        return;
                    }
                }
            };
            let thread = std::thread::Builder::new().name("museum".to_owned());
            thread.stack_size(STACK_BYTES).spawn_scoped(scope, work)?;
        }
        // Drop the original sender, so that the loop below ends when all workers have finished.
        drop(sender);

        // Print the findings as they arrive, but return them sorted by bug.
        let mut findings = Vec::new();
        for finding in results {
            let finding = finding?;
            println!("{}", line(&finding));
            findings.push(finding);
        }
        findings.sort_by_key(|finding| finding.bug);
        Ok(findings)
    })
}

/// Returns the seed that exposed a bug, according to the output of `--table`. Seeds count from 0,
/// so it is one less than the column `seeds`.
fn known_seed(table: &str, bug: Bug) -> Option<u64> {
    let start = format!("| `{bug}` |");
    let row = table.lines().find(|line| line.starts_with(&start))?;
    // A row ends with `| seeds | seconds | orders |`, and the text after the last `|` is empty.
    let seeds: u64 = row.rsplit('|').nth(3)?.trim().parse().ok()?;
    seeds.checked_sub(1)
}

/// Tries seeds, the `known` one first, until one exposes the bug, and then shrinks that scenario.
fn look_for(bug: Bug, known: Option<u64>, arguments: &Arguments) -> io::Result<Finding> {
    if bug.needs_whole_server() {
        return Ok(look_in_whole_server(bug, known, arguments));
    }

    museum::switch_on(bug);
    let elapsed = stopwatch();
    for (seed, seeds_tried) in known.into_iter().chain(0..arguments.seeds).zip(1..) {
        let world = World::expand(seed, WorldOptions::default());
        if let Some(violation) = sim::run(&world)?.violation
            && is_caused_by(bug, &world)?
        {
            let wall = elapsed();
            // A shorter scenario is evidence of the bug only if it passes without the bug.
            let mut passes_without_bug = |scenario: &Scenario| {
                run_without(bug, || sim::run_scenario(scenario))
                    .map(|violation| violation.is_none())
            };
            let shrunk =
                sim::shrink(&world, &violation, arguments.runs, Some(&mut passes_without_bug))?;
            let caught = Caught {
                property: shrunk.violation.property,
                orders: shrunk.orders,
                replay: shrunk.scenario.to_string(),
            };
            return Ok(Finding { bug, seeds: seeds_tried, wall, caught: Some(caught) });
        }
    }
    Ok(Finding { bug, seeds: arguments.seeds, wall: elapsed(), caught: None })
}

/// Does the same as `look_for`, in the simulation of the whole server.
fn look_in_whole_server(bug: Bug, known: Option<u64>, arguments: &Arguments) -> Finding {
    // The bug of this thread's previous search may still be enabled.
    museum::switch_off();
    let elapsed = stopwatch();
    let max_seeds = arguments.seeds.min(MAX_WHOLE_SEEDS);
    for (seed, seeds_tried) in known.into_iter().chain(0..max_seeds).zip(1..) {
        let mut plan = Plan::new(seed);
        plan.bug = Some(bug);
        let Some(violation) = plan.run().violation else { continue };
        if let Some(other) = Plan::new(seed).run().violation {
            print_error(&format!("seed {seed} also fails without the bug: {other}"));
            continue;
        }

        let wall = elapsed();
        if arguments.runs > 0 {
            plan = plan.shrink(&violation);
        }
        let caught = Caught {
            property: violation.property.to_owned(),
            orders: plan.step_count(),
            replay: format!("{}\n", plan.command()),
        };
        return Finding { bug, seeds: seeds_tried, wall, caught: Some(caught) };
    }
    Finding { bug, seeds: max_seeds, wall: elapsed(), caught: None }
}

/// Returns whether `bug` has caused the violation in `world`, by running that world again without
/// the bug. Prints a message if it still fails.
fn is_caused_by(bug: Bug, world: &World) -> io::Result<bool> {
    let violation = run_without(bug, || sim::run(world))?;
    if let Some(violation) = &violation {
        print_error(&format!("seed {} also fails without the bug: {violation}", world.seed));
    }
    Ok(violation.is_none())
}

/// Runs a simulation with `bug` temporarily disabled, and returns its violation, if any.
fn run_without(
    bug: Bug,
    run: impl FnOnce() -> io::Result<sim::Outcome>,
) -> io::Result<Option<sim::Violation>> {
    museum::switch_off();
    let outcome = run();
    museum::switch_on(bug);
    outcome.map(|outcome| outcome.violation)
}

/// Formats a finding as one line for the terminal.
fn line(finding: &Finding) -> String {
    let Finding { bug, seeds, wall, caught } = finding;
    let unit = if bug.needs_whole_server() { "steps" } else { "orders" };
    let outcome = match caught {
        Some(Caught { property, orders, .. }) => format!("{property}, {orders} {unit}"),
        None => "NOT CAUGHT".to_owned(),
    };
    format!("{bug:<32} {seeds:>6} seeds {:>7.1} s  {outcome}", wall.as_secs_f64())
}

fn as_json(findings: &[Finding]) -> serde_json::Value {
    let row = |finding: &Finding| {
        let caught = finding.caught.as_ref();
        json!({
            "bug": finding.bug.name(),
            "source": finding.bug.info().source,
            "what": finding.bug.info().what,
            "expected": finding.bug.info().breaks,
            "whole_server": finding.bug.needs_whole_server(),
            "caught": caught.is_some(),
            "property": caught.map(|caught| &caught.property),
            "seeds": finding.seeds,
            "seconds": finding.wall.as_secs_f64(),
            "orders": caught.map(|caught| caught.orders),
        })
    };
    findings.iter().map(row).collect()
}

/// Formats the findings as tests/golden/museum.md.
fn table(findings: &[Finding]) -> String {
    let (whole, engine): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| finding.bug.needs_whole_server());
    [HEAD, &rows(&engine, "orders"), WHOLE_HEAD, &rows(&whole, "steps")].concat()
}

/// Formats a row for each finding, and a summary. `unit` is what the last column counts.
fn rows(findings: &[&Finding], unit: &str) -> String {
    let mut page = String::new();
    for Finding { bug, seeds, wall, caught } in findings {
        let BugInfo { what, source, module, .. } = bug.info();
        let (property, orders) = match caught {
            Some(Caught { property, orders, .. }) => (property.as_str(), orders.to_string()),
            None => ("**not caught**", String::new()),
        };
        let _ = writeln!(
            page,
            "| `{bug}` | {module} | {what} | {source} | {property} | {seeds} | {:.1} | {orders} |",
            wall.as_secs_f64(),
        );
    }

    let caught: Vec<_> = findings.iter().filter_map(|finding| finding.caught.as_ref()).collect();
    let mut orders: Vec<_> = caught.iter().map(|caught| caught.orders).collect();
    orders.sort_unstable();
    let median = orders.get(orders.len() / 2).copied().unwrap_or_default();
    let _ = writeln!(
        page,
        "\n{} of {} bugs caught. The median number of {unit} is {median}.",
        caught.len(),
        findings.len()
    );
    page
}

const HEAD: &str = "\
# What the museum's search found

`jangada museum --table` writes this file, and `--known` tries its seeds first. docs/museum.md
explains the museum.

- *Source*: the rule that the bug breaks, or an implementation that had it. docs/traps.md has the
  numbers of TRAPS.
- *Caught by*: the first property that was violated.
- *Seeds*, *seconds*: how many seeds were run until then, starting with 0, and how long that took on
  one thread.
- *Orders*: the number of commands in the shortest scenario that shows it, without waits.

| bug | module | what goes wrong | source | caught by | seeds | seconds | orders |
|---|---|---|---|---|---:|---:|---:|
";

const WHOLE_HEAD: &str = "
## With the whole server

`jangada sim --whole` found these. The *source* is the commit that mended the bug, and *steps* are
the activities in the shortest plan that shows it.

| bug | module | what goes wrong | source | caught by | seeds | seconds | steps |
|---|---|---|---|---|---:|---:|---:|
";

/// Writes a file into `folder` for each caught bug, with the scenario or the command that
/// reproduces it.
fn write_scenarios(findings: &[Finding], folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for Finding { bug, caught, .. } in findings {
        if let Some(Caught { replay, property, .. }) = caught {
            let text = format!("# Violates {property} if this bug is enabled: {bug}\n{replay}");
            let extension = if bug.needs_whole_server() { "sh" } else { "jangada" };
            fs::write(folder.join(format!("{bug}.{extension}")), text)?;
        }
    }
    Ok(())
}
