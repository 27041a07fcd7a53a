//! Connections get their byte streams from a [`Transport`]. Real processes use [`Tcp`], and tests
//! can put a simulated network in its place.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, SocketAddrV6};
use std::pin::Pin;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::time::timeout;

use crate::stream::ByteStream;

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Makes and accepts byte streams.
pub trait Transport: Debug + Send + Sync {
    /// Connects to `host:port` within `connect_timeout`.
    ///
    /// The host name is resolved on each call, and that does not count towards the timeout. Even a
    /// successful lookup can be slow: if the first of several name servers is down, the system
    /// waits 5 s for it.
    fn connect<'a>(
        &'a self,
        address: &'a str,
        connect_timeout: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>>;

    /// Listens at `host:port`.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
}

/// Accepts connections.
pub trait Listener: Send {
    /// Waits for the next connection. Returns it with the address it comes from.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>>;

    /// Returns the address that the listener is bound to.
    ///
    /// # Errors
    /// If the operating system cannot report the address.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// TCP with `TCP_NODELAY`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Transport for Tcp {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        connect_timeout: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let addresses: Vec<_> = lookup_host(address).await?.collect();
            let connect = TcpStream::connect::<SocketAddr>;
            byte_stream(connect_to_any(&addresses, connect_timeout, connect).await?)
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(bind(address).await?) as Box<dyn Listener>) })
    }
}

/// Listens at an address. `[::]` accepts IPv4 connections too, regardless of the system's default.
async fn bind(address: &str) -> io::Result<TcpListener> {
    match address.parse::<SocketAddrV6>() {
        Ok(parsed) if parsed.ip().is_unspecified() => {
            let socket = TcpSocket::new_v6()?;
            SockRef::from(&socket).set_only_v6(false)?;
            socket.set_reuseaddr(true)?;
            socket.bind(parsed.into())?;
            let backlog = 1024;
            socket.listen(backlog)
        }
        _ => TcpListener::bind(address).await,
    }
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = TcpListener::accept(self).await?;
            Ok((byte_stream(stream)?, from))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

fn byte_stream(stream: TcpStream) -> io::Result<Box<dyn ByteStream>> {
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Connects to the first of these addresses that accepts a connection. Each address gets an equal
/// share of the timeout. A host that is off, or behind a firewall, does not respond at all, and
/// would otherwise use up the whole timeout. If every address fails, returns the last error.
async fn connect_to_any<S, F: Future<Output = io::Result<S>>>(
    addresses: &[SocketAddr],
    connect_timeout: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<S> {
    let share = connect_timeout / addresses.len().max(1) as u32;
    let mut failure =
        io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to any address");
    for address in addresses {
        match timeout(share, connect(*address)).await.unwrap_or_else(|elapsed| Err(elapsed.into()))
        {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address that the system tries first is always the same, so all attempts would fail.
    #[tokio::test(start_paused = true)]
    async fn a_silent_address_leaves_time_for_the_next() {
        let addresses = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 4001)));
        let [silent, other] = addresses;
        let connect = move |address: SocketAddr| async move {
            if address == silent {
                std::future::pending::<()>().await;
            }
            io::Result::Ok(address)
        };
        let connected = connect_to_any(&addresses, Duration::from_secs(3), connect).await;
        assert_eq!(connected.unwrap(), other);
    }
}
