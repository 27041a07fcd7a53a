//! The gate, which stands before s3s and decides what a request is.
//!
//! s3s verifies a signature, but not that it covers everything that matters, and it skips
//! parameters and headers that it does not know. So the gate reads each request first, and what it
//! does not understand in full goes no further.

mod chunks;
mod claim;
mod operation;

use std::collections::BTreeMap;

use http::header::{CONTENT_TYPE, Entry, HOST};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use s3s::host::{S3Host, VirtualHost};
use s3s::path::{ParseS3PathError, S3Path};
use s3s::{S3Result, s3_error};

pub(crate) use chunks::{Chunks, MAX_SIGNED_CHUNK};
pub(crate) use claim::Claim;
pub use operation::OPERATIONS;
pub(crate) use operation::Operation;

use crate::text::{number, url_decode};

/// The longest path and query together, in bytes. Three names of 1,024 bytes fit, fully escaped.
const MAX_TARGET: usize = 16 << 10;
/// The most parameters of a query.
const MAX_PARAMETERS: usize = 128;

/// A request without its body. Every header and parameter occurs once, and is UTF-8.
pub(crate) struct Head {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) query: BTreeMap<String, String>,
    /// Empty if the request is for the service.
    pub(crate) bucket: String,
    /// Empty if the request is for the service or a bucket.
    pub(crate) key: String,
    /// The headers that came as parameters.
    hoisted: Vec<HeaderName>,
}

/// The domains below which a host names a bucket.
#[derive(Clone)]
pub(crate) struct Domains(pub(crate) Vec<String>);

impl Head {
    pub(crate) fn parse(parts: Parts, domains: &Domains) -> S3Result<Self> {
        let Parts { method, uri, headers, .. } = parts;
        if uri.path().len() + uri.query().map_or(0, str::len) > MAX_TARGET {
            return Err(s3_error!(InvalidURI, "the URL has more than {MAX_TARGET} bytes"));
        }
        let headers = fold(headers)?;
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let (bucket, key) = parse_path(host.and_then(|host| domains.bucket(host)), uri.path())?;
        let query = parse_query(uri.query().unwrap_or_default())?;
        let mut head = Self { method, uri, headers, query, bucket, key, hoisted: Vec::new() };
        head.hoist()?;
        head.refuse_browsers()?;
        Ok(head)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(text)
    }

    pub(crate) fn all_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().map(|(name, value)| (name.as_str(), text(value)))
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    pub(crate) fn number_header(&self, name: &str) -> S3Result<Option<u64>> {
        whole_number(name, self.header(name))
    }

    pub(crate) fn number_parameter(&self, name: &str) -> S3Result<Option<u64>> {
        whole_number(name, self.parameter(name))
    }

    /// Turns parameters `x-amz-*` into headers: SDKs move headers there when they presign a URL.
    fn hoist(&mut self) -> S3Result {
        let is_header = |name: &String, _: &mut String| {
            name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
                && !claim::V4_PARAMETERS.contains(&name.as_str())
        };
        for (name, value) in self.query.extract_if(.., is_header) {
            let (Ok(header), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) else {
                return Err(s3_error!(InvalidArgument, "the parameter {name:?} is no header"));
            };
            match self.headers.entry(&header) {
                Entry::Vacant(entry) => drop(entry.insert(value)),
                Entry::Occupied(entry) if *entry.get() == value => {}
                Entry::Occupied(_) => {
                    return Err(s3_error!(InvalidArgument, "`{header}` has two different values"));
                }
            }
            self.hoisted.push(header);
        }
        Ok(())
    }

    /// s3s would read a whole form into memory before it asks who sent it.
    fn refuse_browsers(&self) -> S3Result {
        let kind = self.header(CONTENT_TYPE.as_str()).unwrap_or_default();
        let is_form = || kind.to_ascii_lowercase().contains("multipart/form-data");
        if self.method == Method::POST && is_form() {
            return Err(s3_error!(NotImplemented, "forms are not supported: presign a PUT"));
        }
        if self.method == Method::OPTIONS {
            return Err(s3_error!(NotImplemented, "CORS is not supported"));
        }
        Ok(())
    }
}

