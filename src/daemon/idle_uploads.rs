//! Drops abandoned uploads.
//!
//! A client uploads a large file in chunks, and then sends a command that uses or drops them. Until
//! then, the chunks take space on every server. If the client dies first, that command never comes.
//!
//! So the leader measures, with its own clock, how long each session with uploads has been idle.
//! After a timeout, it closes the session with a replicated command, so that all servers drop the
//! same data.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_engine::internal::prelude::*;
use jangada_files::{Answer, ByteSize, PendingUploads, Query};
use jangada_host::internal::expired;
use tokio::time::Instant;

/// How long a session may be idle before its uploads are dropped. A new leader starts counting
/// again, so it can take up to twice as long after a leader change.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(60);

/// Drops abandoned uploads whenever this server is the leader. Runs until it is dropped.
pub(crate) async fn drop_abandoned(handle: ReplicaHandle) {
    let client = handle.client();
    // Maps each session's `PendingUploads` to the time when it was first seen. That key includes
    // the field `last_used`, so a session that is used again gets a new key, and its timer
    // restarts.
    let mut idle_since = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if handle.cluster_view().leader != Some(handle.id()) {
            idle_since.clear();
            continue;
        }

        // Use a linearizable read, because this server may have been suspended and lost its
        // leadership.
        let Ok(done) = client.query(Query::Uploads).await else { continue };
        let Answer::Uploads(pending) = done.answer else { continue };

        // `expired` updates `idle_since`, and returns the keys that have been in it for at least
        // `IDLE_TIMEOUT`.
        let abandoned = expired(&mut idle_since, IDLE_TIMEOUT, pending.into_iter(), Instant::now());
        for PendingUploads { session, uploads, bytes, .. } in abandoned {
            // If closing fails, the next check tries again.
            if client.close_session(session).await.is_ok() {
                let bytes = ByteSize(bytes);
                log::info!(
                    "discarded {uploads} abandoned uploads ({bytes}): their client has sent \
                     nothing for {} minutes",
                    IDLE_TIMEOUT.as_secs() / 60
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use jangada_engine::{ClockKind, Replica, ReplicaOptions, run};
    use jangada_files::CHUNK_BYTES;
    use jangada_raft::{Configuration, PersistentState, ServerId};
    use jangada_storage::{Identity, MemoryDisk};

    /// One client dies in the middle of an upload, while another continues slowly.
    #[test]
    fn an_upload_whose_client_is_gone_is_dropped() {
        run(ClockKind::Virtual, async {
            let founding = PersistentState::founding(Configuration::new([ServerId(1)]));
            let identity = Identity { cluster: Uuid::from_u128(7), server: ServerId(1) };
            let disk = Box::new(MemoryDisk::new(&founding));
            let server = Replica::start(ReplicaOptions::new(identity, 1, disk)).unwrap();
            actix_rt::spawn(drop_abandoned(server.handle()));
            let stage = async |client: &jangada_engine::Client, upload, offset| {
                let upload = Uuid::from_u128(upload);
                let command = jangada_files::Command::Stage { upload, offset, onto: None };
                client.change(command, &vec![7; CHUNK_BYTES]).await.unwrap();
            };
            let gone = server.handle().client();
            let slow = server.handle().client();
            stage(&gone, 1, 0).await;
            drop(gone);
            for chunk in 0..6 {
                stage(&slow, 2, chunk * CHUNK_BYTES as u64).await;
                tokio::time::sleep(IDLE_TIMEOUT / 2).await;
            }
            let left = slow.query(Query::Uploads).await.unwrap().answer;
            let Answer::Uploads(left) = left else { panic!("{left:?}") };
            assert_eq!(left.len(), 1, "{left:?}");
            assert_eq!((left[0].uploads, left[0].bytes), (1, 6 * CHUNK_BYTES as u64));
            tokio::time::sleep(IDLE_TIMEOUT + 2 * INTERVAL).await;
            assert_eq!(slow.query(Query::Uploads).await.unwrap().answer, Answer::Uploads(vec![]));
        })
        .unwrap();
    }
}
