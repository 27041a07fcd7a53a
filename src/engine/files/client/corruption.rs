//! Keeps corruption from spreading to new writes, and lists the files that it has hit.
//!
//! A command must have the same result on every server, so the store cannot refuse one because of
//! its own disk. The client therefore has a server verify the old bytes on which a command builds,
//! before it sends that command.
//!
//! An append does not build on the pieces of a file, so its bytes stay readable whatever became of
//! those. It is joined only to the tail, which each server verifies when it applies the append.

use std::ops::Range;

use easy_ext::ext;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{
    Dependency, appends, dependencies, joined_parts, repair_tail, reuses_bytes,
};
use jangada_files::{Answer, Command, CorruptedFile, Multipart, Query, Refusal};
use jangada_net::{Consistency, Request};
use tokio::time::Instant;
use uuid::Uuid;

use super::session::ClientSessionExt;
use super::{Client, ClientError, ClientResponse, answer};

impl Client {
    /// Whether a command may build on corrupted bytes. An append gives up a corrupted tail for good,
    /// so it must wait for the repair if an archive may have that tail.
    pub(super) fn must_verify(&self, command: &Command) -> bool {
        let transport = &self.shared.requester.transport;
        transport.has_corruption()
            || reuses_bytes(command) && transport.verifies_reused_bytes()
            || transport.has_archive() && appends(command)
    }

    /// Sends a command, unless it builds on corrupted bytes. Then it sends a stand-in, which is
    /// refused unless an earlier attempt with the same key has been answered.
    pub(super) async fn verify_and_request(
        &self,
        command: Command,
        data: &[u8],
    ) -> Result<ClientResponse, ClientError> {
        // The tail of a file that the server in this process does not have yet is recent.
        let is_local = !reuses_bytes(&command) && !self.shared.requester.transport.has_corruption();
        let consistency = if is_local { Consistency::Stale } else { Consistency::Linearizable };

        match self.with(consistency).find_corruption(&command).await? {
            Some(refusal) => self.request(refusal.stand_in(), &[], self.key).await,
            None => self.request(command, data, self.key).await,
        }
    }

    /// Returns why a command must be refused, if it builds on corrupted bytes.
    async fn find_corruption(&self, command: &Command) -> Result<Option<Refusal>, ClientError> {
        let deadline = self.verification_limit.map(|limit| Instant::now() + limit);
        if let Some((upload, numbers)) = joined_parts(command) {
            return corruption_in(self.verify_parts(upload, &numbers, deadline).await);
        }

        for Dependency { file, range, is_copied } in dependencies(command) {
            let limit = if is_copied { u64::MAX } else { 0 };
            let verified = self.verify_until(file, range, limit, deadline).await;
            if let Some(refusal) = corruption_in(verified)? {
                return Ok(Some(refusal));
            }
        }
        Ok(None)
    }

    async fn verify_parts(
        &self,
        upload: &Multipart,
        numbers: &[u32],
        deadline: Option<Instant>,
    ) -> Result<(), ClientError> {
        let now = self.shared.requester.transport.date();
        let mut from = 0;
        loop {
            let query =
                Query::VerifyParts { upload: upload.clone(), numbers: numbers.to_vec(), now, from };
            match self.query(query).await?.answer {
                Answer::Verified { next: Some(next) } if has_time(deadline) => from = next,
                _ => return Ok(()),
            }
        }
    }

    /// Does the work of [`verify`](ClientCorruptionExt::verify), but reads no more after a deadline.
    async fn verify_until(
        &self,
        file: &str,
        range: Range<u64>,
        limit: u64,
        deadline: Option<Instant>,
    ) -> Result<(), ClientError> {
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
                Answer::Verified { next: Some(next) } if next < stop && has_time(deadline) => {
                    start = next;
                }
                _ => return Ok(()),
            }
        }
    }
}

fn has_time(deadline: Option<Instant>) -> bool {
    deadline.is_none_or(|deadline| Instant::now() < deadline)
}

/// Returns the refusal with which a verification has reported corruption. Any other refusal is for
/// the command to get.
fn corruption_in(verified: Result<(), ClientError>) -> Result<Option<Refusal>, ClientError> {
    match verified {
        Err(ClientError::Refused(
            it @ (Refusal::Corrupted { .. } | Refusal::NoSuchPart { .. }),
        )) => Ok(Some(it)),
        Ok(()) | Err(ClientError::Refused(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientCorruptionExt)]
pub impl Client {
    /// Returns the same client for a caller that would give up: it verifies old bytes only until
    /// its timeout. In the rest, it notices only the corruption that the server knows of.
    fn with_short_verification(self) -> Client {
        Client { verification_limit: Some(self.timeout()), ..self }
    }

    /// Gives all servers the tail of a file back.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn repair_tail(&self, file: Uuid, tail: &[u8]) -> Result<ClientResponse, ClientError> {
        self.call(Request::Write(repair_tail(file, tail)), None).await.into_response()
    }

    /// Has a server read about `limit` bytes of a range of a file, and repair them if necessary. A
    /// server of release 0.1.2 or earlier reads nothing.
    ///
    /// # Errors
    /// [`Refusal::Corrupted`] if those bytes cannot be repaired, or if the server knows that others
    /// in the range are corrupted; else as [`ClientError`] says.
    async fn verify(&self, file: &str, range: Range<u64>, limit: u64) -> Result<(), ClientError> {
        self.verify_until(file, range, limit, None).await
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
