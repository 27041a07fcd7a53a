//! Every error of the HTTP API is a [`Problem`] (RFC 9457): a stable [`Code`] for programs, and a
//! sentence for people. This module also converts the errors of Raft and of the file store into
//! problems, and chooses their codes.

use std::fmt;
use std::ops::Deref;
use std::time::{Duration, UNIX_EPOCH};

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{
    ALLOW, CONTENT_RANGE, CONTENT_TYPE, HeaderName, HeaderValue, HttpDate, LOCATION, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use bytes::Bytes;
use jangada_engine::{ClientError, NotDone};
use jangada_raft::Refusal;
use serde::{Deserialize, Serialize};

/// Defines `Code` from entries of the form `/// what it means` `Name: HTTP_STATUS;`.
macro_rules! codes {
    ($(
        $(#[doc = $meaning:literal])+
        $code:ident: $status:ident;
    )+) => {
        /// The reason of an error. A code never changes its meaning, and is never reused.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(rename_all = "snake_case")]
        pub enum Code {
            $($(#[doc = $meaning])+ $code,)+
        }

        impl Code {
            /// All codes.
            #[cfg(test)]
            pub(crate) const ALL: &[Code] = &[$(Code::$code),+];

            /// The HTTP status of the code.
            pub fn status(self) -> StatusCode {
                match self {
                    $(Code::$code => StatusCode::$status,)+
                }
            }
        }
    };
}

codes! {
    /// This is not an HTTP request.
    BadRequest: BAD_REQUEST;
    /// The headers are larger than allowed.
    HeadersTooLarge: REQUEST_HEADER_FIELDS_TOO_LARGE;
    /// The path and the query are longer than allowed.
    UriTooLong: URI_TOO_LONG;
    /// The name in the path, or the new name, is not allowed.
    BadName: BAD_REQUEST;
    /// A query parameter is unknown, missing, repeated or invalid.
    BadParameter: BAD_REQUEST;
    /// A header is invalid.
    BadHeader: BAD_REQUEST;
    /// The body is invalid.
    BadBody: BAD_REQUEST;
    /// The body is a form (`multipart/form-data`).
    FormRefused: UNSUPPORTED_MEDIA_TYPE;
    /// The request has no body, not even an empty one.
    LengthRequired: LENGTH_REQUIRED;
    /// A token is needed, or the server does not know this one.
    Unauthorized: UNAUTHORIZED;
    /// The token lacks the role, or the settings of the server do not allow this.
    Forbidden: FORBIDDEN;
    /// The `Host` is not a name of this server.
    HostRefused: FORBIDDEN;
    /// The request came from a page of another site.
    OriginRefused: FORBIDDEN;
    /// There is nothing at this path.
    NoSuchRoute: NOT_FOUND;
    /// This path takes other methods.
    MethodNotAllowed: METHOD_NOT_ALLOWED;
    /// No file has this name.
    NoSuchFile: NOT_FOUND;
    /// The upload was completed or aborted, or has expired.
    NoSuchUpload: NOT_FOUND;
    /// A part of the upload is missing, or was replaced.
    NoSuchPart: CONFLICT;
    /// The log has not reached this index.
    NotYet: NOT_FOUND;
    /// The servers no longer remember this index.
    HistoryGone: GONE;
    /// A file with this name exists.
    NameExists: CONFLICT;
    /// Somebody else holds the lock.
    LockHeld: CONFLICT;
    /// The lock of this token has expired, or was released or deleted.
    LockLost: PRECONDITION_FAILED;
    /// The feature level of the cluster is too low.
    NeedsUpgrade: CONFLICT;
    /// The cluster replicates another state machine than the file store.
    OtherMachine: CONFLICT;
    /// The file was changed or deleted while it was read.
    Changed: CONFLICT;
    /// A condition of the request does not hold.
    PreconditionFailed: PRECONDITION_FAILED;
    /// The body, the file that it would make, or the folder is too large.
    TooLarge: PAYLOAD_TOO_LARGE;
    /// The file has none of these bytes.
    RangeNotSatisfiable: RANGE_NOT_SATISFIABLE;
    /// The key was used for a different request.
    KeyReused: UNPROCESSABLE_ENTITY;
    /// The key is too old: the outcome of its request is forgotten.
    KeyForgotten: GONE;
    /// The request came too slowly.
    TooSlow: REQUEST_TIMEOUT;
    /// The body ended early, or is malformed.
    Incomplete: BAD_REQUEST;
    /// More requests per second than allowed.
    TooManyRequests: TOO_MANY_REQUESTS;
    /// The server does not lead; `leader` says who does.
    NotLeader: SERVICE_UNAVAILABLE;
    /// There is no leader at the moment.
    NoLeader: SERVICE_UNAVAILABLE;
    /// Too few servers are up to elect a leader.
    NoQuorum: SERVICE_UNAVAILABLE;
    /// No server answered in time; nothing was changed.
    Unavailable: SERVICE_UNAVAILABLE;
    /// The server is overloaded.
    Overloaded: SERVICE_UNAVAILABLE;
    /// A change of leader interrupted the upload.
    UploadLost: SERVICE_UNAVAILABLE;
    /// The change may have been made, or may still be.
    OutcomeUnknown: GATEWAY_TIMEOUT;
    /// The store or the disks are full, or there are too many files.
    StoreFull: INSUFFICIENT_STORAGE;
    /// The state of the cluster does not permit it now.
    Refused: CONFLICT;
    /// The file is corrupted on the server's disk, or in transit.
    Damaged: INTERNAL_SERVER_ERROR;
    /// The server is not ready, or not healthy.
    NotReady: SERVICE_UNAVAILABLE;
    /// A bug in the server.
    Internal: INTERNAL_SERVER_ERROR;
}

/// An error of the HTTP API. Its [`Details`] are boxed, so that a `Result<_, Problem>` stays small.
#[derive(Clone, Debug, thiserror::Error, Serialize)]
#[error("{}: {}", .0.code, .0.detail)]
pub struct Problem(Box<Details>);

/// Problem details (RFC 9457), sent as `application/problem+json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Problem))]
pub struct Details {
    /// The code as a URN.
    #[serde(rename = "type")]
    pub kind: String,
    /// The code in words.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The stable code.
    pub code: Code,
    /// What happened, to which file or server, and what to do next.
    pub detail: String,
    /// The leader, if that matters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<Leader>,
    /// After how many seconds a retry may succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) retry_after: Option<u64>,
    /// What else the answer says.
    #[serde(skip)]
    headers: Vec<(HeaderName, String)>,
    /// For `store_full`: whether a limit of the store is the reason, and not a disk.
    #[serde(skip)]
    is_over_limit: bool,
}

/// The media type of problem details.
const MEDIA_TYPE: &str = "application/problem+json";
/// The longest detail, in bytes. Some details quote a header or the query, with escapes. Without a
/// limit, a client that has no token could provoke a huge detail, and tie up its memory by never
/// reading the response.
const MAX_DETAIL: usize = 4096;

/// A response that is written directly to the connection, bypassing actix-web. The connection is
/// closed afterwards.
pub struct RawResponse {
    /// The HTTP status.
    pub status: StatusCode,
    /// The media type of the body.
    pub kind: &'static str,
    /// The body.
    pub body: Vec<u8>,
}

impl RawResponse {
    /// Returns the bytes to send. `now` is the Unix time for the `Date` header. If `is_head` is
    /// true, the request's method was `HEAD`, and the body is left out.
    pub(crate) fn encode(&self, now: Duration, is_head: bool) -> Bytes {
        let Self { status, kind, body } = self;
        let date = HttpDate::from(UNIX_EPOCH + now);
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-length: {}\r\ncontent-type: {kind}\r\n\
         x-content-type-options: nosniff\r\ndate: {date}\r\nconnection: close\r\n\r\n",
            body.len()
        );
        [head.as_bytes(), if is_head { &[] } else { body }].concat().into()
    }
}

impl Code {
    /// Returns the seconds after which the client should retry, or `None` if waiting does not help.
    fn retry_after(self) -> Option<u64> {
        match self.status() {
            StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::TOO_MANY_REQUESTS
            | StatusCode::GATEWAY_TIMEOUT => Some(1),
            _ => None,
        }
    }
}

/// Formats the code as in JSON, such as `no_such_file`.
impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Problem {
    /// Creates a problem. `detail` says what happened and what to do next. It is cut if it is too
    /// long.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let title = code.to_string().replace('_', " ");
        let mut detail: String = detail.into();
        if detail.len() > MAX_DETAIL {
            let end = (0..=MAX_DETAIL).rev().find(|end| detail.is_char_boundary(*end));
            detail.truncate(end.unwrap_or_default());
            detail.push('…');
        }

        let problem = Self(Box::new(Details {
            kind: format!("urn:jangada:problem:{code}"),
            title,
            status: code.status().as_u16(),
            code,
            detail,
            leader: None,
            retry_after: code.retry_after(),
            headers: Vec::new(),
            is_over_limit: false,
        }));
        match code {
            Code::Unauthorized => problem.with_header(WWW_AUTHENTICATE, "Bearer realm=\"jangada\""),
            _ => problem,
        }
    }

    /// Creates the problem for a request that the file store has refused.
    ///
    /// This differs from `new` only for the code `store_full`, which has two possible causes. With
    /// `new`, it means that a disk is full, which is temporary. Here it means that a configured
    /// limit of the store is reached, so a retry gets the same refusal (see `is_final`).
    pub fn by_store(code: Code, detail: impl Into<String>) -> Self {
        let mut problem = Self::new(code, detail);
        problem.0.is_over_limit = true;
        problem
    }

    /// Returns whether a retry of the request must get this refusal again.
    ///
    /// A client marks all attempts of one request with the same *idempotency key*, and the server
    /// saves a final refusal under that key. A problem is not final if it is temporary, or if the
    /// request did not arrive completely, so that a retry may still succeed.
    pub fn is_final(&self) -> bool {
        match self.code {
            Code::StoreFull => self.is_over_limit,
            Code::Unauthorized | Code::TooSlow | Code::Incomplete | Code::TooManyRequests => false,
            code => code.status().is_client_error(),
        }
    }

    /// Adds a header to the response.
    pub fn with_header(mut self, name: HeaderName, value: impl Into<String>) -> Self {
        self.0.headers.push((name, value.into()));
        self
    }

    /// Returns the problem for a request that only the leader can handle, when this server is not
    /// the leader. `leader` is `None` if this server knows no leader.
    pub(crate) fn not_leader(leader: Option<Leader>) -> Self {
        let (code, about_leader) = match &leader {
            Some(Leader { id, address: Some(address) }) => {
                (Code::NotLeader, format!("; the leader is S{id}, at {address}"))
            }
            Some(Leader { id, address: None }) => {
                (Code::NotLeader, format!("; the leader is S{id}, whose address it does not know"))
            }
            None => (Code::NoLeader, ", and knows no leader at the moment".to_owned()),
        };
        Self::new(code, format!("this server is not the leader{about_leader}")).with_leader(leader)
    }

    /// Returns the problem for a request to the file API, when this server runs the custom state
    /// machine `name` instead of the file store.
    pub(crate) fn other_machine(name: &str) -> Self {
        let detail = format!(
            "this cluster replicates the state machine `{name}`, and has no files, locks or \
             access keys: this port supports only `jangada status`, `member`, `transfer`, \
             `snapshot`, `upgrade`, `backup` and `restore`"
        );
        Self::new(Code::OtherMachine, detail)
    }

    /// Returns the problem for a path that supports only these methods.
    pub fn method_not_allowed(methods: &str) -> Self {
        let detail = format!("this path accepts only {methods}");
        Self::new(Code::MethodNotAllowed, detail).with_header(ALLOW, methods)
    }

    /// Returns the problem for a range that lies outside a content of `size` bytes.
    pub fn range_not_satisfiable(size: u64) -> Self {
        let detail =
            format!("the requested range is out of bounds: the content has only {size} bytes");
        let range = format!("bytes */{size}");
        Self::new(Code::RangeNotSatisfiable, detail).with_header(CONTENT_RANGE, range)
    }

    /// Makes the response a redirection (307) to `location`.
    pub(crate) fn redirect_to(mut self, location: String) -> Self {
        self.0.status = StatusCode::TEMPORARY_REDIRECT.as_u16();
        self.0.retry_after = None;
        self.with_header(LOCATION, location)
    }

    /// Turns `no_such_file` into `precondition_failed` if `has_date` is true, which means that the
    /// request had `If-Unmodified-Since`.
    ///
    /// This is for requests such as `PUT`, which normally create a missing file. With that header,
    /// they require the file to exist. The error should then name the condition as the cause.
    pub fn or_failed_date(self, has_date: bool) -> Self {
        match self.code {
            Code::NoSuchFile if has_date => Self::new(Code::PreconditionFailed, &self.detail),
            _ => self,
        }
    }

    pub(crate) fn with_leader(mut self, leader: Option<Leader>) -> Self {
        self.0.leader = leader;
        self
    }

    /// Returns the problem for an error of the cluster or the file store.
    ///
    /// The error types are `#[non_exhaustive]`, so each `match` needs a `_` arm. The lint below
    /// fails if that arm covers any existing variant, so the arm is unreachable.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from_client_error(error: &ClientError) -> Self {
        // `Refused` is a refusal of the file store. `NotDone` means that the cluster has not
        // carried out the request. `Source` is a failure to read the content of an upload, and
        // `Sink` a failure to write the content of a download.
        let code = match error {
            ClientError::Refused(refusal) => refusal_code(refusal),
            ClientError::NotDone(reason) => match reason {
                NotDone::NoQuorum { .. } => Code::NoQuorum,
                NotDone::Refused { refusal, .. } => match refusal {
                    Refusal::NotLeader(_) => Code::NotLeader,
                    Refusal::ElectionRunning | Refusal::HandingOver(_) => Code::NoLeader,
                    Refusal::NoQuorum { .. } => Code::NoQuorum,
                    Refusal::Busy => Code::Overloaded,
                    Refusal::DiskFull => Code::StoreFull,
                    Refusal::TooLarge => Code::TooLarge,
                    _ => unreachable!("invariant: the lint finds a variant that is not listed"),
                },
                NotDone::UploadLost => Code::UploadLost,
                NotDone::Down(_)
                | NotDone::NotMember(_)
                | NotDone::Timeout(_)
                | NotDone::OtherMachine { .. }
                | NotDone::OtherCluster { .. } => Code::Unavailable,
                _ => unreachable!("invariant: the lint finds a variant that is not listed"),
            },
            ClientError::Unknown => Code::OutcomeUnknown,
            ClientError::Source(_) => Code::Incomplete,
            ClientError::Sink(_) | ClientError::NotRenewable(_) => Code::Internal,
            ClientError::SizeChanged { .. } => Code::BadBody,
            ClientError::Damaged { .. } => Code::Damaged,
            _ => unreachable!("invariant: the lint finds a variant that is not listed"),
        };

        if let ClientError::Refused(refusal) = error {
            return Self::by_store(code, refusal_detail(refusal));
        }
        Self::new(code, error.to_string())
    }

    fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(self.code.status())
    }

    /// Returns the problem as the response to a request that actix-web has not parsed.
    pub(crate) fn to_raw_response(&self) -> RawResponse {
        let body = serde_json::to_vec(self).expect("invariant: problems serialize");
        RawResponse { status: self.status(), kind: MEDIA_TYPE, body }
    }

    /// Returns the response that reports this problem.
    pub fn response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status());
        response.insert_header((CONTENT_TYPE, MEDIA_TYPE));
        if let Some(seconds) = self.retry_after {
            response.insert_header((RETRY_AFTER, seconds));
        }
        for (name, value) in &self.headers {
            if let Ok(value) = HeaderValue::from_str(value) {
                response.insert_header((name.clone(), value));
            }
        }
        response.body(serde_json::to_vec(self).expect("invariant: problems serialize"))
    }
}

