//! Sends single HTTP requests over the simulated network, from the clients' host. Like curl, these
//! functions never retry.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response};
use jangada_client::internal::{HttpConnection, ResponseBody};
use tokio::time::timeout;

use super::{CLIENTS, Network};

/// How long a request waits for the head of its response. The body then gets the same time again.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Why a request got no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoAnswer {
    /// Connecting has failed, so the request has no effect.
    NotSent,
    /// The server may have received the request.
    Lost,
}

impl Network {
    /// Makes one attempt at a request, and reads the whole response. `build` gets the server's
    /// address, and returns the request.
    pub(crate) async fn send(
        &self,
        address: SocketAddr,
        build: impl FnOnce(&str) -> Request<Bytes>,
    ) -> Result<Response<Bytes>, NoAnswer> {
        let (head, mut body) = self.open(address, build).await?.into_parts();
        let read_body = async {
            let mut whole_body = Vec::new();
            while let Some(bytes) = body.next().await.ok()? {
                whole_body.extend_from_slice(&bytes);
            }
            Some(Response::from_parts(head, whole_body.into()))
        };
        match timeout(TIMEOUT, read_body).await {
            Ok(Some(response)) => Ok(response),
            Ok(None) | Err(_) => Err(NoAnswer::Lost),
        }
    }

    /// Sends a request over a new connection, and waits for the head of the response. `build` gets
    /// the server's address, and returns the request.
    ///
    /// A missing `Host` header is added. `Content-Length` is added only if the body is not empty.
    pub(crate) async fn open(
        &self,
        address: SocketAddr,
        build: impl FnOnce(&str) -> Request<Bytes>,
    ) -> Result<Response<ResponseBody>, NoAnswer> {
        let (mut head, body) = build(&address.to_string()).into_parts();
        let host = address.to_string().try_into().expect("invariant: an address is ASCII");
        head.headers.entry(HOST).or_insert(host);

        let interface = self.interface(CLIENTS);
        let dialed = timeout(Duration::from_secs(1), interface.dial(address)).await;
        let Ok(Ok(socket)) = dialed else { return Err(NoAnswer::NotSent) };

        let sent = HttpConnection::plain(Box::new(socket)).send(Request::from_parts(head, body));
        timeout(TIMEOUT, sent).await.ok().and_then(Result::ok).ok_or(NoAnswer::Lost)
    }
}
