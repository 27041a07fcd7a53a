//! Keeps corruption from spreading to new writes, and lists the corrupted files.
//!
//! Some commands, such as a copy, build on bytes that are already stored. A command must have the
//! same result on every server, so the store cannot refuse it when one server finds those bytes
//! corrupted on its disk. Instead, the client asks a server to verify the bytes before it sends the
//! command.
//!
//! Appends are a special case. A file's content consists of *pieces*, which are stored ranges, and
//! a *tail*, the last bytes that are not yet a piece. Appended bytes are merged only with the tail,
//! so they stay readable even if a piece is corrupted. Each server verifies the tail itself when it
//! applies the append.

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
    /// Returns whether a command must be checked for corruption before it is sent. That is so in
    /// three cases:
    ///
    /// - The server in this process knows of corruption that it cannot repair.
    /// - The command reuses stored bytes, as a copy does. Only a sandbox skips this check.
    /// - The command appends, and the server has an archive. An append discards a corrupted tail
    ///   permanently, and the check gives the server the chance to first repair the tail from the
    ///   archive.
    pub(super) fn must_verify(&self, command: &Command) -> bool {
        let transport = &self.shared.requester.transport;
        transport.has_corruption()
            || (reuses_bytes(command) && transport.verifies_reused_bytes())
            || (transport.has_archive() && appends(command))
    }

    /// Sends a command, unless it depends on corrupted bytes. In that case, a stand-in command is
    /// sent that only logs the refusal. If an earlier attempt with the same idempotency key has an
    /// answer, the stand-in returns that answer.
    pub(super) async fn verify_and_request(
        &self,
        command: Command,
        data: &[u8],
    ) -> Result<ClientResponse, ClientError> {
        // For a plain append on a server without known corruption, a stale read is enough. Such a
        // read can only miss a tail that was written recently, which is unlikely to be corrupted.
        let may_read_stale =
            !reuses_bytes(&command) && !self.shared.requester.transport.has_corruption();
        let consistency =
            if may_read_stale { Consistency::Stale } else { Consistency::Linearizable };

        match self.with(consistency).find_corruption(&command).await? {
            Some(refusal) => self.request(refusal.stand_in(), &[], self.key).await,
            None => self.request(command, data, self.key).await,
        }
    }

    /// Returns why a command must be refused, if it builds on corrupted bytes.
    async fn find_corruption(&self, command: &Command) -> Result<Option<Refusal>, ClientError> {
        let deadline = self.verification_limit.map(|limit| Instant::now() + limit);

        // A command that completes a multipart upload builds on the parts that it joins.
        if let Some((upload, numbers)) = joined_parts(command) {
            return corruption_in(self.verify_parts(upload, &numbers, deadline).await);
        }

        for Dependency { file, range, is_copied } in dependencies(command) {
            // If the command copies the range, have the server read all of it. Otherwise the server
            // reads nothing, and only reports corruption that it already knows of.
            let limit = if is_copied { u64::MAX } else { 0 };
            let verified = self.verify_until(file, range, limit, deadline).await;
            if let Some(refusal) = corruption_in(verified)? {
                return Ok(Some(refusal));
            }
        }
        Ok(None)
    }

    /// Has a server verify these parts of a multipart upload, in several queries, until `deadline`.
    async fn verify_parts(
        &self,
        upload: &Multipart,
        numbers: &[u32],
        deadline: Option<Instant>,
    ) -> Result<(), ClientError> {
        // Each answer says in `next` where the following query must continue.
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

    /// Has a server read and verify about `limit` bytes of a range of a file, in several queries.
    /// This is [`verify`](ClientCorruptionExt::verify), except that it stops early at `deadline`.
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
                // The server runs a release that predates the query.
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

/// Extracts the refusal with which a verification reported corruption. Any other refusal is ignored
/// here, because the command itself will get it.
fn corruption_in(verified: Result<(), ClientError>) -> Result<Option<Refusal>, ClientError> {
    match verified {
        Err(ClientError::Refused(
            refusal @ (Refusal::Corrupted { .. } | Refusal::NoSuchPart { .. }),
        )) => Ok(Some(refusal)),
        Ok(()) | Err(ClientError::Refused(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientCorruptionExt)]
pub impl Client {
    /// Returns a client that verifies stored bytes only until its timeout, for a caller that would
    /// not wait longer. In the remaining bytes, it notices only corruption that the server already
    /// knows of.
    fn with_short_verification(self) -> Client {
        Client { verification_limit: Some(self.timeout()), ..self }
    }

    /// Writes an intact copy of a file's tail to the log, so that all servers get it back.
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
    /// It is refused with [`Refusal::Corrupted`] if those bytes cannot be repaired, or if the
    /// server knows that other bytes in the range are corrupted. [`ClientError`] lists the other
    /// ways in which this can fail.
    async fn verify(&self, file: &str, range: Range<u64>, limit: u64) -> Result<(), ClientError> {
        self.verify_until(file, range, limit, None).await
    }

    /// Fails if the server in this process knows that bytes in the range are corrupted. Call this
    /// before a download begins, because a response that fails midway cannot report the reason.
    ///
    /// # Errors
    /// The only error is [`Refusal::Corrupted`].
    async fn check_not_corrupted(&self, file: Uuid, range: Range<u64>) -> Result<(), ClientError> {
        if !self.shared.requester.transport.has_corruption() {
            return Ok(());
        }
        // With a limit of 0, the server reads nothing, and only reports what it already knows.
        match Box::pin(self.verify(&file.to_string(), range, 0)).await {
            Err(error @ ClientError::Refused(Refusal::Corrupted { .. })) => Err(error),
            // Ignore other errors: the content of a deleted file may still be readable.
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
        while let Some(from) = next
            && is_wanted(&from)
            && found.len() < limit
        {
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
