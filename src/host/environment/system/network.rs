//! Implements [`Network`] with TCP. HTTP connections are accepted by actix-server, which gives each
//! worker a thread.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_service::{ServiceFactoryExt, fn_service};
use actix_web::dev::Server;
use jangada_client::internal::HttpConnection;
use jangada_net::{BoxFuture, Tcp, Transport};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::TcpStream;
use tokio_rustls::rustls::ClientConfig;

use super::OperatingSystem;
use crate::environment::network::{Acceptor, ClientSocket, Network, StopSignal, Workers};

/// The most connections that wait to be accepted.
const BACKLOG: i32 = 1024;

struct TcpAcceptor(Vec<TcpListener>);

impl Network for OperatingSystem {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(Tcp)
    }

    fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(address.to_socket_addrs()?.collect())
    }

    fn is_local(&self, mut address: SocketAddr) -> bool {
        // Binding succeeds only for an address of this machine.
        address.set_port(0);
        UdpSocket::bind(address).is_ok()
    }

    fn source_for(&self, to: SocketAddr) -> io::Result<IpAddr> {
        // Connecting a UDP socket selects a route, but sends nothing.
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(to)?;
        Ok(socket.local_addr()?.ip())
    }

    fn connect_http<'a>(
        &'a self,
        address: &'a str,
        tls: Option<(String, Arc<ClientConfig>)>,
    ) -> BoxFuture<'a, io::Result<HttpConnection>> {
        Box::pin(async move {
            let socket = Box::new(TcpStream::connect(address).await?);
            match tls {
                Some((name, config)) => HttpConnection::secure(socket, &name, config).await,
                None => Ok(HttpConnection::plain(socket)),
            }
        })
    }

    fn acceptor(&self) -> Box<dyn Acceptor> {
        Box::new(TcpAcceptor(Vec::new()))
    }
}

impl Acceptor for TcpAcceptor {
    fn listen(&mut self, address: SocketAddr, ack_timeout: Duration) -> io::Result<SocketAddr> {
        let socket =
            Socket::new(Domain::for_address(address), Type::STREAM, Some(socket2::Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            // Make `[::]` accept IPv4 connections, too, whatever the system's default is.
            socket.set_only_v6(false)?;
        }
        // Accepted connections inherit these options from the listening socket.
        limit_unacknowledged(&socket, ack_timeout)?;

        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        let listener = TcpListener::from(socket);
        let address = listener.local_addr()?;
        self.0.push(listener);
        Ok(address)
    }

    fn start(self: Box<Self>, workers: Workers) -> io::Result<BoxFuture<'static, ()>> {
        let mut server = Server::build()
            .workers(workers.count)
            .max_concurrent_connections(workers.connections)
            .shutdown_timeout(workers.shutdown_timeout.as_secs().max(1))
            .disable_signals();

        // Each worker builds its own service for each listener, with a signal for the shutdown.
        let stopping = server.graceful_shutdown_signal();
        for listener in self.0 {
            let address = listener.local_addr()?;
            let service = Arc::clone(&workers.service);
            let stopping = stopping.clone();
            server = server.listen("http", listener, move || {
                let stopping = stopping.clone();
                let signal: StopSignal = Rc::new(move || {
                    let stopping = stopping.clone();
                    Box::pin(async move { stopping.notified().await })
                });
                fn_service(prepare_socket).and_then(service(address, signal))
            })?;
        }

        // Run the server in the background. The returned future stops it gracefully.
        let server = server.run();
        let handle = server.handle();
        actix_web::rt::spawn(async move {
            if let Err(error) = server.await {
                // Finding: unreachable
                log::error!("the HTTP server stopped: {error}");
            }
        });
        Ok(Box::pin(async move { handle.stop(true).await }))
    }
}

/// Switches off Nagle's algorithm on an accepted socket, and returns the socket with the address of
/// its client.
async fn prepare_socket(
    socket: TcpStream,
) -> Result<(Box<dyn ClientSocket>, SocketAddr), DispatchError> {
    let client = socket.peer_addr()?;
    // Ignore a failure, because it only delays responses a little.
    let _ = socket.set_nodelay(true);
    Ok((Box::new(socket), client))
}

impl ClientSocket for TcpStream {
    fn limit_unacknowledged(&self, limit: Duration) -> io::Result<()> {
        limit_unacknowledged(&SockRef::from(self), limit)
    }
}

/// Tells the kernel to close a connection if the client does not accept sent data for this long.
#[cfg(target_os = "linux")]
fn limit_unacknowledged(socket: &Socket, limit: Duration) -> io::Result<()> {
    /// The limit on the unsent bytes in the socket's send buffer. The kernel may exceed the limit
    /// by up to 64 KiB. It reports the socket as writable again when the unsent bytes fall below
    /// half of the limit.
    const NOTSENT_LOWAT: u32 = 32 * 1024;

    // The kernel takes the timeout as an `i32` of milliseconds.
    socket.set_tcp_user_timeout(Some(limit.min(Duration::from_millis(i32::MAX as u64))))?;
    // Keep the kernel's send buffer small, so that a slow client is noticed.
    socket.set_tcp_notsent_lowat(NOTSENT_LOWAT)
}

#[cfg(not(target_os = "linux"))]
fn limit_unacknowledged(_: &Socket, _: Duration) -> io::Result<()> {
    Ok(())
}
