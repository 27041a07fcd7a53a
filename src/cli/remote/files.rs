//! Lists all commands that work on stored files ([`FileCommand`]), and implements the small ones:
//! `jangada ls`, `mv` and `stat`.

use std::io::{self, Write};
use std::process::ExitCode;
use std::slice;
use std::time::Duration;

use clap::{Args, Subcommand};
use jangada::actors::Consistency;
use jangada::client::{
    Client, Content, Error, FileDetails, ListPage, Precondition, PutOptions, Refusal,
};
use jangada::files::{MAX_FOLDER, Timestamp, escape_control};
use jangada_client::internal::api::attributes::{format_mode, format_time};
use serde_json::json;

use super::buckets::report_ended_buckets;
use super::failure::Failure;
use super::options::{ConsistencyArguments, PreconditionArguments};
use super::{
    ClientCommand, Fenced, Names, Screen, WithOptions, Written, browse, buckets, copy, delete, du,
    folder, limits, sync, tag, transfer, watch,
};

#[derive(Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a run parses one command")]
pub(crate) enum FileCommand {
    /// Upload a file or a directory.
    #[command(visible_alias = "upload")]
    Put(Fenced<transfer::Put>),
    /// Download a file, a byte range, an earlier version, or a folder.
    #[command(visible_alias = "download")]
    Get(WithOptions<transfer::Get>),
    /// Print a file.
    Cat(WithOptions<transfer::Cat>),
    /// List files.
    #[command(visible_alias = "list")]
    Ls(WithOptions<Ls>),
    /// Show the sizes of folders and buckets.
    Du(WithOptions<du::Du>),
    /// Append to a file.
    Append(Fenced<transfer::Append>),
    /// Delete files.
    #[command(visible_aliases = ["delete", "remove"])]
    Rm(Fenced<delete::Rm>),
    /// Rename a file or a folder.
    Mv(Fenced<Mv>),
    /// Copy a file or a folder within the cluster, without transferring data.
    Cp(Fenced<copy::Cp>),
    /// Synchronize a local directory to the cluster, or back; only changed files are sent.
    Sync(Fenced<sync::Synchronize>),
    /// List or abort unfinished multipart uploads.
    Uploads(WithOptions<limits::Uploads>),
    /// Show the metadata of a file.
    Stat(WithOptions<Stat>),
    /// Print file changes as they happen.
    Watch(WithOptions<watch::Watch>),
    /// Replace the tags of a file.
    Tag(Fenced<tag::Tag>),
    /// Open the file store in a browser.
    Browse(WithOptions<browse::Browse>),
}

impl FileCommand {
    pub(super) fn run(self) -> ExitCode {
        match self {
            Self::Put(command) => command.run(),
            Self::Get(command) => command.run(),
            Self::Cat(command) => command.run(),
            Self::Ls(command) => command.run(),
            Self::Du(command) => command.run(),
            Self::Append(command) => command.run(),
            Self::Rm(command) => command.run(),
            Self::Mv(command) => command.run(),
            Self::Cp(command) => command.run(),
            Self::Sync(command) => command.run(),
            Self::Uploads(command) => command.run(),
            Self::Stat(command) => command.run(),
            Self::Watch(command) => command.run(),
            Self::Tag(command) => command.run(),
            Self::Browse(command) => command.run(),
        }
    }
}

#[derive(Args)]
pub(crate) struct Ls {
    /// Include only file names that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Print only the names, one per line
    #[arg(long)]
    names: bool,
    /// Also show permissions, modification time and content type
    #[arg(short, long, conflicts_with = "names")]
    long: bool,
    /// Show folders instead of the files in them
    #[arg(short = 'd', long)]
    one_level: bool,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

#[derive(Args)]
pub(crate) struct Mv {
    /// The current name, or `DIR/` for a folder
    old: String,
    /// The new name, or `DIR/` to keep the file's base name
    new: String,
    /// Overwrite the destination file if it exists
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    condition: PreconditionArguments,
}

#[derive(Args)]
pub(crate) struct Stat {
    /// The file
    name: String,
    /// Use the version of the file as of this log index
    #[arg(long, value_name = "INDEX")]
    at: Option<u64>,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

/// The column titles of `ls`, before the name. The last three appear only with `--long`.
const COLUMNS: [&str; 5] = ["SIZE", "REVISION", "MODE", "MODIFIED", "TYPE"];

impl ClientCommand for Ls {
    fn only_prints(&self) -> bool {
        true
    }

    /// Prints the files page by page, so that the whole listing never has to fit into memory.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if let Some(path) = self.prefix.strip_prefix("s3://") {
            screen.say(format!("a bucket is a top-level folder: write `{path}` without `s3://`"));
        }

        let mut list = if self.one_level {
            client.list_level(&self.prefix, self.reads.consistency())
        } else {
            client.list(&self.prefix, self.reads.consistency())
        };

