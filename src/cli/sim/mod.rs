//! `jangada sim` runs simulated clusters with random faults, each determined by a seed. It reports
//! the seeds that violate a checked property, such as linearizability. It then *shrinks* the
//! scenario of the first such seed: it searches for a shorter scenario that still fails.
//!
//! A seed expands to a *world*: a cluster, its clients and its faults, written as a scenario of
//! console commands. This file runs each world in a *sandbox*, which is a cluster in one process
//! with a simulated network and simulated disks. With `--whole`, it hands over to the module
//! `whole`, which simulates whole server processes.

mod whole;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use jangada::sim::{
    Batch, FailedWorld, Fault, Profile, Report, Shrunk, World, WorldOptions, shrink,
};
use jangada_text::{expand_home, is_standard};
use serde_json::json;

use super::{Outcome, escape_control, failed, invalid, print_error, stopwatch, streams};

/// The most simulation runs that are spent on shrinking a failed scenario.
const MAX_SHRINK_RUNS: u64 = 600;

/// What is not left to the seed.
#[derive(Args, PartialEq, Default)]
pub(crate) struct WorldArguments {
    /// Which faults to inject: calm (none), network, process, disk, clock, operator or everything
    #[arg(long, value_name = "NAME", default_value = "everything", value_parser = parse_profile)]
    profile: Profile,
    /// The number of servers [default: generated from the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=9))]
    servers: Option<u64>,
    /// For how many minutes of virtual time to inject faults [default: 0.25]
    #[arg(long, value_name = "M", value_parser = parse_minutes)]
    minutes: Option<Duration>,
}

#[derive(Args)]
pub(crate) struct Arguments {
    /// The seeds from A up to, but not including, B; or one seed
    #[arg(long, value_name = "A..B", default_value = "0..1000", value_parser = parse_seeds)]
    #[arg(visible_alias = "seed")]
    seeds: Range<u64>,
    #[command(flatten)]
    world: WorldArguments,
    /// How many seeds to run at a time [default: one per processor]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Write a JSON report to this file; `-` for standard output
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Continue after a violation
    #[arg(long)]
    keep_going: bool,
    /// Write a shortened scenario of the first failed seed to this file; `-` for standard output
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Print the scenarios of the seeds without running them
    #[arg(long)]
    print: bool,
    #[command(flatten)]
    whole: whole::WholeArguments,
}

/// Runs `jangada sim`.
///
/// Exits with 1 if a property was violated, if a kind of fault that `--profile` enables never
/// happened in a block of a thousand seeds, or if writing the report fails at the end. Exits with
/// 2, before running any seed, if an output file is not writable.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let Arguments { seeds, world, whole, .. } = arguments;
    let options = world.options();
    whole.check_selection(seeds).map_err(invalid)?;

    // `--print` shows what each seed expands to, and runs nothing.
    if arguments.print {
        if whole.whole && arguments.json.is_some() {
            return Err(invalid(
                "`--print` runs nothing, so there is no report: leave out `--json`",
            ));
        }
        print_scenarios(seeds.clone(), options, whole);
        return Ok(ExitCode::SUCCESS);
    }

    check_files(arguments).map_err(invalid)?;
    // The environment can switch on a known bug, to show that the simulation finds it. Refuse a bug
    // in code that no sandbox runs, because the run could never find it.
    if !whole.whole && whole::enabled_bug().is_some_and(jangada_museum::Bug::needs_whole_server) {
        return Err(invalid(jangada_museum::internal::ONLY_IN_WHOLE_SERVER));
    }
    super::note_debug_build();

    // `say` prints a message for the user. If `--json -` or `--scenario -` writes to standard
    // output, messages go to standard error, so that they do not corrupt that output.
    let say = |text: String| match arguments.count_piped_files() {
        0 => _ = print_to_reader(&text),
        _ => print_error(&text.trim_end()),
    };
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.jobs.map_or(processors, usize::from);
    let batch = Batch { seeds: seeds.clone(), options, jobs, keep_going: arguments.keep_going };
    let save_report = |report: serde_json::Value| {
        let Some(path) = &arguments.json else { return Ok(()) };
        write(path, &format!("{report:#}\n")).map_err(|error| cannot_write("report", path, &error))
    };

    if whole.whole {
        return whole.run(&batch, say, save_report);
    }

    // Run the seeds, describe the failures, and shrink one of them to a short scenario.
    if seeds.end - seeds.start == 1 {
        say(format!("{}\n", World::expand(seeds.start, options)));
    }
    let (report, wall_time) = run_seeds(&batch)
        .map_err(|error| failed(format!("jangada: the simulation was aborted: {error}")))?;
    for world in &report.failed {
        say(describe_failure(world));
    }
    let shrunk = shrink_first_failure(&report);
    if let Some(shrunk) = &shrunk {
        save_or_print_scenario(shrunk, arguments.scenario.as_deref(), say);
    }
    say(summary(&report, wall_time, jobs));
    save_report(as_json(&report, shrunk.as_ref(), wall_time)).map_err(failed)?;

    // Each enabled kind of fault should happen at least once in every block of a thousand seeds.
    // `missing` lists the exceptions, each with the first seed of its block. Such a gap in coverage
    // fails the run like a violation.
    let missing = report.missing(&options);
    for (first, fault) in &missing {
        print_error(&format!(
            "coverage gap: the fault {fault} never happened in the thousand seeds starting at \
             {first}"
        ));
    }
    let has_passed = report.violations == 0 && missing.is_empty();
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the scenario that each seed generates, or with `--whole` its list of steps. Stops early
/// if the reader of standard output closes the pipe.
fn print_scenarios(seeds: Range<u64>, options: WorldOptions, whole: &whole::WholeArguments) {
    for seed in seeds {
        let text = if whole.whole {
            format!("# seed {seed}\n{}", whole.plan(seed).describe())
        } else {
            let world = World::expand(seed, options);
            format!("# {world}\n{}", world.scenario)
        };
        if !print_to_reader(&text) {
            break;
        }
    }
}

