//! Samples the state of the server for the metrics and the health checks.
//!
//! The HTTP endpoints for metrics and health must respond even when the actors are stuck. So a task
//! samples the state five times a second, and the endpoints only read the latest sample. The task
//! also logs when the disk is full or the leader is missing.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_client::internal::api::DiskHealth;
use jangada_engine::{Observation, ReplicaHandle};
use jangada_net::Peers;
use jangada_net::internal::lock;
use jangada_raft::{Configuration, ServerId, Status};
use jangada_storage::internal::DataPath;
use jangada_storage::{DataDir, DiskUsage};
use tokio::time::Instant;

use super::disk_trend::{DiskTrend, Measurement};

/// The latest sample, shared between the task that takes samples and the threads that read them.
#[derive(Clone, Default)]
pub(crate) struct HealthMonitor(Arc<Mutex<Option<HealthSample>>>);

/// The state of the server at some time.
#[derive(Clone)]
pub(crate) struct HealthSample {
    pub(crate) at: Instant,
    /// What the actors reported, such as the Raft status and the applied index.
    pub(crate) seen: Observation,
    pub(crate) sizes: DiskUsage,
    pub(crate) disk: DiskHealth,
    /// The disk is full, and writes wait for space.
    pub(crate) full: bool,
    /// Since when the server has known no leader, if it knows none.
    pub(crate) leaderless_since: Option<Instant>,
}

/// The time between two samples.
const INTERVAL: Duration = Duration::from_millis(200);
/// The time between two samples during startup, while something waits for the server to become
/// ready.
pub(crate) const STARTUP_INTERVAL: Duration = Duration::from_millis(2);

impl HealthMonitor {
    /// Returns a copy of the latest sample, or `None` if no sample has been taken yet.
    pub(crate) fn latest(&self) -> Option<HealthSample> {
        lock(&self.0).clone()
    }

    /// Reads the latest sample without copying it.
    pub(crate) fn with_latest<T>(&self, read: impl FnOnce(&HealthSample) -> T) -> Option<T> {
        lock(&self.0).as_ref().map(read)
    }

    /// Takes samples until the server has ended, and calls `on_sample` after each. While
    /// `is_starting` returns true, the samples are only `STARTUP_INTERVAL` apart.
    pub(crate) async fn run(
        self,
        handle: ReplicaHandle,
        peers: &Peers,
        directory: &DataDir,
        data: DataPath,
        on_sample: impl Fn(),
        is_starting: impl Fn() -> bool,
    ) {
        let mut ticker = tokio::time::interval(INTERVAL);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut disk_full_notice = Notice::disk_full();
        let mut no_leader_notice = Notice::no_leader();
        let mut trend = DiskTrend::default();
        let syncs = directory.metrics().sync_seconds;
        let mut leaderless_since = None;

        loop {
            ticker.tick().await;
            let Some(seen) = handle.observe().await else { return };

            // Log when the disk fills up or the leader is missing, and when that ends.
            let sizes = directory.sizes();
            let full = directory.is_full();
            if let Some(has_begun) = disk_full_notice.update(full, Instant::now()) {
                log_disk_full(has_begun, directory.path());
            }
            let is_leaderless = lacks_leader(&seen.raft);
            if let Some(has_begun) = no_leader_notice.update(is_leaderless, Instant::now()) {
                log_no_leader(has_begun, &seen.raft, peers);
            }

            // Publish the sample.
            let at = Instant::now();
            let free_bytes = data.space().map(|(free, _)| free);
            let disk =
                trend.update(Measurement { at, free_bytes, syncs: (syncs.count(), syncs.sum()) });
            leaderless_since =
                if seen.raft.leader.is_none() { leaderless_since.or(Some(at)) } else { None };
            *lock(&self.0) = Some(HealthSample { at, disk, seen, sizes, full, leaderless_since });
            on_sample();

            // Sample more often during startup, so that readiness is noticed sooner.
            if is_starting() {
                ticker.reset_after(STARTUP_INTERVAL);
            }
        }
    }
}

/// Debounces the log lines about the beginning and the end of a problem.
struct Notice {
    /// How long the problem must last before it is logged.
    begin_delay: Duration,
    /// How long the problem must be gone before its end is logged.
    end_delay: Duration,
    /// Whether the latest log line reported the problem, rather than its end.
    is_reported: bool,
    /// Since when the actual state has differed from `is_reported`.
    differs_since: Option<Instant>,
}

/// How long the disk must have free space before the recovery is logged. This keeps a nearly full
/// disk from being logged again and again.
const DISK_RECOVERY_TIME: Duration = Duration::from_secs(2);
/// How long there must be no leader before that is logged. Elections take less, unless the
/// configured timeouts are very long.
const NO_LEADER_DELAY: Duration = Duration::from_secs(10);

impl Notice {
    fn disk_full() -> Self {
        Self {
            begin_delay: Duration::ZERO,
            end_delay: DISK_RECOVERY_TIME,
            is_reported: false,
            differs_since: None,
        }
    }

    fn no_leader() -> Self {
        Self {
            begin_delay: NO_LEADER_DELAY,
            end_delay: Duration::ZERO,
            is_reported: false,
            differs_since: None,
        }
    }