impl Deref for Problem {
    type Target = Details;

    fn deref(&self) -> &Details {
        &self.0
    }
}

impl From<ClientError> for Problem {
    /// Converts the error. An error in reading the request's body already wraps a problem, which is
    /// returned unchanged.
    fn from(error: ClientError) -> Self {
        if let ClientError::Source(source) = &error
            && let Some(problem) = source.get_ref().and_then(|inner| inner.downcast_ref::<Self>())
        {
            return problem.clone();
        }
        Self::from_client_error(&error)
    }
}

/// Returns the text that an HTTP client gets for a refusal of the file store.
fn refusal_detail(refusal: &jangada_files::Refusal) -> String {
    match refusal {
        // The server may turn one request into a batch of commands, for example to rename a file
        // over another one. The client knows nothing of that batch, so report only the cause.
        jangada_files::Refusal::InBatch { reason, .. } => refusal_detail(reason),
        // The refusal's own text suggests the console's `list`, which does not exist here.
        jangada_files::Refusal::NoSuchFile { file } if file.ends_with('/') => {
            format!("no file's name begins with `{}`", file.escape_debug())
        }
        jangada_files::Refusal::NoSuchFile { file } => {
            format!("no file is named `{}`", file.escape_debug())
        }
        // This server has encoded the command itself. If the leader cannot decode it, the leader
        // runs an older release.
        jangada_files::Refusal::Malformed { .. } => {
            "the leader runs an older version that does not support this request: upgrade all \
             servers, then run `jangada upgrade --raise`"
                .to_owned()
        }
        // These three refusals have the same cause: the cluster has evicted this server's session.
        //
        // A session is the cluster's record of one client. This server sends the commands of all
        // its HTTP clients in a session of its own, which also holds the data of unfinished
        // uploads. After an eviction, the server opens a new session for the next request. An
        // upload that was in progress has then lost its earlier data, so the store finds either no
        // such upload or an incomplete one.
        jangada_files::Refusal::SessionExpired { .. }
        | jangada_files::Refusal::NoSuchUpload { .. }
        | jangada_files::Refusal::UploadIncomplete { .. } => {
            "the cluster has too many clients, and has evicted this server's session; nothing was \
             changed: send the request again"
                .to_owned()
        }
        jangada_files::Refusal::FileTooLarge { .. }
        | jangada_files::Refusal::StoreFull { .. }
        | jangada_files::Refusal::TooManyFiles { .. } => {
            format!("{refusal} (see `jangada limits`)")
        }
        _ => refusal.to_string(),
    }
}

