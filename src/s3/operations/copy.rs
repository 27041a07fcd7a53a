//! The S3 operations that copy an object or a part, and rename an object. The store shares the
//! content between the original and the copy, so no bytes go through the log.
//!
//! Each operation has two steps. It first *prepares* a `Change`, which is a store command with its
//! preconditions. For that, it may have to read and hash the original. It then passes the result to
//! `Call::change`, which sends the command idempotently: a retry gets the answer of the first
//! attempt.
//!
//! A command can refer to a file by its name or by its UUID. The `/` that this module puts before a
//! name makes the store read it as a name. Code under `is_on(Bug::..)` is a deliberate bug, which
//! tests enable to show that they detect it.

use std::ops::Range;

use bytes::Bytes;
use http02::StatusCode;
use jangada_engine::internal::prelude::*;
use jangada_files::{
    Access, Answer, Attributes, Command, Condition, FileDetails, PartLabel, Written,
};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::conditions::Conditions;
use super::get::{checksum_of, unsatisfiable};
use super::idempotency::{Change, unexpected};
use super::multipart::{Plan, part_number};
use super::{Call, attributes, file_name, seconds};
use crate::checksum::{Algorithm, Checksum, Hasher, Kind};
use crate::codes::{S3Result, s3_error};
use crate::documents::{acl, tagging};
use crate::error::{OrS3, no_versions};
use crate::gate::{Head, parse_path};
use crate::response::{Response, document, empty, quoted};
use crate::text::{form_decode, hex, number, unhex, url_decode, xml_date};

/// The source object of a copy.
struct Original {
    bucket: String,
    /// The name of the object's file, including the bucket.
    name: String,
}