/// Prints `text` on standard output. Returns `false` if the reader has closed the pipe. Any other
/// error ends the program.
fn print_to_reader(text: &str) -> bool {
    match write!(io::stdout(), "{}", escape_control(text)) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            print_error(&format!("jangada: cannot write to standard output: {error}"));
            std::process::exit(1)
        }
        written => written.is_ok(),
    }
}

/// Shrinks the scenario of the first failed seed. Returns `None` if no seed failed, or if the seed
/// cannot be run again.
fn shrink_first_failure(report: &Report) -> Option<Shrunk> {
    let FailedWorld { world, violation } = report.failed.first()?;
    match shrink(world, violation, MAX_SHRINK_RUNS, None) {
        Ok(shrunk) => Some(shrunk),
        Err(error) => {
            print_error(&format!(
                "jangada: cannot rerun the failed seed to shrink its scenario: {error}"
            ));
            None
        }
    }
}

/// Writes a shrunk scenario to `file`. Prints it instead if there is no file, or writing fails.
fn save_or_print_scenario(shrunk: &Shrunk, file: Option<&Path>, say: impl Fn(String)) {
    let text = as_file(shrunk);
    let Some(path) = file else {
        say(format!("{text}\n"));
        return;
    };
    match write(path, &text) {
        Ok(()) => say(format!("again, shorter: jangada run {}\n\n", path.display())),
        Err(error) => {
            say(format!("{text}\n"));
            print_error(&cannot_write("scenario", path, &error));
        }
    }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = streams::create(path)?;
    file.write_all(text.as_bytes())?;
    file.flush()
}

impl Arguments {
    pub(super) fn is_whole(&self) -> bool {
        self.whole.whole
    }

    /// Returns how many of `--json` and `--scenario` are `-`, which means standard output.
    fn count_piped_files(&self) -> usize {
        self.json.iter().chain(&self.scenario).filter(|path| is_standard(path)).count()
    }
}

/// Checks that the output files can be written, before running seeds for hours.
fn check_files(arguments: &Arguments) -> Result<(), String> {
    if arguments.count_piped_files() > 1 {
        return Err("only one of `--json` and `--scenario` can be `-`".to_owned());
    }
    for (what, path) in [("report", &arguments.json), ("scenario", &arguments.scenario)] {
        if let Some(path) = path.as_deref().filter(|path| !is_standard(path)) {
            check_writable(&expand_home(path)).map_err(|error| cannot_write(what, path, &error))?;
        }
    }
    Ok(())
}

/// Checks that a file can be written, without truncating it. The file may hold the output of an
/// earlier run, which must survive if this run is interrupted or finds no violation.
fn check_writable(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Err(_) if path.is_file() || path.is_dir() => {
            OpenOptions::new().append(true).open(path).map(drop)
        }
        // The path is a dangling symbolic link or a pipe, so skip the check. Opening and closing a
        // pipe would give its reader an end of file before the real output is written.
        Err(_) => Ok(()),
    }
}

