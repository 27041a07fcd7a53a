//! Backs up and restores a custom state machine through the admin port of a *node*, which is a
//! server that is embedded in an application, and runs the application's state machine.

use std::io::{self, Write};
use std::path::Path;
use std::{fs, iter, thread};

use jangada_engine::Consistency;
use jangada_text::internal::replace_durably;
use tokio::sync::{mpsc, oneshot};

use super::directory::{UNFINISHED_MANIFEST, open_manifest};
use super::machine_file::FILE;
use super::{CONTENTS, MachineBackup, MachineSource};
use crate::api::{MACHINE_BACKUP, MACHINE_RESTORE, Restored};
use crate::call::Client;
use crate::call::request::{Media, Request, consistency_parameter, with_query};
use crate::error::Error;
use crate::transport::body::Meter;

impl Client {
    /// Saves the state of a cluster of nodes, as it was at one log index, in a folder that is new
    /// or empty. `progress` is called with the number of bytes received so far.
    ///
    /// # Errors
    /// See [`Error`]. Refused if the cluster is a file store. An interrupted backup can be
    /// repeated.
    pub async fn backup_machine(
        &self,
        folder: &Path,
        consistency: Consistency,
        progress: impl Fn(u64),
    ) -> Result<MachineBackup, Error> {
        let failed = |error| Error::local(folder, error);

        // `open_manifest` checks that the directory is usable, and returns a locked file in it. A
        // backup of the file store would write its manifest there. This backup is a single file
        // without a manifest, so write all of it there, and rename the file once it is complete.
        let file = open_manifest(folder)?;
        file.set_len(0).map_err(failed)?;
        let writer = file.try_clone().map_err(failed)?;
        let backup = self
            .backup_machine_to(writer, &folder.to_string_lossy(), consistency, progress)
            .await?;

        // An earlier attempt to back up a file store may have left an empty `contents` directory.
        let _ = fs::remove_dir(folder.join(CONTENTS));
        replace_durably(&file, &folder.join(UNFINISHED_MANIFEST), &folder.join(FILE))
            .map_err(failed)?;
        Ok(backup)
    }

    /// Saves the state like [`backup_machine`](Self::backup_machine), but writes the backup to
    /// `to`, on a thread of its own. `what` names the destination in errors.
    ///
    /// # Errors
    /// Fails for the same reasons as [`backup_machine`](Self::backup_machine). After a failure, the
    /// data that was written to `to` is not a valid backup.
    pub async fn backup_machine_to(
        &self,
        to: impl Write + Send + 'static,
        what: &str,
        consistency: Consistency,
        progress: impl Fn(u64),
    ) -> Result<MachineBackup, Error> {
        let target = with_query(MACHINE_BACKUP, &[consistency_parameter(consistency)]);
        let mut answer = self.call_node(|| Request::read(Media::Content, &target)).await?;

        // A separate thread verifies and writes the downloaded bytes, because a write may block.
        // The channel is bounded, so a slow destination slows down the download.
        let (piece_sender, mut piece_receiver) = mpsc::channel(4);
        let (result_sender, result_receiver) = oneshot::channel();
        let name = what.to_owned();
        let failed = |error| Error::Local { what: what.to_owned(), error };
        let write = move || {
            let pieces = iter::from_fn(|| piece_receiver.blocking_recv());
            let result = MachineBackup::copy(pieces, to, &name);
            // If the download has failed, nobody waits for the result any more.
            let _ = result_sender.send(result);
        };
        thread::Builder::new().name("jangada-backup".to_owned()).spawn(write).map_err(failed)?;

        // Pass the download to that thread. If the thread stops early, its result has the reason.
        let endpoint = answer.endpoint.clone();
        let mut received_bytes = 0;
        let interrupted = |why| {
            Error::Unavailable(format!(
                "the backup from {endpoint} was interrupted ({why}): run it again"
            ))
        };
        while let Some(piece) = answer.chunk(self.timeout).await.map_err(interrupted)? {
            received_bytes += piece.len() as u64;
            progress(received_bytes);
            if piece_sender.send(Ok(piece)).await.is_err() {
                break;
            }
        }

        // Closing the channel tells the thread that the download has ended.
        drop(piece_sender);
        result_receiver.await.unwrap_or_else(|panicked| Err(failed(io::Error::other(panicked))))
    }

    /// Replaces the state of a cluster of nodes with a backup, at a single entry of its log.
    /// Unless `replace` is set, the restore is refused if the state machine has ever applied a
    /// command. `progress` is called with the number of bytes sent so far.
    ///
    /// # Errors
    /// See [`Error`]. Refused, with the reason, unless every member is running and can read the
    /// backup.
    pub async fn restore_machine(
        &self,
        source: &MachineSource,
        replace: bool,
        progress: impl Fn(u64),
    ) -> Result<Restored, Error> {
        let target = with_query(MACHINE_RESTORE, &[("replace", Some(replace.to_string()))]);
        // The meter counts the bytes that are sent. An `unkeyed` request has no idempotency key, so
        // it is not retried once a server may have received it.
        let meter = Meter::default();
        let call = self.call_node(|| Request::unkeyed(&target).content(&source.content, &meter));
        meter.report(progress, call).await?.json()
    }
}
