//! `jangada limits` shows or changes how much the store may hold, and `jangada uploads` lists or
//! aborts the unfinished uploads that take up some of that space.

use clap::Args;
use jangada::client::{Client, Error, NewLimits};
use jangada::files::ByteSize;
use jangada_client::internal::MARKER_PREFIX;
use jangada_client::internal::prelude::*;
use serde_json::json;

use super::{ClientCommand, Failure, Screen};

#[derive(Args)]
pub(crate) struct Limits {
    /// Set the maximum size of a file, such as `100GiB`
    #[arg(long, value_name = "SIZE", value_parser = jangada_text::size)]
    file_size: Option<u64>,
    /// Set the maximum total size of all files and unfinished uploads
    #[arg(long, value_name = "SIZE", value_parser = jangada_text::size)]
    store_size: Option<u64>,
    /// Set the maximum number of files
    #[arg(long, value_name = "N")]
    files: Option<u64>,
}

#[derive(Args)]
pub(crate) struct Uploads {
    /// Include only file names that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Abort the uploads, including those in progress, and free their space
    #[arg(long)]
    abort: bool,
}

impl ClientCommand for Limits {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut new = NewLimits::default();
        new.file_bytes = self.file_size;
        new.store_bytes = self.store_size;
        new.files = self.files;
        let limits = if new == NewLimits::default() {
            client.limits().await?
        } else {
            client.set_limits(&new).await?
        };
        self.file_size.inspect(|it| warn_if_tight("file-size", *it, 0));
        self.store_size.inspect(|it| warn_if_tight("store-size", *it, limits.used_bytes));

        // Find the disk with the least free space. A server of an older version has no checkup.
        let room = client
            .checkup()
            .await
            .ok()
            .and_then(|it| it.room.into_iter().min_by_key(|(_, bytes)| *bytes));

        if screen.is_json() {
            let mut all = json!(limits);
            all["free_bytes"] = room.map(|(_, bytes)| bytes).into();
            return Ok(screen.print_json(&all)?);
        }

        let size = |bytes| ByteSize(bytes).to_string();
        let rows = vec![
            vec!["file-size".to_owned(), size(limits.file_bytes), "-".to_owned()],
            vec!["store-size".to_owned(), size(limits.store_bytes), size(limits.used_bytes)],
            vec!["files".to_owned(), limits.files.to_string(), limits.used_files.to_string()],
        ];
        screen.print_table(&["LIMIT", "VALUE", "USED"], rows)?;
        if let Some((id, bytes)) = room {
            screen.say(format_args!(
                "{} of files still fit on the fullest disk, that of S{id}",
                size(bytes)
            ));
        }
        Ok(())
    }
}

/// Warns of a size that makes writes fail from the start, as one without its unit does.
pub(super) fn warn_if_tight(flag: &str, limit: u64, used: u64) {
    if limit < used.max(1024) {
        super::print_error(&format!(
            "jangada: warning: --{flag} is only {}, so writes will fail: write a size such as `50GiB`",
            ByteSize(limit)
        ));
    }
}

impl ClientCommand for Uploads {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let uploads = client.uploads(&self.prefix).await?;
        if self.abort {
            // Releases up to 0.1.2 have dismissed findings in this way.
            if let Some(beginning) = self.prefix.strip_prefix(MARKER_PREFIX) {
                dismiss_procedures(client, beginning).await?;
            }
            for upload in &uploads {
                match client.abort_upload(upload).await {
                    Err(error) if error.code() == "no_such_upload" => {}
                    aborted => aborted?,
                }
            }
            return Ok(screen.show(&uploads, format!("{} aborted", uploads.len()))?);
        }
        if screen.is_json() {
            return Ok(screen.print_json(&uploads)?);
        }
        let rows = uploads.into_iter().map(|it| {
            let began = it.began.unwrap_or_else(|| "-".to_owned());
            vec![it.bytes.to_string(), it.parts.to_string(), began, it.name]
        });
        Ok(screen.print_table(&["SIZE", "PARTS", "BEGAN", "NAME"], rows.collect())?)
    }
}

/// Dismisses the unfinished procedures whose names have this beginning, if the token may do so.
async fn dismiss_procedures(client: &Client, beginning: &str) -> Result<(), Error> {
    for finding in client.diagnose().await? {
        let is_procedure = matches!(finding.code, "unfinished" | "secrets_exposed");
        if let Some(name) = finding.name.filter(|it| is_procedure && it.starts_with(beginning)) {
            match client.dismiss(&name).await {
                // Such a token can still abort the upload that stands for a procedure.
                Err(error) if error.code() == "forbidden" => {}
                dismissed => _ = dismissed?,
            }
        }
    }
    Ok(())
}