fn cannot_write(what: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot write the {what} to {}: {error}", path.display())
}

/// Runs the seeds with a progress bar. Returns the report, and the elapsed real time.
fn run_seeds(batch: &Batch) -> io::Result<(Report, Duration)> {
    let elapsed = stopwatch();
    let bar = ProgressBar::new(batch.seeds.end - batch.seeds.start);
    let style = ProgressStyle::with_template("{wide_msg}\n{bar:40} {pos}/{len}, {eta} left");
    bar.set_style(style.expect("invariant: the template is right"));
    let report = batch.run(|report| {
        bar.set_position(report.tally.seeds);
        bar.set_message(progress_line(report, elapsed()));
    })?;
    bar.finish_and_clear();
    Ok((report, elapsed()))
}

/// Formats the speed of the simulation and its main counters as one line.
fn progress_line(report: &Report, wall_time: Duration) -> String {
    let tally = &report.tally;
    // The lower bound avoids a division by zero.
    let seconds = wall_time.as_secs_f64().max(1e-9);
    let virtual_seconds = tally.virtual_time.as_secs_f64();
    // A pair is the role of a server, and a kind of message that it receives in that role. Of all
    // possible `pairs`, `seen` have occurred.
    let (seen, pairs) = tally.coverage();
    format!(
        "{:.0} seeds/s; {virtual_seconds:.0} virtual s, {:.0} a second; faults: {}; {} elections, \
         {} writes, {seen}/{pairs} (role, message) pairs",
        tally.seeds as f64 / seconds,
        virtual_seconds / seconds,
        faults_by_profile(report),
        tally.elections,
        tally.writes,
    )
}

/// Lists how many faults have happened in each category.
fn faults_by_profile(report: &Report) -> String {
    use Profile::{Clock, Disk, Network, Operator, Process};
    let categories = [Network, Process, Disk, Clock, Operator];
    let count = |fault: &Fault| report.tally.faults.get(fault.name()).copied().unwrap_or(0);
    let sum = |category: Profile| -> u64 {
        Fault::ALL.iter().filter(|fault| fault.profile() == category).map(count).sum()
    };
    categories.map(|category| format!("{category} {}", sum(category))).join(", ")
}

/// Formats the statistics and the verdict that are printed at the end of a run.
fn summary(report: &Report, wall_time: Duration, jobs: usize) -> String {
    let tally = &report.tally;
    let list = |counts: &mut dyn Iterator<Item = (&str, &u64)>| {
        counts.map(|(what, count)| format!("{what} {count}")).collect::<Vec<_>>().join(", ")
    };
    let faults = list(&mut tally.faults.iter().map(|(what, count)| (*what, count)));
    let messages = list(&mut tally.messages.iter().map(|(what, count)| (*what, count)));
    let mut locks = list(&mut report.locks.iter().map(|(what, count)| (*what, count)));
    if !locks.is_empty() {
        locks = format!("locks: {locks}\n");
    }
    let mut commands = report
        .commands
        .iter()
        .map(|(kind, run_count)| format!("{kind} {}/{run_count}", report.commands_done[kind]))
        .collect::<Vec<_>>()
        .join(", ");
    if !commands.is_empty() {
        commands = format!("commands, done/run: {commands}\n");
    }

    // Mention the worlds in which the linearizability check skipped calls, or reached no result.
    let unchecked = match tally.unchecked {
        0 => String::new(),
        worlds => format!("; {worlds} worlds have calls that were not checked"),
    };
    let undecided = match tally.undecided {
        0 => String::new(),
        worlds => {
            let seeds: Vec<_> = report.undecided.iter().map(u64::to_string).collect();
            // The report may name fewer seeds than it has counted.
            let more = if seeds.len() as u64 == worlds { "" } else { " and others" };
            let seeds = seeds.join(", ");
            format!("{worlds} not decided to be linearizable or not: seeds {seeds}{more}\n")
        }
    };

    let verdict = verdict(report.violations);
    format!(
        "faults: {faults}\nmessages: {messages}\n{locks}{commands}{} seeds in {:.1} s on {jobs} \
         threads: {}; {} reads, {} calls of unknown outcome{unchecked}; digest \
         {:016x}\n{undecided}{verdict}\n",
        tally.seeds,
        wall_time.as_secs_f64(),
        progress_line(report, wall_time),
        tally.reads,
        tally.unknown,
        tally.digest,
    )
}