        let mut out = screen.out();
        let mut is_first_entry = true;
        let prints_json = screen.is_json() && !self.names;
        while let Some(ListPage { files, folders, .. }) = list.next_page().await? {
            // Merge the page's folders and files into one list, sorted by name.
            let files = files.iter().map(|details| (&details.file.name, Some(details)));
            let mut entries: Vec<_> =
                folders.iter().map(|name| (name, None)).chain(files).collect();
            entries.sort_by_key(|(name, _)| *name);
            for (name, details) in entries {
                if self.names {
                    writeln!(out, "{name}")?;
                } else if prints_json {
                    out.write_all(if is_first_entry { b"[\n" } else { b",\n" })?;
                    let written = match details {
                        Some(details) => serde_json::to_writer(&mut out, details),
                        None => serde_json::to_writer(
                            &mut out,
                            &json!({ "name": name, "folder": true }),
                        ),
                    };
                    written.map_err(io::Error::from)?;
                } else {
                    if is_first_entry {
                        writeln!(out, "{}", self.row(COLUMNS.map(str::to_owned), "NAME"))?;
                    }
                    writeln!(out, "{}", self.row(cells(details), name))?;
                }
                is_first_entry = false;
            }
        }

        if prints_json {
            // Close the array. If there were no entries, it has not been opened yet.
            writeln!(out, "{}]", if is_first_entry { "[" } else { "\n" })?;
        }
        out.flush()?;
        Ok(())
    }
}

impl Ls {
    /// Formats one line of the table, from the values for [`COLUMNS`] and the name.
    fn row(&self, [size, revision, mode, modified, kind]: [String; 5], name: &str) -> String {
        let long_columns = if self.long {
            format!("{mode:<4}  {modified:<20}  {kind:<24}  ")
        } else {
            String::new()
        };
        escape_control(&format!("{size:>12}  {revision:>8}  {long_columns}{name}")).into_owned()
    }
}

