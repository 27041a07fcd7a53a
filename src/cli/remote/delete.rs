//! `jangada rm` deletes files and folders. It deletes many files with one batch request if the
//! cluster supports that, and otherwise one by one.

use std::collections::BTreeMap;

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, Precondition};
use jangada::files::{FileName, MAX_DELETIONS};
use jangada_client::internal::api::is_bucket;
use jangada_client::internal::prelude::*;
use jangada_sync::internal::{
    Reason, Reporter, absent, affects_all_files, delete_listed, is_only_refused_for_many,
    nothing_below,
};
use serde_json::json;

use super::buckets::report_ended_buckets;
use super::failure::{Failure, NOT_FOUND, code_of};
use super::options::PreconditionArguments;
use super::report::Report;
use super::{ClientCommand, Names, Screen, folder, print_error};

#[derive(Args)]
pub(crate) struct Rm {
    /// The files
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Delete all files whose names begin with `NAME/`, except locks; an S3 bucket itself stays
    #[arg(short, long, conflicts_with = "if_revision")]
    recursive: bool,
    #[command(flatten)]
    condition: PreconditionArguments,
}

impl Rm {
    /// Implements `rm -r`: deletes all files below the named folders, except locks and bucket
    /// markers. A marker is the empty file `NAME/` that represents a folder or a bucket.
    async fn delete_folders(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        // List the files into one map, because one of the folders may contain another.
        let mut found = BTreeMap::new();
        let mut has_missing_folder = false;
        for name in &self.names {
            let prefix = folder::prefix(name)?;
            let mut is_empty = true;
            let mut list = client.list(&prefix, Consistency::Linearizable);
            while let Some(page) = list.next_page().await? {
                found.extend(page.files.into_iter().map(|it| (it.file.name.clone(), it)));
                is_empty = false;
            }
            if is_empty {
                print_error(&format!("jangada: {}", nothing_below(&prefix)));
                has_missing_folder = true;
            }
        }

        // Do not delete a bucket's marker, so that the bucket stays. A bucket without a marker or
        // settings disappears with its last file, so point that out.
        let buckets = self.emptied_buckets(client).await?;
        let mut notes = Vec::new();
        for bucket in buckets {
            let marker = format!("{bucket}/");
            let has_marker = found.remove(&marker).is_some();
            if has_marker {
                notes.push(format!(
                    "the bucket `{bucket}` stays; `jangada bucket delete {bucket}` deletes it"
                ));
            } else if found.keys().any(|name| name.starts_with(&marker)) {
                notes.push(format!(
                    "unless it has settings, the bucket `{bucket}` ends with its last file; `jangada \
                     bucket create {bucket}` keeps it for S3 clients"
                ));
            }
        }

        // The report and `delete_listed` both take a prefix to which paths are relative. It is
        // empty here, because the files come from several folders.
        let report = Report::of_count(screen, "deleted", "");
        // Skip locks, which are the files with a TTL. Delete in reverse order, so that a folder's
        // marker, which holds its permissions, is deleted after the folder's contents.
        let (locks, files): (Vec<_>, Vec<_>) =
            found.values().rev().partition(|it| it.ttl_ms.is_some());
        for lock in &locks {
            report.skip(lock.file.name.as_bytes(), &Reason::TimeToLive);
        }
        delete_listed(client, &files, "", &report).await;
        let outcome = report.finish();

        if !screen.is_json() {
            for note in &notes {
                screen.say(note);
            }
        }
        if has_missing_folder { Err(Failure::AlreadyReported(NOT_FOUND)) } else { outcome }
    }

    /// Returns those folders among the arguments that S3 clients can use as buckets. The result is
    /// empty if the server has no S3 port.
    async fn emptied_buckets(&self, client: &Client) -> Result<Vec<String>, Failure> {
        let mut buckets = Vec::new();
        for name in &self.names {
            let folder = folder::prefix(name)?;
            if let Some(bucket) = folder.strip_suffix('/')
                && is_bucket(bucket)
            {
                buckets.push(bucket.to_owned());
            }
        }
        if !buckets.is_empty() && client.overview().await?.is_none_or(|it| it.s3.is_none()) {
            buckets.clear();
        }
        Ok(buckets)
    }

    /// Deletes the named files, in batches if possible. Returns each name with the log index of its
    /// deletion or its error, in order. Stops after an error that would affect all remaining files.
    async fn delete_files(&self, client: &Client) -> Vec<(&String, Result<u64, Error>)> {
        let mut outcomes = Vec::new();
        let precondition = self.condition.precondition();
        // A batch is worthwhile only for several files. It is used only if there is no
        // `--if-revision`, which `delete_each` does not take, and if all names are valid by the
        // file store's most lenient rules (`extended`).
        let can_batch = self.names.len() > 1
            && precondition == Precondition::Always
            && self.names.iter().all(|name| FileName::extended(name).is_ok());
        for names in self.names.chunks(MAX_DELETIONS) {
            if can_batch && let Some(batch) = delete_batch(client, names).await {
                outcomes.extend(names.iter().zip(batch));
            } else {
                for name in names {
                    outcomes.push((name, client.delete(name, precondition).await));
                    if outcomes.last().is_some_and(|(_, outcome)| is_fatal(outcome)) {
                        break;
                    }
                }
            }
            if outcomes.last().is_some_and(|(_, outcome)| is_fatal(outcome)) {
                break;
            }
        }
        outcomes
    }
}

impl ClientCommand for Rm {
    fn names(&self) -> Names<'_> {
        Names::wanted(&self.names)
    }

    /// Deletes the named files or folders. Continues after a file that cannot be deleted, unless
    /// the remaining files would fail for the same reason.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if self.recursive {
            return self.delete_folders(client, screen).await;
        }

        let mut first_error_code = None;
        let mut print_outcome = Ok(());
        let mut deleted = Vec::new();
        for (name, outcome) in self.delete_files(client).await {
            match outcome {
                Ok(index) => {
                    deleted.push(name.as_str());
                    let summary = json!({ "name": name, "index": index });
                    print_outcome =
                        print_outcome.and(screen.show(&summary, format!("deleted {name}")));
                }
                Err(error) => {
                    let advice = folder::USE_RECURSIVE;
                    let error = folder::explain_not_found(client, name, error, advice).await;
                    print_error(&format!("jangada: {name}: {error}"));
                    first_error_code.get_or_insert(code_of(&error));
                }
            }
        }
        report_ended_buckets(client, screen, &deleted).await;

        match first_error_code {
            Some(code) => Err(Failure::AlreadyReported(code)),
            None => print_outcome.map_err(Failure::from),
        }
    }
}

/// Deletes `names` with one request. Returns the outcome for each name, or a single error if the
/// request failed.
///
/// Returns `None` if the files must be deleted one by one: the cluster is too old for batches, or
/// it refused only the batch, perhaps because of its size.
async fn delete_batch(client: &Client, names: &[String]) -> Option<Vec<Result<u64, Error>>> {
    let done = match client.delete_each(names).await {
        Err(error) if is_only_refused_for_many(&error) => return None,
        Err(error) => return Some(vec![Err(error)]),
        Ok(done) => done,
    };
    let outcome = |(name, deleted): (&String, &bool)| {
        if *deleted {
            Ok(done.index)
        } else {
            Err(absent(format!("no file is named `{}`", name.escape_debug())))
        }
    };
    Some(names.iter().zip(&done.deleted).map(outcome).collect())
}

/// Returns whether `outcome` is an error that the remaining deletions would run into as well.
fn is_fatal(outcome: &Result<u64, Error>) -> bool {
    outcome.as_ref().is_err_and(affects_all_files)
}
