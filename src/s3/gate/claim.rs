//! Who a request says that it is from, and whether its signature would cover enough.

use http::header::AUTHORIZATION;
use s3s::{S3Error, S3Result, s3_error};

use super::Head;
use crate::text::{number, parse_date};

/// The parameters of a presigned URL, by the version of its signature.
pub(super) const V4_PARAMETERS: [&str; 6] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
];
pub(super) const V2_PARAMETERS: [&str; 3] = ["AWSAccessKeyId", "Expires", "Signature"];

/// How long a presigned URL may last, in seconds.
const MAX_LIFETIME: u64 = 7 * 24 * 60 * 60;
/// How far a client's clock may be off, in seconds. s3s allows as much for version 4.
const MAX_SKEW: u64 = 15 * 60;
/// The longest id of an access key.
const MAX_ID: usize = 128;

/// A signature that has yet to be verified.
pub(crate) struct Claim {
    pub(crate) access_key: String,
    pub(crate) is_version_2: bool,
}

impl Claim {
    /// Finds the one signature of a request. `now` is in seconds since 1970.
    pub(crate) fn of(head: &Head, now: u64) -> S3Result<Self> {
        let header = head.header(AUTHORIZATION.as_str()).filter(|value| !value.is_empty());
        let has = |name| head.query.contains_key(name);
        let (access_key, is_version_2) = match (header, has("X-Amz-Signature"), has("Signature")) {
            (None, false, false) => {
                return Err(s3_error!(AccessDenied, "sign the request with an access key"));
            }
            (Some(header), false, false) => match header.split_once(' ') {
                Some(("AWS4-HMAC-SHA256", fields)) => (v4_header(head, fields)?, false),
                Some(("AWS", fields)) => (v2_header(head, fields, now)?, true),
                _ => return Err(s3_error!(InvalidArgument, "sign with Signature Version 4")),
            },
            (None, true, false) => (v4_url(head)?, false),
            (None, false, true) => (v2_url(head, now)?, true),
            _ => return Err(s3_error!(InvalidArgument, "the request has two signatures")),
        };
        if !(1..=MAX_ID).contains(&access_key.len()) {
            return Err(crate::error::unknown_key());
        }
        Ok(Self { access_key: access_key.to_owned(), is_version_2 })
    }
}

fn v4_header<'a>(head: &Head, fields: &'a str) -> S3Result<&'a str> {
    let malformed = || {
        let expected = "`Credential=ID/DATE/REGION/s3/aws4_request, SignedHeaders=…, Signature=…`";
        s3_error!(AuthorizationHeaderMalformed, "`Authorization` must have {expected}")
    };
    let mut fields = fields.split(',').map(str::trim_ascii_start);
    let mut field = |name| fields.next().and_then(|it| it.strip_prefix(name)).ok_or_else(malformed);
    let (credential, signed) = (field("Credential=")?, field("SignedHeaders=")?);
    field("Signature=")?;
    let access_key = access_key_of(credential).ok_or_else(malformed)?;
    if head.header("x-amz-date").is_none_or(|date| date.len() != "20060301T120000Z".len()) {
        return Err(no_date());
    }
    check_coverage(head, signed)?;
    Ok(access_key)
}

fn v4_url(head: &Head) -> S3Result<&str> {
    let malformed =
        || s3_error!(AuthorizationQueryParametersError, "a presigned URL needs {V4_PARAMETERS:?}");
    let parameter = |name| head.parameter(name).ok_or_else(malformed);
    let access_key = access_key_of(parameter("X-Amz-Credential")?).ok_or_else(malformed)?;
    if !number(parameter("X-Amz-Expires")?).is_some_and(|it| (1..=MAX_LIFETIME).contains(&it)) {
        return Err(lasts_too_long());
    }
    check_coverage(head, parameter("X-Amz-SignedHeaders")?)?;
    Ok(access_key)
}

/// s3s does not look at the date, so the request could be repeated for ever.
fn v2_header<'a>(head: &Head, fields: &'a str, now: u64) -> S3Result<&'a str> {
    let Some((access_key, _)) = fields.split_once(':') else {
        return Err(s3_error!(InvalidArgument, "`Authorization` must be `AWS ID:SIGNATURE`"));
    };
    let date = head.header("x-amz-date").or_else(|| head.header("date"));
    if date.and_then(parse_date).ok_or_else(no_date)?.abs_diff(now) > MAX_SKEW {
        return Err(s3_error!(RequestTimeTooSkewed, "the clocks differ by more than 15 minutes"));
    }
    Ok(access_key)
}

fn v2_url(head: &Head, now: u64) -> S3Result<&str> {
    let expires = head.parameter("Expires").and_then(number::<u64>);
    let (Some(access_key), Some(expires)) = (head.parameter("AWSAccessKeyId"), expires) else {
        return Err(s3_error!(AccessDenied, "a presigned URL needs {V2_PARAMETERS:?}"));
    };
    if expires > now + MAX_LIFETIME + MAX_SKEW {
        return Err(lasts_too_long());
    }
    Ok(access_key)
}

/// s3s also accepts signatures for STS, which need not name the hash of the body.
fn access_key_of(credential: &str) -> Option<&str> {
    let (access_key, scope) = credential.split_once('/')?;
    scope.split('/').skip(2).eq(["s3", "aws4_request"]).then_some(access_key)
}

/// Version 4 covers only the headers that the signer lists. Whoever has a URL for an upload could
/// add `x-amz-copy-source`, and read any object of the signer.
fn check_coverage(head: &Head, signed: &str) -> S3Result {
    // The hash of the body is signed in any case, or else only adds a check.
    let must_be_signed = head.headers.keys().filter(|name| {
        name.as_str().starts_with("x-amz-")
            && *name != "x-amz-content-sha256"
            && !head.hoisted.contains(name)
    });
    let mut names = must_be_signed.map(http::HeaderName::as_str).chain(["host"]);
    match names.find(|name| !signed.split(';').any(|listed| listed == *name)) {
        Some(name) => Err(s3_error!(AccessDenied, "the header `{name}` is not signed")),
        None if !head.headers.contains_key("host") => {
            Err(s3_error!(InvalidRequest, "the header `Host` is missing"))
        }
        None => Ok(()),
    }
}

fn no_date() -> S3Error {
    s3_error!(AccessDenied, "a signed request needs a valid `x-amz-date`")
}

fn lasts_too_long() -> S3Error {
    s3_error!(AccessDenied, "a presigned URL must expire after 1 second to 7 days")
}
