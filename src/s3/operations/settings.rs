//! The S3 operations on the settings of buckets. A setting that jangada supports is changed with a
//! command to the file store. Tools also ask for the others, such as versioning, which can be read,
//! and be set to their defaults.
//!
//! Some tools wait until they can read back a setting that has no effect here. Such a setting is
//! stored as a *note*: a metadata entry of the bucket's *record*, the empty file `BUCKET/`.

use http02::StatusCode;
use jangada_engine::ClientError;
use jangada_files::internal::prelude::*;
use jangada_files::{Access, BucketChange, BucketSettings, FileDetails, Refusal, Test};

use super::Call;
use crate::codes::{S3Error, S3ErrorCode, S3Result, s3_error};
use crate::documents;
use crate::error::{OrS3, changed_meanwhile, is_missing, not_implemented};
use crate::gate::{Element, Setting, Unset};
use crate::response::{Response, document, empty};
use crate::xml::{self, Invalid, Parsed, Parser};

/// The name of the note that says that versioning was suspended.
const VERSIONING: &str = "versioning";
const SUSPENDED: &str = "Suspended";

/// The name of the note that says that [`NO_BLOCK`] was put.
const BLOCK_NOTE: &str = "public-access-block";
/// The subresource of the public access block, and the root element of its document.
const BLOCK: &str = "publicAccessBlock";
const BLOCK_ROOT: &str = "PublicAccessBlockConfiguration";
/// The public access block that blocks nothing. Instructions for Amazon S3 put it before a public
/// policy.
const NO_BLOCK: &[Element] = &[
    ("BlockPublicAcls", "false"),
    ("IgnorePublicAcls", "false"),
    ("BlockPublicPolicy", "false"),
    ("RestrictPublicBuckets", "false"),
];

