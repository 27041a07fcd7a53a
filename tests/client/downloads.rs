//! These tests cover downloads that break off, or are not what was asked for.

use std::io::Write;

use crate::fake_servers::{REST, TAG, answer_of, answering, headers_of, refuse, server};
use crate::helpers::{http, run, run_anywhere};
use crate::process::Cluster;

/// A download that breaks off resumes where it stopped.
#[test]
fn a_download_that_breaks_off_goes_on() {
    let hash = headers_of("0123456789");
    let answers = [("200 OK", 10, "0123"), (REST, 6, "456789")];
    let (endpoint, serving) = answering(hash, answers);
    let ran = run_anywhere(&endpoint, &["cat", "a"], b"").good();
    assert_eq!(ran.text(), "0123456789");
    let requests = serving.join().unwrap();
    assert!(!requests[0].contains("range:"), "{}", requests[0]);
    assert!(
        requests[1].contains("range: bytes=4-9")
            && requests[1].contains(&format!("if-match: {TAG}"))
    );
}

/// Otherwise, a caller that waits for less than a second at a time would always begin again at the
/// server that hangs.
#[test]
fn a_download_goes_on_at_another_server_than_the_one_that_hangs() {
    let mut open = Vec::new();
    let hangs = server(move |client, request| {
        if request.starts_with(b"GET /v1/files/a") {
            let (status, length, part) =
                if open.is_empty() { ("200 OK", 10, "0123") } else { (REST, 6, "again!") };
            let headers = format!("{}\r\nETag: {TAG}", headers_of("0123456789"));
            let _ = write!(
                client,
                "HTTP/1.1 {status}\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{part}"
            );
            open.push(client.try_clone().unwrap());
        }
    });
    let answers = [(REST, 6, "456789")];
    let (works, _) = answering(headers_of("0123456789"), answers);
    let endpoints = [hangs, works].join(",");
    let ran = run_anywhere(&endpoints, &["cat", "a", "--timeout", "3s"], b"").good();
    assert_eq!(ran.text(), "0123456789");
}

/// The rest is read from the version that was begun, without what has been appended since.
#[test]
fn a_download_goes_on_though_the_file_has_changed() {
    let changed = r#"{"status":412,"code":"precondition_failed","detail":"changed"}"#;
    let answers = [
        ("200 OK", 10, "0123"),
        ("412 Precondition Failed", changed.len(), changed),
        (REST, 6, "456789"),
    ];
    let (endpoint, serving) = answering(headers_of("0123456789"), answers);
    let ran = run_anywhere(&endpoint, &["cat", "a"], b"").good();
    assert_eq!(ran.text(), "0123456789");
    let [_, _, resumed] = serving.join().unwrap();
    assert!(resumed.contains("at=7") && resumed.contains("range: bytes=4-9"), "{resumed}");
}

