//! `jangada cluster` runs a local cluster of server processes, or writes the files for a cluster on
//! several hosts. This module defines its arguments and the helpers that its subcommands share.

mod address;
mod archive;
mod create;
mod folder;
mod grow;
mod layout;
mod node;
mod processes;
mod s3;
mod salvage;
mod standalone;
mod template;

pub(super) use grow::client_of;

use std::fmt::Display;
use std::path::{Path, PathBuf, absolute};
use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use jangada::raft::ServerId;
use jangada_daemon::internal::at;
use rustix::fs::Mode;

use self::folder::{Folder, Shape};
use super::bootstrap::{directory, parse_server_id};
use super::variables::{exports, quote};
use super::{Outcome, failed, print_result};

const DEFAULT_DIR: &str = "cluster";
/// The default base port. A server's HTTP port is the base port plus its ID.
const DEFAULT_PORT: u16 = 3000;
/// The offset from a server's HTTP port to its native port.
const PEER_PORT_OFFSET: u16 = 1000;
/// The offset from a server's HTTP port to its S3 port.
const S3_PORT_OFFSET: u16 = 500;
/// The help heading of the options that every subcommand accepts, but that matter only for a new
/// cluster.
const NEW: &str = "Options for creating a cluster";

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    verb: Verb,
    /// The cluster's directory
    #[arg(long, global = true, default_value = DEFAULT_DIR, value_parser = directory())]
    dir: PathBuf,
    /// The number of servers in a new local cluster, up to 9 [default: 5]
    // The field is not named `servers`, because clap identifies an option by its field name. It
    // would confuse this option with the top-level `--servers`, which sizes the interactive
    // console's cluster.
    #[arg(long = "servers", global = true, help_heading = NEW, value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(1..=9))]
    count: Option<u16>,
    /// The base port of a new cluster: server N uses PORT + N for HTTP, and PORT + 1000 + N for the
    /// native port [default: 3000]
    #[arg(long, global = true, help_heading = NEW)]
    #[arg(value_parser = value_parser!(u16).range(1000..=64_000))]
    port: Option<u16>,
    /// Create the cluster without certificates and tokens
    #[arg(long, global = true, help_heading = NEW)]
    insecure: bool,
    /// Also serve S3, on the HTTP port + 500; saved for later starts
    #[arg(long, global = true, help_heading = NEW)]
    s3: bool,
    #[command(flatten)]
    archiving: archive::Arguments,
    /// The name of the script that wraps this command, for messages
    #[arg(long, global = true, hide = true)]
    script: Option<String>,
    /// The binary that creates and runs the servers, instead of this one
    #[arg(long, global = true, hide = true)]
    program: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Verb {
    /// Start a local cluster, creating it if necessary; Ctrl+C stops it.
    Up,
    /// Stop all servers of a local cluster, from another terminal.
    Down,
    /// Show the process ID and state of each server of a local cluster.
    Status,
    /// Kill local servers with SIGKILL (kill -9).
    Kill {
        /// The server IDs
        #[arg(value_name = "N", required = true)]
        numbers: Vec<String>,
    },
    /// Start a stopped local server in the background.
    Start(Server),
    /// Print the environment variables that clients need, for `eval` in a shell.
    Env,
    /// Run one local server in this terminal and print its role changes; Ctrl+C simulates a crash.
    Node(Server),
    /// Write configuration files, certificates and tokens for a cluster on several hosts.
    Create(create::Arguments),
    /// Add a host: write its directory, and wait until its server is a voter.
    Add(grow::Arguments),
    /// Replace a server with a new one: like `add`, but also remove the old server.
    Replace {
        /// The ID of the server to remove
        #[arg(value_name = "N", value_parser = parse_server_id)]
        old: ServerId,
        #[command(flatten)]
        new: grow::Arguments,
    },
    /// Write the directory for a salvaged cluster, after the old cluster has lost its majority.
    Salvage(salvage::Arguments),
}

#[derive(Args)]
struct Server {
    /// The server's ID
    #[arg(value_name = "N")]
    number: String,
}

/// The result type of this command's functions. The error is a message for the user.
type Result<T = ()> = std::result::Result<T, String>;

/// Runs the command. Exits with 0 on success, 1 on failure.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    // Make new files private to their owner, because they include keys, tokens and logs.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let name = arguments.script.as_deref().unwrap_or("jangada cluster");
    arguments.run().map_err(|why| failed(format!("{name}: {why}")))?;
    Ok(ExitCode::SUCCESS)
}

