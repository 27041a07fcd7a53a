//! An access key is foreign to a server if it was created with a different `s3-secret`. The server
//! must refuse such a key, so this task looks for them and tells the operator. During a
//! rotation, it also finds the keys that still use the previous secret.

use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_net::internal::lock;

use super::S3Port;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Logs the foreign keys whenever they change, and counts them in a metric. Runs until it is
/// dropped.
pub(crate) async fn report(port: Option<&S3Port>, handle: ReplicaHandle) {
    let Some(port) = port else { return std::future::pending().await };
    let client = handle.client().with(Consistency::Stale).waiting_at(handle.id());
    let mut logged = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(keys) = client.access_keys().await else { continue };
        if let Some(previous) = &port.previous_secret {
            let unrotated = keys.iter().filter(|key| previous.has_created(key));
            *lock(&port.unrotated_keys) = unrotated.map(|key| key.label.clone()).collect();
        }
        let foreign = port.foreign(&keys);
        let mismatch = port.secret.mismatch(&foreign);
        if let Some(news) = &mismatch
            && mismatch != logged
        {
            // No finding: the keys fail without changing anything; `settings_differ` finds another secret.
            log::error!("{news}");
        }
        port.metrics.foreign_keys.set(foreign.len() as i64);
        logged = mismatch;
    }
}
