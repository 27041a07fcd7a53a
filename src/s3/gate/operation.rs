//! Finds out which S3 operation a request asks for. S3 has no path for each operation: the method,
//! the bucket, the key, the parameters and some headers decide together.

use super::{Head, Setting};

/// Defines the enum `Operation`, and the list of its variants' names in the same order.
macro_rules! operations {
    ($($name:ident)*) => {
        /// An operation of S3, as Amazon's reference names it. A variant that ends in `Setting`
        /// covers every [`Setting`] of a bucket that has no variant of its own. For example,
        /// `GetBucketSetting` includes `GetBucketCors`.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Operation { $($name),* }

        /// The names of all operations, including `Unknown` for a request that matches no other.
        pub(crate) const OPERATIONS: &[&str] = &[$(stringify!($name)),*];
    };
}

operations! {
    Unknown ListBuckets
    CreateBucket HeadBucket DeleteBucket GetBucketLocation GetBucketVersioning PutBucketVersioning
    GetBucketAcl PutBucketAcl GetBucketSetting PutBucketSetting DeleteBucketSetting
    ListObjects ListObjectsV2 ListObjectVersions
    GetObject HeadObject GetObjectAttributes GetObjectRetention GetObjectLegalHold
    PutObject CopyObject RenameObject DeleteObject DeleteObjects
    GetObjectAcl PutObjectAcl GetObjectTagging PutObjectTagging DeleteObjectTagging
    CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload AbortMultipartUpload
    ListParts ListMultipartUploads PostObject Preflight
}

impl Operation {
    /// Returns the operation that a request asks for. A *subresource* is a parameter such as `?acl`
    /// that selects the operation. A request with an unsupported subresource, or with several, is
    /// `Unknown`, and is never treated as if it had none.
    pub(crate) fn of(head: &Head) -> Self {
        if head.method == http02::Method::OPTIONS {
            return Self::Preflight;
        }
        let mut subresources = super::setting::subresources(head);
        let (subresource, None) = (subresources.next(), subresources.next()) else {
            return Self::Unknown;
        };
        let request = (head.method.as_str(), subresource.map_or("", String::as_str));
        if head.bucket.is_empty() {
            if request == ("GET", "") { Self::ListBuckets } else { Self::Unknown }
        } else if head.key.is_empty() {
            Self::on_bucket(head, request)
        } else {
            Self::on_object(head, request)
        }
    }

    /// Returns the operation on a bucket. `request` is the HTTP method and the subresource, which
    /// is empty if there is none.
    fn on_bucket(head: &Head, request: (&str, &str)) -> Self {
        let is_setting = || Setting::of(head).is_some();
        match request {
            // An invalid `list-type` also selects `ListObjectsV2`, which refuses all values but 2.
            ("GET", "")
                if head.parameter("list-type").is_some_and(|it| !["", "1"].contains(&it)) =>
            {
                Self::ListObjectsV2
            }
            ("GET", "") => Self::ListObjects,
            ("GET", "location") => Self::GetBucketLocation,
            ("GET", "versioning") => Self::GetBucketVersioning,
            ("GET", "versions") => Self::ListObjectVersions,
            ("GET", "uploads") => Self::ListMultipartUploads,
            ("GET", "acl") => Self::GetBucketAcl,
            ("GET", _) if is_setting() => Self::GetBucketSetting,
            ("HEAD", "") => Self::HeadBucket,
            ("PUT", "") => Self::CreateBucket,
            ("PUT", "versioning") => Self::PutBucketVersioning,
            ("PUT", "acl") => Self::PutBucketAcl,
            ("PUT", _) if is_setting() => Self::PutBucketSetting,
            ("POST", "") if is_form(head) => Self::PostObject,
            ("POST", "delete") => Self::DeleteObjects,
            ("DELETE", "") => Self::DeleteBucket,
            ("DELETE", _) if is_setting() => Self::DeleteBucketSetting,
            _ => Self::Unknown,
        }
    }

    /// Returns the operation on an object. `request` is the HTTP method and the subresource, which
    /// is empty if there is none.
    fn on_object(head: &Head, request: (&str, &str)) -> Self {
        let is_copy = head.headers.contains_key("x-amz-copy-source");
        match request {
            ("GET", "") => Self::GetObject,
            ("GET", "uploadId") => Self::ListParts,
            ("GET", "attributes") => Self::GetObjectAttributes,
            ("GET", "acl") => Self::GetObjectAcl,
            ("GET", "tagging") => Self::GetObjectTagging,
            ("GET", "retention") => Self::GetObjectRetention,
            ("GET", "legal-hold") => Self::GetObjectLegalHold,
            ("HEAD", "") => Self::HeadObject,
            ("PUT", "") if is_copy => Self::CopyObject,
            ("PUT", "") => Self::PutObject,
            ("PUT", "uploadId") if is_copy => Self::UploadPartCopy,
            ("PUT", "uploadId") => Self::UploadPart,
            ("PUT", "renameObject") => Self::RenameObject,
            ("PUT", "acl") => Self::PutObjectAcl,
            ("PUT", "tagging") => Self::PutObjectTagging,
            ("POST", "uploads") => Self::CreateMultipartUpload,
            ("POST", "uploadId") => Self::CompleteMultipartUpload,
            ("DELETE", "") => Self::DeleteObject,
            ("DELETE", "uploadId") => Self::AbortMultipartUpload,
            ("DELETE", "tagging") => Self::DeleteObjectTagging,
            _ => Self::Unknown,
        }
    }

    /// Returns whether the operation builds an object or a part from stored bytes, which the server
    /// verifies first.
    pub(crate) fn reuses_stored_bytes(self) -> bool {
        matches!(self, Self::CopyObject | Self::UploadPartCopy | Self::CompleteMultipartUpload)
    }

    /// Returns whether a bucket's settings can allow this operation without a signature.
    pub(crate) fn can_be_public(self) -> bool {
        matches!(
            self,
            Self::GetObject
                | Self::HeadObject
                | Self::ListObjects
                | Self::ListObjectsV2
                | Self::HeadBucket
                | Self::GetBucketLocation
        )
    }

    pub(crate) fn name(self) -> &'static str {
        OPERATIONS[self as usize]
    }
}

/// Returns whether the request's body is an HTML form.
pub(crate) fn is_form(head: &Head) -> bool {
    let kind = head.header("content-type").and_then(|kind| kind.split(';').next());
    kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("multipart/form-data"))
}
