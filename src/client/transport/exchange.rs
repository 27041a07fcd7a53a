//! Sends single requests to a server that is not jangada's, such as the object store of an archive,
//! with the connections and the certificates of this client.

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
    /// The idle timeout: how long a request may go without sending or receiving a byte.
    silence: Duration,
}

impl OtherServer {
    /// Trusts the CA certificate in the file `authority`, or else the system's CAs.
    pub fn new(
        endpoint: Endpoint,
        authority: Option<&Path>,
        silence: Duration,
    ) -> Result<Self, Error> {
        let only = [endpoint.clone()].into();
        let connector = Connector::new(Arc::new(OperatingSystem), authority, only, silence)?;
        Ok(Self { endpoint, pool: Pool::new(connector, MAX_CONNECTIONS), silence })
    }

    /// Makes one attempt at a request, and reads the whole response. An error has the kind
    /// [`FailureKind::Unreachable`] if no connection could be made.
    pub async fn exchange(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, (FailureKind, String)> {
        let broken = |why| (FailureKind::MaybeApplied, why);
        let silent = || broken(format!("the server has not responded for {:?}", self.silence));

        // Address the request to this server, whatever its URL says.
        let (mut head, body) = request.into_parts();
        let host = HeaderValue::try_from(self.endpoint.host_header())
            .map_err(|it| (FailureKind::Unreachable, it.to_string()))?;
        head.headers.entry(HOST).or_insert(host);
        head.uri = head.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();

        // Send it. The timeout restarts whenever the upload makes progress.
        let lease = self.pool.lease(&self.endpoint).await;
        let state = AttemptState::new(self.endpoint.clone());
        let body = UploadBody::new(Content::from_bytes(body), state.clone(), Meter::default());
        let mut sending = pin!(lease.send(Request::from_parts(head, RequestBody::Upload(body))));
        let (head, mut body) = loop {
            match timeout_at(state.last_activity() + self.silence, &mut sending).await {
                Ok(sent) => break sent?.into_parts(),
                Err(_) if state.last_activity().elapsed() >= self.silence => return Err(silent()),
                Err(_) => {}
            }
        };

        // Read the body, up to a size limit.
        let length = head.headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        let mut all = Vec::with_capacity(length.unwrap_or(0).min(MAX_RESPONSE_BYTES));
        while let Some(bytes) =
            timeout(self.silence, body.next()).await.map_err(|_| silent())?.map_err(broken)?
        {
            if all.len() + bytes.len() > MAX_RESPONSE_BYTES {
                return Err(broken(format!(
                    "its response has more than {MAX_RESPONSE_BYTES} bytes"
                )));
            }
            all.extend_from_slice(&bytes);
        }
        Ok(Response::from_parts(head, all.into()))
    }
}

impl fmt::Debug for OtherServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)
    }
}
