//! The gate is the first stage of every S3 request. It parses the URL and the headers into a
//! [`Head`], finds the bucket, the key, the operation and the signature, and refuses what is
//! ambiguous or not supported.

pub(crate) mod admission;
mod chunks;
mod claim;
mod names;
pub(crate) mod operation;
mod setting;
pub(crate) mod signature;

use std::collections::BTreeMap;

use http02::header::{Entry, HOST};
use http02::request::Parts;
use http02::uri::Scheme as UriScheme;
use http02::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use jangada_files::internal::is_bucket_name;

pub(crate) use chunks::Chunks;
pub(crate) use claim::{Claim, Scheme, V4, split_credential};
pub(crate) use operation::Operation;
pub(crate) use setting::{Element, Setting, Unset, is_subresource};

use crate::codes::{S3Error, S3Result, s3_error};
use crate::text::{form_decode, number, url_decode, url_encode};

/// The longest path and query together, in bytes. That leaves room for three object keys of 1,024
/// bytes, even if every byte is escaped as `%XX`.
const MAX_TARGET: usize = 16 << 10;
/// The longest key, in bytes.
const MAX_KEY: usize = 1024;
/// The maximum number of parameters in a query.
const MAX_PARAMETERS: usize = 128;

/// A parsed request without its body. Repeated headers and parameters have been merged, so each
/// name occurs once.
#[derive(Clone)]
pub(crate) struct Head {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) query: BTreeMap<String, String>,
    /// The bucket's name. Empty if the request names no bucket, as in `ListBuckets`.
    pub(crate) bucket: String,
    /// The object's key. Empty if the request names no object.
    pub(crate) key: String,
    /// Whether the bucket was named in the `Host` header instead of in the path.
    pub(crate) has_bucket_in_host: bool,
    is_over_tls: bool,
    /// The address from which the request has come.
    pub(crate) client: Option<std::net::IpAddr>,
    /// The names of the `x-amz-*` headers that were sent as URL parameters, and were moved from
    /// `query` to `headers`.
    from_parameters: Vec<HeaderName>,
}

/// The domains for virtual-hosted addressing, in which the host `BUCKET.DOMAIN` names a bucket.
pub(crate) struct Domains(pub(crate) Vec<String>);

impl Head {
    pub(crate) fn parse(parts: Parts, domains: &Domains) -> S3Result<Self> {
        let Parts { method, uri, headers, extensions, .. } = parts;
        if uri.path().len() + uri.query().map_or(0, str::len) > MAX_TARGET {
            return Err(s3_error!(InvalidURI, "the URL has more than {MAX_TARGET} bytes"));
        }

        let headers = join_repeated_headers(headers)?;
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let bucket_in_host =
            host.and_then(|host| domains.bucket(host)).map(str::to_ascii_lowercase);
        let (bucket, key) = parse_path(bucket_in_host.as_deref(), &url_decode(uri.path())?)?;

        let mut head = Self {
            query: parse_query(&uri, method.is_safe())?,
            method,
            uri,
            headers,
            bucket,
            key,
            has_bucket_in_host: bucket_in_host.is_some(),
            // The server passes the client's `IpAddr` and the scheme in the request's extensions.
            client: extensions.get().copied(),
            is_over_tls: extensions.get() == Some(&UriScheme::HTTPS),
            from_parameters: Vec::new(),
        };
        head.move_parameters_to_headers()?;
        Ok(head)
    }

    /// Returns a copy of the request in which each `+` in the path is read as a space; `None` if
    /// the path has no `+`. Amazon S3 reads paths that way and other stores do not, so the caller
    /// tries the signature against both readings.
    pub(crate) fn with_plus_as_space(&self) -> Option<Self> {
        if !self.uri.path().contains('+') {
            return None;
        }
        let path = self.uri.path().replace('+', "%20");
        let bucket_in_host = self.has_bucket_in_host.then_some(self.bucket.as_str());
        let (_, key) = parse_path(bucket_in_host, &url_decode(&path).ok()?).ok()?;
        let uri = format!("{path}?{}", self.uri.query().unwrap_or_default()).parse().ok()?;
        Some(Self { uri, key, ..self.clone() })
    }

