//! The statement `watch files` polls the cluster for changes of files, and shows each once, in the
//! order of the log.

use std::time::Duration;

use jangada_engine::{ClientError, ClockKind};
use jangada_files::{Answer, ByteSize, Change, ChangeKind, MAX_PAGE, Query};
use jangada_script::internal::WatchFiles;

use super::failure::Failure;
use super::{Cluster, Runner};

/// The time between two queries for new changes.
const POLL: Duration = Duration::from_millis(20);

impl<C: Cluster> Runner<C> {
    /// Shows the changes until the time is up. Each query continues from the log index that the
    /// previous one reached. So no change is skipped or shown twice, even if the leader changes or
    /// is missing for a while.
    pub(super) async fn watch_files(&self, watch_files: &WatchFiles) -> Result<(), Failure> {
        // Only a user at the prompt, in real time, can interrupt a watch that has no time limit.
        let interruptible = self.clock_kind == ClockKind::Real && self.scenario_dir().is_none();
        if watch_files.time.is_none() && !interruptible {
            let message = "give a duration, as in `watch files for 5s`; without one, the command \
                would never end in a scenario or in virtual time";
            return Err(Failure::Other(message.to_owned()));
        }

        let clock = self.cluster.clock();
        let deadline = watch_files.time.map(|time| clock.now() + time);
        // The index up to which changes have been shown. If the statement gives no start, this is
        // `None` until the first query has returned the current index.
        let mut after = watch_files.from.map(|from| from.0.saturating_sub(1));
        loop {
            let left = deadline.map(|deadline| deadline.since(clock.now()));
            if left.is_some_and(|left| left.is_zero()) {
                return Ok(());
            }

            // Fetch the next changes, but do not wait beyond the deadline.
            let fetch = self.fetch_changes(after);
            let fetched = match left {
                Some(left) => tokio::time::timeout(left, fetch).await,
                None => Ok(fetch.await),
            };

            // Ask again without a pause if there were changes, because more may follow.
            let mut pause = POLL;
            match fetched {
                Ok(Ok((changes, next))) => {
                    for change in &changes {
                        self.screen.print(&format_change(change));
                    }
                    if !changes.is_empty() {
                        pause = Duration::ZERO;
                    }
                    after = Some(next);
                }
                // There is no leader at the moment, or the time is up.
                Ok(Err(ClientError::NotDone(_) | ClientError::Unknown)) | Err(_) => {}
                Ok(Err(error)) => return Err(error.into()),
            }
            clock.sleep(left.map_or(pause, |left| pause.min(left))).await;
        }
    }

    /// Returns the changes after an index, and the index to continue from. If `after` is `None`,
    /// returns no changes and the current index.
    async fn fetch_changes(&self, after: Option<u64>) -> Result<(Vec<Change>, u64), ClientError> {
        let Some(after) = after else {
            // Any cheap query will do, because only the index of its response is needed.
            let response = self.client.query(Query::List { after: None, limit: 1 }).await?;
            return Ok((Vec::new(), response.index.0));
        };
        let query = Query::Changes { after, limit: MAX_PAGE as u64 };
        match self.client.query(query).await?.answer {
            Answer::Changes { changes, next } => Ok((changes, next)),
            _ => Ok((Vec::new(), after)),
        }
    }
}

/// Formats a change, such as `    17  appended 5 B to notes.txt: 23 B, revision 3`.
#[deny(clippy::wildcard_enum_match_arm)]
fn format_change(change: &Change) -> String {
    let Change { index, uuid, name, revision, kind } = change;
    let what = match kind {
        ChangeKind::Created { size, replaced } => match replaced {
            None => format!("loaded `{name}`: {}, uuid {uuid}", ByteSize(*size)),
            Some(old) => format!("replaced `{name}`: {}, uuid {uuid} after {old}", ByteSize(*size)),
        },
        ChangeKind::Appended { added, size } => {
            format!(
                "appended {} to `{name}`: {}, revision {revision}",
                ByteSize(*added),
                ByteSize(*size)
            )
        }
        ChangeKind::Renamed { from } => {
            format!("renamed `{from}` to `{name}`, revision {revision}")
        }
        ChangeKind::Deleted { size } => {
            format!("deleted `{name}`: {}, uuid {uuid}", ByteSize(*size))
        }
        ChangeKind::AttributesSet => format!("set the attributes of `{name}`, revision {revision}"),
        _ => unreachable!("invariant: the lint finds a variant that is not listed"),
    };
    format!("{index:>6}  {what}")
}