/// A user who wants a file can do nothing with an index.
#[test]
fn a_download_that_cannot_go_on_says_what_to_do() {
    let changed = r#"{"status":412,"code":"precondition_failed","detail":"changed"}"#;
    let forgotten = r#"{"status":410,"code":"history_gone","detail":"ask from 9 on"}"#;
    let answers = [
        ("200 OK", 10, "0123"),
        ("412 Precondition Failed", changed.len(), changed),
        ("410 Gone", forgotten.len(), forgotten),
    ];
    let (endpoint, _) = answering(headers_of("0123456789"), answers);
    let folder = tempfile::tempdir().unwrap();
    let ran = run(&endpoint, folder.path(), &["get", "a"], b"");
    assert_eq!(ran.code, 5, "{}", ran.error);
    assert!(ran.error.contains("`a` was changed") && ran.error.contains("read it again"));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

/// It would fill the disk.
#[test]
fn an_endless_download_is_refused() {
    let header = "X-Jangada-Index: 1".to_owned();
    let (endpoint, _) = answering(header, [("200 OK", 1 << 63, "x")]);
    let ran = run_anywhere(&endpoint, &["get", "a"], b"");
    assert_eq!((ran.code, ran.error.contains("longer than a file")), (1, true), "{}", ran.error);
}

/// Content that does not match its hash must not replace the file.
#[test]
fn a_corrupted_download_is_refused() {
    let hash = headers_of("right");
    let (endpoint, _) = answering(hash, [("200 OK", 5, "wrong")]);
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("a"), "before").unwrap();
    let ran = run(&endpoint, folder.path(), &["get", "a"], b"");
    assert_eq!(ran.code, 1);
    assert!(ran.error.contains("hash"), "{}", ran.error);
    assert_eq!(std::fs::read(folder.path().join("a")).unwrap(), b"before");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn ranges_and_earlier_versions_are_verified_too() {
    let hash = blake3::hash(b"456789");
    let headers = format!("{}\r\nX-Jangada-Body-Hash: {hash}", headers_of("0123456789"));
    for (status, option) in [(REST, ["--range", "4..10"]), ("200 OK", ["--at", "7"])] {
        for (content, code) in [("456789", 0), ("456x89", 1)] {
            let (endpoint, _) = answering(headers.clone(), [(status, 6, content)]);
            let ran = run_anywhere(&endpoint, &[&["get", "a"][..], &option].concat(), b"");
            assert_eq!(ran.code, code, "{option:?}: {}", ran.error);
        }
    }
}

/// Returns a server with the file `a` of several blocks, and its content.
fn with_blocks() -> (Cluster, Vec<u8>) {
    let content: Vec<u8> = (0..200_000).map(|at| (at % 251) as u8).collect();
    let cluster = Cluster::alone(&[]);
    run_anywhere(&http(&cluster, 1), &["put", "-", "a"], &content).good();
    (cluster, content)
}

#[test]
fn a_range_is_printed_as_far_as_its_blocks_are_sound() {
    let (cluster, content) = with_blocks();
    let behind = http(&cluster, 1);
    let index =
        run_anywhere(&behind, &["stat", "a", "-o", "json"], b"").json()["index"].to_string();
    let proxy = server(move |client, request| {
        let mut answer = answer_of(&behind, request);
        answer[140_000] ^= 1;
        let _ = client.write_all(&answer);
    });
    for (option, first) in [(["--range", "7.."], 7), (["--at", &index], 0)] {
        let cat = [&["cat", "a"][..], &option].concat();
        assert!(run_anywhere(&http(&cluster, 1), &cat, b"").good().out == content[first..]);
        let ran = run_anywhere(&proxy, &cat, b"");
        assert_eq!((ran.code, ran.error.contains("hash")), (1, true), "{}", ran.error);
        assert!(ran.out == content[first..][..128 << 10], "{option:?}: {}", ran.out.len());
    }
}

/// A busy cluster forgets the old version long before a large log has been read.
#[test]
fn a_download_of_a_file_that_has_grown_goes_on_without_the_history() {
    let (cluster, content) = with_blocks();
    for (change, code) in [("append", 0), ("put", 5)] {
        let behind = http(&cluster, 1);
        let mut is_first = true;
        let proxy = server(move |client, request| {
            if String::from_utf8_lossy(request).contains("?at=") {
                return refuse(client, 410, "history_gone");
            }
            let mut answer = answer_of(&behind, request);
            if std::mem::take(&mut is_first) {
                answer.truncate(100_000);
                run_anywhere(&behind, &[change, "-", "a"], &vec![7; 300_000]).good();
            }
            let _ = client.write_all(&answer);
        });
        let ran = run_anywhere(&proxy, &["cat", "a", "--range", "7.."], b"");
        assert_eq!((ran.code, ran.out == content[7..]), (code, code == 0), "{}", ran.error);
    }
}

#[test]
fn a_download_that_is_continued_keeps_the_mode_of_its_first_answer() {
    let first = ("200 OK\r\nX-Jangada-Mode: 0600", 10, "0123");
    let rest = "206 Partial Content\r\nContent-Range: bytes 4-9/10\r\nX-Jangada-Mode: 0644";
    let (endpoint, _) = answering(headers_of("0123456789"), [first, (rest, 6, "456789")]);
    let options = jangada::client::Options {
        endpoints: vec![endpoint.parse().unwrap()],
        ..Default::default()
    };
    let mode = jangada::client::run(async {
        let client = jangada::client::Client::new(options).unwrap();
        let mut download = client.read("a", Default::default()).await.unwrap();
        while download.next().await.unwrap().is_some() {}
        download.mode()
    });
    assert_eq!(mode, Some(0o600));
}

#[test]
fn a_stale_list_does_not_end_at_a_server_that_has_yet_to_join() {
    let id = "4f4c0f3a-0000-4000-8000-000000000001";
    let page = |name: &str, next: Option<&str>| {
        let file =
            serde_json::json!({ "uuid": id, "name": name, "size": 1, "revision": 1, "index": 1 });
        &*serde_json::json!({ "files": [file], "next": next, "index": 5 }).to_string().leak()
    };
    let member = &*format!("200 OK\r\nX-Jangada-Founding: {id}").leak();
    let answers = [
        (member, page("a", Some("a"))),
        ("200 OK\r\nX-Jangada-Index: 0", r#"{"files":[],"index":0}"#),
        (member, page("b", None)),
    ];
    let (endpoint, _) =
        answering("Server: any".to_owned(), answers.map(|(head, it)| (head, it.len(), it)));
    let listed = run_anywhere(&endpoint, &["ls", "--consistency", "stale"], b"");
    assert!(listed.good().text().ends_with("  b\n"));
}

/// Such a server says nothing of parts once a file without a hash has been appended to.
#[test]
fn a_file_without_a_hash_is_read_from_an_older_server() {
    let stat = r#"{"uuid":"4f4c0f3a-0000-4000-8000-000000000001","name":"a","size":1,
                   "revision":1,"index":1}"#;
    let answers = [("200 OK", 1, "x"), ("200 OK", stat.len(), stat)];
    let (endpoint, _) = answering("X-Jangada-Index: 1".to_owned(), answers);
    assert_eq!(run_anywhere(&endpoint, &["cat", "a"], b"").good().text(), "x");
}

/// The wrong bytes would be printed before the hash is known to be wrong.
#[test]
fn a_download_does_not_go_on_with_other_bytes() {
    let elsewhere = "206 Partial Content\r\nContent-Range: bytes 0-5/10";
    for rest in [("200 OK", 10, "012345"), (elsewhere, 6, "012345")] {
        let (endpoint, _) = answering(headers_of("0123456789"), [("200 OK", 10, "0123"), rest]);
        let ran = run_anywhere(&endpoint, &["cat", "a"], b"");
        assert_eq!((ran.code, ran.text()), (1, "0123"), "{}", ran.error);
    }
}

#[test]
fn a_server_that_does_not_know_verbatim_gets_an_encoded_slash() {
    let unknown = r#"{"status":400,"code":"bad_parameter","detail":"unknown field"}"#;
    let answers = [("400 Bad Request", unknown.len(), unknown), ("200 OK", 1, "x")];
    let (endpoint, serving) = answering(headers_of("x"), answers);
    assert_eq!(run_anywhere(&endpoint, &["cat", "proc/stat"], b"").good().text(), "x");
    let [_, again] = serving.join().unwrap();
    assert!(again.starts_with("get /v1/files/proc%2fstat "), "{again}");
}
