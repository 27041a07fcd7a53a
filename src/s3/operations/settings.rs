//! The S3 operations that read, set and delete the settings of a bucket. A request names its
//! setting with a *subresource*, which is a query parameter such as `?cors`. There are three cases:
//!
//! - A setting that jangada supports (`Unset::Supported`) is changed with a command to the file
//!   store.
//! - Tools also ask for unsupported settings. These always read as Amazon's default, and can at
//!   most be set to that default. The other variants of `Unset` describe the default: a 404
//!   (`Missing`), an empty `List`, or a fixed `Document`.
//! - Two unsupported settings also accept a value that has no effect: versioning may be suspended,
//!   and the public access block may be set to block nothing. Some tools set these values, and then
//!   wait until they can read them back. So the values are stored as *notes*. A note is a metadata
//!   entry of the bucket's *record*, the empty file `BUCKET/`.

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

/// The name of the note which records that a client has suspended versioning.
const VERSIONING: &str = "versioning";
const SUSPENDED: &str = "Suspended";

/// The name of the note which records that a client has set the public access block [`NO_BLOCK`].
const BLOCK_NOTE: &str = "public-access-block";
/// The subresource of the public access block, and the root element of its document.
const BLOCK: &str = "publicAccessBlock";
const BLOCK_ROOT: &str = "PublicAccessBlockConfiguration";
/// The public access block that blocks nothing. It is accepted because guides for Amazon S3 tell
/// users to set it before they set a public bucket policy.
const NO_BLOCK: &[Element] = &[
    ("BlockPublicAcls", "false"),
    ("IgnorePublicAcls", "false"),
    ("BlockPublicPolicy", "false"),
    ("RestrictPublicBuckets", "false"),
];

