//! These tests cover the S3 port of a server process. The protocol has its tests in `src/s3`, and
//! real clients have theirs in `tests/s3`.

mod backups;
mod keys;
mod port;

use crate::process::{Cluster, ClusterOptions};
use crate::signer::Key;

const OK: (u16, &str) = (200, "");

/// A cluster with the bucket `notes`, and a key that may do everything.
fn start(servers: u64, flags: &'static [&'static str]) -> (Cluster, Key) {
    let options = ClusterOptions { servers, flags, s3: true, ..Default::default() };
    let cluster = Cluster::with_options(options);
    let key = Key::create(&cluster, cluster.leader(), "all --admin *");
    assert_eq!(key.ask(&cluster.s3(1), "PUT", "/notes", "").outcome(), OK);
    (cluster, key)
}