/// Returns the code for a refusal of the file store.
///
/// `Refusal` is `#[non_exhaustive]`, so the `match` needs a `_` arm. The lint below fails if that
/// arm covers any existing variant, so the arm is unreachable.
#[deny(clippy::wildcard_enum_match_arm)]
fn refusal_code(refusal: &jangada_files::Refusal) -> Code {
    use jangada_files::Refusal as Files;
    match refusal {
        Files::InBatch { reason, .. } => refusal_code(reason),
        Files::BadName { .. } => Code::BadName,
        Files::NoSuchFile { .. }
        | Files::Ambiguous { .. }
        | Files::NoSuchBucket { .. }
        | Files::NoSuchAccessKey { .. } => Code::NoSuchFile,
        Files::NameExists { .. } => Code::NameExists,
        Files::SizeMismatch { .. }
        | Files::PartsOutOfOrder
        | Files::PartTooSmall { .. }
        | Files::BadValue { .. } => Code::BadBody,
        Files::FileTooLarge { .. }
        | Files::DataTooLarge { .. }
        | Files::FolderTooLarge { .. }
        | Files::MetadataTooLarge { .. } => Code::TooLarge,
        Files::QuotaExceeded { .. }
        | Files::StoreFull { .. }
        | Files::TooManyFiles { .. }
        | Files::TooManyLocks { .. }
        | Files::TooMany { .. } => Code::StoreFull,
        Files::LockLost { .. } => Code::LockLost,
        Files::BadTtl { .. } => Code::BadParameter,
        Files::NeedsLevel { .. } | Files::Malformed { .. } => Code::NeedsUpgrade,
        Files::Gone { .. } | Files::RevisionChanged { .. } => Code::Changed,
        Files::OtherVersion { .. } | Files::ConditionFailed { .. } | Files::WrongSize { .. } => {
            Code::PreconditionFailed
        }
        Files::NoSuchMultipart { .. } => Code::NoSuchUpload,
        Files::NoSuchPart { .. } => Code::NoSuchPart,
        Files::BadRange { .. } => Code::RangeNotSatisfiable,
        Files::NotGranted { .. } => Code::Forbidden,
        // A server has refused an earlier attempt of this request, and recorded its code in the
        // store, so that a retry gets the same code.
        Files::Declined { code, .. } => {
            serde_json::from_value(code.as_str().into()).unwrap_or(Code::Refused)
        }
        Files::BucketNotEmpty { .. } | Files::AccessKeyExists { .. } => Code::Refused,
        Files::TooManyVersions { .. } => Code::BadHeader,
        Files::HistoryGone { .. } => Code::HistoryGone,
        Files::NotYet { .. } => Code::NotYet,
        Files::Corrupted { .. } => Code::Damaged,
        Files::KeyReused { .. } => Code::KeyReused,
        Files::KeyForgotten { .. } => Code::KeyForgotten,
        // The cluster has evicted this server's session or the data of an unfinished upload (see
        // `refusal_detail`), or a limit on the work in progress is reached. The request can be
        // retried.
        Files::SessionExpired { .. }
        | Files::NoSuchUpload { .. }
        | Files::UploadIncomplete { .. }
        | Files::TooManyUnacknowledged { .. }
        | Files::TooManyUploads { .. }
        | Files::TooManyWaiters { .. }
        | Files::TooFarAhead { .. } => Code::Overloaded,
        // Bugs, or an incompatible version: no request of a client causes these.
        Files::UnknownLevel { .. }
        | Files::SecondLockInBatch
        | Files::UnknownAnswer { .. }
        | Files::AlreadyAcknowledged { .. }
        | Files::UuidExists { .. }
        | Files::Overlap { .. }
        | Files::NestedBatch
        | Files::ContentLost { .. }
        | Files::BatchTooLong { .. } => Code::Internal,
        _ => unreachable!("invariant: the lint finds a variant that is not listed"),
    }
}

