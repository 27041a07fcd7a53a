//! Finds the signature in a request, and the access key that is claimed to have made it. It checks
//! that the signature is recent and covers every header that affects the request. The result is a
//! `Claim`, which `signature.rs` then verifies cryptographically.
//!
//! There are four forms: AWS Signature Version 2 or 4, each either in the `Authorization` header or
//! in the query of a presigned URL.

use http02::header::AUTHORIZATION;

use super::Head;
use crate::codes::{S3Error, S3Result, s3_error};
use crate::text::{basic_date, number, parse_date};

/// The parameters of a URL that is presigned with Signature Version 4.
pub(super) const V4_PARAMETERS: [&str; 6] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
];
/// The parameters of a URL that is presigned with Signature Version 2.
pub(super) const V2_PARAMETERS: [&str; 3] = ["AWSAccessKeyId", "Expires", "Signature"];

/// How long a presigned URL may last, in seconds.
const MAX_LIFETIME: u64 = 7 * 24 * 60 * 60;
/// How far a client's clock may be off, in seconds.
const MAX_SKEW: u64 = 15 * 60;
/// The maximum length of an access key's ID, in bytes.
const MAX_ID: usize = 128;

/// A signature that has yet to be verified.
pub(crate) struct Claim<'a> {
    pub(crate) access_key: &'a str,
    pub(crate) signature: &'a str,
    pub(crate) scheme: Scheme<'a>,
}

/// The version of a signature, and what that version signs besides the request.
pub(crate) enum Scheme<'a> {
    /// `date` is the date line of the string to sign.
    V2 {
        date: &'a str,
    },
    V4(V4<'a>),
}

/// What Signature Version 4 signs besides the request.
pub(crate) struct V4<'a> {
    /// The time of signing in the form `20060301T120000Z`, however the request writes it.
    pub(crate) time: String,
    /// `DAY/REGION/s3/aws4_request`. The region may be any text.
    pub(crate) scope: &'a str,
    /// The names of the signed headers, separated by `;`.
    pub(crate) headers: &'a str,
    pub(crate) is_presigned: bool,
}

impl<'a> Claim<'a> {
    /// Returns whether a request has no signature in its headers or its URL.
    pub(crate) fn is_missing(head: &Head) -> bool {
        head.header(AUTHORIZATION.as_str()).is_none_or(str::is_empty)
            && head.parameter("X-Amz-Signature").or(head.parameter("Signature")).is_none()
    }

    /// Extracts the signature of a request, and fails unless there is exactly one. `now` is in
    /// seconds since 1970.
    pub(crate) fn of(head: &'a Head, now: u64) -> S3Result<Self> {
        let header = head.header(AUTHORIZATION.as_str()).filter(|value| !value.is_empty());
        let claim = match (header, head.parameter("X-Amz-Signature"), head.parameter("Signature")) {
            (None, None, None) => {
                return Err(crate::error::unsigned());
            }
            (Some(header), None, None) => match header.split_once(' ') {
                Some(("AWS4-HMAC-SHA256", fields)) => Self::v4_header(head, fields, now)?,
                Some(("AWS", fields)) => Self::v2_header(head, fields, now)?,
                _ => {
                    return Err(s3_error!(
                        InvalidArgument,
                        "sign the request with Signature Version 4"
                    ));
                }
            },
            (None, Some(signature), None) => Self::v4_url(head, signature, now)?,
            (None, None, Some(signature)) => Self::v2_url(head, signature, now)?,
            _ => return Err(s3_error!(InvalidArgument, "the request has two signatures")),
        };
        if !(1..=MAX_ID).contains(&claim.access_key.len()) {
            return Err(crate::error::unknown_key());
        }
        Ok(claim)
    }

