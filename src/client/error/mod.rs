//! The errors of the client. Each tells the caller whether a change may have been made. A failed
//! attempt is also classified here, which decides whether the request is retried.

pub(crate) mod proxy;

use std::io;
use std::time::Duration;

use easy_ext::ext;
use http::header::HeaderMap;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::Deserialize;

use super::endpoint::Endpoint;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster or a server refused the request. Nothing was changed.
    #[error("{0}")]
    Refused(Refusal),
    /// No server could serve the request: the servers are unreachable, know no leader, or are
    /// overloaded. Nothing was changed, and the request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// A server received the request and did not answer in time. Nothing was changed.
    #[error(
        "{endpoint} received the request, but did not respond within {:.1} s",
        .within.as_secs_f64()
    )]
    Timeout {
        /// The server that was tried last.
        endpoint: Endpoint,
        /// How long the client waited.
        within: Duration,
    },
    /// The outcome is unknown: a server may have received the change, and did not answer. The
    /// change may have been applied, or may still be applied later.
    #[error("it is not known whether this was done: {0}")]
    Unknown(String),
    /// The request, or the options of the client, are invalid. Nothing was sent.
    #[error("{0}")]
    InvalidRequest(String),
    /// The operation conflicts with existing data, in the cluster or on the local disk. Nothing was
    /// changed.
    #[error("{0}")]
    Conflict(String),
    /// What was received or stored differs from the original content.
    #[error("{0}")]
    Damaged(String),
    /// A response is not of the kind that was asked for, or cannot be parsed.
    #[error("{endpoint} does not respond like a jangada server: {reason}")]
    InvalidResponse {
        /// The server.
        endpoint: Endpoint,
        /// What is wrong with the response.
        reason: String,
    },
    /// A local file cannot be read or written.
    #[error("{what}: {error}")]
    Local {
        /// The file.
        what: String,
        /// The system's error.
        error: io::Error,
    },
    /// A watch cannot continue without a gap, because the servers no longer keep its next changes.
    #[error(
        "the servers no longer keep the changes before log index {first}: read the files again, \
         then watch from {first}"
    )]
    Gone {
        /// The index after which changes are available.
        first: u64,
    },
}

/// An error response of a server (RFC 9457).
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The stable code, as in docs/http.md.
    pub code: String,
    /// What happened, and what to do next.
    pub detail: String,
    /// The seconds after which to retry, if that may help.
    #[serde(default)]
    pub retry_after: Option<u64>,
}

/// How an attempt failed, which decides what to do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureKind {
    /// The server cannot be reached: try another.
    Unreachable,
    /// The server rejects the client, or is not a jangada server: try another. This server's tokens
    /// may be outdated, or its address may be wrong.
    Unauthorized,
    /// Nothing was changed: retry.
    NotApplied,
    /// The change may have been made: retry only with the same idempotency key.
    MaybeApplied,
    /// A retry does not help.
    Permanent,
}

impl Error {
    pub(super) fn local(what: &std::path::Path, error: io::Error) -> Self {
        Self::Local { what: what.display().to_string(), error }
    }

    /// Returns the code of a refusal, such as `no_such_file`. Returns an empty string for any other
    /// error.
    pub fn code(&self) -> &str {
        match self {
            Self::Refused(refusal) => &refusal.code,
            _ => "",
        }
    }

    /// Returns whether the cluster is down or did not answer, so that the same request may succeed
    /// later. A configuration error, such as a wrong scheme or an untrusted certificate, is not an
    /// outage.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Unavailable(reason) => !MISTAKES.iter().any(|mistake| reason.contains(mistake)),
            _ => matches!(self, Self::Unknown(_) | Self::Timeout { .. }),
        }
    }

    /// Converts the error to [`Unknown`](Self::Unknown) if `in_doubt` is set, which means that the
    /// change may have been applied. Otherwise returns the error as it is.
    pub(super) fn or_unknown(self, in_doubt: bool) -> Self {
        if in_doubt { Self::Unknown(self.to_string()) } else { self }
    }

    /// Returns whether the request needs past changes or versions that the server no longer keeps.
    pub(super) fn is_history_gone(&self) -> bool {
        matches!(self, Self::Gone { .. }) || self.code() == "history_gone"
    }
}

impl Refusal {
    /// Parses an error response. If the body is not in jangada's format, the response comes from a
    /// proxy or the like. Its code is then `http_STATUS`, and the headers help to explain it.
    pub(super) fn with_headers(status: u16, headers: &HeaderMap, body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_else(|_| {
            let detail = proxy::explain(status, headers, body);
            Self { status, code: format!("http_{status}"), detail, retry_after: None }
        })
    }

    /// Creates a refusal in the client itself, in the form in which a server would send it. For
    /// example, an invalid file name is refused without a request.
    pub(super) fn predicted(status: u16, code: &str, detail: impl Into<String>) -> Error {
        Error::Refused(Self {
            status,
            code: code.to_owned(),
            detail: detail.into(),
            retry_after: None,
        })
    }

