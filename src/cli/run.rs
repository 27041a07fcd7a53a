//! `jangada run` runs scenario files one after the other, each on a new cluster in this process or
//! of server processes. It can record a trace of the events, and a history of the clients' calls.

use std::cell::{Cell, RefCell};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use jangada::actors::{ClockKind, Sandbox, SandboxOptions};
use jangada::console::{PlainScreen, watch_notices};
use jangada::fleet::{LocalCluster, LocalClusterOptions, unsupported_lines};
use jangada::invariants::History;
use jangada::replay::header;
use jangada::script::{Cluster, Failure, Runner, Scenario, Screen, read_scenario};
use jangada_script::internal::MAX_BYTES;
use jangada_script::internal::prelude::*;
use jangada_text::{expand_home, is_standard};
use jangada_web::internal::Talk;

use super::{Outcome, invalid, print_error, stopwatch, streams};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The scenarios, or `-` for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The seed of all random choices [default: that of the file, or 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The number of servers [default: that of the file, or 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=64))]
    servers: Option<u64>,
    /// Write every message and every event to this file, or `-` for standard output
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Write the calls of the clients and their responses to this file, for
    /// `jangada check-history`, or `-` for standard output
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Run in real time instead of virtual time
    #[arg(long)]
    real: bool,
    /// Use real server processes: each scenario creates a cluster in DIR/NAME, where data and logs
    /// are kept. A crash is `kill -9`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["real", "trace"])]
    #[arg(visible_alias = "dir")]
    cluster: Option<PathBuf>,
    /// Show every line with its comment and its result, and the events of the servers
    #[arg(short, long)]
    verbose: bool,
}

impl Arguments {
    /// Counts how many of `--trace` and `--history` go to standard output.
    fn piped_records(&self) -> usize {
        [&self.trace, &self.history].into_iter().flatten().filter(|path| is_standard(path)).count()
    }

    /// Returns the screen for results. It writes to standard output, or to standard error if the
    /// trace or the history goes to standard output.
    fn screen(&self) -> PlainScreen<Box<dyn Write>> {
        match self.piped_records() {
            0 => PlainScreen::new(Box::new(io::stdout()), self.verbose),
            _ => PlainScreen::new(Box::new(io::stderr()), self.verbose),
        }
    }
}

/// Runs the scenarios, if all of them are valid.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    if arguments.piped_records() > 1 {
        return Err(invalid("only one of --trace and --history can go to standard output"));
    }
    let files: Vec<_> = arguments.files.iter().map(|path| expand_home(path)).collect();
    if files.iter().filter(|path| is_standard(path)).count() > 1 {
        return Err(invalid(
            "standard input can be read only once: pass `-` for only one scenario",
        ));
    }

    // Check all scenarios before running any, so that all mistakes are reported at once.
    let mut scenarios = Vec::new();
    let mut all_valid = true;
    for path in &files {
        match read_scenario(path) {
            Ok(mut scenario) => {
                // Fill in the defaults, because the header of a trace lists all settings.
                let servers = arguments.servers.or(scenario.servers);
                scenario.servers = Some(servers.unwrap_or(Scenario::SERVERS));
                let seed = arguments.seed.or(scenario.seed);
                scenario.seed = Some(seed.unwrap_or(Scenario::SEED));
                // A piped scenario has no directory, so its relative paths start from the current
                // one.
                let piped = !path.is_file() || path == Path::new("/dev/stdin");
                scenarios.push((if piped { Path::new("-") } else { path }, scenario));
            }
            Err(failure) => {
                print_error(&failure);
                all_valid = false;
            }
        }
    }
    if arguments.cluster.is_some() {
        for (path, scenario) in &scenarios {
            let found = unsupported_lines(scenario, path);
            for line in &found {
                print_error(line);
            }
            all_valid &= found.is_empty();
        }
    }
    if !all_valid {
        return Ok(ExitCode::from(2));
    }

    // A trace or a history belongs to one cluster.
    let records = [("--trace", &arguments.trace), ("--history", &arguments.history)];
    if scenarios.len() > 1
        && let Some((flag, _)) = records.iter().find(|(_, path)| path.is_some())
    {
        let why = format!("{flag} records a single cluster: run one scenario at a time");
        return Err(invalid(why));
    }
    let trace = arguments.trace.as_deref().map(Trace::create).transpose().map_err(invalid)?;

    // Run every scenario, even after a failure. The exit code is the worst of theirs.
    let mut worst = 0;
    for (path, scenario) in &scenarios {
        let took = stopwatch();
        let done = match &arguments.cluster {
            Some(folder) => run_on_processes(arguments, path, scenario, folder),
            None => run_in_sandbox(arguments, path, scenario, trace.clone()),
        };
        let checked =
            done.and_then(|inside| check_talk(arguments, path, scenario).map(|()| inside));
        let code = match checked {
            Ok(cluster_time) => {
                report(arguments, path, cluster_time, took());
                0
            }
            Err(failure) => {
                print_error(&failure);
                if failure.is_parse_error() { 2 } else { 1 }
            }
        };
        worst = worst.max(code);
    }

    if let Some(Err(error)) = trace.map(|mut trace| trace.flush()) {
        print_error(&format!("the trace is not complete: {error}"));
        worst = worst.max(1);
    }
    Ok(ExitCode::from(worst))
}

