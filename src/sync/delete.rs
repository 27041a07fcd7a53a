//! Deletes the files of a listing from a cluster. Files are deleted in batches if the cluster
//! supports that, and one by one otherwise.

use std::convert::Infallible;

use jangada_client::{Client, Error, FileDetails, FileInfo, Precondition, for_each};
use jangada_engine::Consistency;
use jangada_files::{MAX_BATCH, MAX_DELETIONS};

use crate::error::{affects_all_files, changed_meanwhile};
use crate::reporter::{Action, Reporter};
use crate::side::Reason;

/// Deletes the files of a listing, except those that have changed since. The report gets their
/// names without the `prefix`.
pub async fn delete_listed(
    client: &Client,
    files: &[&FileDetails],
    prefix: &str,
    report: &dyn Reporter,
) {
    report.add_steps(files.len());

    // Deletes a single file, on condition that it still has the listed version.
    let delete = async |listed: &&FileDetails| {
        let FileInfo { name, uuid, revision, .. } = &listed.file;
        let path = &name[prefix.len()..];
        if report.is_stopped() {
            report.skip(path.as_bytes(), &Reason::NotTried);
            return Ok::<_, Infallible>(());
        }
        let deleted = match client.delete(name, Precondition::Version(*uuid, *revision)).await {
            // A file that somebody else has deleted gets the same refusal as one that has changed.
            Err(error) if matches!(error.code(), "precondition_failed" | "no_such_file") => {
                match client.stat(name, None, Consistency::Linearizable).await {
                    Ok(_) => Err(changed_meanwhile()),
                    Err(error) if error.code() == "no_such_file" => Ok(()),
                    Err(error) => Err(error),
                }
            }
            deleted => deleted.map(drop),
        };
        report.finish_step();
        match deleted {
            Ok(()) => report.done(Action::Delete, path, 0),
            Err(error) => report.fail(path, &error),
        }
        Ok(())
    };

    // Try each batch with one request, until that kind of request is refused, as it is by older
    // servers and some proxies.
    let mut supports_batches = true;
    for files in batches(files) {
        let mut deleted = vec![false; files.len()];
        if supports_batches && !report.is_stopped() {
            match client.delete_unchanged(files).await {
                Ok(done) => deleted = done.deleted,
                Err(error) if error.code() == "precondition_failed" => {}
                Err(error) if is_only_refused_for_many(&error) => supports_batches = false,
                Err(error) => {
                    let paths = files.iter().map(|it| &it.file.name[prefix.len()..]);
                    report.fail_all(&paths.collect::<Vec<_>>(), &error);
                    continue;
                }
            }
        }

        // Retry the remaining files one by one, which gives each its own outcome.
        let mut rest = Vec::new();
        for (listed, is_deleted) in files.iter().zip(deleted) {
            if is_deleted {
                report.finish_step();
                report.done(Action::Delete, &listed.file.name[prefix.len()..], 0);
            } else {
                rest.push(*listed);
            }
        }
        let Ok(()) = for_each(&rest, &delete).await;
    }
}

/// Splits a listing into the largest batches that [`Client::delete_unchanged`] accepts: up to
/// `MAX_DELETIONS` files if none has an ETag attribute, and up to `MAX_BATCH` otherwise.
fn batches<'a>(mut files: &'a [&'a FileDetails]) -> impl Iterator<Item = &'a [&'a FileDetails]> {
    std::iter::from_fn(move || {
        let plain = files.iter().take(MAX_DELETIONS).take_while(|it| it.attributes.etag.is_none());
        let count = plain.count().max(MAX_BATCH).min(files.len());
        files.split_off(..count).filter(|step| !step.is_empty())
    })
}

/// Whether deleting the files one by one may still succeed after a batch request failed with
/// `error`.
pub fn is_only_refused_for_many(error: &Error) -> bool {
    error.code() == "needs_upgrade" || !affects_all_files(error)
}
