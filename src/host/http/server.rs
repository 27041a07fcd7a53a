//! Builds the HTTP server from actix's protocol layer. Each accepted socket gets its TLS handshake
//! and its timeouts, and then its requests go to the [`Responder`] of its port.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{HttpService, Protocol};
use actix_service::{ServiceFactoryExt, apply_fn_factory, boxed, fn_service, map_config};
use actix_web::dev::{AppConfig, Payload};
use actix_web::{App, HttpRequest, HttpResponse, web};
use jangada_net::BoxFuture;
use jangada_net::internal::Https;
use tokio_rustls::TlsAcceptor;

use super::admin::Admin;
use super::config::HttpConfig;
use super::connection::permit::ConnectionPermit;
use super::connection::{Connection, LINGER, MaybeTlsStream, RefusalFormat, expect_continue};
use super::problem::Problem;
use super::worker::Worker;
use super::worker::shared::Shared;
use crate::environment::network::{Acceptor, ClientSocket, ConnectionService, StopSignal, Workers};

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

    /// Returns the function that formats the error response for a request whose headers cannot be
    /// read. Such a request never reaches `answer`.
    fn refusal_format(&self) -> RefusalFormat {
        Problem::to_raw_response
    }
}

/// How far the clock that actix-web uses for the header timeout may lag. It is added to the
/// timeout, so that no client has less time than configured.
const HEADER_TIMER_RESOLUTION: Duration = Duration::from_millis(500);

/// The addresses at which a server listens for HTTP, by [`Port`].
#[derive(Clone)]
pub(crate) struct HttpAddresses {
    pub(crate) api: Vec<SocketAddr>,
    pub(crate) s3: Vec<SocketAddr>,
}

/// Starts the HTTP server on an `acceptor` that already listens on `addresses`. Each worker calls
/// `make_responder` once per address.
///
/// Awaiting the returned future stops the server: it accepts no more connections, and waits for the
/// requests in flight up to the shutdown timeout. Open watches end by themselves once
/// [`Admin::is_stopping`] returns true.
///
/// # Errors
/// If the system refuses to use a socket.
pub(crate) fn start(
    mut config: HttpConfig,
    (acceptor, addresses): (Box<dyn Acceptor>, HttpAddresses),
    make_responder: impl Fn(Port, Worker) -> Rc<dyn Responder> + Send + Sync + 'static,
    admin: Arc<dyn Admin>,
    shutdown_timeout: Duration,
) -> io::Result<BoxFuture<'static, ()>> {
    config.limits.header_timeout += HEADER_TIMER_RESOLUTION;
    let worker_count = config.workers.max(1);
    let connections_per_worker = config.limits.connections.div_ceil(worker_count);
    let api_tls = config.tls.as_ref().map(tls_acceptor);
    let s3_tls = config.s3_tls.as_ref().map(tls_acceptor);
    let shared = Arc::new(Shared::new(config, admin));

    // Each worker calls this closure on its own thread, once for each listening address.
    let service = Arc::new(move |address, stopping| {
        let (port, tls) = if addresses.s3.contains(&address) {
            (Port::S3, s3_tls.clone())
        } else {
            (Port::Api, api_tls.clone())
        };
        let responder = make_responder(port, Worker::new(Arc::clone(&shared)));
        connection_service(responder, tls, Arc::clone(&shared), stopping)
    });

    acceptor.start(Workers {
        count: worker_count,
        connections: connections_per_worker,
        shutdown_timeout,
        service,
    })
}

/// Builds the service that speaks HTTP on a connection, and passes its requests to `responder`.
fn connection_service(
    responder: Rc<dyn Responder>,
    tls: Option<TlsAcceptor>,
    shared: Arc<Shared>,
    stopping: StopSignal,
) -> ConnectionService {
    let refusal_format = responder.refusal_format();

    // The actix-web app has no routes of its own, and passes every request to the responder.
    let answer = move |request: HttpRequest, payload: web::Payload| {
        Rc::clone(&responder).answer(request, payload.into_inner())
    };
    let app = || {
        let app = App::new().default_service(web::to(answer.clone()));
        map_config(app, |()| AppConfig::default())
    };

    // A request with `Expect: 100-continue` goes first to the `expect` service, and then to the
    // main service. Both can start a handler, so each needs an app.
    let http = HttpService::build()
        .graceful_shutdown_signal(move || stopping())
        .client_request_timeout(shared.config.limits.header_timeout)
        // Give a refused client time to finish sending its body, and to read the response.
        .client_disconnect_timeout(LINGER)
        .keep_alive(shared.config.limits.keep_alive)
        .on_connect_ext(|stream: &Connection, data| {
            // Let handlers find the connection's `RequestTracker` through `conn_data`.
            data.insert(Rc::clone(&stream.requests));
        })
        .expect(apply_fn_factory(app(), expect_continue::start))
        .finish(apply_fn_factory(app(), expect_continue::resume));

    let set_up =
        move |accepted| connect(accepted, tls.clone(), Arc::clone(&shared), refusal_format);
    boxed::factory(fn_service(set_up).and_then(http))
}

/// Returns a TLS acceptor that offers only HTTP/1.1. The server's limits would not work with
/// HTTP/2: one connection may carry any number of concurrent requests, and the socket does not show
/// which of their responses the client has stopped reading.
fn tls_acceptor(tls: &Arc<Https>) -> TlsAcceptor {
    let mut config = tls.server_config();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

/// Sets up an accepted connection, with its TLS handshake if there is TLS.
async fn connect(
    (socket, peer): (Box<dyn ClientSocket>, SocketAddr),
    tls: Option<TlsAcceptor>,
    shared: Arc<Shared>,
    refusal_format: RefusalFormat,
) -> Result<(Connection, Protocol, Option<SocketAddr>), DispatchError> {
    // Drop the connection if the client's host has too many already.
    let permit = ConnectionPermit::acquire(shared, peer.ip())?;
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
