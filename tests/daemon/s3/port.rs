//! These tests cover what the S3 port shares with the HTTP port: limits, metrics, checks and the
//! graceful stop.

use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};

use super::{OK, start};
use crate::process::{Cluster, PATIENCE, S3_SECRET, output_of, run, shell, until};
use crate::signer::{Key, Request, Response, connect};

/// Sends the headers of an upload with `Expect`, and waits for `100 Continue`.
fn begin_upload(cluster: &Cluster, key: &Key, body: &[u8]) -> TcpStream {
    let address = cluster.s3(1);
    let headers = &[("expect", "100-continue")];
    let head = key.head(&address, Request { method: "PUT", target: "/notes/a", headers, body });
    let mut stream = connect(&address, PATIENCE).unwrap();
    stream.write_all(head.as_bytes()).unwrap();
    assert_eq!(Response::read(&stream, false).unwrap().status, 100);
    stream
}

#[test]
fn continue_is_sent_for_an_empty_body_but_not_to_a_stranger() {
    let (cluster, key) = start(1, &[]);
    assert_eq!(Response::read(begin_upload(&cluster, &key, b""), false).unwrap().outcome(), OK);

    let address = cluster.s3(1);
    let headers = &[("expect", "100-continue")];
    let stranger = Key { secret: "wrong".to_owned(), ..key };
    let upload = Request { method: "PUT", target: "/notes/a", headers, body: b"never sent" };
    let mut stream = connect(&address, PATIENCE).unwrap();
    stream.write_all(stranger.head(&address, upload).as_bytes()).unwrap();
    assert_eq!(Response::read(stream, false).unwrap().outcome(), (403, "SignatureDoesNotMatch"));
}

#[test]
fn slow_and_oversized_requests_get_the_errors_of_s3() {
    let (cluster, key) = start(1, &["--http-silence", "2s", "--http-headers-timeout", "2s"]);
    let sent = |bytes: &[u8]| {
        let mut stream = connect(&cluster.s3(1), PATIENCE).unwrap();
        stream.write_all(bytes).unwrap();
        stream
    };
    let large = format!("{:x<1$}", "GET / HTTP/1.1\r\nx: ", (32 << 10) + 1);
    for (stream, code) in [
        (begin_upload(&cluster, &key, b"never sent"), "RequestTimeout"),
        (sent(b"GET / HTTP/1.1\r\n"), "RequestTimeout"),
        (sent(large.as_bytes()), "RequestHeaderSectionTooLarge"),
    ] {
        assert_eq!(Response::read(stream, false).unwrap().outcome(), (400, code));
    }
    assert_eq!(key.ask(&cluster.s3(1), "GET", "/notes/a", "").outcome(), (404, "NoSuchKey"));
}

#[test]
fn both_ports_have_one_limit_of_connections() {
    let (cluster, _) = start(1, &["--http-connections", "8", "--http-headers-timeout", "1m"]);
    let open = || cluster.metric(1, "jangada_http_connections");
    let mut held = Vec::new();
    until("this host has had its share", || {
        held.push(connect(&cluster.s3(1), PATIENCE).unwrap());
        open().is_none().then_some(())
    });
    drop(held);
    until("they are free again", || open().filter(|it| *it == 1));
}

#[test]
fn the_uploads_of_one_access_key_are_refused_when_they_have_taken_its_share_of_memory() {
    let (cluster, key) = start(1, &["--http-silence", "10m"]);
    let other = Key::create(&cluster, 1, "other --write notes");
    let address = cluster.s3(1);
    let begun = key.ask(&address, "POST", "/notes/b?uploads=", "");
    let part = format!("/notes/b?partNumber=1&uploadId={}", begun.element("UploadId").unwrap());
    let content = "x".repeat(6 << 20);

    for target in ["/notes/a", &part] {
        let headers = &[("expect", "100-continue")];
        let request = Request { method: "PUT", target, headers, body: content.as_bytes() };
        let head = key.head(&address, request);
        let mut admitted = Vec::new();
        let refusal = loop {
            let mut stream = connect(&address, PATIENCE).unwrap();
            stream.write_all(head.as_bytes()).unwrap();
            match Response::read(&stream, false).unwrap() {
                Response { status: 100, .. } => admitted.push(stream),
                refusal => break refusal,
            }
            assert!(admitted.len() <= 288, "each takes 512 KiB of 144 MiB");
        };
        assert_eq!(refusal.outcome(), (503, "SlowDown"));
        // How much spare memory the uploads hold meanwhile depends on timing.
        assert!(admitted.len() > 64, "only {} were admitted", admitted.len());
        assert_eq!(other.ask(&address, "PUT", "/notes/c", &content).outcome(), OK);

        // An upload that was admitted can finish, although its key has no memory to spare.
        admitted[0].write_all(content.as_bytes()).unwrap();
        assert_eq!(Response::read(&admitted[0], false).unwrap().outcome(), OK);

        drop(admitted);
        until("the memory is free", || {
            cluster.metric(1, "jangada_http_reserved_bytes").filter(|bytes| *bytes == 0)
        });
    }
}

