//! Defines `S3Error`, the error that an S3 client receives. It has a code such as `NoSuchKey`, an
//! HTTP status, and a message for people. The table below gives each code its usual status.

use std::fmt;

use http02::StatusCode;

pub(crate) type S3Result<T = ()> = Result<T, S3Error>;

#[derive(Debug)]
pub(crate) struct S3Error {
    pub(crate) code: S3ErrorCode,
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The name and the value of an extra header for the error response, such as `Allow` for a 405.
    pub(crate) header: Option<(&'static str, String)>,
}

/// Makes an error from the name of its code, and a message as `format!` takes it.
macro_rules! s3_error {
    ($code:ident, $($message:tt)+) => {
        $crate::codes::S3Error::new($crate::codes::S3ErrorCode::$code, format!($($message)+))
    };
}
pub(crate) use s3_error;

/// Defines `S3ErrorCode` from a table of codes and their usual HTTP statuses.
macro_rules! codes {
    ($($name:ident => $status:ident,)*) => {
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub(crate) enum S3ErrorCode {
            $($name,)*
            /// A code that is not in the table.
            Other(Box<str>),
        }

        impl S3ErrorCode {
            pub(crate) fn named(name: &str) -> Self {
                match name {
                    $(stringify!($name) => Self::$name,)*
                    _ => Self::Other(name.into()),
                }
            }

            pub(crate) fn as_str(&self) -> &str {
                match self {
                    $(Self::$name => stringify!($name),)*
                    Self::Other(name) => name,
                }
            }

            fn usual_status(&self) -> StatusCode {
                match self {
                    $(Self::$name => StatusCode::$status,)*
                    Self::Other(_) => StatusCode::BAD_REQUEST,
                }
            }
        }
    };
}

codes! {
    AccessControlListNotSupported => BAD_REQUEST,
    AccessDenied => FORBIDDEN,
    AccessForbidden => FORBIDDEN,
    AuthorizationHeaderMalformed => BAD_REQUEST,
    AuthorizationQueryParametersError => BAD_REQUEST,
    BadDigest => BAD_REQUEST,
    BucketAlreadyOwnedByYou => CONFLICT,
    BucketNotEmpty => CONFLICT,
    EntityTooLarge => BAD_REQUEST,
    EntityTooSmall => BAD_REQUEST,
    IncompleteBody => BAD_REQUEST,
    InternalError => INTERNAL_SERVER_ERROR,
    InvalidAccessKeyId => FORBIDDEN,
    InvalidArgument => BAD_REQUEST,
    InvalidBucketName => BAD_REQUEST,
    InvalidDigest => BAD_REQUEST,
    InvalidPart => BAD_REQUEST,
    InvalidPartOrder => BAD_REQUEST,
    InvalidPolicyDocument => BAD_REQUEST,
    InvalidRange => RANGE_NOT_SATISFIABLE,
    InvalidRequest => BAD_REQUEST,
    InvalidTag => BAD_REQUEST,
    InvalidURI => BAD_REQUEST,
    KeyTooLongError => BAD_REQUEST,
    MalformedPOSTRequest => BAD_REQUEST,
    MalformedPolicy => BAD_REQUEST,
    MalformedXML => BAD_REQUEST,
    MaxMessageLengthExceeded => BAD_REQUEST,
    MaxPostPreDataLengthExceededError => BAD_REQUEST,
    MetadataTooLarge => BAD_REQUEST,
    MethodNotAllowed => METHOD_NOT_ALLOWED,
    MissingContentLength => LENGTH_REQUIRED,
    MissingSecurityHeader => BAD_REQUEST,
    NoSuchBucket => NOT_FOUND,
    NoSuchKey => NOT_FOUND,
    NoSuchUpload => NOT_FOUND,
    NoSuchVersion => NOT_FOUND,
    NotImplemented => NOT_IMPLEMENTED,
    PreconditionFailed => PRECONDITION_FAILED,
    QuotaExceeded => FORBIDDEN,
    RequestTimeTooSkewed => FORBIDDEN,
    RequestTimeout => BAD_REQUEST,
    ServiceUnavailable => SERVICE_UNAVAILABLE,
    SignatureDoesNotMatch => FORBIDDEN,
    SlowDown => SERVICE_UNAVAILABLE,
}

impl S3Error {
    pub(crate) fn new(code: S3ErrorCode, message: String) -> Self {
        Self { status: code.usual_status(), code, message, header: None }
    }
}

impl fmt::Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.as_str(), self.message)
    }
}

impl std::error::Error for S3Error {}
