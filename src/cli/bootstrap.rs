//! The commands that prepare a data directory while no server runs on it. `jangada init` and
//! `jangada join` create a data directory, and `jangada adopt` records which state machine it
//! belongs to.
//!
//! This module also has the parsers for paths and server IDs that other commands use, and the
//! helpers with which `jangada salvage` reports its result.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use jangada::daemon::{BootstrapError, bootstrap, join, rejoin, server_ids};
use jangada::raft::{MachineName, ServerId};
use jangada::storage::{DataDir, Identity};
use jangada_host::internal::bootstrap_if_missing;
use jangada_raft::internal::prelude::*;
use uuid::Uuid;

use super::{Failure, Outcome, print};

/// What `init` and `join` take.
#[derive(Args)]
struct ServerArguments {
    /// The server's ID, starting from 1
    #[arg(long, env = "JANGADA_ID", value_name = "N", value_parser = parse_server_id)]
    id: ServerId,
    /// The data directory to create
    #[arg(long, env = "JANGADA_DATA", value_name = "DIR", value_parser = directory())]
    data: PathBuf,
}

#[derive(Args)]
pub(crate) struct Init {
    #[command(flatten)]
    server: ServerArguments,
    /// The IDs of all initial members
    #[arg(long, value_name = "N,N,...", value_parser = server_ids)]
    #[arg(visible_alias = "founders")]
    // clap treats a field of type `Vec` as a repeatable option. Writing `std::vec::Vec` turns that
    // off, so that `server_ids` parses the whole list as one value.
    voters: std::vec::Vec<ServerId>,
    /// The cluster's UUID [default: generate and print a new one]
    #[arg(long, env = "JANGADA_CLUSTER", value_name = "UUID")]
    cluster: Option<Uuid>,
    /// Succeed if the directory already belongs to this server. If the directory is new, the server
    /// bootstraps the cluster only if no voter has data, and otherwise recovers from the voters
    #[arg(long)]
    if_missing: bool,
}

#[derive(Args)]
pub(crate) struct Join {
    #[command(flatten)]
    server: ServerArguments,
    /// The cluster's UUID
    #[arg(long, env = "JANGADA_CLUSTER", value_name = "UUID")]
    cluster: Uuid,
    /// Move the corrupted log of an existing directory aside, so that the server recovers all data
    /// from the other servers
    #[arg(long)]
    damaged: bool,
}

#[derive(Args)]
pub(crate) struct Adopt {
    /// The data directory of a server, which must be stopped
    #[arg(value_parser = directory())]
    directory: PathBuf,
    /// The name of the state machine: `files` for the file store, `unnamed` if it has none
    #[arg(long, value_name = "NAME")]
    machine: MachineName,
    /// The state machine name that the directory currently records, if any
    #[arg(long, value_name = "NAME")]
    replace: Option<MachineName>,
}

/// Parses the path of a file, and expands a leading `~`. A shell does not expand the `~` in
/// `--file=~/a`, or in the value of an environment variable.
pub(super) fn file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| jangada_text::expand_home(&path))
}

/// Parses the path of a directory like `file`, but rejects `-`.
pub(super) fn directory() -> impl TypedValueParser<Value = PathBuf> {
    file().try_map(|path| {
        if jangada_text::is_standard(&path) {
            Err("expected a directory, but `-` means standard input or output; write ./- for a \
                 directory with that name")
        } else {
            Ok(path)
        }
    })
}

/// Parses a server's number, which is written as `3`, or as `S3` like in `jangada status`. A bare
/// number may be out of range for a server ID, so the caller must check it.
pub(super) fn server_number(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| parse_server_id(text).map(|id| id.0))
}

/// Parses exactly one valid server ID.
pub(super) fn parse_server_id(text: &str) -> Result<ServerId, String> {
    match server_ids(text)?[..] {
        [id] => Ok(id),
        _ => Err("expected one number, the ID of a server".to_owned()),
    }
}

/// Creates the data directory of an initial member.
pub(crate) fn init(arguments: &Init) -> Outcome {
    let Init { server: ServerArguments { id, data }, voters, cluster, if_missing } = arguments;

    // On success, this yields the cluster's UUID, and whether the directory is new.
    let outcome = if *if_missing {
        bootstrap_if_missing(data, *id, *cluster, voters)
    } else {
        let cluster = cluster.unwrap_or_else(Uuid::new_v4);
        bootstrap(data, &Identity { cluster, server: *id }, voters).map(|()| (cluster, true))
    };

    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
    let machine = machine_note(data);
    let data = data.display();
    let voters = voters.join(", ");
    let message = outcome.map(|(cluster, is_new)| {
        if is_new {
            format!("{data} is {id} of cluster {cluster}, founded by {voters}")
        } else {
            format!("{data} is already {id} of cluster {cluster}{machine}")
        }
    });
    finish("init", message)
}

/// Creates the data directory of a server that joins.
pub(crate) fn join_cluster(arguments: &Join) -> Outcome {
    let Join { server: ServerArguments { id, data }, cluster, damaged } = arguments;
    let identity = Identity { cluster: *cluster, server: *id };

    // On success, this yields the path to which `--damaged` has moved the old log, if any.
    let outcome =
        if *damaged { rejoin(data, &identity) } else { join(data, &identity).map(|()| None) };

    let message = outcome.map(|old_log| {
        let log_note = old_log.map(|path| moved_log_note(data, &path)).unwrap_or_default();
        let machine = machine_note(data);
        format!("{} is {id} and joins cluster {cluster}{machine}{log_note}", data.display())
    });
    finish("join", message)
}

/// Records the state machine of a data directory.
pub(crate) fn adopt(Adopt { directory, machine, replace }: &Adopt) -> Outcome {
    let adopted = DataDir::adopt(directory, *machine, *replace).map_err(BootstrapError::from);
    let message = format!("{} belongs to {}", directory.display(), machine.described());
    finish("adopt", adopted.map(|()| message))
}

/// Returns the name of a data directory's custom state machine; `None` for the file store, or if no
/// name can be read.
pub(super) fn own_machine(data: &Path) -> Option<MachineName> {
    DataDir::machine_of(data).ok()?.filter(|name| *name != MachineName::FILES)
}

/// Returns a suffix for messages that names the custom state machine of a data directory. The
/// suffix is empty for the file store.
pub(super) fn machine_note(data: &Path) -> String {
    own_machine(data).map(|name| format!(" (state machine `{name}`)")).unwrap_or_default()
}

/// Returns a suffix for the message of `join --damaged`. It says that the corrupted log was moved
/// to `aside`, and how to undo that if there is no other server to recover from.
fn moved_log_note(data: &Path, aside: &Path) -> String {
    format!(
        "; its old log is now {aside}. The server will recover all data from the other servers, \
         and cannot serve requests if there are none. To undo this, stop the server, remove \
         {log}, and rename {aside} to {log}",
        aside = aside.display(),
        log = data.join("log").display()
    )
}

/// Prints the success message of `command`, or converts its error.
pub(super) fn finish(command: &str, outcome: Result<String, BootstrapError>) -> Outcome {
    let message = outcome.map_err(|error| failure_of(command, &error))?;
    print(format_args!("{message}\n"));
    Ok(ExitCode::SUCCESS)
}

/// Converts an error to a failure, with exit code 3 for a problem with the data directory, and 2
/// otherwise.
pub(super) fn failure_of(command: &str, error: &BootstrapError) -> Failure {
    let code = if matches!(error, BootstrapError::Directory(_)) { 3 } else { 2 };
    Failure { code, why: format!("jangada {command}: {error}") }
}
