//! These tests read and write files over HTTP. They cover bodies, ranges, conditions, names and the
//! pages of listings.

use std::io::Write;

use crate::process::{Cluster, until};
use crate::raw_client::{RawClient, ask, get};

/// Returns `size` bytes in which no two words are equal, so that a shifted range is noticed.
fn content(size: usize) -> Vec<u8> {
    let words: Vec<_> = (0..size as u32 / 4 + 1).map(u32::to_le_bytes).collect();
    words.as_flattened()[..size].to_vec()
}

#[test]
fn contents_of_any_size_round_trip_whole_and_in_ranges() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    for size in [0, 1, 262_143, 262_144, 262_145, 3_000_001] {
        let sent = content(size);
        let put = wire.ask("PUT", "/v1/files/a", &[], &sent).good();
        assert_eq!(put.json()["size"], size);
        let all = wire.ask("GET", "/v1/files/a", &[], b"").good();
        assert!(all.body == sent, "{size} bytes");
        let hash = blake3::hash(&sent).to_string();
        assert_eq!(all.header("x-jangada-hash"), Some(hash.as_str()));
        assert_eq!(put.json()["hash"], hash);
        let head = wire.ask("HEAD", "/v1/files/a", &[], b"");
        assert_eq!(head.header("content-length"), Some(size.to_string().as_str()));
        for (range, expected) in [
            (format!("bytes={}-", size / 2), &sent[size / 2..]),
            ("bytes=-5".to_owned(), &sent[size.saturating_sub(5)..]),
            (format!("bytes=0-{size}"), &sent[..]),
            (format!("bytes={}-{}", size / 3, size / 2), &sent[size / 3..size.min(size / 2 + 1)]),
        ] {
            let part = wire.ask("GET", "/v1/files/a", &[&format!("Range: {range}")], b"");
            if size == 0 && range == "bytes=-5" {
                assert_eq!(part.status, 200);
            } else if expected.is_empty() {
                assert_eq!(part.problem(), "range_not_satisfiable");
                assert_eq!(part.header("content-range"), Some("bytes */0"));
            } else {
                assert_eq!((part.status, part.body == expected), (206, true), "{size} {range}");
            }
        }
        let several = wire.ask("GET", "/v1/files/a", &["Range: bytes=0-0,2-2"], b"");
        assert_eq!((several.status, several.body == sent), (200, true), "{size} bytes");
    }
}

/// As in a file system, a reader that has the file open can read it to the end.
#[test]
fn download_continues_after_the_file_is_deleted() {
    let cluster = Cluster::alone(&[]);
    // More than the buffers of a connection hold.
    let sent = content(32 << 20);
    ask(&cluster, 1, "PUT", "/v1/files/a", &[], &sent).good();
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("GET /v1/files/a HTTP/1.1\r\nHost: localhost\r\n\r\n");
    while wire.line().unwrap() != "\r\n" {}
    ask(&cluster, 1, "DELETE", "/v1/files/a", &[], b"").good();
    let covered = || cluster.status(1)?["snapshot_index"].as_u64();
    for _ in 0..4 {
        let before = covered().unwrap();
        ask(&cluster, 1, "PUT", "/v1/files/b", &[], b"x").good();
        until("a snapshot is taken", || {
            ask(&cluster, 1, "POST", "/v1/cluster/snapshot", &[], b"").good();
            (covered()? > before).then_some(())
        });
    }
    assert!(wire.take(sent.len()).expect("all of it") == sent);
}

/// The client would take a body for the start of the next response.
#[test]
fn head_has_no_body_even_when_pipelined() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a", &[], b"hello").good();
    for target in ["/v1/files/a", "/v1/files/a/stat", "/v1/files/none"] {
        let get = wire.ask("GET", target, &[], b"");
        let both = ["HEAD", "GET"].map(|method| {
            // `HEAD` ignores ranges.
            let range = if method == "HEAD" { "Range: bytes=0-0\r\n" } else { "" };
            format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\n{range}\r\n")
        });
        wire.send(both.concat());
        let head = wire.answer_to("HEAD").unwrap();
        assert_eq!((head.status, head.header("content-range")), (get.status, None), "{target}");
        assert_eq!(head.header("content-length"), get.header("content-length"), "{target}");
        assert_eq!(wire.answer().expect(target).body, get.body);
    }
}

