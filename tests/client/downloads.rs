//! Downloads that break off, or are not what was asked for.

use std::io::Write;

use crate::fake_servers::{REST, TAG, answering, headers_of, server};
use crate::support::{run, run_anywhere};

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
fn a_damaged_download_is_refused() {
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
