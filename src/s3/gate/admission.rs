//! Decides which parameters and headers each S3 operation accepts.
//!
//! A read may have any parameters and headers: at worst, the server ignores a hint. For a write,
//! ignoring them is dangerous. For example, a client that asks for encryption must not be told that
//! its object was stored, if it was stored unencrypted. So a write is refused if it has an
//! unsupported or unknown parameter or header that might change its meaning.
//!
//! A *subresource* is a URL parameter that selects the operation, such as `?acl`. A `Names` value
//! is a list of names separated by spaces, in which a trailing `*` is a wildcard.

use http02::Method;

use super::claim::{V2_PARAMETERS, V4_PARAMETERS};
use super::names::{Names, contains};
use super::{Head, Operation, is_subresource};
use crate::codes::{S3Error, S3Result, s3_error};
use crate::error::no_versions;

/// The owner of every bucket and object.
pub(crate) const OWNER: &str = "jangada";

/// The headers that any write may have. Some describe how the request is sent. The others have no
/// effect on an operation that does not read them, and are allowed because clients send the same
/// headers in all steps of an upload.
const COMMON_HEADERS: Names = "x-amz-date x-amz-content-sha256 x-amz-decoded-content-length \
    x-amz-trailer x-amz-sdk-checksum-algorithm x-amz-user-agent x-amz-api-version x-amz-te \
    x-amz-security-token x-amz-request-payer x-amz-expected-bucket-owner \
    x-amz-source-expected-bucket-owner x-amz-bypass-governance-retention \
    x-amz-confirm-remove-self-bucket-access x-amz-skip-destination-validation \
    x-amz-optional-object-attributes x-amz-request-id x-amz-id-2 x-amz-metadata-directive \
    x-amz-checksum-algorithm x-amz-checksum-type x-amz-checksum-mode";
const METADATA: Names = "x-amz-meta-*";
const CHECKSUMS: Names = "x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme \
    x-amz-checksum-sha1 x-amz-checksum-sha256";
const CONDITIONS: Names = "if-match if-none-match if-modified-since if-unmodified-since";
const COPY_SOURCE: Names = "x-amz-copy-source x-amz-copy-source-if-match \
    x-amz-copy-source-if-none-match x-amz-copy-source-if-modified-since \
    x-amz-copy-source-if-unmodified-since";
const RENAME: Names = "x-amz-client-token x-amz-rename-source x-amz-rename-source-if-match \
    x-amz-rename-source-if-none-match x-amz-rename-source-if-modified-since \
    x-amz-rename-source-if-unmodified-since";

/// Headers that any write may have, as long as they ask for what jangada does anyway. For example,
/// `x-amz-storage-class: STANDARD` is harmless, because there is no other storage class. So is a
/// grant to `jangada`, which owns everything.
///
/// Each entry pairs header names with their harmless values, which are compared case-insensitively.
/// An empty value is always allowed, so an entry without values allows only that.
const DEFAULTS: [(Names, &[&str]); 10] = [
    ("x-amz-acl", &["private", "bucket-owner-full-control", "bucket-owner-read"]),
    ("x-amz-grant-*", &["id=jangada", "id=\"jangada\""]),
    ("x-amz-storage-class", &["STANDARD"]),
    ("x-amz-tagging-directive", &["COPY", "REPLACE"]),
    ("x-amz-object-ownership", &["BucketOwnerEnforced"]),
    ("x-amz-bucket-namespace", &["global"]),
    ("x-amz-object-lock-legal-hold", &["OFF"]),
    (
        "x-amz-bucket-object-lock-enabled x-amz-server-side-encryption-bucket-key-enabled",
        &["false"],
    ),
    ("x-amz-object-lock-* x-amz-server-side-encryption* x-amz-website-redirect-location", &[]),
    ("x-amz-tagging x-amz-mfa", &[]),
];

