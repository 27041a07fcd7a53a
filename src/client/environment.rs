//! A client gets its sockets and its random numbers from an [`Environment`], which a simulation can
//! replace. [`OperatingSystem`] is the real one.

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use uuid::Uuid;

/// The boxed future of an I/O operation. Boxing lets `Environment` be used as a trait object.
pub(crate) type Pending<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A client's access to the outside world: DNS, sockets and randomness. Timers come from the tokio
/// runtime instead.
pub trait Environment: Send + Sync {
    /// Resolves a host name to its socket addresses.
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, Vec<SocketAddr>>;

    /// Connects to the first of these addresses that accepts.
    fn connect(&self, to: Vec<SocketAddr>) -> Pending<'_, Box<dyn Socket>>;

    /// Generates a random UUID.
    fn new_uuid(&self) -> Uuid;
}

/// A raw connection to a server. For `https`, the client runs TLS on top of it.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync {
    /// Returns whether the connection is still open and has no unread data, so that it can be
    /// reused.
    fn is_idle(&self) -> bool;

    /// Registers the socket with the current tokio runtime, instead of the one that opened it.
    fn change_runtime(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct OperatingSystem;

impl Environment for OperatingSystem {
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, Vec<SocketAddr>> {
        Box::pin(async move { Ok(lookup_host((host, port)).await?.collect()) })
    }

    fn connect(&self, to: Vec<SocketAddr>) -> Pending<'_, Box<dyn Socket>> {
        Box::pin(async move {
            let socket = TcpStream::connect(&to[..]).await?;
            socket.set_nodelay(true)?;
            // Limit how much unsent data the kernel buffers. Otherwise it accepts megabytes at
            // once, and an upload on a slow link appears stalled while they are sent. If the option
            // cannot be set, probes still show that the server is alive.
            #[cfg(target_os = "linux")]
            let _ = SockRef::from(&socket).set_tcp_notsent_lowat(128 << 10);
            Ok(Box::new(socket) as _)
        })
    }

    fn new_uuid(&self) -> Uuid {
        Uuid::new_v4()
    }
}

impl Socket for TcpStream {
    /// Peeks at the socket: only an open connection without data would block. This asks the kernel
    /// directly, because the runtime may not have noticed yet that the peer closed
    /// the connection.
    fn is_idle(&self) -> bool {
        let peeked = SockRef::from(self).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    fn change_runtime(&mut self) -> io::Result<()> {
        *self = Self::from_std(SockRef::from(&*self).try_clone()?.into())?;
        Ok(())
    }
}
