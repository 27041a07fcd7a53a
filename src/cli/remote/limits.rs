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
        let mut change = NewLimits::default();
        change.file_bytes = self.file_size;
        change.store_bytes = self.store_size;
        change.files = self.files;
        let limits = if change == NewLimits::default() {
            client.limits().await?
        } else {
            client.set_limits(&change).await?
        };
        if let Some(file_size) = self.file_size {
            warn_if_tight("file-size", file_size, 0);
        }
        if let Some(store_size) = self.store_size {
            warn_if_tight("store-size", store_size, limits.used_bytes);
        }

        // Find the disk with the least free space, from the server's health report (`checkup`).
        // Ignore an error, because older releases do not provide that report.
        let fullest_disk = client
            .checkup()
            .await
            .ok()
            .and_then(|it| it.room.into_iter().min_by_key(|(_, bytes)| *bytes));

        if screen.is_json() {
            let mut summary = json!(limits);
            summary["free_bytes"] = fullest_disk.map(|(_, bytes)| bytes).into();
            return Ok(screen.print_json(&summary)?);
        }

        let size = |bytes| ByteSize(bytes).to_string();
        let rows = vec![
            vec!["file-size".to_owned(), size(limits.file_bytes), "-".to_owned()],
            vec!["store-size".to_owned(), size(limits.store_bytes), size(limits.used_bytes)],
            vec!["files".to_owned(), limits.files.to_string(), limits.used_files.to_string()],
        ];
        screen.print_table(&["LIMIT", "VALUE", "USED"], rows)?;
        if let Some((id, bytes)) = fullest_disk {
            screen.say(format_args!(
                "{} of files still fit on the fullest disk, that of S{id}",
                size(bytes)
            ));
        }
        Ok(())
    }
}

/// Warns if the `limit` that was set with `--flag` is below the bytes already `used`, or below 1
/// KiB. So small a limit usually means that the user forgot the unit.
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
            // `jangada doctor` reports a procedure, such as a restore, that has begun but not
            // finished. Clients up to 0.1.2 mark such a procedure with an unfinished upload whose
            // name begins with `MARKER_PREFIX`, and their users silence `doctor` by aborting that
            // upload.
            //
            // Newer clients keep a separate record in the cluster, which an abort would not remove.
            // So that the same `uploads --abort` command still works, dismiss those records too.
            if let Some(name_prefix) = self.prefix.strip_prefix(MARKER_PREFIX) {
                dismiss_procedures(client, name_prefix).await?;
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
        let rows = uploads.into_iter().map(|upload| {
            let began = upload.began.unwrap_or_else(|| "-".to_owned());
            vec![upload.bytes.to_string(), upload.parts.to_string(), began, upload.name]
        });
        Ok(screen.print_table(&["SIZE", "PARTS", "BEGAN", "NAME"], rows.collect())?)
    }
}

/// Dismisses the findings of `doctor` about unfinished procedures, such as an interrupted restore,
/// whose names begin with `name_prefix`. Skips those that the token may not dismiss.
async fn dismiss_procedures(client: &Client, name_prefix: &str) -> Result<(), Error> {
    for finding in client.diagnose().await? {
        // `secrets_exposed` is the warning that a removed server still has the cluster's secrets.
        // The cluster records it as an unfinished procedure too.
        let is_procedure = matches!(finding.code, "unfinished" | "secrets_exposed");
        let Some(name) = finding.name else { continue };
        if is_procedure && name.starts_with(name_prefix) {
            match client.dismiss(&name).await {
                // The token may not dismiss findings. Go on, because it can still abort the upload
                // that records the procedure.
                Err(error) if error.code() == "forbidden" => {}
                dismissed => _ = dismissed?,
            }
        }
    }
    Ok(())
}
