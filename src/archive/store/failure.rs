//! Classifies the failures of object stores, and says which setting fixes each permanent one.
//!
//! The clients for S3 and for directories describe a failed attempt as a `Failure`.
//! `Failure::explain` converts it into one of these variants of `Error`:
//!
//! - `InvalidRequest`: a setting or a permission is wrong, so a retry is useless.
//! - `Conflict`: a write-once bucket protects the object.
//! - `Damaged`: a read has failed, perhaps because this one object is corrupted.
//! - `Unavailable`: the failure is transient, so the request may be retried.

use std::fmt;
use std::iter::successors;

use bytes::Bytes;
use http::Response;
use jangada_client::Error;

use super::CANNOT_BE_READ;

/// The permanent error codes of S3-compatible stores, each with advice on how to fix it.
const REMEDIES: [(&[&str], &str); 12] = [
    (&["AccessDenied", "Unauthorized"], "check the credentials and their permissions"),
    (&["InvalidAccessKeyId", "InvalidSecurity"], "check the credentials"),
    (&["SignatureDoesNotMatch"], "check AWS_SECRET_ACCESS_KEY in the credentials"),
    (
        &["ExpiredToken", "InvalidToken", "InvalidTokenId", "TokenRefreshRequired"],
        "renew AWS_SESSION_TOKEN and its keys in the file `archive-credentials`",
    ),
    (&["RequestTimeTooSkewed", "RequestExpired"], "correct the clock of this host"),
    (&["NoSuchBucket"], "create the bucket, or correct the URL"),
    (&["InvalidBucketName"], "correct the URL"),
    (
        &[
            "AuthorizationHeaderMalformed",
            "IllegalLocationConstraintException",
            "InvalidRegion",
            "PermanentRedirect",
        ],
        "add `?region=NAME` to the URL",
    ),
    (
        &["SecondLevelDomainForbidden", "VirtualHostDomainRequired", "PathStyleDomainForbidden"],
        "write the URL as `s3://BUCKET/PREFIX?addressing=virtual`",
    ),
    (
        &["InvalidObjectState"],
        "restore the object from cold storage, and remove the lifecycle rule that has moved it there",
    ),
    (
        &["QuotaExceeded", "XMinioAdminBucketQuotaExceeded"],
        "raise the quota of the bucket, or shorten `archive-keep`",
    ),
    (
        &["AllAccessDisabled", "AccountProblem", "NotEntitled"],
        "check the account with its provider",
    ),
];

/// The error codes that are transient although their HTTP status is below 500.
const TRANSIENT: [&str; 7] = [
    "BadDigest",
    "IncompleteBody",
    "OperationAborted",
    "RequestTimeout",
    "SlowDown",
    "TemporaryRedirect",
    "XAmzContentSHA256Mismatch",
];

/// Codes with which write-once buckets refuse to overwrite or delete an object.
const LOCKED: [&str; 3] =
    ["ObjectLockedByBucketPolicy", "RetentionPolicyNotMet", "ObjectUnderActiveHold"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operation {
    Put,
    Get,
    List,
    Delete,
}

/// Why one attempt at a request has failed.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The store itself says that it has no such object.
    NotFound,
    /// The store, or a proxy in front of it, has sent an error response.
    Refused { status: u16, code: String, message: String, region: Option<String> },
    /// No connection could be made.
    Unreachable(String),
    /// The response was cut short, was late or made no sense, or a file could not be read.
    Broken(String),
    /// Something other than the store has responded, such as the login page of a proxy.
    Foreign(String),
}

/// Returns the error for a permanent failure, which is not retried.
pub(super) fn invalid(why: impl fmt::Display) -> Error {
    Error::InvalidRequest(why.to_string())
}

