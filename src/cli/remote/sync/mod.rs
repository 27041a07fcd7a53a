//! `jangada sync`: makes a stored folder like a local one, or the reverse.

mod exclude;
mod plan;
mod report;
mod run;

use std::path::{Path, PathBuf};

use clap::Args;
use jangada::client::Client;

use self::exclude::Exclusion;
use self::run::Run;
use super::walk::Walk;
use super::{ClientCommand, Failure, Screen, folder};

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
    /// Leave alone what matches, on both sides: `*.o`, `target/`, `/at/the/top`; may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Exclusion>,
    /// A file with one such pattern in each line
    #[arg(long, value_name = "FILE")]
    exclude_from: Option<PathBuf>,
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
    local: Walk,
}

/// The largest file of patterns, in bytes.
const MAX_PATTERN_BYTES: u64 = 1 << 20;

impl Synchronize {
    fn dir(&self) -> &Path {
        if self.down { &self.dest } else { &self.source }
    }

    fn excludes(&self, path: &str) -> bool {
        self.exclude.iter().any(|exclusion| exclusion.covers(path))
    }
}

impl ClientCommand for Synchronize {
    fn reads_standard_input(&self) -> bool {
        self.exclude_from.as_deref().is_some_and(jangada_text::is_standard)
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if !self.down && !self.source.is_dir() {
            return Err(Failure::Usage(format!(
                "{} is not a local folder; to fetch a stored one: jangada sync --down NAME DIR",
                self.source.display()
            )));
        }
        // An unset variable would make it the current folder.
        if self.dir().as_os_str().is_empty() || jangada_text::is_standard(self.dir()) {
            return Err(Failure::Usage("name a local folder; `.` is the current one".to_owned()));
        }
        let name = if self.down { &self.source } else { &self.dest };
        let not_utf8 = || Failure::Usage(format!("{} is not UTF-8", name.display()));
        self.prefix = folder::prefix(name.to_str().ok_or_else(not_utf8)?)?;
        if let Some(path) = &self.exclude_from {
            let text = jangada_text::read(path, MAX_PATTERN_BYTES).map_err(|it| it.to_string());
            let patterns = text.and_then(|text| exclude::parse_lines(&text));
            let wrong = |why| Failure::Usage(format!("{}: {why}", jangada_text::name(path)));
            self.exclude.extend(patterns.map_err(wrong)?);
        }
        if !self.down || self.dest.exists() {
            self.local = Walk::of(self.dir(), |path| self.excludes(path))?;
        }
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        Run::new(self, client, screen).await?.finish().await
    }
}
