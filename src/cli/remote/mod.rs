//! The commands that are clients of a running cluster, such as `jangada put` and `status`. Each is
//! a struct of arguments that implements [`ClientCommand`]. This module connects the HTTP client,
//! runs the command, and turns its result into an exit code.

mod archive;
mod attributes;
mod backup;
mod browse;
mod buckets;
mod cluster;
mod copy;
mod delete;
mod doctor;
mod du;
mod failure;
mod files;
mod folder;
pub(super) mod keys;
mod limits;
pub(super) mod lock;
mod options;
mod ready;
mod recursive;
mod report;
mod screen;
mod status;
mod sync;
mod tag;
pub(super) mod tokens;
mod transfer;
mod unicode_variants;
mod upgrade;
mod watch;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use jangada::client::Client;
use jangada::files::LockToken;
use jangada_client::internal::prelude::*;

use self::buckets::Written;
use self::failure::{CONFLICT, FAILED, Failure};
pub(super) use self::files::FileCommand;
use self::options::{Fence, Options};
use self::screen::Screen;
use self::unicode_variants::Names;
use super::{print_error, print_result};

const EXIT_CODES: &str = "\
Exit codes: 0 done; 1 failed; 2 the arguments are invalid; 3 no such file or version; 4 no server
is reachable, there is no leader, or the file store or a disk is full (nothing was changed, so
retry later); 5 a precondition failed, or there is a conflict; 6 it is not known whether the
change was applied; 124 a request timed out; 130 interrupted.";

/// A command, and whom to ask.
#[derive(Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct WithOptions<T: Args> {
    #[command(flatten)]
    command: T,
    #[command(flatten)]
    options: Options,
}

/// A command that changes files, and the lock that it may depend on.
#[derive(Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct Fenced<T: Args> {
    #[command(flatten)]
    command: T,
    #[command(flatten)]
    fence: Fence,
    #[command(flatten)]
    options: Options,
}

#[derive(Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub(crate) enum Remote {
    #[command(flatten)]
    File(FileCommand),
    /// Run a command while holding a distributed lock.
    #[command(after_help = lock::EXIT_CODES)]
    Lock(WithOptions<lock::Run>),
    /// Release a lock acquired with `lock --detach`.
    Unlock(WithOptions<lock::Unlock>),
    /// Elect one master among your own processes, or observe the election.
    #[command(after_help = lock::EXIT_CODES)]
    Elect(WithOptions<lock::Elect>),
    /// Keep an ephemeral file while this command runs, for service discovery.
    Announce(WithOptions<lock::Announce>),
    /// Show the state of the servers; fails if a member is down or its disk is full.
    Status(WithOptions<status::Status>),
    /// Diagnose current and upcoming problems, and suggest fixes; fails if it finds any.
    Doctor(WithOptions<doctor::Doctor>),
    /// Check that servers are ready, at their HTTP or S3 port; needs no token.
    Ready(WithOptions<ready::Ready>),
    /// List or change the members of the cluster.
    Member {
        #[command(subcommand)]
        command: Member,
    },
    /// Manage buckets and their public access, CORS, lifecycle rules and quotas.
    Bucket {
        #[command(subcommand)]
        command: buckets::BucketCommand,
    },
    /// Create, list or revoke S3 access keys.
    Key {
        #[command(subcommand)]
        command: keys::Key,
    },
    /// Transfer leadership to another server.
    Transfer(WithOptions<cluster::Transfer>),
    /// Trigger a snapshot on each server.
    Snapshot(WithOptions<cluster::Snapshot>),
    /// Show or raise the feature level, or the active version of a custom state machine.
    Upgrade(WithOptions<upgrade::Upgrade>),
    /// Show the file store's limits and usage, or change the limits.
    Limits(WithOptions<limits::Limits>),
    /// List, verify or restore the archive's restore points (point-in-time recovery).
    Archive {
        #[command(subcommand)]
        command: archive::ArchiveCommand,
    },
    /// Take a consistent backup of all files, or of a custom state machine.
    Backup(WithOptions<backup::Backup>),
    /// Restore a backup of files, or of a custom state machine.
    Restore(Fenced<backup::Restore>),
}

#[derive(Subcommand)]
pub(crate) enum Member {
    /// List the members, as the leader sees them.
    #[command(visible_alias = "ls")]
    List(WithOptions<cluster::List>),
    /// Add a server that `jangada join` has prepared.
    Add(WithOptions<cluster::Add>),
    /// Remove a server.
    #[command(visible_aliases = ["delete", "rm"])]
    Remove(WithOptions<cluster::Remove>),
    /// Replace the set of voters.
    Set(WithOptions<cluster::Set>),
}

/// A subcommand that runs with a client of the cluster. Only `run` is required. The other methods
/// tell the shared code in this module how to treat the command.
pub(crate) trait ClientCommand: Args {
    /// Reads local input, before the client is created. May block.
    fn prepare(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns whether [`prepare`](Self::prepare) reads standard input.
    fn reads_standard_input(&self) -> bool {
        false
    }

    /// Returns whether the command only prints, and changes nothing. If so, signals keep their
    /// default action, so that Ctrl+C ends the program even while it is blocked on standard output.
    fn only_prints(&self) -> bool {
        false
    }

    /// Returns whether the command contacts a cluster. If not, the connection options are ignored,
    /// so that the command works even if the cluster, its token file and its CA certificate are
    /// lost.
    fn uses_cluster(&self) -> bool {
        true
    }

    /// Returns advice on how to resume after an interruption, if repeating the command is not
    /// enough.
    fn resumption(&self) -> Option<String> {
        None
    }

    /// Returns whether SIGINT and SIGTERM are left to the command. If not, the shared code catches
    /// them, prints that the command was interrupted, and exits.
    fn handles_signals(&self) -> bool {
        self.only_prints()
    }

    /// Returns the file names that the command uses. Afterwards, the shared code warns of stored
    /// names that look the same, but differ in their Unicode form.
    fn names(&self) -> Names<'_> {
        Names::default()
    }