impl Call<'_> {
    /// Returns the document of the setting that the request names. For an unsupported setting, it
    /// responds as Amazon does if the setting was never configured.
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

        if *subresource == BLOCK && self.note(BLOCK_NOTE).await?.is_some() {
            return show(BLOCK_ROOT, NO_BLOCK);
        }
        match default {
            Unset::Supported => documents::show(subresource, &self.head.bucket, &settings),
            Unset::Missing(code) => missing(code),
            Unset::List(_) if self.head.parameter("id").is_some() => missing("NoSuchConfiguration"),
            Unset::List(root) => Ok(document(root, |xml| xml.text("IsTruncated", false))),
            Unset::Document(root, content) => show(root, content),
        }
    }

    /// Sets the setting that the request names to the document in `body`.
    pub(super) async fn put_setting(&self, body: &[u8]) -> S3Result<Response> {
        let Setting { subresource, default } = self.setting()?;
        match default {
            Unset::Supported => {
                self.configure(documents::parse(subresource, self.head, body)?, body).await?;
            }
            // An unsupported setting can only be set to its default, so there is nothing to store.
            Unset::Document(root, content) => {
                check_document(body, subresource, root, content)?;
                self.check_bucket(Access::Write).await?;
            }
            _ if *subresource == BLOCK => {
                check_document(body, subresource, BLOCK_ROOT, NO_BLOCK)?;
                // Only the presence of this note matters, not its value.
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

    /// Returns the settings of the bucket, or the defaults if the cluster's feature level has no
    /// bucket settings. Fails unless the access key has this access.
    pub(super) async fn settings(&self, access: Access) -> S3Result<BucketSettings> {
        if !self.has_settings().await? {
            return self.check_bucket(access).await.map(|()| BucketSettings::default());
        }
        Ok(self.reader(access).bucket_details(&self.head.bucket).await.or_s3()?.settings)
    }

    /// Changes the settings of the bucket. `content`, such as the request's body, becomes part of
    /// the idempotency key by which the cluster recognizes a retry.
    ///
    /// A real change needs admin access, and a feature level with bucket settings. But applications
    /// send the same settings whenever they start. So a request that changes nothing needs only
    /// write access, and works at any feature level.
    pub(super) async fn configure(&self, change: BucketChange, content: &[u8]) -> S3Result {
        let apply_change = async {
            self.require_settings().await?;
            // This client's writes need admin access, and `once` adds the idempotency key to them.
            let administrator = self.once(self.administrator()?, content);
            let old = match self.host.reader().bucket_details(&self.head.bucket).await {
                Err(ClientError::Refused(_)) => BucketSettings::default(),
                old => old.or_s3()?.settings,
            };
            // A server's configuration can declare a bucket public. If the change makes the bucket
            // private, mark that in its settings, so that no server makes it public again.
            let change = old.with_private_mark(change.clone());
            administrator.configure_bucket(&self.head.bucket, change).await.or_s3()
        };
        let Err(error) = apply_change.await else {
            // The change has succeeded. Update this thread's cache of expiry rules.
            if let Some(rules) = change.expiry {
                self.remember_rules(rules);
            }
            return Ok(());
        };
        if !matches!(error.code, S3ErrorCode::AccessDenied | S3ErrorCode::NotImplemented) {
            return Err(error);
        }

        // The access key lacks admin access, or the feature level is too low. Succeed anyway if the
        // change would leave the settings as they are. The comparison ignores `s3_wording`, which
        // only keeps the text of a client's document so that the client can read it back.
        let old = self.settings(Access::Write).await?;
        let mut change = change;
        change.s3_wording.clear();
        let changes_nothing = old.clone().changed(change) == Ok(old);
        if changes_nothing { Ok(()) } else { Err(error) }
    }

    /// Answers `GetObjectRetention` and `GetObjectLegalHold`. Both fail, because no bucket has S3
    /// Object Lock.
    pub(super) async fn get_object_lock(&self) -> S3Result<Response> {
        // A missing object or permission is reported first.
        self.attributes(Access::Read).await?;
        // The message has Amazon's words, because clients look for them.
        Err(s3_error!(InvalidRequest, "Bucket is missing Object Lock Configuration"))
    }

    /// Handles `GetBucketLocation`. Every bucket is in the region `us-east-1`, which Amazon writes
    /// as an empty element.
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

    /// Handles `PutBucketVersioning`. Versioning is not supported, so a request may only suspend
    /// it. That is stored as a note, and has no effect on objects.
    pub(super) async fn put_bucket_versioning(&self, body: &[u8]) -> S3Result<Response> {
        const OFF: &[Element] = &[("Status", SUSPENDED), ("MfaDelete", "Disabled")];
        let found = check_document(body, VERSIONING, "VersioningConfiguration", OFF)?;
        // A document without a `Status` changes nothing, so there is no note to store.
        if !found.contains(&"Status") {
            self.check_bucket(Access::Admin).await?;
            return Ok(empty(StatusCode::OK));
        }
        self.set_note(VERSIONING, Some(SUSPENDED)).await.map(|()| empty(StatusCode::OK))
    }

    /// Returns the value of a note, or `None` if the bucket does not have this note.
    async fn note(&self, name: &str) -> S3Result<Option<String>> {
        let record = self.reader(Access::Read).details(&self.record()).await.or_s3();
        Ok(if is_missing(&record) { None } else { record?.attributes.metadata.remove(name) })
    }

    /// Stores a note, or removes it if `value` is `None`.
    async fn set_note(&self, name: &str, value: Option<&str>) -> S3Result {
        let writer = self.administrator()?.in_bucket(&self.head.bucket);
        // Make sure that the bucket has a record to hold the note.
        writer.create_bucket(&self.head.bucket).await.or_s3()?;

        // OpenTofu sets several notes at the same time. To lose no update, require that the record
        // is unchanged since it was read, if the feature level supports that.
        let can_check_version = self.has_settings().await?;
        let update_record = async {
            let FileDetails { info, mut attributes, .. } =
                self.reader(Access::Admin).details(&self.record()).await?;
            attributes.metadata.remove(name);
            if let Some(value) = value {
                attributes.metadata.insert(name.to_owned(), value.to_owned());
            }
            let unchanged = if can_check_version {
                Test::Version(info.uuid, info.revision)
            } else {
                Test::Exists
            };
            writer.when(&self.record(), unchanged).set_attributes(&self.record(), attributes).await
        };
        match update_record.await {
            Err(ClientError::Refused(
                Refusal::ConditionFailed { .. } | Refusal::NoSuchFile { .. },
            )) => Err(changed_meanwhile()),
            result => result.map(drop).or_s3(),
        }
    }

    /// Returns the setting that the request's subresource names.
    fn setting(&self) -> S3Result<&'static Setting> {
        Setting::of(self.head).ok_or_else(not_implemented)
    }

    /// Checks that the bucket exists, and that the request's access key has `access` to it.
    async fn check_bucket(&self, access: Access) -> S3Result {
        self.reader(access).bucket(&self.head.bucket).await.or_s3().map(drop)
    }
}

/// Returns the error for an attempt to change an unsupported setting.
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
    // `xml::parse` reports every failure as malformed XML, so track an unsupported value here.
    let mut has_unsupported_value = false;
    let parsed = xml::parse(body, root, |parser, name| {
        let read = read_element(parser, name, allowed);
        has_unsupported_value = matches!(read, Err(Invalid::Value));
        let name = read?;
        if !found.contains(&name) {
            found.push(name);
        }
        Ok(())
    });
    if has_unsupported_value { Err(cannot_change(subresource)) } else { parsed.map(|()| found) }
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
