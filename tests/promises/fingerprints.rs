//! The idempotency keys that requests leave in the log. Logs and snapshots keep them, so if one
//! changed, a retry across an upgrade would be refused as a reused key, or be applied again.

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
        changes("a").into_iter().for_each(|change| send(change, how, &headers));
    }
    for (how, name) in NAMES {
        changes(name).into_iter().for_each(|change| send(change, how, &[]));
    }
    // These are staged in chunks, and hashed on the way.
    for (kind, method, path) in [("put", "PUT", "big"), ("append", "POST", "big/append")] {
        let body = vec![7; 2 * CHUNK_BYTES + 1];
        send((kind, method, format!("/v1/files/{path}"), body), "large", &[]);
    }
    send(changes("a").remove(0), "numbered", &[format!("Idempotency-Key: {CLIENT}:17")]);

    cluster.kill(1);
    let keys = logged_keys(&cluster);
    assert_eq!(keys.len(), sent.len());
    let mut facts = Facts::default();
    for (label, IdempotencyKey { client, serial, fingerprint }) in sent.iter().zip(keys) {
        facts.add(label, [format!("{client:016x}/{serial}/{fingerprint:016x}")]);
    }
    facts.assert_kept("idempotency-keys.txt");
}

fn logged_keys(cluster: &Cluster) -> Vec<IdempotencyKey> {
    /// The first byte of a command that has a key. The key follows.
    const KEYED: u8 = 3;
    /// The first byte of the envelope with the leader's time, which takes eight more.
    const TIMED: u8 = 127;
    let any = ExpectedIdentity { cluster: None, server: None };
    let directory = DataDir::open(&cluster.data(1), any).unwrap();
    let storage = directory.storage();
    let last = Index(storage.load().persistent.log.len() as u64);
    let mut keys = Vec::new();
    for entry in storage.read(Index(0), last, u64::MAX).iter() {
        if let Payload::Command(command) = &entry.payload
            && let [KEYED, rest @ ..] | [TIMED, _, _, _, _, _, _, _, _, KEYED, rest @ ..] =
                &command[..]
        {
            keys.push(postcard::from_bytes(rest).unwrap());
        }
    }
    // A server that is slow repeats a request.
    keys.dedup();
    keys
}
