//! These tests cover locks over HTTP, and changes that are fenced by a lock's token.

use jangada::files::CHUNK_BYTES;

use crate::process::{Cluster, until};
use crate::raw_client::{Answer, RawClient, ask, get};

/// Returns the header with the token of a lock that has been granted.
fn header_of(granted: Answer) -> String {
    format!("If-Lock: {}", granted.good().json()["token"].as_str().unwrap())
}

fn take(cluster: &Cluster, name: &str) -> String {
    header_of(ask(cluster, 1, "PUT", &format!("/v1/locks/{name}?ttl=1h"), &[], b"first"))
}

fn post(cluster: &Cluster, action: &str, headers: &[&str]) -> Answer {
    ask(cluster, 1, "POST", &format!("/v1/lock/{action}"), headers, b"")
}

/// Waits until so many requests are being answered, besides the one that asks.
fn until_waiting(cluster: &Cluster, count: u64) {
    let in_flight = || cluster.metric(1, "jangada_http_requests_in_flight");
    until("so many wait", || (in_flight()? == count + 1).then_some(()));
}

/// Sends a request, and leaves its answer to be read.
fn begin(cluster: &Cluster, request: &str, header: &str) -> RawClient {
    let mut client = RawClient::connect(cluster, 1);
    client.send(format!("{request} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n\r\n"));
    client
}

fn waiter(cluster: &Cluster, name: &str, ttl: &str) -> RawClient {
    begin(cluster, &format!("PUT /v1/locks/{name}?ttl={ttl}&wait=1h"), "Content-Length: 0")
}

#[test]
fn a_lock_has_one_holder_who_is_seen_by_all() {
    let cluster = Cluster::alone(&[]);
    assert_eq!(get(&cluster, 1, "/v1/locks/a/stat").problem(), "no_such_file");
    let lock = take(&cluster, "a");
    let holder = get(&cluster, 1, "/v1/locks/a");
    assert_eq!(
        (&holder.json()["value"], &holder.json()["ttl_ms"]),
        (&"first".into(), &3_600_000.into())
    );
    assert_eq!(header_of(holder), lock);
    assert_eq!(get(&cluster, 1, "/v1/files/a/stat").json()["ttl_ms"], 3_600_000);
    assert_eq!(get(&cluster, 1, "/v1/files").json()["files"][0]["ttl_ms"], 3_600_000);
    for target in ["/v1/locks/a", "/v1/locks/a?wait=200ms"] {
        let refused = ask(&cluster, 1, "PUT", target, &[], b"second");
        assert_eq!(refused.problem(), "lock_held");
        assert_eq!(refused.json()["detail"], "the lock `a` is held by `first`");
    }
    post(&cluster, "renew", &[&lock]).good();
    let present = header_of(ask(&cluster, 1, "PUT", "/v1/locks/a?ttl=1h&replace=true", &[], b""));
    for action in ["renew", "release"] {
        assert_eq!(post(&cluster, action, &[&lock]).problem(), "lock_lost");
    }
    post(&cluster, "release", &[&present]).good();
    assert_eq!(get(&cluster, 1, "/v1/locks/a?wait=50ms").problem(), "no_such_file");
}

