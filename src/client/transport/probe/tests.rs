//! These tests check how long the client waits for servers that hang, are off or are busy. They run
//! in virtual time over in-memory connections, so the load of the host cannot change a result.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{DuplexStream, duplex, sink};
use tokio::time::Instant;
use uuid::Uuid;

use self::Server::*;
use super::*;
use crate::call::client_in;
use crate::environment::Pending;
use crate::{Client, Error, Options, Precondition};

const LONG: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(500);
/// How many bytes a connection buffers.
const BUFFER: usize = 128 << 10;
/// The size of an upload for which the client expects `100 Continue`.
const LARGE: usize = 2 << 20;

/// How a fake server behaves. One that has read a whole request responds with `no_such_file`.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Server {
    Healthy,
    /// Neither accepts nor refuses connections.
    Off,
    /// Accepts connections, and never responds.
    Hanging,
    /// Responds to its first request with `no_leader`.
    Electing,
    /// Responds to probes at once, and to other requests after this time.
    Busy(Duration),
    /// Reads a body in bursts, and never responds to a probe.
    Congested,
    /// Ignores `Expect: 100-continue`.
    IgnoresExpect,
    /// Responds to `Expect: 100-continue` with 417.
    RefusesExpect,
}

impl Server {
    async fn serve(self, mut stream: DuplexStream, has_leader: Arc<AtomicBool>) -> io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.to_ascii_lowercase().into());
        }
        let is_probe = head.starts_with("get /livez");
        let expects = head.contains("100-continue");
        match self {
            Hanging => pending().await,
            Congested if is_probe => pending().await,
            _ if is_probe => return refuse(stream, 503, "not_ready").await,
            Electing if !has_leader.swap(true, Ordering::Relaxed) => {
                return refuse(stream, 503, "no_leader").await;
            }
            RefusesExpect if expects => {
                return stream.write_all(b"HTTP/1.1 417 x\r\nConnection: close\r\n\r\n").await;
            }
            _ if expects && self != IgnoresExpect => {
                stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await?;
            }
            _ => {}
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = (&mut stream).take(length.map_or(0, |it| it.parse().unwrap()));
        // The client sends a probe after `SHORT` without progress, and gives that up after as long
        // again. A congested server reads in between, and responds afterwards.
        let (before, after) = match self {
            Congested => (SHORT * 3 / 2, SHORT),
            Busy(time) => (Duration::ZERO, time),
            _ => Default::default(),
        };
        sleep(before).await;
        tokio::io::copy(&mut body, &mut sink()).await?;
        sleep(after).await;
        refuse(stream, 404, "no_such_file").await
    }
}

async fn refuse(mut stream: DuplexStream, status: u16, code: &str) -> io::Result<()> {
    let body = format!(r#"{{"status":{status},"code":"{code}","detail":"{code}"}}"#);
    let headers = format!("Connection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("HTTP/1.1 {status} x\r\n{headers}\r\n\r\n{body}").as_bytes()).await
}

/// Fake servers, whose ports count from 1.
struct Network {
    servers: Vec<Server>,
    has_leader: Arc<AtomicBool>,
}

impl Environment for Network {
    fn resolve<'a>(&'a self, _: &'a str, port: u16) -> Pending<'a, Vec<SocketAddr>> {
        Box::pin(async move { Ok(vec![([127, 0, 0, 1], port).into()]) })
    }

    fn connect(&self, to: Vec<SocketAddr>) -> Pending<'_, Box<dyn Socket>> {
        let server = self.servers[usize::from(to[0].port()) - 1];
        if server == Off {
            return Box::pin(pending());
        }
        let (near, far) = duplex(BUFFER);
        tokio::spawn(server.serve(far, Arc::clone(&self.has_leader)));
        Box::pin(async { Ok(Box::new(near) as _) })
    }

    fn new_uuid(&self) -> Uuid {
        Uuid::from_u128(1)
    }
}

impl Socket for DuplexStream {
    fn is_idle(&self) -> bool {
        false
    }
}

fn client(servers: &[Server], timeout: Duration) -> Client {
    let endpoints = (1..=servers.len()).map(|port| format!("127.0.0.1:{port}").parse().unwrap());
    let options = Options { endpoints: endpoints.collect(), timeout, ..Options::default() };
    let network = Network { servers: servers.to_vec(), has_leader: Arc::default() };
    client_in(Arc::new(network), options).unwrap()
}

#[track_caller]
fn assert_arrived<T: std::fmt::Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::Refused(it)) if it.code == "no_such_file"), "{result:?}");
}