/// Returns the problem for a query that got no answer because the server has stopped. A query
/// changes nothing, so the code is `unavailable` rather than `outcome_unknown`.
pub(crate) fn unanswered() -> Problem {
    Problem::new(Code::Unavailable, "the server is shutting down: try another server")
}

/// The leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Leader {
    /// The number of the server.
    pub id: u64,
    /// The address of its HTTP server, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jangada_client::internal::prelude::*;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn every_code_is_listed_once_and_documented() {
        let manual = include_str!("../../../docs/http.md");
        let mut names = BTreeSet::new();
        for code in Code::ALL {
            let row = format!("| `{code}` | {} |", code.status().as_u16());
            assert!(manual.contains(&row), "docs/http.md lacks: {row}");
            assert!(names.insert(code.to_string()), "{code} twice");
        }
        let rows = manual.lines().filter(|line| line.starts_with("| `") && line.contains("` | "));
        let rows: Vec<_> = rows
            .filter(|line| names.contains(&line[3..][..line[3..].find('`').unwrap()]))
            .collect();
        assert_eq!(rows.len(), Code::ALL.len());
    }

    /// Over HTTP, nobody can open a session.
    #[test]
    fn expired_session_asks_for_a_retry() {
        let upload = Uuid::nil();
        for refusal in [
            jangada_files::Refusal::SessionExpired { session: 7 },
            jangada_files::Refusal::NoSuchUpload { upload },
            jangada_files::Refusal::UploadIncomplete { upload, received: 0, size: 9 },
        ] {
            let problem = Problem::from_client_error(&ClientError::Refused(refusal));
            assert_eq!(problem.code, Code::Overloaded);
            assert!(problem.detail.ends_with("send the request again"), "{}", problem.detail);
        }
    }

    /// An older leader does not know the command, a newer one knows that it is too early for it.
    #[test]
    fn a_cluster_without_locks_asks_for_an_upgrade() {
        use jangada_files::{FeatureLevel, Refusal};
        let early = Refusal::NeedsLevel { needed: FeatureLevel::LOCKS, level: FeatureLevel::FIRST };
        for refusal in [Refusal::Malformed { bytes: 7 }, early] {
            let problem = Problem::from(ClientError::Refused(refusal));
            assert_eq!(problem.code, Code::NeedsUpgrade);
            assert!(problem.detail.contains("run `jangada upgrade"), "{}", problem.detail);
        }
    }

    #[test]
    fn long_details_are_cut() {
        let problem = Problem::new(Code::HostRefused, format!("x{}", "é".repeat(MAX_DETAIL)));
        assert_eq!(problem.detail.len(), MAX_DETAIL - 1 + '…'.len_utf8());
        let longest = "x".repeat(MAX_DETAIL);
        assert_eq!(Problem::new(Code::HostRefused, longest.as_str()).detail, longest);
    }

    #[test]
    fn the_client_knows_what_each_code_means() {
        use jangada_client::Refusal;
        use jangada_client::internal::FailureKind;
        for code in Code::ALL {
            let status = code.status().as_u16();
            let body = serde_json::to_vec(&Problem::new(*code, "")).unwrap();
            let refusal = Refusal::of(status, &body);
            let expected = match code {
                Code::OutcomeUnknown => FailureKind::MaybeApplied,
                Code::TooManyRequests | Code::TooSlow => FailureKind::NotApplied,
                _ if status == 401 || status == 403 => FailureKind::Unauthorized,
                _ if status == 503 && *code != Code::NotReady => FailureKind::NotApplied,
                _ => FailureKind::Permanent,
            };
            assert_eq!(refusal.kind(), expected, "{code}");
        }
    }
}