#[test]
fn chunked_upload_is_atomic() {
    let cluster = Cluster::alone(&[]);
    let sent = content(700_000);
    for name in ["new", "grown"] {
        let mut wire = RawClient::connect(&cluster, 1);
        let (method, tail) = if name == "new" { ("PUT", "") } else { ("POST", "/append") };
        if name == "grown" {
            ask(&cluster, 1, "PUT", "/v1/files/grown", &[], b"first").good();
        }
        wire.send(format!("{method} /v1/files/{name}{tail} HTTP/1.1\r\nHost: localhost\r\n"));
        wire.send("Transfer-Encoding: chunked\r\n\r\n");
        let before = get(&cluster, 1, &format!("/v1/files/{name}"));
        for chunk in sent.chunks(100_003) {
            write!(wire.stream, "{:x}\r\n", chunk.len()).unwrap();
            wire.send(chunk);
            wire.send("\r\n");
        }
        assert_eq!(get(&cluster, 1, &format!("/v1/files/{name}")).body, before.body);
        wire.send("0\r\n\r\n");
        wire.answer().unwrap().good();
        let after = get(&cluster, 1, &format!("/v1/files/{name}")).good();
        assert!(after.body.ends_with(&sent) && after.body.len() - sent.len() < 6, "{name}");
    }
}

/// The server rewrites actix-web's own error responses. Content that looks like one must pass
/// unchanged.
#[test]
fn content_may_look_like_an_http_response() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let content = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
    wire.ask("PUT", "/v1/files/a", &[], content).good();
    // The headers are sent before the content has been read.
    let got = wire.ask("GET", "/v1/files/a", &["If-None-Match: \"another\""], b"");
    assert_eq!(got.good().body, content);
}

/// `curl -C -` sends only the part that it believes to be missing, and says so in a header.
#[test]
fn partial_upload_is_rejected() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a", &[], b"0123456789").good();
    for (method, target) in [("PUT", "/v1/files/a"), ("POST", "/v1/files/a/append")] {
        let part = wire.ask(method, target, &["Content-Range: bytes 7-9/10"], b"789");
        assert_eq!((part.status, part.problem().as_str()), (400, "bad_header"), "{method}");
    }
    assert_eq!(wire.ask("GET", "/v1/files/a", &[], b"").good().body, b"0123456789");
}

/// `curl -X PUT` without `-d` or `-T` sends no body.
#[test]
fn missing_body_does_not_empty_a_file() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a", &[], b"kept").good();
    for asked in ["PUT /v1/files/a", "POST /v1/files/a/append"] {
        wire.send(format!("{asked} HTTP/1.1\r\nHost: localhost\r\n\r\n"));
        let refused = wire.answer().unwrap();
        assert_eq!((refused.status, refused.problem().as_str()), (411, "length_required"));
    }
    assert_eq!(wire.ask("GET", "/v1/files/a", &[], b"").good().body, b"kept");
}

