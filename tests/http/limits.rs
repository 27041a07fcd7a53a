//! These tests check the limits of the HTTP server: sizes of bodies, timeouts, request rates and
//! connections.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::process::{Cluster, ClusterOptions, uninterrupted, until};
use crate::raw_client::{RawClient, ask, get};

#[test]
fn oversized_body_is_refused_with_an_answer() {
    let cluster = Cluster::alone(&["--http-body", "1MiB"]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a", &[], &vec![7; 1 << 20]).good();
    let body = vec![7; (1 << 20) + 1];
    let refused = wire.ask("PUT", "/v1/files/b", &[], &body);
    assert_eq!((refused.status, refused.problem().as_str()), (413, "too_large"));
    // A body of unknown length is refused as soon as it exceeds the limit.
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("PUT /v1/files/b HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
    for _ in 0..17 {
        wire.send(format!("10000\r\n{}\r\n", "x".repeat(65536)));
    }
    let refused = wire.answer().unwrap();
    assert_eq!((refused.status, refused.problem().as_str()), (413, "too_large"));
    // A body longer than announced: with this header actix-web takes everything that follows for
    // the body.
    let mut wire = RawClient::connect(&cluster, 1);
    let head = "PUT /v1/files/b HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n";
    wire.send(format!("{head}Content-Length: 5\r\n\r\nhello, world"));
    let refused = wire.answer().unwrap();
    assert_eq!((refused.status, refused.problem().as_str()), (413, "too_large"));
    assert_eq!(get(&cluster, 1, "/v1/files/b").problem(), "no_such_file");
    // A JSON body has a smaller limit.
    let large = format!(r#"{{"to":"{}"}}"#, "x".repeat(20_000));
    let refused = ask(&cluster, 1, "POST", "/v1/files/a/rename", &[], large.as_bytes());
    assert_eq!((refused.status, refused.problem().as_str()), (413, "too_large"));
    let encoded = ask(&cluster, 1, "PUT", "/v1/files/b", &["Content-Encoding: gzip"], b"x");
    assert_eq!((encoded.status, encoded.problem().as_str()), (400, "bad_header"));
}

/// A client that sends `Expect: 100-continue`, as curl does, is told to send the body only if the
/// server will use it.
#[test]
fn continue_is_sent_only_for_wanted_bodies() {
    let cluster = Cluster::alone(&["--http-body", "1MiB"]);
    let asking = |target: &str, length: usize, more: &str| {
        let mut wire = RawClient::connect(&cluster, 1);
        wire.send(format!(
            "PUT {target} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n{more}\
             Content-Length: {length}\r\n\r\n"
        ));
        let line = wire.line().unwrap();
        (wire, line)
    };
    for (target, length, more, status) in [
        ("/v1/files/a", 2 << 20, "", 413),
        ("/v1/files/..", 5, "", 400),
        ("/v1/files/a?replce=false", 5, "", 400),
        ("/v1/files/a", 5, "If-Match: x\r\n", 400),
        ("/v1/files/a", 5, "Origin: https://evil.example\r\n", 403),
    ] {
        let (_, line) = asking(target, length, more);
        assert!(line.starts_with(&format!("HTTP/1.1 {status} ")), "{target} {more}: {line}");
    }
    // If the body is never sent, the connection cannot be reused.
    let mut wire = RawClient::connect(&cluster, 1);
    let unknown = "Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n";
    wire.send(format!("PUT /v1/files/.. HTTP/1.1\r\nHost: localhost\r\n{unknown}\r\n"));
    let refused = wire.answer().unwrap();
    assert_eq!((refused.status, refused.header("connection")), (400, Some("close")));
    for length in [5, 1 << 20] {
        let (mut wire, line) = asking("/v1/files/a", length, "");
        assert_eq!(line, "HTTP/1.1 100 Continue\r\n");
        assert_eq!(wire.line().unwrap(), "\r\n");
        wire.send(vec![7; length]);
        assert_eq!(wire.answer().unwrap().good().json()["size"], length);
        // The connection can be reused.
        assert_eq!(wire.ask("GET", "/v1/files/a", &[], b"").good().body.len(), length);
    }
}

/// Most clients read no response before they have sent the whole body, so the server lets them
/// finish.
#[test]
fn refused_upload_may_finish_slowly() {
    let cluster = Cluster::alone(&["--http-body", "1MiB", "--http-headers-timeout", "200ms"]);
    let mut wire = RawClient::connect(&cluster, 1);
    let size = 8 << 20;
    wire.send(format!(
        "PUT /v1/files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: {size}\r\n\r\n"
    ));
    for _ in 0..8 {
        std::thread::sleep(Duration::from_millis(100));
        wire.stream.write_all(&vec![7; size / 8]).expect("it is taken");
    }
    let refused = wire.answer().unwrap();
    assert_eq!((refused.status, refused.problem().as_str()), (413, "too_large"));
}

#[test]
fn slow_requests_time_out() {
    let cluster = Cluster::alone(&["--http-silence", "500ms", "--http-headers-timeout", "500ms"]);
    // Slow headers, in the first request and in a later one.
    let mut wire = RawClient::connect(&cluster, 1);
    let began = Instant::now();
    wire.send("GET /v1/files HTTP/1.1\r\nHost: ");
    let slow = wire.answer().unwrap();
    assert_eq!((slow.status, slow.problem().as_str()), (408, "too_slow"));
    assert!(began.elapsed() >= Duration::from_millis(400), "it had less time than was said");
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("GET", "/v1/files", &[], b"").good();
    let began = Instant::now();
    wire.send("GET /v1/files HTTP/1.1\r\nHost: ");
    assert!(wire.answer().is_none_or(|answer| answer.status == 408));
    assert!(began.elapsed() >= Duration::from_millis(400), "it had no time at all");
    // Slow bodies: of known and of unknown length, small and large.
    let chunk = format!("50000\r\n{}\r\n", "x".repeat(0x50000));
    for body in ["Content-Length: 5\r\n\r\nab", "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n"]
        .into_iter()
        .map(str::to_owned)
        .chain([format!("Transfer-Encoding: chunked\r\n\r\n{chunk}")])
    {
        let mut wire = RawClient::connect(&cluster, 1);
        wire.send(format!("PUT /v1/files/slow HTTP/1.1\r\nHost: localhost\r\n{body}"));
        let slow = wire.answer().unwrap();
        assert_eq!((slow.status, slow.problem().as_str()), (408, "too_slow"));
    }
    // An upload that breaks off stores nothing.
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("PUT /v1/files/slow HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nab");
    drop(wire);
    assert_eq!(get(&cluster, 1, "/v1/files/slow").problem(), "no_such_file");
}

/// One of them stalls, and its refusal shows that it was given all of `http-silence`.
#[test]
fn running_requests_get_the_shutdown_timeout() {
    let mut cluster = Cluster::alone(&["--shutdown-timeout", "1m", "--http-silence", "4s"]);
    let [mut finishes, mut stalls] = ["a", "b"].map(|name| {
        let mut wire = RawClient::connect(&cluster, 1);
        let headers = "Host: localhost\r\nExpect: 100-continue\r\nContent-Length: 5";
        wire.send(format!("PUT /v1/files/{name} HTTP/1.1\r\n{headers}\r\n\r\n"));
        while wire.line().unwrap() != "\r\n" {}
        wire
    });
    cluster.signal(1, "TERM");
    until("it accepts no more", || std::net::TcpStream::connect(cluster.http(1)).err());
    finishes.send("hello");
    assert_eq!(finishes.answer().unwrap().status, 201);
    assert_eq!(stalls.answer().unwrap().problem(), "too_slow");
    drop((finishes, stalls));
    assert!(cluster.wait(1).0.success());
}

/// Pipelined requests wait for their turn, and none is lost.
#[test]
fn pipelined_requests_are_answered_in_order() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    for number in 0..40 {
        let body = "x".repeat(3000 + number);
        let put = format!("PUT /v1/files/{number} HTTP/1.1\r\nHost: localhost\r\n");
        wire.send(format!("{put}Content-Length: {}\r\n\r\n{body}", body.len()));
        wire.send(format!("GET /v1/files/{number}/stat HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    }
    for size in 3000..3040 {
        for _ in ["PUT", "GET"] {
            assert_eq!(wire.answer().unwrap().good().json()["size"], size);
        }
    }
}

/// Requests behind a download filled a buffer, and then its connection was polled without a pause.
#[test]
fn requests_behind_a_stalled_download_cost_no_processor_time() {
    let cluster = Cluster::alone(&["--http-silence", "1m"]);
    ask(&cluster, 1, "PUT", "/v1/files/large", &[], &vec![7; 24 << 20]).good();
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("GET /v1/files/large HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut behind = wire.stream.try_clone().unwrap();
    // The server need not read them, so this may take until it ends.
    std::thread::spawn(move || {
        let requests = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(5000);
        behind.write_all(requests.as_bytes())
    });
    wire.take(8 << 20).unwrap();
    // In hundredths of a second.
    let processor_time = || -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster.process(1))).unwrap();
        let (_, fields) = stat.rsplit_once(") ").unwrap();
        fields.split(' ').skip(11).take(2).map(|time| time.parse::<u64>().unwrap()).sum()
    };
    until("the server is idle", || {
        let before = processor_time();
        std::thread::sleep(Duration::from_millis(250));
        (processor_time() - before <= 2).then_some(())
    });
}

/// A client that reads nothing of a response, or hardly anything, is disconnected, which frees the
/// memory.
#[test]
fn client_that_does_not_read_is_disconnected() {
    let cluster = Cluster::alone(&["--http-silence", "700ms"]);
    let size = 24 << 20;
    ask(&cluster, 1, "PUT", "/v1/files/large", &[], &vec![7; size]).good();
    let mut wires: Vec<_> = (0..4).map(|_| RawClient::connect(&cluster, 1)).collect();
    for wire in &mut wires {
        wire.send("GET /v1/files/large HTTP/1.1\r\nHost: localhost\r\n\r\n");
    }
    until("all are closed", || (cluster.metric(1, "jangada_http_connections")? <= 1).then_some(()));
    for wire in &mut wires {
        let mut all = 0;
        let mut bytes = [0; 65536];
        while let Ok(count @ 1..) = uninterrupted(|| wire.stream.read(&mut bytes)) {
            all += count;
        }
        assert!(all < size, "it was sent all of it");
    }
}

#[test]
fn the_chunks_of_an_upload_that_breaks_off_count_as_received() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("PUT /v1/files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9000000\r\n\r\n");
    wire.send("x".repeat(2 << 20).as_str());
    let received = || cluster.metric(1, "jangada_http_received_bytes_total");
    until("the chunks are counted", || received().filter(|it| *it == 2 << 20));
}

#[test]
fn open_connections_are_limited() {
    let cluster = Cluster::alone(&["--http-connections", "4", "--http-workers", "1"]);
    let mut wires: Vec<_> = (0..4).map(|_| RawClient::connect(&cluster, 1)).collect();
    for wire in &mut wires {
        wire.send("GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n");
        assert_eq!(wire.line().unwrap(), "HTTP/1.1 200 OK\r\n");
        // Closing a socket with unread data would reset the connection.
        while wire.line().unwrap() != "\r\n" {}
        wire.chunk().unwrap();
    }
    let mut waiting = RawClient::connect(&cluster, 1);
    waiting.send("GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n");
    waiting.stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    assert!(
        uninterrupted(|| waiting.stream.peek(&mut [0])).is_err(),
        "there were more connections"
    );
    drop(wires);
    // Less than the heartbeat interval of the watches: the server must notice closed connections by
    // itself.
    waiting.stream.set_read_timeout(Some(Duration::from_secs(8))).unwrap();
    waiting.answer().unwrap().good();
}

/// Opening connections takes no token, so one address is not given all of them.
#[test]
fn one_address_cannot_take_every_connection() {
    let cluster = Cluster::alone(&["--http-connections", "8", "--http-workers", "1"]);
    let mut silent: Vec<_> = (0..8).map(|_| RawClient::connect(&cluster, 1)).collect();
    assert_eq!(silent[7].answer(), None, "it is closed, and not waited for");
    let mut other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    other.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
    other.connect(&cluster.http(1).parse::<SocketAddr>().unwrap().into()).unwrap();
    other.write_all(b"GET /livez HTTP/1.0\r\n\r\n").unwrap();
    assert!(std::io::read_to_string(other).unwrap().starts_with("HTTP/1.0 200 "));
}

#[test]
fn request_rate_is_limited() {
    let cluster = Cluster::alone(&["--http-rate", "20"]);
    let mut wire = RawClient::connect(&cluster, 1);
    let refused = until("one is too many", || {
        Some(wire.ask("GET", "/v1/files", &[], b"")).filter(|answer| answer.status != 200)
    });
    assert_eq!((refused.status, refused.problem().as_str()), (429, "too_many_requests"));
    assert_eq!(refused.header("retry-after"), Some("1"));
    // Probes are exempt.
    wire.ask("GET", "/livez", &[], b"").good();
}

/// Idle connections are closed to make room: keeping one open takes no token.
#[test]
fn idle_connections_do_not_block_new_ones() {
    let cluster = Cluster::alone(&["--http-connections", "4", "--http-workers", "1"]);
    let mut wires: Vec<_> = (0..12).map(|_| RawClient::connect(&cluster, 1)).collect();
    for wire in &mut wires {
        wire.ask("GET", "/livez", &[], b"").good();
    }
}

/// Java's HTTP client sends these headers by default. The server closes the connection after such a
/// request, and if it did not say so, the client would try to reuse it.
#[test]
fn upgrade_requests_close_the_connection() {
    let cluster = Cluster::alone(&[]);
    let upgrade =
        ["Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"];
    for method in ["PUT", "GET", "DELETE"] {
        let answer = ask(&cluster, 1, method, "/v1/files/a", &upgrade, b"").good();
        assert_eq!(answer.header("connection"), Some("close"), "{method}");
    }
}

#[test]
fn malformed_requests_get_a_problem() {
    let cluster = Cluster::alone(&[]);
    for (sent, status, code) in [
        ("\r\n\r\n\r\nHELLO\r\n\r\n".to_owned(), 400, "bad_request"),
        ("GET / HTTP/9.9\r\nHost: localhost\r\n\r\n".to_owned(), 400, "bad_request"),
        ("GET /a b HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(), 400, "bad_request"),
        ("GET / HTTP/1.1\r\nHost localhost\r\n\r\n".to_owned(), 400, "bad_request"),
        ("GET / HTTP/1.1\r\nHost: localhost\r\nX: \u{0}\r\n\r\n".to_owned(), 400, "bad_request"),
        (
            "PUT /v1/files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: -1\r\n\r\n".to_owned(),
            400,
            "bad_request",
        ),
        (
            "PUT /v1/files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\
             Content-Length: 2\r\n\r\nab"
                .to_owned(),
            400,
            "bad_request",
        ),
        (
            format!("GET / HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n", "x".repeat(40_000)),
            431,
            "headers_too_large",
        ),
        (
            format!("GET / HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "X: y\r\n".repeat(96)),
            431,
            "headers_too_large",
        ),
    ] {
        let mut wire = RawClient::connect(&cluster, 1);
        wire.send(&sent);
        let answer = wire.answer().unwrap();
        let start = &sent[..sent.len().min(60)];
        assert_eq!((answer.status, answer.problem().as_str()), (status, code), "{start:?}");
    }
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("GET /v1/files?after=é HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let answer = wire.answer().unwrap().json();
    assert!(answer["detail"].as_str().unwrap().contains("percent-encoded"), "{answer}");
}

/// Anyone can send them. A connection that could get around the limit is closed.
#[test]
fn headers_of_later_requests_are_limited_too() {
    let cluster = Cluster::alone(&[]);
    let [allowed, larger] = [30_000, 40_000].map(|bytes| format!("X: {}", "x".repeat(bytes)));
    let mut wire = RawClient::connect(&cluster, 1);
    for _ in 0..3 {
        wire.ask("GET", "/livez", &[allowed.as_str()], b"").good();
    }
    let refused = wire.ask("GET", "/livez", &[larger.as_str()], b"");
    assert_eq!((refused.status, refused.problem().as_str()), (431, "headers_too_large"));
    let mut wire = RawClient::connect(&cluster, 1);
    let chunked = "Host: localhost\r\nTransfer-Encoding: chunked";
    wire.send(format!("PUT /v1/files/.. HTTP/1.1\r\n{chunked}\r\n\r\n0\r\n\r\n"));
    let refused = wire.answer().unwrap();
    assert_eq!((refused.status, refused.header("connection")), (400, Some("close")));
}

/// A server has no session before its first request. A burst of requests is spread over several
/// sessions before the first one is open, as none has room for all the answers.
#[test]
fn first_burst_of_requests_is_answered() {
    let flags = &["--http-workers", "1"];
    let options = ClusterOptions { servers: 3, tls: true, flags, ..Default::default() };
    let cluster = Cluster::with_options(options);
    let follower = cluster.leader() % 3 + 1;
    let mut wires: Vec<_> = (0..800).map(|_| RawClient::connect(&cluster, follower)).collect();
    // While the server is stopped, all requests reach its socket.
    cluster.signal(follower, "STOP");
    for (number, wire) in wires.iter_mut().enumerate() {
        let head = format!("PUT /v1/files/{number} HTTP/1.1\r\nHost: localhost\r\n");
        wire.send(format!("{head}Content-Length: 5\r\n\r\nhello"));
    }
    cluster.signal(follower, "CONT");
    for wire in &mut wires {
        let answer = wire.answer().expect("an answer");
        assert_eq!(answer.status, 201, "{}", String::from_utf8_lossy(&answer.body));
    }
}
