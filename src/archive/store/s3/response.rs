//! Normalizes the responses of S3-compatible stores, and of the proxies in front of them, into the
//! form that the crate `object_store` understands. The status 200 alone does not mean success.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderValue, Method, Request, Response, StatusCode};

use crate::store::failure::Failure;

/// How many bytes of an XML document are searched for its root element.
const PROLOG_BYTES: usize = 512;

/// The kind of response body that a request expects.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Listing,
    WholeObject,
    /// The bytes of an object from `first` up to and including `last`.
    Range {
        first: usize,
        last: usize,
    },
    NoBody,
}

impl Expected {
    /// Returns the kind of body that `request` expects.
    pub(super) fn by(request: &Request<Bytes>) -> Self {
        if request.method() != Method::GET {
            return Self::NoBody;
        }
        if request.uri().query().is_some_and(|it| it.contains("list-type=")) {
            return Self::Listing;
        }
        Self::range_of(request).unwrap_or(Self::WholeObject)
    }

    fn range_of(request: &Request<Bytes>) -> Option<Self> {
        let header = request.headers().get(RANGE)?.to_str().ok()?;
        let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
        Some(Self::Range { first: first.parse().ok()?, last: last.parse().ok()? })
    }

    /// Returns the response as Amazon would have sent it, or the failure that it stands for.
    pub(super) fn accept(self, mut response: Response<Bytes>) -> Result<Response<Bytes>, Failure> {
        // A store may also send an error document with the status 200.
        if !response.status().is_success() || has_root(&response, "Error") {
            return Err(Failure::of(&response));
        }

        // A login page would otherwise pass for a corrupted object, or for an empty bucket.
        if is_web_page(&response) {
            return Err(foreign(&response, "it has sent a web page"));
        }

        match self {
            Self::NoBody => return Ok(response),
            Self::Listing if !has_root(&response, "ListBucketResult") => {
                return Err(foreign(&response, "it has not sent a listing"));
            }
            Self::Listing | Self::WholeObject => {}
            Self::Range { first, last } => cut_to_range(&mut response, first, last)?,
        }

        // A proxy may send the body in chunks, without its length.
        let length = response.body().len();
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        Ok(response)
    }
}

/// Turns a response into a 206 for the requested range. HTTP allows a server to send the whole
/// object instead, in which case the range is cut out of it.
fn cut_to_range(response: &mut Response<Bytes>, first: usize, last: usize) -> Result<(), Failure> {
    let is_whole_object =
        response.status() == StatusCode::OK && !response.headers().contains_key(CONTENT_RANGE);
    *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    if !is_whole_object {
        return Ok(());
    }

    let size = response.body().len();
    if first >= size {
        return Err(Failure::Refused {
            status: StatusCode::RANGE_NOT_SATISFIABLE.as_u16(),
            code: String::new(),
            message: String::new(),
            region: None,
        });
    }

    let last = last.min(size - 1);
    let range = HeaderValue::try_from(format!("bytes {first}-{last}/{size}"));
    response.headers_mut().insert(CONTENT_RANGE, range.expect("invariant: it is ASCII"));
    *response.body_mut() = response.body().slice(first..=last);
    Ok(())
}

/// Returns the beginning of the body if the response is a 200 whose body looks like XML or HTML. No
/// object of an archive is markup.
fn markup_of(response: &Response<Bytes>) -> Option<String> {
    // Skip a byte order mark and leading whitespace.
    let body = response.body().strip_prefix("\u{feff}".as_bytes()).unwrap_or(response.body());
    let body = body.trim_ascii_start();
    let is_markup = response.status() == StatusCode::OK && body.starts_with(b"<");
    if !is_markup {
        return None;
    }
    let beginning = &body[..body.len().min(PROLOG_BYTES)];
    Some(String::from_utf8_lossy(beginning).into_owned())
}

/// Returns whether the body is an XML document whose root element has this name.
fn has_root(response: &Response<Bytes>, name: &str) -> bool {
    let Some(markup) = markup_of(response) else { return false };

    // The root is the first tag that is not a declaration (`<?`), a comment or a doctype (`<!`).
    let root_tag = markup.split('<').skip(1).find(|tag| !tag.starts_with(['?', '!']));
    let qualified_name =
        root_tag.and_then(|tag| tag.split(['>', '/', ' ', '\t', '\r', '\n']).next());
    // Ignore a namespace prefix, as in `s3:Error`.
    let local_name = qualified_name.and_then(|it| it.rsplit(':').next());
    local_name == Some(name)
}

fn is_web_page(response: &Response<Bytes>) -> bool {
    let Some(markup) = markup_of(response) else { return false };
    let markup = markup.to_ascii_lowercase();
    markup.starts_with("<!doctype html") || markup.starts_with("<html")
}

/// Returns the failure for a response that no object store would send. `what` says what is wrong
/// with it.
fn foreign(response: &Response<Bytes>, what: &str) -> Failure {
    let status = response.status().as_u16();
    let kind = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let kind = kind.map(|it| format!(", {it}")).unwrap_or_default();
    Failure::Foreign(format!(
        "the server does not respond like an object store: {what} (HTTP status {status}{kind}); \
         check the URL and any proxy"
    ))
}
