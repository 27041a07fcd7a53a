//! `jangada backup` and `jangada restore`.

mod report;

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use jangada::client::{self, BackupSource, Client, Error, Verification};
use serde_json::json;

use super::options::ConsistencyArguments;
use super::transfer::{is_standard_output, is_stream};
use super::{ClientCommand, Failure, Screen};
use crate::cli::bootstrap::file;

#[derive(Args)]
pub(crate) struct Backup {
    /// A new or empty folder, or that of an interrupted backup; `-` writes a tar archive to
    /// standard output
    #[arg(value_parser = file())]
    dir: PathBuf,
    /// Save nothing, but check the backup in this folder or tar archive, or with `-` on standard
    /// input; no server is asked
    #[arg(long)]
    verify: bool,
    /// What `--verify` has found in an archive.
    #[arg(skip)]
    verified: Option<Verification>,
    /// Where the archive goes, and its name in messages.
    #[arg(skip)]
    archive: Option<(File, String)>,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

#[derive(Args)]
pub(crate) struct Restore {
    /// The folder of a backup, or its tar archive; `-` reads that from standard input
    #[arg(value_parser = file())]
    dir: PathBuf,
    #[arg(skip)]
    archive: Option<BackupSource>,
    /// Replace existing files that have other contents or attributes
    #[arg(long)]
    replace: bool,
}

impl Backup {
    async fn write(&self, client: &Client, bar: &ProgressBar) -> Result<client::Backup, Error> {
        let (consistency, progress) = (self.reads.consistency(), progress_on(bar));
        let Some((file, what)) = &self.archive else {
            return client.backup(&self.dir, consistency, progress).await;
        };
        let failed = |error| Error::Local { what: what.clone(), error };
        let there = file.metadata().map_err(failed)?;
        if there.is_file() {
            // A shell has created it for everybody to read. It may not be ours to change.
            let _ = file.set_permissions(Permissions::from_mode(there.mode() & 0o700));
        }
        let to = file.try_clone().map_err(failed)?;
        let backup = client.backup_to_archive(to, what, consistency, progress).await?;
        if there.is_file() {
            file.sync_all().map_err(failed)?;
        }
        Ok(backup)
    }
}

impl ClientCommand for Backup {
    fn reads_standard_input(&self) -> bool {
        self.verify && jangada_text::is_standard(&self.dir)
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if self.verify {
            if let Some((file, what)) = open_archive(&self.dir)? {
                self.verified = Some(Verification::of_archive(file, &what)?);
            }
            return Ok(());
        }
        let (file, what) = if is_standard_output(&self.dir) {
            (io::stdout().as_fd().try_clone_to_owned().map(File::from), "standard output".into())
        } else if is_stream(&self.dir) {
            (OpenOptions::new().write(true).open(&self.dir), self.dir.display().to_string())
        } else {
            return Ok(());
        };
        self.archive = Some((no_terminal(file, &what)?, what));
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if self.verify {
            let what = jangada_text::name(&self.dir);
            return match &self.verified {
                Some(archive) => report::verification(screen, &what, archive),
                None => {
                    report::verification(screen, &what, &Verification::of_folder(&self.dir).await?)
                }
            };
        }
        let bar = screen.files("backup");
        let done = self.write(client, &bar).await;
        bar.finish_and_clear();
        let backup = done?;
        let (count, index) = (backup.files.len(), backup.index);
        let dir =
            if self.archive.is_some() { "the archive".into() } else { self.dir.to_string_lossy() };
        let bytes: u64 = backup.files.iter().map(|file| file.size).sum();
        let summary = json!({ "index": index, "files": count, "bytes": bytes });
        let message = format!("{dir} has {} as of index {index}: {bytes} bytes", files(count));
        match is_standard_output(&self.dir) {
            true if screen.is_json() => screen.say(summary),
            _ => screen.show(&summary, message)?,
        }
        let Some(why) = backup.incomplete else { return Ok(()) };
        let reason = format!(
            "{dir} may lack acknowledged writes: {why}. Without a leader, a restarted server has \
             only its last snapshot; `jangada salvage` saves everything on its disk"
        );
        Err(Error::Unavailable(reason).into())
    }
}

impl ClientCommand for Restore {
    fn reads_standard_input(&self) -> bool {
        jangada_text::is_standard(&self.dir)
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if let Some((file, what)) = open_archive(&self.dir)? {
            self.archive = Some(BackupSource::archive(file, &what)?);
        }
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let source = match &self.archive {
            Some(archive) => archive,
            None => &BackupSource::folder(&self.dir).await?,
        };
        let bar = screen.files("restore");
        let done = client.restore_from(source, self.replace, progress_on(&bar)).await;
        bar.finish_and_clear();
        report::restore(screen, &done?)
    }
}

/// Opens the archive that a path names, and returns its name for messages, too. Returns `None` if
/// the path is to be a folder.
fn open_archive(path: &Path) -> Result<Option<(File, String)>, Failure> {
    let file = if jangada_text::is_standard(path) {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else if path.metadata().is_ok_and(|there| !there.is_dir()) {
        File::open(path)
    } else {
        return Ok(None);
    };
    let what = jangada_text::name(path).into_owned();
    Ok(Some((no_terminal(file, &what)?, what)))
}

fn no_terminal(file: io::Result<File>, what: &str) -> Result<File, Failure> {
    match file.map_err(|error| Error::Local { what: what.to_owned(), error })? {
        file if file.is_terminal() => Err(Failure::Usage(format!(
            "{what} is a terminal, which is no place for a tar archive: use a pipe or a file"
        ))),
        file => Ok(file),
    }
}

/// Shows on this bar how many files are done, of how many.
fn progress_on(bar: &ProgressBar) -> impl Fn(usize, usize) {
    move |done, of| {
        bar.set_length(of as u64);
        bar.set_position(done as u64);
    }
}

/// Formats a number of files, as in `1 file` or `2 files`.
pub(super) fn files(count: usize) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}