    /// Returns the file or folder that the command writes, if any. Afterwards, the shared code
    /// prints a note if the bucket's settings make it public or will expire it.
    fn written(&self) -> Option<Written<'_>> {
        None
    }

    /// Returns whether the command may take hours. If so, its progress is logged periodically when
    /// there is no terminal to show a progress bar.
    fn logs_progress(&self) -> bool {
        false
    }

    /// Performs the command, and prints its results to `screen`.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure>;
}

/// Runs a client command to its end, and returns the exit code of the process.
pub(crate) fn run(remote: Remote) -> ExitCode {
    match remote {
        Remote::File(command) => command.run(),
        Remote::Limits(with) => with.run(),
        Remote::Bucket { command } => command.run(),
        Remote::Lock(with) => with.run(),
        Remote::Unlock(with) => with.run(),
        Remote::Doctor(with) => with.run(),
        Remote::Ready(with) => with.run(),
        Remote::Elect(with) => with.run(),
        Remote::Announce(with) => with.run(),
        Remote::Status(with) => with.run(),
        Remote::Member { command: Member::List(with) } => with.run(),
        Remote::Member { command: Member::Add(with) } => with.run(),
        Remote::Member { command: Member::Remove(with) } => with.run(),
        Remote::Member { command: Member::Set(with) } => with.run(),
        Remote::Key { command: keys::Key::Create(with) } => with.run(),
        Remote::Key { command: keys::Key::List(with) } => with.run(),
        Remote::Key { command: keys::Key::Revoke(with) } => with.run(),
        Remote::Transfer(with) => with.run(),
        Remote::Snapshot(with) => with.run(),
        Remote::Upgrade(with) => with.run(),
        Remote::Archive { command } => command.run(),
        Remote::Backup(with) => with.run(),
        Remote::Restore(with) => with.run(),
    }
}

impl<T: ClientCommand> Fenced<T> {
    fn run(self) -> ExitCode {
        let Self { command, fence, options } = self;
        WithOptions { command, options }.run_fenced(fence.if_lock)
    }
}

impl<T: ClientCommand> WithOptions<T> {
    fn run(self) -> ExitCode {
        self.run_fenced(None)
    }

    /// Runs the command, prints its error if it fails, and returns the exit code. `fence` is the
    /// fencing token of `--if-lock`: the cluster accepts changes only while that lock is held.
    fn run_fenced(mut self, fence: Option<LockToken>) -> ExitCode {
        let outcome = self.try_run(fence);
        match outcome {
            Ok(()) => ExitCode::SUCCESS,
            Err(failure) => {
                if !failure.is_quiet() {
                    print_error(&format!("jangada: {failure}"));
                }
                ExitCode::from(failure.exit_code())
            }
        }
    }

    fn try_run(&mut self, fence: Option<LockToken>) -> Result<(), Failure> {
        let stdin_readers =
            self.options.standard_inputs() + usize::from(self.command.reads_standard_input());
        if stdin_readers > 1 {
            let reason = "`-` is given more than once, but standard input can be read only once: \
                 use a file for the other arguments";
            return Err(Failure::Usage(reason.to_owned()));
        }

        let options = if self.command.uses_cluster() {
            self.options.client()?
        } else {
            options::default_client()
        };
        self.command.prepare()?;

        jangada::client::run(async {
            // With an explicit `--timeout`, keep trying even if all servers refuse connections,
            // since they may still be starting.
            let client = Client::new(options)?.waiting_for_servers(self.options.has_timeout());
            let client = match fence {
                Some(token) => client.if_lock(token),
                None => client,
            };
            let screen = Screen::new(&self.options);

            let run = async {
                let done = self.command.run(&client, &screen).await;
                // A command on many files may have written some of them, even if it has failed.
                let may_have_written =
                    matches!(done, Ok(()) | Err(Failure::AlreadyReported(FAILED | CONFLICT)));
                if may_have_written && let Some(written) = self.command.written() {
                    written.report(&client, &screen).await;
                }
                // Pass the outcome on, after warning of stored names that look like those of the
                // command, but differ in their Unicode form.
                self.command.names().report(&client, done).await
            };

            // Run the command until it ends or a signal interrupts it. The last two branches only
            // print, and never complete.
            tokio::select! {
                done = run => done,
                signal = options::signal(), if !self.command.handles_signals() => {
                    let signal = signal?;
                    // A change is in doubt if a server may have received it, but has not responded.
                    let outcome_note = if client.is_in_doubt() {
                        "; it is not known whether the change was made"
                    } else {
                        ""
                    };
                    let advice = self.command.resumption().unwrap_or(outcome_note.to_owned());
                    print_error(&format!("jangada: interrupted{advice}"));
                    options::exit_by_signal(signal)
                }
                never = screen.report_wait(&client) => never,
                never = screen.log_progress(), if self.command.logs_progress() => never,
            }
        })
    }
}
