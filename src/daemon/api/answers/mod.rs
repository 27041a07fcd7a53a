//! Keeps retries idempotent when the HTTP server rejects a change before it becomes a command.
//!
//! A retry with the same idempotency key must get the response of the first attempt. For commands,
//! the file store guarantees that by looking up the key first. However, the HTTP server makes some
//! checks earlier, and their results can vary with the cluster's state or this server's settings.
//! Such a rejection must pass through this module, for two reasons. An earlier attempt may have
//! succeeded, and then its response must be replayed. Otherwise the rejection must be recorded, so
//! that a later attempt cannot succeed.
//!
//! A key is stored with a *fingerprint* of its request, to detect reuse for a different request. An
//! upload's fingerprint includes the hash of its content, which is unknown if the upload is
//! rejected before the content is read. Such a rejection is recorded with a placeholder that is
//! derived from the announced length. A retry may therefore present one fingerprint while the file
//! store has the other, which yields "key reused". The server then asks again with the other
//! fingerprint.

use blake3::Hash;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, ClientResponse};
use jangada_files::{IdempotencyKey, Refusal};
use jangada_host::internal::{Code, Problem};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::upload::Upload;

/// Returns the saved response for `key`, if there is one, and otherwise fails with `problem`. A
/// [final](Problem::is_final) problem is recorded as the response for `key`. Of the temporary
/// problems, only a full store leads to a lookup.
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

/// Like [`refuse_or_replay`], for an upload whose content was not read completely. The rest is read
/// only if the key already has a response, to check by the hash whether it is the same request.
pub(crate) async fn refuse_content_or_replay(
    client: &Client,
    key_for: impl Fn(Hash) -> Option<IdempotencyKey>,
    content: &mut Upload,
    problem: Problem,
) -> Result<ClientResponse, Problem> {
    let placeholder_key = key_for(placeholder_hash(content.body.length()));
    match refuse_or_replay(client, placeholder_key, problem.clone()).await {
        Err(reused) if reused.code == Code::KeyReused => {
            refuse_or_replay(client, content.hash().await?.and_then(key_for), problem).await
        }
        settled => settled,
    }
}

/// Returns `done`, the result of an upload whose content was read and had the announced `length`.
/// If that result is "key reused", an earlier attempt may have been rejected before its content was
/// read, so that rejection is looked up by the placeholder fingerprint.
pub(crate) async fn or_earlier_refusal(
    client: &Client,
    key_for: impl Fn(Hash) -> Option<IdempotencyKey>,
    length: Option<u64>,
    done: Result<ClientResponse, ClientError>,
) -> Result<ClientResponse, Problem> {
    match done {
        Err(reused @ ClientError::Refused(Refusal::KeyReused { .. })) => {
            Box::pin(refuse_or_replay(client, key_for(placeholder_hash(length)), reused.into()))
                .await
        }
        done => Ok(done?),
    }
}

/// Converts a problem to the form in which the file store records it.
pub(crate) fn to_refusal(problem: &Problem) -> Refusal {
    Refusal::Declined { code: problem.code.to_string(), detail: problem.detail.clone() }
}

/// The placeholder for the hash of a content that was not read. No real content has this hash. It
/// is part of stored keys, so its derivation must never change.
fn placeholder_hash(length: Option<u64>) -> Hash {
    let length = length.unwrap_or(u64::MAX).to_le_bytes();
    blake3::derive_key("jangada: a content that was not read", &length).into()
}

#[cfg(test)]
mod tests;
