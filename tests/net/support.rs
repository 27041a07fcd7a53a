//! These stand-ins for servers log what they receive over a network that turmoil simulates.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use jangada::net::{
    Attachment, BoxFuture, ByteStream, Delivery, Listener, Peers, PeersConfig, Response, Role,
    Security, Transport,
};
use jangada::raft::{
    AppendEntries, ChunkId, Entries, Entry, Index, InstallSnapshot, Message, Payload, Position,
    Round, ServerId, SnapshotPart, Term,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use turmoil::Sim;
use uuid::Uuid;

pub(crate) const CLUSTER: Uuid = Uuid::from_u128(0x6a61_6e67_6164_6100_0000_0000_0000_0001);
const PORT: u16 = 4000;

/// The network of the running simulation. Streams carry at most `bytes_per_second`, and a name
/// lookup takes `lookup`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SimTransport {
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) lookup: Option<Duration>,
}

impl Transport for SimTransport {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        connect_timeout: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            if let Some(lookup) = self.lookup {
                tokio::time::sleep(lookup).await;
            }
            let connect = turmoil::net::TcpStream::connect(address);
            Ok(self.byte_stream(tokio::time::timeout(connect_timeout, connect).await??))
        })
    }

    fn listen<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let any = (IpAddr::from(Ipv4Addr::UNSPECIFIED), PORT);
            let listener = turmoil::net::TcpListener::bind(any).await?;
            Ok(Box::new(SimListener { listener, transport: *self }) as Box<dyn Listener>)
        })
    }
}

impl SimTransport {
    fn byte_stream(self, stream: turmoil::net::TcpStream) -> Box<dyn ByteStream> {
        match self.bytes_per_second {
            None => Box::new(stream),
            Some(speed) => Box::new(ThrottledStream { stream, speed, delay: None }),
        }
    }
}

struct SimListener {
    listener: turmoil::net::TcpListener,
    transport: SimTransport,
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.listener.accept().await?;
            Ok((self.transport.byte_stream(stream), from))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A stream that limits the rate at which it sends.
struct ThrottledStream<S> {
    stream: S,
    speed: u64,
    delay: Option<Pin<Box<Sleep>>>,
}

/// The most that a slow stream accepts in one write.
const MAX_WRITE_BYTES: usize = 16 << 10;

impl<S: AsyncRead + Unpin> AsyncRead for ThrottledStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ThrottledStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(delay) = &mut self.delay {
            ready!(delay.as_mut().poll(context));
            self.delay = None;
        }
        let part = &bytes[..bytes.len().min(MAX_WRITE_BYTES)];
        let count = ready!(Pin::new(&mut self.stream).poll_write(context, part))?;
        let time = Duration::from_nanos(count as u64 * 1_000_000_000 / self.speed);
        self.delay = Some(Box::pin(tokio::time::sleep(time)));
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Events with their times.
#[derive(Clone, Default)]
pub(crate) struct EventLog(Arc<Mutex<Vec<(Duration, String)>>>);

impl EventLog {
    pub(crate) fn write(&self, at: Duration, line: impl Into<String>) {
        self.0.lock().expect("no test panics while it writes").push((at, line.into()));
    }

    pub(crate) fn lines(&self) -> Vec<(Duration, String)> {
        self.0.lock().expect("no test panics while it writes").clone()
    }

    pub(crate) fn count(&self, what: &str) -> usize {
        self.lines().iter().filter(|(_, line)| line.contains(what)).count()
    }

