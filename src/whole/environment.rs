//! Servers and clients reach the operating system through traits. For the whole-server simulation,
//! this module implements those traits with the simulated network, the virtual clock and seeded
//! random numbers, and turns threads into tasks.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use actix_service::{Service, ServiceFactory};
use jangada_archive::internal::{Bucket, RetryTimeouts};
use jangada_client::internal::{self as client, HttpConnection};
use jangada_host::internal::{
    Acceptor, ClientSocket, Environment, FileSystem, Network, StopSignal, Threads, Trigger, Workers,
};
use jangada_net::internal::lock;
use jangada_net::{BoxFuture, ByteStream, Transport};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::ClientConfig;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::network::{Interface, Listener, Socket};
use crate::random::Rng;

/// A function that returns the time since 1970.
type WallClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// The network interface, random numbers and threads of one simulated process.
pub(crate) struct Computer {
    interface: Interface,
    rng: Mutex<Rng>,
}

struct HttpAcceptor {
    interface: Interface,
    listeners: Vec<Listener>,
}

/// Returns a wall clock that starts at `now`, follows virtual time, and is ahead by `skew`
/// milliseconds.
pub(crate) fn skewed_clock(now: Duration, skew: Arc<AtomicI64>) -> WallClock {
    let began = Instant::now();
    Arc::new(move || {
        let millis = (now + began.elapsed()).as_millis() as u64;
        Duration::from_millis(millis.saturating_add_signed(skew.load(Relaxed)))
    })
}

impl Computer {
    pub(crate) fn new(interface: Interface, rng: Rng) -> Arc<Self> {
        Arc::new(Self { interface, rng: Mutex::new(rng) })
    }

    /// Returns everything that a server needs from the operating system. `bucket` is the object
    /// store for its archive.
    pub(crate) fn for_server(
        self: Arc<Self>,
        files: Arc<dyn FileSystem>,
        clock: WallClock,
        bucket: Arc<dyn Bucket>,
    ) -> Environment {
        // The server retries a failed request to the object store for a random time, below 1 s.
        let archive_timeouts = RetryTimeouts::of(lock(&self.rng).millis(0..1000));
        Environment {
            network: Arc::new(self.interface.clone()),
            files,
            clock,
            threads: self.clone(),
            random: Arc::new(move || lock(&self.rng).uuid()),
            buckets: Arc::new(move |_, _| Ok(bucket.clone())),
            archive_timeouts,
            // The archive splits large files into *blobs* of about this size. Simulated files are
            // small, so the blobs have to be small too.
            blob_bytes: 8 << 10,
        }
    }
}

impl client::Environment for Computer {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { self.interface.resolve(&format!("{host}:{port}")) })
    }

    fn connect(&self, to: Vec<SocketAddr>) -> BoxFuture<'_, io::Result<Box<dyn client::Socket>>> {
        Box::pin(async move { Ok(Box::new(self.interface.dial(to[0]).await?) as _) })
    }

    fn new_uuid(&self) -> Uuid {
        lock(&self.rng).uuid()
    }
}

impl client::Socket for Socket {
    fn is_idle(&self) -> bool {
        !self.is_readable()
    }
}

impl ClientSocket for Socket {
    /// Does nothing. On a real socket, this makes the kernel close a connection whose client
    /// accepts no data. The simulation can do without that, because the server also has a timeout
    /// of its own.
    fn limit_unacknowledged(&self, _: Duration) -> io::Result<()> {
        Ok(())
    }
}

impl Threads for Computer {
    fn processors(&self) -> usize {
        2
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        // A short random delay stands in for the time that the job would take on another thread.
        let delay = sleep(lock(&self.rng).millis(0..5));
        Box::pin(async {
            delay.await;
            job();
        })
    }