#[test]
fn every_change_can_be_fenced() {
    let cluster = Cluster::alone(&[]);
    let lost = take(&cluster, "lock");
    let large = vec![7; 2 * CHUNK_BYTES + 1];
    post(&cluster, "release", &[&lost]).good();
    let held = take(&cluster, "lock");
    let other = ask(&cluster, 1, "PUT", "/v1/files/other", &[], b"").good();
    let over = format!(r#"{{"to":"other","replace":{}}}"#, other.header("etag").unwrap());
    for (method, path, body) in [
        ("PUT", "d/a", &b"small"[..]),
        ("PUT", "d/a", &large),
        ("POST", "d/a/append", b"small"),
        ("POST", "d/a/append", &large),
        ("POST", "d/a/rename", br#"{"to":"d/b"}"#),
        ("POST", "d/rename", br#"{"to":"e","folder":true}"#),
        ("POST", "e/b/rename", over.as_bytes()),
        ("DELETE", "other", b""),
    ] {
        let files = || get(&cluster, 1, "/v1/files").json()["files"].clone();
        let target = format!("/v1/files/{path}?fenced=true");
        let before = files();
        assert_eq!(ask(&cluster, 1, method, &target, &[&lost], body).problem(), "lock_lost");
        assert_eq!(files(), before, "{method} {path}");
        ask(&cluster, 1, method, &target, &[&held], body).good();
        assert_ne!(files(), before, "{method} {path}");
    }
    assert_eq!(ask(&cluster, 1, "PUT", "/v1/locks/inner", &[&lost], b"").problem(), "lock_lost");
}

#[test]
fn invalid_requests_are_refused_and_no_fence_is_ignored() {
    let cluster = Cluster::alone(&[]);
    let lock = take(&cluster, "lock");
    ask(&cluster, 1, "PUT", "/v1/files/plain", &[], b"").good();
    for (request, headers, code, detail) in [
        ("PUT /v1/files/a", &[lock.as_str()][..], "bad_parameter", "fenced=true"),
        ("PUT /v1/files/a?fenced=true", &[], "bad_header", "needs the header"),
        ("PUT /v1/files/a?fenced=true", &["If-Lock: 7"], "bad_header", "`@`"),
        ("PUT /v1/files/a?fenced=true", &[&lock, &lock], "bad_header", "more than once"),
        ("GET /v1/files/plain", &[&lock], "bad_header", "only for"),
        ("POST /v1/cluster/snapshot", &[&lock], "bad_header", "only for"),
        ("POST /v1/lock/renew", &[], "bad_header", "needs the header"),
        ("PUT /v1/locks/lock?ttl=999ms&wait=1h", &[], "bad_parameter", "from 1 s"),
        ("PUT /v1/locks/a?ttl=25h", &[], "bad_parameter", "at most 24h"),
        ("PUT /v1/locks/a?wait=10", &[], "bad_parameter", "needs a unit"),
        ("PUT /v1/locks/a//b", &[], "bad_name", "not valid"),
        ("PUT /v1/locks/plain?wait=1h", &[], "name_exists", "not a lock"),
    ] {
        let (method, target) = request.split_once(' ').unwrap();
        let refused = ask(&cluster, 1, method, target, headers, b"");
        assert_eq!(refused.problem(), code, "{request}");
        assert!(refused.json()["detail"].as_str().unwrap().contains(detail), "{}", refused.json());
    }
    assert_eq!(ask(&cluster, 1, "PUT", "/v1/locks/a", &[], &[b'x'; 4097]).problem(), "too_large");
}

#[test]
fn a_retry_gets_the_same_lock_but_never_one_that_is_gone() {
    let cluster = Cluster::alone(&[]);
    let acquire = |key: &str, more: &str| {
        let key = format!("Idempotency-Key: {key}");
        let target = format!("/v1/locks/a?ttl=1h{more}");
        ask(&cluster, 1, "PUT", &target, &[&key], b"same value")
    };
    let lock = header_of(acquire("one", ""));
    for more in ["", "&wait=1h", "&replace=true"] {
        assert_eq!(header_of(acquire("one", more)), lock, "{more}");
    }
    assert_eq!(acquire("other", "").problem(), "lock_held");
    let change = |lock: &str| {
        ask(&cluster, 1, "PUT", "/v1/files/b?fenced=true", &[lock, "Idempotency-Key: put"], b"")
    };
    let stored = change(&lock).good();
    for _ in 0..2 {
        post(&cluster, "release", &[&lock, "Idempotency-Key: release"]).good();
    }
    assert_eq!(change(&lock).good().body, stored.body, "it was made while the lock was held");
    let again = header_of(acquire("one", ""));
    assert_ne!(again, lock);
    assert_eq!(change(&again).problem(), "key_reused");
}

#[test]
fn a_waiter_that_disconnects_holds_nothing() {
    let cluster = Cluster::alone(&[]);
    let lock = take(&cluster, "a");
    let leaving = waiter(&cluster, "a", "1h");
    until_waiting(&cluster, 1);
    let mut staying = waiter(&cluster, "a", "2h");
    until_waiting(&cluster, 2);
    drop(leaving);
    until_waiting(&cluster, 1);
    post(&cluster, "release", &[&lock]).good();
    let granted = staying.answer().unwrap();
    assert_eq!(granted.json()["ttl_ms"], 7_200_000);
    // Its connection is an ordinary one again.
    staying.ask("POST", "/v1/lock/release", &[&header_of(granted)], b"").good();
}

#[test]
fn a_release_wakes_no_herd() {
    const WAITERS: u64 = 16;
    let cluster = Cluster::alone(&[]);
    let mut lock = take(&cluster, "a");
    let index = || get(&cluster, 1, "/v1/files").json()["index"].as_u64().unwrap();
    let _waiters: Vec<_> = (0..WAITERS).map(|_| waiter(&cluster, "a", "1h")).collect();
    until_waiting(&cluster, WAITERS);
    let before = index();
    for _ in 0..WAITERS {
        post(&cluster, "release", &[&lock]).good();
        lock = header_of(get(&cluster, 1, "/v1/locks/a?wait=1h"));
    }
    // Two for each hand-over, and more on a machine that stalls. A herd would take 152.
    let entries = index() - before;
    assert!(entries < 6 * WAITERS, "{entries} entries");
}

#[test]
fn the_end_of_a_lock_can_be_waited_for() {
    let cluster = Cluster::alone(&[]);
    for (method, action, body) in
        [("DELETE", "", ""), ("POST", "/rename", r#"{"to":"b"}"#), ("PUT", "", "")]
    {
        let mut watcher = begin(&cluster, "GET /v1/locks/a?wait=1h", &take(&cluster, "a"));
        until_waiting(&cluster, 1);
        ask(&cluster, 1, method, &format!("/v1/files/a{action}"), &[], body.as_bytes()).good();
        assert_eq!(watcher.answer().unwrap().problem(), "lock_lost", "{method}");
    }
}

#[test]
fn waiters_leave_room_for_the_holder_and_are_sent_away_by_a_shutdown() {
    let cluster = Cluster::alone(&["--http-connections", "16"]);
    let lock = take(&cluster, "a");
    let waiters: Vec<_> = (0..4).map(|_| waiter(&cluster, "a", "1h")).collect();
    until_waiting(&cluster, 4);
    assert_eq!(waiter(&cluster, "a", "1h").answer().unwrap().problem(), "overloaded");
    post(&cluster, "renew", &[&lock]).good();
    cluster.signal(1, "TERM");
    for mut waiter in waiters {
        assert_eq!(waiter.answer().unwrap().status, 503);
    }
}
