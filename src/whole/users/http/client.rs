//! Lets a simulated user make changes with the production HTTP client, which retries by itself and
//! adds idempotency keys. `curl.rs` makes the same changes with raw requests.
//!
//! In a `Check<Outcome<T>>`, the outer error is a violation, which ends the simulated run. The
//! inner error is a `Failure` of the call, which may be legitimate.

use std::time::Duration;

use bytes::Bytes;
use jangada_client::{Client, Content, Error, Precondition, PutOptions};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::User;
use super::change::{Action, Change, Condition};
use super::outcome::{self, DROPPED, Failure, Outcome};
use super::reads::details_of;
use crate::violation::Check;

/// The smallest size of the parts in which the client sends a large content.
pub(super) const PART_BYTES: usize = 1 << 20;

impl User<'_> {
    /// Makes a change with the client. Sometimes cancels the call by dropping its future.
    pub(super) async fn change_with_client(&mut self, change: &Change) -> Check<Outcome<Value>> {
        if self.rng.chance(0.05) {
            let limit = self.rng.millis(0..20);
            return self.change_within(change, limit).await;
        }
        outcome::of_call(call(&self.client, change).await)
    }

    /// Makes a change, and cancels it after `limit`. The outcome of a cancelled call is `Unknown`
    /// if a server may have received the change, and otherwise an `Outage`, which has no effect.
    pub(super) async fn change_within(
        &mut self,
        change: &Change,
        limit: Duration,
    ) -> Check<Outcome<Value>> {
        // `is_in_doubt` tells whether any change of a client has an unknown outcome. Use a new
        // client, so that it refers to this call alone.
        let client = self.cluster.client(self.rng);
        match timeout(limit, call(&client, change)).await {
            Ok(result) => outcome::of_call(result),
            Err(_) if client.is_in_doubt() => Ok(Err(Failure::Unknown(DROPPED.to_owned()))),
            Err(_) => Ok(Err(Failure::Outage(DROPPED.to_owned()))),
        }
    }
}

/// Calls the method of the client that makes `change`, and returns the result as JSON.
pub(super) async fn call(client: &Client, change: &Change) -> Result<Value, Error> {
    let Change { name, condition, action } = change;
    let condition = match *condition {
        Condition::Always => Precondition::Always,
        Condition::Absent => Precondition::Absent,
        Condition::Is((uuid, revision)) => Precondition::Version(uuid, revision),
        Condition::Revision((_, revision)) => Precondition::Revision(revision),
        other => unreachable!("invariant: {other:?} is drawn only for curl"),
    };

    // Each `drop` that is passed below is a progress callback that does nothing.
    let body = |content: &Bytes| Content::from_bytes(content.clone());
    Ok(match action {
        Action::Put { content, attributes } => {
            let mut options = PutOptions::default();
            options.precondition = condition;
            options.attributes = attributes.clone();
            options.part_bytes = PART_BYTES as u64;
            json!(client.put_with(name, &body(content), &options, drop).await?)
        }
        Action::Append { content } => {
            json!(client.append(name, &body(content), condition, drop).await?)
        }
        Action::Copy { from, attributes } => {
            json!(client.copy(from, name, attributes.as_ref(), condition).await?)
        }
        Action::SetAttributes { attributes } => {
            json!(client.set_attributes(name, attributes, condition).await?)
        }
        Action::Rename { to, target: Condition::Absent } => {
            json!(client.rename(name, to, condition).await?)
        }
        Action::Rename { to, .. } => json!(client.rename_over(name, to, condition).await?),
        Action::RenameFolder { to } => json!({ "index": client.rename_folder(name, to).await? }),
        Action::Delete => json!({ "index": client.delete(name, condition).await? }),
        Action::DeleteEach { names } => json!(client.delete_each(names).await?),
        Action::DeleteUnchanged { files } => {
            let listed: Vec<_> = files.iter().map(|(name, file)| details_of(name, file)).collect();
            json!(client.delete_unchanged(&listed.iter().collect::<Vec<_>>()).await?)
        }
        Action::Begin { size, attributes } => {
            json!(client.begin_upload(name, *size, attributes).await?)
        }
        Action::PutPart { upload, number, at, content } => {
            json!(client.put_part(upload, *number, *at, &body(content), drop).await?)
        }
        Action::Complete { upload, parts, .. } => {
            json!(client.complete_upload(upload, parts.clone(), condition).await?)
        }
        Action::Abort { upload } => client.abort_upload(upload).await.map(|()| Value::Null)?,
    })
}
