//! Sends a request of the HTTP API that another program has composed, as the page of
//! `jangada browse` does. The request is handled like the client's own calls, with the token,
//! failover, and retries under one idempotency key.

use bytes::Bytes;
use easy_ext::ext;
use http::Method;
use http::header::{CONTENT_TYPE, IF_MATCH};

use super::call::Client;
use super::content::Content;
use super::error::Error;
use crate::call::request::Request;
use crate::transport::body::Meter;

/// An HTTP request to forward to the cluster. Its response must be JSON, or have no body.
#[derive(Debug)]
pub struct Forwarded<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path and the query, percent-encoded.
    pub target: &'a str,
    /// The value of `If-Match`: the version that the file must have.
    pub if_match: Option<&'a str>,
    /// The request body.
    pub body: Bytes,
    /// Whether the body is JSON, rather than the content of a file or a part.
    pub is_json: bool,
}

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientForwardExt)]
pub impl Client {
    /// Sends the request, and returns the status and the body of a successful response.
    async fn forward(&self, forwarded: Forwarded<'_>) -> Result<(u16, String), Error> {
        let Forwarded { method, target, if_match, body, is_json } = forwarded;
        let mut request = match method.parse::<Method>() {
            Ok(Method::GET) => Request::get(target),
            Ok(method) => Request::keyed(method, target)
                .content(&Content::from_bytes(body), &Meter::default()),
            Err(error) => return Err(Error::InvalidRequest(error.to_string())),
        };
        if let Some(version) = if_match {
            request.headers.push((IF_MATCH, version.to_owned()));
        }
        if is_json {
            request.headers.push((CONTENT_TYPE, "application/json".to_owned()));
        }
        let answer = self.call_recent_route(request).await?;
        Ok((answer.status.as_u16(), answer.text()))
    }
}
