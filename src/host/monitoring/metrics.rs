//! Collects the metrics of Raft, the disk and the connections, which `/metrics` serves. Some are
//! counted as events happen, and the others are read from the latest health sample.
//! The Prometheus rules in `alerts.yml` show which metrics an operator should watch.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use jangada_archive::internal::Progress;
use jangada_engine::{EventKind, MetricsSink, Recorder};
use jangada_files::Capacity;
use jangada_invariants::blackbox::RecordingMetrics;
use jangada_net::internal::NEWEST_LEVEL;
use jangada_net::internal::prelude::*;
use jangada_net::{PeerStats, Peers};
use jangada_raft::{Refusal, RoleKind, ServerId};
use jangada_storage::DiskMetrics;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

use super::health::{HealthMonitor, HealthSample};
use crate::environment::Environment;

/// The metrics that a server updates while it works. Clones share their values. The help texts in
/// `new` describe each field.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    apply: Histogram,
    applied: Counter,
    files: Gauge,
    bytes: Gauge,
    max_files: Gauge,
    max_bytes: Gauge,
    refusals: Family<Reason, Counter>,
    elections: Counter,
    terms_led: Counter,
    snapshots: Counter,
    installed: Counter,
    repaired: Counter,
}

/// The Prometheus label that says why a request was refused.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

/// The Prometheus label with the ID of a peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Peer {
    peer: u64,
}

/// The Prometheus label with the version of the binary.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Version {
    version: &'static str,
}

impl Metrics {
    /// Creates the metrics and adds them to `registry`, together with the metrics of the disk and,
    /// if the black box is on, of its `recording`. `has_files` says whether the state machine is
    /// the file store.
    pub(crate) fn new(
        registry: &mut Registry,
        disk: DiskMetrics,
        recording: Option<RecordingMetrics>,
        has_files: bool,
    ) -> Self {
        let help = "Time to write a batch to the disk, including fsync";
        registry.register("disk_sync_seconds", help, disk.sync_seconds);
        registry.register("disk_written_bytes", "Bytes written to the disk", disk.written_bytes);
        if let Some(RecordingMetrics { lost_records, bytes }) = recording {
            registry.register("blackbox_bytes", "Size of the black box's files in bytes", bytes);
            let help = "Black box records that were dropped because the disk was too slow";
            registry.register("blackbox_lost_records", help, lost_records);
        }

        // The buckets range from 10 µs to 1.3 s.
        let apply = Histogram::new(exponential_buckets(1e-5, 2.0, 18));
        let help = "Time to apply a batch of log entries to the state machine";
        registry.register("apply_seconds", help, apply.clone());
        let applied =
            register(registry, "applied_entries", "Log entries applied to the state machine");

        // With a custom state machine, the gauges of the file store exist but are not registered,
        // so they are not exported.
        let mut store_gauge = |name: &str, help: &str| {
            if has_files { register(registry, name, help) } else { Gauge::default() }
        };
        Self {
            apply,
            applied,
            files: store_gauge("store_files", "Files in the file store"),
            bytes: store_gauge("store_bytes", "Bytes of all files, and of uploads in progress"),
            max_files: store_gauge(
                "store_max_files",
                "The maximum number of files in the file store",
            ),
            max_bytes: store_gauge(
                "store_max_bytes",
                "The maximum size of the file store in bytes",
            ),
            refusals: register(
                registry,
                "refusals",
                "Client requests that Raft refused, by reason",
            ),
            elections: register(registry, "elections", "Elections that the server started"),
            terms_led: register(registry, "terms_led", "Elections that the server won"),
            snapshots: register(registry, "snapshots", "Snapshots that the server took"),
            installed: register(
                registry,
                "snapshots_installed",
                "Snapshots received from a leader",
            ),
            repaired: register(
                registry,
                "chunks_repaired",
                "Missing or corrupted chunks that were repaired",
            ),
        }
    }

    /// Counts repairs that happened during startup. `count_events` does not see them, because the
    /// actors, which emit the events, were not running yet.
    pub(crate) fn count_repairs(&self, count: usize) {
        self.repaired.inc_by(count as u64);
    }

    /// Counts all further events of a server.
    pub(crate) fn count_events(&self, recorder: &Recorder) {
        let counts = self.clone();
        recorder.watch(move |event| {
            let counter = match &event.kind {
                EventKind::Became { role: RoleKind::Candidate, .. } => &counts.elections,
                EventKind::Became { role: RoleKind::Leader, .. } => &counts.terms_led,
                EventKind::Snapshotted { .. } => &counts.snapshots,
                EventKind::Installed { .. } => &counts.installed,
                EventKind::Repaired { .. } | EventKind::Replaced { .. } => &counts.repaired,
                _ => return,
            };
            counter.inc();
        });
    }
}

