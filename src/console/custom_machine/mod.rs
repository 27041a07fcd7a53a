//! Lets a program offer the console for a custom state machine. [`prompt`] is the whole `main` of
//! such a program: it parses the arguments, and opens a prompt or runs a scenario.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;

use clap::Parser;
use jangada_engine::{ClockKind, Sandbox};
use jangada_files::escape_control;
use jangada_lab::Simulation;
use jangada_lab::internal::prelude::*;
use jangada_lab::internal::read_scenario_for;
use jangada_lab::replay::{Timeline, header};
use jangada_lab::run::{Runner, Screen};
use jangada_machine::AnyMachine;
use jangada_machine::internal::Blueprint;
use jangada_raft::Time;
use jangada_script::Scenario;
use jangada_storage::DiskKind;
use jangada_text::{expand_home, is_standard};

use super::options::{Options, SessionOptions, disk_kind};
use super::{PlainScreen, virtual_prompt, watch_notices};
use crate::terminal::{EXIT_FAILED, EXIT_PARSE_ERROR};

/// A simulated cluster of this state machine, in virtual time. Opens a prompt on it, or runs a
/// scenario
#[derive(Parser)]
struct Arguments {
    /// The scenario to run, or `-` for standard input
    #[arg(value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Open the prompt where the scenario ends or fails, to look around and go back
    #[arg(long, requires = "scenario")]
    open: bool,
    /// The seed of all random choices [default: that of the scenario; at the prompt, a new one]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The number of servers [default: that of the scenario, or 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=64))]
    servers: Option<u64>,
    /// The disks: `memory`, or `simulated`, which can fail
    #[arg(long, value_name = "KIND", value_parser = disk_kind)]
    disks: Option<DiskKind>,
    /// Write every message and every event of the scenario to this file, for `jangada diagram`
    #[arg(long, value_name = "FILE", requires = "scenario")]
    trace: Option<PathBuf>,
    /// Show every line of the scenario with its result, and the events of the servers
    #[arg(short, long, requires = "scenario")]
    verbose: bool,
    #[command(flatten)]
    session: SessionOptions,
}

/// Runs the console for a state machine of your own, as the whole of a program's `main`.
///
/// ```no_run
/// # use jangada_machine::AnyMachine;
/// # fn main_of<Bank: AnyMachine>() -> std::process::ExitCode {
/// jangada_console::prompt::<Bank>()
/// # }
/// ```
///
/// The cluster is simulated, in virtual time. `propose JSON` and `query JSON` call the machine, and
/// all faults, time travel and `why` work as for the file store. The command line decides what the
/// program does, and `--help` lists its options:
///
/// | Arguments | Effect |
/// |---|---|
/// | none, or `--servers 3 --seed 7` | a prompt at the terminal, or the lines of standard input |
/// | `FILE` | runs a scenario |
/// | `FILE --open` | runs it, and opens the prompt where it ends or fails |
///
/// The exit code is 1 if a line of a scenario or of a pipe fails, and 2 if one does not parse or does
/// not fit the machine.
///
/// # Panics
/// Inside an async runtime, because it drives its own: call it from a plain `fn main`.
pub fn prompt<M: AnyMachine>() -> ExitCode {
    main(&Arguments::parse(), &Blueprint::of::<M>())
}

/// Runs the console as [`prompt`] does, and checks the invariants of a simulation: a server that
/// breaks one reports a violation. So a scenario that the simulation has saved fails here in the
/// same way, and `why` explains it.
///
/// # Panics
/// Inside an async runtime, because it drives its own: call it from a plain `fn main`.
pub fn prompt_with<M: AnyMachine>(simulation: &Simulation<M>) -> ExitCode {
    main(&Arguments::parse(), &simulation.blueprint())
}

