//! Activities of the simulation that run the tools `backup`, `restore` and `sync`. The tools run
//! their production code, on directories in memory, and on the same file names as all other
//! simulated clients. Any run of a tool may be killed and repeated.

mod backup;
mod restore;
mod sync;

use std::time::Duration;

use jangada_client::internal::prelude::*;
use jangada_client::{Client, Error};
use tokio::time::{sleep, timeout};

pub(crate) use self::backup::{Folder, backup, take_backup};
pub(crate) use self::restore::{restore, restore_credentials, restore_into};
pub(crate) use self::sync::{sync, sync_up};
use crate::cluster::Cluster;
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

/// How long the operator waits for one run of a tool.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The error codes with which a tool may fail at any time, because faults, low limits, a low
/// feature level or concurrent clients can cause them.
const EXPECTED_REFUSALS: [&str; 12] = [
    "changed",
    "history_gone",
    "key_forgotten",
    "name_exists",
    "needs_upgrade",
    "no_such_file",
    "no_such_part",
    "no_such_upload",
    "not_yet",
    "precondition_failed",
    "store_full",
    "too_large",
];

/// One run of a tool.
struct Run<'a> {
    cluster: &'a Cluster,
    /// The command line, for the trace.
    command: String,
    client: Client,
    /// The pauses of the tool's host. For each `(running, stalled)`, the tool runs for `running`,
    /// and is then frozen for `stalled`. Without pauses, the tool would finish its few files before
    /// another client could change one of them.
    stalls: Vec<(Duration, Duration)>,
    /// How long after the last pause the operator kills the tool, unless it has ended.
    killed_after: Duration,
    /// Whether the faults were over and the cluster was healthy when the run began.
    is_healed: bool,
}

impl<'a> Run<'a> {
    /// Prepares a run. If `interrupted`, the run is killed early, at a random moment.
    fn new(cluster: &'a Cluster, rng: &mut Rng, command: String, interrupted: bool) -> Self {
        // With short pages, files change in the middle of a listing, as they do in a large store.
        let client = cluster.client(rng).with_page_size(*rng.pick(&[1, 3, 500, 500]));

        let longest_ms = *rng.pick(&[10, 25, 100]);
        let killed_after = if interrupted { rng.millis(1..longest_ms) } else { TIMEOUT };

        // An interrupted run has no pauses, and any other run has up to three.
        let stall_count = rng.below(if interrupted { 1 } else { 4 });
        let stalls = (0..stall_count).map(|_| (rng.millis(1..12), rng.millis(0..800))).collect();

        cluster.note(&command);
        Self { cluster, command, client, stalls, killed_after, is_healed: cluster.is_healed() }
    }

    /// Runs `work` with this run's pauses. Returns its outcome, or `None` if it was killed.
    async fn wait_for<T>(&self, work: impl Future<Output = T>) -> Check<Option<T>> {
        let Self { command, killed_after, .. } = self;
        let mut work = Box::pin(work);
        for &(running, stalled) in &self.stalls {
            match timeout(running, &mut work).await {
                Ok(outcome) => return Ok(Some(outcome)),
                Err(_) => sleep(stalled).await,
            }
        }

        let outcome = timeout(*killed_after, work).await.ok();
        if outcome.is_none() {
            self.note("killed");
            self.cluster.count("tools killed");
            // A run that was not interrupted on purpose must end in time if there are no faults.
            let is_stuck = self.is_healed && *killed_after == TIMEOUT;
            ensure!(!is_stuck, "tool_ends", "`{command}` has not ended in a healthy cluster");
        }
        Ok(outcome)
    }

    fn note(&self, text: impl std::fmt::Display) {
        self.cluster.note(format_args!("{}: {text}", self.command));
    }

    /// Accepts an error of the tool if faults or concurrent clients can explain it. Otherwise
    /// returns a violation.
    fn excuse(&self, error: &Error) -> Check {
        self.note(error);
        let is_explained = match error {
            Error::Refused(refusal) if EXPECTED_REFUSALS.contains(&&*refusal.code) => true,
            // A backup with stale reads uses a single server, and must start over if that server
            // loses its disk or its data directory.
            Error::Refused(refusal) if refusal.code == "other_cluster" => {
                let has_lost_data = self.cluster.has_happened("disks lost")
                    || self.cluster.has_happened("data directories deleted");
                !self.is_healed && self.command.contains("Stale") && has_lost_data
            }
            // Timeouts, overload and outages are acceptable only until the cluster has healed.
            Error::Refused(refusal) => {
                !self.is_healed && matches!(refusal.status, 408 | 429 | 502..)
            }
            _ => !self.is_healed && error.is_outage(),
        };
        if is_explained { Ok(()) } else { Err(self.unexplained(error)) }
    }

    /// Returns the violation for a failure that has no legitimate cause.
    fn unexplained(&self, failure: impl std::fmt::Debug) -> Violation {
        Violation::new("tool_fails_for_a_reason", format!("`{}` fails: {failure:?}", self.command))
    }
}

/// Waits up to eight seconds for the other simulated clients to store a few files, so that the tool
/// has work to do.
async fn wait_for_files(cluster: &Cluster, rng: &mut Rng) {
    let wanted = rng.below(6) as usize;
    for _ in 0..80 {
        if cluster.history.latest().files.len() >= wanted {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}
