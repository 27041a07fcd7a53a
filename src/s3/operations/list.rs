//! The S3 operations that list the contents of a bucket page by page. They share the handling of
//! prefixes, delimiters and the encoding of keys.
//!
//! S3 identifies an object by its *key* within a bucket, whereas the file store uses the *name*
//! `BUCKET/KEY`. What S3 calls a *common prefix* is a folder in the store's listing.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jangada_files::{Access, FileDetails, Listing, MAX_LISTING, Selection};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::multipart::{parse_id, write_plan};
use super::{Call, seconds};
use crate::checksum::Checksum;
use crate::codes::{S3Result, s3_error};
use crate::error::{OrS3, no_versions};
use crate::gate::Head;
use crate::response::{Response, document, quoted, write_owner};
use crate::text::{url_encode, xml_date};
use crate::xml::Xml;

/// The parameters that all listings have in common.
struct Page<'a> {
    bucket: &'a str,
    prefix: &'a str,
    delimiter: Option<&'a str>,
    /// The maximum number of entries on the page.
    limit: u64,
    /// Whether the client has asked for URL-encoded keys in the response.
    is_url_encoded: bool,
}

impl Call<'_> {
    /// Handles `ListObjects` (version 1), whose page begins after the key in `marker`.
    pub(super) async fn list_objects(&self) -> S3Result<Response> {
        let page = Page::of(self.head, "max-keys")?;
        let marker = self.head.parameter("marker").unwrap_or_default();
        let listing = self.browse(&page, marker).await?;
        Ok(document("ListBucketResult", |xml| {
            xml.text("Name", page.bucket);
            xml.text("Prefix", page.encode_sparingly(page.prefix));
            xml.text("Marker", page.encode(marker));
            xml.optional("NextMarker", listing.next.as_deref().map(|name| page.key(name)));
            page.write_listing(xml, &listing, "Contents", |xml| write_owner(xml, "Owner"));
        }))
    }

    /// Handles `ListObjectsV2`.
    pub(super) async fn list_objects_v2(&self) -> S3Result<Response> {
        let head = self.head;
        if head.parameter("list-type") != Some("2") {
            return Err(s3_error!(InvalidArgument, "`list-type` must be 2"));
        }

        // The continuation token is a key in base64, and takes precedence over `start-after`.
        let page = Page::of(head, "max-keys")?;
        let token = head.parameter("continuation-token");
        let start = head.parameter("start-after");
        let after = match token.filter(|token| !token.is_empty()) {
            None => start.unwrap_or_default().to_owned(),
            Some(token) => {
                let key = BASE64.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
                key.ok_or_else(|| {
                    s3_error!(InvalidArgument, "the continuation token is not valid")
                })?
            }
        };

        let listing = self.browse(&page, &after).await?;
        let has_owner =
            head.parameter("fetch-owner").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        Ok(document("ListBucketResult", |xml| {
            xml.text("Name", page.bucket);
            xml.text("Prefix", page.encode(page.prefix));
            xml.optional("StartAfter", start.map(|key| page.encode(key)));
            xml.optional("ContinuationToken", token);
            let next = listing.next.as_deref().map(|name| BASE64.encode(page.raw_key(name)));
            xml.optional("NextContinuationToken", next);
            xml.text("KeyCount", listing.files.len() + listing.folders.len());
            page.write_listing(xml, &listing, "Contents", |xml| {
                if has_owner {
                    write_owner(xml, "Owner");
                }
            });
        }))
    }

    /// Handles `ListObjectVersions`. Buckets have no versioning, so each object is listed once,
    /// with the version ID `null`.
    pub(super) async fn list_object_versions(&self) -> S3Result<Response> {
        let page = Page::of(self.head, "max-keys")?;
        let marker = self.head.parameter("key-marker").unwrap_or_default();
        let version = self.head.parameter("version-id-marker").unwrap_or_default();
        if !matches!(version, "" | "null") {
            return Err(no_versions());
        }
        let listing = self.browse(&page, marker).await?;
        Ok(document("ListVersionsResult", |xml| {
            xml.text("Name", page.bucket);
            xml.text("Prefix", page.encode(page.prefix));
            xml.text("KeyMarker", page.encode(marker));
            xml.text("VersionIdMarker", version);
            if let Some(next) = &listing.next {
                xml.text("NextKeyMarker", page.key(next));
                xml.text("NextVersionIdMarker", "null");
            }
            page.write_listing(xml, &listing, "Version", |xml| {
                xml.text("VersionId", "null");
                xml.text("IsLatest", true);
                write_owner(xml, "Owner");
            });
        }))
    }

    /// Handles `ListMultipartUploads`, which lists the uploads that are in progress.
    pub(super) async fn list_multipart_uploads(&self) -> S3Result<Response> {
        let page = Page::of(self.head, "max-uploads")?;
        let marker = self.head.parameter("key-marker").unwrap_or_default();
        let id_marker = self.head.parameter("upload-id-marker").unwrap_or_default();
        // As in S3, `upload-id-marker` is ignored without a `key-marker`.
        let after_id = if id_marker.is_empty() || marker.is_empty() {
            None
        } else {
            let invalid = || s3_error!(InvalidArgument, "the upload ID is not valid");
            Some(parse_id(id_marker).ok_or_else(invalid))
        };

        let reader = self.reader(Access::Read);
        let listing = reader.multiparts(page.after(marker), after_id.transpose()?).await.or_s3()?;

        // The next page begins after the last upload or the last common prefix, whichever sorts
        // later.
        let last_upload = listing.uploads.last().map(|it| (&it.upload.name, Some(it.upload.id)));
        let last_prefix = listing.folders.last().map(|folder| (folder, None));
        let last = last_upload.max(last_prefix);

        Ok(document("ListMultipartUploadsResult", |xml| {
            xml.text("Bucket", page.bucket);
            xml.text("Prefix", page.encode(page.prefix));
            xml.text("KeyMarker", page.encode(marker));
            xml.text("UploadIdMarker", id_marker);
            if let Some((name, id)) = last {
                xml.text("NextKeyMarker", page.key(name));
                xml.optional("NextUploadIdMarker", id.map(uuid::Uuid::simple));
            }
            page.write_settings(xml, "MaxUploads", listing.more && last.is_some());
            for info in &listing.uploads {
                xml.element("Upload", |xml| {
                    xml.text("Key", page.key(&info.upload.name));
                    xml.text("Initiated", xml_date(seconds(info.began)));
                    write_plan(xml, info);
                });
            }
            page.write_prefixes(xml, &listing.folders);
        }))
    }

    /// Reads one page of objects and common prefixes, which begins after the key `after`.
    async fn browse(&self, page: &Page<'_>, after: &str) -> S3Result<Listing> {
        self.reader(Access::Read).browse(page.after(after)).await.or_s3()
    }
}

