//! `jangada replay` steps through a scenario or a seed of the simulation at the prompt, or replays
//! what real servers have recorded.
//!
//! The command takes one of three kinds of input:
//!
//! - A *scenario* is a file of console commands and assertions.
//! - A *seed* is a number from which the simulation generates a scenario, called a *world*.
//! - A server's data directory has its *black box*, a recording of the inputs to its Raft core.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use jangada::blackbox::{self, Recording};
use jangada::console::{self, SessionOptions};
use jangada::script::read_scenario;
use jangada::sim::World;

use super::bootstrap::own_machine;
use super::sim::WorldArguments;
use super::{Outcome, invalid, print, print_error};

#[derive(Args)]
pub(crate) struct Arguments {
    /// A scenario or a seed of `jangada sim`, to step through; or data directories of servers
    #[arg(value_name = "SEED|FILE|DIR", required = true)]
    run: Vec<OsString>,
    /// Write a trace of the recorded servers to this file, for `jangada diagram`
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArguments,
    #[command(flatten)]
    session: SessionOptions,
}

/// Opens the console on a scenario or a seed, and returns the console's exit code. Given data
/// directories, replays their black box recordings instead.
pub(crate) fn replay(arguments: &Arguments) -> Outcome {
    let Arguments { run: inputs, trace, world, session } = arguments;

    // A directory holds the recordings of a real server.
    if inputs.iter().any(|input| Path::new(input).is_dir()) {
        if *world != WorldArguments::default() {
            return Err(invalid(
                "`--profile`, `--servers` and `--minutes` are for a seed, not for recordings: \
                 omit them",
            ));
        }
        return replay_recordings(inputs, trace.as_deref());
    }

    let [input] = &inputs[..] else {
        return Err(invalid(
            "only one scenario or seed at a time; several arguments must be data directories",
        ));
    };
    if trace.is_some() {
        return Err(invalid(
            "`--trace` is for recordings; for a scenario, use `jangada run --trace`",
        ));
    }

    // A number is a seed, unless a file has that name.
    let path = Path::new(input);
    let seed = input.to_str().and_then(|text| text.parse().ok());
    if let Some(seed) = seed
        && !path.exists()
    {
        let world = World::expand(seed, world.options());
        let name = format!("seed {seed}");
        return Ok(console::replay(&world.scenario, Path::new(&name), *session));
    }

    // Anything else is a scenario file.
    if *world != WorldArguments::default() {
        return Err(invalid(
            "`--profile`, `--servers` and `--minutes` are for a seed, not for a file: omit them",
        ));
    }
    if jangada_text::is_standard(path) {
        return Err(invalid(
            "the prompt of `replay` needs standard input: name the scenario's file",
        ));
    }
    let scenario = read_scenario(path).map_err(invalid)?;
    Ok(console::replay(&scenario, path, *session))
}

/// Replays the black box recordings in these data directories, and prints the report. Exits with 1
/// if the replay differs from what was recorded.
fn replay_recordings(directories: &[OsString], trace_path: Option<&Path>) -> Outcome {
    let opened = directories.iter().map(|directory| Recording::open(Path::new(directory)));
    let recordings = opened.collect::<Result<Vec<_>, _>>().map_err(invalid)?;

    // Replay the recordings, and write the trace if `--trace` was given.
    let create = |path: &Path| {
        super::streams::create(path)
            .map_err(|error| invalid(format!("cannot write {}: {error}", path.display())))
    };
    let is_trace_on_stdout = trace_path.is_some_and(jangada_text::is_standard);
    let mut trace = trace_path.map(create).transpose()?;
    let trace_writer = trace.as_mut().map(|trace| trace as &mut dyn Write);
    let report = blackbox::replay(&recordings, trace_writer).map_err(invalid)?;
    if let Some(trace) = &mut trace
        && let Err(error) = trace.flush()
    {
        print_error(&format_args!("the trace is not complete: {error}"));
    }

    // Print the report, on standard error if the trace occupies standard output. If the servers ran
    // a custom state machine, `own_machine` finds its name, which goes first.
    let machine = directories.iter().find_map(|directory| own_machine(Path::new(directory)));
    let machine = machine.map(|name| format!("state machine `{name}`\n")).unwrap_or_default();
    if is_trace_on_stdout {
        print_error(&format_args!("{machine}{report}"));
    } else {
        print(format_args!("{machine}{report}\n"));
    }
    Ok(if report.is_equal() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
