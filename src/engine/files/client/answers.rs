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
    pub(super) async fn recall_by(
        &self,
        query: Query,
    ) -> Option<Result<ClientResponse, ClientError>> {
        let read = Request::Read(query.encode(), Consistency::Linearizable);
        match self.call(read, None).await.into_response() {
            Ok(ClientResponse { answer: Answer::Unanswered, .. })
            | Err(ClientError::NotDone(_) | ClientError::Unknown)
            // The leader is of a release that does not know the query.
            | Err(ClientError::Refused(Refusal::Malformed { .. })) => None,
            first => Some(first),
        }
    }

    /// Returns the answer that this client's key has in place of a failure that says nothing about
    /// it, although the cluster can be asked.
    pub(super) async fn recall_or(
        &self,
        error: ClientError,
    ) -> Result<ClientResponse, ClientError> {
        let says_nothing = match &error {
            ClientError::NotDone(reason) => is_disk_full(reason),
            ClientError::Refused(refusal) => !refusal.is_final(),
            _ => false,
        };
        let first = if says_nothing { self.recall().await } else { None };
        first.unwrap_or(Err(error))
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

    /// Returns the error for a change that was not sent, because a step before it has failed.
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
    /// Refuses the change that has this client's key, so that no attempt at it is applied later. If
    /// the key has an answer already, that stands, and is returned.
    ///
    /// # Errors
    /// The refusal that stands. If none could be logged, an error that says to try again.
    async fn decline(&self, refusal: Refusal) -> Result<ClientResponse, ClientError> {
        if self.key.is_none() {
            return Err(refusal.into());
        }
        match self.request(refusal.stand_in(), &[], self.key).await {
            Err(error) => self.recall_or(self.never_sent(error)).await,
            first => first,
        }
    }

    /// Returns the answer that this client's key has; `None` if it has none, or if the cluster does
    /// not say.
    async fn recall(&self) -> Option<Result<ClientResponse, ClientError>> {
        self.recall_by(Query::RecallKey(self.key?)).await
    }
}