/// Returns the values for the [`COLUMNS`] of a file, or of a folder if `details` is `None`. A
/// missing value is shown as `-`, and no value contains a space.
fn cells(details: Option<&FileDetails>) -> [String; 5] {
    let cells = details.map(|FileDetails { file, attributes, .. }| {
        let modified = attributes.modified.map(|time| Timestamp::from_seconds(time.seconds()));
        // Drop the parameters of a content type such as `text/html; charset=utf-8`.
        let kind = attributes.content_type.as_deref().and_then(|it| it.split([';', ' ']).next());
        [
            Some(file.size.to_string()),
            Some(file.revision.to_string()),
            attributes.mode.map(format_mode),
            modified.map(format_time),
            kind.filter(|kind| !kind.is_empty()).map(str::to_owned),
        ]
    });
    cells.unwrap_or_default().map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

impl ClientCommand for Mv {
    fn written(&self) -> Option<Written<'_>> {
        Some(Written { name: &self.new, was_stored: true })
    }

    fn names(&self) -> Names<'_> {
        // `given` is the name that the command writes, and `wanted` are the names that must exist.
        Names { given: Some(&self.new), ..Names::wanted(slice::from_ref(&self.old)) }
    }

    /// Checks the arguments for renaming a folder. For a file, expands a destination `DIR/` to
    /// `DIR/BASENAME`.
    fn prepare(&mut self) -> Result<(), Failure> {
        if self.old.ends_with('/') {
            self.old = folder::prefix(&self.old)?;
            self.new = folder::prefix(&self.new)?;
            if self.old == self.new {
                return Err(Failure::Usage(format!(
                    "`{}` already has this name: choose a different destination",
                    self.old
                )));
            }
            if self.replace || self.condition.precondition() != Precondition::Always {
                let reason = "--replace and --if-revision apply only to a file: omit them to \
                     rename a folder";
                return Err(Failure::Usage(reason.to_owned()));
            }
        } else if self.new.ends_with('/') {
            self.new.push_str(self.old.rsplit('/').next().unwrap_or(&self.old));
        }
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        // Two names that end in `/` are folders.
        if let (Some(old), Some(new)) = (self.old.strip_suffix('/'), self.new.strip_suffix('/')) {
            let index = rename_folder(client, old, new).await?;
            let summary = json!({ "from": self.old, "name": self.new, "index": index });
            screen.show(&summary, format!("{} is now {}", self.old, self.new))?;
            report_ended_buckets(client, screen, &[&self.old]).await;
            return Ok(());
        }

        let condition = self.condition.precondition();
        let renamed = if self.replace {
            client.rename_over(&self.old, &self.new, condition).await
        } else {
            client.rename(&self.old, &self.new, condition).await
        };
        let done = match renamed {
            Ok(done) => done,
            // The user is renaming a file to its own name. Replace the server's message, which
            // would advise deleting the destination, and thus the file itself.
            Err(Error::Refused(refusal))
                if refusal.code == "name_exists" && self.old == self.new =>
            {
                let detail =
                    format!("`{}` already has this name: choose a different destination", self.old);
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
        report_ended_buckets(client, screen, &[&self.old]).await;
        Ok(())
    }
}

/// Renames a folder, and returns the log index of the change. Refuses if the folder contains a
/// lock: renaming the lock would take it from the client that holds it, and let another client
/// acquire it.
async fn rename_folder(client: &Client, old: &str, new: &str) -> Result<u64, Error> {
    let prefix = format!("{old}/");
    let mut files = Vec::new();
    let mut list = client.list(&prefix, Consistency::Linearizable);
    // Look for locks, which are the files with a TTL. The listing can stop at `MAX_FOLDER` files,
    // because the cluster refuses to rename a larger folder anyway.
    while files.len() <= MAX_FOLDER {
        match list.next_page().await {
            Ok(Some(page)) => files.extend(page.files),
            // A token may have permission to write but not to list, so `forbidden` is ignored.
            Err(error) if error.code() != "forbidden" => return Err(error),
            _ => break,
        }
    }
    if let Some(lock) = files.iter().find(|it| it.ttl_ms.is_some()) {
        return Err(Error::Conflict(format!(
            "`{}` is a lock, or another file with a TTL, so nothing was renamed: wait until it \
             is released",
            lock.file.name
        )));
    }

    let refusal = match client.rename_folder(old, new).await {
        Err(error) if error.code() == "name_exists" => error,
        renamed => return renamed,
    };

    // The rename was refused because one of the new names is taken. That name may be just `NEW/`: a
    // folder can have a *marker*, an empty file with the folder's own name, and two markers collide
    // even if no real files do. In that case, delete the source's marker, and try again.
    //
    // Check that the source has a marker. It would be first in the listing, which is sorted by
    // name.
    let Some(marker) = files.first().filter(|it| it.file.name == prefix && it.file.size == 0)
    else {
        return Err(refusal);
    };

    // Give up if nothing but the marker is there to rename, or if the destination has no marker, so
    // that the conflict must be between other files.
    let has_only_marker = files.len() == 1;
    if has_only_marker
        || client.stat(&format!("{new}/"), None, Consistency::Linearizable).await.is_err()
    {
        return Err(refusal);
    }
    client.delete(&prefix, Precondition::Version(marker.file.uuid, marker.file.revision)).await?;
    let renamed = client.rename_folder(old, new).await;

    // Put the marker back if the second attempt has failed too.
    if renamed.is_err() {
        let mut options = PutOptions::default();
        options.attributes = marker.attributes.clone();
        options.precondition = Precondition::Absent;
        client.put_with(&prefix, &Content::from_bytes(""), &options, |_| {}).await?;
    }
    renamed
}

impl ClientCommand for Stat {
    fn names(&self) -> Names<'_> {
        Names::wanted(slice::from_ref(&self.name))
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let stat =
            client.details_with_author(&self.name, self.at, self.reads.consistency()).await?;
        if screen.is_json() {
            screen.print_json(&stat)?;
            return Ok(());
        }

        // An expiry date is shown only for the current version of the file.
        let expires = buckets::expiry_of(client, &stat).await.filter(|_| self.at.is_none());
        let file = stat.file;
        let mut out = screen.out();
        writeln!(out, "name      {}", escape_control(&file.name))?;
        writeln!(out, "size      {}", file.size)?;
        if let Some(hash) = &file.hash {
            writeln!(out, "blake3    {}", escape_control(hash))?;
        }
        writeln!(out, "revision  {}", file.revision)?;
        writeln!(out, "version   {}", file.version())?;
        writeln!(out, "index     {}", file.index)?;

        // Print only the attributes that the file has: first the attributes with a single value,
        // then the user metadata, and then the tags.
        let attributes = stat.attributes;
        let tags =
            attributes.tags().into_iter().map(|(key, value)| ("tag", format!("{key}={value}")));
        let single = [
            ("modified", attributes.modified.map(format_time)),
            ("expires", expires.map(format_time)),
            ("mode", attributes.mode.map(format_mode)),
            ("acl", attributes.has_public_acl().then(|| "public-read".to_owned())),
            ("type", attributes.content_type),
        ];
        let single = single.into_iter().filter_map(|(label, value)| Some((label, value?)));
        let meta =
            attributes.metadata.iter().map(|(name, value)| ("meta", format!("{name}={value}")));
        for (label, value) in single.chain(meta).chain(tags) {
            writeln!(out, "{label:<10}{}", escape_control(&value))?;
        }
        if let Some(ttl) = stat.ttl_ms {
            writeln!(out, "ttl       {:?}", Duration::from_millis(ttl))?;
        }
        if let Some(author) = stat.author {
            writeln!(out, "author    {}", escape_control(&author.to_string()))?;
        }
        out.flush()?;
        Ok(())
    }
}
