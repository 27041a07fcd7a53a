//! Opens the data directory and starts the Raft replica from it, with its metrics, its log and its
//! black box. It also turns the events after which a replica cannot continue into a
//! [`ServerError`].

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::claim_disk;
use jangada_engine::internal::prelude::*;
use jangada_engine::{EventKind, Recorder, Replica, ReplicaHandle, ReplicaOptions};
use jangada_invariants::blackbox::{self, BlackBox};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Limits, MachineName, Options};
use jangada_storage::internal::prelude::*;
use jangada_storage::{DataDir, DataDirError, ExpectedIdentity};
use prometheus_client::registry::Registry;
use tokio::sync::oneshot;
use tokio::time::timeout;
use uuid::Uuid;

use crate::config::{ConfigError, Settings};
use crate::environment::{Environment, FileSystem};
use crate::error::ServerError;
use crate::hosted::Hosted;
use crate::monitoring::logging;
use crate::monitoring::metrics::Metrics;

/// Opens the data directory for this state machine, and logs any repairs that this needed.
pub(super) fn open_directory(
    files: &dyn FileSystem,
    settings: &Settings,
    machine: MachineName,
    seed: u64,
) -> Result<DataDir, ServerError> {
    let expected = ExpectedIdentity { cluster: settings.cluster, server: Some(settings.id) };
    let id = settings.id;
    let data = settings.data.display().to_string();
    // This may take minutes, in which the server answers nobody.
    log::info!(server = id.0, data; "{id} is reading its data directory");
    // Opening may repair the log, so a directory that names another machine is refused before that.
    files.locate(&settings.data).expect_machine(machine)?;
    let directory = files.locate(&settings.data).open(expected)?;
    claim_disk(&*directory.storage(), machine).map_err(DataDirError::from)?;
    let cluster = directory.identity().cluster;
    log::info!(server = id.0, cluster:% = cluster, data, seed; "{id} starts");
    if let Some(tail) = directory.torn() {
        // No finding: a crash leaves such a tail, which was never acknowledged.
        log::warn!(server = id.0; "{id} truncated {tail}");
    }
    for (file, at) in directory.corrected_bytes() {
        // Finding: disk_loses_data
        log::warn!(server = id.0; "{id} corrected the corrupted byte {at} of {file}: check its disk");
    }
    warn_if_shared(files, &settings.data);
    Ok(directory)
}

/// How often the server checks that its data directory still exists.
const PRESENCE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stopping server with peers waits for its final snapshot. This is short, because its
/// peers have its entries, too.
const MEMBER_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);

/// Warns if users other than its owner have access to a data directory. That is not an error,
/// because platforms such as Kubernetes set the mode of a volume at each mount.
pub(crate) fn warn_if_shared(files: &dyn FileSystem, data: &Path) {
    let mode = files.status(data).map_or(0, |it| it.mode);
    if mode & 0o077 != 0 {
        // No finding: a platform may set these permissions on purpose.
        log::warn!(
            "users other than its owner have access to {data} (mode {mode:03o}). Unless a \
             platform such as Kubernetes manages this mode, run `chmod 700 {data}`",
            data = data.display()
        );
    }
}

/// Starts the actors, without connections yet.
pub(super) fn start_server(
    environment: &Environment,
    settings: &Settings,
    directory: &DataDir,
    machine: Hosted,
    seed: u64,
    registry: &mut Registry,
) -> Result<Replica, ServerError> {
    let cluster = directory.identity().cluster;
    let has_files = machine.own_name().is_none();
    let black_box = start_recording(&*environment.files, settings, cluster, seed);
    let recording = black_box.as_ref().map(BlackBox::metrics);
    let counts = Metrics::new(registry, directory.metrics(), recording, has_files);

    let options = ReplicaOptions {
        id: settings.id,
        cluster,
        seed,
        raft: Options {
            timing: settings.timing,
            leases: settings.leases,
            limits: Limits { kept_entries: settings.kept_entries, ..Limits::default() },
            ..Options::default()
        },
        snapshots: settings.snapshots,
        scrub_period: settings.scrub_period,
        storage: directory.storage(),
        machine: machine.into_factory(),
        metrics: Some(Rc::new(counts.clone())),
        black_box,
    };
    let server = Replica::start_with_clock(options, environment.clock.clone());
    let server = server.map_err(|error| ConfigError(error.to_string()))?;

    if !has_files {
        // Snapshots are paced only under the default policy. A configured policy is followed
        // exactly.
        let usual = Settings::new(settings.id, &settings.data, None)?.snapshots;
        server.pace_snapshots(settings.snapshots == usual);
    }
    let machine = environment.files.native_path(&directory.path().join("machine"));
    server.host_machine(&machine, environment.threads.spawner());

    // Feed the server's events to the log and the metrics.
    logging::log_events(server.events());
    counts.count_repairs(directory.corrected_bytes().len());
    counts.count_events(server.events());
    Ok(server)
}