#[test]
fn preconditions_are_checked_atomically() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let first = wire.ask("PUT", "/v1/files/a", &["If-None-Match: *"], b"1").good();
    assert_eq!(first.status, 201);
    let etag = first.header("etag").unwrap().to_owned();
    let again = wire.ask("PUT", "/v1/files/a", &["If-None-Match: *"], b"2");
    assert_eq!((again.status, again.problem().as_str()), (412, "precondition_failed"));
    let held = format!("If-Match: {etag}");
    let grown = wire.ask("POST", "/v1/files/a/append", &[&held], b"2").good();
    assert_ne!(grown.header("etag"), Some(etag.as_str()));
    for (method, target, body) in [
        ("PUT", "/v1/files/a", &b"x"[..]),
        ("POST", "/v1/files/a/append", b"x"),
        ("POST", "/v1/files/a/rename", br#"{"to":"b"}"#),
        ("DELETE", "/v1/files/a", b""),
        ("GET", "/v1/files/a", b""),
        ("GET", "/v1/files/a/stat", b""),
        ("PUT", "/v1/files/none", b"x"),
    ] {
        let refused = wire.ask(method, target, &[&held], body);
        assert_eq!((refused.status, refused.problem().as_str()), (412, "precondition_failed"));
    }
    let known = format!("If-None-Match: {}", grown.header("etag").unwrap());
    assert_eq!(wire.ask("GET", "/v1/files/a", &[&known], b"").status, 304);
    assert_eq!(wire.ask("GET", "/v1/files/a/stat", &[&known], b"").status, 304);
    assert_eq!(wire.ask("GET", "/v1/files/a", &["If-None-Match: *"], b"").status, 304);
    assert_eq!(wire.ask("GET", "/v1/files/a", &["If-Match: \"x\""], b"").status, 412);
    wire.ask("GET", "/v1/files/a", &["If-Match: *"], b"").good();
    assert_eq!(wire.ask("GET", "/v1/files/a", &["If-None-Match: \"x\""], b"").body, b"12");
    // `If-Range` with the ETag of a replaced version returns the whole file instead of a range.
    let ranges = ["Range: bytes=0-0", &format!("If-Range: {etag}")];
    assert_eq!(wire.ask("GET", "/v1/files/a", &ranges, b"").status, 200);
    let replaced = wire.ask("PUT", "/v1/files/a?replace=false", &[], b"x");
    assert_eq!((replaced.status, replaced.problem().as_str()), (409, "name_exists"));
}

