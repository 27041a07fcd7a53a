//! The commands that prepare a data directory while no server runs on it. `jangada init`, `join`
//! and `salvage` create one, and `jangada adopt` records which state machine it belongs to.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use jangada::daemon::{BootstrapError, bootstrap, join, rejoin, server_ids};
use jangada::raft::{MachineName, ServerId};
use jangada::storage::{DataDir, Identity};
use jangada_daemon::internal::{
    bootstrap_if_missing, damage_remedy, damage_report, salvage_damaged,
};
use jangada_raft::internal::MachineNameExt;
use jangada_storage::internal::DataPath;
use uuid::Uuid;

use super::{Failure, Outcome, print};

/// What `init` and `join` take.
#[derive(Args)]
struct ServerArguments {
    /// The server's number, from 1
    #[arg(long, env = "JANGADA_ID", value_name = "N", value_parser = parse_server_id)]
    id: ServerId,
    /// The data directory to create
    #[arg(long, env = "JANGADA_DATA", value_name = "DIR", value_parser = directory())]
    data: PathBuf,
}

const INIT_EXAMPLES: &str = "\
Examples:
  jangada init --id 1 --data d1 --voters 1
                  a cluster of one server; others can join it later
  jangada init --id 1 --data d1 --voters 1,2,3
                  generates the cluster's uuid, and prints it
  jangada init --id 2 --data d2 --voters 1,2,3 --cluster UUID
                  the next founding member, with the uuid that was printed
  jangada init --id 2 --data d2 --voters 1,2,3 --cluster UUID --if-missing
                  the same for a script that runs before each start

Do this once for each founding server, with the same voters and the same uuid. A server that lost
its disk joins instead, like every later server (`jangada join`), unless it uses --if-missing.";

#[derive(Args)]
#[command(after_help = INIT_EXAMPLES)]
pub(crate) struct Init {
    #[command(flatten)]
    server: ServerArguments,
    /// The numbers of all founding servers
    #[arg(long, value_name = "N,N,...", value_parser = server_ids)]
    // With the full path of `Vec`, clap takes the whole list for one value.
    voters: std::vec::Vec<ServerId>,
    /// The uuid of the cluster [default: a new one, which is printed]
    #[arg(long, env = "JANGADA_CLUSTER", value_name = "UUID")]
    cluster: Option<Uuid>,
    /// Succeed if the directory is this server's already. With a new one, the server founds the
    /// cluster only if none of the voters has data, and otherwise recovers from them
    #[arg(long)]
    if_missing: bool,
}

const JOIN_EXAMPLES: &str = "\
Examples:
  jangada join --id 4 --data d4 --cluster UUID
                  a new server; start it, then add it to the members
  jangada join --id 2 --data d2 --cluster UUID --damaged
                  for server 2, whose log is damaged

A server that joins neither votes nor counts towards a majority until the others have recovered it.";

#[derive(Args)]
#[command(after_help = JOIN_EXAMPLES)]
pub(crate) struct Join {
    #[command(flatten)]
    server: ServerArguments,
    /// The uuid of the cluster
    #[arg(long, env = "JANGADA_CLUSTER", value_name = "UUID")]
    cluster: Uuid,
    /// Move the damaged log of an existing directory aside: the server gets everything from the
    /// others
    #[arg(long)]
    damaged: bool,
}

const SALVAGE_EXAMPLES: &str = "\
Examples:
  jangada salvage /var/lib/jangada/1 /var/lib/jangada/new
                  generates the uuid of the new cluster, and prints it

Only for a cluster that has permanently lost its majority. The new cluster has the data of this
server: the last changes may be missing. The server keeps its number, and needs certificates of the
new cluster, which `jangada cluster salvage` writes. Others can join it later.";

#[derive(Args)]
#[command(after_help = SALVAGE_EXAMPLES)]
pub(crate) struct Salvage {
    /// The data directory of a remaining server, which must be stopped; it is not changed
    #[arg(value_parser = directory())]
    old: PathBuf,
    /// The data directory to create
    #[arg(value_parser = directory())]
    new: PathBuf,
    /// The uuid of the new cluster [default: a new one, which is printed]
    #[arg(long, value_name = "UUID")]
    cluster: Option<Uuid>,
}

const ADOPT_EXAMPLES: &str = "\
Examples:
  jangada adopt data/1 --machine bank
                  the data is that of the state machine `bank`, which had no name so far
  jangada adopt data/1 --machine ledger --replace bank
                  the machine was renamed

Only for a directory that a server refuses or warns of: a new one gets its name from the first
server that starts from it. The data is neither checked nor converted, and the wrong machine
destroys it.";

#[derive(Args)]
#[command(after_help = ADOPT_EXAMPLES)]
pub(crate) struct Adopt {
    /// The data directory of a server, which must be stopped
    #[arg(value_parser = directory())]
    directory: PathBuf,
    /// The name of the state machine: `files` for the file store, `unnamed` if it has none
    #[arg(long, value_name = "NAME")]
    machine: MachineName,
    /// The name that the directory has now, if it has one
    #[arg(long, value_name = "NAME")]
    replace: Option<MachineName>,
}

