//! Deletes the files of a listing from a cluster. Files are deleted in batches if the cluster
//! supports that, and one by one otherwise.

use std::convert::Infallible;

use jangada_client::{Client, Error, FileDetails, FileInfo, Precondition, for_each};
use jangada_engine::Consistency;
use jangada_files::{MAX_BATCH, MAX_DELETIONS};

use crate::error::{affects_all_files, changed_meanwhile};
use crate::reporter::{Action, Reporter};
use crate::side::Reason;

/// Deletes the listed `files`, except those that have changed since they were listed. Each file's
/// outcome goes to `report`, under the file's name with `prefix` removed.
pub async fn delete_listed(
    client: &Client,
    files: &[&FileDetails],
    prefix: &str,
    report: &dyn Reporter,
) {
    report.add_steps(files.len());

    // Deletes a single file, on condition that it still has the listed version.
    let delete_one = async |listed: &&FileDetails| {
        let FileInfo { name, uuid, revision, .. } = &listed.file;
        let path = &name[prefix.len()..];
        if report.is_stopped() {
            report.skip(path.as_bytes(), &Reason::NotTried);
            return Ok::<_, Infallible>(());
        }

        let outcome = match client.delete(name, Precondition::Version(*uuid, *revision)).await {
            // The refusal does not say whether somebody else has changed the file or deleted it.
            // Look the file up, because a file that is already gone counts as a success.
            Err(error) if matches!(error.code(), "precondition_failed" | "no_such_file") => {
                match client.stat(name, None, Consistency::Linearizable).await {
                    Ok(_) => Err(changed_meanwhile()),
                    Err(error) if error.code() == "no_such_file" => Ok(()),
                    Err(error) => Err(error),
                }
            }
            result => result.map(drop),
        };

        report.finish_step();
        match outcome {
            Ok(()) => report.done(Action::Delete, path, 0),
            Err(error) => report.fail(path, &error),
        }
        Ok(())
    };

    // Try to delete each batch with a single request. Older servers and some proxies refuse such a
    // request. After the first refusal, all files are deleted one by one.
    let mut supports_batches = true;
    for batch in batches(files) {
        let mut deleted = vec![false; batch.len()];
        if supports_batches && !report.is_stopped() {
            match client.delete_unchanged(batch).await {
                Ok(response) => deleted = response.deleted,
                // One file has changed, so the server has deleted no file of this batch.
                Err(error) if error.code() == "precondition_failed" => {}
                Err(error) if is_only_refused_for_many(&error) => supports_batches = false,
                Err(error) => {
                    let paths = batch.iter().map(|it| &it.file.name[prefix.len()..]);
                    report.fail_all(&paths.collect::<Vec<_>>(), &error);
                    continue;
                }
            }
        }

        // Retry the remaining files one by one, which gives each its own outcome.
        let mut remaining = Vec::new();
        for (listed, is_deleted) in batch.iter().zip(deleted) {
            if is_deleted {
                report.finish_step();
                report.done(Action::Delete, &listed.file.name[prefix.len()..], 0);
            } else {
                remaining.push(*listed);
            }
        }
        let Ok(()) = for_each(&remaining, &delete_one).await;
    }
}

/// Splits a listing into the largest batches that [`Client::delete_unchanged`] accepts.
///
/// The server normally detects a changed file by its S3 ETag, and accepts `MAX_DELETIONS` files in
/// a request. But an ETag that is stored as an attribute can stay the same when the file is
/// uploaded again. If a batch has such a file, the server must compare versions instead, and
/// accepts only `MAX_BATCH` files, which is fewer.
fn batches<'a>(mut files: &'a [&'a FileDetails]) -> impl Iterator<Item = &'a [&'a FileDetails]> {
    std::iter::from_fn(move || {
        let without_etag =
            files.iter().take(MAX_DELETIONS).take_while(|it| it.attributes.etag.is_none());
        let batch_size = without_etag.count().max(MAX_BATCH).min(files.len());
        files.split_off(..batch_size).filter(|batch| !batch.is_empty())
    })
}

/// Returns whether deleting the files one by one may still succeed after a batch request failed
/// with `error`.
pub fn is_only_refused_for_many(error: &Error) -> bool {
    error.code() == "needs_upgrade" || !affects_all_files(error)
}