    /// Parses a Version 4 `Authorization` header. `fields` is the text after the algorithm's name.
    fn v4_header(head: &Head, fields: &'a str, now: u64) -> S3Result<Self> {
        let malformed = || {
            s3_error!(
                AuthorizationHeaderMalformed,
                "`Authorization` must have `SignedHeaders`, `Signature`, and a `Credential` of the \
                 form ID/DAY/REGION/s3/aws4_request with the day of the request"
            )
        };

        // Fields are separated by commas or spaces. If one is repeated, its first value counts.
        let mut credential = None;
        let mut headers = None;
        let mut signature = None;
        for field in fields.split(',').flat_map(|part| part.split(' ')) {
            match field.split_once('=') {
                Some(("Credential", value)) => credential = credential.or(Some(value)),
                Some(("SignedHeaders", value)) => headers = headers.or(Some(value)),
                Some(("Signature", value)) => signature = signature.or(Some(value)),
                _ => {}
            }
        }
        let (Some(credential), Some(headers), Some(signature)) = (credential, headers, signature)
        else {
            return Err(malformed());
        };

        // The signature must be recent, and must cover all headers that matter.
        let time = basic_date(recent_date(head, now)?);
        let (access_key, scope) = split_credential(credential, &time).ok_or_else(malformed)?;
        check_coverage(head, headers)?;
        if head.header("x-amz-content-sha256").is_none() {
            return Err(s3_error!(InvalidRequest, "the header `x-amz-content-sha256` is missing"));
        }

        let scheme = Scheme::V4(V4 { time, scope, headers, is_presigned: false });
        Ok(Self { access_key, signature, scheme })
    }

    /// Parses the parameters of a Version 4 presigned URL, and checks that it is currently valid.
    fn v4_url(head: &'a Head, signature: &'a str, now: u64) -> S3Result<Self> {
        let invalid = |name: &str, expected: &str| {
            s3_error!(AuthorizationQueryParametersError, "`{name}` must be {expected}")
        };
        let parameter = |name| head.parameter(name).ok_or_else(|| invalid(name, "in the URL"));

        if parameter("X-Amz-Algorithm")? != "AWS4-HMAC-SHA256" {
            return Err(invalid("X-Amz-Algorithm", "AWS4-HMAC-SHA256"));
        }
        let signed_at = parse_date(parameter("X-Amz-Date")?)
            .ok_or_else(|| invalid("X-Amz-Date", "a time such as 20060301T120000Z"))?;
        let lifetime = number::<u64>(parameter("X-Amz-Expires")?)
            .filter(|seconds| *seconds <= MAX_LIFETIME)
            .ok_or_else(|| invalid("X-Amz-Expires", "from 0 to 604800 seconds, which is a week"))?;
        let time = basic_date(signed_at);
        let (access_key, scope) = split_credential(parameter("X-Amz-Credential")?, &time)
            .ok_or_else(|| invalid("X-Amz-Credential", "ID/DAY/REGION/s3/aws4_request"))?;

        if signed_at > now + MAX_SKEW {
            return Err(s3_error!(AccessDenied, "Request is not valid yet"));
        }
        if signed_at + lifetime <= now {
            return Err(expired());
        }

        let headers = parameter("X-Amz-SignedHeaders")?;
        check_coverage(head, headers)?;
        let scheme = Scheme::V4(V4 { time, scope, headers, is_presigned: true });
        Ok(Self { access_key, signature, scheme })
    }

    /// Parses a Version 2 `Authorization` header. `fields` is the text after `AWS `.
    fn v2_header(head: &'a Head, fields: &'a str, now: u64) -> S3Result<Self> {
        let Some((access_key, signature)) = fields.trim().split_once(':') else {
            return Err(s3_error!(InvalidArgument, "`Authorization` must be `AWS ID:SIGNATURE`"));
        };
        recent_date(head, now)?;
        // If the request has `x-amz-date`, that is signed with the other `x-amz-*` headers, and the
        // date line of the string to sign stays empty.
        let date = match head.header("x-amz-date") {
            Some(_) => "",
            None => head.header("date").unwrap_or_default(),
        };
        Ok(Self { access_key, signature, scheme: Scheme::V2 { date } })
    }

