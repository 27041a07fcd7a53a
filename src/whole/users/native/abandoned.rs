//! A final check of the simulation: an upload that nobody commits must not take space forever.
//!
//! A running client must discard its own abandoned uploads, and the leader must discard those of a
//! crashed client. That takes minutes of virtual time, so few runs check it.

use std::time::Duration;

use jangada_files::{Answer, CHUNK_BYTES, Query};
use tokio::time::sleep;

use super::connect;
use crate::cluster::Cluster;
use crate::cluster::waiting::eventually;
use crate::random::Rng;
use crate::violation::Check;

/// How long to wait for the leader to discard the upload of a crashed client. This covers the
/// leader's timeout for an idle upload, plus one interval of its periodic check for such uploads.
const IDLE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(11 * 60);

/// Uploads data without committing it, and checks that the store discards the upload.
pub(crate) async fn check_abandoned_upload(cluster: &Cluster, rng: &mut Rng) -> Check {
    // Check only clusters of one server without corruption. Such a cluster is much cheaper to
    // simulate while idle, and its server stays the leader.
    let is_one_sound_server =
        matches!(&cluster.machines()[..], [only] if !only.is_unreliable.get());
    if !is_one_sound_server || !rng.chance(0.1) {
        return Ok(());
    }

    // Abandon an upload, by dropping its handle `staged` without putting it into a file. The size
    // exceeds one chunk, because the client would not send a smaller upload ahead of the put. The
    // size is also random, and so identifies the upload in the list of uploads.
    let observer = connect(cluster, rng).await;
    let program = connect(cluster, rng).await;
    let size = CHUNK_BYTES as u64 + rng.range(1..CHUNK_BYTES as u64);
    let Ok(staged) = program.upload(None, &mut rng.bytes(size as usize)).await else {
        return Ok(());
    };
    cluster.count("uploads abandoned");
    drop(staged);

    if rng.chance(0.5) {
        // The client crashes, so the leader has to discard the upload.
        drop(program);
        sleep(IDLE_UPLOAD_TIMEOUT).await;
    } else {
        // A client discards its abandoned uploads when it makes its next change. Any change will
        // do, even one that is refused.
        _ = program.delete("no such file").await;
    }

    eventually("space_returns", async || {
        match observer.query(Query::Uploads).await.map(|it| it.answer) {
            Ok(Answer::Uploads(all)) if all.iter().all(|it| it.bytes != size) => Ok(()),
            other => Err(format!("an upload of {size} bytes was abandoned, and is in {other:?}")),
        }
    })
    .await
}
