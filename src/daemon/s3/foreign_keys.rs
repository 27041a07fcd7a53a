//! A background task that tells the operator about S3 access keys that this server must refuse.
//!
//! The secret of an access key is derived from the setting `s3-secret`. A key is *foreign* to a
//! server if it was created with an `s3-secret` that the server does not have, so that the server
//! cannot check its signatures. While `s3-secret` is being rotated, the task also finds the keys
//! that still use the previous secret.

use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_net::internal::lock;

use super::S3Port;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Logs the foreign keys whenever they change, and counts them in a metric. Runs until it is
/// dropped. `port` is `None` if the server has no S3 port, and the task then does nothing.
pub(crate) async fn report(port: Option<&S3Port>, handle: ReplicaHandle) {
    let Some(port) = port else { return std::future::pending().await };
    // Read the keys from this server's own state, without involving the leader.
    let client = handle.client().with(Consistency::Stale).waiting_at(handle.id());
    let mut last_message = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(keys) = client.access_keys().await else { continue };
        if let Some(previous) = &port.previous_secret {
            let unrotated = keys.iter().filter(|key| previous.has_created(key));
            *lock(&port.unrotated_keys) = unrotated.map(|key| key.label.clone()).collect();
        }

        let foreign = port.foreign(&keys);
        let message = port.secret.mismatch(&foreign);
        if let Some(news) = &message
            && message != last_message
        {
            // No finding: the keys fail without changing anything; `settings_differ` finds another
            // secret.
            log::error!("{news}");
        }
        port.metrics.foreign_keys.set(foreign.len() as i64);
        last_message = message;
    }
}
