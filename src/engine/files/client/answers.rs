//! Ensures that all attempts at a change with an idempotency key get the same answer.
//!
//! The store saves the answer to such a change under its key, and returns that answer to retries.
//! But a retry can fail before the store has looked up the key, for example while it uploads its
//! content, although an earlier attempt has succeeded. What the client does then depends on whether
//! the failure is a *final* refusal, which is one that every retry with the same key must get too:
//!
//! - After a final refusal, it [declines](Client::decline) the change. It sends a *stand-in*, a
//!   command that only saves the refusal under the key. If the key already has an answer, the store
//!   returns that answer instead.
//! - After a retryable failure, it [recalls](Client::recall) the saved answer with a query. It
//!   writes nothing, because the log may have no free space.

use easy_ext::ext;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, Query, Refusal};
use jangada_net::{Consistency, Request};

use super::session::{ClientSessionExt, is_disk_full};
use super::{Client, ClientError, ClientResponse};
use crate::client::NotDone;

impl Client {
    /// Looks up the saved answer to an earlier change with `query`. Returns `None` if there is
    /// none, or if the lookup fails.
    pub(super) async fn recall_by(
        &self,
        query: Query,
    ) -> Option<Result<ClientResponse, ClientError>> {
        let read = Request::Read(query.encode(), Consistency::Linearizable);
        match self.call(read, None).await.into_response() {
            Ok(ClientResponse { answer: Answer::Unanswered, .. })
            | Err(ClientError::NotDone(_) | ClientError::Unknown)
            // The leader runs a release that predates the query.
            | Err(ClientError::Refused(Refusal::Malformed { .. })) => None,
            saved_answer => Some(saved_answer),
        }
    }

    /// Returns the saved answer for this client's idempotency key if there is one, and otherwise
    /// `error`.
    ///
    /// The lookup is made only after a full disk or a refusal that is not final. Those errors say
    /// nothing about earlier attempts, and the cluster can still answer queries.
    pub(super) async fn recall_or(
        &self,
        error: ClientError,
    ) -> Result<ClientResponse, ClientError> {
        let is_inconclusive = match &error {
            ClientError::NotDone(reason) => is_disk_full(reason),
            ClientError::Refused(refusal) => !refusal.is_final(),
            _ => false,
        };
        let saved_answer = if is_inconclusive { self.recall().await } else { None };
        saved_answer.unwrap_or(Err(error))
    }

    /// Returns the outcome of a change whose content could not be uploaded.
    pub(super) async fn after_failed_upload(
        &self,
        error: ClientError,
    ) -> Result<ClientResponse, ClientError> {
        match error {
            ClientError::Refused(refusal) if refusal.is_final() => self.decline(refusal).await,
            error => self.recall_or(error).await,
        }
    }

    /// Converts the error of a preparatory step into the error of the change itself. Even if the
    /// outcome of that step is unknown, the change was never sent, and so was certainly not
    /// applied.
    pub(super) fn never_sent(&self, error: ClientError) -> ClientError {
        match error {
            ClientError::Unknown => ClientError::NotDone(NotDone::Timeout(self.timeout())),
            error => error,
        }
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientAnswersExt)]
pub impl Client {
    /// Logs a refusal under this client's idempotency key, so that no later attempt at the change
    /// is applied. If the key already has an answer, that answer is returned instead.
    ///
    /// # Errors
    /// Returns the refusal that is now saved for the key, or a retryable error if none could be
    /// logged.
    async fn decline(&self, refusal: Refusal) -> Result<ClientResponse, ClientError> {
        if self.key.is_none() {
            return Err(refusal.into());
        }
        // A stand-in that is applied is answered with its refusal, so it arrives here as an error.
        // `recall_or` passes a final refusal on unchanged.
        match self.request(refusal.stand_in(), &[], self.key).await {
            Err(error) => self.recall_or(self.never_sent(error)).await,
            saved_answer => saved_answer,
        }
    }

    /// Returns the saved answer for this client's idempotency key. Returns `None` if there is none,
    /// or if the cluster does not respond.
    async fn recall(&self) -> Option<Result<ClientResponse, ClientError>> {
        self.recall_by(Query::RecallKey(self.key?)).await
    }
}
