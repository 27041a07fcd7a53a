//! The HTTP server: its sockets and workers, how it starts and how it stops.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{HttpService, Protocol};
use actix_service::{ServiceFactoryExt, apply_fn_factory, fn_service, map_config};
use actix_web::dev::{AppConfig, Payload, Server, ServerHandle};
use actix_web::{App, HttpRequest, HttpResponse, web};
use jangada_net::tls::Https;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::admin::Admin;
use super::config::HttpConfig;
use super::connection::permit::ConnectionPermit;
use super::connection::{
    Connection, LINGER, MaybeTlsStream, RefusalFormat, expect_continue, limit_unacknowledged,
};
use super::problem::Problem;
use super::worker::Worker;
use super::worker::shared::Shared;

/// A running HTTP server.
pub(crate) struct Http {
    handle: ServerHandle,
    addresses: Vec<SocketAddr>,
    s3_addresses: Vec<SocketAddr>,
}

/// The ports on which a server speaks HTTP. They share the workers and the limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// The port of jangada's own API, from the setting `http`.
    Api,
    /// The port for S3 clients, from the setting `s3`.
    S3,
}

/// A boxed future that stays on its thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Answers the requests that one worker receives on one port.
pub trait Responder {
    /// Answers a request. The future is dropped if the client disconnects.
    fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> LocalFuture<'static, HttpResponse>;

    /// Returns how this port refuses a request whose headers cannot be read.
    fn refusal_format(&self) -> RefusalFormat {
        Problem::to_raw_response
    }
}

/// The sockets of one port, with their addresses.
pub(crate) type Listeners = Vec<(SocketAddr, TcpListener)>;

/// How far the clock that actix-web uses for the header timeout may lag. It is added to the
/// timeout, so that no client has less time than configured.
const HEADER_TIMER_RESOLUTION: Duration = Duration::from_millis(500);
/// The most connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Starts an HTTP server in the actor system of the current thread, on sockets that [`listen`]
/// opened: for its own API, and for S3. Its workers have their own threads, and each of them
/// calls `responder` for each socket.
///
/// # Errors
/// If the system refuses to use a socket.
pub(crate) fn start(
    mut config: HttpConfig,
    [listeners, s3_listeners]: [Listeners; 2],
    responder: impl Fn(Port, Worker) -> Rc<dyn Responder> + Send + Sync + 'static,
    admin: Arc<dyn Admin>,
    shutdown_timeout: Duration,
) -> io::Result<Http> {
    config.limits.header_timeout += HEADER_TIMER_RESOLUTION;
    let (limits, workers) = (config.limits.clone(), config.workers.max(1));
    let shared = Arc::new(Shared::new(config, admin));
    let responder = Arc::new(responder);
    let mut server = Server::build()
        .workers(workers)
        .max_concurrent_connections(limits.connections.div_ceil(workers))
        .shutdown_timeout(shutdown_timeout.as_secs().max(1))
        .disable_signals();
    let stopping = server.graceful_shutdown_signal();
    let [addresses, s3_addresses] =
        [&listeners, &s3_listeners].map(|port| port.iter().map(|(address, _)| *address).collect());
    let for_s3 = s3_listeners.into_iter().map(|(_, listener)| (listener, Port::S3));
    for (listener, port) in
        listeners.into_iter().map(|(_, listener)| (listener, Port::Api)).chain(for_s3)
    {
        let tls = if port == Port::S3 { &shared.config.s3_tls } else { &shared.config.tls };
        let tls = tls.as_ref().map(acceptor);
        let (limits, stopping) = (limits.clone(), stopping.clone());
        let (shared, responder) = (Arc::clone(&shared), Arc::clone(&responder));
        let service = move || {
            let responder = responder(port, Worker::new(Arc::clone(&shared)));
            let refusal_format = responder.refusal_format();
            let answer = move |request: HttpRequest, payload: web::Payload| {
                Rc::clone(&responder).answer(request, payload.into_inner())
            };
            let app = || {
                let app = App::new().default_service(web::to(answer.clone()));
                map_config(app, |()| AppConfig::default())
            };
            let stopping = stopping.clone();
            let http = HttpService::build()
                .graceful_shutdown_signal(move || {
                    let stopping = stopping.clone();
                    async move { stopping.notified().await }
                })
                .client_request_timeout(limits.header_timeout)
                .client_disconnect_timeout(LINGER)
                .keep_alive(limits.keep_alive)
                .on_connect_ext(|stream: &Connection, data| {
                    data.insert(Rc::clone(&stream.requests));
                })
                .expect(apply_fn_factory(app(), expect_continue::start))
                .finish(apply_fn_factory(app(), expect_continue::resume));
            let (tls, shared) = (tls.clone(), Arc::clone(&shared));
            let begin =
                move |socket| connect(socket, tls.clone(), Arc::clone(&shared), refusal_format);
            fn_service(begin).and_then(http)
        };
        server = server.listen("http", listener, service)?;
    }
    let server = server.run();
    let handle = server.handle();
    actix_web::rt::spawn(async move {
        if let Err(error) = server.await {
            log::error!("the HTTP server ended: {error}");
        }
    });
    Ok(Http { handle, addresses, s3_addresses })
}

impl Http {
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub(crate) fn s3_addresses(&self) -> &[SocketAddr] {
        &self.s3_addresses
    }

    /// Stops accepting connections, and waits for the requests in flight, up to the shutdown
    /// timeout. Watches end with [`Admin::is_stopping`].
    pub(crate) async fn stop(&self) {
        self.handle.stop(true).await;
    }
}

/// Offers HTTP/1.1 only. The limits do not work for HTTP/2: a connection may carry any number of
/// requests, and it is not visible here which responses its client does not read.
fn acceptor(tls: &Arc<Https>) -> TlsAcceptor {
    let mut config = tls.server_config();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

/// Sets up an accepted connection, with its TLS handshake if there is TLS.
async fn connect(
    socket: TcpStream,
    tls: Option<TlsAcceptor>,
    shared: Arc<Shared>,
    refusal_format: RefusalFormat,
) -> Result<(Connection, Protocol, Option<SocketAddr>), DispatchError> {
    let peer = socket.peer_addr()?;
    let permit = ConnectionPermit::acquire(shared, peer.ip())?;
    // Failure only costs latency.
    let _ = socket.set_nodelay(true);
    let stream = match tls {
        None => MaybeTlsStream::Left(socket),
        Some(tls) => {
            let timeout = permit.shared.config.limits.header_timeout;
            let handshake = tokio::time::timeout(timeout, tls.accept(socket)).await;
            let stream = handshake.map_err(|_| DispatchError::SlowRequestTimeout)??;
            MaybeTlsStream::Right(Box::new(stream))
        }
    };
    let mut connection = Connection::new(stream, permit);
    connection.refusal_format = refusal_format;
    Ok((connection, Protocol::Http1, Some(peer)))
}

/// Opens a socket for [`start`], and returns it with its actual address: port 0 is any free one.
/// On Linux, its connections are closed if the client does not acknowledge sent data for this long.
pub(crate) fn listen(
    address: SocketAddr,
    silence: Duration,
) -> io::Result<(SocketAddr, TcpListener)> {
    let socket =
        Socket::new(Domain::for_address(address), Type::STREAM, Some(socket2::Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // `[::]` takes IPv4, too, whatever the default of the system is.
        socket.set_only_v6(false)?;
    }
    limit_unacknowledged(&socket, silence)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    let listener = TcpListener::from(socket);
    Ok((listener.local_addr()?, listener))
}
