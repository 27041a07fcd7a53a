//! Keeps a file server's [`ClockHistory`] in its data directory, and merges in the histories of its
//! peers.
//!
//! Files and uploads can have an expiry time. The history records the jumps of the wall clock and
//! the server's downtime, so that these do not make anything expire early. For example, if the date
//! jumps forward by a year, a file is kept until it would also have expired without the jump. Its
//! expiry is then *postponed*. This module reports how many files and uploads are kept in that way.
//!
//! The history is not replicated. A server that is new or was down has missed some jumps, so it
//! *adopts* the history of its peers: it fetches their history, and merges it into its own.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jangada_client::internal::api::PostponedExpiry;
use jangada_engine::internal::ClockHistory;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Replica, ReplicaHandle};
use jangada_raft::ServerId;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};

use crate::environment::Environment;
use crate::members::peer_state;

/// The name of the history in the data directory.
pub const FILE: &str = "clocks";
const MAX_FILE_BYTES: u64 = 64 << 10;
/// How often the history is checked for a change that must be saved.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the history is saved even without a jump, to record how long the server has run. After
/// a crash, the time since the last save counts as downtime.
const SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// How often a follower merges the history of its leader into its own.
const ADOPTION_INTERVAL: Duration = Duration::from_secs(5);
/// Replaces `ADOPTION_INTERVAL` after a start, until the peers have been consulted once. The server
/// expires nothing before that.
const FIRST_ADOPTION_INTERVAL: Duration = Duration::from_millis(100);

/// The file with the history. Clones share the history.
#[derive(Clone)]
pub(super) struct ClockFile {
    environment: Environment,
    path: PathBuf,
    history: ClockHistory,
}

/// Exports the number of postponed expiries as a metric.
#[derive(Debug)]
struct PostponedCollector(ClockHistory);

impl ClockFile {
    /// Reads the file, and gives the history to a server whose actors have not run yet.
    pub(super) fn open(
        environment: &Environment,
        data: &Path,
        server: &Replica,
        registry: &mut Registry,
    ) -> Self {
        let path = data.join(FILE);
        let history = read(environment, &path).unwrap_or_else(|why| {
            // No finding: the server adopts the history of its peers, or goes by the times in its
            // log.
            log::warn!("ignoring the history of the clock in {}: {why}", path.display());
            ClockHistory::default()
        });

        // Expire nothing until `keep_adopting` has consulted the peers.
        history.set_awaits_peers(true);
        server.keep_clock_history(history.clone());
        registry.register_collector(Box::new(PostponedCollector(history.clone())));
        Self { environment: environment.clone(), path, history }
    }

    /// Encodes the history, for the response to a peer that has asked for it.
    pub(super) fn encode(&self) -> String {
        self.history.encode()
    }

    /// Periodically merges the leader's history into this server's. Runs until it is dropped.
    ///
    /// A server that becomes leader before it has adopted another leader's history asks all members
    /// instead. Every file was written while a majority was running, so some members have seen the
    /// wall clock as it was at that time.
    pub(super) async fn keep_adopting(&self, server: ReplicaHandle) {
        loop {
            let view = server.cluster_view();
            match view.leader {
                // Another server leads.
                Some(leader) if leader != server.id() => {
                    let has_responded = self.adopt(&server, leader).await;
                    if has_responded {
                        self.history.set_awaits_peers(false);
                    }
                }
                // This server leads, and has not consulted any peer since its start.
                Some(leader) if self.history.awaits_peers() && !view.members.is_empty() => {
                    for peer in view.members.into_iter().filter(|member| *member != leader) {
                        self.adopt(&server, peer).await;
                    }
                    self.history.set_awaits_peers(false);
                }
                _ => {}
            }

            let is_first = self.history.awaits_peers();
            sleep(if is_first { FIRST_ADOPTION_INTERVAL } else { ADOPTION_INTERVAL }).await;
        }
    }

    /// Merges the history of a peer into this server's, and returns whether the peer responded.
    async fn adopt(&self, server: &ReplicaHandle, peer: ServerId) -> bool {
        let Some(state) = peer_state::ask(server, peer).await else { return false };
        if let Some(history) = ClockHistory::decode(&state.clocks) {
            self.history.adopt(&history);
        }
        true
    }

    /// Saves the history after each jump of the clock, and from time to time. Runs until it is
    /// dropped.
    pub(super) async fn keep_saving(&self) {
        // The revision of the history changes when there is something new to save.
        let mut saved_revision = 0;
        let mut saved_at = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let revision = self.history.revision();
            let is_due = revision != saved_revision || saved_at.elapsed() >= SAVE_INTERVAL;
            if is_due && self.save().await {
                saved_revision = revision;
                saved_at = Instant::now();
            }
        }
    }

    /// Writes the history to its file, and returns whether that succeeded. The error is not logged,
    /// because the server reports a full or failing disk elsewhere.
    pub(super) async fn save(&self) -> bool {
        let file = self.environment.files.locate(&self.path);
        let text = self.history.encode();
        let (sender, written) = tokio::sync::oneshot::channel();
        let write = move || _ = sender.send(file.replace(&text));
        self.environment.threads.run_blocking(Box::new(write)).await;
        matches!(written.await, Ok(Ok(())))
    }

    /// Returns the expiries that this server has postponed, for its report to `jangada doctor`.
    pub(super) fn postponed(&self) -> PostponedExpiry {
        let postponed = self.history.postponed();
        PostponedExpiry {
            count: postponed.count,
            jump_seconds: postponed.jump_seconds,
            wait_seconds: postponed.wait_seconds,
        }
    }
}

/// Reads the history from its file. Returns an empty history if the file does not exist.
fn read(environment: &Environment, path: &Path) -> Result<ClockHistory, String> {
    if environment.files.status(path).is_none() {
        return Ok(ClockHistory::default());
    }
    let text = environment.files.read_text(path, MAX_FILE_BYTES)?;
    ClockHistory::decode(&text).ok_or_else(|| "it is corrupted, or of a later version".to_owned())
}

impl Collector for PostponedCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Files and uploads that have expired by the clock, but are kept because it has \
                    jumped or the server was off. Only the leader counts them";
        let mut gauge =
            encoder.encode_descriptor("expiry_postponed", help, None, MetricType::Gauge)?;
        gauge.encode_gauge(&self.0.postponed().count.cast_signed())
    }
}
