//! Parses and generates S3's access control lists (ACLs). Only two ACLs are supported, `private`
//! and `public-read`, so an ACL is represented by the boolean `is_public`. As at Amazon, the
//! ownership controls of a bucket say whether ACLs apply to it.
//!
//! The file store has two flags for a bucket, with similar names:
//!
//! - `public_acls` says whether ACLs are enabled, for the bucket and for its objects.
//! - `has_public_acl` says whether the bucket's own ACL is `public-read`.
//!
//! The parsers refuse unknown XML elements: each accessor of `Node` removes the elements that it
//! returns, and `finish` fails if any are left.

use jangada_files::BucketChange;

use crate::codes::{S3Result, s3_error};
use crate::gate::Head;
use crate::gate::admission::OWNER;
use crate::response::{Response, document, write_owner};
use crate::xml::Node;

/// The URI of the group of all users, including anonymous ones.
const EVERYBODY: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
/// The XML attributes of a `Grantee` element that names a user.
const USER: &str =
    r#" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser""#;
/// The XML attributes of a `Grantee` element that names a group.
const GROUP: &str = r#" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group""#;

/// The `ObjectOwnership` value that disables ACLs for a bucket.
pub(super) const ENFORCED: &str = "BucketOwnerEnforced";
/// The `ObjectOwnership` values that enable ACLs. jangada treats them alike.
const WITH_ACLS: [&str; 2] = ["BucketOwnerPreferred", "ObjectWriter"];

/// Returns whether the headers of a request ask for `public-read`. `gate/admission.rs` has already
/// refused other public ACLs.
pub(crate) fn is_public(head: &Head) -> bool {
    head.header("x-amz-acl").is_some_and(|acl| acl.eq_ignore_ascii_case("public-read"))
}

/// Returns whether the ACL in the request's headers is `public-read`; `None` if they have no ACL.
pub(crate) fn requested(head: &Head) -> Option<bool> {
    let is_acl = |name: &str| name == "x-amz-acl" || name.starts_with("x-amz-grant-");
    let has_acl = head.all_headers().any(|(name, value)| is_acl(name) && !value.is_empty());
    has_acl.then(|| is_public(head))
}

/// Fails if the request asks for an ACL other than the current one, which is `public-read` if
/// `is_public` is set. Used by operations that cannot change the ACL.
pub(crate) fn require_unchanged(head: &Head, is_public: bool) -> S3Result {
    if requested(head).is_none_or(|requested| requested == is_public) {
        return Ok(());
    }
    let current = if is_public { "public-read" } else { "private" };
    Err(s3_error!(
        NotImplemented,
        "this operation cannot change the ACL, which is `{current}`: omit the ACL, or change it \
         with a request of its own"
    ))
}

/// Returns whether a request that puts an ACL, in its headers or its body, asks for `public-read`.
pub(crate) fn parse(head: &Head, body: &[u8]) -> S3Result<bool> {
    if body.is_empty() {
        let missing = || s3_error!(MissingSecurityHeader, "the request has no ACL");
        return requested(head).ok_or_else(missing);
    }
    if is_public(head) {
        return Err(s3_error!(
            InvalidRequest,
            "give the ACL in a header or in the body, not in both"
        ));
    }

    let unsupported =
        || s3_error!(NotImplemented, "only the ACLs `private` and `public-read` are supported");
    let mut root = Node::parse(
        body,
        "AccessControlPolicy",
        &["Owner", "AccessControlList", "Grant", "Grantee"],
    )?;
    if !root.optional("Owner").is_none_or(|owner| is_owner(&owner)) {
        return Err(unsupported());
    }

    // The only grants that are supported are `READ` for everybody and `FULL_CONTROL` for the owner.
    let mut list = root.optional("AccessControlList").unwrap_or_default();
    let mut is_public = false;
    for mut grant in list.all("Grant") {
        let mut grantee = grant.required("Grantee")?;
        match grant.text_of("Permission").trim().to_ascii_uppercase().as_str() {
            "READ" if grantee.text_of("URI").trim() == EVERYBODY => is_public = true,
            "FULL_CONTROL" if is_owner(&grantee) => {}
            _ => return Err(unsupported()),
        }
        grant.finish()?;
    }
    list.finish()?;
    root.finish()?;

    // A `public-read` header was refused above, so any ACL in the headers is private.
    if is_public && requested(head).is_some() {
        return Err(s3_error!(InvalidRequest, "the header and the body have different ACLs"));
    }
    Ok(is_public)
}