    /// Parses the parameters of a Version 2 presigned URL, and checks that it has not expired.
    fn v2_url(head: &'a Head, signature: &'a str, now: u64) -> S3Result<Self> {
        let date = head.parameter("Expires").unwrap_or_default();
        let (Some(access_key), Some(expires)) =
            (head.parameter("AWSAccessKeyId"), number::<u64>(date))
        else {
            return Err(s3_error!(AccessDenied, "a presigned URL needs {V2_PARAMETERS:?}"));
        };
        if expires > now + MAX_LIFETIME + MAX_SKEW {
            return Err(s3_error!(AccessDenied, "a presigned URL must expire within 7 days"));
        }
        if expires <= now {
            return Err(expired());
        }
        Ok(Self { access_key, signature, scheme: Scheme::V2 { date } })
    }
}

/// Returns the time in the request's `x-amz-date` or `Date` header, in seconds since 1970. Fails if
/// it differs from `now` by more than `MAX_SKEW`.
fn recent_date(head: &Head, now: u64) -> S3Result<u64> {
    let date = head.header("x-amz-date").or_else(|| head.header("date"));
    let Some(time) = date.and_then(parse_date) else {
        return Err(s3_error!(
            AccessDenied,
            "a signed request needs a valid `Date` or `x-amz-date`"
        ));
    };
    match time.abs_diff(now) {
        0..=MAX_SKEW => Ok(time),
        skew => Err(s3_error!(
            RequestTimeTooSkewed,
            "the clocks of the client and the server differ by {} minutes; at most 15 are allowed",
            skew.div_ceil(60)
        )),
    }
}

/// Splits `ID/DAY/REGION/s3/aws4_request` into the access key `ID` and the rest, which is the
/// *scope*. Returns `None` if the credential has another form, or if `DAY` is not the day of
/// `time`.
pub(crate) fn split_credential<'a>(credential: &'a str, time: &str) -> Option<(&'a str, &'a str)> {
    let (access_key, scope) = credential.split_once('/')?;
    let (day, _) = time.split_once('T')?;
    // The scope is `DAY/REGION/s3/aws4_request`, and any region is accepted.
    let mut parts = scope.split('/');
    let is_valid = parts.next() == Some(day) && parts.skip(1).eq(["s3", "aws4_request"]);
    is_valid.then_some((access_key, scope))
}

/// Checks that the `signed` headers include all that matter. Version 4 covers only the headers that
/// the signer lists. Without this check, anyone with a presigned upload URL could add
/// `x-amz-copy-source`, and read any object of the signer.
fn check_coverage(head: &Head, signed: &str) -> S3Result {
    // `host` and all `x-amz-*` headers must be listed, with two exceptions:
    //
    // - `x-amz-content-sha256` and `x-amz-date`. With an `Authorization` header, their values are
    //   signed anyway, as the hash of the body and the time. With a presigned URL, adding them can
    //   only cause the request to be refused.
    // - A header that was sent as a URL parameter, because it is signed as part of the query.
    let must_be_signed = head.headers.keys().map(http02::HeaderName::as_str).filter(|name| {
        name.starts_with("x-amz-")
            && !["x-amz-content-sha256", "x-amz-date"].contains(name)
            && !head.came_as_parameter(name)
    });
    let mut names = must_be_signed.chain(["host"]);
    match names.find(|name| !signed.split(';').any(|listed| listed.eq_ignore_ascii_case(name))) {
        Some(name) => Err(s3_error!(AccessDenied, "the header `{name}` is not signed")),
        None if !head.headers.contains_key("host") => {
            Err(s3_error!(InvalidRequest, "the header `Host` is missing"))
        }
        None => Ok(()),
    }
}

/// Returns the error for an expired URL. It has Amazon's words, which programs look for before they
/// ask for a new URL.
fn expired() -> S3Error {
    s3_error!(AccessDenied, "Request has expired")
}
