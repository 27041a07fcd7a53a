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
/// The exit code is 1 if a line of a scenario or of a pipe fails, and 2 if one does not parse or
/// does not fit the machine.
///
/// # Panics
/// Inside an async runtime, because it drives its own: call it from a plain `fn main`.
pub fn prompt<M: AnyMachine>() -> ExitCode {
    main(&Arguments::parse(), &Blueprint::of::<M>())
}

/// Runs the console as [`prompt`] does, and also checks the invariants that were added to
/// `simulation`. A server that breaks an invariant reports a violation. A failing scenario that the
/// simulation has saved therefore fails here in the same way, and the command `why` explains the
/// failure.
///
/// # Panics
/// Inside an async runtime, because it drives its own: call it from a plain `fn main`.
pub fn prompt_with<M: AnyMachine>(simulation: &Simulation<M>) -> ExitCode {
    main(&Arguments::parse(), &simulation.blueprint())
}

/// Opens a prompt or runs a scenario, as `arguments` say. `machine` is the state machine with its
/// type erased: a `Blueprint` builds copies of it, and converts its values from and to JSON.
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
        // Fill in the defaults too, because the header of a trace lists all settings.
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

    // Run the scenario. With `--open`, then open a prompt at the virtual time where it ended.
    let result = jangada_engine::run(ClockKind::Virtual, run(arguments, &scenario, path, machine));
    match result.flatten() {
        Ok((end, _)) if arguments.open => {
            // The prompt runs the scenario again from a `Timeline`, which holds its settings and
            // lines in a form that can be rewound.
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
    // Start a sandbox with the scenario's settings, and with `machine` in place of the file store.
    let sandbox = Sandbox::start(machine.install(scenario.sandbox())).map_err(io::Error::other)?;
    let finish_trace = match &arguments.trace {
        Some(file) => Some(record_trace(&sandbox, file, &header(scenario, path))?),
        None => None,
    };
    let screen = Rc::new(PlainScreen::new(io::stdout(), arguments.verbose));
    let notice_screen = screen.clone();
    watch_notices(sandbox.events(), move |line| notice_screen.info(line));
    let mut runner =
        Runner::new(sandbox, screen.clone(), ClockKind::Virtual).with_machine(machine.clone());

    let outcome = runner.run_scenario(scenario, path).await;
    let end = runner.cluster().clock().now();
    match &outcome {
        Ok(()) => screen.print(&format!("ok   {} ({end} s virtual)", path.display())),
        Err(failure) => report(failure),
    }
    if let Some(finish_trace) = finish_trace {
        finish_trace()?;
    }

    let status = match outcome {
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
    let with_path = move |error: io::Error| {
        io::Error::other(format!("cannot write the trace to {}: {error}", file.display()))
    };
    let mut out = created.map_err(&with_path)?;
    out.write_all(header.as_bytes()).map_err(&with_path)?;

    // The callback cannot return an error, so it stores the first one and stops writing.
    let trace = Rc::new(RefCell::new((out, Ok(()))));
    let shared_trace = trace.clone();
    sandbox.events().watch_trace(move |line| {
        if let (out, write_result @ Ok(())) = &mut *shared_trace.borrow_mut() {
            *write_result = writeln!(out, "{line}");
        }
    });

    Ok(move || {
        let (out, write_result) = &mut *trace.borrow_mut();
        std::mem::replace(write_result, Ok(())).and_then(|()| out.flush()).map_err(with_path)
    })
}

/// Prints an error to standard error, with its control characters escaped.
fn report(error: &dyn ToString) {
    // There is nowhere left to report that this failed.
    let _ = writeln!(io::stderr(), "{}", escape_control(&error.to_string()));
}
