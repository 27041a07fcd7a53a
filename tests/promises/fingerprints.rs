//! These tests pin the idempotency keys that requests leave in the log. Logs and snapshots keep
//! them, so if one changed, a retry across an upgrade would be refused as a reused key, or be
//! applied again.

use jangada::files::{CHUNK_BYTES, IdempotencyKey};
use jangada::raft::{Index, Payload};
use jangada::storage::{DataDir, ExpectedIdentity};
use serde_json::json;

use crate::facts::Facts;
use crate::process::Cluster;
use crate::raw_client::ask;

const CLIENT: &str = "4f4c0f3a-0000-4000-8000-000000000001";
const A: &str = "0a1b2c3d-0000-4000-8000-00000000000a.3";
const B: &str = "FFFFFFFF-0000-4000-8000-00000000000B.18446744073709551615";

/// Names of files. None has a control character, such as a newline: those are refused.
const NAMES: [(&str, &str); 7] = [
    ("quotes", "say \"it's\""),
    ("backslashes", "a\\n\\\\u{1}"),
    ("punctuation", "{ a: [b], (c) }/%"),
    ("other scripts", "ação/日本語/🦀"),
    ("combining marks", "\u{301}e\u{301}\u{200d}\u{fe0f}"),
    ("unprintable characters", "\u{a0}\u{ad}\u{200b}\u{2028}\u{202e}\u{feff}"),
    ("private and reserved characters", "\u{e000}\u{fffe}\u{10ffff}"),
];

/// A request that changes something: its name, its method, its path and its body.
type Change = (&'static str, &'static str, String, Vec<u8>);

/// Every kind of them, for the file of this name.
fn changes(name: &str) -> Vec<Change> {
    let encoded: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let path = |rest| format!("/v1/files/{encoded}{rest}");
    let rename = |what, query, body: serde_json::Value| {
        (what, "POST", path("/rename") + query, body.to_string().into_bytes())
    };
    let to = format!("{name}2");
    vec![
        ("put", "PUT", path(""), b"text".into()),
        ("put new", "PUT", path("?replace=false"), Vec::new()),
        ("append", "POST", path("/append"), b"more".into()),
        ("append by any", "POST", path("/append?by=any"), b"more".into()),
        rename("rename", "", json!({ "to": to })),
        rename("rename by any", "?by=any", json!({ "to": to })),
        rename("rename over another", "", json!({ "to": to, "replace": A })),
        rename("rename over itself", "", json!({ "to": name, "replace": A })),
        rename("rename folder", "", json!({ "to": to, "folder": true })),
        ("delete", "DELETE", path(""), Vec::new()),
        ("delete by any", "DELETE", path("?by=any"), Vec::new()),
    ]
}

