//! The operations, and the parameters and headers that each understands.

use s3s::{S3Result, s3_error};

use super::Head;
use super::claim::{V2_PARAMETERS, V4_PARAMETERS};
use crate::response::OWNER;

macro_rules! operations {
    ($($name:ident)*) => {
        /// An operation of S3, as Amazon's reference names it.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Operation { $($name),* }

        /// The names of all operations. What is none of the others is `Unknown`.
        pub const OPERATIONS: &[&str] = &[$(stringify!($name)),*];
    };
}

operations! {
    Unknown ListBuckets
    CreateBucket HeadBucket DeleteBucket GetBucketLocation GetBucketVersioning PutBucketAcl
    ListObjects ListObjectsV2 ListObjectVersions
    GetObject HeadObject GetObjectAttributes GetObjectTagging
    PutObject CopyObject RenameObject PutObjectAcl DeleteObject DeleteObjects
    CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload AbortMultipartUpload
    ListParts ListMultipartUploads
}

/// Names, separated by blanks. One that ends in `*` stands for all that begin so.
type Names = &'static str;

/// What any write may have. None of it changes what is written.
const COMMON_HEADERS: Names = "x-amz-date x-amz-content-sha256 x-amz-decoded-content-length \
    x-amz-trailer x-amz-sdk-checksum-algorithm x-amz-user-agent x-amz-api-version x-amz-te \
    x-amz-security-token x-amz-request-payer x-amz-expected-bucket-owner \
    x-amz-source-expected-bucket-owner x-amz-bypass-governance-retention";
const CHECKSUMS: Names = "x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme \
    x-amz-checksum-sha1 x-amz-checksum-sha256 x-amz-checksum-algorithm x-amz-checksum-type";
const CONDITIONS: Names = "if-match if-none-match if-modified-since if-unmodified-since";
const COPY_SOURCE: Names = "x-amz-copy-source x-amz-copy-source-if-match \
    x-amz-copy-source-if-none-match x-amz-copy-source-if-modified-since \
    x-amz-copy-source-if-unmodified-since";
const RENAME: Names = "x-amz-client-token x-amz-rename-source x-amz-rename-source-if-match \
    x-amz-rename-source-if-none-match x-amz-rename-source-if-modified-since \
    x-amz-rename-source-if-unmodified-since";

/// Headers of features that are not supported, with the values that ask for nothing. Every bucket
/// and object has the same owner.
const DEFAULTS: [(&str, Names); 8] = [
    ("x-amz-acl", "private bucket-owner-full-control bucket-owner-read"),
    ("x-amz-storage-class", "STANDARD"),
    ("x-amz-tagging", ""),
    ("x-amz-tagging-directive", "COPY REPLACE"),
    ("x-amz-object-ownership", "BucketOwnerEnforced"),
    ("x-amz-bucket-object-lock-enabled", "false False"),
    ("x-amz-object-lock-legal-hold", "OFF"),
    ("x-amz-server-side-encryption-bucket-key-enabled", "false False"),
];