fn main(arguments: &Arguments, machine: &Blueprint) -> ExitCode {
    let Arguments { seed, servers, disks, session, .. } = *arguments;

    // Without a scenario, open a prompt in virtual time.
    let Some(path) = &arguments.scenario else {
        let options = Options {
            servers: servers.unwrap_or(Scenario::SERVERS),
            seed,
            virtual_time: true,
            disks: disks.unwrap_or_default(),
            connect: Vec::new(),
            cacert: None,
            token_file: None,
            tls: None,
            session,
        };
        return virtual_prompt::open(&options, Some(machine));
    };

    // Read the scenario. The command line overrides its settings.
    let path = &expand_home(path);
    if arguments.open && is_standard(path) {
        report(
            &"`--open` needs standard input for its prompt: pass the scenario as a file instead",
        );
        return ExitCode::from(EXIT_PARSE_ERROR);
    }
    let scenario = match read_scenario_for(path, Some(machine)) {
        // A trace names all settings, including the defaults.
        Ok(scenario) => Scenario {
            servers: servers.or(scenario.servers).or(Some(Scenario::SERVERS)),
            seed: seed.or(scenario.seed).or(Some(Scenario::SEED)),
            disks: disks.or(scenario.disks),
            ..scenario
        },
        Err(failure) => {
            report(&failure);
            return ExitCode::from(EXIT_PARSE_ERROR);
        }
    };

    let ran = jangada_engine::run(ClockKind::Virtual, run(arguments, &scenario, path, machine));
    match ran.flatten() {
        Ok((end, _)) if arguments.open => {
            let timeline = Timeline::new(&scenario, path).with_machine(machine.clone());
            virtual_prompt::open_at_end(timeline, path, end, session)
        }
        Ok((_, status)) => ExitCode::from(status),
        Err(error) => {
            report(&error);
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Runs a scenario and prints its result. Returns the virtual time at its end, and the exit status.
async fn run(
    arguments: &Arguments,
    scenario: &Scenario,
    path: &Path,
    machine: &Blueprint,
) -> io::Result<(Time, u8)> {
    let sandbox = Sandbox::start(machine.install(scenario.sandbox())).map_err(io::Error::other)?;
    let record = |file: &PathBuf| record_trace(&sandbox, file, &header(scenario, path));
    let end_trace = arguments.trace.as_ref().map(record).transpose()?;
    let screen = Rc::new(PlainScreen::new(io::stdout(), arguments.verbose));
    let watching = screen.clone();
    watch_notices(sandbox.events(), move |line| watching.info(line));
    let mut runner =
        Runner::new(sandbox, screen.clone(), ClockKind::Virtual).with_machine(machine.clone());

    let done = runner.run_scenario(scenario, path).await;
    let end = runner.cluster().clock().now();
    match &done {
        Ok(()) => screen.print(&format!("ok   {} ({end} s virtual)", path.display())),
        Err(failure) => report(failure),
    }
    if let Some(end_trace) = end_trace {
        end_trace()?;
    }

    let status = match done {
        Ok(()) => 0,
        Err(failure) if failure.is_parse_error() => EXIT_PARSE_ERROR,
        Err(_) => EXIT_FAILED,
    };
    Ok((end, status))
}

/// Starts writing the trace of a sandbox to a file. Returns a function that flushes the file, and
/// reports the first write error.
fn record_trace(
    sandbox: &Sandbox,
    file: &Path,
    header: &str,
) -> io::Result<impl FnOnce() -> io::Result<()> + use<>> {
    let file = expand_home(file);
    let created = File::create(&file).map(BufWriter::new);
    let named = move |error: io::Error| {
        io::Error::other(format!("cannot write the trace to {}: {error}", file.display()))
    };
    let mut out = created.map_err(&named)?;
    out.write_all(header.as_bytes()).map_err(&named)?;

    // The callback cannot return an error, so it stores the first one and stops writing.
    let trace = Rc::new(RefCell::new((out, Ok(()))));
    let writing = trace.clone();
    sandbox.events().watch_trace(move |line| {
        if let (out, written @ Ok(())) = &mut *writing.borrow_mut() {
            *written = writeln!(out, "{line}");
        }
    });
    Ok(move || {
        let (out, written) = &mut *trace.borrow_mut();
        std::mem::replace(written, Ok(())).and_then(|()| out.flush()).map_err(named)
    })
}

fn report(error: &dyn ToString) {
    // There is nowhere left to report that this failed.
    let _ = writeln!(io::stderr(), "{}", escape_control(&error.to_string()));
}
