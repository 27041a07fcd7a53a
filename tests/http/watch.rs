//! These tests read watches, both by hand and with the usual clients of server-sent events.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command};

use serde_json::json;

use crate::process::{Cluster, ClusterOptions, jangada, send_signal, skip, until};
use crate::raw_client::{RawClient, ask, get};

/// Returns the lines of all events up to one that contains `last`.
fn events(wire: &mut RawClient, last: &str) -> Vec<String> {
    let mut lines = Vec::new();
    loop {
        let chunk = wire.chunk().expect("the watch goes on");
        lines.extend(String::from_utf8(chunk).unwrap().lines().map(str::to_owned));
        if lines.iter().any(|line| line.contains(last)) {
            return lines;
        }
    }
}

/// Starts a watch and reads the headers of the response.
fn watch(cluster: &Cluster, id: u64, target: &str, more: &str) -> RawClient {
    cluster.await_ready(id);
    let mut wire = RawClient::connect(cluster, id);
    wire.send(format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n{more}\r\n"));
    let mut lines = Vec::new();
    loop {
        let line = wire.line().unwrap().trim().to_lowercase();
        if line.is_empty() {
            break;
        }
        lines.push(line);
    }
    assert!(lines[0].contains("200") && lines.contains(&"content-type: text/event-stream".into()));
    // The server would not read all of a later request on it.
    assert!(lines.contains(&"connection: close".into()), "{lines:?}");
    wire
}

/// The body of a watch never ends, so `HEAD` must not wait for it; the connection stays usable.
#[test]
fn head_of_a_watch_returns_at_once() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let head = wire.ask("HEAD", "/v1/watch", &[], b"").good();
    assert_eq!(head.header("content-type"), Some("text/event-stream"));
    // Tells a proxy not to buffer the events.
    assert_eq!(head.header("x-accel-buffering"), Some("no"));
    let metrics = wire.ask("GET", "/metrics", &[], b"").good().body;
    assert!(String::from_utf8(metrics).unwrap().contains("\njangada_http_watches 0\n"));
}

