//! `jangada backup` saves a cluster's state to a directory or a stream, and `jangada restore`
//! restores it. The client library does the work; this module opens the files and shows the
//! progress.
//!
//! A backup of the file store is a directory or a tar file. In this module, `archive` means such a
//! tar file, or the stream that a backup is written to, and not the cluster's continuous archive. A
//! custom state machine has its own backup format, which the submodule `machine` handles.

mod machine;
pub(super) mod report;

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use jangada::actors::Consistency;
use jangada::client::{
    self, BackupSource, Client, Content, Error, MachineBackup, MachineSource, Verification,
};
use jangada_client::internal::prelude::*;
use jangada_client::internal::{Expired, Procedure, RestoreOptions};
use serde_json::{Value, json};

use self::machine::Input;
use super::options::ConsistencyArguments;
use super::screen::files;
use super::transfer::{is_standard_output, is_stream};
use super::{ClientCommand, Failure, Screen, buckets, print_error};
use crate::cli::bootstrap::file;

#[derive(Args)]
pub(crate) struct Backup {
    /// A new or empty directory, or the directory of an interrupted backup; `-` writes a tar file,
    /// or the backup of a custom state machine, to standard output
    #[arg(value_parser = file())]
    dir: PathBuf,
    /// Verify the existing backup in this directory or file (`-` for standard input) instead of
    /// creating one; needs no server
    #[arg(long)]
    verify: bool,
    /// What `--verify` has found in an archive.
    #[arg(skip)]
    verified: Option<Verification>,
    /// What it has found in the backup of a state machine.
    #[arg(skip)]
    verified_machine: Option<MachineBackup>,
    /// Where the archive goes, and its name in messages.
    #[arg(skip)]
    archive: Option<(File, String)>,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

#[derive(Args)]
pub(crate) struct Restore {
    /// The backup's directory or file; `-` for standard input
    #[arg(value_parser = file())]
    dir: PathBuf,
    // The backup, if `prepare` has found a tar file with a backup of the file store.
    #[arg(skip)]
    archive: Option<BackupSource>,
    // The backup, if `prepare` has found that of a custom state machine.
    #[arg(skip)]
    machine: Option<MachineSource>,
    #[command(flatten)]
    rules: RestoreRules,
}

/// What a restore into a cluster brings back, and what it may replace.
#[derive(Args)]
pub(super) struct RestoreRules {
    /// Overwrite files whose contents or attributes differ, and bucket settings, which brings back
    /// public access that was removed; with --credentials, also restore revoked access keys. For a
    /// custom state machine, replace its state even if it has applied commands
    #[arg(long)]
    pub(super) replace: bool,
    /// Also restore access keys, tokens and limits; requires the role `admin`
    #[arg(long)]
    pub(super) credentials: bool,
    /// Do not restore bucket settings
    #[arg(long)]
    no_settings: bool,
    /// What to do with files that their bucket's lifecycle rules would delete immediately
    #[arg(long, value_name = "ACTION")]
    expired: Option<ExpiredFlag>,
    /// Restore as much as the cluster accepts, although it will refuse some files, settings or
    /// credentials
    #[arg(long)]
    partial: bool,
    /// Only print what would be done
    #[arg(short = 'n', long)]
    pub(super) dry_run: bool,
}

/// Describes the restore point that `jangada archive restore` reads from. `jangada restore` reads a
/// backup instead, and passes the default value.
#[derive(Default)]
pub(super) struct Origin<'a> {
    /// The ID of the restore point.
    pub(super) point: Option<&'a str>,
    /// Whether the restore point is known to come from the destination cluster.
    pub(super) is_same_cluster: bool,
    /// Whether the destination was salvaged (created from the disk of one surviving server), and
    /// that disk's data was older than the restore point. If the destination then lacks an access
    /// key or some public access, that does not show that it was revoked.
    pub(super) is_after_salvage: bool,
    /// Whether the restore point has lost data that cannot be listed, such as files whose names are
    /// unknown.
    pub(super) has_lost_files: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum ExpiredFlag {
    /// Keep the files, and restore the saved rules as disabled
    Keep,
    /// Let the rules delete the files again
    Delete,
}

impl RestoreRules {
    /// Removes the bucket settings from `source` if `--no-settings` was given.
    pub(super) fn select(&self, source: BackupSource) -> BackupSource {
        if self.no_settings { source.without_settings() } else { source }
    }

