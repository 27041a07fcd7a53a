//! `jangada run` runs scenario files one after the other, each on a new cluster. The cluster is a
//! sandbox in this process, or, with `--cluster`, a set of real server processes. The command can
//! record a trace of the events, and a history of the clients' calls.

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

/// Runs the scenarios, if all of them are valid. The exit code is 0 if all pass, 1 if one fails,
/// and 2 if one is invalid.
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
    let Some(scenarios) = read_scenarios(arguments, &files) else {
        return Ok(ExitCode::from(2));
    };

    // A trace or a history belongs to one cluster.
    let records = [("--trace", &arguments.trace), ("--history", &arguments.history)];
    if scenarios.len() > 1
        && let Some((flag, _)) = records.iter().find(|(_, path)| path.is_some())
    {
        let why = format!("{flag} records a single cluster: run one scenario at a time");
        return Err(invalid(why));
    }
    let trace = arguments.trace.as_deref().map(Trace::create).transpose().map_err(invalid)?;

    // Run every scenario, even after a failure, and exit with the highest of their exit codes.
    let mut worst = 0;
    for (path, scenario) in &scenarios {
        let elapsed = stopwatch();
        let done = match &arguments.cluster {
            Some(folder) => run_on_processes(arguments, path, scenario, folder),
            None => run_in_sandbox(arguments, path, scenario, trace.clone()),
        };
        let checked = done.and_then(|cluster_time| {
            check_talk(arguments, path, scenario)?;
            Ok(cluster_time)
        });
        let code = match checked {
            Ok(cluster_time) => {
                report(arguments, path, cluster_time, elapsed());
                0
            }
            Err(failure) => {
                print_error(&failure);
                if failure.is_parse_error() { 2 } else { 1 }
            }
        };
        worst = worst.max(code);
    }

    if let Some(mut trace) = trace
        && let Err(error) = trace.flush()
    {
        print_error(&format!("the trace is not complete: {error}"));
        worst = worst.max(1);
    }
    Ok(ExitCode::from(worst))
}

/// Reads the scenario `files`, and returns each scenario with its path. If any scenario is invalid,
/// prints all mistakes and returns `None`.
fn read_scenarios<'a>(
    arguments: &Arguments,
    files: &'a [PathBuf],
) -> Option<Vec<(&'a Path, Scenario)>> {
    let mut scenarios = Vec::new();
    let mut all_valid = true;
    for path in files {
        match read_scenario(path) {
            Ok(mut scenario) => {
                // Fill in the defaults, because the header of a trace lists all settings.
                let servers = arguments.servers.or(scenario.servers);
                scenario.servers = Some(servers.unwrap_or(Scenario::SERVERS));
                let seed = arguments.seed.or(scenario.seed);
                scenario.seed = Some(seed.unwrap_or(Scenario::SEED));

                // A piped scenario is in no directory. Give it the path `-`, so that its relative
                // paths start from the current directory.
                let is_piped = !path.is_file() || path == Path::new("/dev/stdin");
                scenarios.push((if is_piped { Path::new("-") } else { path.as_path() }, scenario));
            }
            Err(failure) => {
                print_error(&failure);
                all_valid = false;
            }
        }
    }

    // Real server processes support only some of the commands of a scenario.
    if arguments.cluster.is_some() {
        for (path, scenario) in &scenarios {
            let unsupported = unsupported_lines(scenario, path);
            for line in &unsupported {
                print_error(line);
            }
            all_valid &= unsupported.is_empty();
        }
    }
    if all_valid { Some(scenarios) } else { None }
}

/// Checks the rest of a *talk*, and does nothing for an ordinary scenario.
///
/// A talk is a scenario for a presentation. It has captions, and may have several alternative
/// endings. `first` is the scenario with its first ending, which has already run. This function
/// warns of mistakes in the captions, and runs the other endings.
fn check_talk(arguments: &Arguments, path: &Path, first: &Scenario) -> Result<(), Failure> {
    // Skip the check for standard input, which cannot be read again, and with `--history`, because
    // each ending would overwrite the history of the first.
    if is_standard(path) || arguments.history.is_some() {
        return Ok(());
    }
    let talk = Talk::parse(&jangada_text::read(path, MAX_BYTES as u64).unwrap_or_default());
    for warning in talk.doubts() {
        print_error(&format!("{}: {warning}", path.display()));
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
            // The monitor checks each step of each server against Raft's invariants, which costs
            // time and memory. It is always on with virtual time. With `--real`, it is on only if
            // the scenario needs it, to ask about the past or to switch on a deliberate bug.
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
    let stem = if is_standard(path) { None } else { path.file_stem() };
    let name = stem.unwrap_or("stdin".as_ref());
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
    let is_over = Rc::new(Cell::new(false));

    // With `--verbose`, print the servers' events for as long as the scenario runs.
    if arguments.verbose {
        let screen = screen.clone();
        let is_over = is_over.clone();
        watch_notices(cluster.events(), move |line| {
            if !is_over.get() {
                screen.info(line);
            }
        });
    }

    let mut runner = Runner::new(cluster, screen, clock_kind);
    let done = runner.run_scenario(scenario, path).await;
    let cluster_time = Duration::from_nanos(clock.now().as_nanos());
    let history = arguments.history.as_ref().map(|path| (runner.history(), path));

    // Stop printing events, because the shutdown of the servers is not part of the scenario.
    is_over.set(true);
    runner.end().await;

    // Write the history even if the scenario has failed, because that is when it is most useful.
    if let Some(((history, gaps), path)) = history {
        write_history(&history, gaps, path)?;
    }
    done.map(|()| cluster_time)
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
    let cluster_seconds = cluster_time.as_secs_f64();
    let real_seconds = real_time.as_secs_f64();
    let times = if arguments.real || arguments.cluster.is_some() {
        format!("{cluster_seconds:.1} s")
    } else {
        format!("{cluster_seconds:.1} s virtual, {real_seconds:.2} s")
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
