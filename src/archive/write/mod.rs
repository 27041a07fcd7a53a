//! The leader of a cluster adds restore points to its series, and deletes the objects that no
//! retained restore point needs.
//!
//! A *series* is the sequence of restore points that one cluster has written. The chunks of those
//! points are stored in *packs*, and a *catalogue* lists the points and the packs.
//!
//! # Rounds
//!
//! The leader works in *rounds*. In each round, it:
//!
//! 1. adds a restore point, if the state has changed;
//! 2. *prunes* the points that are no longer retained, by removing them from the catalogue;
//! 3. *publishes* the catalogue, by storing it in the object store;
//! 4. reads back samples of the packs, to test that they can be restored.
//!
//! A round is *thorough* once an hour, and whenever a client has requested it. Such a round reads
//! back more. It also includes a *survey*, which compares the stored packs with the catalogue.
//!
//! Between rounds, the leader deletes unneeded packs. It also *compacts* packs: it rewrites them
//! without the chunks that no point needs.
//!
//! # Changes of leader
//!
//! Nothing about the archive is in the Raft log. So the archive works with any state machine and at
//! any feature level, and never delays a client's write. However, a deposed leader may still be
//! sending requests to the object store. These rules keep it from doing harm:
//!
//! 1. Only the leader of a term writes objects with that term in their names, and it never writes
//!    two different contents under one name. So a request that arrives late overwrites nothing.
//! 2. After it has stored a catalogue, a leader asks a majority to confirm that it still leads. The
//!    catalogue is then *confirmed*. Only then does the leader report the catalogue's restore
//!    points, or delete the packs that the catalogue has dropped.
//! 3. A new leader continues from the latest catalogue, which it finds without trusting a listing.
//!    Once it is elected, no majority confirms an earlier leader. So every confirmed catalogue was
//!    stored before the election, and the new leader builds on it.
//! 4. A restore point uses only new packs and the packs of the previous point. Compaction replaces
//!    packs only by new packs. So a pack that a confirmed catalogue does not need is never needed
//!    again, and even a long-delayed request to delete it is safe.
//!
//! # Clones
//!
//! A *clone* is a second cluster that runs on copies of this cluster's disks. It holds its own
//! elections, so the rules above do not keep the two clusters from writing to the same series.
//!
//! A new leader therefore stores a *claim*: an object that announces that the leader of its term
//! continues the series. Only after that does it make its final search for the latest catalogue. A
//! leader that finds a claim of a later term in a listing *abandons* the series: it stops writing
//! to it, and chooses a series anew.

mod contents;
mod inventory;
mod majority;
mod own_store;
mod packer;
mod point;
mod progress;
mod retention;
mod series;
mod splicer;
mod succession;
mod sweep;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada_client::Error;
use jangada_client::internal::api::ArchiveStatus;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_net::Peers;
use jangada_raft::{ChunkId, Index, RoleKind};
pub use progress::Progress;
pub use retention::Retention;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use uuid::Uuid;

use self::majority::Stopwatch;
use self::series::Series;
use crate::Result;
use crate::format::Archive;
use crate::format::marker::Marker;

/// The average size of a blob, the unit in which large files are deduplicated. Smaller blobs would
/// deduplicate better, but take more of the leader's memory.
pub const BLOB_BYTES: usize = 512 << 10;
/// How often the archiver checks whether its server is the leader.
const ROLE_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for a majority to confirm that this server is still the leader.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after the first failed round. It doubles with each further failure, up to
/// `Plan::interval`.
const FIRST_RETRY: Duration = Duration::from_secs(1);

const GONE: &str = "the archive has disappeared from the object store: if its disk is unmounted, \
                    mount it again; otherwise run `jangada archive now` to start a new archive";

/// Starts a backup of a custom state machine, and returns a stream of its bytes.
pub type Export = Box<dyn Fn() -> mpsc::Receiver<std::result::Result<Bytes, String>> + Send>;

/// The settings that decide when restore points are taken and deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The time between two points.
    pub interval: Duration,
    /// Which points are kept.
    pub retention: Retention,
    /// How long a pruned point stays readable, so that a restore in progress can finish.
    pub grace: Duration,
}

/// Writes to the archive whenever its server is the leader.
pub struct Archiver {
    /// The archive to write to.
    pub archive: Archive,
    /// When restore points are taken and deleted.
    pub plan: Plan,
    /// The average size of a blob: [`BLOB_BYTES`], except in a simulation.
    pub blob_bytes: usize,
    /// The local server, whose state is archived.
    pub server: ReplicaHandle,
    /// The server's connections, over which servers compare their clocks and their retention
    /// settings. If this is `None`, the server must be the only voter.
    pub peers: Option<Peers>,
    /// The name and the export function of a custom state machine; `None` for the file store.
    pub machine: Option<(String, Export)>,
    /// Returns a string that distinguishes this cluster from all others, even from a later cluster
    /// with the same UUID.
    pub identity: Box<dyn Fn() -> String + Send>,
    /// Returns the time of the wall clock, counted from the Unix epoch.
    pub clock: Arc<dyn Fn() -> Duration + Send + Sync>,
    /// Returns a random uuid.
    pub random: Arc<dyn Fn() -> Uuid + Send + Sync>,
    /// Receives the archiver's status.
    pub progress: Progress,
}

