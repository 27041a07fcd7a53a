//! `jangada watch` prints the changes of stored files as they happen, one on each line, as text or
//! as JSON.

use std::io::{self, Write};

use clap::Args;
use jangada::client::{Author, Change, Client};
use jangada::files::escape_control;
use serde::Serialize;
use uuid::Uuid;

use super::{ClientCommand, Failure, Screen};

#[derive(Args)]
pub(crate) struct Watch {
    /// Include only file names that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Begin after this log index [default: now]
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,
    /// Fail unless the cluster still has this bootstrap ID, which `-o json` prints as `founding`
    #[arg(long, value_name = "UUID")]
    founding: Option<Uuid>,
    /// Exit after this many changes, plus any others at the same log index
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Also show who made each change, when and from where; JSON output always includes this
    #[arg(short, long)]
    long: bool,
}

/// One line of JSON output: a change, its author, and the cluster's bootstrap ID (`founding`).
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    change: &'a Change,
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<&'a Author>,
    #[serde(skip_serializing_if = "Option::is_none")]
    founding: Option<Uuid>,
}

impl ClientCommand for Watch {
    fn only_prints(&self) -> bool {
        true
    }

    /// Prints changes, and ends as soon as the reader of standard output closes the pipe. A failed
    /// write would reveal that too, but only at the next change, which may never come.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        tokio::select! {
            done = self.print_changes(client, screen) => done,
            () = screen.reader_closed() => Ok(()),
        }
    }
}

impl Watch {
    /// Prints each change as soon as it arrives, one per line.
    async fn print_changes(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        // A log index has a meaning only in the cluster that it came from. With `--founding`, the
        // client rejects responses from a cluster with another bootstrap ID.
        let client = self.founding.map_or_else(|| client.clone(), |id| client.of_founding(id));
        let mut watch = client.watch(self.from, &self.prefix).await?;
        let mut out = screen.out();
        let mut count = 0;

        // One log entry can change several files. Print all of its changes even if that exceeds
        // `--limit`, because `--from` can only resume after a whole entry.
        while self.limit.is_none_or(|limit| count < limit) || watch.is_within_entry() {
            let change = watch.next().await?;
            if screen.is_json() {
                let line =
                    Line { change: &change, author: watch.author(), founding: watch.founding() };
                serde_json::to_writer(&mut out, &line).map_err(io::Error::from)?;
                writeln!(out)?;
            } else {
                let mut text = line(&change);
                if self.long
                    && let Some(author) = watch.author()
                {
                    text += &format!(" by {author}");
                }
                writeln!(out, "{}", escape_control(&text))?;
            }
            out.flush()?;
            count += 1;
        }
        Ok(())
    }
}

/// Formats a change as one line of text output.
fn line(change: &Change) -> String {
    let Change { index, kind, name, revision, .. } = change;
    let detail = match change {
        Change { from: Some(from), .. } => format!(", it was {from}"),
        Change { added: Some(added), .. } => format!(", {added} bytes more"),
        Change { size: Some(size), .. } => format!(", {size} bytes"),
        _ => String::new(),
    };
    format!("{index:>8}  {kind:<8}  {name} (revision {revision}{detail})")
}
