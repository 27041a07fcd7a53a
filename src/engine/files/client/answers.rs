//! Ensures that every attempt at a change with an idempotency key gets the original response, even
//! an attempt that fails before the store has looked up the key.
//!
//! A failure that is final is [declined](Client::decline): it is logged under the key, unless the
//! key has a response already. After a retryable failure, the log may have no free space, so the
//! response is only [recalled](Client::recall), with a query.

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
            first => Some(first),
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
        let original = if is_inconclusive { self.recall().await } else { None };
        original.unwrap_or(Err(error))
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

    /// Converts the error of a preparatory step into the error of the change itself. The change was
    /// never sent, so its outcome is not unknown.
    pub(super) fn never_sent(&self, error: ClientError) -> ClientError {
        match error {
            ClientError::Unknown => ClientError::NotDone(NotDone::Timeout(self.timeout())),
            error => error,
        }
    }
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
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
        match self.request(refusal.stand_in(), &[], self.key).await {
            Err(error) => self.recall_or(self.never_sent(error)).await,
            first => first,
        }
    }

    /// Returns the saved answer for this client's idempotency key. Returns `None` if there is none,
    /// or if the cluster does not respond.
    async fn recall(&self) -> Option<Result<ClientResponse, ClientError>> {
        self.recall_by(Query::RecallKey(self.key?)).await
    }
}
