//! The queries of the file store that both the handlers and the background tasks send.
//!
//! A leader of an earlier release refuses a query that it does not know. Such a leader has no data
//! of that kind either, so a refusal counts as an empty result.

use jangada_client::internal::api::Revocations;
use jangada_engine::{Client, ClientError};
use jangada_files::{Answer, Bucket, Procedure, Query};

/// Returns all buckets that have settings.
pub(crate) async fn configured_buckets(store: &Client) -> Result<Vec<Bucket>, ClientError> {
    let mut all: Vec<Bucket> = Vec::new();
    loop {
        let after = all.last().map(|bucket| bucket.name.clone());
        let Some(Answer::Buckets { buckets, more }) = ask(store, Query::Buckets { after }).await?
        else {
            return Ok(all);
        };
        all.extend(buckets);
        if !more {
            return Ok(all);
        }
    }
}

/// Returns the records of all unfinished procedures, such as restores.
pub(crate) async fn procedures(store: &Client) -> Result<Vec<Procedure>, ClientError> {
    match ask(store, Query::Procedures).await? {
        Some(Answer::Procedures(all)) => Ok(all),
        _ => Ok(Vec::new()),
    }
}

/// Returns the recorded revocations of access keys and of public access.
pub(crate) async fn revocations(store: &Client) -> Result<Revocations, ClientError> {
    match ask(store, Query::Revocations).await? {
        Some(Answer::Revocations(all)) => Ok(all.into_iter().collect()),
        _ => Ok(Revocations::default()),
    }
}

/// Turns a refusal by the file store into `Ok(None)`. Other errors, such as timeouts, stay errors.
pub(crate) fn unless_refused<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Refused(_)) => Ok(None),
        result => result.map(Some),
    }
}

/// Sends a query and returns its answer, or `None` if the file store refuses the query.
async fn ask(store: &Client, query: Query) -> Result<Option<Answer>, ClientError> {
    Ok(unless_refused(store.query(query).await)?.map(|response| response.answer))
}