impl Failure {
    /// Parses an error response.
    pub(super) fn of(response: &Response<Bytes>) -> Self {
        let body = String::from_utf8_lossy(response.body());
        let element = |name| {
            let (_, after_tag) = body.split_once(&format!("<{name}>"))?;
            let (text, _) = after_tag.split_once('<')?;
            Some(text.trim().to_owned())
        };
        let header = response.headers().get("x-amz-bucket-region");
        let region_in_header = header.and_then(|it| it.to_str().ok()).map(str::to_owned);
        let region = element("Region").or(region_in_header);
        let code = element("Code");
        let message = element("Message");

        match (response.status().as_u16(), code.unwrap_or_default()) {
            // A proxy that has lost its route answers with 404, too, but without this code.
            (404, code) if code == "NoSuchKey" => Self::NotFound,
            (status, code) => {
                Self::Refused { status, code, message: message.unwrap_or_default(), region }
            }
        }
    }

    /// Returns whether the store has permanently rejected this form of the request. Another form,
    /// such as one with a different checksum header, may succeed. The statuses 408 and 429 are
    /// transient, and do not count.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, Self::Refused { status: 400..=407 | 409..=428 | 501, code, .. }
            if !TRANSIENT.contains(&code.as_str()))
    }

    /// Returns whether the cause may be a range that extends past the end of the object.
    pub(super) fn may_concern_range(&self) -> bool {
        match self {
            // Missing permissions, a missing object and throttling have nothing to do with ranges.
            Self::Refused { status, .. } => {
                !matches!(status, 401 | 403 | 404 | 429 | 503) && self.remedy().is_none()
            }
            Self::Broken(_) => true,
            Self::NotFound | Self::Unreachable(_) | Self::Foreign(_) => false,
        }
    }

    /// Returns advice on how to fix the failure, if its error code is in `REMEDIES`.
    pub(super) fn remedy(&self) -> Option<String> {
        let Self::Refused { code, region, .. } = self else { return None };
        let (_, remedy) = REMEDIES.iter().find(|(codes, _)| codes.contains(&code.as_str()))?;
        Some(remedy.replace("NAME", region.as_deref().unwrap_or("NAME")))
    }

    /// Converts the failure of an operation on the object `name` to the error that
    /// [`Bucket`](super::Bucket) prescribes. `store` is the name of the store in messages.
    pub(super) fn explain(&self, store: &str, operation: Operation, name: &str) -> Error {
        let what = match operation {
            Operation::Put => format!("{store} cannot be written"),
            Operation::Get if !name.contains('/') => {
                format!("`{name}` {CANNOT_BE_READ} {store}")
            }
            Operation::Get => format!("the object {name} {CANNOT_BE_READ} {store}"),
            Operation::List => format!("{store} cannot be listed"),
            Operation::Delete => format!("the object {name} cannot be deleted from {store}"),
        };

        // The store controls parts of the text, so limit it to one line of 300 characters.
        let one_line = |text: String| format!("{:.300}", text.replace(char::is_control, " "));
        let why = format!("{what}: {}", one_line(self.to_string()));

        // A failure with a known remedy is permanent.
        if let Some(remedy) = self.remedy() {
            return invalid(format!("{why}; {}", one_line(remedy)));
        }

        // Return early for the other permanent refusals. Every remaining failure may be transient;
        // decide whether it could also mean that the object is corrupted.
        let may_be_corruption = match self {
            Self::Refused { code, .. } if LOCKED.contains(&code.as_str()) => {
                return Error::Conflict(why);
            }
            // A rejection or a redirect is permanent, with two exceptions: a temporary redirect,
            // and a 404 without an error code, which comes from a proxy that has lost its route.
            // A proxy's other statuses, such as 401 or 413, are permanent.
            Self::Refused { status, code, .. } if self.is_rejection() || *status / 100 == 3 => {
                match (status, code.as_str()) {
                    (404, "") | (_, "TemporaryRedirect") => false,
                    _ => return invalid(format!("{why}; check the URL and the credentials")),
                }
            }
            // MinIO answers `SlowDownRead` if an object has too few intact shards.
            Self::Refused { status, code, .. } => *status == 500 || code == "SlowDownRead",
            Self::Broken(_) => true,
            Self::NotFound | Self::Unreachable(_) | Self::Foreign(_) => false,
        };

        // `is_outage` recognizes two configuration mistakes by their messages: an untrusted
        // certificate, and a mix-up of `http` and `https`. Those are permanent.
        let unavailable = Error::Unavailable(why.clone());
        if !unavailable.is_outage() {
            return invalid(advice_for_archive(&why));
        }

        // Only a failed read is attributed to corruption.
        if may_be_corruption && operation == Operation::Get {
            Error::Damaged(why)
        } else {
            unavailable
        }
    }
}

