//! A file has attributes: a time, a mode, a media type and user metadata. Requests give them as
//! query parameters, and responses return them as headers, together with a policy that keeps
//! browsers from running a stored page.

use actix_web::http::header::{
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED,
    USER_AGENT, VARY,
};
use actix_web::web::Query;
use actix_web::{HttpRequest, HttpResponseBuilder};
use jangada_client::internal::api::attributes::{
    META, MODE, MODIFIED, add_parameter, format_mode, format_time, parse_type,
};
use jangada_client::internal::api::blocks;
use jangada_files::Attributes;
use jangada_files::internal::is_playable;
use jangada_host::internal::{Code, Problem, query};
use serde::de::DeserializeOwned;

use super::dates::LastModified;

/// The media type of arbitrary bytes.
const BYTES: &str = "application/octet-stream";
/// The type that curl declares by default for any data, so it says nothing about the content.
const FORM: &str = "application/x-www-form-urlencoded";
/// The default `Content-Security-Policy`. A stored page or SVG gets no origin, runs no script,
/// submits no form, and loads nothing.
const SANDBOX: &str = "sandbox; default-src 'none'; style-src 'unsafe-inline'";
/// The `Content-Security-Policy` for audio and video. A browser's player fetches the file a second
/// time, which it may only do from the same origin.
const PLAYER: &str =
    "sandbox allow-same-origin; default-src 'none'; media-src 'self'; style-src 'unsafe-inline'";
/// The most entries of user metadata that are sent as headers.
const MAX_META_HEADERS: usize = 32;

/// Parses the query of a request: the attributes, and the other parameters.
///
/// # Errors
/// If a parameter is invalid, or attributes are given as headers, which would have no effect.
pub(crate) fn from_request<T: DeserializeOwned>(
    request: &HttpRequest,
) -> Result<(Attributes, T), Problem> {
    let is_attribute = |name: &&HeaderName| {
        [MODE, MODIFIED].contains(&name.as_str()) || name.as_str().starts_with(META)
    };
    if let Some(name) = request.headers().keys().find(is_attribute) {
        let detail = format!(
            "`{name}` is only a response header: send attributes as the query parameters \
             `modified`, `mode`, `type` and `meta.NAME`"
        );
        return Err(Problem::new(Code::BadHeader, detail));
    }
    parse(request.query_string())
}

/// Splits a query string into the attributes and the other parameters, which are parsed as `T`.
pub(crate) fn parse<T: DeserializeOwned>(query: &str) -> Result<(Attributes, T), Problem> {
    query::check_encoding(query)?;
    let mut attributes = Attributes::default();
    let mut other_parts = Vec::new();
    for part in query.split('&').filter(|part| !part.is_empty()) {
        let bad = |why| Problem::new(Code::BadParameter, format!("the parameter `{part}`: {why}"));
        let pairs = Query::<Vec<(String, String)>>::from_query(part);
        for (name, value) in pairs.map_err(|error| bad(error.to_string()))?.into_inner() {
            let is_attribute = add_parameter(&mut attributes, &name, &value).map_err(bad)?;
            if !is_attribute {
                other_parts.push(part);
            }
        }
    }
    attributes.check().map_err(|refusal| Problem::new(Code::BadParameter, refusal.to_string()))?;
    Ok((attributes, query::parse(&other_parts.join("&"))?))
}

/// Returns the `Content-Type` of a request, unless it is invalid or only a generic default.
pub(crate) fn declared_type(headers: &HeaderMap) -> Option<String> {
    let media_type = parse_type(headers.get(CONTENT_TYPE)?.to_str().ok()?).ok()?;
    // Compare the type without parameters such as `; charset=utf-8`.
    let bare_type = media_type.split(';').next()?.trim_end();
    let is_generic = [BYTES, FORM].iter().any(|generic| bare_type.eq_ignore_ascii_case(generic));
    (!is_generic).then_some(media_type)
}

/// Adds the response headers for a file's media type, modification time, mode and user metadata.
pub(crate) fn insert_headers(
    response: &mut HttpResponseBuilder,
    request: &HeaderMap,
    attributes: &Attributes,
    date: Option<LastModified>,
) {
    insert_type(response, request, attributes.content_type.as_deref());
    if let Some(date) = date {
        response.insert_header((LAST_MODIFIED, date.to_string()));
    }
    if let Some(modified) = attributes.modified {
        response
            .insert_header((const { HeaderName::from_static(MODIFIED) }, format_time(modified)));
    }
    if let Some(mode) = attributes.mode {
        response.insert_header((MODE, format_mode(mode)));
    }

    // Clients and proxies refuse a response with too many headers, so send only the first entries.
    // A client that needs all metadata can get it from `stat`.
    for (name, value) in attributes.metadata.iter().take(MAX_META_HEADERS) {
        if let Ok(name) = HeaderName::try_from(format!("{META}{name}")) {
            response.insert_header((name, escape(value)));
        }
    }
}

/// Adds `Content-Type` for a file with the `stored` type, and the headers that make it safe to open
/// in a browser. A type that is missing or unsafe is replaced by `application/octet-stream`.
fn insert_type(response: &mut HttpResponseBuilder, request: &HeaderMap, stored: Option<&str>) {
    // A multipart type is unsafe: some browsers have rendered the parts of a multipart response
    // without applying its security policy.
    let stored = stored.filter(|kind| !kind.to_ascii_lowercase().contains("multipart/"));
    // jangada's format for downloads in hashed blocks has a media type of its own. If a file was
    // stored with that type, a client would try to parse the plain content as blocks.
    let stored = stored.filter(|kind| !kind.to_ascii_lowercase().contains(blocks::MEDIA_TYPE));
    let Some(stored) = stored.and_then(|kind| HeaderValue::from_str(kind).ok()) else {
        response.insert_header((CONTENT_TYPE, BYTES));
        return;
    };
    let policy = if stored.to_str().is_ok_and(is_playable) { PLAYER } else { SANDBOX };

    // jangada's own client always gets `application/octet-stream`. Every release of that client
    // treats any other type as an error page from a proxy.
    let is_own_client =
        request.get(USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"jangada/"));
    let kind = if is_own_client { HeaderValue::from_static(BYTES) } else { stored };
    response.insert_header((CONTENT_TYPE, kind)).append_header((VARY, "user-agent"));
    response.insert_header((CONTENT_SECURITY_POLICY, policy));
    // Without this header, any site could embed the file as a script or an image.
    response.insert_header(("cross-origin-resource-policy", "same-origin"));
}

/// Percent-encodes `%`, and every byte that is not printable ASCII.
fn escape(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for byte in value.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => escaped.push(char::from(byte)),
            _ => escaped += &format!("%{byte:02X}"),
        }
    }
    escaped
}
