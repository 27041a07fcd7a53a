//! [`Operator`] executes the administrative requests of a node: it takes snapshots, exports and
//! imports backups, and raises the state machine's version. Both the admin port and the methods of
//! `Node` call it.
//!
//! Each request runs as a task on the server's thread, and returns its result through a channel. A
//! request that fails with `Missed::Refused` had no effect. One that fails with
//! `Missed::Unfinished` may still complete.
//!
//! After a start, a node does not *serve* clients until its *replay check* has verified that
//! replaying the log gives the results that clients saw. Snapshots, exports and imports wait for
//! that check.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada_client::internal::api::{MachineVersions, Restored};
use jangada_client::internal::prelude::*;
use jangada_client::internal::{FrameReader, FrameWriter};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_host::internal::{Environment, MachineAdmin, Missed};
use jangada_machine::internal::{Export, ImportError, abandon_stalled_imports, wire};
use jangada_raft::Index;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::replay_check::Proof;
use crate::{Versions, versions};

/// How long an operation waits for a node that does not serve, has no leader, or has a full disk.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a snapshot request waits for this node to apply the entries that other nodes have
/// already applied.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Carries the encoded frames of a backup, or the error that ends the export.
type Pieces = mpsc::Sender<Result<Bytes, String>>;

/// Executes an operator's requests for one node.
pub(crate) struct Operator {
    /// The name of the state machine.
    machine: &'static str,
    environment: Environment,
    /// The state of the node's replay check, which also counts failed snapshots.
    proof: Arc<Proof>,
    /// Held during an export, so that only one runs at a time. Further exports wait.
    exporting: Arc<Mutex<()>>,
    /// Held during an import, so that only one runs at a time. Further imports wait.
    importing: Arc<Mutex<()>>,
}

/// Spawns `work` as a task on the server's thread, and returns a receiver for its result. The
/// channel closes without a value if the server ends first, or if `work` returns `None`.
pub(crate) fn beside<T: Send + 'static, F: Future<Output = Option<T>> + 'static>(
    server: &ReplicaHandle,
    work: impl FnOnce(ReplicaHandle) -> F + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    let handle = server.clone();
    server.run_beside(move || {
        spawn_local(async move {
            if let Some(value) = work(handle).await {
                let _ = sender.send(value);
            }
        });
    });
    receiver
}

impl Operator {
    pub(crate) fn new(
        machine: &'static str,
        environment: Environment,
        proof: Arc<Proof>,
    ) -> Arc<Self> {
        Arc::new(Self {
            machine,
            environment,
            proof,
            exporting: Arc::default(),
            importing: Arc::default(),
        })
    }

    /// Starts a task that, while this node is the leader, aborts imports whose sender has
    /// disappeared.
    pub(crate) fn start_import_cleanup(&self, server: &ReplicaHandle) {
        let machine = self.machine;
        let handle = server.clone();
        server.run_beside(move || {
            let client = handle.client_for(machine);
            let id = handle.id();
            let is_leader = move || handle.cluster_view().leader == Some(id);
            spawn_local(abandon_stalled_imports(client, id, is_leader));
        });
    }

