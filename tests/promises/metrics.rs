//! This test pins the metrics of a server, with their types and labels.

use crate::facts::Facts;
use crate::process::{Cluster, ClusterOptions, PATIENCE, request, until};
use crate::raw_client::{ask, get};

#[test]
fn metrics_stay() {
    let flags = &["--election-timeout", "2s..3s", "--archive-interval", "1s"];
    let options = ClusterOptions {
        servers: 2,
        tls: true,
        s3: true,
        archive: true,
        flags,
        ..Default::default()
    };
    let mut cluster = Cluster::with_options(options);
    let mut facts = Facts::default();
    let mut wait_for = |cluster: &Cluster, id, series: &str| {
        until(series, || {
            // Its answer does not matter: it is counted, as a write or as a refusal.
            ask(cluster, id, "PUT", "/v1/files/a", &["Prefer: wait=1"], b"a");
            let text = String::from_utf8(get(cluster, id, "/metrics").good().body).unwrap();
            add(&text, &mut facts);
            text.contains(series).then_some(())
        });
    };
    // Some series exist only on a leader, after a round trip, or after a refusal.
    let leader = cluster.leader();
    request(&cluster.s3(leader), "GET", "/", "text/plain", "", PATIENCE);
    wait_for(&cluster, leader, "jangada_peer_lag_entries{");
    wait_for(&cluster, leader, "jangada_peer_round_trip_seconds{");
    wait_for(&cluster, leader, "jangada_archive_last_point_age_seconds");
    cluster.kill(3 - leader);
    wait_for(&cluster, leader, "jangada_refusals_total{");
    facts.assert_kept("metrics.txt");
}

/// The labels of a series are a single fact: one more would split it for those who query it.
fn add(text: &str, facts: &mut Facts) {
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' ')) {
            facts.add(name, [format!("type={kind}")]);
        } else if !line.starts_with('#') {
            let (series, _value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let labels = labels.split(',').filter_map(|label| Some(label.split_once('=')?.0));
            let mut labels: Vec<_> = labels.collect();
            labels.sort_unstable();
            facts.add(name, [format!("labels={}", labels.join(","))]);
        }
    }
}
