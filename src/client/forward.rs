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

/// A request whose response is JSON, or empty.
#[derive(Debug)]
pub struct Forwarded<'a> {
    /// Its method.
    pub method: &'a str,
    /// Its path and its query, encoded.
    pub target: &'a str,
    /// The version that its file must have.
    pub if_match: Option<&'a str>,
    /// Its body.
    pub body: Bytes,
    /// Whether that is JSON, and not the content of a file or a part.
    pub is_json: bool,
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientForwardExt)]
pub impl Client {
    /// Returns the status and the body of the response, if that is a success.
    async fn forward(&self, forwarded: Forwarded<'_>) -> Result<(u16, String), Error> {
        let Forwarded { method, target, if_match, body, is_json } = forwarded;
        let mut request = match method.parse::<Method>() {
            Ok(Method::GET) => Request::get(target),
            Ok(method) => Request::keyed(method, target)
                .content(&Content::from_bytes(body), &Meter::default()),
            Err(error) => return Err(Error::InvalidRequest(error.to_string())),
        };
        request.headers.extend(if_match.map(|version| (IF_MATCH, version.to_owned())));
        request.headers.extend(is_json.then(|| (CONTENT_TYPE, "application/json".to_owned())));
        let answer = self.call_recent_route(request).await?;
        Ok((answer.status.as_u16(), answer.text()))
    }
}