#[test]
fn a_stalled_upload_counts_only_the_chunks_that_it_still_holds() {
    let (cluster, key) = start(1, &["--http-silence", "10m"]);
    let content = vec![7; 3 << 20];
    let mut stream = begin_upload(&cluster, &key, &content);
    stream.write_all(&content[..2 << 20]).unwrap();
    until("the server has read what was sent", || {
        cluster.metric(1, "jangada_s3_received_bytes_total").filter(|bytes| *bytes == 2 << 20)
    });
    until("the confirmed chunks are no longer counted", || {
        cluster.metric(1, "jangada_http_reserved_bytes").filter(|bytes| *bytes == 512 << 10)
    });

    stream.write_all(&content[2 << 20..]).unwrap();
    assert_eq!(Response::read(stream, false).unwrap().outcome(), OK);
}

#[test]
fn requests_and_bytes_are_counted() {
    let (cluster, key) = start(1, &[]);
    let large = "x".repeat(300_000);
    assert_eq!(key.ask(&cluster.s3(1), "PUT", "/notes/a", &large).outcome(), OK);
    assert!(key.ask(&cluster.s3(1), "GET", "/notes/a", "").body == large);
    for (name, value) in [
        (r#"requests_total{operation="PutObject",status="2xx"}"#, 1),
        (r#"request_duration_seconds_count{operation="GetObject"}"#, 1),
        ("received_bytes_total", 300_000),
        ("sent_bytes_total", 300_000),
    ] {
        assert_eq!(cluster.metric(1, &format!("jangada_s3_{name}")), Some(value), "{name}");
    }
}

#[test]
fn a_refusal_is_logged_once_with_its_reason_and_is_no_failure() {
    let (cluster, key) = start(1, &[]);
    for _ in 0..3 {
        let refused = key.ask(&cluster.s3(1), "PUT", "/notes/a%0Ab?retention=", "");
        assert_eq!(refused.outcome(), (501, "NotImplemented"));
    }
    let stranger = Key { secret: "wrong".to_owned(), ..key };
    assert_eq!(stranger.ask(&cluster.s3(1), "GET", "/notes", "").status, 403);
    let log = until("the last is logged", || {
        Some(cluster.log(1)).filter(|log| log.contains("SignatureDoesNotMatch"))
    });
    let lines: Vec<_> = log.lines().filter(|it| it.contains("an S3 request was refused")).collect();
    assert_eq!(lines.len(), 2, "{log}");
    for part in ["INFO", r#"request="PUT /notes/a\nb""#, "retention", &stranger.id] {
        assert!(lines[0].contains(part), "{part}: {}", lines[0]);
    }
    let count = |status| {
        let labels = format!(r#"operation="Unknown",status="{status}""#);
        cluster.metric(1, &format!("jangada_s3_requests_total{{{labels}}}"))
    };
    assert_eq!((count("501"), count("5xx")), (Some(3), None));
}

#[test]
fn an_upload_is_finished_before_the_server_stops() {
    let (mut cluster, key) = start(1, &["--shutdown-timeout", "25s"]);
    let mut upload = begin_upload(&cluster, &key, b"late");
    cluster.signal(1, "TERM");
    until("it takes no more connections", || TcpStream::connect(cluster.s3(1)).err());
    upload.write_all(b"late").unwrap();
    assert_eq!(Response::read(upload, false).unwrap().outcome(), OK);
    assert_eq!(cluster.wait(1).0.code(), Some(0));
}

#[test]
fn a_check_finds_what_is_wrong_with_the_port() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let secret = folder.path().join("secret");
    output_of(shell("jangada init --id 1 --data data --voters 1", folder.path()));
    let serve = |more: &str| {
        let data = data.display();
        let secret = secret.display();
        let line = format!("serve --insecure --data {data} --s3-secret {secret} {more}");
        let (code, _, error) = run(&line.split(' ').collect::<Vec<_>>());
        (code, error)
    };
    let says = |more: &str, code: i32, part: &str| {
        let said = serve(more);
        assert!(said.0 == code && said.1.contains(part), "{more}: {said:?}");
    };
    says("--check --s3 127.0.0.1:3501", 2, "cannot read");
    fs::write(&secret, "short").unwrap();
    says("--check --s3 127.0.0.1:3501", 2, "at least 32 random characters");
    output_of(shell(&format!("echo {S3_SECRET} > secret; chmod 644 secret"), folder.path()));
    says("--check --s3 127.0.0.1:3501", 0, "(`s3-secret`): restrict it");
    says("--check --s3 127.0.0.1:3001", 0, "`http` and `s3` need different ports");
    says("--check --s3 127.0.0.1:3501 --s3-cert none.pem --s3-key none.key", 2, "none.");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap();
    says(&format!("--s3 {taken} --http 127.0.0.1:0 --listen 127.0.0.1:0"), 4, "cannot serve S3 at");
}

#[test]
fn requests_without_a_signature_have_a_rate_of_their_own() {
    let (cluster, key) = start(1, &["--s3-anonymous-rate", "1"]);
    let unsigned = |method: &str| {
        let mut stream = connect(&cluster.s3(1), PATIENCE).unwrap();
        write!(stream, "{method} /notes HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        Response::read(stream, false).unwrap()
    };
    assert_eq!(unsigned("GET").outcome(), (403, "AccessDenied"));
    assert!((0..100).any(|_| unsigned("GET").outcome() == (503, "SlowDown")));
    assert_eq!(unsigned("OPTIONS").outcome(), (400, "InvalidRequest"));
    assert_eq!(key.ask(&cluster.s3(1), "GET", "/notes", "").outcome(), OK);
}