/// Returns whether an `Owner` or `Grantee` element names nobody other than `OWNER`, who owns
/// everything.
fn is_owner(person: &Node) -> bool {
    person.children.iter().all(|Node { name, text, .. }| {
        name == "DisplayName" || (name == "ID" && text.trim().eq_ignore_ascii_case(OWNER))
    })
}

/// Returns the `AccessControlPolicy` document of a private or a public ACL.
pub(crate) fn show(is_public: bool) -> Response {
    document("AccessControlPolicy", |xml| {
        write_owner(xml, "Owner");
        xml.element("AccessControlList", |xml| {
            xml.element("Grant", |xml| {
                xml.element_with("Grantee", USER, |xml| {
                    xml.text("ID", OWNER);
                    xml.text("DisplayName", OWNER);
                });
                xml.text("Permission", "FULL_CONTROL");
            });
            if is_public {
                xml.element("Grant", |xml| {
                    xml.element_with("Grantee", GROUP, |xml| xml.text("URI", EVERYBODY));
                    xml.text("Permission", "READ");
                });
            }
        });
    })
}

/// Sets the ACL of a bucket. Making the bucket public also enables ACLs for it.
pub(crate) fn set(change: &mut BucketChange, is_public: bool) {
    change.has_public_acl = Some(is_public);
    // `None` leaves the setting as it is: a private ACL does not disable the ACLs of the objects.
    change.public_acls = is_public.then_some(true);
}

/// Applies an `ObjectOwnership` value, which enables or disables ACLs for the bucket.
pub(crate) fn set_ownership(change: &mut BucketChange, ownership: &str) -> S3Result {
    let with_acls = WITH_ACLS.into_iter().find(|it| it.eq_ignore_ascii_case(ownership));
    if with_acls.is_none() {
        if !ownership.eq_ignore_ascii_case(ENFORCED) {
            return Err(s3_error!(
                InvalidArgument,
                "the object ownership must be {ENFORCED:?} or one of {WITH_ACLS:?}"
            ));
        }
        // Disabling ACLs makes the bucket's own ACL private.
        let requested_public_acl = change.has_public_acl.replace(false);
        if requested_public_acl == Some(true) {
            return Err(s3_error!(
                AccessControlListNotSupported,
                "{ENFORCED:?} cannot be combined with a public ACL"
            ));
        }
    }

    // Store the exact value as well, so that the client reads back the same one of `WITH_ACLS`.
    change.public_acls = Some(with_acls.is_some());
    change
        .s3_wording
        .insert("ownershipControls".to_owned(), with_acls.unwrap_or_default().to_owned());
    Ok(())
}

/// Returns the `ObjectOwnership` value in an `OwnershipControls` document.
pub(super) fn parse_ownership(body: &[u8]) -> S3Result<String> {
    let mut root = Node::parse(body, "OwnershipControls", &["Rule"])?;
    let mut rule = root.required("Rule")?;
    let ownership = rule.required("ObjectOwnership")?.text.trim().to_owned();
    rule.finish()?;
    root.finish()?;
    Ok(ownership)
}

/// Returns the `OwnershipControls` document. `wording` is the value that the client last put.
pub(super) fn show_ownership(has_acls: bool, wording: &str) -> Response {
    let ownership = if !has_acls {
        ENFORCED
    } else if WITH_ACLS.contains(&wording) {
        wording
    } else {
        WITH_ACLS[0]
    };
    document("OwnershipControls", |xml| {
        xml.element("Rule", |xml| xml.text("ObjectOwnership", ownership));
    })
}
