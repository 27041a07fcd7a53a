//! Translates the refusals of the file store and the errors of its client into S3 error codes. The
//! code matters, because SDKs decide by it whether to retry.

use http02::StatusCode;
use jangada_engine::{ClientError, NotDone};
use jangada_files::Refusal;
use jangada_raft::Refusal::{DiskFull, TooLarge};

use crate::codes::{S3Error, S3ErrorCode, S3Result, s3_error};

/// Converts the error in a result of the cluster's client into an `S3Error`.
pub(crate) trait OrS3<T> {
    fn or_s3(self) -> S3Result<T>;
}

impl<T> OrS3<T> for Result<T, ClientError> {
    fn or_s3(self) -> S3Result<T> {
        self.map_err(|error| match error {
            ClientError::Refused(refusal) => of_refusal(&refusal),
            // Reading the request's body has failed. The I/O error usually wraps an `S3Error` that
            // says why.
            ClientError::Source(error) => error.downcast().unwrap_or_else(|error| failed(&error)),
            ClientError::NotDone(NotDone::Refused { refusal: DiskFull, .. }) => full(&error),
            ClientError::NotDone(NotDone::Refused { refusal: TooLarge, .. }) => {
                s3_error!(MaxMessageLengthExceeded, "{error}")
            }
            // The cluster did not carry out the request, or its outcome is unknown. The status must
            // not be 409 or 412, from which a client would conclude that another writer has won.
            ClientError::NotDone(_) | ClientError::Unknown => {
                s3_error!(ServiceUnavailable, "{error}")
            }
            error => failed(&error),
        })
    }
}

fn of_refusal(refusal: &Refusal) -> S3Error {
    let code = match refusal {
        // The empty ID is `AccessKey::ANONYMOUS`. The store has no such key, so this is how it
        // refuses an anonymous request. Report a missing permission, because the client has not
        // sent an unknown key.
        Refusal::NoSuchAccessKey { id } if id.is_empty() => {
            return s3_error!(AccessDenied, "the access key lacks this right in the bucket");
        }
        Refusal::NoSuchAccessKey { .. } => return unknown_key(),
        Refusal::NotGranted { .. } => S3ErrorCode::AccessDenied,
        Refusal::QuotaExceeded { .. } => S3ErrorCode::QuotaExceeded,
        Refusal::NoSuchBucket { .. } => S3ErrorCode::NoSuchBucket,
        Refusal::BucketNotEmpty { .. } => S3ErrorCode::BucketNotEmpty,
        Refusal::NoSuchFile { .. } => return no_such_key(),
        Refusal::ConditionFailed { .. } => return precondition_failed(),
        // In S3, only an append can cause these two refusals. Both mean that the offset of the
        // append is not the object's current size.
        Refusal::WrongSize { .. } | Refusal::NameExists { .. } => {
            return custom(StatusCode::BAD_REQUEST, "InvalidWriteOffset", refusal);
        }
        // This key is an idempotency key, which is derived from the client token.
        Refusal::KeyReused { .. } => {
            let message = "the client token was used for another request";
            return custom(StatusCode::BAD_REQUEST, "IdempotencyParameterMismatch", &message);
        }
        Refusal::NoSuchMultipart { .. } => return no_such_upload(),
        Refusal::NoSuchPart { .. } => S3ErrorCode::InvalidPart,
        Refusal::PartsOutOfOrder => S3ErrorCode::InvalidPartOrder,
        Refusal::PartTooSmall { .. } => S3ErrorCode::EntityTooSmall,
        Refusal::BadRange { .. } => S3ErrorCode::InvalidRange,
        Refusal::MetadataTooLarge { .. } => S3ErrorCode::MetadataTooLarge,
        Refusal::BadName { .. } | Refusal::BadValue { .. } => S3ErrorCode::InvalidArgument,
        Refusal::FileTooLarge { .. } => S3ErrorCode::EntityTooLarge,
        Refusal::StoreFull { .. } | Refusal::TooManyFiles { .. } | Refusal::TooMany { .. } => {
            return full(refusal);
        }
        Refusal::TooManyUploads { .. } | Refusal::TooManyUnacknowledged { .. } => {
            S3ErrorCode::SlowDown
        }
        Refusal::Corrupted { .. } => S3ErrorCode::InternalError,
        // A session or an upload has expired, a file has changed while it was read, or the cluster
        // is being upgraded: the same request may succeed next time.
        _ => S3ErrorCode::ServiceUnavailable,
    };
    S3Error::new(code, refusal.to_string())
}

/// Returns whether the result says that there is no such object.
pub(crate) fn is_missing<T>(result: &S3Result<T>) -> bool {
    result.as_ref().is_err_and(|error| error.code == S3ErrorCode::NoSuchKey)
}

/// Returns an error with an explicit HTTP status, and a code that need not be a variant of
/// `S3ErrorCode`.
pub(crate) fn custom(status: StatusCode, code: &str, message: &dyn ToString) -> S3Error {
    S3Error { status, ..S3Error::new(S3ErrorCode::named(code), message.to_string()) }
}

pub(crate) fn not_implemented() -> S3Error {
    s3_error!(NotImplemented, "this operation is not supported")
}

pub(crate) fn full(reason: &dyn ToString) -> S3Error {
    custom(StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage", reason)
}

pub(crate) fn failed(reason: &dyn ToString) -> S3Error {
    S3Error::new(S3ErrorCode::InternalError, reason.to_string())
}

pub(crate) fn overloaded() -> S3Error {
    s3_error!(SlowDown, "too many requests are in progress")
}

pub(crate) fn out_of_memory() -> S3Error {
    s3_error!(
        SlowDown,
        "the transfers of this access key have reached their share of the server's memory: try \
         again later, or run fewer at a time"
    )
}

/// Returns the error for a multi-step operation that a concurrent write has interfered with.
pub(crate) fn changed_meanwhile() -> S3Error {
    s3_error!(ServiceUnavailable, "a concurrent write interfered with this request: try again")
}

pub(crate) fn unknown_key() -> S3Error {
    s3_error!(InvalidAccessKeyId, "there is no such access key, or it was revoked")
}

pub(crate) fn precondition_failed() -> S3Error {
    s3_error!(PreconditionFailed, "a condition of the request does not hold")
}

pub(crate) fn no_such_key() -> S3Error {
    s3_error!(NoSuchKey, "there is no such object")
}

pub(crate) fn no_such_upload() -> S3Error {
    s3_error!(NoSuchUpload, "there is no such upload: it may be completed, aborted or expired")
}

pub(crate) fn no_versions() -> S3Error {
    s3_error!(InvalidArgument, "there is no such version: every object has only one, `null`")
}

pub(crate) fn unsigned() -> S3Error {
    s3_error!(AccessDenied, "sign the request with an access key")
}
