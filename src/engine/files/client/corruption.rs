//! Keeps corruption from spreading to new writes, and lists the files that it has hit.
//!
//! A command must have the same result on every server, so the store cannot refuse one because of
//! its own disk. The client therefore has a server verify the old bytes on which a command builds,
//! before it sends that command.

use std::ops::Range;

use easy_ext::ext;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{Dependency, check_of_parts, copies, dependencies};
use jangada_files::{Answer, Command, CorruptedFile, Query, Refusal};
use jangada_net::Consistency;
use uuid::Uuid;

use super::session::ClientSessionExt;
use super::{Client, ClientError, ClientResponse, answer};

/// A copy has at most this much of its source read, so that it finishes within a client's timeout.
/// Only corruption that the server knows of is noticed in the rest.
const MAX_VERIFIED_BYTES: u64 = 1 << 30;

impl Client {
    /// Whether a command may build on corrupted bytes. An append, or the completion of an upload, is
    /// checked only if the server already knows of corruption.
    pub(super) fn must_verify(&self, command: &Command) -> bool {
        let transport = &self.shared.requester.transport;
        transport.has_corruption() || copies(command) && transport.verifies_copies()
    }

    /// Sends a command, unless it builds on corrupted bytes. Then it sends a stand-in, which is
    /// refused unless an earlier attempt with the same key has been answered.
    pub(super) async fn verify_and_request(
        &self,
        command: Command,
        data: &[u8],
    ) -> Result<ClientResponse, ClientError> {
        if let Some(query) = check_of_parts(&command)
            && let Err(ClientError::Refused(refusal @ Refusal::NoSuchPart { .. })) =
                self.with(Consistency::Linearizable).query(query).await
        {
            return self.request(refusal.stand_in(), &[], self.key).await;
        }

        for Dependency { file, range, is_copied } in dependencies(&command) {
            let limit = if is_copied { MAX_VERIFIED_BYTES } else { 0 };
            match self.with(Consistency::Linearizable).verify(file, range, limit).await {
                Err(ClientError::Refused(refusal @ Refusal::Corrupted { .. })) => {
                    return self.request(refusal.stand_in(), &[], self.key).await;
                }
                // Any other refusal is for the command to get.
                Ok(()) | Err(ClientError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.request(command, data, self.key).await
    }
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientCorruptionExt)]
pub impl Client {
    /// Has a server read about `limit` bytes of a range of a file, and repair them if necessary. A
    /// server of release 0.1.2 or earlier reads nothing.
    ///
    /// # Errors
    /// [`Refusal::Corrupted`] if those bytes cannot be repaired, or if the server knows that others
    /// in the range are corrupted; else as [`ClientError`] says.
    async fn verify(&self, file: &str, range: Range<u64>, limit: u64) -> Result<(), ClientError> {
        let stop = range.start.saturating_add(limit);
        let mut start = range.start;
        loop {
            let query = Query::Verify {
                file: file.to_owned(),
                range: start..range.end,
                limit: stop - start,
            };
            let response = match self.query(query).await {
                Err(ClientError::Refused(Refusal::Malformed { .. })) => return Ok(()),
                response => response?,
            };
            match response.answer {
                Answer::Verified { next: Some(next) } if next < stop => start = next,
                _ => return Ok(()),
            }
        }
    }

    /// Refuses a range of which the server in this process knows some bytes to be corrupted. A
    /// download that fails only at those bytes can no longer send the reason.
    ///
    /// # Errors
    /// [`Refusal::Corrupted`].
    async fn check_not_corrupted(&self, file: Uuid, range: Range<u64>) -> Result<(), ClientError> {
        if !self.shared.requester.transport.has_corruption() {
            return Ok(());
        }
        match Box::pin(self.verify(&file.to_string(), range, 0)).await {
            Err(error @ ClientError::Refused(Refusal::Corrupted { .. })) => Err(error),
            // The file may be deleted, and still readable.
            _ => Ok(()),
        }
    }

    /// Returns at most `limit` files that the server in this process knows to be corrupted, from
    /// the name `first` on, and up to the name `last` if there is one.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn corrupted_files(
        &self,
        first: &str,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Vec<CorruptedFile>, ClientError> {
        let transport = &self.shared.requester.transport;
        if !transport.has_corruption() {
            return Ok(Vec::new());
        }

        let local = self.with(Consistency::Stale).at(transport.default_server());
        let is_wanted = |name: &str| last.is_none_or(|last| name <= last);
        let mut found = Vec::new();
        let mut next = Some(first.to_owned());
        while let Some(from) = next.filter(|from| is_wanted(from) && found.len() < limit) {
            let response = local.query_anywhere(&Query::Corrupted { from }).await?;
            let page: Result<_, ClientError> =
                answer!(response, Answer::Corrupted { files, next } => (files, next));
            let (files, following) = page?;
            found.extend(files.into_iter().filter(|file| is_wanted(file.name.as_str())));
            next = following;
        }
        found.truncate(limit);
        Ok(found)
    }
}