/// Begins to record the inputs of the Raft core. If that fails, the server runs all the same.
fn start_recording(
    files: &dyn FileSystem,
    settings: &Settings,
    cluster: Uuid,
    seed: u64,
) -> Option<BlackBox> {
    let folder = settings.data.join(blackbox::FOLDER);
    let configured_limit = settings.black_box?;
    let limit = configured_limit.min(largest_recording(files, &settings.data).unwrap_or(u64::MAX));
    let opened = files.open_black_box(&folder, cluster, seed, limit);
    let failed = |error| {
        // No finding: the black box has no data that a recovery needs.
        log::warn!(
            "cannot record the black box in {}, so the server runs without it: {error}",
            folder.display()
        );
    };
    opened.map_err(failed).ok()
}

/// Limits the black box to a sixteenth of a disk that is smaller than 1 GiB; `None` for any other
/// disk. The recording would otherwise take most of the space for files, even on an idle server.
fn largest_recording(files: &dyn FileSystem, data: &Path) -> Option<u64> {
    let (_, size) = files.locate(data).space()?;
    (1..1 << 30).contains(&size).then(|| (size / 16).max(blackbox::MIN_BYTES))
}

/// Watches the events of a server for those after which it must stop.
pub(super) fn watch_failures(
    recorder: &Recorder,
    directory: &DataDir,
) -> oneshot::Receiver<ServerError> {
    let (fail, failed) = oneshot::channel();
    let mut fail = Some(fail);
    let data = directory.path().to_owned();
    let identity = directory.identity();
    recorder.watch(move |event| {
        let failure = match &event.kind {
            EventKind::Failed { error, .. } => {
                let data = data.clone();
                let error = Box::new(error.clone());
                ServerError::Storage { data, identity, error }
            }
            EventKind::Violated(violation) => ServerError::Assertion(violation.text.clone()),
            _ => return,
        };
        if let Some(fail) = fail.take() {
            // Fails if the server is stopping already.
            let _ = fail.send(failure);
        }
    });
    failed
}

/// Completes when the data directory has been deleted or replaced.
pub(super) async fn watch_directory(directory: &DataDir) -> ServerError {
    if is_on(Bug::RunsWithoutDirectory) {
        return std::future::pending().await;
    }
    loop {
        if let Err(error) = directory.check_presence() {
            return error.into();
        }
        tokio::time::sleep(PRESENCE_INTERVAL).await;
    }
}

/// Waits for a snapshot that covers everything that a stopping file server has applied. Its next
/// start then survives the corruption of any of those log entries, and does not need a block that
/// is known to be corrupted.
pub(super) async fn cover_log(server: &ReplicaHandle) {
    let Some(seen) = server.observe().await else { return };
    let Some(summary) = server.summary().await else { return };
    let is_covered = summary.index <= seen.raft.snapshot && !server.has_corruption();
    if seen.catching_up || is_covered {
        return;
    }

    let is_alone = seen.raft.configuration.members() == [server.id()];
    let limit = if is_alone { Duration::MAX } else { MEMBER_SNAPSHOT_TIMEOUT };
    if let Ok(Err(reason)) = timeout(limit, server.borrow_snapshot(summary.index)).await {
        log::info!("the server stops without a final snapshot: {reason}");
    }
}