fn conditions() -> [(&'static str, Vec<String>); 7] {
    [
        ("without a condition", vec![]),
        ("if any", vec!["If-Match: *".to_owned()]),
        ("if none", vec!["If-None-Match: *".to_owned()]),
        ("if one", vec![format!("If-Match: \"{A}\"")]),
        ("if neither", vec![format!("If-None-Match: \"{A}\", W/\"{B}\"")]),
        ("if foreign", vec!["If-Match: \"foreign\"".to_owned()]),
        ("if both", vec![format!("If-Match: \"{B}\""), format!("If-None-Match: \"{A}\"")]),
    ]
}

#[test]
fn idempotency_keys_stay() {
    let mut cluster = Cluster::alone(&[]);
    let mut sent = Vec::new();
    let mut send = |(kind, method, target, body): Change, how: &str, headers: &[String]| {
        let label = format!("{kind}, {how}");
        let key = format!("Idempotency-Key: {}", label.replace(' ', "-"));
        let headers: Vec<_> = headers.iter().map(String::as_str).collect();
        let has_key = headers.iter().any(|header| header.starts_with("Idempotency-Key"));
        let headers = if has_key { headers } else { [headers, vec![&key]].concat() };
        // A change is logged before it is found whether it can be made.
        let status = ask(&cluster, 1, method, &target, &headers, &body).status;
        assert!(matches!(status, 200..300 | 404 | 409 | 412), "{label}: {status}");
        sent.push(label);
    };
    for (how, headers) in conditions() {
        for change in changes("a") {
            send(change, how, &headers);
        }
    }
    for (how, name) in NAMES {
        for change in changes(name) {
            send(change, how, &[]);
        }
    }
    // These are staged in chunks, and hashed on the way.
    for (kind, method, path) in [("put", "PUT", "big"), ("append", "POST", "big/append")] {
        let body = vec![7; 2 * CHUNK_BYTES + 1];
        send((kind, method, format!("/v1/files/{path}"), body), "large", &[]);
    }
    send(changes("a").remove(0), "numbered", &[format!("Idempotency-Key: {CLIENT}:17")]);

    assert_keys(&mut cluster, &sent, "idempotency-keys.txt");
}

/// The requests of the feature levels 2 and 3: a label, the request line, a header, and the body.
/// `UPLOAD` and `TOKEN` stand for an upload and a lock that do not exist.
#[rustfmt::skip]
const LATER_REQUESTS: &[(&str, &str, &str, &str)] = &[
    ("put with attributes", "PUT /v1/files/a?modified=2026-05-01T12:00:00Z&mode=644&type=a/b&meta.a=b", "", "text"),
    ("put with a type", "PUT /v1/files/a", "Content-Type: text/plain", "text"),
    ("put if unmodified", "PUT /v1/files/a", "If-Unmodified-Since: Fri, 01 May 2026 12:00:00 GMT", "text"),
    ("put under a lock", "PUT /v1/files/a?fenced=true", "If-Lock: TOKEN", "text"),
    ("delete under a lock", "DELETE /v1/files/a?fenced=true", "If-Lock: TOKEN", ""),
    ("set attributes", "PUT /v1/attributes/a?mode=600&s3_etag=a&s3_checksum=b&s3_header.expires=0", "", ""),
    ("copy", "POST /v1/copy/b?from=a", "", ""),
    ("copy with attributes", "POST /v1/copy/c?from=a&attributes=given&mode=600&replace=false", "", ""),
    ("delete several", "POST /v1/delete", "", r#"{"names":["b","c"]}"#),
    ("begin an upload", "POST /v1/uploads/d?size=1&mode=644", "", ""),
    ("abort an upload", "DELETE /v1/upload/UPLOAD/d", "", ""),
    ("set limits", "POST /v1/cluster/limits", "", r#"{"files":99}"#),
    ("release", "POST /v1/lock/release", "If-Lock: TOKEN", ""),
];

#[test]
fn idempotency_keys_of_locks_attributes_and_uploads_stay() {
    let mut cluster = Cluster::alone(&[]);
    for &(label, line, header, body) in LATER_REQUESTS {
        let line = line.replace("UPLOAD", "00000000000000000000000000000001");
        let (method, target) = line.split_once(' ').unwrap();
        let header = header.replace("TOKEN", &format!("7@{CLIENT}"));
        let key = format!("Idempotency-Key: {}", label.replace(' ', "-"));
        let headers: Vec<_> = [&*key, &*header].into_iter().filter(|it| !it.is_empty()).collect();
        let status = ask(&cluster, 1, method, target, &headers, body.as_bytes()).status;
        assert!(matches!(status, 200..300 | 404 | 409 | 412), "{label}: {status}");
    }
    let labels: Vec<_> = LATER_REQUESTS.iter().map(|request| request.0.to_owned()).collect();
    assert_keys(&mut cluster, &labels, "idempotency-keys-level-3.txt");
}

/// Stops the server, whose log must have the promised key for each request that was `sent`.
fn assert_keys(cluster: &mut Cluster, sent: &[String], file: &str) {
    cluster.kill(1);
    let keys = logged_keys(cluster);
    assert_eq!(keys.len(), sent.len());
    let mut facts = Facts::default();
    for (label, IdempotencyKey { client, serial, fingerprint }) in sent.iter().zip(keys) {
        facts.add(label, [format!("{client:016x}/{serial}/{fingerprint:016x}")]);
    }
    facts.assert_kept(file);
}

fn logged_keys(cluster: &Cluster) -> Vec<IdempotencyKey> {
    let any = ExpectedIdentity { cluster: None, server: None };
    let directory = DataDir::open(&cluster.data(1), any).unwrap();
    let storage = directory.storage();
    let last = Index(storage.load().persistent.log.len() as u64);
    let mut keys = Vec::new();
    for entry in storage.read(Index(0), last, u64::MAX).iter() {
        if let Payload::Command(command) = &entry.payload {
            keys.extend(key_of(command));
        }
    }
    // A server that is slow repeats a request.
    keys.dedup();
    keys
}

fn key_of(command: &[u8]) -> Option<IdempotencyKey> {
    /// The first byte of a command that has a key. The key follows.
    const KEYED: u8 = 3;
    /// The first byte of a command of a later level. The cluster's uuid and an optional key follow.
    const STAMPED: u8 = 4;
    /// The first byte of the envelope with the leader's time, which takes eight more.
    const TIMED: u8 = 127;
    /// The same, followed by the length of an author, and the author.
    const ATTRIBUTED: u8 = 126;
    match command {
        [KEYED, rest @ ..] => Some(postcard::from_bytes(rest).unwrap()),
        [STAMPED, rest @ ..] => postcard::from_bytes(&rest[16..]).unwrap(),
        [TIMED, rest @ ..] => key_of(&rest[8..]),
        [ATTRIBUTED, rest @ ..] => key_of(&rest[9 + usize::from(rest[8])..]),
        _ => None,
    }
}