impl Call<'_> {
    pub(super) async fn get_setting(&self) -> S3Result<Response> {
        let Setting { subresource, default } = self.setting()?;
        let settings = self.settings(Access::Read).await?;
        let missing = |code| Err(documents::missing(subresource, code));
        let show = |root, content: &[Element]| {
            Ok(document(root, |xml| {
                for (name, text) in content {
                    xml.text(name, text);
                }
            }))
        };
        match default {
            _ if *subresource == BLOCK && self.note(BLOCK_NOTE).await?.is_some() => {
                show(BLOCK_ROOT, NO_BLOCK)
            }
            Unset::Supported => documents::show(subresource, &self.head.bucket, &settings),
            Unset::Missing(code) => missing(code),
            Unset::List(_) if self.head.parameter("id").is_some() => missing("NoSuchConfiguration"),
            Unset::List(root) => Ok(document(root, |xml| xml.text("IsTruncated", false))),
            Unset::Document(root, content) => show(root, content),
        }
    }

    pub(super) async fn put_setting(&self, body: &[u8]) -> S3Result<Response> {
        let Setting { subresource, default } = self.setting()?;
        match default {
            Unset::Supported => {
                self.configure(documents::parse(subresource, self.head, body)?, body).await?;
            }
            Unset::Document(root, content) => {
                check_document(body, subresource, root, content)?;
                self.check_bucket(Access::Write).await?;
            }
            _ if *subresource == BLOCK => {
                check_document(body, subresource, BLOCK_ROOT, NO_BLOCK)?;
                self.set_note(BLOCK_NOTE, Some("none")).await?;
            }
            _ => return Err(cannot_change(subresource)),
        }
        let has_no_content = matches!(*subresource, "tagging" | "policy");
        Ok(empty(if has_no_content { StatusCode::NO_CONTENT } else { StatusCode::OK }))
    }

    /// Resets a setting. This also succeeds if the bucket does not have the setting.
    pub(super) async fn delete_setting(&self) -> S3Result<Response> {
        let Setting { subresource, default } = self.setting()?;
        match default {
            Unset::Supported => {
                self.configure(documents::removal(subresource)?, subresource.as_bytes()).await?;
            }
            Unset::Document(..) => return Err(cannot_change(subresource)),
            _ if *subresource == BLOCK && self.note(BLOCK_NOTE).await?.is_some() => {
                self.set_note(BLOCK_NOTE, None).await?;
            }
            _ => self.check_bucket(Access::Write).await?,
        }
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Returns the settings of the bucket, for a key with this access.
    pub(super) async fn settings(&self, access: Access) -> S3Result<BucketSettings> {
        if !self.has_settings().await? {
            return self.check_bucket(access).await.map(|()| BucketSettings::default());
        }
        Ok(self.reader(access).bucket_details(&self.head.bucket).await.or_s3()?.settings)
    }

    /// Changes the settings of the bucket. Applications set them whenever they start, so a request
    /// that changes nothing needs only write access, and works at any feature level. `content`
    /// identifies the request for its idempotency key.
    pub(super) async fn configure(&self, change: BucketChange, content: &[u8]) -> S3Result {
        let changed = async {
            self.require_settings().await?;
            let administrator = self.once(self.administrator()?, content);
            let old = match self.host.reader().bucket_details(&self.head.bucket).await {
                Err(ClientError::Refused(_)) => BucketSettings::default(),
                old => old.or_s3()?.settings,
            };
            let change = old.with_private_mark(change.clone());
            administrator.configure_bucket(&self.head.bucket, change).await.or_s3()
        };
        let Err(refused) = changed.await else {
            if let Some(rules) = change.expiry {
                self.remember_rules(rules);
            }
            return Ok(());
        };
        if !matches!(refused.code, S3ErrorCode::AccessDenied | S3ErrorCode::NotImplemented) {
            return Err(refused);
        }

        // The key is no administrator, or the feature level is too low. Succeed anyway if the
        // change would leave the settings as they are, apart from the stored text of the documents.
        let old = self.settings(Access::Write).await?;
        let mut change = change;
        change.s3_wording.clear();
        let changes_nothing = old.clone().changed(change) == Ok(old);
        if changes_nothing { Ok(()) } else { Err(refused) }
    }

    /// Answers `GetObjectRetention` and `GetObjectLegalHold`. Both fail, because no bucket has S3
    /// Object Lock.
    pub(super) async fn get_object_lock(&self) -> S3Result<Response> {
        self.attributes(Access::Read).await?;
        // The message has Amazon's words, because clients look for them.
        Err(s3_error!(InvalidRequest, "Bucket is missing Object Lock Configuration"))
    }

    /// Amazon writes `us-east-1` as an empty element.
    pub(super) async fn get_bucket_location(&self) -> S3Result<Response> {
        self.check_bucket(Access::Read).await?;
        Ok(document("LocationConstraint", |_| {}))
    }

    pub(super) async fn get_bucket_versioning(&self) -> S3Result<Response> {
        let is_suspended = self.note(VERSIONING).await?.is_some_and(|it| it == SUSPENDED);
        Ok(document("VersioningConfiguration", |xml| {
            xml.optional("Status", is_suspended.then_some(SUSPENDED));
        }))
    }

    /// Accepts only suspending versioning, which is noted but has no effect on objects.
    pub(super) async fn put_bucket_versioning(&self, body: &[u8]) -> S3Result<Response> {
        const OFF: &[Element] = &[("Status", SUSPENDED), ("MfaDelete", "Disabled")];
        let found = check_document(body, VERSIONING, "VersioningConfiguration", OFF)?;
        if !found.contains(&"Status") {
            self.check_bucket(Access::Admin).await?;
            return Ok(empty(StatusCode::OK));
        }
        self.set_note(VERSIONING, Some(SUSPENDED)).await.map(|()| empty(StatusCode::OK))
    }

    /// Returns the value of a note.
    async fn note(&self, name: &str) -> S3Result<Option<String>> {
        let record = self.reader(Access::Read).details(&self.record()).await.or_s3();
        Ok(if is_missing(&record) { None } else { record?.attributes.metadata.remove(name) })
    }

    /// Stores a note, or removes it if `value` is `None`.
    async fn set_note(&self, name: &str, value: Option<&str>) -> S3Result {
        let writer = self.administrator()?.in_bucket(&self.head.bucket);
        writer.create_bucket(&self.head.bucket).await.or_s3()?;
        // OpenTofu sets several notes at the same time. To lose no update, require that the record
        // is unchanged since it was read, if the feature level supports that.
        let is_guarded = self.has_settings().await?;
        let note = async {
            let FileDetails { info, mut attributes, .. } =
                self.reader(Access::Admin).details(&self.record()).await?;
            attributes.metadata.remove(name);
            attributes.metadata.extend(value.map(|value| (name.to_owned(), value.to_owned())));
            let unchanged =
                if is_guarded { Test::Version(info.uuid, info.revision) } else { Test::Exists };
            writer.when(&self.record(), unchanged).set_attributes(&self.record(), attributes).await
        };
        match note.await {
            Err(ClientError::Refused(
                Refusal::ConditionFailed { .. } | Refusal::NoSuchFile { .. },
            )) => Err(changed_meanwhile()),
            noted => noted.map(drop).or_s3(),
        }
    }

    fn setting(&self) -> S3Result<&'static Setting> {
        Setting::of(self.head).ok_or_else(not_implemented)
    }

    /// Checks that the bucket exists, and that the key has the access.
    async fn check_bucket(&self, access: Access) -> S3Result {
        self.reader(access).bucket(&self.head.bucket).await.or_s3().map(drop)
    }
}

fn cannot_change(subresource: &str) -> S3Error {
    let advice = match subresource {
        BLOCK => ": `jangada bucket set --private` removes all public access",
        _ => "",
    };
    s3_error!(NotImplemented, "changing `{subresource}` from its default is not supported{advice}")
}

/// Checks that a document has only `allowed` elements and values, and returns the names of the
/// elements that it has.
fn check_document(
    body: &[u8],
    subresource: &str,
    root: &str,
    allowed: &[Element],
) -> S3Result<Vec<&'static str>> {
    let mut found = Vec::new();
    let mut asks_for_more = false;
    let parsed = xml::parse(body, root, |parser, name| {
        let read = read_element(parser, name, allowed);
        asks_for_more = matches!(read, Err(Invalid::Value));
        let name = read?;
        if !found.contains(&name) {
            found.push(name);
        }
        Ok(())
    });
    if asks_for_more { Err(cannot_change(subresource)) } else { parsed.map(|()| found) }
}

/// Reads the content of an element, and returns its name. `Invalid::Value` means that the element
/// or its text is not among those `allowed`.
fn read_element(parser: &mut Parser<'_>, name: &[u8], allowed: &[Element]) -> Parsed<&'static str> {
    let element = allowed.iter().find(|(known, _)| known.as_bytes() == name);
    let (name, expected) = *element.ok_or(Invalid::Value)?;
    if parser.text()?.trim().eq_ignore_ascii_case(expected) {
        Ok(name)
    } else {
        Err(Invalid::Value)
    }
}