impl<'a> Page<'a> {
    /// Reads the parameters of a listing. `limit_name` is the name of the parameter with the page
    /// size, such as `max-keys`.
    fn of(head: &'a Head, limit_name: &str) -> S3Result<Self> {
        let encoding = head.parameter("encoding-type").filter(|encoding| !encoding.is_empty());
        if encoding.is_some_and(|encoding| !encoding.eq_ignore_ascii_case("url")) {
            return Err(s3_error!(InvalidArgument, "`encoding-type` must be `url`"));
        }
        Ok(Self {
            bucket: &head.bucket,
            prefix: head.parameter("prefix").unwrap_or_default(),
            delimiter: head.parameter("delimiter").filter(|delimiter| !delimiter.is_empty()),
            limit: head.number_parameter(limit_name)?.unwrap_or(u64::MAX).min(MAX_LISTING as u64),
            is_url_encoded: encoding.is_some(),
        })
    }

    /// Returns the store's query for the page that begins after `key`, which is empty for the first
    /// page. Even that page begins after the name `BUCKET/`. So the file of that name, which
    /// represents the bucket itself, is never listed.
    fn after(&self, key: &str) -> Selection {
        let mut selection = Selection::new([self.bucket, "/", self.prefix].concat());
        selection.delimiter = self.delimiter.map(str::to_owned);
        selection.after = Some([self.bucket, "/", key].concat());
        selection.limit = self.limit;
        selection
    }

    /// Returns the object key of a file, which is its name without `BUCKET/`.
    fn raw_key<'n>(&self, name: &'n str) -> &'n str {
        &name[self.bucket.len() + 1..]
    }

    /// Returns the object key of a file, URL-encoded if the client has asked for that.
    fn key<'n>(&self, name: &'n str) -> Cow<'n, str> {
        self.encode(self.raw_key(name))
    }

    /// URL-encodes `key` if the client has asked for that.
    fn encode<'k>(&self, key: &'k str) -> Cow<'k, str> {
        if self.is_url_encoded { url_encode(key) } else { key.into() }
    }

    /// Like `encode`, but escapes only the characters that URL decoding would change, or that XML
    /// cannot carry. Most keys then read the same whether or not the client decodes them.
    ///
    /// This is for boto3, which always asks for URL encoding, but does not decode the prefix in a
    /// `ListObjects` (version 1) response.
    fn encode_sparingly<'k>(&self, key: &'k str) -> Cow<'k, str> {
        const ESCAPED: &AsciiSet = &CONTROLS.remove(b'\n').add(b'%').add(b'+');
        if self.is_url_encoded { utf8_percent_encode(key, ESCAPED).into() } else { key.into() }
    }

    /// Writes the parameters of the listing, and whether another page follows. `limit_element` is
    /// the name of the element with the page size, such as `MaxKeys`.
    fn write_settings(&self, xml: &mut Xml, limit_element: &str, is_truncated: bool) {
        xml.text(limit_element, self.limit);
        xml.optional("Delimiter", self.delimiter.map(|delimiter| self.encode(delimiter)));
        xml.optional("EncodingType", self.is_url_encoded.then_some("url"));
        xml.text("IsTruncated", is_truncated);
    }

    /// Writes an `element` for each object, and then the common prefixes. `write_extra` adds
    /// further children to each object's element.
    fn write_listing(
        &self,
        xml: &mut Xml,
        listing: &Listing,
        element: &str,
        write_extra: impl Fn(&mut Xml),
    ) {
        self.write_settings(xml, "MaxKeys", listing.next.is_some());
        for file in &listing.files {
            xml.element(element, |xml| {
                self.write_object(xml, file);
                write_extra(xml);
            });
        }
        self.write_prefixes(xml, listing.folders.iter().map(|folder| &folder.prefix));
    }

    fn write_object(&self, xml: &mut Xml, file: &FileDetails) {
        xml.text("Key", self.key(file.info.name.as_str()));
        xml.text("LastModified", xml_date(seconds(file.attributes.modified)));
        xml.text("ETag", quoted(&file.etag()));
        if let Some(checksum) = Checksum::from_stored(file.attributes.checksum.as_deref()) {
            xml.text("ChecksumAlgorithm", checksum.algorithm.name());
            xml.text("ChecksumType", checksum.kind().name());
        }
        xml.text("Size", file.info.size);
        xml.text("StorageClass", "STANDARD");
    }

    fn write_prefixes<'n>(&self, xml: &mut Xml, folders: impl IntoIterator<Item = &'n String>) {
        for folder in folders {
            xml.element("CommonPrefixes", |xml| xml.text("Prefix", self.key(folder)));
        }
    }
}
