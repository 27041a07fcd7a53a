//! `jangada rm` deletes files and folders, with one request for many files where the cluster allows
//! that. `sync --delete` uses the same functions.

use std::collections::BTreeMap;
use std::convert::Infallible;

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, FileDetails, FileInfo, Precondition, for_each};
use jangada::files::{FileName, MAX_BATCH, MAX_DELETIONS};
use serde_json::json;

use super::failure::{Failure, NOT_FOUND, code_of};
use super::folder::{self, Action, Reason, Report};
use super::options::PreconditionArguments;
use super::{ClientCommand, Names, Screen, print_error};

#[derive(Args)]
pub(crate) struct Rm {
    /// The files
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Delete all files whose names begin with `NAME/`, except locks
    #[arg(short, long, conflicts_with = "if_revision")]
    recursive: bool,
    #[command(flatten)]
    condition: PreconditionArguments,
}

impl Rm {
    async fn delete_folders(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        // One of the folders may contain another.
        let (mut found, mut failed) = (BTreeMap::new(), None);
        for name in &self.names {
            let (prefix, mut is_empty) = (folder::prefix(name)?, true);
            let mut list = client.list(&prefix, Consistency::Linearizable);
            while let Some(page) = list.next_page().await? {
                found.extend(page.files.into_iter().map(|it| (it.file.name.clone(), it)));
                is_empty = false;
            }
            if is_empty {
                print_error(&format!("jangada: {}", folder::nothing_below(&prefix)));
                failed = Some(NOT_FOUND);
            }
        }
        let report = Report::of_count(screen, "deleted", "");
        // The marker of a folder, which has its mode, goes after what is in it.
        let (locks, files): (Vec<_>, Vec<_>) =
            found.values().rev().partition(|it| it.ttl_ms.is_some());
        locks.iter().for_each(|lock| report.skip(&lock.file.name, &Reason::TimeToLive));
        listed(client, &files, "", &report).await;
        let deleted = report.finish();
        failed.map_or(deleted, |code| Err(Failure::AlreadyReported(code)))
    }

    /// Returns the outcomes in the order of the names.
    async fn delete_files(&self, client: &Client) -> Vec<(&String, Result<u64, Error>)> {
        let (mut outcomes, precondition) = (Vec::new(), self.condition.precondition());
        let is_plain = self.names.len() > 1
            && precondition == Precondition::Always
            && self.names.iter().all(|name| FileName::extended(name).is_ok());
        for names in self.names.chunks(MAX_DELETIONS) {
            if is_plain && let Some(step) = in_one_step(client, names).await {
                outcomes.extend(names.iter().zip(step));
            } else {
                for name in names {
                    outcomes.push((name, client.delete(name, precondition).await));
                    if outcomes.last().is_some_and(|(_, outcome)| ends_all(outcome)) {
                        break;
                    }
                }
            }
            if outcomes.last().is_some_and(|(_, outcome)| ends_all(outcome)) {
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

    /// Continues after a file that cannot be deleted, unless the others would fail for the same
    /// reason.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if self.recursive {
            return self.delete_folders(client, screen).await;
        }
        let (mut failed, mut shown) = (None, Ok(()));
        for (name, outcome) in self.delete_files(client).await {
            match outcome {
                Ok(index) => {
                    let summary = json!({ "name": name, "index": index });
                    shown = shown.and(screen.show(&summary, format!("deleted {name}")));
                }
                Err(error) => {
                    let advice = folder::USE_RECURSIVE;
                    let error = folder::explain_not_found(client, name, error, advice).await;
                    print_error(&format!("jangada: {name}: {error}"));
                    failed.get_or_insert(code_of(&error));
                }
            }
        }
        match failed {
            Some(code) => Err(Failure::AlreadyReported(code)),
            None => shown.map_err(Failure::from),
        }
    }
}

/// Deletes the files of a listing, except those that have changed since. The report gets their
/// names without the `prefix`.
pub(super) async fn listed(
    client: &Client,
    files: &[&FileDetails],
    prefix: &str,
    report: &Report<'_>,
) {
    report.bar.inc_length(files.len() as u64);
    let delete = async |listed: &&FileDetails| {
        let FileInfo { name, uuid, revision, .. } = &listed.file;
        let path = &name[prefix.len()..];
        if report.is_stopped() {
            report.skip(path, &Reason::NotTried);
            return Ok::<_, Infallible>(());
        }
        let deleted = match client.delete(name, Precondition::Version(*uuid, *revision)).await {
            // A file that somebody else has deleted gets the same refusal as one that has changed.
            Err(error) if matches!(error.code(), "precondition_failed" | "no_such_file") => {
                match client.stat(name, None, Consistency::Linearizable).await {
                    Ok(_) => Err(folder::changed_meanwhile()),
                    Err(error) if error.code() == "no_such_file" => Ok(()),
                    Err(error) => Err(error),
                }
            }
            deleted => deleted.map(drop),
        };
        report.bar.inc(1);
        match deleted {
            Ok(()) => report.done(Action::Delete, path, 0),
            Err(error) => report.fail(path, &error),
        }
        Ok(())
    };
    // Older servers and some proxies refuse the request for many files.
    let mut takes_many = true;
    for files in steps(files) {
        let mut deleted = vec![false; files.len()];
        if takes_many && !report.is_stopped() {
            match client.delete_unchanged(files).await {
                Ok(done) => deleted = done.deleted,
                Err(error) if error.code() == "precondition_failed" => {}
                Err(error) if is_only_refused_for_many(&error) => takes_many = false,
                Err(error) => {
                    report.fail_all(files.iter().map(|it| &it.file.name[prefix.len()..]), &error);
                    continue;
                }
            }
        }
        let mut rest = Vec::new();
        for (listed, is_deleted) in files.iter().zip(deleted) {
            if is_deleted {
                report.bar.inc(1);
                report.done(Action::Delete, &listed.file.name[prefix.len()..], 0);
            } else {
                rest.push(*listed);
            }
        }
        let Ok(()) = for_each(&rest, &delete).await;
    }
}

/// Cuts a listing into the longest pieces that [`Client::delete_unchanged`] takes.
fn steps<'a>(mut files: &'a [&'a FileDetails]) -> impl Iterator<Item = &'a [&'a FileDetails]> {
    std::iter::from_fn(move || {
        let plain = files.iter().take(MAX_DELETIONS).take_while(|it| it.attributes.etag.is_none());
        let count = plain.count().max(MAX_BATCH).min(files.len());
        files.split_off(..count).filter(|step| !step.is_empty())
    })
}

/// The outcome for each name, or one error for all. `None` if they must be deleted one by one,
/// because the cluster is too old, or only this request was refused, perhaps for its size.
async fn in_one_step(client: &Client, names: &[String]) -> Option<Vec<Result<u64, Error>>> {
    let done = match client.delete_each(names).await {
        Err(error) if is_only_refused_for_many(&error) => return None,
        Err(error) => return Some(vec![Err(error)]),
        Ok(done) => done,
    };
    let outcome = |(name, deleted): (&String, &bool)| match deleted {
        true => Ok(done.index),
        false => Err(folder::absent(format!("no file is named `{}`", name.escape_debug()))),
    };
    Some(names.iter().zip(&done.deleted).map(outcome).collect())
}

fn is_only_refused_for_many(error: &Error) -> bool {
    error.code() == "needs_upgrade" || !folder::affects_all_files(error)
}

fn ends_all(outcome: &Result<u64, Error>) -> bool {
    outcome.as_ref().is_err_and(folder::affects_all_files)
}