impl Arguments {
    /// Sets up the archive if that was requested, and runs the subcommand.
    fn run(&self) -> Result {
        let dir = absolute(&self.dir).map_err(at(&self.dir))?;
        if dir.to_str().is_none() {
            let dir = dir.display();
            return Err(format!(
                "the path {dir} is not UTF-8, so a configuration file cannot refer to it: choose \
                 another --dir"
            ));
        }

        let shape =
            Shape { servers: self.count, port: self.port, insecure: self.insecure, s3: self.s3 };
        let open = || Folder::open(&dir, shape);

        // Set up the archive first, because servers read their settings when they start.
        self.set_up_archive(&dir, shape)?;

        match &self.verb {
            Verb::Up => processes::up(&dir, shape, &self.program()?, &self.next_steps(&dir)),
            Verb::Down => open().map(|folder| processes::down(&folder)),
            Verb::Status => open().map(|folder| processes::status(&folder)),
            Verb::Kill { numbers } => {
                let folder = open()?;
                let servers: Result<Vec<_>> = numbers.iter().map(|it| folder.server(it)).collect();
                servers?.into_iter().try_for_each(processes::kill)
            }
            Verb::Start(server) => {
                let folder = open()?;
                processes::start(&folder, folder.server(&server.number)?, &self.program()?)
            }
            Verb::Env => print_environment(&dir, shape),
            Verb::Node(server) => node::run(&dir, shape, &self.program()?, &server.number),
            Verb::Create(arguments) => {
                create::run(arguments, &dir, shape, self.archiving.for_machines()?)
            }
            Verb::Salvage(arguments) => jangada::client::run(arguments.run(&dir, shape)),
            Verb::Add(new) => jangada::client::run(new.run(&dir, shape, None)),
            Verb::Replace { old, new } => jangada::client::run(new.run(&dir, shape, Some(old.0))),
        }
    }

    /// Applies `--archive` to the local cluster for `up` and `node`. Rejects it for the subcommands
    /// that would otherwise seem to apply it.
    fn set_up_archive(&self, dir: &Path, shape: Shape) -> Result {
        // A second `up` must fail before it changes the settings of the running cluster.
        if matches!(self.verb, Verb::Up) && self.archiving.archive.is_some() {
            processes::ensure_not_up(dir)?;
        }
        match self.verb {
            Verb::Up | Verb::Node(_) => self.archiving.turn_on(dir, shape, &self.program()?)?,
            Verb::Add(_) | Verb::Replace { .. } | Verb::Salvage(_) | Verb::Start(_)
                if self.archiving.archive.is_some() =>
            {
                return Err(
                    "--archive applies only to `up`, `node` and `create`: leave it out".to_owned()
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the path of the binary that runs the servers.
    fn program(&self) -> Result<PathBuf> {
        let program = self.program.clone().map_or_else(std::env::current_exe, Ok);
        program.map_err(|error| format!("cannot find the path of the jangada binary: {error}"))
    }

    /// Returns the commands to suggest for another terminal, which may have a different working
    /// directory.
    fn next_steps(&self, dir: &Path) -> String {
        let dir = quote_path(dir);
        if let Some(script) = &self.script {
            return format!(" {script} status --dir {dir}");
        }
        let jangada = own_name();
        let s3 = if self.s3 { "\n  aws s3 mb s3://notes" } else { "" };
        format!(
            "\n  eval \"$({jangada} cluster env --dir {dir})\"\
             \n  echo hello | {jangada} put - hello.txt\
             \n  {jangada} cat hello.txt{s3}\
             \n  {jangada} cluster status --dir {dir}"
        )
    }
}

/// Prints the environment variables with which clients reach the cluster in `dir`.
fn print_environment(dir: &Path, shape: Shape) -> Result {
    match create::client_variables(dir)? {
        // The directory was written by `cluster create`.
        Some(variables) => print_exports(&variables),
        None => {
            // This is a local cluster. Print the endpoints first: getting the S3 key may
            // fail, and the commands that fix that failure need the endpoints.
            let folder = Folder::open(dir, shape)?;
            print_exports(&[("JANGADA_ENDPOINTS", folder.endpoints()?)])?;
            print_exports(&archive::variables(&folder))?;
            print_exports(&jangada::client::run(s3::variables(&folder))?)
        }
    }
}

/// Prints a shell's `export` line for each variable. The bytes are written unaltered, because the
/// shell evaluates them.
fn print_exports(variables: &[(&str, String)]) -> Result {
    let lines = exports(variables);
    print_result(lines.as_bytes())
        .map_err(|error| format!("cannot write to standard output: {error}"))
}

/// Returns the shell word that runs this program from any working directory.
fn own_name() -> String {
    let invoked_as = PathBuf::from(std::env::args_os().next().unwrap_or_else(|| "jangada".into()));
    match invoked_as.components().count() {
        // The shell has found a bare name in `PATH`, which works in any directory.
        1 => quote_path(&invoked_as),
        _ => quote_path(&absolute(&invoked_as).unwrap_or(invoked_as)),
    }
}

/// Quotes a path for a shell, if necessary.
pub(super) fn quote_path(path: &Path) -> String {
    quote(&path.to_string_lossy()).into_owned()
}

/// Joins items with a separator.
fn joined(items: impl IntoIterator<Item: Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// Prints a line.
fn say(line: impl Display) {
    super::print(format_args!("{line}\n"));
}
