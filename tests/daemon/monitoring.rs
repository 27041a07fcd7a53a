//! These tests check the files of `packaging/monitoring` with promtool, and with a Prometheus that
//! scrapes a cluster.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use socket2::Socket;

use crate::process::{
    Cluster, ClusterOptions, PATIENCE, output_of, request, reserve_port, shell, skip, until,
};
use crate::signer::Key;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const ALERTS: &str = include_str!("../../packaging/monitoring/alerts.yml");
const ALERT_TESTS: &str = include_str!("monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../packaging/monitoring/dashboard.json");

/// A Prometheus with the alert rules, which scrapes a cluster five times a second.
struct Prometheus {
    process: Child,
    address: String,
    started: u64,
    _port: Socket,
}

impl Prometheus {
    fn scraping(cluster: &Cluster) -> Self {
        let targets: Vec<_> = cluster.running().into_iter().map(|id| cluster.http(id)).collect();
        let settings = json!({
            "global": {"scrape_interval": "200ms", "evaluation_interval": "200ms"},
            "rule_files": [format!("{ROOT}/packaging/monitoring/alerts.yml")],
            "scrape_configs": [{"job_name": "jangada", "static_configs": [{"targets": targets}]}],
        });
        fs::write(cluster.path("prometheus.yml"), settings.to_string()).unwrap();
        let port = reserve_port(0).unwrap();
        let address = port.local_addr().unwrap().as_socket().unwrap().to_string();
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(cluster.path("."))
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self { process, address, started: now(), _port: port }
    }

    /// Returns the series of a query over the whole test, as a panel would ask for them.
    fn series(&self, query: &str) -> Option<Vec<Value>> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let form = format!("query={encoded}&start={}&end={}&step=0.2", self.started, now() + 1);
        let kind = "application/x-www-form-urlencoded";
        let (status, body) =
            request(&self.address, "POST", "/api/v1/query_range", kind, &form, PATIENCE)?;
        assert!(matches!(status, 200 | 503), "{query}: {body}");
        // A long answer comes in chunks, which begin and end with a line break.
        let body: String = if body.starts_with('{') {
            body
        } else {
            body.split("\r\n").skip(1).step_by(2).collect()
        };
        serde_json::from_str::<Value>(&body).ok()?["data"]["result"].as_array().cloned()
    }

    /// Waits until a query has a value that is a number.
    fn await_value(&self, query: &str) {
        until(query, || {
            let series = self.series(query)?;
            let mut values = series.iter().flat_map(|it| it["values"].as_array().unwrap());
            values.any(|value| value[1] != "NaN").then_some(())
        });
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// The queries of the dashboard's variables and panels, as Grafana would send them.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let variables = list(&dashboard["templating"]["list"]).into_iter().filter_map(|variable| {
        let arguments = variable["query"].as_str()?.strip_prefix("label_values(")?;
        let (series, label) = arguments.strip_suffix(')')?.rsplit_once(", ")?;
        Some(format!("count by ({label}) ({series})"))
    });
    let targets = list(&dashboard["panels"]).into_iter().flat_map(|panel| list(&panel["targets"]));
    let panels = targets.map(|target| target["expr"].as_str().unwrap().to_owned());
    let filled = variables.chain(panels).map(|query| {
        query
            .replace("$job", "jangada")
            .replace("$instance", ".*")
            .replace("$__rate_interval", "1m")
    });
    filled.collect()
}

/// A cluster that has every metric, and whose leader stays if the machine pauses for a moment.
fn with_s3(servers: u64) -> (Cluster, Key) {
    let flags = &["--election-timeout", "2s..3s"];
    let options =
        ClusterOptions { servers, tls: true, s3: true, archive: true, flags, ..Default::default() };
    let cluster = Cluster::with_options(options);
    let key = Key::create(&cluster, cluster.leader(), "all --read *");
    (cluster, key)
}

#[test]
fn promtool_accepts_the_metrics() {
    if skip::without("promtool") || skip::without("prometheus") {
        return;
    }
    let (cluster, key) = with_s3(2);
    key.ask(&cluster.s3(1), "GET", "/", "");
    for id in [1, 2] {
        let curl = format!("curl -fsS --noproxy '*' http://{}", cluster.http(id));
        let script = format!("{curl}/v1/files; {curl}/metrics | promtool check metrics 2>&1");
        output_of(shell(&script, Path::new("/")));
    }
}

#[test]
fn every_alert_fires_in_its_case() {
    for alert in ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(ALERT_TESTS.contains(alert), "{alert} has no test");
    }
    if !skip::without("promtool") {
        let script = "promtool test rules tests/daemon/monitoring/alerts.yml 2>&1";
        output_of(shell(script, Path::new(ROOT)));
    }
}

#[test]
fn dashboard_and_alerts_have_their_data_from_a_cluster() {
    if skip::without("promtool") || skip::without("prometheus") {
        return;
    }
    let (mut cluster, key) = with_s3(3);
    let leader = cluster.leader();
    let prometheus = Prometheus::scraping(&cluster);
    prometheus.await_value("sum(up) == 3 and count(jangada_peer_round_trip_seconds) == 6");
    let write = |cluster: &Cluster| {
        request(&cluster.http(leader), "PUT", "/v1/files/a", "text/plain", "text", PATIENCE)
    };
    assert_eq!(write(&cluster).unwrap().0, 201);
    // A rate needs a series to grow between two scrapes.
    let list_buckets = || assert_eq!(key.ask(&cluster.s3(leader), "GET", "/", "").status, 200);
    list_buckets();
    prometheus.await_value("jangada_s3_requests_total");
    list_buckets();

    // The tests of the rules invent their series, so they would not notice a wrong name.
    let words = ALERTS.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let (of_leader, metrics): (BTreeSet<_>, _) = words
        .filter(|word| word.starts_with("jangada_"))
        .partition(|name| name.contains("archive"));
    for name in of_leader {
        prometheus.await_value(name);
    }

    // Some series begin with a failure.
    for id in cluster.running().into_iter().filter(|id| *id != leader) {
        cluster.kill(id);
    }
    for alert in ["JangadaServerDown", "JangadaPeerDisconnected", "JangadaNoLeader"] {
        prometheus.await_value(&format!("ALERTS{{alertname=\"{alert}\"}}"));
    }
    // Until the leader has stepped down, the outcome is unknown instead.
    until("a write is refused", || write(&cluster).filter(|(status, _)| *status == 503));

    let queries = dashboard_queries();
    assert_eq!(queries.len(), DASHBOARD.matches("\"expr\"").count() + 2);

    for query in queries.iter().map(String::as_str).chain(metrics) {
        prometheus.await_value(query);
    }
}

#[test]
fn the_root_leads_a_browser_to_paths_that_exist() {
    let cluster = Cluster::alone(&[]);
    let (status, page) = cluster.get(1, "/").unwrap();
    assert!(status == 200 && page.contains("jangada web --connect"), "{status} {page}");
    let links: Vec<_> =
        page.split("href=\"").skip(1).filter_map(|it| it.split('"').next()).collect();
    assert!(links.contains(&"v1/files"), "{links:?}");
    for link in links {
        until(link, || cluster.get(1, &format!("/{link}")).filter(|(status, _)| *status == 200));
    }
}
