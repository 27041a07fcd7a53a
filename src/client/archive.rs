//! Asks a cluster to write a restore point of its current state to its archive.

use std::time::Duration;

use easy_ext::ext;
use tokio::time::sleep;

use crate::api::{ARCHIVE, ArchivePoint, ArchiveStatus, PointProgress, PointRequest};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::Error;

/// The pause between two polls. The leader normally delays its answer while the restore point is
/// being written, but it answers at once if the client's timeout is short. Without this pause, such
/// a client would poll in a busy loop.
const POLL_PAUSE: Duration = Duration::from_millis(20);

impl Client {
    /// Waits until the archive has every change that was acknowledged before this call, and returns
    /// the restore point that includes those changes. Returns `None` if the store has never had a
    /// file. `progress` is called with the number of chunks sent so far, and the number to send.
    ///
    /// # Errors
    /// See [`Error`]. The request is refused if the leader has no archive. It fails with
    /// [`Error::Unavailable`] if the leader cannot write to the archive.
    pub async fn archive_now(
        &self,
        progress: impl Fn(u64, u64),
    ) -> Result<Option<ArchivePoint>, Error> {
        let status = self.archive_now_without(Vec::new(), progress).await?;
        for name in &status.corrupted_files {
            let name = name.escape_debug();
            log::warn!("the restore point lacks `{name}`, because that file is corrupted");
        }
        Ok(status.last_point)
    }
}

/// Methods of [`Client`] that only jangada's own crates use. They are not part of the public API.
#[ext(ClientArchiveExt)]
pub impl Client {
    /// Like [`archive_now`](Client::archive_now), but the restore point does not use the corrupted
    /// objects named in `resend`, and uploads their chunks again. Returns the archive's status
    /// afterwards.
    async fn archive_now_without(
        &self,
        resend: Vec<String>,
        progress: impl Fn(u64, u64),
    ) -> Result<ArchiveStatus, Error> {
        // While the restore point is unfinished, the leader answers with a ticket that identifies
        // its attempt. Send the ticket back to keep waiting. An answer without a ticket means that
        // the attempt has succeeded or failed.
        let mut request = PointRequest { ticket: None, resend };
        loop {
            // `call_recent_route` fails with `needs_upgrade` if the server is too old for this
            // path.
            let answer =
                self.call_recent_route(Request::idempotent(ARCHIVE).json(&request)).await?;
            let PointProgress { ticket, status } = answer.json()?;
            if ticket.is_none() {
                return match status.error {
                    Some(why) => Err(Error::Unavailable(why)),
                    None => Ok(status),
                };
            }
            progress(status.sent_chunks, status.total_chunks);
            request.ticket = ticket;
            sleep(POLL_PAUSE).await;
        }
    }
}
