//! `jangada rm`, and deleting many files at once.

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, Precondition, for_each};
use jangada::files::{FileName, MAX_DELETIONS};
use serde_json::json;

use super::failure::{Failure, code_of};
use super::folder::{self, Tally};
use super::options::PreconditionArguments;
use super::{ClientCommand, Names, Screen, print_error};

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

impl Rm {
    async fn delete_folders(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let (mut names, mut failed) = (Vec::new(), None);
        for name in &self.names {
            match folder::list(client, &folder::prefix(name)?, Consistency::Linearizable).await {
                Ok(found) => names.extend(found.into_iter().map(|details| details.file.name)),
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
        let tally = Tally::new(screen, "deleted", names.len());
        each(client, &names, |name, outcome| tally.record(name, outcome.as_ref().err())).await;
        let deleted = tally.finish();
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

/// Deletes files in any order, and tells `report` the log index or the error of each. Stops after
/// an error that all would have.
pub(super) async fn each(
    client: &Client,
    names: &[String],
    report: impl Fn(&str, Result<u64, Error>),
) {
    let tell = |name: &str, outcome| {
        let goes_on = !ends_all(&outcome);
        report(name, outcome);
        if goes_on { Ok(()) } else { Err(()) }
    };
    for names in names.chunks(MAX_DELETIONS) {
        let told = match in_one_step(client, names).await {
            Some(step) => {
                names.iter().zip(step).try_for_each(|(name, outcome)| tell(name, outcome))
            }
            None => {
                let delete = async |name: &String| {
                    tell(name, client.delete(name, Precondition::Always).await)
                };
                for_each(names, delete).await
            }
        };
        if told.is_err() {
            break;
        }
    }
}

/// The outcome for each name, or one error for all. `None` if they must be deleted one by one,
/// because the cluster is too old, or only this request was refused, perhaps for its size.
async fn in_one_step(client: &Client, names: &[String]) -> Option<Vec<Result<u64, Error>>> {
    let done = match client.delete_each(names).await {
        Err(error) if error.code() == "needs_upgrade" || !folder::affects_all_files(&error) => {
            return None;
        }
        Err(error) => return Some(vec![Err(error)]),
        Ok(done) => done,
    };
    let outcome = |(name, deleted): (&String, &bool)| match deleted {
        true => Ok(done.index),
        false => Err(folder::absent(format!("no file is named `{}`", name.escape_debug()))),
    };
    Some(names.iter().zip(&done.deleted).map(outcome).collect())
}

fn ends_all(outcome: &Result<u64, Error>) -> bool {
    outcome.as_ref().is_err_and(folder::affects_all_files)
}
