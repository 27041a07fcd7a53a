//! `jangada du` shows the size of a folder and of its subfolders. The servers keep running totals,
//! so the command does not have to list the files.

use std::io;

use clap::Args;
use jangada::client::Client;
use jangada::files::{ByteSize, FolderSize, escape_control};
use serde_json::json;

use super::failure::NOT_FOUND;
use super::options::ConsistencyArguments;
use super::{ClientCommand, Failure, Screen, print_error, print_result};

#[derive(Args)]
pub(crate) struct Du {
    /// The folder or bucket [default: the whole store]
    #[arg(default_value = "", hide_default_value = true)]
    folder: String,
    /// How many levels of folders to show; 0 shows only the total
    #[arg(short, long, value_name = "N", default_value_t = 1)]
    depth: u8,
    /// Print sizes as numbers of bytes, for `sort -n`
    #[arg(short, long)]
    bytes: bool,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

impl ClientCommand for Du {
    fn only_prints(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let prefix = match self.folder.trim_matches('/') {
            "" | "." => String::new(),
            folder => format!("{folder}/"),
        };
        let consistency = self.reads.consistency();
        // Without a cursor (`None`), the response has only the total, and no subfolders.
        let total = client.folder_size(&prefix, None, consistency).await?;

        // A folder without files still exists if it has a marker, the empty file `NAME/`. List the
        // folder to look for that marker.
        if total.files == 0 && !prefix.is_empty() {
            let mut list = client.list(&prefix, consistency);
            let first_page = list.next_page().await?;
            if first_page.is_none_or(|page| page.files.is_empty()) {
                print_error(&format!(
                    "jangada: there is no folder `{prefix}`; see `jangada ls -d`"
                ));
                return Err(Failure::AlreadyReported(NOT_FOUND));
            }
        }

        if !screen.is_json() {
            print_row("SIZE", "FILES", "FOLDER")?;
        }
        self.print_tree(client, screen, total, self.depth).await
    }
}

impl Du {
    /// Prints the subfolders of `folder`, down to `depth` levels, and then the folder itself.
    async fn print_tree(
        &self,
        client: &Client,
        screen: &Screen,
        folder: FolderSize,
        depth: u8,
    ) -> Result<(), Failure> {
        let FolderSize { prefix, files, bytes, .. } = folder;
        // The cursor for the next page of subfolders. The empty string asks for the first page.
        let mut after = if depth > 0 { Some(String::new()) } else { None };
        while after.is_some() {
            let page =
                client.folder_size(&prefix, after.as_deref(), self.reads.consistency()).await?;
            for subfolder in page.folders {
                Box::pin(self.print_tree(client, screen, subfolder, depth - 1)).await?;
            }
            after = page.next;
        }

        if screen.is_json() {
            return Ok(
                screen.print_json(&json!({ "folder": prefix, "files": files, "bytes": bytes }))?
            );
        }
        let size = if self.bytes { bytes.to_string() } else { ByteSize(bytes).to_string() };
        Ok(print_row(&size, &files.to_string(), if prefix.is_empty() { "total" } else { &prefix })?)
    }
}

fn print_row(size: &str, files: &str, folder: &str) -> io::Result<()> {
    print_result(format!("{size:>14}  {files:>9}  {}\n", escape_control(folder)).as_bytes())
}