impl Call<'_> {
    pub(super) async fn copy_object(&self) -> S3Result<Response> {
        let head = self.head;
        let original = Original::of(head)?;
        let name = self.name()?;

        // `None` means that the copy keeps the attributes of the original.
        let directive = head.header("x-amz-metadata-directive").map(str::to_ascii_uppercase);
        let attributes = match directive.as_deref() {
            None | Some("" | "COPY") => None,
            Some("REPLACE") => Some(attributes::of_request(head)?),
            Some(_) => {
                let message = "`x-amz-metadata-directive` must be `COPY` or `REPLACE`";
                return Err(s3_error!(InvalidArgument, "{message}"));
            }
        };
        let algorithm = Algorithm::requested(head)?;

        // Pass even a failed preparation to `change`, instead of returning its error. This may be a
        // retry of a copy that has succeeded, and whose original is gone. `change` then returns the
        // first attempt's answer.
        let prepared = self.prepare_copy(&original, &name, attributes, algorithm).await;
        let digests = prepared.as_ref().ok().and_then(|(_, digests)| digests.clone());
        let prepared = prepared.map(|(change, _)| change);
        // A copy is identified by its URL and headers alone, so no content enters its idempotency
        // key.
        let mut content: &[u8] = &[];
        if is_on(Bug::CopyKeyHasVersion)
            && let Some((md5, _)) = &digests
        {
            content = md5.as_bytes();
        }
        let Answer::Written(written) = self.change(content, prepared).await? else {
            return Err(unexpected());
        };

        // Find the checksum to report. The one that this attempt has computed is right only if the
        // copy has the same content, which its ETag shows.
        let checksum = match digests {
            Some((md5, checksum)) if md5 == written.etag => Some(checksum),
            // The answer is from an earlier attempt, which copied another version of the original.
            // Report the checksum that it stored.
            _ if algorithm.is_some() => self.checksum_as(&written).await,
            _ => None,
        };

        let mut response = document("CopyObjectResult", |xml| {
            xml.text("LastModified", xml_date(seconds(written.modified)));
            xml.text("ETag", quoted(&written.etag));
            if let Some(checksum) = checksum {
                checksum.write_with_kind(xml);
            }
        });
        self.set_expiration_of(&mut response, &written).await;
        Ok(response)
    }

    /// Builds the command that copies `original` to the file `name`. `attributes` replace those of
    /// the original, if given. With an `algorithm`, it also hashes the original, and returns its
    /// MD5 in hex and its checksum.
    async fn prepare_copy(
        &self,
        original: &Original,
        name: &str,
        mut attributes: Option<Attributes>,
        algorithm: Option<Algorithm>,
    ) -> S3Result<(Change, Option<(String, Checksum)>)> {
        let directive = self.head.header("x-amz-tagging-directive").unwrap_or_default();
        let tags = if directive.eq_ignore_ascii_case("REPLACE") {
            Some(tagging::of_request(self.head)?)
        } else {
            None
        };
        let is_public = acl::is_public(self.head);
        self.check_tags_and_acl(&tagging::of_request(self.head)?, is_public).await?;

        // Refuse a copy onto itself that changes nothing. Read the object first, so that a missing
        // object or permission is reported instead.
        let changes_something = attributes.is_some()
            || tags.is_some()
            || algorithm.is_some()
            || self.head.header("x-amz-storage-class").is_some();
        if original.name == name && !changes_something {
            self.reader(Access::Write).details(name).await.or_s3()?;
            return Err(s3_error!(InvalidRequest, "a copy onto itself must replace the metadata"));
        }

        // Conditional headers without a prefix, such as `If-Match`, apply to the target.
        let tests = Conditions::of(self.head, "")?.tests();

        // A requested checksum is stored with the copy, together with the MD5 as its ETag.
        let mut hashed_original = None;
        let mut digests = None;
        if algorithm.is_some() {
            let file = hashed_original.insert(self.details_of(original).await?);
            let (md5, checksum) = self.digests_of(file, 0..file.info.size, algorithm).await?;
            let attributes = attributes.get_or_insert_with(|| file.attributes.clone());
            // With `None`, the copy gets the leader's current time instead of the original's.
            attributes.modified = None;
            attributes.etag = Some(md5.clone());
            attributes.checksum = checksum.as_ref().map(Checksum::to_stored);
            digests = checksum.map(|checksum| (md5, checksum));
        }

        // At a feature level without bucket settings, fall back to the older command `Copy`.
        let file = format!("/{}", original.name);
        let uuid = self.host.local().new_uuid();
        let attributes = attributes.map(Box::new);
        let copy = if self.has_settings().await? {
            Command::CopyObject { file, uuid, name: name.to_owned(), attributes, tags, is_public }
        } else {
            Command::Copy { file, uuid, name: name.to_owned(), replace: true, attributes }
        };
        let conditions = tests.map(|test| Condition::on(name, test));
        let change = self.guard_copy(original, hashed_original.as_ref(), conditions, copy)?;
        Ok((change, digests))
    }

    /// Returns the stored checksum of the object that an earlier attempt has `written`; `None` if
    /// that object was deleted or replaced since.
    pub(super) async fn checksum_as(&self, written: &Written) -> Option<Checksum> {
        let file = self.reader(Access::Write).details(written.file.name.as_str()).await.ok()?;
        if file.info.uuid != written.file.uuid {
            return None;
        }
        checksum_of(&file)
    }

    pub(super) async fn upload_part_copy(&self) -> S3Result<Response> {
        let head = self.head;
        let original = Original::of(head)?;
        let number = part_number(head)?;
        let range = head.header("x-amz-copy-source-range").map(parse_range).transpose()?;
        let prepared = self.prepare_part_copy(&original, number, range).await;
        let Answer::Part(part) = self.change(number.to_string().as_bytes(), prepared).await? else {
            return Err(unexpected());
        };
        Ok(document("CopyPartResult", |xml| {
            xml.text("LastModified", xml_date(seconds(part.modified)));
            xml.text("ETag", quoted(&part.label.etag));
            if let Some(checksum) = Checksum::from_stored(part.label.checksum.as_deref()) {
                checksum.write(xml);
            }
        }))
    }

    /// Hashes the range of the original, and builds the command that makes it part `number`.
    async fn prepare_part_copy(
        &self,
        original: &Original,
        number: u32,
        range: Option<Range<u64>>,
    ) -> S3Result<Change> {
        let info = self.upload_info().await?;
        let file = self.details_of(original).await?;
        let range = range.unwrap_or(0..file.info.size);
        if range.end > file.info.size {
            let mut error = unsatisfiable(file.info.size);
            // Use 400 instead of the usual 416. A 416 would refer to a range of the request's
            // target, but this range refers to the source.
            error.status = StatusCode::BAD_REQUEST;
            return Err(error);
        }

        // Hash the range, with the checksum algorithm that the upload was created with, if any.
        let algorithm = Plan::of(&info).map(|plan| plan.algorithm);
        let (md5, checksum) = self.digests_of(&file, range.clone(), algorithm).await?;
        let mut label = PartLabel::new(number, md5);
        label.checksum = checksum.as_ref().map(Checksum::to_stored);

        // The command needs no range if it copies the whole object.
        let range = (range != (0..file.info.size)).then_some(range);
        let upload = info.upload;
        let source = format!("/{}", original.name);
        let copy = Command::CopyPart { upload, label, file: source, range };
        self.guard_copy(original, Some(&file), [], copy)
    }

    /// Renames an object within its bucket, atomically. An object that has the new name is
    /// replaced.
    pub(super) async fn rename_object(&self) -> S3Result<Response> {
        let name = self.name()?;
        let prepared = async {
            let from = self.rename_source()?;
            // A rename keeps the object's ACL, so refuse a request that asks for another.
            self.require_present_acl(&from).await?;
            let writer =
                Conditions::of(self.head, "x-amz-rename-source-")?.on(self.writer()?, &from);
            let writer = Conditions::of(self.head, "")?.on(writer, &name);
            let command = Command::Move { file: format!("/{from}"), name, replace: true };
            Ok(Change { writer, command, pinned: None })
        };
        self.change(&[], prepared.await).await?;
        Ok(empty(StatusCode::OK))
    }

    /// Returns the file name of the source of a rename. The header has `KEY`, `/KEY` or
    /// `/BUCKET/KEY`.
    ///
    /// A value that begins with `/BUCKET/` is ambiguous, and is always read in the third form.
    /// Choosing by which object exists would be wrong: two concurrent requests with the same source
    /// could then rename different objects.
    fn rename_source(&self) -> S3Result<String> {
        let missing = || s3_error!(InvalidArgument, "`x-amz-rename-source` is missing");
        let source = decode_source(self.head.header("x-amz-rename-source").ok_or_else(missing)?)?;
        let bucket = &self.head.bucket;
        let key = source.strip_prefix(&format!("/{bucket}/")).or_else(|| source.strip_prefix('/'));
        file_name(bucket, key.unwrap_or(&source))
    }

    /// Adds the preconditions of a copy to `command`:
    ///
    /// - The original's bucket exists, and the access key may read it.
    /// - The `x-amz-copy-source-if-*` headers hold for the original.
    /// - The `conditions` hold for the target.
    ///
    /// If the caller has hashed the original, it passes the details of that file as `hashed`. The
    /// digests would be wrong for any other content, so the command then also requires that the
    /// file's *revision* is unchanged. The revision counts every change, even a rename. The client
    /// did not ask for this precondition, so its failure is a retryable error rather than 412.
    fn guard_copy(
        &self,
        original: &Original,
        hashed: Option<&FileDetails>,
        conditions: impl IntoIterator<Item = Condition>,
        mut command: Command,
    ) -> S3Result<Change> {
        let pinned = hashed.map(|file| (file.info.uuid.to_string(), file.info.revision));
        if let Some((file, revision)) = &pinned {
            command = command.if_revision(file, *revision);
        }
        let bucket = Condition::Bucket { name: original.bucket.clone() };
        let tests = Conditions::of(self.head, "x-amz-copy-source-")?.tests();
        let tests = tests.map(|test| Condition::on(&original.name, test));
        let command = command.when([bucket].into_iter().chain(tests).chain(conditions).collect());
        let writer = self.granted(&self.writer()?, &original.bucket, Access::Read);
        Ok(Change { writer, command, pinned })
    }

    async fn details_of(&self, original: &Original) -> S3Result<FileDetails> {
        let reader = self.requiring_access(&self.host.reader(), &original.bucket, Access::Read);
        reader.details(&original.name).await.or_s3()
    }

    /// Returns the MD5 of a range in hex, and its checksum by `algorithm`. The content is read and
    /// hashed unless both are already stored.
    async fn digests_of(
        &self,
        file: &FileDetails,
        range: Range<u64>,
        algorithm: Option<Algorithm>,
    ) -> S3Result<(String, Option<Checksum>)> {
        let stored_checksum = checksum_of(file).filter(|stored| {
            Some(stored.algorithm) == algorithm && stored.kind() == Kind::FullObject
        });
        let is_whole_file = range == (0..file.info.size);
        let has_needed_checksum = algorithm.is_none() || stored_checksum.is_some();
        // An ETag is the MD5 of the content only if it is 16 bytes in hex. A multipart object's is
        // not.
        if is_whole_file && unhex::<16>(&file.etag()).is_some() && has_needed_checksum {
            return Ok((file.etag(), stored_checksum));
        }

        let content = self.download(file.info.uuid, range, Bytes::new()).await?;
        let digests = content.hash(Hasher::with(algorithm)).await?;
        Ok((hex(&digests.md5), algorithm.and_then(|algorithm| digests.checksum(algorithm))))
    }
}

