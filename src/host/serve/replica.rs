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
    // Log first, because opening may take minutes, in which the server answers no requests.
    log::info!(server = id.0, data; "{id} is reading its data directory");

    // Opening may modify the directory, to repair the log. So first refuse a directory that belongs
    // to another state machine.
    files.locate(&settings.data).expect_machine(machine)?;
    let directory = files.locate(&settings.data).open(expected)?;
    // Record the state machine's name on the disk, or check the name that is there.
    claim_disk(&*directory.storage(), machine).map_err(DataDirError::from)?;

    let cluster = directory.identity().cluster;
    log::info!(server = id.0, cluster:% = cluster, data, seed; "{id} starts");

    // A torn tail is an incomplete write that a crash has left at the end of the log. Opening the
    // directory has cut it off.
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
/// How long a stopping server waits for its final snapshot if the cluster has other members. The
/// wait is short because the snapshot matters less: the other members have the same log entries.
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
    // `has_files` means that the state machine is the file store. Only a custom state machine has
    // an `own_name`.
    let has_files = machine.own_name().is_none();
    let black_box = start_recording(&*environment.files, settings, cluster, seed);
    let recording = black_box.as_ref().map(BlackBox::metrics);
    let metrics = Metrics::new(registry, directory.metrics(), recording, has_files);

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
        metrics: Some(Rc::new(metrics.clone())),
        black_box,
    };
    let server = Replica::start_with_clock(options, environment.clock.clone());
    let server = server.map_err(|error| ConfigError(error.to_string()))?;

    if !has_files {
        // The cost of a custom state machine's snapshot grows with its state. Under the default
        // snapshot policy, the server may therefore take snapshots less often as the state grows. A
        // policy that the user has configured is followed exactly.
        let default_policy = Settings::new(settings.id, &settings.data, None)?.snapshots;
        server.pace_snapshots(settings.snapshots == default_policy);
    }

    // Give the state machine its directory, and a way to start its own thread.
    let machine_directory = environment.files.native_path(&directory.path().join("machine"));
    server.host_machine(&machine_directory, environment.threads.spawner());

    // Feed the server's events to the log and the metrics.
    logging::log_events(server.events());
    metrics.count_repairs(directory.corrected_bytes().len());
    metrics.count_events(server.events());
    Ok(server)
}

/// Opens the black box, which records the inputs of the Raft core. Returns `None` if the black box
/// is switched off or cannot be opened; the server then runs without it.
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
    let warn = |error| {
        // No finding: the black box has no data that a recovery needs.
        log::warn!(
            "cannot record the black box in {}, so the server runs without it: {error}",
            folder.display()
        );
    };
    opened.map_err(warn).ok()
}

/// Returns the size limit of the black box on a disk that is smaller than 1 GiB: a sixteenth of the
/// disk. Without that limit, the recording would take most of the space for files, even on an idle
/// server. Returns `None` if the disk is larger, or its size is unknown.
fn largest_recording(files: &dyn FileSystem, data: &Path) -> Option<u64> {
    const GIB: u64 = 1 << 30;
    let (_, disk_bytes) = files.locate(data).space()?;
    let is_small_disk = (1..GIB).contains(&disk_bytes);
    is_small_disk.then(|| (disk_bytes / 16).max(blackbox::MIN_BYTES))
}

/// Returns a receiver for the first event after which the server must stop: a storage failure, or a
/// violated invariant.
pub(super) fn watch_failures(
    recorder: &Recorder,
    directory: &DataDir,
) -> oneshot::Receiver<ServerError> {
    let (sender, failed) = oneshot::channel();
    let mut sender = Some(sender);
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
        if let Some(sender) = sender.take() {
            // The receiver is gone if the server is already stopping.
            let _ = sender.send(failure);
        }
    });
    failed
}

/// Completes when the data directory has been deleted or replaced.
pub(super) async fn watch_directory(directory: &DataDir) -> ServerError {
    // This switch reintroduces a known bug on purpose (see `docs/museum.md`).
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

/// Makes a stopping file server take a final snapshot of everything that it has applied, and waits
/// for that snapshot.
///
/// The next start then does not have to replay those log entries, so it survives their corruption.
/// If the server knows of corruption, it asks for a snapshot even if the old one is up to date, so
/// that the next start does not need a corrupted block.
pub(super) async fn cover_log(server: &ReplicaHandle) {
    let Some(observation) = server.observe().await else { return };
    // There is no summary of the state while that state is being restored.
    let Some(summary) = server.summary().await else { return };

    // No new snapshot is needed if the current one covers the state, or if the server is
    // `catching_up`: it is loading a snapshot that is newer than its state.
    let is_covered = summary.index <= observation.raft.snapshot && !server.has_corruption();
    if observation.catching_up || is_covered {
        return;
    }

    let is_alone = observation.raft.configuration.members() == [server.id()];
    let limit = if is_alone { Duration::MAX } else { MEMBER_SNAPSHOT_TIMEOUT };
    // `borrow_snapshot` waits until there is a snapshot that includes the given index. Only that
    // wait matters here, so the borrowed snapshot is dropped at once.
    if let Ok(Err(reason)) = timeout(limit, server.borrow_snapshot(summary.index)).await {
        log::info!("the server stops without a final snapshot: {reason}");
    }
}