    /// Runs `job` at once, and then after each `interval`, until the returned trigger is dropped.
    /// Calling the trigger runs the job early, with the argument `true`.
    fn repeat(
        &self,
        _: &str,
        interval: Duration,
        mut job: Box<dyn FnMut(bool) + Send>,
    ) -> io::Result<Trigger> {
        let (trigger, mut triggered) = mpsc::channel(1);
        spawn_local(async move {
            let mut is_triggered = false;
            loop {
                job(is_triggered);
                is_triggered = match timeout(interval, triggered.recv()).await {
                    Ok(Some(())) => true,
                    // The trigger has been dropped.
                    Ok(None) => break,
                    Err(_elapsed) => false,
                };
            }
        });
        Ok(Box::new(move || _ = trigger.try_send(())))
    }
}

fn parse(address: &str) -> io::Result<SocketAddr> {
    address.parse().map_err(io::Error::other)
}

impl Network for Interface {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.clone())
    }

    fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![parse(address)?])
    }

    fn is_local(&self, address: SocketAddr) -> bool {
        address.ip() == self.ip()
    }

    fn source_for(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok(self.ip())
    }

    fn connect_http<'a>(
        &'a self,
        address: &'a str,
        _: Option<(String, Arc<ClientConfig>)>,
    ) -> BoxFuture<'a, io::Result<HttpConnection>> {
        Box::pin(async { Ok(HttpConnection::plain(Box::new(self.dial(parse(address)?).await?))) })
    }

    fn acceptor(&self) -> Box<dyn Acceptor> {
        Box::new(HttpAcceptor { interface: self.clone(), listeners: Vec::new() })
    }
}

impl Transport for Interface {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(
            async move { Ok(Box::new(timeout(within, self.dial(parse(address)?)).await??) as _) },
        )
    }

    fn listen<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn jangada_net::Listener>>> {
        Box::pin(async { Ok(Box::new(self.bind(parse(address)?)?) as _) })
    }
}

impl jangada_net::Listener for Listener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async {
            let (socket, from) =
                self.connections.recv().await.ok_or(io::ErrorKind::NotConnected)?;
            Ok((Box::new(socket) as _, from))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl Acceptor for HttpAcceptor {
    fn listen(&mut self, address: SocketAddr, _: Duration) -> io::Result<SocketAddr> {
        self.listeners.push(self.interface.bind(address)?);
        Ok(address)
    }

    fn start(self: Box<Self>, workers: Workers) -> io::Result<BoxFuture<'static, ()>> {
        let workers = Rc::new(workers);
        let stop = CancellationToken::new();
        let mut ports = JoinSet::new();
        for listener in self.listeners {
            ports.spawn_local(serve_port(listener, workers.clone(), stop.clone()));
        }
        Ok(Box::pin(async move {
            stop.cancel();
            ports.join_all().await;
        }))
    }
}

/// Distributes a listener's connections to the workers round-robin, as actix-server does. After
/// `stop`, waits for the open connections to end.
async fn serve_port(mut listener: Listener, workers: Rc<Workers>, stop: CancellationToken) {
    let stopping = stop.clone();
    let signal: StopSignal = Rc::new(move || Box::pin(stopping.clone().cancelled_owned()));
    let mut services = Vec::new();
    for _ in 0..workers.count {
        let service = (workers.service)(listener.address, signal.clone()).new_service(()).await;
        services.push(service.expect("invariant: building the service cannot fail"));
    }

    // actix-http caches the current time, and initializes that cache from the real clock. Wait
    // until its background task has refreshed the cache from the virtual clock, so that the run is
    // deterministic.
    sleep(Duration::from_millis(2)).await;

    let mut open = JoinSet::new();
    for service in services.iter().cycle() {
        // While waiting for a connection, join the tasks of closed connections. A task that has
        // ended keeps its memory until it is joined.
        let accept = poll_fn(|context| {
            while let Poll::Ready(Some(_)) = open.poll_join_next(context) {}
            listener.connections.poll_recv(context)
        });
        // The outer `None` means that `stop` was cancelled, and the inner one that the listener was
        // closed.
        let Some(Some((socket, from))) = stop.run_until_cancelled(accept).await else { break };
        if poll_fn(|context| service.poll_ready(context)).await.is_ok() {
            let served = service.call((Box::new(socket), from));
            open.spawn_local(async { drop(served.await) });
        }
    }
    drop(listener);
    _ = timeout(workers.shutdown_timeout, open.join_all()).await;
}
