//! These tests pin the paths of the HTTP API, with their methods and their parameters.

use crate::process::Cluster;
use crate::raw_client::{RawClient, ask};

const NEW_TOKEN: &str = r#"{"name":"a","roles":["read"],"rate":1,
    "hash":"sha256:0000000000000000000000000000000000000000000000000000000000000000"}"#;

/// Requests in the order in which they are sent: method, target, body, and the answer's status.
/// Unknown parameters are refused, so each one that is named here is known.
const REQUESTS: &[(&str, &str, &str, u16)] = &[
    ("PUT", "/v1/files/a/b?replace=false&redirect=true", "text", 201),
    ("PUT", "/v1/files/a/b", "text", 200),
    ("POST", "/v1/files/a/b/append?by=name&redirect=false", "more", 200),
    ("GET", "/v1/files/a/b?consistency=linearizable&by=any&redirect=true", "", 200),
    ("GET", "/v1/files/a/b?consistency=lease", "", 200),
    ("GET", "/v1/files/a/b?at=1", "", 404),
    ("GET", "/v1/files/a/b/stat?consistency=stale&by=any&redirect=true", "", 200),
    ("GET", "/v1/files/a/b/stat?at=1", "", 404),
    ("GET", "/v1/files?after=a&limit=1&consistency=stale&redirect=true", "", 200),
    ("POST", "/v1/files/a/b/rename?by=any&redirect=true", r#"{"to":"a/c"}"#, 200),
    ("POST", "/v1/files/a/rename", r#"{"to":"d","folder":true}"#, 204),
    ("DELETE", "/v1/files/d/c?by=any&redirect=true", "", 204),
    ("PUT", "/v1/files/e?modified=2026-05-01T12:00:00Z&mode=644&type=a/b&meta.a=b", "", 201),
    ("PUT", "/v1/attributes/e?s3_etag=a&s3_checksum=b&s3_header.expires=0", "", 200),
    ("POST", "/v1/copy/f?from=e&attributes=given&replace=false", "", 201),
    ("GET", "/v1/files?prefix=e&delimiter=/", "", 200),
    ("POST", "/v1/delete", r#"{"names":["e","f"]}"#, 200),
    ("POST", "/v1/uploads/e?size=1&mode=644", "", 201),
    ("GET", "/v1/uploads?prefix=e&after=e&after_id=00000000000000000000000000000001", "", 200),
    // There is no such upload.
    ("PUT", "/v1/upload/00000000000000000000000000000001/e?part=1&at=0", "x", 404),
    ("GET", "/v1/cluster/limits", "", 200),
    ("POST", "/v1/cluster/limits", r#"{"file_bytes":9999,"store_bytes":9999,"files":99}"#, 200),
    ("PUT", "/v1/locks/a/b?ttl=1h&wait=1s&replace=false", "value", 201),
    ("GET", "/v1/locks/a/b?wait=1s", "", 200),
    // They lack a token.
    ("POST", "/v1/lock/renew", "", 400),
    ("POST", "/v1/lock/release", "", 400),
    ("GET", "/v1/locks?after=1", "", 200),
    ("POST", "/v1/buckets/box?create=true", r#"{"public_read":["a"]}"#, 204),
    ("GET", "/v1/buckets?after=a&consistency=stale", "", 200),
    ("GET", "/v1/buckets/box", "", 200),
    ("DELETE", "/v1/buckets/box", "", 204),
    ("PUT", "/v1/files/g", "", 201),
    ("PUT", "/v1/tags/g", r#"{"tags":{"kind":"draft"}}"#, 204),
    ("GET", "/v1/files/g/stat?author=true&layout=true", "", 200),
    ("GET", "/v1/size?prefix=a/&after=a/&consistency=stale", "", 200),
    ("GET", "/v1/overview", "", 200),
    ("GET", "/v1/credentials", "", 200),
    ("POST", "/v1/credentials", r#"{"keys":[],"tokens":[]}"#, 204),
    ("GET", "/v1/tokens", "", 200),
    // The server has no tokens, no access keys, no archive and no custom state machine.
    ("POST", "/v1/tokens", NEW_TOKEN, 409),
    ("DELETE", "/v1/tokens/a", "", 404),
    ("POST", "/v1/links", r#"{"name":"box/a","key":"a","seconds":1,"endpoint":"http://a"}"#, 409),
    ("POST", "/v1/cluster/archive", r#"{"ticket":null}"#, 409),
    ("GET", "/v1/machine", "", 409),
    ("GET", "/v1/machine/backup?consistency=stale", "", 409),
    ("POST", "/v1/machine/restore?replace=true", "x", 409),
    ("POST", "/v1/machine/upgrade", r#"{"version":1}"#, 409),
    ("GET", "/v1/cluster/checkup", "", 200),
    ("GET", "/v1/cluster", "", 200),
    ("POST", "/v1/cluster/members?redirect=true", r#"{"add":{"id":2,"learner":true}}"#, 202),
    // There is no other voter.
    ("POST", "/v1/cluster/transfer?redirect=true", r#"{"to":3}"#, 409),
    ("GET", "/v1/cluster/level", "", 200),
    ("POST", "/v1/cluster/upgrade?redirect=true", r#"{"level":2}"#, 202),
    ("GET", "/v1/keys", "", 200),
    // The server has no S3 port, and no such key.
    ("POST", "/v1/keys", r#"{"name":"a","read":["*"],"write":[],"admin":[]}"#, 409),
    ("DELETE", "/v1/keys/a", "", 404),
    ("POST", "/v1/cluster/snapshot", "", 202),
    ("GET", "/v1/cluster/why?q=why+no-leader", "", 200),
    ("POST", "/v1/chaos", "heal", 202),
    ("GET", "/livez", "", 200),
    ("GET", "/readyz", "", 200),
    ("GET", "/metrics", "", 200),
    ("GET", "/version", "", 200),
    ("GET", "/openapi.json", "", 200),
];

#[test]
fn routes_stay() {
    let cluster = Cluster::alone(&["--chaos"]);
    for &(method, target, body, status) in REQUESTS {
        for method in [method].into_iter().chain((method == "GET").then_some("HEAD")) {
            let answer = ask(&cluster, 1, method, target, &[], body.as_bytes());
            let said = String::from_utf8_lossy(&answer.body);
            assert_eq!(answer.status, status, "{method} {target}: {said}");
        }
    }
}

/// The answer has no end, so only its first line is read.
#[test]
fn the_route_of_watches_stays() {
    let cluster = Cluster::alone(&[]);
    for method in ["GET", "HEAD"] {
        let mut client = RawClient::connect(&cluster, 1);
        let host = cluster.http(1);
        client.send(format!("{method} /v1/watch?from=0&prefix=a HTTP/1.1\r\nHost: {host}\r\n\r\n"));
        assert_eq!(client.line().unwrap(), "HTTP/1.1 200 OK\r\n", "{method}");
    }
}
