//! The S3 operations on the settings of buckets and objects, such as ACLs, tags and versioning.
//! jangada lacks these features, but tools ask for them, so a setting can be read, and be set to
//! its default.

use http02::StatusCode;
use jangada_files::Access;

use super::Call;
use crate::codes::{S3Error, S3Result, s3_error};
use crate::error::{OrS3, changed_meanwhile, custom, is_missing, not_implemented};
use crate::gate::{Element, NO_TAGS, Setting, Unset};
use crate::response::{Response, document, empty};
use crate::xml::{self, Invalid, Parsed, Parser, Xml};

/// The entry in the metadata of a bucket's record that says that versioning was suspended.
const VERSIONING: &str = "versioning";
const SUSPENDED: &str = "Suspended";

impl Call<'_> {
    pub(super) async fn get_setting(&self) -> S3Result<Response> {
        let Setting { subresource, default } = self.setting()?;
        self.check_subject(Access::Read).await?;
        let missing = |code| {
            let message = format!("the bucket has no `{subresource}` configuration");
            Err(custom(StatusCode::NOT_FOUND, code, &message))
        };
        match default {
            Unset::Missing(code) => missing(code),
            Unset::List(_) if self.head.parameter("id").is_some() => missing("NoSuchConfiguration"),
            Unset::List(root) => Ok(document(root, |xml| xml.text("IsTruncated", false))),
            Unset::Document(root, content) => Ok(document(root, |xml| write(xml, content))),
        }
    }

    /// Accepts a request that sets a setting to its default, and refuses any other value.
    pub(super) async fn put_setting(&self, body: &[u8]) -> S3Result<Response> {
        let (head, setting) = (self.head, self.setting()?);
        let mut status = StatusCode::OK;
        match (setting.subresource, &setting.default) {
            // The gate has refused the headers of any other ACL.
            ("acl", _) if body.is_empty() => {
                let is_acl = |name: &str| name == "x-amz-acl" || name.starts_with("x-amz-grant-");
                if !head.all_headers().any(|(name, value)| is_acl(name) && !value.is_empty()) {
                    return Err(s3_error!(MissingSecurityHeader, "the request has no ACL"));
                }
            }
            (subresource, Unset::Document(root, content)) => {
                check_document(body, subresource, root, content)?;
            }
            ("tagging", _) => {
                check_document(body, "tagging", "Tagging", NO_TAGS)?;
                status = StatusCode::NO_CONTENT;
            }
            (subresource, _) => return Err(cannot_change(subresource)),
        }
        self.check_subject(Access::Write).await?;
        Ok(empty(status))
    }

    /// Succeeds if the setting is not there.
    pub(super) async fn delete_setting(&self) -> S3Result<Response> {
        let Setting { subresource, default } = self.setting()?;
        if matches!(default, Unset::Document(..)) && *subresource != "tagging" {
            return Err(cannot_change(subresource));
        }
        self.check_subject(Access::Write).await?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// The retention and the legal hold of an object, which only a bucket with object lock has.
    pub(super) async fn get_object_lock(&self) -> S3Result<Response> {
        self.check_subject(Access::Read).await?;
        // The message has Amazon's words, because clients look for them.
        Err(s3_error!(InvalidRequest, "Bucket is missing Object Lock Configuration"))
    }

    /// Amazon writes `us-east-1` as an empty element.
    pub(super) async fn get_bucket_location(&self) -> S3Result<Response> {
        self.check_subject(Access::Read).await?;
        Ok(document("LocationConstraint", |_| {}))
    }

    pub(super) async fn get_bucket_versioning(&self) -> S3Result<Response> {
        let record = self.reader(Access::Read).details(&self.record()).await.or_s3();
        let is_suspended = !is_missing(&record)
            && record?.attributes.metadata.get(VERSIONING).is_some_and(|it| it == SUSPENDED);
        Ok(document("VersioningConfiguration", |xml| {
            xml.optional("Status", is_suspended.then_some(SUSPENDED));
        }))
    }

    /// Suspending changes nothing about objects. It is noted because tools wait until they read it.
    pub(super) async fn put_bucket_versioning(&self, body: &[u8]) -> S3Result<Response> {
        const OFF: &[Element] =
            &[Element::Text("Status", SUSPENDED), Element::Text("MfaDelete", "Disabled")];
        let found = check_document(body, VERSIONING, "VersioningConfiguration", OFF)?;
        if !found.contains(&"Status") {
            self.check_subject(Access::Admin).await?;
            return Ok(empty(StatusCode::OK));
        }
        let writer = self.administrator()?.in_bucket(&self.head.bucket);
        writer.create_bucket(&self.head.bucket).await.or_s3()?;
        let note = async {
            let record = self.reader(Access::Admin).details(&self.record()).await?;
            let mut attributes = record.attributes;
            attributes.metadata.insert(VERSIONING.to_owned(), SUSPENDED.to_owned());
            writer.set_attributes(&self.record(), attributes).await
        };
        match note.await.or_s3() {
            // Another API has deleted the record, and left the bucket.
            noted if is_missing(&noted) => Err(changed_meanwhile()),
            noted => noted.map(|_| empty(StatusCode::OK)),
        }
    }

    fn setting(&self) -> S3Result<&'static Setting> {
        Setting::of(self.head).ok_or_else(not_implemented)
    }

    /// Checks that the bucket or the object of the request exists, and that the key has the access.
    async fn check_subject(&self, access: Access) -> S3Result {
        let reader = self.reader(access);
        if self.head.key.is_empty() {
            reader.bucket(&self.head.bucket).await.or_s3().map(drop)
        } else {
            reader.details(&self.lookup_name()?).await.or_s3().map(drop)
        }
    }
}

