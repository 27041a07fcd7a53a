//! `jangada ls`, `rm`, `mv` and `stat`.

use std::io::{self, Write};
use std::slice;
use std::time::Duration;

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, Precondition, Refusal};
use jangada::files::escape_control;
use serde_json::json;

use super::failure::{Failure, code_of};
use super::options::{ConsistencyArguments, PreconditionArguments};
use super::{ClientCommand, Names, Screen, folder, print_error};

#[derive(Args)]
pub(crate) struct Ls {
    /// List only names that begin with this
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Print only the names, one per line
    #[arg(long)]
    names: bool,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

#[derive(Args)]
pub(crate) struct Rm {
    /// The files
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Delete all files whose names begin with `NAME/`
    #[arg(short, long, conflicts_with = "if_revision")]
    recursive: bool,
    #[command(flatten)]
    condition: PreconditionArguments,
}

#[derive(Args)]
pub(crate) struct Mv {
    /// The current name, or `DIR/` for a folder
    old: String,
    /// The new name, or `DIR/` to keep the last part of a file's old one
    new: String,
    /// Replace the file that has the new name
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    condition: PreconditionArguments,
}

#[derive(Args)]
pub(crate) struct Stat {
    /// The file
    name: String,
    /// The file as it was after this log entry
    #[arg(long, value_name = "INDEX")]
    at: Option<u64>,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

impl ClientCommand for Ls {
    fn only_prints(&self) -> bool {
        true
    }

    /// Prints the files page by page, so that any number fits into memory.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut list = client.list(&self.prefix, self.reads.consistency());
        let mut out = screen.out();
        let (mut first, json) = (true, screen.is_json() && !self.names);
        loop {
            let files = list.next().await?;
            if first && json {
                write!(out, "[")?;
            } else if first && !self.names && !files.is_empty() {
                writeln!(out, "{:>12}  {:>8}  NAME", "SIZE", "REVISION")?;
            }
            if files.is_empty() {
                break;
            }
            for file in files {
                if self.names {
                    writeln!(out, "{}", file.name)?;
                } else if json {
                    out.write_all(if first { b"\n" } else { b",\n" })?;
                    serde_json::to_writer(&mut out, &file).map_err(io::Error::from)?;
                } else {
                    let name = escape_control(&file.name);
                    writeln!(out, "{:>12}  {:>8}  {name}", file.size, file.revision)?;
                }
                first = false;
            }
        }
        if json {
            writeln!(out, "{}]", if first { "" } else { "\n" })?;
        }
        out.flush()?;
        Ok(())
    }
}

impl ClientCommand for Rm {
    fn names(&self) -> Names<'_> {
        Names::wanted(&self.names)
    }

    /// Continues after a file that cannot be deleted, unless the others would fail for the same
    /// reason.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut failed = None;
        if self.recursive {
            let mut names = Vec::new();
            for name in &self.names {
                let prefix = folder::prefix(name)?;
                match folder::names(client, &prefix, Consistency::Linearizable).await {
                    Ok(found) => names.extend(found),
                    Err(error) if error.code() == "no_such_file" => {
                        print_error(&format!("jangada: {error}"));
                        failed = Some(code_of(&error));
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            // One of the directories may contain another.
            names.sort();
            names.dedup();
            let deleted = folder::for_each_file(screen, "deleted", &names, async |name: &str| {
                client.delete(name, Precondition::Always).await.map(|_| ())
            })
            .await;
            return failed.map_or(deleted, |code| Err(Failure::AlreadyReported(code)));
        }
        let mut shown = Ok(());
        for name in &self.names {
            match client.delete(name, self.condition.precondition()).await {
                Ok(index) => {
                    let summary = json!({ "name": name, "index": index });
                    // The other files are deleted even if nobody reads the output.
                    shown = shown.and(screen.show(&summary, format!("deleted {name}")));
                }
                Err(error) => {
                    let advice = folder::USE_RECURSIVE;
                    let error = folder::explain_not_found(client, name, error, advice).await;
                    print_error(&format!("jangada: {name}: {error}"));
                    failed.get_or_insert(code_of(&error));
                    if folder::affects_all_files(&error) {
                        break;
                    }
                }
            }
        }
        match failed {
            Some(code) => Err(Failure::AlreadyReported(code)),
            None => shown.map_err(Failure::from),
        }
    }
}

impl ClientCommand for Mv {
    fn names(&self) -> Names<'_> {
        Names { given: Some(&self.new), ..Names::wanted(slice::from_ref(&self.old)) }
    }

    /// Completes the new name of a file if it is only a folder.
    fn prepare(&mut self) -> Result<(), Failure> {
        if self.old.ends_with('/') {
            (self.old, self.new) = (folder::prefix(&self.old)?, folder::prefix(&self.new)?);
            if self.old == self.new {
                return Err(Failure::Usage(format!("`{}` already has this name", self.old)));
            }
            if self.replace || self.condition.precondition() != Precondition::Always {
                let reason = "--replace and --if-revision are for a file, not for a folder";
                return Err(Failure::Usage(reason.to_owned()));
            }
        } else if self.new.ends_with('/') {
            self.new.push_str(self.old.rsplit('/').next().unwrap_or(&self.old));
        }
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if let (Some(old), Some(new)) = (self.old.strip_suffix('/'), self.new.strip_suffix('/')) {
            let index = client.rename_folder(old, new).await?;
            let summary = json!({ "from": self.old, "name": self.new, "index": index });
            screen.show(&summary, format!("{} is now {}", self.old, self.new))?;
            return Ok(());
        }
        let condition = self.condition.precondition();
        let renamed = match self.replace {
            true => client.rename_over(&self.old, &self.new, condition).await,
            false => client.rename(&self.old, &self.new, condition).await,
        };
        let done = match renamed {
            Ok(done) => done,
            // The server would advise to delete the file that has the new name.
            Err(Error::Refused(refusal))
                if refusal.code == "name_exists" && self.old == self.new =>
            {
                let detail = format!("`{}` already has this name", self.old);
                return Err(Error::Refused(Refusal { detail, ..refusal }).into());
            }
            Err(error) => {
                let advice = format!("write `{}/` to rename it", self.old);
                let error = folder::explain_not_found(client, &self.old, error, &advice).await;
                return Err(error.into());
            }
        };
        let revision = done.revision;
        screen.show(&done, format!("{} is now {}, revision {revision}", self.old, self.new))?;
        Ok(())
    }
}

impl ClientCommand for Stat {
    fn names(&self) -> Names<'_> {
        Names::wanted(slice::from_ref(&self.name))
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let stat = client.stat_with_ttl(&self.name, self.at, self.reads.consistency()).await?;
        if screen.is_json() {
            screen.print_json(&stat)?;
            return Ok(());
        }
        let (file, mut out) = (stat.file, screen.out());
        writeln!(out, "name      {}", escape_control(&file.name))?;
        writeln!(out, "size      {}", file.size)?;
        if let Some(hash) = &file.hash {
            writeln!(out, "blake3    {}", escape_control(hash))?;
        }
        writeln!(out, "revision  {}", file.revision)?;
        writeln!(out, "version   {}", file.version())?;
        writeln!(out, "index     {}", file.index)?;
        if let Some(ttl) = stat.ttl_ms {
            writeln!(out, "ttl       {:?}", Duration::from_millis(ttl))?;
        }
        out.flush()?;
        Ok(())
    }
}