impl Operation {
    pub(crate) fn of(head: &Head) -> Self {
        let has = |name| head.query.contains_key(name);
        let copies = head.headers.contains_key("x-amz-copy-source");
        match (head.method.as_str(), !head.bucket.is_empty(), !head.key.is_empty()) {
            ("GET", false, _) => Self::ListBuckets,
            (_, false, _) => Self::Unknown,
            ("GET", _, false) if has("location") => Self::GetBucketLocation,
            ("GET", _, false) if has("versioning") => Self::GetBucketVersioning,
            ("GET", _, false) if has("versions") => Self::ListObjectVersions,
            ("GET", _, false) if has("uploads") => Self::ListMultipartUploads,
            ("GET", _, false) if has("list-type") => Self::ListObjectsV2,
            ("GET", _, false) => Self::ListObjects,
            ("HEAD", _, false) => Self::HeadBucket,
            ("PUT", _, false) if has("acl") => Self::PutBucketAcl,
            ("PUT", _, false) => Self::CreateBucket,
            ("POST", _, false) if has("delete") => Self::DeleteObjects,
            ("DELETE", _, false) => Self::DeleteBucket,
            ("GET", _, true) if has("uploadId") => Self::ListParts,
            ("GET", _, true) if has("attributes") => Self::GetObjectAttributes,
            ("GET", _, true) if has("tagging") => Self::GetObjectTagging,
            ("GET", _, true) => Self::GetObject,
            ("HEAD", _, true) => Self::HeadObject,
            ("PUT", _, true) if has("uploadId") && copies => Self::UploadPartCopy,
            ("PUT", _, true) if has("uploadId") => Self::UploadPart,
            ("PUT", _, true) if has("renameObject") => Self::RenameObject,
            ("PUT", _, true) if has("acl") => Self::PutObjectAcl,
            ("PUT", _, true) if copies => Self::CopyObject,
            ("PUT", _, true) => Self::PutObject,
            ("POST", _, true) if has("uploads") => Self::CreateMultipartUpload,
            ("POST", _, true) if has("uploadId") => Self::CompleteMultipartUpload,
            ("DELETE", _, true) if has("uploadId") => Self::AbortMultipartUpload,
            ("DELETE", _, true) => Self::DeleteObject,
            _ => Self::Unknown,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        OPERATIONS[self as usize]
    }

    /// Refuses the request if any part of it would be ignored.
    pub(crate) fn admit(self, head: &Head) -> S3Result {
        if self == Self::Unknown {
            return Err(s3_error!(NotImplemented, "this operation is not supported"));
        }
        if let Some(name) = head.query.keys().find(|name| !self.understands_parameter(name)) {
            return Err(s3_error!(NotImplemented, "the parameter {name:?} is not supported here"));
        }
        let is_read = head.method.is_safe();
        for (name, value) in head.all_headers() {
            let matters = match is_read {
                true => name.starts_with("x-amz-server-side-encryption"),
                false => contains("x-amz-* if-* range content-range", name),
            };
            if matters && !self.understands_header(name, value) {
                let message = "is not supported here, or not with this value";
                return Err(s3_error!(NotImplemented, "the header `{name}` {message}"));
            }
            if name.ends_with("-expected-bucket-owner") && value != OWNER {
                return Err(s3_error!(AccessDenied, "the owner of every bucket is `{OWNER}`"));
            }
        }
        if head.parameter("versionId").is_some_and(|version| version != "null") {
            return Err(crate::error::no_versions());
        }
        Ok(())
    }

    fn understands_parameter(self, name: &str) -> bool {
        let own: Names = match self {
            Self::ListBuckets => "prefix max-buckets continuation-token bucket-region",
            Self::GetBucketLocation => "location",
            Self::GetBucketVersioning => "versioning",
            Self::PutBucketAcl => "acl",
            Self::ListObjects => "prefix delimiter encoding-type max-keys marker",
            Self::ListObjectsV2 => {
                "list-type prefix delimiter encoding-type max-keys continuation-token start-after \
                 fetch-owner"
            }
            Self::ListObjectVersions => {
                "versions prefix delimiter encoding-type max-keys key-marker version-id-marker"
            }
            Self::ListMultipartUploads => {
                "uploads prefix delimiter encoding-type max-uploads key-marker upload-id-marker"
            }
            Self::GetObject | Self::HeadObject => "versionId partNumber response-*",
            Self::GetObjectAttributes => "attributes versionId",
            Self::GetObjectTagging => "tagging versionId",
            Self::RenameObject => "renameObject",
            Self::PutObjectAcl => "acl versionId",
            Self::DeleteObject => "versionId",
            Self::DeleteObjects => "delete",
            Self::CreateMultipartUpload => "uploads",
            Self::UploadPart | Self::UploadPartCopy => "uploadId partNumber",
            Self::CompleteMultipartUpload | Self::AbortMultipartUpload => "uploadId",
            Self::ListParts => "uploadId max-parts part-number-marker encoding-type",
            Self::Unknown
            | Self::CreateBucket
            | Self::HeadBucket
            | Self::DeleteBucket
            | Self::PutObject
            | Self::CopyObject => "",
        };
        // S3 leaves `x-*` to its users, and SDKs put the name of the operation into `x-id`. In a
        // URL of version 2, boto3 notes the two other headers that its signature demands.
        contains(own, name)
            || contains("x-* content-type content-md5", name)
            || V4_PARAMETERS.contains(&name)
            || V2_PARAMETERS.contains(&name)
    }

    fn understands_header(self, name: &str, value: &str) -> bool {
        let own: &[Names] = match self {
            Self::PutObject => &[CONDITIONS, CHECKSUMS, "x-amz-meta-* x-amz-write-offset-bytes"],
            Self::CopyObject => &[
                CONDITIONS,
                COPY_SOURCE,
                "x-amz-meta-* x-amz-metadata-directive x-amz-checksum-algorithm",
            ],
            Self::RenameObject => &[CONDITIONS, RENAME],
            Self::DeleteObject => {
                &[CONDITIONS, "x-amz-if-match-size x-amz-if-match-last-modified-time"]
            }
            Self::CreateMultipartUpload => {
                &["x-amz-meta-* x-amz-checksum-algorithm x-amz-checksum-type"]
            }
            Self::UploadPartCopy => &[COPY_SOURCE, "x-amz-copy-source-range"],
            Self::CompleteMultipartUpload => &[CONDITIONS, CHECKSUMS, "x-amz-mp-object-size"],
            Self::AbortMultipartUpload => &["x-amz-if-match-initiated-time"],
            Self::UploadPart
            | Self::DeleteObjects
            | Self::CreateBucket
            | Self::PutBucketAcl
            | Self::PutObjectAcl => &[CHECKSUMS],
            _ => &[],
        };
        let is_default = |(header, values): &(&str, Names)| {
            *header == name && (value.is_empty() || contains(values, value))
        };
        contains(COMMON_HEADERS, name)
            || own.iter().any(|names| contains(names, name))
            || DEFAULTS.iter().any(is_default)
    }
}

fn contains(names: Names, name: &str) -> bool {
    names.split_ascii_whitespace().any(|listed| match listed.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => listed == name,
    })
}