fn verdict(violations: u64) -> String {
    match violations {
        0 => "no violation".to_owned(),
        1 => "1 VIOLATION".to_owned(),
        count => format!("{count} VIOLATIONS"),
    }
}

/// Describes a failed world, with the commands that run it again.
fn describe_failure(failed: &FailedWorld) -> String {
    let FailedWorld { world, violation } = failed;
    let seed = world.seed;
    let flags = world_flags(&world.options);
    format!(
        "{world}\n{violation}\nagain: jangada sim --seeds {seed}{flags}\n\
         step by step: jangada replay {seed}{flags}\n\n"
    )
}

/// Returns the flags that make `jangada sim` and `jangada replay` generate worlds with these
/// options.
fn world_flags(options: &WorldOptions) -> String {
    let mut text = format!(" --profile {}", options.profile);
    if let Some(servers) = options.servers {
        text.push_str(&format!(" --servers {servers}"));
    }
    if let Some(fault_duration) = options.fault_duration {
        text.push_str(&format!(" --minutes {}", fault_duration.as_secs_f64() / 60.0));
    }
    text
}

impl WorldArguments {
    pub(crate) fn options(&self) -> WorldOptions {
        let Self { profile, servers, minutes } = *self;
        WorldOptions { profile, servers, fault_duration: minutes }
    }
}

/// Formats a shrunk scenario as a file, with comments that describe the violation. The first line
/// counts the scenario's *orders*, the commands that act on the cluster, such as `crash 2`.
fn as_file(shrunk: &Shrunk) -> String {
    let Shrunk { scenario, violation, orders, runs } = shrunk;
    let mut text = format!("# {orders} orders, found in {runs} runs.\n");
    for line in violation.to_string().lines() {
        text.push_str(&format!("# {line}\n"));
    }
    text + &scenario.to_string()
}

/// Builds the report that `--json` writes.
fn as_json(report: &Report, shrunk: Option<&Shrunk>, wall_time: Duration) -> serde_json::Value {
    let tally = &report.tally;
    let violations = report.failed.iter().map(|FailedWorld { world, violation }| {
        json!({
            "seed": world.seed,
            "property": violation.property,
            "at_seconds": violation.at.as_secs_f64(),
            "text": violation.text,
            "scenario": world.scenario.to_string(),
        })
    });
    json!({
        "seeds": tally.seeds,
        "virtual_seconds": tally.virtual_time.as_secs_f64(),
        "wall_seconds": wall_time.as_secs_f64(),
        "faults": tally.faults,
        "messages": tally.messages,
        "locks": report.locks,
        "commands": { "run": report.commands, "done": report.commands_done },
        "elections": tally.elections,
        "writes": tally.writes,
        "reads": tally.reads,
        "unknown": tally.unknown,
        "received": tally.received,
        "linearizability": {
            "unchecked": tally.unchecked,
            "undecided": tally.undecided,
            "undecided_seeds": report.undecided,
        },
        "digest": format!("{:016x}", tally.digest),
        "violations": violations.collect::<Vec<_>>(),
        "shrunk": shrunk.map(|shrunk| json!({
            "orders": shrunk.orders,
            "runs": shrunk.runs,
            "property": shrunk.violation.property,
            "scenario": shrunk.scenario.to_string(),
        })),
    })
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        text.parse::<u64>().map_err(|_| format!("`{text}` is not a seed; write 0..1000, or 7"))
    };
    let range = match text.split_once("..") {
        Some((start, end)) => number(start)?..number(end)?,
        None => {
            let seed = number(text)?;
            seed..seed.checked_add(1).ok_or("the last seed is too large")?
        }
    };
    if range.is_empty() {
        Err("the range contains no seeds: its end is exclusive, as in `0..100`".to_owned())
    } else {
        Ok(range)
    }
}

fn parse_profile(text: &str) -> Result<Profile, String> {
    let known = || Profile::ALL.iter().map(|profile| profile.name()).collect::<Vec<_>>().join(", ");
    let profile = Profile::ALL.iter().find(|profile| profile.name() == text);
    profile.copied().ok_or_else(|| format!("expected one of {}", known()))
}

fn parse_minutes(text: &str) -> Result<Duration, String> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| (0.01..=60.0).contains(minutes));
    let minutes = minutes.ok_or("expected minutes of virtual time, from 0.01 to 60")?;
    Ok(Duration::from_millis((minutes * 60_000.0) as u64))
}
