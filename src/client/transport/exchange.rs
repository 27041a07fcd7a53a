//! Sends HTTP requests to a server other than a jangada server, such as the object store of an
//! archive. It reuses this crate's connection pool and TLS code, but does not retry requests.

use std::fmt;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderValue, Request, Response};
use tokio::time::{timeout, timeout_at};

use crate::environment::OperatingSystem;
use crate::error::FailureKind;
use crate::transport::body::{AttemptState, Meter, RequestBody, UploadBody};
use crate::transport::connector::Connector;
use crate::transport::pool::Pool;
use crate::{Content, Endpoint, Error};

const MAX_CONNECTIONS: usize = 32;
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A connection pool for one server. Every request goes to that server, whatever its URL says.
#[derive(Clone)]
pub struct OtherServer {
    endpoint: Endpoint,
    pool: Arc<Pool>,
    /// How long a request may go without sending or receiving a byte.
    idle_timeout: Duration,
}

impl OtherServer {
    /// Creates a pool for the server at `endpoint`. It trusts the CA certificate in the file
    /// `authority`, or else the system's CAs.
    pub fn new(
        endpoint: Endpoint,
        authority: Option<&Path>,
        idle_timeout: Duration,
    ) -> Result<Self, Error> {
        let endpoints = [endpoint.clone()].into();
        let connector =
            Connector::new(Arc::new(OperatingSystem), authority, endpoints, idle_timeout)?;
        Ok(Self { endpoint, pool: Pool::new(connector, MAX_CONNECTIONS), idle_timeout })
    }

    /// Makes one attempt at a request, and reads the whole response. An error has the kind
    /// [`FailureKind::Unreachable`] if no connection could be made.
    pub async fn exchange(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, (FailureKind, String)> {
        let maybe_applied = |why| (FailureKind::MaybeApplied, why);
        let timed_out =
            || maybe_applied(format!("the server has not responded for {:?}", self.idle_timeout));

        // Address the request to this server, whatever its URL says.
        let (mut head, body) = request.into_parts();
        let host = HeaderValue::try_from(self.endpoint.host_header())
            .map_err(|it| (FailureKind::Unreachable, it.to_string()))?;
        head.headers.entry(HOST).or_insert(host);
        head.uri = head.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();

        // Wait for the pool's permit to use a connection, and send the request. Stream the body as
        // an upload, which records in `state` when it last made progress. The timeout counts from
        // that moment.
        let lease = self.pool.lease(&self.endpoint).await;
        let state = AttemptState::new(self.endpoint.clone());
        let body = UploadBody::new(Content::from_bytes(body), state.clone(), Meter::default());
        let mut sending = pin!(lease.send(Request::from_parts(head, RequestBody::Upload(body))));
        let (head, mut body) = loop {
            match timeout_at(state.last_activity() + self.idle_timeout, &mut sending).await {
                Ok(response) => break response?.into_parts(),
                Err(_) if state.last_activity().elapsed() >= self.idle_timeout => {
                    return Err(timed_out());
                }
                // More of the body was sent in the meantime, so keep waiting.
                Err(_) => {}
            }
        };

        // Read the body, up to a size limit.
        let length = head.headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        let mut received = Vec::with_capacity(length.unwrap_or(0).min(MAX_RESPONSE_BYTES));
        loop {
            let next = timeout(self.idle_timeout, body.next()).await.map_err(|_| timed_out())?;
            let Some(bytes) = next.map_err(maybe_applied)? else { break };
            if received.len() + bytes.len() > MAX_RESPONSE_BYTES {
                return Err(maybe_applied(format!(
                    "its response has more than {MAX_RESPONSE_BYTES} bytes"
                )));
            }
            received.extend_from_slice(&bytes);
        }
        Ok(Response::from_parts(head, received.into()))
    }
}

impl fmt::Debug for OtherServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)
    }
}
