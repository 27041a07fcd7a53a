//! `jangada sync` makes a stored folder like a local one, or the reverse. This module lists both
//! folders, and leaves comparing and copying to [`super::folder`].

mod exclude;
mod wildcard;

use std::path::{Path, PathBuf};

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, PutOptions};

use self::exclude::{RuleArguments, Rules};
use super::folder::{self, Compare, LocalFolder, Report, Route, Settings, Side, StoredFolder};
use super::{ClientCommand, Failure, Screen};

#[derive(Args)]
pub(crate) struct Synchronize {
    /// The local folder; with --down, the stored one
    source: PathBuf,
    /// The stored folder; with --down, the local one
    dest: PathBuf,
    /// From the cluster to this machine
    #[arg(long, conflicts_with = "if_lock")]
    down: bool,
    /// Delete what only DEST has, unless it is excluded or anything else has failed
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
    /// Keep only files, and not the times, modes and existence of folders
    #[arg(long)]
    files_only: bool,
    /// The prefix of the stored names.
    #[arg(skip)]
    prefix: String,
    #[arg(skip)]
    rules: Rules,
    #[arg(skip)]
    local: Side,
}

impl Synchronize {
    fn dir(&self) -> &Path {
        if self.down { &self.dest } else { &self.source }
    }

    fn settings(&self) -> Settings {
        Settings {
            compare: if self.checksum { Compare::Hashes } else { Compare::Times },
            preserve: true,
            folders: !self.files_only,
            delete: self.delete,
            max_delete: self.max_delete,
            dry_run: self.dry_run,
            ..Settings::default()
        }
    }
}

impl ClientCommand for Synchronize {
    fn reads_standard_input(&self) -> bool {
        self.exclusions.reads_standard_input()
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if !self.down && !self.source.is_dir() {
            return Err(Failure::Usage(format!(
                "{} is not a local folder; to fetch a stored one: jangada sync --down NAME DIR",
                self.source.display()
            )));
        }
        // An unset shell variable gives an empty argument, which must not mean the current folder.
        if self.dir().as_os_str().is_empty() || jangada_text::is_standard(self.dir()) {
            return Err(Failure::Usage("name a local folder; `.` is the current one".to_owned()));
        }
        let name = if self.down { &self.source } else { &self.dest };
        let not_utf8 = || Failure::Usage(format!("{} is not UTF-8", name.display()));
        self.prefix = folder::prefix(name.to_str().ok_or_else(not_utf8)?)?;
        self.rules = self.exclusions.read().map_err(Failure::Usage)?;
        if !self.down || self.dest.exists() {
            let excludes = |path: &[u8]| self.rules.excludes(path);
            self.local = folder::walk(self.dir(), &self.prefix, self.links, excludes)?;
        }
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let stored = StoredFolder::new(client, &self.prefix, Consistency::Linearizable);
        let listed = stored.list(self.links, |path| self.rules.excludes(path)).await?;
        let (local, options) = (LocalFolder::new(self.dir()), PutOptions::default());
        let (route, source, dest) = match self.down {
            true if listed.entries.is_empty() => {
                return Err(folder::nothing_below(&self.prefix).into());
            }
            true => (Route::Down(&stored, &local), &listed, self.local.clone()),
            false => (Route::Up(&local, &stored, &options), &self.local, listed),
        };
        let report = Report::of_changes(screen, self.dry_run);
        folder::transfer(route, source, dest, self.settings(), &report).await;
        report.finish()
    }
}