/// Creates a metric, adds it to `registry`, and returns a handle for updating it.
fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

impl MetricsSink for Metrics {
    fn record_applied(&self, entries: usize, took: Duration) {
        self.apply.observe(took.as_secs_f64());
        self.applied.inc_by(entries as u64);
    }

    fn record_size(&self, files: u64, bytes: u64) {
        self.files.set(files as i64);
        self.bytes.set(bytes as i64);
    }

    fn record_capacity(&self, capacity: Capacity) {
        self.max_files.set(capacity.files as i64);
        self.max_bytes.set(capacity.store_bytes as i64);
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn record_refusal(&self, refusal: Refusal) {
        let reason = match refusal {
            Refusal::NotLeader(_) => "not_leader",
            Refusal::ElectionRunning => "election_running",
            Refusal::NoQuorum { .. } => "no_quorum",
            Refusal::Busy => "busy",
            Refusal::HandingOver(_) => "handing_over",
            Refusal::DiskFull => "disk_full",
            Refusal::TooLarge => "too_large",
            _ => unreachable!("invariant: the lint finds a variant that is not listed"),
        };
        self.refusals.get_or_create(&Reason { reason }).inc();
    }
}

/// Encodes the metrics as text, without the final `# EOF`.
pub(crate) fn encode(registry: &Registry) -> String {
    let mut out = String::new();
    // Writing to memory does not fail.
    let _ = text::encode_registry(&mut out, registry);
    out
}

/// Collects metrics from the latest health sample, the connections and the certificate.
pub(crate) struct StateCollector {
    pub(crate) health: HealthMonitor,
    pub(crate) peers: Peers,
    /// Returns the earliest expiry of the server's certificates, in seconds of Unix time.
    pub(crate) valid_until: Box<dyn Fn() -> Option<i64> + Send + Sync>,
}

jangada_engine::impl_debug!(StateCollector);

impl Collector for StateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let version = Version { version: env!("CARGO_PKG_VERSION") };
        let help = "The version of the running binary";
        let mut info = encoder.encode_descriptor("build", help, None, MetricType::Info)?;
        info.encode_info(&version)?;

        let help = "The feature level of the cluster";
        encode_gauge(&mut encoder, "feature_level", help, self.peers.levels().current())?;
        let help = "The highest feature level that the server supports";
        encode_gauge(&mut encoder, "feature_level_supported", help, NEWEST_LEVEL)?;

        let mut peer_ids = BTreeSet::from_iter(self.peers.known());
        if let Some(sample) = self.health.latest() {
            // Report every other member as a peer. A restart forgets the learned addresses, so
            // `known()` may lack a member that has been down since then.
            let raft = &sample.seen.raft;
            peer_ids.extend(raft.configuration.members().into_iter().filter(|id| *id != raft.id));
            encode_sample(&mut encoder, &sample)?;
            encode_lag(&mut encoder, &sample)?;
        }

        if let Some(until) = (self.valid_until)() {
            let help =
                "The earliest expiry of any certificate in the server's chains, in Unix time";
            encode_gauge(&mut encoder, "certificate_valid_until_seconds", help, until)?;
        }

        encode_peers(&mut encoder, &self.peers, peer_ids)
    }
}

/// Collects the metrics of the archive. The environment supplies the current time.
pub(crate) struct ArchiveCollector(pub(crate) Progress, pub(crate) Environment);

jangada_engine::impl_debug!(ArchiveCollector);

impl Collector for ArchiveCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self(progress, environment) = self;
        let mut gauge = |name, help, value: u64| encode_gauge(&mut encoder, name, help, value);
        gauge("archive_enabled", "1 if an archive is configured on this server", 1)?;

        let Some(status) = progress.status() else { return Ok(()) };
        gauge(
            "archive_lag_seconds",
            "Time since the archive was last known to contain all changes, which an idle leader \
             checks once in each interval. Only the leader reports it",
            status.lag_seconds,
        )?;
        gauge(
            "archive_interval_seconds",
            "The configured interval between restore points",
            status.interval_seconds,
        )?;
        let is_failing = status.error.is_some() || status.warning.is_some();
        gauge(
            "archive_failing",
            "1 if the archive has an error or a warning, such as a failed restore point, a failed \
             deletion or a missing pack",
            is_failing.into(),
        )?;

        let Some(last) = status.last_point else { return Ok(()) };
        let age = environment.now().as_secs().saturating_sub(last.time_ms as u64 / 1000);
        gauge(
            "archive_last_point_age_seconds",
            "The age of the latest restore point. It also grows while there are no changes to \
             archive",
            age,
        )
    }
}

fn encode_gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: impl TryInto<i64>,
) -> fmt::Result {
    let value = value.try_into().unwrap_or(i64::MAX);
    encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
}