fn cannot_change(subresource: &str) -> S3Error {
    s3_error!(NotImplemented, "changing `{subresource}` from its default is not supported")
}

fn write(xml: &mut Xml, elements: &[Element]) {
    const GRANTEE: &str =
        r#" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser""#;
    for element in elements {
        match *element {
            Element::Parent(name, children) => {
                let attributes = if name == "Grantee" { GRANTEE } else { "" };
                xml.element_with(name, attributes, |xml| write(xml, children));
            }
            Element::Text(name, text) | Element::Label(name, text) => xml.text(name, text),
        }
    }
}

/// Checks that a document has nothing but `allowed`, and returns the names of those that it has.
fn check_document(
    body: &[u8],
    subresource: &str,
    root: &str,
    allowed: &[Element],
) -> S3Result<Vec<&'static str>> {
    let (mut found, mut asks_for_more) = (Vec::new(), false);
    let parsed = xml::parse(body, root, |parser, name| {
        let read = read_element(parser, name, allowed);
        asks_for_more = matches!(read, Err(Invalid::Value));
        read.map(|name| found.extend((!found.contains(&name)).then_some(name)))
    });
    if asks_for_more { Err(cannot_change(subresource)) } else { parsed.map(|()| found) }
}

/// Reads the content of an element, and returns its name. `Invalid::Value` means that the element
/// or its text is not among those `allowed`.
fn read_element(parser: &mut Parser<'_>, name: &[u8], allowed: &[Element]) -> Parsed<&'static str> {
    let element = allowed.iter().find(|element| element.name().as_bytes() == name);
    let element = element.ok_or(Invalid::Value)?;
    match *element {
        Element::Parent(_, children) => {
            parser
                .for_each_element(|parser, name| read_element(parser, name, children).map(drop))?;
        }
        Element::Label(..) => drop(parser.text()?),
        Element::Text(_, expected) => {
            if !parser.text()?.trim().eq_ignore_ascii_case(expected) {
                return Err(Invalid::Value);
            }
        }
    }
    Ok(element.name())
}
