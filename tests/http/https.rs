//! These tests cover HTTPS for clients and between servers.

use std::process::Command;

use crate::process::{Cluster, ClusterOptions, skip, until};
use crate::raw_client::RawClient;

/// Starts servers that speak HTTPS, or returns `None` if there is no curl on this machine.
fn serving(servers: u64) -> Option<Cluster> {
    if skip::without("curl") {
        return None;
    }
    let flags = &["--https", "--election-timeout", "1500ms..2500ms"];
    Some(Cluster::with_options(ClusterOptions { servers, tls: true, flags, ..Default::default() }))
}

/// Returns what curl prints: the body, then a line with the HTTP version and the status. curl
/// trusts the cluster's authority unless `more` says otherwise.
fn curl(cluster: &Cluster, id: u64, more: &[&str], path: &str) -> String {
    let at = cluster.http(id);
    let port = at.rsplit(':').next().unwrap();
    let name = format!("server{id}.{}.jangada", cluster.uuid);
    let output = Command::new("curl")
        .args(["-sS", "-w", "\n%{http_version} %{http_code}"])
        .args(["--resolve", &format!("{name}:{port}:127.0.0.1")])
        .args(["--cacert", cluster.certs().join("ca.pem").to_str().unwrap()])
        .args(more)
        .arg(format!("https://{name}:{port}{path}"))
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Waits until all servers follow one leader, and returns it.
fn leader(cluster: &Cluster) -> u64 {
    until("all servers follow one leader", || {
        let leaders = cluster.running().into_iter().map(|id| {
            let output = curl(cluster, id, &[], "/v1/cluster");
            let status: serde_json::Value = serde_json::from_str(output.lines().next()?).ok()?;
            status["leader"].as_u64()
        });
        let leaders: Option<Vec<_>> = leaders.collect();
        let leaders = leaders?;
        leaders.iter().all(|leader| *leader == leaders[0]).then_some(leaders[0])
    })
}

/// Clients that trust the cluster's authority can connect, with HTTP/1.1 only, whatever they offer.
#[test]
fn https_uses_the_cluster_certificate() {
    let Some(cluster) = serving(1) else { return };
    leader(&cluster);
    let large = cluster.path("large");
    std::fs::write(&large, vec![b'x'; 3 << 20]).unwrap();
    for version in ["1.1", "2"] {
        let flag = format!("--http{version}");
        let output = curl(&cluster, 1, &[&flag, "-T", large.to_str().unwrap()], "/v1/files/large");
        assert!(output.ends_with("201") || output.ends_with("200"), "{output}");
        let got = curl(&cluster, 1, &[&flag], "/v1/files/large");
        assert!(got.ends_with("x\n1.1 200"), "{}", &got[got.len() - 20..]);
        assert_eq!(got.len(), (3 << 20) + 8);
        let output = curl(&cluster, 1, &[&flag], "/v1/files/../x");
        assert!(output.contains("no_such_route"), "{output}");
    }
    // Clients without the authority fail, and plain HTTP gets no answer.
    assert!(curl(&cluster, 1, &["--cacert", "/dev/null"], "/livez").ends_with("000"));
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(wire.take(9).is_none_or(|bytes| bytes != b"HTTP/1.1 "));
}

/// A renewed certificate may lack the `--host` of the old one.
#[test]
fn unusable_certificate_is_warned_of_at_every_load() {
    let Some(cluster) = serving(1) else { return };
    let warnings = || cluster.log(1).matches("for this server with `--host 127.0.0.1`").count();
    until("it is told", || (warnings() == 1).then_some(()));
    cluster.signal(1, "HUP");
    until("it is told again", || (warnings() == 2).then_some(()));
}

/// As without TLS, a follower forwards what only the leader can do.
#[test]
fn admin_requests_are_forwarded_over_https() {
    let Some(cluster) = serving(3) else { return };
    let first = leader(&cluster);
    let other = first % 3 + 1;
    let third = (first + 1) % 3 + 1;
    let admin_request = |id, path: &str, body: &str| curl(&cluster, id, &["--data", body], path);
    let to_third = format!(r#"{{"to":{third}}}"#);
    let output = admin_request(other, "/v1/cluster/transfer?redirect=true", &to_third);
    assert!(output.contains("not_leader") && output.ends_with(" 307"), "{output}");
    let is_accepted = |path: &str, body: &str| {
        let output = admin_request(other, path, body);
        if !output.ends_with(" 202") {
            crate::process::assert_transient(&output);
        }
        output.ends_with(" 202")
    };
    until("the transfer begins", || is_accepted("/v1/cluster/transfer", &to_third).then_some(()));
    until("the third leads", || (leader(&cluster) == third).then_some(()));
    // The answer comes from the leader.
    let output = admin_request(other, "/v1/cluster/members", r#"{"remove":1,"if":99999}"#);
    assert!(output.contains("\"refused\"") && output.ends_with(" 409"), "{output}");
    until("the leader may change members", || {
        is_accepted("/v1/cluster/members", &format!(r#"{{"remove":{first}}}"#)).then_some(())
    });
    until("two members are left", || {
        let output = curl(&cluster, other, &[], "/v1/cluster");
        let status: serde_json::Value = serde_json::from_str(output.lines().next()?).ok()?;
        (status["members"].as_array()?.len() == 2).then_some(())
    });
}
