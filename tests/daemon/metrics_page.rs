//! Generates docs/metrics.md. The descriptions come from a running server. The types and labels come
//! from the list of promised metrics.

use crate::generated::assert_current;
use crate::process::{Cluster, ClusterOptions, PATIENCE, request, until};

const PROMISED: &str = include_str!("../golden/promises/metrics.txt");

const INTRODUCTION: &str = "\
Each server exports these metrics at `/metrics`, in the Prometheus or OpenMetrics text format.
[Monitoring](monitoring.md#prometheus-and-grafana) shows how to scrape them.

| metric | type | labels | description |
|---|---|---|---|
";

fn after<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(start))
}

#[test]
fn the_page_is_current() {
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
    let leader = cluster.leader();
    request(&cluster.s3(leader), "GET", "/", "text/plain", "", PATIENCE);
    let address = cluster.http(leader);
    let mut exported = String::new();
    let mut wait_for = |series: &str| {
        until(series, || {
            request(&address, "PUT", "/v1/files/a", "text/plain", "a", PATIENCE);
            exported += &request(&address, "GET", "/metrics", "text/plain", "", PATIENCE)?.1;
            exported.find(series)
        })
    };
    wait_for("jangada_peer_lag_entries{");
    wait_for("jangada_peer_round_trip_seconds{");
    wait_for("jangada_archive_last_point_age_seconds");
    cluster.kill(3 - leader);
    wait_for("jangada_refusals_total{");

    let mut page = INTRODUCTION.to_owned();
    for (front, kind) in PROMISED.lines().filter_map(|line| line.split_once(" type=")) {
        let (name, _) = front.split_once(':').unwrap();
        let help = after(&exported, &format!("# HELP {name} ")).expect(name);
        let (shown, series) = match kind {
            "counter" => ("_total", "_total"),
            "info" => ("_info", "_info"),
            "histogram" => ("", "_count"),
            _ => ("", ""),
        };
        let labels = after(PROMISED, &format!("{name}{series}: labels=")).unwrap_or_default();
        let labels = labels.split(' ').next().unwrap();
        page += &format!("| `{name}{shown}` | {kind} | {} | {help} |\n", labels.replace(',', ", "));
    }
    assert_current("metrics.md", "Metrics", &page);
}
