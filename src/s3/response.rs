//! Builds S3 responses: XML documents, errors in Amazon's form, and the headers that all responses
//! share.

use bytes::Bytes;
use http02::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http02::{HeaderName, HeaderValue, StatusCode};
use jangada_files::internal::is_playable;

use crate::codes::{S3Error, S3ErrorCode, s3_error};
use crate::gate::Head;
use crate::gate::admission::OWNER;
use crate::host::Body;
use crate::xml::Xml;

/// The region of every bucket. A signature may name any.
pub(crate) const REGION: &str = "us-east-1";

/// The number of headers to reserve space for, which is enough for most responses.
const USUAL_HEADERS: usize = 12;

pub(crate) type Response = http02::Response<Body>;

/// Adds headers to a response.
pub(crate) trait WithHeader: Sized {
    /// Sets a header. An invalid name or value is ignored.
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
    response.headers_mut().reserve(USUAL_HEADERS);
    response
}

pub(crate) fn document(root: &str, content: impl FnOnce(&mut Xml)) -> Response {
    of_xml(Xml::document(root, content))
}

pub(crate) fn of_xml(xml: Bytes) -> Response {
    Response::new(Body::Full(xml)).with(CONTENT_TYPE.as_str(), "application/xml")
}

/// Returns the response for an error. `head` is the head of the request, if it could be read.
pub(crate) fn of_error(error: &S3Error, head: Option<&Head>, request_id: Option<&str>) -> Response {
    let mut response = of_xml(Xml::without_namespace("Error", |xml| {
        xml.text("Code", error.code.as_str());
        xml.text("Message", &error.message);
        if let Some(head) = head {
            write_subject(xml, error, head);
        }
        xml.optional("RequestId", request_id);
        xml.optional("HostId", request_id);
    }));
    *response.status_mut() = error.status;
    if let Some((name, value)) = &error.header {
        response.set(name, value);
    }
    response
}

/// Writes what an error is about, in the elements that Amazon has for its code.
fn write_subject(xml: &mut Xml, error: &S3Error, head: &Head) {
    // In a copy or a rename, the missing bucket or key may be that of the source.
    let has_source = head.all_headers().any(|(name, _)| name.ends_with("-source"));
    match error.code {
        S3ErrorCode::NoSuchKey | S3ErrorCode::NoSuchBucket if has_source => {}
        S3ErrorCode::NoSuchKey => xml.text("Key", &head.key),
        S3ErrorCode::NoSuchUpload => xml.optional("UploadId", head.parameter("uploadId")),
        S3ErrorCode::InvalidRange => {
            xml.optional("RangeRequested", head.header("range"));
            let size = error.header.as_ref().and_then(|(_, range)| range.strip_prefix("bytes */"));
            xml.optional("ActualObjectSize", size);
        }
        S3ErrorCode::MethodNotAllowed => xml.text("Method", &head.method),
        S3ErrorCode::BucketNotEmpty => xml.text("BucketName", &head.bucket),
        _ if error.status == StatusCode::NOT_FOUND => {
            xml.text("BucketName", &head.bucket);
        }
        _ => {}
    }
    xml.text("Resource", head.uri.path());
}

/// The response of a server that cannot take a request now. Clients send it again.
pub fn slow_down(message: &str) -> http02::Response<Body> {
    of_error(&s3_error!(SlowDown, "{message}"), None, None)
}

/// Prevents a stored HTML page or SVG from acting with the server's origin. The headers make a
/// browser give it a separate origin, run none of its scripts, and not sniff other content as HTML.
/// Audio and video keep the server's origin, without which the browser's player may not fetch them.
pub(crate) fn restrict_browsers(response: &mut Response) {
    // On a 304, a browser would replace the policy that it has cached with the content.
    if response.status() == StatusCode::NOT_MODIFIED {
        return;
    }
    let headers = response.headers_mut();
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let policy =
        if kind.is_some_and(is_playable) { "sandbox allow-same-origin" } else { "sandbox" };
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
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
