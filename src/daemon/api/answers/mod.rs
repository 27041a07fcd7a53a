//! Keeps retries idempotent when the HTTP server rejects a change before it becomes a command.
//!
//! A retry with the same idempotency key must get the response of the first attempt. For commands,
//! the file store guarantees that by looking up the key first. However, the HTTP server makes some
//! checks earlier, and their results can vary with the cluster's state or this server's settings.
//! A rejection by such a check must pass through this module, for two reasons:
//!
//! - If an earlier attempt has succeeded, its response must be replayed instead.
//! - Otherwise the rejection must be recorded, so that a later attempt cannot succeed.
//!
//! # Uploads
//!
//! A key is stored with a *fingerprint* of its request. If the same key arrives with a different
//! fingerprint, the file store answers "key reused".
//!
//! An upload's fingerprint includes the hash of its content. That hash is unknown if the upload is
//! rejected before its content is read, so the rejection is recorded with a *placeholder* hash,
//! which is derived from the announced length. Two attempts at the same upload can therefore have
//! different fingerprints, and get a false "key reused". The server then tries the other one:
//!
//! - The first attempt was read, but the retry is rejected unread. `refuse_content_or_replay` reads
//!   the content after all, and looks the key up with the real hash.
//! - The first attempt was rejected unread, but the retry is read. `or_earlier_refusal` looks the
//!   key up with the placeholder.

use blake3::Hash;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, ClientResponse};
use jangada_files::{IdempotencyKey, Refusal};
use jangada_host::internal::{Code, Problem};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::upload::Upload;

/// Rejects a request with `problem`, unless an earlier attempt with the same `key` has a saved
/// response. In that case, returns the saved response.
///
/// - A [final](Problem::is_final) problem, which every retry must get too, is saved as the response
///   for `key` if there is none yet.
/// - A temporary `StoreFull` (a full disk) is not saved, but the saved response is looked up.
/// - Any other temporary problem is returned without a lookup.
pub(crate) async fn refuse_or_replay(
    client: &Client,
    key: Option<IdempotencyKey>,
    problem: Problem,
) -> Result<ClientResponse, Problem> {
    let Some(key) = key else { return Err(problem) };
    let client = client.with_key(key);
    // Tests can switch on this known bug, which rejects a retry whose first attempt has succeeded.
    if is_on(Bug::HttpRefusesOwnRetry) {
        return Err(problem);
    }

    // `decline` saves the refusal under the key, or returns the response that is already saved.
    // `recall` only looks that response up. Box both futures, because they are rarely needed, and
    // would otherwise be inlined into the future of every request.
    if problem.is_final() {
        return Ok(Box::pin(client.decline(to_refusal(&problem))).await?);
    }
    if problem.code == Code::StoreFull
        && let Some(saved_response) = Box::pin(client.recall()).await
    {
        return Ok(saved_response?);
    }
    Err(problem)
}

/// Like [`refuse_or_replay`], for an upload whose content was not read completely. The rest is read
/// only if the key already has a response, to check by the hash whether it is the same request.
///
/// `key_for` builds the request's key from a content hash. It returns `None` if the request has no
/// idempotency key.
pub(crate) async fn refuse_content_or_replay(
    client: &Client,
    key_for: impl Fn(Hash) -> Option<IdempotencyKey>,
    content: &mut Upload,
    problem: Problem,
) -> Result<ClientResponse, Problem> {
    let placeholder_key = key_for(placeholder_hash(content.body.length()));
    match refuse_or_replay(client, placeholder_key, problem.clone()).await {
        Err(reused) if reused.code == Code::KeyReused => {
            // An earlier attempt may have been saved with the real hash, so look that up.
            let real_key = content.hash().await?.and_then(key_for);
            refuse_or_replay(client, real_key, problem).await
        }
        result => result,
    }
}

/// Returns `result`, the outcome of an upload whose content was read, unless it is "key reused".
///
/// In that case, an earlier attempt may have been rejected before its content was read. Its
/// rejection is then saved under the placeholder for the announced `length`, so this function looks
/// it up there. `key_for` builds the request's key from a content hash.
pub(crate) async fn or_earlier_refusal(
    client: &Client,
    key_for: impl Fn(Hash) -> Option<IdempotencyKey>,
    length: Option<u64>,
    result: Result<ClientResponse, ClientError>,
) -> Result<ClientResponse, Problem> {
    match result {
        Err(reused @ ClientError::Refused(Refusal::KeyReused { .. })) => {
            Box::pin(refuse_or_replay(client, key_for(placeholder_hash(length)), reused.into()))
                .await
        }
        other => Ok(other?),
    }
}

/// Converts a problem to the form in which the file store records it.
pub(crate) fn to_refusal(problem: &Problem) -> Refusal {
    Refusal::Declined { code: problem.code.to_string(), detail: problem.detail.clone() }
}

/// Returns the placeholder for the hash of a content that was not read. No real content has this
/// hash. It is part of stored keys, so its derivation must never change.
fn placeholder_hash(length: Option<u64>) -> Hash {
    let length = length.unwrap_or(u64::MAX).to_le_bytes();
    blake3::derive_key("jangada: a content that was not read", &length).into()
}

#[cfg(test)]
mod tests;