impl Archiver {
    /// Runs the archiver until the future is dropped. The future must run inside a `LocalSet`.
    pub async fn run(self) {
        tokio::select! {
            biased;
            never = self.report_to_peers() => match never {},
            never = self.follow_and_lead() => match never {},
        }
    }

    /// Switches between the work of a follower and the work of a leader as the server's role
    /// changes.
    async fn follow_and_lead(&self) -> Infallible {
        loop {
            // Only watch the archive's last restore point until this server is elected.
            let elected = async {
                loop {
                    match self.term().await {
                        Some(term) => return term,
                        None => sleep(ROLE_INTERVAL).await,
                    }
                }
            };
            let term = tokio::select! {
                biased;
                term = elected => term,
                never = self.follow() => match never {},
            };

            // Lead until the server is deposed, which cancels any round in progress.
            // `stopwatch` measures the time as leader. It needs frequent ticks in order to tell
            // that time from a jump of the clock.
            let stopwatch = Stopwatch::start();
            let deposed = async {
                while self.term().await == Some(term) {
                    sleep(ROLE_INTERVAL).await;
                    stopwatch.tick();
                }
            };
            tokio::select! {
                biased;
                () = deposed => {}
                () = self.lead(term, &stopwatch) => {}
            }

            // Clear the state that only a leader reports.
            self.progress.0.send_modify(|state| {
                state.leads = None;
                state.corrupted.clear();
                state.read_back_warning = None;
            });
        }
    }

    /// Reads the last restore point once per interval while the server is a follower. If the server
    /// is later elected while the object store is down, it can still report the age of that point.
    async fn follow(&self) -> Infallible {
        // The version of the catalogue that was read last. `last_point` returns a point only if it
        // finds a different catalogue.
        let mut known = None;
        loop {
            let found = succession::last_point(self, &mut known).await;
            self.progress.0.send_modify(|state| match found {
                Ok(new_point) => {
                    state.current_at = Some(Instant::now());
                    state.follower_error = None;
                    if new_point.is_some() {
                        state.status.last_point = new_point;
                    }
                }
                Err(error) => state.follower_error = Some(error.to_string()),
            });
            sleep(self.plan.interval).await;
        }
    }

    /// Returns the current term if the server believes that it is the leader, and `None` otherwise.
    async fn term(&self) -> Option<u64> {
        if self.server.cluster_view().leader != Some(self.server.id()) {
            return None;
        }
        let raft = self.server.observe().await?.raft;
        (raft.role == RoleKind::Leader).then_some(raft.term.0)
    }

    /// Asks a majority to confirm that the server is still the leader of `term`. Returns a log
    /// index that includes all acknowledged changes.
    async fn confirm(&self, term: u64) -> Result<Index> {
        // A linearizable read succeeds only after a majority has confirmed the leader, so send an
        // empty query to this server.
        let local = self.server.proposer(self.server.id());
        let query = local.query(Bytes::new(), Consistency::Linearizable);
        match timeout(CONFIRMATION_TIMEOUT, query).await {
            Ok(Ok(read)) if self.term().await == Some(term) => Ok(read.index),
            _ => Err(unavailable(
                "no majority of the servers has confirmed that this server is still the leader",
            )),
        }
    }

    /// Reads the first of these chunks of a snapshot, and perhaps some that follow.
    async fn read_chunks(&self, ids: &[ChunkId]) -> Result<Vec<Bytes>> {
        self.server.read_chunks(ids).await.map_err(unavailable)
    }