impl Domains {
    fn bucket<'a>(&self, host: &'a str) -> Option<&'a str> {
        let name = host.split_once(':').map_or(host, |(name, _port)| name);
        if name.parse::<std::net::IpAddr>().is_ok() {
            return None;
        }
        // The longest domain wins, if one is below another.
        let rests = self.0.iter().filter_map(|domain| {
            let (rest, end) = name.split_at_checked(name.len().checked_sub(domain.len())?)?;
            let rest = if rest.is_empty() { rest } else { rest.strip_suffix('.')? };
            end.eq_ignore_ascii_case(domain).then_some(rest)
        });
        rests.min_by_key(|rest| rest.len()).filter(|bucket| !bucket.is_empty())
    }
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.bucket(host).into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}

fn text(value: &HeaderValue) -> &str {
    str::from_utf8(value.as_bytes()).expect("the gate admits only UTF-8")
}

fn whole_number(name: &str, text: Option<&str>) -> S3Result<Option<u64>> {
    let invalid = || s3_error!(InvalidArgument, "`{name}` must be a whole number, 0 or more");
    text.map(|text| number(text).ok_or_else(invalid)).transpose()
}

/// Joins the values of each header, as a signer does. s3s leaves out of the signature a header that
/// is not UTF-8, and some that are repeated.
fn fold(headers: HeaderMap) -> S3Result<HeaderMap> {
    let is_binary = |value: &HeaderValue| str::from_utf8(value.as_bytes()).is_err();
    if let Some((name, _)) = headers.iter().find(|(_, value)| is_binary(value)) {
        return Err(s3_error!(InvalidArgument, "the header `{name}` is not UTF-8"));
    }
    if headers.len() == headers.keys_len() {
        return Ok(headers);
    }
    let joined = headers.keys().map(|name| {
        let values: Vec<_> = headers.get_all(name).iter().map(text).collect();
        (name.clone(), values.join(",").parse().expect("a comma is allowed in any value"))
    });
    Ok(joined.collect())
}

fn parse_query(query: &str) -> S3Result<BTreeMap<String, String>> {
    let decode = |text: &str| url_decode(&text.replace('+', " ")).map(String::from);
    let mut parameters = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if parameters.insert(decode(name)?, decode(value)?).is_some() {
            return Err(s3_error!(InvalidArgument, "the parameter {name:?} occurs twice"));
        }
        if parameters.len() > MAX_PARAMETERS {
            return Err(s3_error!(InvalidURI, "the URL has more than {MAX_PARAMETERS} parameters"));
        }
    }
    Ok(parameters)
}

/// Returns the bucket and the key of a path, which is not normalized.
pub(crate) fn parse_path(bucket: Option<&str>, path: &str) -> S3Result<(String, String)> {
    let (bucket, key) = match s3s::path::parse_virtual_hosted_style(bucket, &url_decode(path)?) {
        Ok(S3Path::Root) => return Ok(Default::default()),
        Ok(S3Path::Bucket { bucket }) => (bucket, Box::default()),
        Ok(S3Path::Object { bucket, key }) => (bucket, key),
        Err(ParseS3PathError::InvalidPath) => {
            return Err(s3_error!(InvalidURI, "the path must begin with `/`"));
        }
        Err(ParseS3PathError::InvalidBucketName) => return Err(invalid_bucket_name()),
        Err(ParseS3PathError::KeyTooLong) => {
            return Err(s3_error!(KeyTooLongError, "a key has at most 1024 bytes"));
        }
    };
    if !is_bucket_name(&bucket) {
        return Err(invalid_bucket_name());
    }
    Ok((bucket.into(), key.into()))
}

/// Whether S3 allows the name, which must be valid in DNS.
pub(crate) fn is_bucket_name(name: &str) -> bool {
    s3s::path::check_bucket_name(name) && !name.contains(".-") && !name.contains("-.")
}

fn invalid_bucket_name() -> s3s::S3Error {
    s3_error!(
        InvalidBucketName,
        "the name of a bucket has 3 to 63 lowercase letters, digits, `-` and `.`, as in DNS"
    )
}