    /// Returns the URL of the object, as the client has addressed it.
    pub(crate) fn url(&self) -> String {
        // A load balancer that terminates TLS reports the original scheme in this header. A client
        // that forges it misleads only itself.
        let forwarded = self.header("x-forwarded-proto").and_then(|all| all.split(',').next());
        let is_secure = match forwarded {
            Some(scheme) => scheme.trim().eq_ignore_ascii_case("https"),
            None => self.is_over_tls,
        };
        let scheme = if is_secure { "https" } else { "http" };
        let host = self.header(HOST.as_str()).unwrap_or_default();
        let key = url_encode(&self.key);
        if self.has_bucket_in_host {
            format!("{scheme}://{host}/{key}")
        } else {
            format!("{scheme}://{host}/{}/{key}", self.bucket)
        }
    }

    /// Returns the value of a header, whose `name` must be in lowercase. A value that is not UTF-8
    /// counts as missing. That hides nothing important, because `parse` has refused such values in
    /// the headers that affect an operation.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        debug_assert!(!name.contains(char::is_uppercase), "{name} is compared as it is");
        // A request has few headers. Comparing them all costs less than hashing the name.
        let (_, value) = self.headers.iter().find(|(found, _)| found.as_str() == name)?;
        text(value)
    }

    pub(crate) fn all_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter_map(|(name, value)| Some((name.as_str(), text(value)?)))
    }

    /// Returns whether this header was sent as a parameter of the URL.
    pub(crate) fn came_as_parameter(&self, name: &str) -> bool {
        self.from_parameters.iter().any(|header| header == name)
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    pub(crate) fn number_header(&self, name: &str) -> S3Result<Option<u64>> {
        whole_number(name, self.header(name))
    }

    pub(crate) fn number_parameter(&self, name: &str) -> S3Result<Option<u64>> {
        whole_number(name, self.parameter(name).filter(|value| !value.is_empty()))
    }

    /// Turns parameters `x-amz-*` into headers: SDKs move headers there when they presign a URL.
    fn move_parameters_to_headers(&mut self) -> S3Result {
        let is_header = |name: &String, _: &mut String| {
            name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
                && !claim::V4_PARAMETERS.contains(&name.as_str())
        };
        for (name, value) in self.query.extract_if(.., is_header) {
            let (Ok(header), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) else {
                return Err(s3_error!(
                    InvalidArgument,
                    "the parameter {name:?} is not valid as an HTTP header"
                ));
            };
            match self.headers.entry(&header) {
                Entry::Vacant(entry) => drop(entry.insert(value)),
                Entry::Occupied(entry) if *entry.get() == value => {}
                Entry::Occupied(_) => {
                    return Err(s3_error!(InvalidArgument, "`{header}` has two different values"));
                }
            }
            self.from_parameters.push(header);
        }
        Ok(())
    }

    /// Returns a `PutObject` request for the same object, with these headers. A form upload becomes
    /// such a request.
    pub(crate) fn as_put(&self, headers: HeaderMap) -> Self {
        Self {
            method: Method::PUT,
            headers,
            query: BTreeMap::new(),
            from_parameters: Vec::new(),
            ..self.clone()
        }
    }
}

impl Domains {
    /// Returns the bucket that a `Host` header names, if it is a subdomain of one of the domains.
    fn bucket<'a>(&self, host: &'a str) -> Option<&'a str> {
        let name = host.split_once(':').map_or(host, |(name, _port)| name).trim_end_matches('.');
        if name.parse::<std::net::IpAddr>().is_ok() {
            return None;
        }

        // Several domains may match. The longest one wins, which leaves the shortest subdomain.
        // With the domains `example.org` and `s3.example.org`, the host `photos.s3.example.org`
        // names the bucket `photos`. The host `s3.example.org` leaves an empty subdomain, and so
        // names no bucket.
        let subdomains = self.0.iter().filter_map(|domain| {
            let domain_start = name.len().checked_sub(domain.len())?;
            let (front, suffix) = name.split_at_checked(domain_start)?;
            let subdomain = if front.is_empty() { front } else { front.strip_suffix('.')? };
            suffix.eq_ignore_ascii_case(domain).then_some(subdomain)
        });
        subdomains.min_by_key(|subdomain| subdomain.len()).filter(|bucket| !bucket.is_empty())
    }
}

