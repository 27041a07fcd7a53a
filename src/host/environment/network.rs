//! These traits describe the network as a server sees it: name resolution, the connections between
//! servers, and the sockets of its HTTP server.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_service::boxed::BoxServiceFactory;
use jangada_client::internal::HttpConnection;
use jangada_net::{BoxFuture, Transport};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::ClientConfig;

/// The network of a server.
pub trait Network: Send + Sync {
    /// Returns the transport for the connections of other servers and of native clients.
    fn transport(&self) -> Arc<dyn Transport>;

    /// Returns the addresses of `HOST:PORT`. It may block while it asks a name server.
    fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>>;

    /// Returns whether the IP address in `address` belongs to this machine. The port is ignored.
    fn is_local(&self, address: SocketAddr) -> bool;

    /// Returns the address from which this machine would connect to `to`, without sending anything.
    fn source_for(&self, to: SocketAddr) -> io::Result<IpAddr>;

    /// Connects to the HTTP port of another server. For HTTPS, `tls` holds the name that the other
    /// server's certificate must have, and the TLS configuration.
    fn connect_http<'a>(
        &'a self,
        address: &'a str,
        tls: Option<(String, Arc<ClientConfig>)>,
    ) -> BoxFuture<'a, io::Result<HttpConnection>>;

    /// Returns an acceptor for HTTP clients that is not listening on any address yet.
    fn acceptor(&self) -> Box<dyn Acceptor>;
}

/// Listens for HTTP clients, and spreads their connections over workers. Dropping it before it has
/// started frees its addresses.
pub trait Acceptor {
    /// Listens on one more address, and returns it with the actual port in place of port 0. A
    /// connection is closed if its client does not acknowledge sent data within `ack_timeout`.
    fn listen(&mut self, address: SocketAddr, ack_timeout: Duration) -> io::Result<SocketAddr>;

    /// Begins to accept connections. The returned future is the shutdown: awaiting it stops
    /// accepting, and waits for the open connections to finish.
    fn start(self: Box<Self>, workers: Workers) -> io::Result<BoxFuture<'static, ()>>;
}

/// The workers that serve the connections of an [`Acceptor`].
pub struct Workers {
    /// The number of workers.
    pub count: usize,
    /// How many connections each worker serves at a time. Further clients have to wait.
    pub connections: usize,
    /// How long the workers wait for open connections when the acceptor stops.
    pub shutdown_timeout: Duration,
    /// Creates the service for the connections to one listening address. Each worker calls this on
    /// its own thread, once for each address.
    pub service: Arc<dyn Fn(SocketAddr, StopSignal) -> ConnectionService + Send + Sync>,
}

/// An actix service that takes an accepted socket and the address of its client, and serves the
/// connection until it is closed.
pub(crate) type ConnectionService =
    BoxServiceFactory<(), (Box<dyn ClientSocket>, SocketAddr), (), DispatchError, ()>;

/// A function that returns a future, which completes when the acceptor begins to stop.
pub type StopSignal = Rc<dyn Fn() -> Pin<Box<dyn Future<Output = ()>>>>;

/// An accepted connection of an HTTP client.
pub trait ClientSocket: AsyncRead + AsyncWrite + Unpin {
    /// Tells the network to close the connection if the client accepts no data for this long.
    fn limit_unacknowledged(&self, limit: Duration) -> io::Result<()>;
}