/// An HTTP/1.0 client would take the chunk headers for part of the content.
#[test]
fn watch_over_http_1_0_is_not_chunked() {
    let mut cluster = Cluster::alone(&[]);
    ask(&cluster, 1, "PUT", "/v1/files/a", &[], b"x").good();
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("GET /v1/watch?from=0 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
    let mut lines = std::iter::from_fn(|| wire.line());
    let head: Vec<_> = lines.by_ref().take_while(|line| line != "\r\n").collect();
    assert!(head[0].starts_with("HTTP/1.0 200 "), "{head:?}");
    let framed = |line: &String| line.contains("chunked") || line.contains("keep-alive");
    assert!(!head.iter().any(framed), "{head:?}");
    assert!(lines.next().unwrap().starts_with("id: "));
    cluster.signal(1, "TERM");
    let rest: Vec<_> = lines.collect();
    let is_event = |line: &String| line == "\n" || line.contains(':');
    assert!(rest.iter().all(is_event), "{rest:?}");
    assert!(cluster.wait(1).0.success());
}

/// Snapshots compact the log, but not the history that watches read.
#[test]
fn watch_history_reaches_back_before_snapshots() {
    let cluster = Cluster::alone(&["--snapshot-keep", "0"]);
    for name in ["a", "b", "c"] {
        ask(&cluster, 1, "PUT", &format!("/v1/files/{name}"), &[], b"x").good();
        let covered = || cluster.status(1)?["snapshot_index"].as_u64();
        let before = covered().unwrap();
        ask(&cluster, 1, "POST", "/v1/cluster/snapshot", &[], b"").good();
        until("it is taken", || (covered()? > before).then_some(()));
    }
    let mut wire = watch(&cluster, 1, "/v1/watch?from=0", "");
    let lines = events(&mut wire, r#""name":"c""#);
    assert!(lines.iter().any(|line| line.contains(r#""name":"a""#)), "{lines:?}");
}

/// The watch may break off before the first event. With this index it resumes without missing any.
#[test]
fn new_watch_reports_its_start_index() {
    let cluster = Cluster::alone(&[]);
    let mut wire = watch(&cluster, 1, "/v1/watch", "");
    ask(&cluster, 1, "PUT", "/v1/files/a", &[], b"x").good();
    let first = String::from_utf8(wire.chunk().unwrap()).unwrap();
    // Clients of the first release take any data that is not empty for a change.
    let id =
        first.strip_prefix("event: progress\nid: ").and_then(|it| it.strip_suffix("\ndata:\n\n"));
    let id = id.unwrap_or_else(|| panic!("{first}"));
    let mut wire = watch(&cluster, 1, "/v1/watch", &format!("Last-Event-ID: {id}\r\n"));
    events(&mut wire, r#""name":"a""#);
}

#[test]
fn watch_resumes_at_another_server() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let change = |cluster: &Cluster, id, name: &str| {
        ask(cluster, id, "PUT", &format!("/v1/files/{name}"), &[], b"x").good().json()
    };
    let other = leader % 3 + 1;
    let mut wire = watch(&cluster, leader, "/v1/watch?prefix=a", "");
    change(&cluster, other, "b/1");
    let first = change(&cluster, other, "a/1")["index"].as_u64().unwrap();
    let lines = events(&mut wire, "a/1");
    assert!(!lines.iter().any(|line| line.contains("b/1")), "{lines:?}");
    assert!(lines.contains(&format!("id: {first}")), "{lines:?}");
    cluster.kill(leader);
    until("somebody leads", || {
        let put = ask(&cluster, other, "PUT", "/v1/files/a/2", &[], b"x");
        (put.status < 300).then_some(())
    });
    let mut rest = String::new();
    let _ = wire.stream.read_to_string(&mut rest);
    let seen = format!("Last-Event-ID: {first}\r\n");
    let mut wire = watch(&cluster, other, "/v1/watch?prefix=a", &seen);
    change(&cluster, other, "a/3");
    let lines = events(&mut wire, "a/3").join("\n");
    assert!(!lines.contains("a/1") && lines.matches("\"a/2\"").count() >= 1, "{lines}");
    let bad = ask(&cluster, other, "GET", "/v1/watch", &["Last-Event-ID: x"], b"");
    assert_eq!((bad.status, bad.problem().as_str()), (400, "bad_header"));
    // A server that shuts down cleanly ends its watches.
    cluster.signal(other, "TERM");
    let mut rest = Vec::new();
    wire.stream.read_to_end(&mut rest).unwrap();
    assert!(rest.ends_with(b"0\r\n\r\n"), "{:?}", String::from_utf8_lossy(&rest));
    assert!(cluster.wait(other).0.success());
}

/// A program that prints what it watches into a file. It is killed when this is dropped.
struct Follower(Child, tempfile::NamedTempFile);

impl Follower {
    fn start(command: &mut Command) -> Self {
        let output = tempfile::NamedTempFile::new().unwrap();
        Self(command.stdout(File::create(output.path()).unwrap()).spawn().unwrap(), output)
    }

    /// Waits until it has printed this, and returns all that it has printed.
    fn wait_for(&self, text: &str) -> String {
        until(text, || fs::read_to_string(self.1.path()).ok().filter(|all| all.contains(text)))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until a watch ends with its position, and checks that the next one is refused.
fn assert_ends(cluster: &Cluster, id: u64, mut wire: RawClient) {
    let last = std::iter::from_fn(|| wire.chunk()).last().unwrap();
    let last = String::from_utf8(last).unwrap();
    assert!(last.contains("may be out of date") && last.contains("event: progress"), "{last}");
    let refused = get(cluster, id, "/v1/watch");
    assert_eq!(refused.status, 503);
    assert!(refused.json()["detail"].as_str().unwrap().contains("may be out of date"));
}

#[test]
fn a_server_that_is_cut_off_or_removed_sends_its_watchers_away() {
    let flags = &["--chaos"];
    let cluster = Cluster::with_options(ClusterOptions { servers: 3, flags, ..Default::default() });
    let leader = cluster.leader();
    let other = leader % 3 + 1;
    let third = (leader + 1) % 3 + 1;
    let put = |name: &str| {
        let target = format!("/v1/files/{name}");
        until(name, || {
            (ask(&cluster, other, "PUT", &target, &[], b"x").status < 300).then_some(())
        });
    };
    let endpoints = [leader, other].map(|id| cluster.http(id)).join(",");
    let follower =
        Follower::start(&mut jangada(&["watch", "--from", "0", "--endpoints", &endpoints]));
    let wires = [leader, third].map(|id| watch(&cluster, id, "/v1/watch", ""));
    let [of_leader, of_third] = wires;
    put("before");
    follower.wait_for("before");
    cluster.disturb(&format!("partition {leader} | {other},{third}"));
    put("later");
    assert_ends(&cluster, leader, of_leader);
    assert_eq!(follower.wait_for("later").matches("before").count(), 1);
    cluster.disturb("heal");
    cluster.post_until_accepted(
        "it is removed",
        other,
        "/v1/cluster/members",
        &json!({ "remove": third }),
    );
    assert_ends(&cluster, third, of_third);
}

/// Neither has seen a change when the connection breaks. Then the server restarts from a snapshot
/// that is later than the last change that they have seen.
#[test]
fn eventsource_and_httpx_sse_miss_nothing() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tools = root.join("target/tools/sse");
    let programs = root.join("tests/http/followers");
    if !tools.join("python/bin/python").exists() {
        skip::because("eventsource (Node.js) and httpx-sse (Python) are not installed");
        return;
    }
    let mut cluster = Cluster::alone(&[]);
    let url = format!("http://{}/v1/watch?prefix=a", cluster.http(1));
    let mut node = Command::new("node");
    let mut python = Command::new(tools.join("python/bin/python"));
    node.env("NODE_PATH", tools.join("javascript/node_modules")).arg(programs.join("follow.cjs"));
    python.arg(programs.join("follow.py"));
    let followers = [node, python].map(|mut command| Follower::start(command.arg(&url)));
    let wait_for = |text| followers.each_ref().map(|follower| follower.wait_for(text));
    // While they are stopped, they cannot come back before the change.
    let while_away = |cluster: &mut Cluster, signal, name: &str| {
        for follower in &followers {
            send_signal(follower.0.id(), "STOP");
        }
        cluster.signal(1, signal);
        cluster.wait(1);
        cluster.serve(1, &[]);
        ask(cluster, 1, "PUT", &format!("/v1/files/{name}"), &[], b"x").good();
        for follower in &followers {
            send_signal(follower.0.id(), "CONT");
        }
    };
    wait_for("progress");
    while_away(&mut cluster, "KILL", "a1");
    wait_for("change a1");
    let index = ask(&cluster, 1, "PUT", "/v1/files/b", &[], b"x").good().json()["index"].as_u64();
    ask(&cluster, 1, "POST", "/v1/cluster/snapshot", &[], b"").good();
    until("it is taken", || (cluster.status(1)?["snapshot_index"].as_u64() >= index).then_some(()));
    while_away(&mut cluster, "TERM", "a2");
    for printed in wait_for("change a2") {
        let changes: Vec<_> = printed.lines().filter_map(|it| it.strip_prefix("change ")).collect();
        assert_eq!(changes, ["a1", "a2"]);
    }
}
