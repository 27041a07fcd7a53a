//! A retry with the same idempotency key must get the response of the first attempt. This module
//! keeps that true for changes that the server refuses by itself, before it has sent their command.
//!
//! The file store looks up the idempotency key of a command before anything else. A check that
//! comes earlier and depends on the state of the cluster, or on the settings of this server, must
//! pass its refusal through here: an earlier attempt may have succeeded, and a later one must not.
//!
//! The fingerprint of an upload includes the hash of its content, which is unknown if the upload is
//! refused before the content is sent. Such a refusal is recorded with the announced length in
//! place of the hash. If the file store has one of these two fingerprints and is given the other,
//! it responds with "key reused". The server then asks again with the other fingerprint.

use blake3::Hash;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, ClientResponse};
use jangada_files::{IdempotencyKey, Refusal};
use jangada_host::internal::{Code, Problem};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::upload::Upload;

/// Returns the first answer to the change with this key. If there is none, `problem` is the answer,
/// and stays it if it is [final](Problem::is_final).
pub(crate) async fn refuse_or_replay(
    client: &Client,
    key: Option<IdempotencyKey>,
    problem: Problem,
) -> Result<ClientResponse, Problem> {
    let Some(client) = key.map(|key| client.with_key(key)) else { return Err(problem) };
    if is_on(Bug::HttpRefusesOwnRetry) {
        return Err(problem);
    }
    // These calls are boxed, because they are rare, and would enlarge the future of every request.
    if problem.is_final() {
        return Ok(Box::pin(client.decline(to_refusal(&problem))).await?);
    }
    if problem.code == Code::StoreFull
        && let Some(first) = Box::pin(client.recall()).await
    {
        return Ok(first?);
    }
    Err(problem)
}

/// Does what [`refuse_or_replay`] does for a content that was not read to its end. The rest is read
/// only if the key has an answer, to see whether that is the answer to this content.
pub(crate) async fn refuse_content_or_replay(
    client: &Client,
    key_for: impl Fn(Hash) -> Option<IdempotencyKey>,
    content: &mut Upload,
    problem: Problem,
) -> Result<ClientResponse, Problem> {
    match refuse_or_replay(client, key_for(unread(content.body.length())), problem.clone()).await {
        Err(reused) if reused.code == Code::KeyReused => {
            refuse_or_replay(client, content.hash().await?.and_then(key_for), problem).await
        }
        settled => settled,
    }
}

/// Returns the outcome of a change whose content was read, and announced with this length. Its key
/// only seems reused if an earlier attempt was refused before its content was read.
pub(crate) async fn or_earlier_refusal(
    client: &Client,
    key_for: impl Fn(Hash) -> Option<IdempotencyKey>,
    length: Option<u64>,
    done: Result<ClientResponse, ClientError>,
) -> Result<ClientResponse, Problem> {
    match done {
        Err(reused @ ClientError::Refused(Refusal::KeyReused { .. })) => {
            Box::pin(refuse_or_replay(client, key_for(unread(length)), reused.into())).await
        }
        done => Ok(done?),
    }
}

/// A problem in the form in which the store remembers it.
pub(crate) fn to_refusal(problem: &Problem) -> Refusal {
    Refusal::Declined { code: problem.code.to_string(), detail: problem.detail.clone() }
}

/// What stands for the hash of a content that was not read. No content has this hash. Keys are
/// stored, so it must not change.
fn unread(length: Option<u64>) -> Hash {
    let length = length.unwrap_or(u64::MAX).to_le_bytes();
    blake3::derive_key("jangada: a content that was not read", &length).into()
}

#[cfg(test)]
mod tests;
