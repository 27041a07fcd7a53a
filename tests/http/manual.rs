//! Runs the commands shown in docs/http.md.

use crate::process::{Cluster, output_of, shell, skip};
use crate::support::manual::blocks_in;

const PAGE: &str = include_str!("../../docs/http.md");

/// One shell runs all blocks of commands, with curl, on one cluster.
#[test]
fn documented_commands_succeed() {
    if skip::without("curl") {
        return;
    }
    let cluster = Cluster::start(3);
    cluster.leader();
    let folder = tempfile::tempdir().unwrap();
    let page = blocks_in("sh", PAGE).concat();
    assert!(page.matches("curl").count() >= 20, "the page has lost its commands");
    for id in cluster.running() {
        cluster.await_ready(id);
        let script = page.replace("127.0.0.1:3001", &cluster.http(id));
        output_of(shell(&format!("set -x\n{script}"), folder.path()));
        let copy = std::fs::read_to_string(folder.path().join("copy.txt")).unwrap();
        assert!(copy.starts_with("first line\n"), "{copy}");
    }
}
