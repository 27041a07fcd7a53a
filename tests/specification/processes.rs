//! Validates the black boxes of real server processes.
//!
//! The specification needs every step since the bootstrap, and `kill -9` loses the last records of
//! a black box. So these servers are paused and stopped, but not killed.

use jangada_invariants::blackbox::Recording;
use jangada_invariants::internal::replay_facts;
use jangada_raft::ServerId;
use serde_json::json;

use crate::support::process::{Cluster, ClusterOptions, PATIENCE, request, until};
use crate::trace::Trace;
use crate::validator::Validator;

/// Writes a file through a server until that many writes are acknowledged.
fn write(cluster: &Cluster, id: u64, count: usize) {
    for _ in 0..count {
        until("a write is acknowledged", || {
            let response =
                request(&cluster.http(id), "PUT", "/v1/files/a", "text/plain", "a", PATIENCE);
            response.filter(|(status, _)| matches!(status, 200 | 201))
        });
    }
}

fn stop(cluster: &mut Cluster, id: u64) {
    cluster.signal(id, "TERM");
    let (status, _) = cluster.wait(id);
    assert!(status.success(), "{}", cluster.log(id));
}

#[test]
fn real_servers_take_only_allowed_steps() {
    let flags = &["--snapshot-entries", "50"];
    let mut cluster =
        Cluster::with_options(ClusterOptions { servers: 3, flags, ..Default::default() });
    write(&cluster, 1, 100);

    // A paused leader is deposed, and learns of that when it continues.
    let paused = cluster.leader();
    cluster.signal(paused, "STOP");
    write(&cluster, paused % 3 + 1, 100);
    cluster.signal(paused, "CONT");

    let restarted = cluster.leader();
    stop(&mut cluster, restarted);
    write(&cluster, restarted % 3 + 1, 100);
    cluster.serve(restarted, &[]);

    // A new server recovers, and becomes a voter.
    cluster.make("join", 4, &[]);
    cluster.serve(4, &[]);
    let add = json!({ "add": { "id": 4 } });
    cluster.post_until_accepted("the change begins", 1, "/v1/cluster/members", &add);
    until("four servers vote", || {
        let status = cluster.status(4)?;
        (status["members"].as_array()?.len() == 4 && status["changing"] == false).then_some(())
    });
    write(&cluster, 4, 100);

    let mut recordings = Vec::new();
    for id in 1..=4 {
        stop(&mut cluster, id);
        recordings.push(Recording::open(&cluster.data(id)).unwrap());
    }
    let mut trace = Trace::new([1, 2, 3].map(ServerId));
    let report = replay_facts(&recordings, &mut |fact| trace.add(fact)).unwrap();
    assert!(report.is_equal(), "{report}");

    let verdict = Validator::start().check(&trace);
    assert_eq!(verdict.rejected, None);
    for kind in ["Format", "Recover", "Lead", "Reconfigure", "AssignEntry"] {
        assert!(verdict.accepted.contains_key(kind), "no `{kind}` in {verdict:?}");
    }
}