    /// Runs an archiving round once per interval, and on request, until the server is deposed.
    async fn lead(&self, term: u64, stopwatch: &Stopwatch) {
        let Plan { interval, .. } = self.plan.clone();
        let state = &self.progress.0;
        state.send_modify(|state| {
            let last_point = state.status.last_point.take();
            let interval_seconds = interval.as_secs();
            state.status = ArchiveStatus { last_point, interval_seconds, ..Default::default() };
            state.leads = Some(term);
            state.follower_error = None;
            // The archive's lag is measured from `current_at`, when it was last up to date.
            state.current_at.get_or_insert_with(Instant::now);
        });

        let mut series = None;
        let mut retry = FIRST_RETRY;
        loop {
            // `begun` counts the rounds, and `asked` is the number of the latest round that a
            // client has requested.
            let began = Instant::now();
            let mut is_asked = false;
            state.send_modify(|state| {
                is_asked = state.asked > state.begun;
                state.begun += 1;
            });

            // Run the round. If it abandons the series, run another at once.
            let mut outcome = self.round(term, stopwatch, &mut series, is_asked).await;
            if series.as_ref().is_some_and(|it| it.is_abandoned) {
                outcome = self.round(term, stopwatch, &mut series, is_asked).await;
            }
            let error = outcome.err().map(|it| it.to_string());
            if error.is_some() && self.term().await != Some(term) {
                return;
            }

            // Retry a failed round early, with backoff. The exception is a round that has exported
            // a custom state machine. Clients' commands may have to wait during an export, so a
            // failing object store must not make exports more frequent.
            let has_exported = series.as_mut().is_some_and(|it| mem::take(&mut it.has_exported));
            let due = if error.is_some() && !has_exported {
                Instant::now() + retry.min(interval)
            } else {
                began + interval
            };
            retry = if error.is_some() { retry.saturating_mul(2) } else { FIRST_RETRY };

            self.report_end_of_round(began, error);

            // Compact and delete before the next round. Compaction stops halfway through the
            // interval, or when a round is requested.
            if let Some(series) = &mut series {
                let may_work =
                    || Instant::now() < began + interval / 2 && !self.progress.is_asked();
                series.sweep(may_work).await;
            }

            // Wait until the next round is due, or until a client requests one.
            let _ = timeout_at(due, state.subscribe().wait_for(|it| it.asked > it.begun)).await;
        }
    }

    /// Publishes the outcome of the round that started at `began`. `error` is `None` if the round
    /// has succeeded.
    fn report_end_of_round(&self, began: Instant, error: Option<String>) {
        let state = &self.progress.0;

        // Log the outcome only if it differs from the previous round's.
        match (&error, &state.borrow().status.error) {
            (Some(new), old) if Some(new) != old.as_ref() => {
                // Finding: archive_behind
                log::warn!("the archive is behind: {new}");
            }
            (None, Some(_)) => log::info!("the archive has caught up"),
            _ => {}
        }

        state.send_modify(|state| {
            if error.is_none() {
                state.current_at = Some(began);
            }
            state.status.error = error;
            state.ended = state.begun;
            state.status.sent_chunks = 0;
            state.status.total_chunks = 0;
        });
    }

    /// Runs one round, which brings the archive up to date with the current state. `open_series`
    /// holds the open series between rounds, and `is_asked` says whether a client has requested
    /// this round.
    async fn round<'a>(
        &'a self,
        term: u64,
        stopwatch: &'a Stopwatch,
        open_series: &mut Option<Series<'a>>,
        is_asked: bool,
    ) -> Result {
        // Check that the archive still exists and is not stored inside this cluster. Open the
        // series in the first round, and again after it has been abandoned.
        self.ensure_marker(is_asked).await?;
        if open_series.as_ref().is_some_and(|series| series.is_abandoned) {
            *open_series = None;
        }
        self.ensure_outside().await?;
        let series = match open_series {
            Some(series) => series,
            None => open_series.insert(Series::open(self, term, stopwatch).await?),
        };

        let is_thorough = is_asked || series.is_survey_due();
        // Make sure that the store still has the last catalogue.
        series.resume(is_thorough).await?;
        // Read the indexes of the packs, unless this leader has already done so.
        series.take_over().await?;
        // Look for lost and leftover packs, if a survey is due or was requested.
        series.survey(is_asked).await?;

        // Prune and publish even if adding the point fails, because the store may have space only
        // for a catalogue.
        let added = series.add_point().await;
        series.prune().await;
        let published = series.publish().await;
        added.and(published)?;

        series.read_back(is_thorough).await?;
        if is_thorough {
            // Stop warning about missing packs whose chunks have all been uploaded again.
            series.forget_resent_packs().await;
        }
        Ok(())
    }

    /// Checks the object `format`, which marks the prefix as an archive, and rewrites it if
    /// necessary. Fails if the whole archive has disappeared. If a client has requested this round
    /// (`is_asked`), starts a new archive instead of failing.
    async fn ensure_marker(&self, is_asked: bool) -> Result {
        let marker = self.archive.marker().await?;
        if marker == Marker::Current {
            return Ok(());
        }

        // A server writes `format` at its first start. So if it is missing, and there is no series
        // either, the archive has disappeared.
        let is_empty = self.archive.all_series().await?.is_empty();
        if marker == Marker::Missing && is_empty && !is_asked {
            // The exception is a server whose initial check of the object store has not passed. It
            // may never have written `format`, so report the error of that check instead.
            let check_error = self.progress.0.borrow().check_error.clone();
            return Err(unavailable(check_error.unwrap_or_else(|| GONE.to_owned())));
        }

        // A corrupted marker does not prevent a restore, so failing to replace it is not an error.
        match self.archive.write_marker().await {
            Err(error) if matches!(marker, Marker::Corrupted(_)) => {
                log::debug!("cannot replace the archive's corrupted object `format`: {error}");
                Ok(())
            }
            written => written,
        }
    }
}

fn unavailable(why: impl Into<String>) -> Error {
    Error::Unavailable(why.into())
}