    /// Restores the backup of a custom state machine, or only describes that with `--dry-run`.
    pub(super) async fn restore_machine(
        &self,
        client: &Client,
        screen: &Screen,
        source: &MachineSource,
    ) -> Result<(), Failure> {
        if self.credentials {
            return Err(Failure::Usage(
                "the backup of a custom state machine has no credentials: omit --credentials"
                    .to_owned(),
            ));
        }
        if self.dry_run {
            machine::describe_restore(client, screen, source, self.replace).await
        } else {
            machine::restore(client, screen, source, self.replace).await
        }
    }

    /// Restores a backup of the file store, and reports the result.
    ///
    /// The caller must have passed `source` through [`Self::select`]. `what` names the backup in
    /// messages. `download_bar` is the progress bar on which `source` counts the bytes that it
    /// downloads, if it downloads any.
    pub(super) async fn restore_files(
        &self,
        (client, screen): (&Client, &Screen),
        (source, what): (&BackupSource, &str),
        download_bar: Option<&ProgressBar>,
        origin: Origin<'_>,
    ) -> Result<(), Failure> {
        // A bucket's lifecycle rules may delete old files as soon as they are restored. In that
        // case the restore is refused, unless `--expired` says what to do.
        let expired = match self.expired {
            None => Expired::Refuse,
            Some(ExpiredFlag::Keep) => Expired::Keep,
            Some(ExpiredFlag::Delete) => Expired::Delete,
        };
        let options = RestoreOptions {
            replace: self.replace,
            credentials: self.credentials,
            is_origin: origin.is_same_cluster,
            is_after_salvage: origin.is_after_salvage,
            partial: self.partial,
            expiry: Some((buckets::now(), expired)),
        };

        // Plan the restore before anything changes. A dry run ends with the plan.
        let mut plan = match client.plan_restore(source, options).await {
            Err(Error::Refused(mut refusal)) if refusal.code == OTHER_MACHINE => {
                refusal.detail =
                    format!("{what} is a backup of the file store, but {}", refusal.detail);
                return Err(Error::Refused(refusal).into());
            }
            plan => plan?,
        };
        report::warnings(screen, &plan);
        if self.dry_run {
            // A dry run fetches no contents, so ask which of them a restore point is known to have
            // lost.
            plan.probe_contents().await?;
            return report::plan(screen, &plan).and(report::require_complete(source.backup()));
        }
        // Stop if the cluster is going to refuse a part of the restore, unless `--partial` is
        // given.
        plan.require_no_obstacle()?;

        // Carry out the plan. Progress counts bytes if the source reports them, and otherwise
        // files.
        let file_bar = match download_bar {
            Some(bar) => {
                bar.reset();
                bar.set_length(plan.files().map(|(entry, _)| entry.size).sum());
                ProgressBar::hidden()
            }
            None => screen.files("restore"),
        };
        // Record in the cluster that a restore has begun, so that `jangada doctor` can report it if
        // it is interrupted.
        let procedure = Procedure::of_restore(client, source.backup(), origin.point);
        if plan.files().next().is_some() || self.credentials {
            procedure.begin().await;
        }
        let done = client.carry_out(plan, progress_on(&file_bar)).await;
        download_bar.unwrap_or(&file_bar).finish_and_clear();
        let (mut done, credentials) = done?;

        // The cluster keeps the restore on record as unfinished if anything was not restored. Pass
        // the number of failures that `done` does not include: one for each refused key or token,
        // and one if the backup itself is incomplete.
        let refused = credentials.as_ref().map_or(0, |it| it.refused.len());
        let is_incomplete = source.backup().corruption().is_some() || origin.has_lost_files;
        procedure.end_restore(&done, refused + usize::from(is_incomplete)).await;

        // With `--credentials`, the report must not list the access keys as left out.
        if credentials.is_some() {
            done.left_out.keys = Some(Vec::new());
        }

        // Print every part of the report, even if an earlier part returns a failure.
        let credentials_outcome = match credentials {
            Some(restored) => report::credentials(&restored),
            None => Ok(()),
        };
        report::restore(screen, &done)
            .and(credentials_outcome)
            .and(report::require_complete(source.backup()))
    }
}

/// The error code with which a node of a custom state machine refuses a request about files.
const OTHER_MACHINE: &str = "other_machine";

impl Backup {
    /// Backs up the file store: to the output stream as a tar file, or else to the directory.
    async fn write(&self, client: &Client, bar: &ProgressBar) -> Result<client::Backup, Error> {
        let consistency = self.reads.consistency();
        let progress = progress_on(bar);
        match &self.archive {
            None => client.backup(&self.dir, consistency, progress).await,
            Some((file, what)) => {
                write_to(file, what, async |to| {
                    client.backup_to_archive(to, what, consistency, progress).await
                })
                .await
            }
        }
    }

