//! These functions read a scenario from a file, a pipe or standard input, within its size limit,
//! and parse it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use jangada_machine::internal::Blueprint;
use jangada_script::Scenario;
use jangada_script::internal::MAX_BYTES;

use super::failure::Failure;
use super::host::{HostError, Input};
use super::machine::check_scenario;

/// Reads a scenario of at most 4 MiB from a file or a pipe, or from standard input for `-`.
///
/// # Errors
/// If the scenario cannot be read, does not parse, or is written for a custom state machine.
pub fn read_scenario(path: &Path) -> Result<Scenario, Failure> {
    read_scenario_for(path, None)
}

/// Reads a scenario as [`read_scenario`] does, but checks it against a custom state machine if
/// one is given.
pub fn read_scenario_for(path: &Path, machine: Option<&Blueprint>) -> Result<Scenario, Failure> {
    let path = &jangada_text::expand_home(path);
    let name = jangada_text::name(path);
    let scenario = if jangada_text::is_standard(path) {
        read_stream(Ok(io::stdin()), Path::new(&*name))
    } else if is_pipe_or_device(path) {
        read_stream(File::open(path), path)
    } else {
        read_regular(path)
    }?;
    check_scenario(&scenario, Path::new(&*name), machine)?;
    Ok(scenario)
}

/// Returns whether `path` exists, but is neither a regular file nor a directory.
fn is_pipe_or_device(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

/// Reads a scenario from a regular file. The statement `submit` accepts only such files: reading a
/// pipe would block the thread on which the servers run, and could not be repeated in a replay.
pub(super) fn read_regular(path: &Path) -> Result<Scenario, Failure> {
    let mut input = Input::open(path)?;
    let bytes = input.read_all(MAX_BYTES).map_err(|error| HostError::io("read", path, &error))?;
    let Some(bytes) = bytes else {
        return Err(HostError::too_large(path, input.size, MAX_BYTES as u64).into());
    };
    parse(&bytes, path)
}

/// Reads a scenario from a stream of unknown length. `input` is the result of opening the stream,
/// and `path` names it in error messages.
fn read_stream(input: io::Result<impl Read>, path: &Path) -> Result<Scenario, Failure> {
    let mut bytes = Vec::new();
    // Read one byte beyond the limit, so that the parser can tell that the input is too long.
    let read = input.and_then(|input| input.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| HostError::io("read", path, &error))?;
    parse(&bytes, path)
}

fn parse(bytes: &[u8], path: &Path) -> Result<Scenario, Failure> {
    Scenario::parse(bytes).map_err(|error| Failure::Scenario { file: path.to_owned(), error })
}