#[test]
fn rename_stat_and_delete() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let created = wire.ask("PUT", "/v1/files/a", &[], b"old").good().json();
    wire.ask("PUT", "/v1/files/b", &[], b"other").good();
    let taken = wire.ask("POST", "/v1/files/a/rename", &[], br#"{"to":"b"}"#);
    assert_eq!(taken.problem(), "name_exists");
    let renamed = wire.ask("POST", "/v1/files/a/rename", &[], br#"{"to":"c d/\u00e9"}"#).good();
    assert_eq!(renamed.header("location"), Some("/v1/files/c%20d%2F%C3%A9"));
    let stat = wire.ask("GET", "/v1/files/c%20d/%c3%a9/stat", &[], b"").good().json();
    assert_eq!((&stat["uuid"], &stat["revision"]), (&created["uuid"], &2.into()));
    let was = format!("/v1/files/a?at={}", created["index"]);
    assert_eq!(wire.ask("GET", &was, &[], b"").good().body, b"old");
    let uuid = format!("/v1/files/{}?by=any", created["uuid"].as_str().unwrap());
    assert_eq!(wire.ask("GET", &uuid, &[], b"").good().body, b"old");
    let gone = wire.ask("DELETE", "/v1/files/c%20d%2F%C3%A9", &[], b"");
    assert_eq!(gone.status, 204);
    for (method, target) in [
        ("GET", "/v1/files/a"),
        ("GET", "/v1/files/c%20d%2F%C3%A9/stat"),
        ("POST", "/v1/files/a/append"),
        ("DELETE", "/v1/files/a"),
    ] {
        let absent = wire.ask(method, target, &[], b"");
        assert_eq!((absent.status, absent.problem().as_str()), (404, "no_such_file"));
        let detail = absent.json()["detail"].as_str().unwrap().to_owned();
        assert!(detail.starts_with("no file is named `") && detail.ends_with('`'), "{detail}");
    }
}

/// The file is deleted and its name taken in one step, if it is still the version that the client
/// knows.
#[test]
fn rename_replaces_the_given_version_or_does_nothing() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a", &[], b"new").good();
    let first = wire.ask("PUT", "/v1/files/b", &[], b"old").good();
    let grown = wire.ask("POST", "/v1/files/b/append", &[], b"er").good();
    let body = |etag: Option<&str>| format!(r#"{{"to":"b","replace":{}}}"#, etag.unwrap());
    let outdated = body(first.header("etag"));
    let current = body(grown.header("etag"));
    let folder = current.replace('}', r#","folder":true}"#);
    for (name, body, status, code) in [
        ("a", &*outdated, 412, "precondition_failed"),
        ("a", r#"{"to":"b","replace":"1"}"#, 400, "bad_body"),
        ("a", &*folder, 400, "bad_body"),
        ("b", &*current, 409, "name_exists"),
        ("none", &*current, 404, "no_such_file"),
    ] {
        let target = format!("/v1/files/{name}/rename");
        let refused = wire.ask("POST", &target, &[], body.as_bytes());
        assert_eq!((refused.status, refused.problem().as_str()), (status, code), "{name} {body}");
    }
    assert_eq!(wire.ask("GET", "/v1/files/b", &[], b"").good().body, b"older");
    // The headers are about the file that is renamed.
    let headers = ["Idempotency-Key: 1", "If-Match: *", "If-None-Match: \"another\""];
    for _ in 0..2 {
        let renamed = wire.ask("POST", "/v1/files/a/rename", &headers, current.as_bytes()).good();
        assert_eq!(renamed.json()["revision"], 2);
    }
    assert_eq!(wire.ask("GET", "/v1/files/b", &[], b"").good().body, b"new");
    assert_eq!(wire.ask("GET", "/v1/files/a", &[], b"").problem(), "no_such_file");
}

#[test]
fn pages_list_every_file_once_in_order() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let mut names: Vec<_> = (0..25).map(|number| format!("{}/x y", number * 7 % 25)).collect();
    for name in &names {
        let target = format!("/v1/files/{}", name.replace(' ', "%20"));
        wire.ask("PUT", &target, &[], name.as_bytes()).good();
    }
    names.sort();
    let mut listed = Vec::new();
    let mut after = String::new();
    loop {
        let page = wire.ask("GET", &format!("/v1/files?limit=4{after}"), &[], b"").good().json();
        let files = page["files"].as_array().unwrap();
        listed.extend(files.iter().map(|file| file["name"].as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else { break };
        assert_eq!(files.len(), 4);
        after = format!("&after={}", next.replace('/', "%2F").replace(' ', "+"));
    }
    assert_eq!(listed, names);
    for bad in ["limit=0", "limit=501", "limit=x", "limt=1", "limit=1&limit=2"] {
        let refused = wire.ask("GET", &format!("/v1/files?{bad}"), &[], b"");
        assert_eq!((refused.status, refused.problem().as_str()), (400, "bad_parameter"), "{bad}");
    }
}

/// However it is encoded, a path is either refused or the name of exactly one file.
#[test]
fn equivalent_paths_name_the_same_file() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    for (one, other) in [("a/b", "a%2Fb"), ("%41", "A"), ("e%CC%81", "e%cc%81"), ("%2e.a", "..a")] {
        wire.ask("PUT", &format!("/v1/files/{one}"), &[], one.as_bytes()).good();
        let found = wire.ask("GET", &format!("/v1/files/{other}"), &[], b"").good();
        assert_eq!(found.body, one.as_bytes());
    }
    assert_eq!(wire.ask("GET", "/v1/files/%C3%A9", &[], b"").problem(), "no_such_file");
    for path in [
        "",
        "..",
        ".",
        "%2e%2e",
        "a/..%2f..%2fetc%2fpasswd",
        "../../etc/passwd",
        "a//b",
        "a/./b",
        "/a",
        "%2Fetc",
        "a%00b",
        "%0d%0aSet-Cookie:x",
        "%ff",
        "a%7F",
        "%",
        "%2",
        "%zz",
        "%C3",
        "a/",
        "a%C0%AF..",
    ] {
        for method in ["PUT", "GET", "DELETE"] {
            let refused = wire.ask(method, &format!("/v1/files/{path}"), &[], b"x");
            assert_eq!((refused.status, refused.problem().as_str()), (400, "bad_name"), "{path}");
        }
    }
    for to in ["../x", "", "/x", "a\\u0000"] {
        let body = format!(r#"{{"to":"{to}"}}"#);
        let refused = wire.ask("POST", "/v1/files/a%2Fb/rename", &[], body.as_bytes());
        assert_eq!((refused.status, refused.problem().as_str()), (400, "bad_name"), "{to}");
    }
}
