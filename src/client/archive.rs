//! Asks a cluster to write a restore point of its current state to its archive.

use std::time::Duration;

use easy_ext::ext;
use tokio::time::sleep;

use crate::api::{ARCHIVE, ArchivePoint, ArchiveStatus, PointProgress, PointRequest};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::Error;

/// The pause between two polls. It avoids a busy loop: the leader answers at once if the client's
/// timeout is short.
const POLL_PAUSE: Duration = Duration::from_millis(20);

impl Client {
    /// Waits until the archive has every change that was acknowledged before this call, and returns
    /// the point that has them. A store that has never had a file has no point. `progress` is
    /// called with the number of chunks sent and their total.
    ///
    /// # Errors
    /// See [`Error`]. Refused if the leader has no archive, and [`Error::Unavailable`] if it cannot
    /// write to it.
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

/// The methods of [`Client`] that are for the other crates, and not for programs.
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
        // Poll with the ticket from each answer. An answer without a ticket ends the attempt.
        let mut request = PointRequest { ticket: None, resend };
        loop {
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
