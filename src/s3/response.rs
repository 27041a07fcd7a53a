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

/// The region that is reported for every bucket. A request may be signed for any region.
pub(crate) const REGION: &str = "us-east-1";

/// The number of headers to reserve space for, which is enough for most responses.
const USUAL_HEADERS: usize = 12;

pub(crate) type Response = http02::Response<Body>;

/// Adds headers to a response.
pub(crate) trait WithHeader: Sized {
    /// Sets a header. An invalid name or value is ignored.
    fn set(&mut self, name: &str, value: &str);

    /// Like `set`, but returns the response, for chaining.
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

/// Returns a response without content. It gets `Content-Length: 0`, unless its status forbids a
/// body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let has_length = !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let mut response =
        Response::new(if has_length { Body::Full(Bytes::new()) } else { Body::None });
    *response.status_mut() = status;
    response.headers_mut().reserve(USUAL_HEADERS);
    response
}

/// Returns a 200 response with an XML document. `content` writes the children of the `root`
/// element.
pub(crate) fn document(root: &str, content: impl FnOnce(&mut Xml)) -> Response {
    of_xml(Xml::document(root, content))
}

/// Returns a 200 response whose body is the finished document `xml`.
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

/// Writes the elements that name the subject of an error, such as the missing key. Which elements
/// these are depends on the error code, as in Amazon's responses.
fn write_subject(xml: &mut Xml, error: &S3Error, head: &Head) {
    // In a copy or a rename, a missing bucket or key may be the source rather than the target that
    // the URL names. So neither is named in that case.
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

/// Returns the error `SlowDown`, for a server that cannot take a request now. Clients respond to it
/// by retrying the request.
pub fn slow_down(message: &str) -> http02::Response<Body> {
    of_error(&s3_error!(SlowDown, "{message}"), None, None)
}

/// Prevents a stored HTML page or SVG from acting with the server's origin. The headers make a
/// browser give it a separate origin, run none of its scripts, and not sniff other content as HTML.
/// Audio and video keep the server's origin, without which the browser's player may not fetch them.
pub(crate) fn restrict_browsers(response: &mut Response) {
    // A 304 has no content type by which to choose the policy. Send none, because the browser would
    // use it in place of the policy that it has cached along with the content.
    if response.status() == StatusCode::NOT_MODIFIED {
        return;
    }
    let headers = response.headers_mut();
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let policy =
        if content_type.is_some_and(is_playable) { "sandbox allow-same-origin" } else { "sandbox" };
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// Writes an `Owner` or an `Initiator` element. All buckets and objects have the same owner.
pub(crate) fn write_owner(xml: &mut Xml, element: &str) {
    xml.element(element, |xml| {
        xml.text("ID", OWNER);
        xml.text("DisplayName", OWNER);
    });
}

pub(crate) fn quoted(etag: &str) -> String {
    ["\"", etag, "\""].concat()
}
