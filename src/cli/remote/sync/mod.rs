//! `jangada sync` synchronizes a local directory to a folder in the file store, or the reverse.
//! This module checks the arguments, and [`jangada_sync`] does the work.

mod rules;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use jangada::client::Client;
use jangada_sync::internal::{RealFileSystem, Reporter, Side, Synchronization, local_error};
use rustix::fs::Access;
use rustix::io::Errno;
use rustix::process::geteuid;

use self::rules::RuleArguments;
use super::report::Report;
use super::{ClientCommand, Failure, Screen, Written, folder};

#[derive(Args)]
pub(crate) struct Synchronize {
    /// The local directory; with --down, the folder in the file store
    source: PathBuf,
    /// The folder in the file store; with --down, the local directory
    dest: PathBuf,
    /// Download from the cluster instead of uploading
    #[arg(long, conflicts_with = "if_lock")]
    down: bool,
    /// Delete files that exist only in DEST, except excluded ones; nothing is deleted after an
    /// error
    #[arg(long)]
    delete: bool,
    /// Delete nothing, and exit with 5, if more than N files and folders would be deleted
    #[arg(long, value_name = "N", requires = "delete")]
    max_delete: Option<usize>,
    #[command(flatten)]
    exclusions: RuleArguments,
    /// Store and restore symbolic links, instead of skipping them
    #[arg(short, long)]
    links: bool,
    /// Only print what would be done
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Compare hashes even if size and time are equal
    #[arg(short, long)]
    checksum: bool,
    /// Synchronize only files, without empty folders or the times and permissions of folders
    #[arg(long)]
    files_only: bool,
    // The checked arguments, in the form that `jangada_sync` takes. `prepare` fills them in.
    #[arg(skip)]
    job: Synchronization,
    // The listing of the local directory, which `prepare` reads.
    #[arg(skip)]
    local: Side,
}

impl Synchronize {
    /// Returns the local directory, which is the source or the destination.
    fn dir(&self) -> &Path {
        if self.down { &self.dest } else { &self.source }
    }
}

impl ClientCommand for Synchronize {
    fn written(&self) -> Option<Written<'_>> {
        if self.down || self.dry_run {
            return None;
        }
        Some(Written { name: &self.job.prefix, was_stored: false })
    }

    fn reads_standard_input(&self) -> bool {
        self.exclusions.reads_standard_input()
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if !self.down && !self.source.is_dir() {
            return Err(Failure::Usage(format!(
                "{} is not a local directory; to download a folder from the cluster, run: \
                 jangada sync --down NAME DIR",
                self.source.display()
            )));
        }
        // Reject an empty path instead of reading it as the current directory, because it usually
        // comes from an unset shell variable.
        if self.dir().as_os_str().is_empty() || jangada_text::is_standard(self.dir()) {
            return Err(Failure::Usage(
                "the local directory cannot be empty or `-`; write `.` for the current directory"
                    .to_owned(),
            ));
        }

        let name = if self.down { &self.source } else { &self.dest };
        let not_utf8 = || {
            Failure::Usage(format!(
                "the folder name {} is not UTF-8, which the file store requires",
                name.display()
            ))
        };
        self.job = Synchronization {
            dir: self.dir().to_owned(),
            prefix: folder::prefix(name.to_str().ok_or_else(not_utf8)?)?,
            rules: self.exclusions.read().map_err(Failure::Usage)?,
            down: self.down,
            delete: self.delete,
            max_delete: self.max_delete,
            links: self.links,
            dry_run: self.dry_run,
            checksum: self.checksum,
            files_only: self.files_only,
            now: Some(super::buckets::now()),
        };
        self.local = self.job.list_local(&RealFileSystem)?;
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let stored = self.job.list_stored(client).await?;
        let report = Report::of_changes(screen, self.dry_run);
        self.job.run((&RealFileSystem, &self.local), (client, stored), &report).await;

        // A dry run writes nothing, so check separately that the download could write its changes.
        if self.down
            && self.dry_run
            && report.has_changes()
            && let Err(error) = check_writable(&self.dest)
        {
            // The empty path stands for the directory itself.
            report.fail("", &local_error(&self.dest, error));
        }
        report.finish()
    }
}

/// Checks, without writing anything, that the directory `dir` could be changed. If `dir` does not
/// exist, checks that it could be created in its nearest existing ancestor.
fn check_writable(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let existing = dir.ancestors().find(|it| it.exists()).unwrap_or(&dir);
    let metadata = existing.metadata()?;
    if !metadata.is_dir() {
        return Err(Errno::NOTDIR.into());
    }

    match rustix::fs::access(existing, Access::WRITE_OK) {
        // A real run grants itself write permission on a destination that the user owns.
        Err(Errno::ACCESS) if existing == dir && metadata.uid() == geteuid().as_raw() => Ok(()),
        outcome => Ok(outcome?),
    }
}
