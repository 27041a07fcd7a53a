//! These methods of a [`Node`] take a snapshot, export the state machine's state to a backup file,
//! and import such a file into the cluster.

use std::fmt::Display;
use std::iter;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use jangada_client::internal::prelude::*;
use jangada_client::{Error, MachineSource};
use jangada_engine::Consistency;
use jangada_engine::internal::prelude::*;
use jangada_engine::internal::spawn_thread;
use jangada_host::internal::MachineAdmin;
use jangada_machine::AnyMachine;
use tokio::sync::{mpsc, oneshot};

use crate::{MachineBackup, Node, NodeError, Restored};

impl<M: AnyMachine> Node<M> {
    /// Takes a snapshot that covers all entries that this node has applied, so that the log can be
    /// compacted. Returns the index of the snapshot's last entry once the snapshot is durable.
    ///
    /// Nodes take snapshots automatically. Call this to take one at a specific time, such as before
    /// a restart.
    ///
    /// # Errors
    /// If the state cannot be exported, or would not be restored exactly. Fails after 10 s if the
    /// node is still not serving requests, or its disk is still full.
    pub async fn snapshot(&self) -> Result<u64, NodeError> {
        Ok(self.unless_ended(self.operator.snapshot(self.server()).await.ok()).await??)
    }

    /// Writes a backup to a file. An existing file at this path is replaced only once the backup is
    /// complete and durable.
    ///
    /// The backup contains the state as of one log index, with every command that was acknowledged
    /// before this call. It also contains the state machine's active version, time and alarm, but
    /// no sessions. Any node can export while the cluster is in use, and needs no more memory for
    /// it than for a snapshot. `jangada backup` takes the same backup from the command line.
    ///
    /// ```no_run
    /// # use jangada_node::{Machine, Node, NodeError};
    /// # async fn copy<M: Machine>(old: Node<M>, new: Node<M>) -> Result<(), NodeError> {
    /// let backup = old.export("bank.backup").await?;
    /// println!("it has the state as of entry {}", backup.index);
    /// new.import("bank.backup").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the file cannot be written, or the node reaches no leader for 10 s.
    pub async fn export(&self, file: impl AsRef<Path>) -> Result<MachineBackup, NodeError> {
        let path = file.as_ref().to_owned();
        let mut receiver = self.operator.export(self.server(), Consistency::Linearizable);
        let pieces = iter::from_fn(move || receiver.blocking_recv())
            .map(|piece| piece.map_err(Error::Unavailable));
        let saved = on_thread(move || MachineBackup::save(pieces, &path)).await;

        // If the export failed because the node has ended, pass `None` to `unless_ended`, which
        // then reports why the node has ended.
        let is_aborted = saved.is_err() && self.server().has_ended();
        let result = if is_aborted { None } else { Some(saved) };
        self.unless_ended(result).await?
    }

    /// Restores a backup into a cluster whose state machine has never received a command or a
    /// backup. The path is a file written by [`export`](Self::export), or a directory written by
    /// `jangada backup`.
    ///
    /// You can call this on any node. The backup is replicated through the log, and every member
    /// builds the new state next to its current one; a [`DiskMachine`](crate::DiskMachine) is
    /// opened a second time for that, in another directory. When all have succeeded, a single log
    /// entry switches to the new state. Every member must therefore be running, though any may
    /// restart meanwhile.
    ///
    /// A backup that is older than the active version is [migrated](crate::Machine::migrate) to
    /// that version. A new cluster starts at the version of its binary. A backup of a later version
    /// raises the cluster to that version. The state machine's version and time never decrease, and
    /// [`Context::index`](crate::Context::index) never returns the same number twice.
    ///
    /// # Errors
    /// [`Refused`](NodeError::Refused), with the state unchanged, if the file is corrupted, belongs
    /// to another state machine, or has a version or types that a member cannot read, and if the
    /// import is interrupted. [`Unfinished`](NodeError::Unfinished) if the response to the last
    /// entry is lost. If the future is dropped, the import may continue.
    pub async fn import(&self, backup: impl AsRef<Path>) -> Result<Restored, NodeError> {
        self.restore(backup.as_ref().to_owned(), false).await
    }

    /// Imports a backup as [`import`](Self::import) does, even if the cluster already has a state.
    /// That state is lost, with every command before the entry at which the backup takes effect.
    ///
    /// # Errors
    /// Fails for the same reasons as [`import`](Self::import).
    pub async fn import_replacing(&self, backup: impl AsRef<Path>) -> Result<Restored, NodeError> {
        self.restore(backup.as_ref().to_owned(), true).await
    }

    /// Imports the backup at `path`. With `replace`, it may overwrite an existing state.
    async fn restore(&self, path: PathBuf, replace: bool) -> Result<Restored, NodeError> {
        let source = on_thread(move || MachineSource::open(&path)).await?;
        let send = move |pieces: &mpsc::Sender<Bytes>| {
            for piece in source.pieces() {
                // The import stops listening when it is refused.
                if pieces.blocking_send(piece?).is_err() {
                    break;
                }
            }
            Ok::<_, Error>(())
        };
        self.restore_from(send, replace).await
    }

    /// Runs `send` on another thread, and imports the backup that it sends piece by piece. With
    /// `replace`, the import may overwrite an existing state.
    pub(crate) async fn restore_from<E: Display>(
        &self,
        send: impl FnOnce(&mpsc::Sender<Bytes>) -> Result<(), E> + Send + 'static,
        replace: bool,
    ) -> Result<Restored, NodeError> {
        let (sender, receiver) = mpsc::channel(2);
        let imported = self.operator.import(self.server(), receiver, replace);
        on_thread(move || send(&sender)).await?;
        Ok(self.unless_ended(imported.await.ok()).await??)
    }
}

/// Runs blocking file I/O on a new thread, so that it does not block the caller's executor.
pub(crate) async fn on_thread<T: Send + 'static, E: Display>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, NodeError> {
    let (sender, receiver) = oneshot::channel();
    let spawn_error =
        |error| NodeError::Refused(format!("cannot start a thread for the backup: {error}"));
    let work = move || work().map_err(|error| NodeError::Refused(error.to_string()));
    spawn_thread("jangada-backup", Box::new(move || drop(sender.send(work()))))
        .map_err(spawn_error)?;
    receiver.await.map_err(|_| NodeError::Refused("the backup thread panicked".to_owned()))?
}
