//! Responses, and what all of them have.

use bytes::Bytes;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderName, HeaderValue, StatusCode};
use s3s::{S3Error, s3_error};

use crate::host::Body;
use crate::xml::Xml;

/// The region of every bucket. A signature may name any.
pub const REGION: &str = "us-east-1";
/// The owner of every bucket and object.
pub(crate) const OWNER: &str = "jangada";

pub(crate) type Response = http::Response<Body>;

/// Adds headers to a response.
pub(crate) trait WithHeader: Sized {
    /// Sets a header, unless HTTP cannot carry it.
    fn set(&mut self, name: &str, value: &str);

    fn with(mut self, name: &str, value: &str) -> Self {
        self.set(name, value);
        self
    }
}

impl WithHeader for Response {
    fn set(&mut self, name: &str, value: &str) {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) {
            self.headers_mut().insert(name, value);
        }
    }
}

pub(crate) fn empty(status: StatusCode) -> Response {
    let has_length = !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let mut response =
        Response::new(if has_length { Body::Full(Bytes::new()) } else { Body::None });
    *response.status_mut() = status;
    response
}

pub(crate) fn document(root: &str, content: impl FnOnce(&mut Xml)) -> Response {
    of_xml(Xml::document(root, content))
}

fn of_xml(xml: Bytes) -> Response {
    Response::new(Body::Full(xml)).with(CONTENT_TYPE.as_str(), "application/xml")
}

pub(crate) fn of_error(error: &S3Error) -> Response {
    let mut response = of_xml(Xml::error(|xml| {
        xml.text("Code", error.code().as_str());
        xml.optional("Message", error.message());
        xml.optional("RequestId", error.request_id());
    }));
    *response.status_mut() = error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().extend(error.headers().cloned().unwrap_or_default());
    response
}

/// The response of a server that cannot take a request now. Clients send it again.
pub fn slow_down(message: &str) -> http::Response<Body> {
    of_error(&s3_error!(SlowDown, "{message}"))
}

/// Keeps a stored page or SVG from acting in the server's name: a browser gives it an origin of its
/// own, runs none of its scripts, and takes nothing else for a page.
pub(crate) fn confine(response: &mut Response) {
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// Writes an `Owner` or an `Initiator`.
pub(crate) fn write_owner(xml: &mut Xml, element: &str) {
    xml.element(element, |xml| {
        xml.text("ID", OWNER);
        xml.text("DisplayName", OWNER);
    });
}

pub(crate) fn quoted(etag: &str) -> String {
    ["\"", etag, "\""].concat()
}