    /// Returns whether this refusal proves that the change was never applied, even by an earlier
    /// attempt whose response was lost.
    ///
    /// The cluster records the result of a change under its idempotency key, and answers a retry
    /// with that result. The refusals listed here are such recorded results. Had an earlier attempt
    /// been applied, the cluster would have returned that attempt's success instead.
    ///
    /// `store_full` does not qualify, because full disks cannot record a refusal. Nor do
    /// `too_large` and `needs_upgrade`, which an older server returns before it checks for an
    /// earlier attempt.
    pub(super) fn is_final(&self) -> bool {
        let code = self.code.as_str();
        if is_on(Bug::RefusalSettlesDoubt) && code == "store_full" {
            return true;
        }
        [
            "no_such_file",
            "name_exists",
            "precondition_failed",
            "changed",
            "lock_held",
            "lock_lost",
            "no_such_upload",
            "no_such_part",
        ]
        .contains(&code)
    }
}

/// Methods of [`Refusal`] for jangada's own crates. They are not part of the public API.
#[ext(RefusalExt)]
pub impl Refusal {
    /// Parses an error response. If it does not have problem details, it comes from something in
    /// between, such as a proxy, and its code is `http_STATUS`.
    fn of(status: u16, body: &[u8]) -> Self {
        Self::with_headers(status, &HeaderMap::new(), body)
    }

    /// Classifies the refusal by what the caller should do next.
    fn kind(&self) -> FailureKind {
        match (self.code.as_str(), self.status) {
            ("outcome_unknown", _) => FailureKind::MaybeApplied,
            // These codes are not retried, whatever their status. A full store stays full for a
            // while, and `not_ready` is the regular negative answer to a readiness check.
            ("store_full" | "damaged" | "internal" | "not_ready", _) => FailureKind::Permanent,
            // A gateway error from a proxy, which may have passed the request on to a server.
            (code, 500 | 502..=504 | 520..=524) if code.starts_with("http_") => {
                FailureKind::MaybeApplied
            }
            // Status 421 means that the endpoint is a server's native port, not its HTTP port.
            (_, 401 | 403 | 421) => FailureKind::Unauthorized,
            (_, 408 | 429 | 502 | 503 | 504) => FailureKind::NotApplied,
            // The response comes from a website, or from a proxy that does not pass the request on.
            (code, 300..=499 | 501) if code.starts_with("http_") => FailureKind::Unauthorized,
            _ => FailureKind::Permanent,
        }
    }
}

/// The messages of connection failures that come from misconfiguration, so that waiting does not
/// help. `Error::is_outage` searches an error's text for them. The last message is from rustls.
pub(super) const MISTAKES: [&str; 6] =
    [NO_TLS, NO_HTTP, NO_AUTHORITY, EXPIRED, NOT_VALID_YET, "invalid peer certificate"];

pub(crate) const EXPIRED: &str = "the server's TLS certificate expired on";

pub(crate) const NOT_VALID_YET: &str = "the server's TLS certificate is not valid until";

pub(crate) const NO_TLS: &str = "it does not speak TLS; should its address begin with `http://`?";

pub(super) const NO_HTTP: &str = "it does not speak HTTP; should its address begin with `https://`? Also check that the port is \
     the HTTP port (3000 + ID by default), and not the native port";

pub(crate) const NO_AUTHORITY: &str = "its certificate is signed by an unknown certificate authority (CA); \
                            pass the CA's certificate, such as the cluster's ca.pem, with --cacert";

/// Returns whether the request failed because this kind of request is not available: the server is
/// too old, a proxy blocks the route, or the token lacks permission.
pub(crate) fn is_unavailable(error: &Error) -> bool {
    matches!(
        error.code(),
        "forbidden" | "needs_upgrade" | "no_such_route" | "http_403" | "http_404" | "http_405"
    )
}

/// Wraps the result of an optional request. Returns `Ok(None)` if that kind of request [is
/// unavailable](is_unavailable), and passes on any other error.
pub(crate) fn if_available<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if is_unavailable(&error) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_message_rounds_the_duration() {
        let endpoint = "http://a:1".parse().unwrap();
        let within = Duration::from_nanos(3_006_185_477);
        let text = Error::Timeout { endpoint, within }.to_string();
        assert!(text.ends_with("within 3.0 s"), "{text}");
    }

    #[test]
    fn parses_problem_or_blames_a_proxy() {
        let problem = br#"{"type":"urn:x","title":"t","status":503,"code":"no_leader",
                           "detail":"nobody leads","leader":null,"retry_after":1,"new":[]}"#;
        let refusal = Refusal::of(503, problem);
        assert_eq!((refusal.code.as_str(), refusal.retry_after), ("no_leader", Some(1)));
        assert_eq!(refusal.kind(), FailureKind::NotApplied);
        let refusal = Refusal::of(502, b"<html>\nBad gateway");
        assert_eq!(
            (refusal.code.as_str(), refusal.kind()),
            ("http_502", FailureKind::MaybeApplied)
        );
        let refusal = Refusal::of(404, b"");
        assert_eq!(refusal.kind(), FailureKind::Unauthorized);
        assert!(refusal.to_string().contains("not a jangada server"), "{refusal}");
    }
}