    /// Waits for a durable snapshot that covers everything the server has applied, and returns the
    /// index of its last entry.
    pub(crate) fn snapshot(
        &self,
        server: &ReplicaHandle,
    ) -> oneshot::Receiver<Result<u64, Missed>> {
        let machine = self.machine;
        let proof = self.proof.clone();
        beside(server, async move |server| {
            let deadline = Instant::now() + TIMEOUT;
            // Catch up first, because the leader may have replied to the caller's last command
            // before this node has applied it. If catching up fails, the snapshot covers what this
            // node has applied so far.
            let _ =
                timeout(CATCH_UP_TIMEOUT, catch_up(&server, machine, Consistency::Linearizable))
                    .await;
            let applied = server.observe().await?.applied;

            let mut initial_failures = None;
            loop {
                let snapshot_index = server.observe().await?.raft.snapshot;
                if snapshot_index >= applied {
                    return Some(Ok(snapshot_index.0));
                }

                // Give up if a snapshot has failed since the first pass of this loop.
                let (failures, reason) = proof.failed_snapshots();
                let earlier_failures = *initial_failures.get_or_insert(failures);
                if failures > earlier_failures {
                    return Some(Err(Missed::Refused(reason)));
                }

                // After the deadline, give up if the snapshot is blocked, because the node does not
                // serve yet (`closed_because`) or its disk is full. Keep waiting for a snapshot
                // that is merely slow.
                let disk_error = || server.is_disk_full().then(|| "the disk is full".to_owned());
                if Instant::now() >= deadline
                    && let Some(why) = server.closed_because().or_else(disk_error)
                {
                    return Some(Err(Missed::Unfinished(format!(
                        "there is no snapshot yet: {why}"
                    ))));
                }

                // Ask each time, because the server ignores the request while it takes an earlier
                // snapshot.
                server.take_snapshot();
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}

impl MachineAdmin for Operator {
    fn versions(&self, server: &ReplicaHandle) -> oneshot::Receiver<MachineVersions> {
        let machine = self.machine;
        beside(server, async move |server| {
            let versions = Versions::of(&server).await?;
            let members = versions.members.iter().map(|(id, version)| (id.0, *version));
            let mut response = MachineVersions::new(machine, versions.in_force, members);
            response.outdated_edition = versions.outdated_edition();
            Some(response)
        })
    }

    fn raise(&self, server: &ReplicaHandle, version: u32) -> oneshot::Receiver<Result<(), Missed>> {
        let machine = self.machine;
        beside(server, async move |server| versions::raise(&server, machine, version).await)
    }

    fn export(
        &self,
        server: &ReplicaHandle,
        consistency: Consistency,
    ) -> mpsc::Receiver<Result<Bytes, String>> {
        let (pieces, backup) = mpsc::channel(1);
        let machine = self.machine;
        let exporting = self.exporting.clone();
        beside(server, async move |server| {
            // Wait for earlier exports, but give up if the receiver is dropped meanwhile.
            let _guard = tokio::select! {
                biased;
                () = pieces.closed() => return None,
                guard = exporting.lock() => guard,
            };

            // Export from this server's own state machine. Call `end` even after a failure, so that
            // the state machine releases the state that it has kept for the export.
            let export = Export::at(server.proposer(server.id()));
            let sent = async {
                let index = catch_up(&server, machine, consistency).await?;
                let description = export.begin(index).await?;
                send_backup(&export, description, &pieces).await
            }
            .await;
            export.end().await;

            // After a failure, the last item in the channel is the error.
            let error = sent.err()?;
            pieces.send(Err(format!("{} cannot export: {error}", server.id()))).await.ok()
        });
        backup
    }

    fn import(
        &self,
        server: &ReplicaHandle,
        backup: mpsc::Receiver<Bytes>,
        replace: bool,
    ) -> oneshot::Receiver<Result<Restored, Missed>> {
        let machine = self.machine;
        let importing = self.importing.clone();
        let environment = self.environment.clone();
        beside(server, async move |server| {
            let _guard = importing.lock().await;
            let imported = import(&server, machine, backup, replace, environment.now()).await;
            Some(imported.map_err(|error| match error {
                ImportError::Refused(why) => {
                    Missed::Refused(format!("{why}. The state was not changed"))
                }
                ImportError::Unknown(why) => {
                    Missed::Unfinished(format!("the import may have taken effect ({why})"))
                }
            }))
        })
    }
}

/// Waits until the server serves requests, and has applied every entry that a read with this
/// consistency must see. Returns the index of the last such entry.
async fn catch_up(
    server: &ReplicaHandle,
    machine: &str,
    consistency: Consistency,
) -> Result<Index, String> {
    let local = server.proposer(server.id());
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // The server answers an empty query once it has caught up. `closed_because` is `Some` while
        // the replay check still keeps the node from serving.
        let why = match timeout_at(deadline, local.query(wire::query(machine, None), consistency))
            .await
        {
            Ok(Ok(read)) if server.closed_because().is_none() => return Ok(read.index),
            Ok(Err(error)) => error.to_string(),
            _ => "it has not caught up with a leader".to_owned(),
        };
        if Instant::now() >= deadline {
            return Err(server.closed_because().unwrap_or(why));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends the frames of a backup: the description, the exported chunks, and an empty frame that
/// marks the end. Stops early if the receiver is dropped.
async fn send_backup(export: &Export, description: Bytes, pieces: &Pieces) -> Result<(), String> {
    let mut writer = FrameWriter::default();
    let mut payload = Some(description);
    loop {
        // `None` means that the export has no more chunks, and becomes the empty frame.
        let frame = writer.frame(payload.as_deref().unwrap_or_default());
        let is_delivered = pieces.send(Ok(frame)).await.is_ok();
        if !is_delivered || payload.is_none() {
            return Ok(());
        }
        payload = export.next().await?;
    }
}

/// Decodes the backup that arrives through `backup`, and replicates it through the log. With
/// `replace`, it may overwrite an existing state. `now` is the time since the Unix epoch.
async fn import(
    server: &ReplicaHandle,
    machine: &str,
    mut backup: mpsc::Receiver<Bytes>,
    replace: bool,
    now: Duration,
) -> Result<Restored, ImportError> {
    // Reassemble the frames of the backup. The first one is its description.
    let mut reader = FrameReader::default();
    let mut next_frame = async || {
        let unusable = |why| format!("the backup cannot be used: {why}");
        loop {
            if let Some(frame) = reader.next_frame().map_err(unusable)? {
                return Ok(Some(frame));
            }
            match backup.recv().await {
                Some(piece) => reader.feed(&piece),
                None => return reader.finish().map(|_| None).map_err(unusable),
            }
        }
    };
    let description = next_frame().await.map_err(ImportError::Refused)?.unwrap_or_default();

    // Catch up first, because a node that lags may not know all members.
    let caught_up = catch_up(server, machine, Consistency::Linearizable).await;
    caught_up
        .map_err(|why| ImportError::Refused(format!("{} cannot import now: {why}", server.id())))?;

    let members = async || {
        server.observe().await.map(|it| it.raft.configuration.members()).unwrap_or_default()
    };
    let client = server.client_for(machine);
    let imported = jangada_machine::internal::import(
        (&client, machine),
        members,
        (description, replace),
        now,
        next_frame,
    )
    .await?;
    Ok(Restored::new(imported.index, imported.version))
}
