//! These tests cover uploads in parts over HTTP, and the limits of the store.

use serde_json::json;

use crate::process::Cluster;
use crate::raw_client::{RawClient, ask, get};

#[test]
fn parts_come_to_any_server_in_any_order_and_again() {
    let cluster = Cluster::insecure(3);
    cluster.leader();
    let begin = || ask(&cluster, 1, "POST", "/v1/uploads/a/b?type=text/csv", &[], b"").good();
    let path = begin().header("location").unwrap().to_owned();
    let put = |server, part: u32, body: &[u8]| {
        ask(&cluster, server, "PUT", &format!("{path}?part={part}"), &[], body)
    };
    let large = vec![b'1'; 600_001];
    let stale = put(1, 3, b"old").good().json();
    let parts = [put(2, 3, b"end"), put(3, 1, &large)].map(|answer| answer.good().json());
    assert_eq!(put(1, 0, b"x").problem(), "bad_parameter");
    assert_eq!(get(&cluster, 2, "/v1/files/a/b").status, 404);
    assert_eq!(get(&cluster, 2, "/v1/uploads?prefix=a/").json()["uploads"][0]["bytes"], 600_004);
    let listed = get(&cluster, 2, &path).json();
    assert_eq!(listed, json!({ "parts": [parts[1], parts[0]] }));

    let complete = |body: &serde_json::Value, header| {
        ask(&cluster, 3, "POST", &path, &[header], body.to_string().as_bytes())
    };
    assert_eq!(complete(&json!({ "parts": [parts[1], stale] }), "A: b").problem(), "no_such_part");
    assert_eq!(complete(&json!({ "parts": parts }), "A: b").problem(), "bad_body");
    assert_eq!(complete(&listed, "If-Match: *").problem(), "precondition_failed");
    for _ in 0..2 {
        assert_eq!(complete(&listed, "Idempotency-Key: mine").status, 201);
    }
    // Somebody else has not made this file.
    assert_eq!(complete(&listed, "Idempotency-Key: other").problem(), "no_such_upload");
    let file = get(&cluster, 1, "/v1/files/a/b");
    let whole = [&large[..], b"end"].concat();
    assert!(file.body == whole);
    assert_eq!(file.header("x-jangada-hash"), Some(&*blake3::hash(&whole).to_string()));
    assert_eq!(file.header("content-type"), Some("text/csv"));

    let other = begin().header("location").unwrap().to_owned();
    assert_eq!(ask(&cluster, 2, "DELETE", &other, &[], b"").status, 204);
    assert_eq!(get(&cluster, 3, &other).problem(), "no_such_upload");
    assert_eq!(get(&cluster, 3, "/v1/uploads").json()["uploads"], json!([]));
}

#[test]
fn a_limit_is_named_before_the_body_is_sent() {
    let cluster = Cluster::alone(&[]);
    let announce = |request: &str, length: u64| {
        let mut wire = RawClient::connect(&cluster, 1);
        wire.send(format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n\
             Content-Length: {length}\r\n\r\n"
        ));
        wire
    };
    ask(&cluster, 1, "PUT", "/v1/files/a", &[], &vec![7; 1 << 20]).good();
    for request in ["PUT /v1/files/b", "POST /v1/files/a/append"] {
        assert_eq!(announce(request, (1 << 30) + 1).line().unwrap(), "HTTP/1.1 100 Continue\r\n");
    }
    let set = |limits: serde_json::Value| {
        ask(&cluster, 1, "POST", "/v1/cluster/limits", &[], limits.to_string().as_bytes())
    };
    assert_eq!(set(json!({ "bytes": 1 })).problem(), "bad_body");
    set(json!({ "file_bytes": 1_u64 << 60, "store_bytes": 1_u64 << 60 })).good();
    let no_disk_has_room = announce("PUT /v1/files/b", 1 << 59).answer().unwrap();
    assert_eq!(no_disk_has_room.problem(), "store_full");
    assert!(
        no_disk_has_room.json()["detail"].as_str().unwrap().contains("the disk of S1 is too full")
    );
    set(json!({ "file_bytes": 3 << 20, "store_bytes": 3 << 20 })).good();
    let limits = get(&cluster, 1, "/v1/cluster/limits").json();
    assert_eq!([&limits["files"], &limits["used_files"]], [10_000_000, 1]);
    for (request, length, code) in [
        ("PUT /v1/files/b", 4 << 20, "too_large"),
        ("POST /v1/files/a/append", 3 << 20, "too_large"),
        ("PUT /v1/files/b", 3 << 20, "store_full"),
    ] {
        let refused = announce(request, length).answer().unwrap();
        assert_eq!(refused.problem(), code, "{request}");
        assert!(refused.json()["detail"].as_str().unwrap().contains("3 MiB"), "{request}");
    }
    let begun = ask(&cluster, 1, "POST", "/v1/uploads/b?size=4000000", &[], b"");
    assert_eq!(begun.problem(), "too_large");
}