/// The parameters of `ListObjects` (version 1).
const LISTING: Names = "prefix delimiter encoding-type max-keys marker list-type";

impl Operation {
    /// Refuses the request if it asks for something that this operation would ignore.
    pub(crate) fn admit(self, head: &Head) -> S3Result {
        if self == Self::Unknown {
            return Err(unknown(head));
        }

        if !head.method.is_safe() {
            self.admit_write(head)?;
        } else if self == Self::ListObjects
            && let Some(name) = future_subresource(head)
        {
            return Err(unsupported(head, name));
        }

        for name in ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"] {
            if head.header(name).is_some_and(|owner| !may_be_owner(owner)) {
                return Err(s3_error!(AccessDenied, "the owner of every bucket is `{OWNER}`"));
            }
        }

        // Versioning is not supported, so the only version of an object is `null`.
        if head.parameter("versionId").is_some_and(|version| !["", "null"].contains(&version)) {
            return Err(no_versions());
        }
        Ok(())
    }

    fn admit_write(self, head: &Head) -> S3Result {
        if let Some(name) = head.query.keys().find(|name| !self.understands_parameter(name)) {
            return Err(s3_error!(
                NotImplemented,
                "the parameter {name:?} is not supported for this operation"
            ));
        }
        let mut headers = head.all_headers();
        match headers.find(|(name, value)| !self.understands_header(name, value)) {
            Some((name, _)) => Err(s3_error!(
                NotImplemented,
                "the header `{name}` is not supported for this operation, or not with this value"
            )),
            None => Ok(()),
        }
    }

    fn understands_parameter(self, name: &str) -> bool {
        let operation_parameters = match self {
            Self::UploadPart | Self::UploadPartCopy => "partNumber",
            Self::PutBucketSetting | Self::DeleteBucketSetting => "id",
            _ => "",
        };
        // Any subresource is fine: a request has at most one, and that has selected the operation.
        contains(operation_parameters, name) || is_subresource(name) || is_common_parameter(name)
    }

    fn understands_header(self, name: &str, value: &str) -> bool {
        // Only Amazon's own headers, conditions and ranges can change the meaning of a write.
        let has_meaning = name.starts_with("x-amz-")
            || name.starts_with("if-")
            || matches!(name, "range" | "content-range");
        if !has_meaning {
            return true;
        }

        // These are the headers that the operation accepts in addition to the common ones.
        let operation_headers: &[Names] = match self {
            Self::PutObject => &[METADATA, CHECKSUMS, CONDITIONS, "x-amz-write-offset-bytes"],
            Self::CopyObject => &[METADATA, CONDITIONS, COPY_SOURCE],
            Self::RenameObject => &[CHECKSUMS, CONDITIONS, RENAME],
            Self::DeleteObject => &[
                METADATA,
                CHECKSUMS,
                CONDITIONS,
                "x-amz-if-match-size x-amz-if-match-last-modified-time",
            ],
            // `x-amz-copy-source` can be ignored here, because each part of a multipart copy names
            // its source again.
            Self::CreateMultipartUpload => &[METADATA, CHECKSUMS, "x-amz-copy-source"],
            Self::UploadPartCopy => &[METADATA, COPY_SOURCE, "x-amz-copy-source-range"],
            Self::CompleteMultipartUpload => {
                &[METADATA, CHECKSUMS, CONDITIONS, "x-amz-mp-object-size"]
            }
            Self::AbortMultipartUpload => &[METADATA, CHECKSUMS, "x-amz-if-match-initiated-time"],
            _ => &[METADATA, CHECKSUMS],
        };

        // An unsupported header is harmless if its value asks for the default.
        let is_default = |(names, values): &(Names, &[&str])| {
            contains(names, name)
                && (value.is_empty()
                    || values.iter().any(|allowed| allowed.eq_ignore_ascii_case(value)))
        };
        contains(COMMON_HEADERS, name)
            || operation_headers.iter().any(|names| contains(names, name))
            || DEFAULTS.iter().any(is_default)
            || self.takes_setting(name, value)
    }

    /// Returns whether a header asks for a tag, an ACL or another setting that this operation
    /// supports.
    fn takes_setting(self, name: &str, value: &str) -> bool {
        // Clients repeat the headers of an upload with each of its steps.
        let makes_object = matches!(
            self,
            Self::PutObject
                | Self::CopyObject
                | Self::CreateMultipartUpload
                | Self::UploadPart
                | Self::UploadPartCopy
                | Self::CompleteMultipartUpload
        );
        let takes_acl =
            matches!(self, Self::PutObjectAcl | Self::PutBucketAcl | Self::CreateBucket);
        match name {
            "x-amz-acl" => (makes_object || takes_acl) && value.eq_ignore_ascii_case("public-read"),
            "x-amz-tagging" => makes_object,
            "x-amz-object-ownership" => self == Self::CreateBucket,
            "x-amz-transition-default-minimum-object-size" => self == Self::PutBucketSetting,
            _ => false,
        }
    }
}