    /// Backs up a custom state machine, and reports the result.
    async fn run_for_machine(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let consistency = self.reads.consistency();
        let bar = screen.bytes("backup", 0);
        // The total size is unknown until the end, so the bar's length grows with its position.
        let progress = |bytes| {
            bar.set_length(bytes);
            bar.set_position(bytes);
        };
        let done = match &self.archive {
            None => client.backup_machine(&self.dir, consistency, progress).await,
            Some((file, what)) => {
                write_to(file, what, async |to| {
                    client.backup_machine_to(to, what, consistency, progress).await
                })
                .await
            }
        };
        bar.finish_and_clear();
        let backup = done?;

        if consistency == Consistency::Stale {
            print_error(
                &"jangada: a stale backup contains only what one node has applied, and may \
                     lack acknowledged writes",
            );
        }
        let place =
            if self.archive.is_some() { "the backup".into() } else { self.dir.to_string_lossy() };
        self.show(screen, &json!(backup), format!("{place} has {}", machine::contents(&backup)))
    }

    /// Reports what was saved. If the backup itself is on standard output, a JSON summary goes to
    /// standard error instead.
    fn show(&self, screen: &Screen, summary: &Value, message: String) -> Result<(), Failure> {
        if is_standard_output(&self.dir) && screen.is_json() {
            screen.say(summary);
        } else {
            screen.show(summary, message)?;
        }
        Ok(())
    }
}

/// Calls `write` to write a backup to a stream. If the stream is a regular file, the file is first
/// made private to its owner, and is flushed with fsync afterwards.
async fn write_to<T>(
    file: &File,
    what: &str,
    write: impl AsyncFnOnce(File) -> Result<T, Error>,
) -> Result<T, Error> {
    let failed = |error| Error::Local { what: what.to_owned(), error };
    let metadata = file.metadata().map_err(failed)?;
    if metadata.is_file() {
        // A shell redirection creates a world-readable file. The chmod fails if the file belongs to
        // another user, which is not worth failing the backup for.
        let _ = file.set_permissions(Permissions::from_mode(metadata.mode() & 0o700));
    }
    let backup = write(file.try_clone().map_err(failed)?).await?;
    if metadata.is_file() {
        file.sync_all().map_err(failed)?;
    }
    Ok(backup)
}

impl ClientCommand for Backup {
    fn reads_standard_input(&self) -> bool {
        self.verify && jangada_text::is_standard(&self.dir)
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        // With `--verify`, check a backup that is a single file or a stream now, and keep the
        // result for `run` to print. A directory with a backup of the file store is left for `run`
        // to check.
        if self.verify {
            let Some(input) = open_input(&self.dir)? else { return Ok(()) };
            let is_of_machine = input.is_of_machine;
            let (reader, what) = input.into_reader();
            if is_of_machine {
                self.verified_machine = Some(MachineBackup::verify(reader, &what)?);
            } else {
                self.verified = Some(Verification::of_archive(reader, &what)?);
            }
            return Ok(());
        }

        // Open the destination now if it is a stream. `run` takes care of a directory.
        let (file, what) = if is_standard_output(&self.dir) {
            (io::stdout().as_fd().try_clone_to_owned().map(File::from), "standard output".into())
        } else if is_stream(&self.dir) {
            (OpenOptions::new().write(true).open(&self.dir), self.dir.display().to_string())
        } else {
            return Ok(());
        };
        self.archive = Some((reject_terminal(file, &what)?, what));
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        // `--verify` only checks an existing backup.
        if self.verify {
            let what = jangada_text::name(&self.dir);
            if let Some(backup) = &self.verified_machine {
                return machine::report_sound(screen, &what, backup);
            }
            return match &self.verified {
                Some(archive) => report::verification(screen, &what, archive),
                None => {
                    report::verification(screen, &what, &Verification::of_folder(&self.dir).await?)
                }
            };
        }

        // Try to back up the file store. If the cluster refuses because it runs a custom state
        // machine, back up that state machine instead.
        let bar = screen.files("backup");
        let done = self.write(client, &bar).await;
        bar.finish_and_clear();
        let backup = match done {
            Err(error) if error.code() == OTHER_MACHINE => {
                return self.run_for_machine(client, screen).await;
            }
            done => done?,
        };

        self.report_file_backup(client, screen, &backup).await
    }
}

impl Backup {
    /// Prints the summary of a finished `backup` of the file store. Fails if the backup may be
    /// stale or is incomplete, although it has been written.
    async fn report_file_backup(
        &self,
        client: &Client,
        screen: &Screen,
        backup: &client::Backup,
    ) -> Result<(), Failure> {
        let count = backup.files.len();
        let index = backup.index;
        let dir =
            if self.archive.is_some() { "the tar file".into() } else { self.dir.to_string_lossy() };
        let bytes: u64 = backup.files.iter().map(|file| file.size).sum();
        let summary = json!({ "index": index, "files": count, "bytes": bytes });
        let message = format!("{dir} has {} as of index {index}: {bytes} bytes", files(count));
        self.show(screen, &summary, message)?;

        // Only an admin can save keys and tokens. Try to list the tokens to find out whether the
        // client has that role.
        if !screen.is_json()
            && self.reads.consistency() != Consistency::Stale
            && client.tokens().await.is_err_and(|it| it.code() == "forbidden")
        {
            screen.say("keys and tokens are not saved, because this token lacks the role `admin`");
        }

        // The backup is written, but the command still fails if the backup may lack recent writes,
        // or lacks corrupted files.
        let stale = backup.staleness().map(|why| {
            format!(
                "{dir} may lack acknowledged writes: {why}. Without a leader, a restarted server \
                 has only its last snapshot; `jangada salvage` saves everything on its disk"
            )
        });
        // This message omits the corrupted files, because a warning has already named each of them.
        let corrupted = backup.corruption().map(|_| {
            format!(
                "{dir} is incomplete, because files are corrupted on the server. Keep your \
                 earlier backups, and run `jangada doctor`"
            )
        });
        let reason = Vec::from_iter(stale.into_iter().chain(corrupted)).join(". ");
        if reason.is_empty() {
            Ok(())
        } else if self.reads.consistency() == Consistency::Stale {
            Err(Error::Unavailable(reason).into())
        } else {
            Err(Error::Damaged(reason).into())
        }
    }
}

impl ClientCommand for Restore {
    fn logs_progress(&self) -> bool {
        true
    }