/// Parses the path of a file. No shell has expanded the `~` of `--file=~/a`, or of a variable.
pub(super) fn file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| jangada_text::expand_home(&path))
}

/// Parses the path of a directory.
pub(super) fn directory() -> impl TypedValueParser<Value = PathBuf> {
    file().try_map(|path| match jangada_text::is_standard(&path) {
        true => {
            Err("`-` is standard input or output, but this takes a directory: write ./- for one")
        }
        false => Ok(path),
    })
}

/// Parses `3`, or `S3` as `jangada status` prints it. The caller checks the range.
pub(super) fn server_number(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| parse_server_id(text).map(|id| id.0))
}

pub(super) fn parse_server_id(text: &str) -> Result<ServerId, String> {
    match server_ids(text)?[..] {
        [id] => Ok(id),
        _ => Err("expected one number".to_owned()),
    }
}

/// Creates the data directory of a founding member.
pub(crate) fn init(arguments: &Init) -> Outcome {
    let Init { server: ServerArguments { id, data }, voters, cluster, if_missing } = arguments;
    let made = if *if_missing {
        bootstrap_if_missing(data, *id, *cluster, voters)
    } else {
        let cluster = cluster.unwrap_or_else(Uuid::new_v4);
        bootstrap(data, &Identity { cluster, server: *id }, voters).map(|()| (cluster, true))
    };
    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
    let machine = machine_note(data);
    let (data, voters) = (data.display(), voters.join(", "));
    let message = made.map(|(cluster, is_new)| match is_new {
        true => format!("{data} is {id} of cluster {cluster}, founded by {voters}"),
        false => format!("{data} is already {id} of cluster {cluster}{machine}"),
    });
    finish("init", message)
}

/// Creates the data directory of a server that joins.
pub(crate) fn join_cluster(arguments: &Join) -> Outcome {
    let Join { server: ServerArguments { id, data }, cluster, damaged } = arguments;
    let identity = Identity { cluster: *cluster, server: *id };
    let made = match damaged {
        true => rejoin(data, &identity),
        false => join(data, &identity).map(|()| None),
    };
    finish(
        "join",
        made.map(|aside| {
            let aside = aside.map(|path| moved_log_note(data, &path)).unwrap_or_default();
            let machine = machine_note(data);
            format!("{} is {id} and joins cluster {cluster}{machine}{aside}", data.display())
        }),
    )
}

/// Creates the data directory of a new cluster from the data of one server.
pub(crate) fn salvage(Salvage { old, new, cluster }: &Salvage) -> Outcome {
    let made = salvage_damaged(
        &DataPath::real(old),
        &DataPath::real(new),
        cluster.unwrap_or_else(Uuid::new_v4),
    );
    let message = made.map(|(salvage, damage)| {
        let mut lines =
            vec![format!("the server of {}{} {salvage}", new.display(), machine_note(new))];
        lines.extend(damage_remedy(&damage).map(|remedy| format!("next: {remedy}")));
        lines.extend(damage_report(&damage));
        lines.join("\n")
    });
    finish("salvage", message)
}

/// Records the state machine of a data directory.
pub(crate) fn adopt(Adopt { directory, machine, replace }: &Adopt) -> Outcome {
    let adopted = DataDir::adopt(directory, *machine, *replace).map_err(BootstrapError::from);
    let message = format!("{} belongs to {}", directory.display(), machine.described());
    finish("adopt", adopted.map(|()| message))
}

/// Returns the state machine of a directory, unless that is the file store.
pub(super) fn own_machine(data: &Path) -> Option<MachineName> {
    DataDir::machine_of(data).ok()?.filter(|name| *name != MachineName::FILES)
}

/// Names the state machine of a directory in parentheses, unless that is the file store.
fn machine_note(data: &Path) -> String {
    own_machine(data).map(|name| format!(" (state machine `{name}`)")).unwrap_or_default()
}

/// Says where the damaged log was moved, and what to do if there is no other server.
fn moved_log_note(data: &Path, aside: &Path) -> String {
    format!(
        "; its old log is now {aside}. The server gets everything from the other servers; if there \
         are none, it never serves. To undo this, stop the server, remove {log}, and rename \
         {aside} to {log}",
        aside = aside.display(),
        log = data.join("log").display()
    )
}

fn finish(command: &str, made: Result<String, BootstrapError>) -> Outcome {
    let message = made.map_err(|error| {
        let code = if matches!(error, BootstrapError::Directory(_)) { 3 } else { 2 };
        Failure { code, why: format!("jangada {command}: {error}") }
    })?;
    print(format_args!("{message}\n"));
    Ok(ExitCode::SUCCESS)
}