    /// Records whether the problem exists now. Returns `Some(true)` if its beginning should be
    /// logged, `Some(false)` if its end should be, and otherwise `None`.
    fn update(&mut self, has_problem: bool, now: Instant) -> Option<bool> {
        if has_problem == self.is_reported {
            self.differs_since = None;
            return None;
        }

        let delay = if has_problem { self.begin_delay } else { self.end_delay };
        let differs_since = *self.differs_since.get_or_insert(now);
        if now - differs_since < delay {
            return None;
        }

        self.is_reported = has_problem;
        self.differs_since = None;
        Some(has_problem)
    }
}

/// Logs that the disk of the data directory has become full, or else that it has space again.
fn log_disk_full(full: bool, data: &Path) {
    let data = data.display();
    if full {
        // Finding: disk_fills
        log::warn!(
            "the disk of {data} is full: writes wait for space. Reads and deletions still work. \
             While this server is the leader, it refuses other writes, and it transfers the \
             leadership to a server that has free space. Free some disk space, or delete files; \
             no restart is needed"
        );
    } else {
        log::info!("the disk of {data} has space again: writes continue");
    }
}

/// Returns whether a server should know a leader, but knows none. A server should know a leader if
/// it is a member, or if it is joining and does not know the members yet.
fn lacks_leader(raft: &Status) -> bool {
    let configuration = &raft.configuration;
    raft.leader.is_none()
        && (configuration.is_member(raft.id) || configuration.members().is_empty())
}

/// Logs that the leader is missing, with the likely causes, or else that there is a leader again.
fn log_no_leader(is_leaderless: bool, raft: &Status, peers: &Peers) {
    let server = raft.id;
    let is_connected = |id: ServerId| id == server || peers.is_connected(id);
    if is_leaderless {
        // Finding: no_leader
        log::warn!(
            server = server.0;
            "no leader for {} s: {}",
            NO_LEADER_DELAY.as_secs(),
            explain_no_leader(server, &raft.configuration, is_connected)
        );
    } else {
        log::info!(server = server.0; "there is a leader again");
    }
}

/// Explains why a server with this configuration may know no leader.
fn explain_no_leader(
    server: ServerId,
    voters: &Configuration,
    is_connected: impl Fn(ServerId) -> bool,
) -> String {
    if voters.members().is_empty() {
        let id = server.0;
        return format!(
            "no leader has contacted this server since it joined. If the server is new, add it to \
             the members: `jangada member add {id}`. If `jangada cluster add` is waiting for it, \
             check that the other servers can reach its `advertise` address"
        );
    }
    if voters.reached_by_quorum(is_connected) {
        // The network is not the problem, so name two other causes. A server that was down when it
        // was removed is never notified of its removal. And a server that has lost its disk does
        // not vote, even though it is connected.
        format!(
            "this server is connected to a majority of {voters}. It may have been removed from \
             the cluster while it was down: check with `jangada member list`. Or a majority has \
             lost its disks, and cannot recover without a leader: in that case, `jangada salvage` \
             creates a new cluster from one server that still has the data"
        )
    } else {
        format!(
            "writes are refused, and only `stale` reads are served. A majority of these servers \
             must be running and able to reach each other: {voters}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_a_missing_leader_once_and_no_election() {
        let began = Instant::now();
        let mut notice = Notice::no_leader();
        let mut news = |after, lacking| notice.update(lacking, began + Duration::from_secs(after));
        assert_eq!([news(0, true), news(9, true), news(10, false)], [None; 3]);
        assert_eq!([news(20, true), news(29, true)], [None; 2]);
        assert_eq!([news(30, true), news(99, true)], [Some(true), None]);
        assert_eq!([news(100, false), news(101, false)], [Some(false), None]);
    }

    #[test]
    fn leaderless_server_with_quorum_says_why_nobody_may_lead() {
        let voters = Configuration::new([1, 2, 3].map(ServerId));
        let causes = |connected: u64| {
            let why = explain_no_leader(ServerId(1), &voters, |id| id.0 <= connected);
            ["removed", "lost its disks"].map(|cause| why.contains(cause))
        };
        assert_eq!([1, 2, 3].map(causes), [[false; 2], [true; 2], [true; 2]]);
    }

    /// It waits for this last step forever.
    #[test]
    fn server_that_joined_says_that_it_must_be_added() {
        let advice = explain_no_leader(ServerId(4), &Configuration::default(), |_| true);
        assert!(advice.contains("`jangada member add 4`"), "{advice}");
    }

    #[test]
    fn logs_a_nearly_full_disk_once() {
        let began = Instant::now();
        let mut notice = Notice::disk_full();
        let mut news = |after, full| notice.update(full, began + Duration::from_millis(after));
        assert_eq!(news(0, false), None);
        assert_eq!(news(200, true), Some(true));
        for after in (400..10_000).step_by(400) {
            assert_eq!((news(after, false), news(after + 200, true)), (None, None));
        }
        assert_eq!([news(10_000, false), news(11_800, false)], [None; 2]);
        assert_eq!(news(12_000, false), Some(false));
        assert_eq!((news(12_200, false), news(12_400, true)), (None, Some(true)));
    }
}
