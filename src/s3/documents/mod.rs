//! Translates between S3's configuration documents and the file store's [`BucketSettings`].
//!
//! A request names a document with a *subresource*, which is a URL parameter such as `?cors`.
//!
//! Tools such as OpenTofu compare what they read back with what they have put, but different
//! documents can describe the same setting. So the client's original text, the *wording*, is stored
//! beside the setting. A `GET` returns the wording for as long as it still describes the setting,
//! and a generated document otherwise.

pub(crate) mod acl;
mod cors;
mod lifecycle;
mod policy;
pub(crate) mod tagging;

use http02::StatusCode;
use jangada_files::internal::{DELETED, MAX_BUCKET_TAGS};
use jangada_files::{BucketChange, BucketSettings};

use crate::codes::{S3Error, S3ErrorCode, S3Result, s3_error};
use crate::error::{custom, not_implemented};
use crate::gate::Head;
use crate::response::{Response, document};

/// Returns the response to a `GET` of a bucket's subresource, such as `?cors`.
pub(crate) fn show(
    subresource: &str,
    bucket: &str,
    settings: &BucketSettings,
) -> S3Result<Response> {
    let wording = settings.s3_wording.get(subresource).map_or("", String::as_str);
    let has_policy = !settings.public_read.is_empty() || !settings.public_list.is_empty();
    let not_found = |code| Err(missing(subresource, code));
    match subresource {
        // The bucket's own ACL (`has_public_acl`) counts only if ACLs are enabled (`public_acls`).
        "acl" => Ok(acl::show(settings.public_acls && settings.has_public_acl)),
        "cors" if settings.cors.is_empty() => not_found("NoSuchCORSConfiguration"),
        "cors" => Ok(cors::show(&settings.cors)),
        "lifecycle" if settings.expiry.is_empty() => not_found("NoSuchLifecycleConfiguration"),
        "lifecycle" => Ok(lifecycle::show(&settings.expiry, wording)),
        // A new bucket has ownership controls by default. They are missing only after a client has
        // deleted them, which leaves the marker `DELETED` in place of the wording.
        "ownershipControls" if wording == DELETED && !settings.public_acls => {
            not_found("OwnershipControlsNotFoundError")
        }
        "ownershipControls" => Ok(acl::show_ownership(settings.public_acls, wording)),
        "policy" | "policyStatus" if !has_policy => not_found("NoSuchBucketPolicy"),
        "policy" => Ok(policy::show(bucket, settings, wording)),
        // Every supported policy makes something public.
        "policyStatus" => Ok(document("PolicyStatus", |xml| xml.text("IsPublic", true))),
        "tagging" if settings.tags.is_empty() => not_found("NoSuchTagSet"),
        "tagging" => Ok(tagging::show(&settings.tags)),
        _ => Err(not_implemented()),
    }
}

/// Returns the change that a `PUT` of a subresource asks for.
pub(crate) fn parse(subresource: &str, head: &Head, body: &[u8]) -> S3Result<BucketChange> {
    let mut change = BucketChange::default();
    let mut code_if_invalid = S3ErrorCode::InvalidArgument;
    match subresource {
        "acl" => acl::set(&mut change, acl::parse(head, body)?),
        "cors" => {
            change.cors = Some(cors::parse(body)?);
            code_if_invalid = S3ErrorCode::InvalidRequest;
        }
        "lifecycle" => {
            let (rules, wording) = lifecycle::parse(body)?;
            change.expiry = Some(rules);
            change.s3_wording.insert(subresource.to_owned(), wording);
        }
        "ownershipControls" => acl::set_ownership(&mut change, &acl::parse_ownership(body)?)?,
        "policy" => {
            change = policy::parse(&head.bucket, body)?;
            code_if_invalid = S3ErrorCode::MalformedPolicy;
        }
        "tagging" => change.tags = Some(tagging::parse(body, MAX_BUCKET_TAGS)?),
        _ => return Err(not_implemented()),
    }

    // Validate the change by applying it to default settings. The store validates it again, but
    // does not know Amazon's error code for each document.
    match BucketSettings::default().changed(change.clone()) {
        Ok(_) => Ok(change),
        Err(refusal) => Err(S3Error::new(code_if_invalid, refusal.to_string())),
    }
}

/// Returns the change that a `DELETE` of a subresource asks for.
pub(crate) fn removal(subresource: &str) -> S3Result<BucketChange> {
    let mut change = BucketChange::default();
    match subresource {
        "cors" => change.cors = Some(Vec::new()),
        "lifecycle" => change.expiry = Some(Vec::new()),
        "ownershipControls" => acl::set_ownership(&mut change, acl::ENFORCED)?,
        "policy" => {
            change.public_read = Some(Vec::new());
            change.public_list = Some(Vec::new());
        }
        "policyStatus" => {}
        "tagging" => change.tags = Some(Default::default()),
        _ => return Err(s3_error!(NotImplemented, "`{subresource}` cannot be deleted")),
    }

    // Clear the stored wording. Ownership controls are special: as in Amazon S3, a new bucket has
    // them by default. After deleting them, Terraform waits until a `GET` returns 404. So store a
    // marker that distinguishes "deleted" from "never configured".
    let wording = if subresource == "ownershipControls" { DELETED } else { "" };
    change.s3_wording.insert(subresource.to_owned(), wording.to_owned());
    Ok(change)
}

/// Returns the 404 error for a setting that the bucket does not have.
pub(crate) fn missing(subresource: &str, code: &str) -> S3Error {
    custom(StatusCode::NOT_FOUND, code, &format!("the bucket has no `{subresource}` configuration"))
}