fn encode_sample(encoder: &mut DescriptorEncoder<'_>, sample: &HealthSample) -> fmt::Result {
    let raft = &sample.seen.raft;
    let is_leader = u64::from(raft.role == RoleKind::Leader);
    let gauges = [
        ("raft_term", "The current Raft term", raft.term.0),
        ("raft_is_leader", "1 if the server is the leader, otherwise 0", is_leader),
        (
            "raft_leader",
            "The ID of the leader, or 0 if the server knows of none",
            raft.leader.map_or(0, |it| it.0),
        ),
        (
            "raft_commit_index",
            "The index of the last entry known to be committed",
            raft.commit_index.0,
        ),
        (
            "raft_applied_index",
            "The index of the last entry applied to the state machine",
            sample.seen.applied.0,
        ),
        ("raft_last_log_index", "The index of the last entry in the log", raft.last_log.index.0),
        (
            "raft_durable_index",
            "The index of the last entry that is durable on this server's disk",
            raft.durable_index.0,
        ),
        (
            "raft_snapshot_index",
            "The index of the last entry that the snapshot covers",
            raft.snapshot.0,
        ),
        ("raft_voters", "The number of voting members", raft.configuration.voters().len() as u64),
        (
            "raft_recovering",
            "1 if the server started with an empty data directory and does not count towards a \
             majority yet",
            raft.recovering.into(),
        ),
        ("disk_full", "1 if writes are waiting for free disk space", sample.full.into()),
        ("log_bytes", "Size of the Raft log's files in bytes", sample.sizes.log_bytes),
        ("snapshot_bytes", "Size of the snapshot chunks in bytes", sample.sizes.chunk_bytes),
    ];

    for (name, help, value) in gauges {
        encode_gauge(encoder, name, help, value)?;
    }

    if let Some(free) = sample.disk.free_bytes {
        encode_gauge(
            encoder,
            "disk_free_bytes",
            "Free bytes on the disk of the data directory",
            free,
        )?;
    }
    Ok(())
}

/// Encodes how far the peers lag behind, if this server leads.
fn encode_lag(encoder: &mut DescriptorEncoder<'_>, sample: &HealthSample) -> fmt::Result {
    let raft = &sample.seen.raft;
    if raft.peers.is_empty() {
        return Ok(());
    }
    let help = "Log entries that are not yet on the peer's disk. Only the leader reports it";
    let mut lag = encoder.encode_descriptor("peer_lag_entries", help, None, MetricType::Gauge)?;
    for peer in &raft.peers {
        let entries = (raft.last_log.index - peer.match_index) as i64;
        lag.encode_family(&Peer { peer: peer.id.0 })?.encode_gauge(&entries)?;
    }
    Ok(())
}

/// A metric of a peer: its name, its help text, and a function that reads its value.
type Measure<T> = (&'static str, &'static str, fn(&PeerStats) -> T);

/// Encodes the state and the traffic of the connection to each of the servers `ids`.
fn encode_peers(
    encoder: &mut DescriptorEncoder<'_>,
    peers: &Peers,
    ids: BTreeSet<ServerId>,
) -> fmt::Result {
    let peer_stats: Vec<_> =
        ids.into_iter().map(|id| (id, peers.stats(id).unwrap_or_default())).collect();

    let gauges: [Measure<Option<f64>>; 3] = [
        ("peer_connected", "1 if the server is connected to the peer, otherwise 0", |stats| {
            Some(f64::from(u8::from(stats.connected.is_some())))
        }),
        ("peer_round_trip_seconds", "The latest round-trip time to the peer", |stats| {
            stats.round_trip.map(|it| it.as_secs_f64())
        }),
        ("peer_queue_bytes", "Bytes queued for sending to the peer", |stats| {
            Some(stats.queued_bytes as f64)
        }),
    ];
    for (name, help, read_value) in gauges {
        let mut gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (id, stats) in &peer_stats {
            if let Some(value) = read_value(stats) {
                gauge.encode_family(&Peer { peer: id.0 })?.encode_gauge(&value)?;
            }
        }
    }

    let counters: [Measure<u64>; 4] = [
        ("peer_received_bytes", "Bytes received from the peer", |stats| stats.bytes_in),
        ("peer_sent_bytes", "Bytes sent to the peer", |stats| stats.bytes_out),
        ("peer_lost_messages", "Messages to the peer that this server dropped", |it| it.dropped),
        ("peer_connections", "Connections established with the peer", |stats| stats.connections),
    ];
    for (name, help, read_value) in counters {
        let mut counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (id, stats) in &peer_stats {
            let labels = Peer { peer: id.0 };
            counter
                .encode_family(&labels)?
                .encode_counter::<NoLabelSet, _, u64>(&read_value(stats), None)?;
        }
    }

    Ok(())
}