    /// The times of the lines that contain `what`.
    pub(crate) fn find(&self, what: &str) -> Vec<Duration> {
        let found = |(at, line): &(Duration, String)| line.contains(what).then_some(*at);
        self.lines().iter().filter_map(found).collect()
    }
}

/// The host name of a server.
pub(crate) fn host(id: u64) -> String {
    format!("s{id}")
}

/// The configuration of one of `count` servers, or of a client or another server that knows them.
pub(crate) fn config(role: Role, count: u64) -> PeersConfig {
    let address = |id: u64| (ServerId(id), format!("{}:{PORT}", host(id)));
    let peers: BTreeMap<_, _> = (1..=count).map(address).collect();
    let (seed, listen) = match &role {
        Role::Server(id) => (id.0, Some(format!("0.0.0.0:{PORT}"))),
        Role::Client(_) => (99, None),
    };
    let mut config = PeersConfig::new(CLUSTER, role, Security::Insecure);
    config.peers = peers;
    config.seed = seed;
    config.listen = listen;
    config.transport = Arc::new(SimTransport::default());
    config
}

/// Starts a server or client that logs what it receives and answers each call with its request.
pub(crate) async fn start(config: PeersConfig, log: EventLog) -> Peers {
    Peers::start(config, move |delivery| record(&log, delivery)).await.expect("it can listen")
}

/// Starts a server on a host of its own, where it runs until the simulation ends.
pub(crate) fn serve(sim: &mut Sim<'static>, host: &str, config: PeersConfig, log: &EventLog) {
    let log = log.clone();
    sim.host(host, move || {
        let config = config.clone();
        let log = log.clone();
        async move {
            let _peers = start(config, log).await;
            std::future::pending().await
        }
    });
}

pub(crate) fn record(log: &EventLog, delivery: Delivery) {
    let at = turmoil::sim_elapsed().unwrap_or_default();
    match delivery {
        Delivery::Message { from, message, attachment } => {
            let bytes = match attachment {
                Attachment::Empty => 0,
                Attachment::Entries(entries) => entries.len(),
                Attachment::SnapshotData(part) => part.len(),
            };
            log.write(at, format!("{from}: {message} +{bytes}"));
        }
        Delivery::Audit { from, audit } => log.write(at, format!("{from}: {audit:?}")),
        Delivery::Call { caller, request } => {
            log.write(at, format!("{}: {} B asked", caller.from(), size(&request)));
            caller.answer(Ok(Response { index: Index(7), answer: echo(request) }));
        }
        Delivery::Gone { from } => log.write(at, format!("{from}: gone")),
        Delivery::Answer { from, number, answer } => {
            let answer = answer.map(|answered| answered.answer.len());
            log.write(at, format!("{from}: call {number}: {answer:?}"));
        }
    }
}

fn size(request: &jangada::net::Request) -> usize {
    echo(request.clone()).len()
}

fn echo(request: jangada::net::Request) -> Bytes {
    match request {
        jangada::net::Request::Write(bytes) | jangada::net::Request::Read(bytes, _) => bytes,
    }
}

pub(crate) fn heartbeat(round: u64) -> Message {
    Message::AppendEntries(AppendEntries {
        term: Term(3),
        prev_log: Position::new(Term(2), Index(40)),
        last: Index(40),
        leader_commit: Index(39),
        round: Round(round),
    })
}

/// Returns `count` entries of `bytes` bytes each.
pub(crate) fn entries(count: usize, bytes: usize) -> Attachment {
    let payload = Payload::Command(Bytes::from(vec![b'x'; bytes]));
    let entry = Entry { term: Term(3), payload };
    Attachment::Entries(std::iter::repeat_n(entry, count).collect::<Entries>())
}

pub(crate) fn snapshot_part(bytes: usize) -> (Message, Attachment) {
    let install = InstallSnapshot {
        term: Term(3),
        last_included: Position::new(Term(2), Index(40)),
        round: Round(1),
        part: Some(SnapshotPart::Chunk(ChunkId([7; 32]))),
    };
    (Message::InstallSnapshot(install), Attachment::SnapshotData(Bytes::from(vec![b'y'; bytes])))
}

/// Waits, in virtual time, until `so` returns true.
pub(crate) async fn until(what: &str, limit: Duration, mut so: impl FnMut() -> bool) {
    let end = Instant::now() + limit;
    while !so() {
        assert!(Instant::now() < end, "{what}: not within {limit:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