/// Rewrites an error message of jangada's HTTP client. That client advises flags such as
/// `--cacert`, which do not apply to an archive.
pub(super) fn advice_for_archive(message: &str) -> String {
    let message = message
        .replace("such as the cluster's ca.pem, with --cacert", "as AWS_CA_BUNDLE")
        .replace("with --cacert or JANGADA_CACERT", "as AWS_CA_BUNDLE");
    if message.contains("invalid peer certificate") {
        format!(
            "{message}; correct the URL, or set AWS_CA_BUNDLE to the certificate of the object \
             store's CA"
        )
    } else {
        message
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let causes = || successors(Some(&error as &dyn std::error::Error), |it| it.source());
        // The S3 client's HTTP transport reports a `Failure`, which `object_store` wraps in its own
        // errors. Recover that `Failure` if there is one.
        match causes().find_map(|it| it.downcast_ref::<Self>()) {
            Some(transport_failure) => transport_failure.clone(),
            None if matches!(error, object_store::Error::NotFound { .. }) => Self::NotFound,
            None => Self::Broken(causes().last().map(ToString::to_string).unwrap_or_default()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("NoSuchKey"),
            Self::Refused { status, code, .. } if code.is_empty() => {
                write!(f, "the object store responded with HTTP status {status}")
            }
            Self::Refused { code, message, .. } => {
                write!(f, "{code}: {}", message.trim_end_matches('.'))
            }
            Self::Unreachable(why) | Self::Broken(why) | Self::Foreign(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(operation: Operation, status: u16, code: &str) -> Error {
        let body = format!("<Error><Code>{code}</Code><Message>No.</Message></Error>");
        let response = Response::builder().status(status).header("x-amz-bucket-region", "eu-1");
        Failure::of(&response.body(body.into()).unwrap()).explain("the bucket", operation, "a")
    }

    #[test]
    fn throttling_and_outages_are_never_taken_for_corruption() {
        for (status, code) in [
            (503, "SlowDown"),
            (503, "ServiceUnavailable"),
            (429, "TooManyRequests"),
            (400, "RequestTimeout"),
            (307, "TemporaryRedirect"),
            (502, ""),
            (404, ""),
        ] {
            let error = error_of(Operation::Get, status, code);
            assert!(matches!(error, Error::Unavailable(_)), "{status} {code}: {error:?}");
        }
    }

    #[test]
    fn only_a_read_can_find_an_object_unreadable() {
        for (status, code) in [(500, "InternalError"), (503, "SlowDownRead")] {
            assert!(matches!(error_of(Operation::Get, status, code), Error::Damaged(_)));
            assert!(matches!(error_of(Operation::Put, status, code), Error::Unavailable(_)));
        }
    }

    #[test]
    fn a_permanent_error_names_its_cause_and_its_fix() {
        for (status, code, fix) in [
            (301, "PermanentRedirect", "`?region=eu-1`"),
            (400, "ExpiredToken", "`archive-credentials`"),
            (403, "RequestTimeTooSkewed", "clock"),
            (403, "SecondLevelDomainForbidden", "addressing=virtual"),
            (403, "InvalidObjectState", "lifecycle"),
            (400, "Unheard", "check the URL"),
        ] {
            let Error::InvalidRequest(why) = error_of(Operation::Get, status, code) else {
                panic!("{code} would be retried");
            };
            assert!(why.contains(code) && why.contains(fix), "{why}");
        }
        let locked = error_of(Operation::Delete, 403, "ObjectLockedByBucketPolicy");
        assert!(matches!(locked, Error::Conflict(_)));
    }
}