/// A transfer has no idempotency key, so it could not move on from the server that hangs.
#[tokio::test(start_paused = true)]
async fn a_transfer_is_neither_sent_to_nor_retried_at_a_server_that_hangs() {
    assert_arrived(&client(&[Hanging, Healthy], LONG).transfer(None).await);
    assert_arrived(&client(&[Electing, Hanging], LONG).transfer(None).await);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_does_not_wait_long_for_a_server_that_hangs() {
    let began = Instant::now();
    let results = client(&[Hanging, Healthy], LONG).snapshots().await;
    assert_eq!(began.elapsed(), 2 * PROMPT);
    let [(_, Err(Error::Unknown(why))), (_, other)] = &results[..] else { panic!("{results:?}") };
    assert!(why.contains("accepts connections, but does not respond"), "{why}");
    assert_arrived(other);
}

#[tokio::test(start_paused = true)]
async fn status_and_snapshot_ask_all_servers_at_the_same_time() {
    let client = client(&[Busy(SHORT); 3], LONG);
    let began = Instant::now();
    for (_, result) in &client.statuses().await {
        assert_arrived(result);
    }
    assert_eq!(began.elapsed(), SHORT);
    for (_, result) in &client.snapshots().await {
        assert_arrived(result);
    }
    assert_eq!(began.elapsed(), 2 * SHORT);
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_off_is_skipped_early() {
    let began = Instant::now();
    assert_arrived(&client(&[Off, Healthy], LONG).delete("a", Precondition::Always).await);
    assert_eq!(began.elapsed(), 2 * PROMPT);
}

#[tokio::test(start_paused = true)]
async fn several_servers_that_hang_are_skipped_one_by_one() {
    let client = client(&[Hanging, Hanging, Hanging, Healthy], LONG);
    let began = Instant::now();
    assert_arrived(&client.delete("a", Precondition::Always).await);
    assert_eq!(began.elapsed(), 3 * 2 * PROMPT);
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_that_does_not_hang_is_not_skipped() {
    let client = client(&[Busy(9 * PROMPT), Healthy], LONG);
    let began = Instant::now();
    assert_arrived(&client.delete("a", Precondition::Always).await);
    assert_eq!(began.elapsed(), 9 * PROMPT);
}

/// The client sees no progress while the cluster replicates what the server has read.
#[tokio::test(start_paused = true)]
async fn an_upload_waits_for_a_busy_server() {
    for size in [100_000, LARGE] {
        assert_arrived(&client(&[Busy(9 * SHORT)], SHORT).append_bytes("a", vec![7; size]).await);
    }
}

/// On a slow link, a probe waits behind the upload.
#[tokio::test(start_paused = true)]
async fn a_large_upload_that_goes_on_during_a_probe_is_not_cut_off() {
    assert_arrived(&client(&[Congested], SHORT).append_bytes("a", vec![7; LARGE]).await);
}

#[tokio::test(start_paused = true)]
async fn a_large_upload_passes_a_proxy_that_does_not_say_continue() {
    for proxy in [RefusesExpect, IgnoresExpect] {
        // After a silence, there is time only for another endpoint.
        assert_arrived(&client(&[proxy; 2], SHORT).append_bytes("a", vec![7; LARGE]).await);
    }
}