/// Checks a *talk*: a scenario with captions, for a presentation, that may have alternative
/// endings. Warns of mistakes in the captions, and runs the endings other than `first`, which has
/// already run. Does nothing for an ordinary scenario.
fn check_talk(arguments: &Arguments, path: &Path, first: &Scenario) -> Result<(), Failure> {
    // Standard input cannot be read again, and another ending would overwrite the first one's
    // history.
    if is_standard(path) || arguments.history.is_some() {
        return Ok(());
    }
    let talk = Talk::parse(&jangada_text::read(path, MAX_BYTES as u64).unwrap_or_default());
    for doubt in talk.doubts() {
        print_error(&format!("{}: {doubt}", path.display()));
    }
    for ending in talk.other_endings() {
        let ending = Scenario::parse(ending.as_bytes());
        let ending = ending.map_err(|error| Failure::Scenario { file: path.to_owned(), error })?;
        run_in_sandbox(arguments, path, &Scenario { steps: ending.steps, ..*first }, None)?;
    }
    Ok(())
}

/// Runs a scenario in this process. Returns how long that took by the cluster's clock.
fn run_in_sandbox(
    arguments: &Arguments,
    path: &Path,
    scenario: &Scenario,
    trace: Option<Trace>,
) -> Result<Duration, Failure> {
    if let Some(trace) = &trace {
        // An error is reported when the trace is flushed.
        let _ = trace.clone().write_all(header(scenario, path).as_bytes());
    }
    let clock_kind = if arguments.real { ClockKind::Real } else { ClockKind::Virtual };
    let done = jangada::actors::run(clock_kind, async {
        let sandbox = Sandbox::start(SandboxOptions {
            trace: trace.map(|trace| Box::new(trace) as Box<dyn Write>),
            // In real time the monitor is off, unless the scenario needs it to ask about the past
            // or to switch on a bug.
            monitor: !arguments.real
                || scenario.statements().iter().any(|(_, it)| it.needs_sandbox()),
            ..scenario.sandbox()
        });
        let sandbox = sandbox.map_err(|error| Failure::Other(error.to_string()))?;
        run_on(sandbox, clock_kind, arguments, path, scenario).await
    });
    done.map_err(|error| Failure::Other(format!("cannot start the async runtime: {error}")))?
}

/// Runs a scenario on server processes. Returns how long that took.
fn run_on_processes(
    arguments: &Arguments,
    path: &Path,
    scenario: &Scenario,
    folder: &Path,
) -> Result<Duration, Failure> {
    let SandboxOptions { servers, seed, .. } = scenario.sandbox();
    let name = path.file_stem().filter(|_| !is_standard(path)).unwrap_or("stdin".as_ref());
    let options = LocalClusterOptions {
        folder: expand_home(folder).join(name),
        program: std::env::current_exe().map_err(|error| {
            Failure::Other(format!("cannot find the path of the jangada binary: {error}"))
        })?,
        servers,
        seed,
        snapshots: scenario.snapshots.unwrap_or_default(),
    };
    let done = jangada::actors::run(ClockKind::Real, async {
        let fleet = LocalCluster::bootstrap(options).await?;
        run_on(fleet, ClockKind::Real, arguments, path, scenario).await
    });
    done.map_err(|error| Failure::Other(format!("cannot start the async runtime: {error}")))?
}

/// Runs a scenario on a cluster, and stops the cluster. Returns how long the scenario took by the
/// cluster's clock.
async fn run_on(
    cluster: impl Cluster,
    clock_kind: ClockKind,
    arguments: &Arguments,
    path: &Path,
    scenario: &Scenario,
) -> Result<Duration, Failure> {
    let clock = cluster.clock();
    let screen = Rc::new(arguments.screen());
    let over = Rc::new(Cell::new(false));

    if arguments.verbose {
        let screen = screen.clone();
        let over = over.clone();
        watch_notices(cluster.events(), move |line| {
            if !over.get() {
                screen.info(line);
            }
        });
    }

    let mut runner = Runner::new(cluster, screen, clock_kind);
    let done = runner.run_scenario(scenario, path).await;
    let inside = Duration::from_nanos(clock.now().as_nanos());
    let history = arguments.history.as_ref().map(|path| (runner.history(), path));

    // Silence the notices: the shutdown of the servers is not part of the scenario.
    over.set(true);
    runner.end().await;
    // Write the history even if the scenario has failed, because that is when it is most useful.
    if let Some(((history, gaps), path)) = history {
        write_history(&history, gaps, path)?;
    }
    done.map(|()| inside)
}

/// Writes the history to `path`. `gaps` is a warning to print if the history is incomplete.
fn write_history(history: &History, gaps: Option<String>, path: &Path) -> Result<(), Failure> {
    if let Some(gaps) = gaps {
        print_error(&gaps);
    }
    let write = || {
        let mut file = streams::create(path)?;
        history.write_lines(&mut file)?;
        file.flush()
    };
    write().map_err(|error: io::Error| {
        Failure::Other(format!("cannot write the history to {}: {error}", path.display()))
    })
}

/// Prints how long a scenario took, by the cluster's clock and in real time.
fn report(arguments: &Arguments, path: &Path, cluster_time: Duration, real_time: Duration) {
    let inside = cluster_time.as_secs_f64();
    let outside = real_time.as_secs_f64();
    let times = if arguments.real || arguments.cluster.is_some() {
        format!("{inside:.1} s")
    } else {
        format!("{inside:.1} s virtual, {outside:.2} s")
    };
    arguments.screen().print(&format!("ok   {} ({times})", path.display()));
}

/// The trace file, shared between the cluster, which writes it, and `run`, which flushes it at the
/// end.
#[derive(Clone)]
struct Trace(Rc<RefCell<BufWriter<Box<dyn Write>>>>);

impl Trace {
    fn create(path: &Path) -> Result<Self, String> {
        let file = streams::create(path)
            .map_err(|error| format!("cannot write the trace to {}: {error}", path.display()))?;
        Ok(Self(Rc::new(RefCell::new(file))))
    }
}

impl Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.borrow_mut().flush()
    }
}