impl Original {
    /// Parses the header `x-amz-copy-source`, which is `BUCKET/KEY` with an optional leading slash.
    fn of(head: &Head) -> S3Result<Self> {
        let source = decode_source(head.header("x-amz-copy-source").unwrap_or_default())?;
        let path = source.strip_prefix('/').unwrap_or(&source);
        let parsed = parse_path(None, &format!("/{path}")).ok().filter(|(_, key)| !key.is_empty());
        let (bucket, key) = parsed.ok_or_else(|| {
            s3_error!(InvalidArgument, "`x-amz-copy-source` must be BUCKET/KEY, URL-encoded")
        })?;
        Ok(Self { name: file_name(&bucket, &key)?, bucket })
    }
}

/// Decodes the source of a copy or a rename. As Amazon does, it reads a `+` as a space.
fn decode_source(source: &str) -> S3Result<String> {
    let (path, version) = source.split_once("?versionId=").unwrap_or((source, ""));
    if !["", "null"].contains(&version) {
        return Err(no_versions());
    }
    if is_on(Bug::PlusInSourceStays) {
        return url_decode(path).map(String::from);
    }
    form_decode(path).map_err(|_| s3_error!(InvalidArgument, "the source is not URL-encoded UTF-8"))
}

/// Parses `bytes=FIRST-LAST`, which includes both bounds, into a half-open range.
fn parse_range(text: &str) -> S3Result<Range<u64>> {
    let range = text.strip_prefix("bytes=").and_then(|range| {
        let (first, last) = range.split_once('-')?;
        Some(number(first)?..number::<u64>(last)?.checked_add(1)?)
    });
    range.filter(|range| !range.is_empty()).ok_or_else(|| {
        s3_error!(InvalidArgument, "`x-amz-copy-source-range` must be `bytes=FIRST-LAST`")
    })
}