/// Returns whether this parameter is allowed in every request. S3 ignores custom parameters named
/// `x-*`, and SDKs put the name of the operation into `x-id`. In a presigned URL of Signature
/// Version 2, boto3 adds the two signed headers `Content-Type` and `Content-MD5` as parameters.
fn is_common_parameter(name: &str) -> bool {
    contains("x-* X-* response-* versionId content-type content-md5 Content-Type Content-MD5", name)
        || V4_PARAMETERS.contains(&name)
        || V2_PARAMETERS.contains(&name)
}

/// Returns a parameter that looks like a subresource that jangada does not know yet: it
/// has no value, and the request has no listing parameters.
///
/// Suppose that Amazon adds `GET /bucket?newFeature`. jangada would treat that as `ListObjects`,
/// and an SDK would misread the listing as an empty configuration. So the caller refuses such a
/// request.
fn future_subresource(head: &Head) -> Option<&str> {
    if head.query.keys().any(|name| contains(LISTING, name)) {
        return None;
    }
    let mut valueless =
        head.query.iter().filter(|(_, value)| value.is_empty()).map(|(name, _)| name.as_str());
    valueless.find(|name| name.starts_with(char::is_alphabetic) && !is_common_parameter(name))
}

/// Returns whether the bucket owner that a client expects is acceptable. jangada has no accounts,
/// so it accepts any AWS account ID, which has 12 digits.
fn may_be_owner(expected: &str) -> bool {
    let is_account = expected.len() == 12 && expected.bytes().all(|byte| byte.is_ascii_digit());
    is_account || ["", OWNER].contains(&expected)
}

fn unsupported(head: &Head, subresource: &str) -> S3Error {
    s3_error!(
        NotImplemented,
        "{} with the subresource {subresource:?} is not supported",
        head.method
    )
}

/// Returns the error that explains why a request matches no operation.
fn unknown(head: &Head) -> S3Error {
    let mut subresources = head.query.keys().filter(|name| is_subresource(name));
    match (subresources.next(), subresources.next()) {
        (Some(first), Some(second)) => {
            s3_error!(
                InvalidArgument,
                "the parameters `{first}` and `{second}` cannot be used together"
            )
        }
        (Some(subresource), None) => unsupported(head, subresource),
        // A `POST` with an unknown parameter is taken for an operation that jangada does not know.
        _ if head.method == Method::POST
            && !head.query.keys().all(|it| is_common_parameter(it)) =>
        {
            s3_error!(NotImplemented, "this operation is not supported")
        }
        _ => {
            let mut error =
                s3_error!(MethodNotAllowed, "this HTTP method is not allowed on this resource");
            let allowed = if head.bucket.is_empty() { "GET" } else { "HEAD, GET, PUT, DELETE" };
            error.header = Some(("allow", allowed.to_owned()));
            error
        }
    }
}