    fn reads_standard_input(&self) -> bool {
        jangada_text::is_standard(&self.dir)
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        match open_input(&self.dir)? {
            // A directory with a backup of the file store, which `run` opens.
            None => {}
            // A tar file with a backup of the file store.
            Some(Input { is_of_machine: false, consumed, file, what }) => {
                self.archive =
                    Some(self.rules.select(BackupSource::archive_after(&consumed, file, &what)?));
            }
            // The backup of a custom state machine, from a stream that cannot be opened again.
            // `consumed` has the first bytes of an input that could not be rewound, such as a pipe.
            Some(pipe) if !pipe.consumed.is_empty() || self.reads_standard_input() => {
                let (reader, what) = pipe.into_reader();
                self.machine = Some(MachineSource::new(Content::from_reader(reader, what)?)?);
            }
            // The backup of a custom state machine, in a regular file or a directory.
            Some(_) => self.machine = Some(MachineSource::open(&self.dir)?),
        }
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if let Some(source) = &self.machine {
            return self.rules.restore_machine(client, screen, source).await;
        }
        let source = match &self.archive {
            Some(archive) => archive,
            // The cluster's continuous archive has a subdirectory `catalogues`. Such an archive is
            // easily mistaken for a backup.
            None if self.dir.join("catalogues").is_dir() => {
                let why =
                    "that directory is an archive, not a backup: use `jangada archive restore`";
                return Err(Failure::Usage(why.to_owned()));
            }
            None => &self.rules.select(BackupSource::folder(&self.dir).await?),
        };
        self.rules
            .restore_files(
                (client, screen),
                (source, &jangada_text::name(&self.dir)),
                None,
                Origin::default(),
            )
            .await
    }
}

/// Opens the backup at `path`. Returns `None` if `path` must be treated as a directory with a
/// backup of the file store.
fn open_input(path: &Path) -> Result<Option<Input>, Failure> {
    let file = if jangada_text::is_standard(path) {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else if path.metadata().is_ok_and(|metadata| !metadata.is_dir()) {
        File::open(path)
    } else {
        return Ok(Input::in_folder(path)?);
    };
    let what = jangada_text::name(path).into_owned();
    Ok(Some(Input::new(reject_terminal(file, &what)?, what)?))
}

/// Returns the opened `file`, or an error if opening has failed or the file is a terminal.
fn reject_terminal(file: io::Result<File>, what: &str) -> Result<File, Failure> {
    match file.map_err(|error| Error::Local { what: what.to_owned(), error })? {
        file if file.is_terminal() => Err(Failure::Usage(format!(
            "{what} is a terminal, but a backup is binary data: use a pipe or a file"
        ))),
        file => Ok(file),
    }
}

/// Returns a callback that shows on `bar` the number of finished files and the total.
pub(super) fn progress_on(bar: &ProgressBar) -> impl Fn(usize, usize) {
    move |done, total| {
        bar.set_length(total as u64);
        bar.set_position(done as u64);
    }
}
