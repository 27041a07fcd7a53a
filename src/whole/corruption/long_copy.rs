//! A test on the whole-server simulation. Before a server copies a file, it verifies the stored
//! bytes. This test makes that verification take longer than any timeout of the server or the
//! client, and checks that the copy still has the right outcome.

use std::time::Duration;

use jangada_client::Precondition;
use jangada_files::Attributes;
use jangada_raft::ServerId;
use tokio::time::Instant;

use super::model::succeeds;
use super::{corrupt_disk, open_archive, take_snapshots};
use crate::cluster::Cluster;
use crate::cluster::waiting::heal;
use crate::network::{Effect, Hosts};
use crate::operator;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, ensure};

const FILE_BYTES: usize = 36 << 20;
/// The delay of the slow link. Each step of a verification at a follower takes a round trip to the
/// leader.
const DELAY: Duration = Duration::from_millis(500);
/// The copy must take longer than this, or the test would not exercise the timeouts.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Runs the test in a new cluster of three servers, which shares only its trace with `parent`.
pub(super) async fn run(parent: &Cluster, rng: &mut Rng) -> Check {
    let mut setup = Setup::random(rng);
    setup.founders = (1..=3).map(ServerId).collect();
    setup.init_level = None;
    setup.has_archive = false;
    let cluster = &parent.unrelated(setup, open_archive, rng);
    // Bootstrap the cluster, and wait until it is healthy.
    operator::found(cluster, rng)?;
    heal(cluster, rng).await?;

    let content = rng.bytes(FILE_BYTES);
    let client = cluster.client(rng);
    succeeds(client.put_bytes("large", content.clone(), Attributes::default()).await)?;
    take_snapshots(cluster, rng).await;

    // Slow down the link between the leader and one follower, and send the requests there.
    let (leaders, followers): (Vec<_>, _) =
        cluster.machines().into_iter().partition(|it| it.leads());
    let slow = Effect::Slow { delay: DELAY, bytes_per_ms: 100_000 };
    let leader = Hosts::only(leaders[0].id.0);
    let follower = Hosts::only(followers[0].id.0);
    let _slow_link = cluster.network.between(leader, follower, slow);
    let client = cluster.client_of(&followers[..1], rng);

    // A copy of intact bytes must succeed, although it outlasts the timeouts.
    let began = Instant::now();
    succeeds(client.copy("large", "first", None, Precondition::Absent).await)?;
    let took = began.elapsed();
    ensure!(took > LONGEST_TIMEOUT, "copy_takes_long", "the copy has taken only {took:?}");

    // Zero the file's last 16 bytes on every disk. A copy must then be refused.
    let last_bytes = &content[FILE_BYTES - 16..];
    for machine in cluster.machines() {
        corrupt_disk(cluster, &machine, &[0; 16], last_bytes)?;
    }
    // Before it refuses, the server searches its peers for intact bytes. Over the slow link, that
    // takes several attempts, so give the client more time.
    let client = client.with_timeout(Duration::from_secs(120));
    let copied = client.copy("large", "second", None, Precondition::Absent).await;
    let is_refused = copied.as_ref().is_err_and(|error| error.code() == "damaged");
    ensure!(is_refused, "corruption_is_contained", "a copy of corrupted bytes gives {copied:?}");
    Ok(())
}