fn text(value: &HeaderValue) -> Option<&str> {
    str::from_utf8(value.as_bytes()).ok()
}

fn whole_number(name: &str, text: Option<&str>) -> S3Result<Option<u64>> {
    let invalid = || s3_error!(InvalidArgument, "`{name}` must be a whole number, 0 or more");
    text.map(|text| number(text).ok_or_else(invalid)).transpose()
}

/// Joins the values of each repeated header with commas, as a signer does. Fails if a header that
/// the S3 API reads is not UTF-8.
fn join_repeated_headers(headers: HeaderMap) -> S3Result<HeaderMap> {
    const READ: names::Names = "x-amz-* if-* content-* cache-control expires range host";
    let is_binary = |(name, value): &(&HeaderName, &HeaderValue)| {
        text(value).is_none() && names::contains(READ, name.as_str())
    };
    if let Some((name, _)) = headers.iter().find(is_binary) {
        return Err(s3_error!(InvalidArgument, "the header `{name}` is not UTF-8"));
    }

    let has_repeated_header = headers.len() != headers.keys_len();
    if !has_repeated_header {
        return Ok(headers);
    }
    let joined = headers.keys().map(|name| {
        let values: Vec<_> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        let value = HeaderValue::from_bytes(&values.join(&b','));
        (name.clone(), value.expect("a comma is allowed in any value"))
    });
    Ok(joined.collect())
}

/// Returns the names and values in the query of a URL, decoded, and in the order in which they were
/// sent.
pub(crate) fn parameters_of(uri: &Uri) -> impl Iterator<Item = S3Result<(String, String)>> {
    let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((form_decode(name)?, form_decode(value)?))
    })
}

/// Parses a query. If a parameter is repeated with different values, a read uses the first value,
/// and a write is refused.
fn parse_query(uri: &Uri, is_read: bool) -> S3Result<BTreeMap<String, String>> {
    let mut parameters = BTreeMap::new();
    for (count, pair) in parameters_of(uri).enumerate() {
        if count == MAX_PARAMETERS {
            return Err(s3_error!(InvalidURI, "the URL has more than {MAX_PARAMETERS} parameters"));
        }
        let (name, value) = pair?;
        // The parameters of a presigned URL are case-insensitive, and get their standard spelling.
        let standard = claim::V4_PARAMETERS.iter().find(|it| it.eq_ignore_ascii_case(&name));
        let name = standard.map_or(name, |&standard| standard.to_owned());
        match parameters.get(&name) {
            None => drop(parameters.insert(name, value)),
            Some(first) if is_read || *first == value => {}
            Some(_) => {
                return Err(s3_error!(InvalidArgument, "the parameter {name:?} has two values"));
            }
        }
    }
    Ok(parameters)
}

/// Splits a decoded path into a bucket and a key, without resolving `.`, `..` or `//`. Both are
/// empty if the request names no bucket.
///
/// `bucket` is the bucket that the `Host` header names, if any. In that case, the whole path is the
/// key.
pub(crate) fn parse_path(bucket: Option<&str>, path: &str) -> S3Result<(String, String)> {
    let Some(path) = path.strip_prefix('/') else {
        return Err(s3_error!(InvalidURI, "the path must begin with `/`"));
    };
    let (bucket, key) = match bucket {
        Some(bucket) => (bucket, path),
        None if path.is_empty() => return Ok(Default::default()),
        None => path.split_once('/').unwrap_or((path, "")),
    };
    if !is_bucket_name(bucket) {
        return Err(invalid_bucket_name());
    }
    if key.len() > MAX_KEY {
        return Err(s3_error!(KeyTooLongError, "an object key may have at most {MAX_KEY} bytes"));
    }
    Ok((bucket.into(), key.into()))
}

fn invalid_bucket_name() -> S3Error {
    s3_error!(
        InvalidBucketName,
        "a bucket name must have 3 to 63 lowercase letters, digits, `-` and `.`, as in DNS"
    )
}
