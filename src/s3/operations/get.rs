//! Implements `GetObject`, `HeadObject` and `GetObjectAttributes`, which read an object, a range or
//! a part of it, or only its metadata.
//!
//! `GetObject` begins with one query for an *excerpt*: the object's metadata together with the
//! first of the requested bytes. If the excerpt does not hold all of the requested bytes, the rest
//! is streamed.
//!
//! The store keeps the content for the read of that rest, even if the object is deleted meanwhile.
//! A *bookmark* is a guard for this hold. Dropping it tells the store that the rest will not be
//! read, so that the store can release the content.

use std::ops::Range;

use http02::{HeaderValue, Method, StatusCode};
use jangada_engine::internal::prelude::*;
use jangada_files::{Access, Excerpt, FileDetails, JoinedPart, MAX_LISTING, Span};

use super::conditions::{Conditions, unquoted};
use super::download::SMALL_BODY;
use super::multipart::part_number;
use super::{Call, attributes, seconds};
use crate::checksum::Checksum;
use crate::codes::{S3Error, S3ErrorCode, S3Result, s3_error};
use crate::error::{OrS3, custom};
use crate::gate::Head;
use crate::host::Body;
use crate::range::ByteRange;
use crate::response::{Response, WithHeader, document, empty, quoted};
use crate::text::{http_date, parse_date};
use crate::xml::Xml;

/// Which bytes of an object a request asks for.
#[derive(Clone, Copy)]
enum Wanted {
    Whole,
    Range(ByteRange),
    /// One part of a multipart object, counted from 1.
    Part(u32),
}

impl Call<'_> {
    /// Handles `GetObject` and `HeadObject`. A small object takes one query.
    pub(super) async fn get_object(&self) -> S3Result<Response> {
        let head = self.head;
        let mut wanted = Wanted::of(head)?;
        let mut excerpt = self.excerpt(wanted).await?;
        // If the object does not match `If-Range`, the range is ignored and the object is read
        // again.
        if matches!(wanted, Wanted::Range(_)) && !if_range_holds(head, &excerpt.file) {
            // The rest of the first excerpt's range will not be read.
            drop(self.bookmark(&excerpt));
            wanted = Wanted::Whole;
            excerpt = self.excerpt(wanted).await?;
        }

        // Release the content if this function returns without starting to read the rest.
        let bookmark = self.bookmark(&excerpt);
        let Excerpt { file, span, bytes, .. } = excerpt;

        // Evaluate the conditional headers, such as `If-None-Match`.
        let etag = file.etag();
        let modified = seconds(file.attributes.modified);
        // `wants` is false if the client already has this version, and fails with 412 if a
        // precondition does not hold.
        if !Conditions::of(head, "")?.wants(&etag, modified)? {
            return Ok(not_modified(head, &file));
        }
        let mut response = empty(StatusCode::OK)
            .with("etag", &quoted(&etag))
            .with("last-modified", &http_date(modified));

        let range = select_range(&mut response, &file, wanted, span)?;

        // Set the headers that describe the object.
        response.set("accept-ranges", "bytes");
        attributes::set_headers(&mut response, &file.attributes);
        set_overrides(&mut response, head)?;
        let tags = file.attributes.tags();
        // Tags are never public, so an anonymous client does not learn their number either.
        if !tags.is_empty() && !self.is_anonymous() {
            response.set("x-amz-tagging-count", &tags.len().to_string());
        }
        // A file may represent one of jangada's locks. Expiry rules never delete such a file.
        if file.lock.is_none() {
            self.set_expiration(&mut response, &file.info, file.attributes.modified, &tags).await;
        }
        if head.header("x-amz-checksum-mode").is_some_and(|it| it.eq_ignore_ascii_case("ENABLED")) {
            self.set_checksum(&mut response, &file, wanted).await?;
        }

        // Send the excerpt if it has all of the bytes, and stream them otherwise. Check for known
        // corruption first, because an error cannot be reported once the body has begun.
        let length = range.end - range.start;
        *response.body_mut() = if head.method == Method::HEAD {
            Body::Omitted(length)
        } else if bytes.len() as u64 == length {
            Body::Full(bytes)
        } else {
            self.host.local().check_not_corrupted(file.info.uuid, range.clone()).await.or_s3()?;
            let rest = self.download(file.info.uuid, range, bytes).await?;
            // From here on, the download releases the content, so disarm the bookmark.
            bookmark.hand_over();
            Body::Stream(length, Box::pin(rest))
        };
        Ok(response)
    }

    /// Reads the object's metadata and up to `SMALL_BODY` of the `wanted` bytes, with one query.
    async fn excerpt(&self, wanted: Wanted) -> S3Result<Excerpt> {
        let (span, length) = match wanted {
            Wanted::Whole => (Span::From(0), None),
            Wanted::Range(ByteRange::From { first, last }) => {
                (Span::From(first), last.map(|last| last - first + 1))
            }
            Wanted::Range(ByteRange::Last(length)) => (Span::Last(length), None),
            Wanted::Part(number) => (Span::Part(number), None),
        };
        let max_bytes = if self.head.method == Method::HEAD { 0 } else { SMALL_BODY as u64 };
        let limit = length.map_or(max_bytes, |length| length.min(max_bytes));

        match self.reader(Access::Read).get(&self.lookup_name()?, span, limit).await.or_s3() {
            Err(error)
                if matches!(wanted, Wanted::Part(_)) && error.code == S3ErrorCode::InvalidPart =>
            {
                let message = "the object has no part with this number";
                Err(custom(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidPartNumber", &message))
            }
            excerpt => excerpt,
        }
    }

    /// Sets the checksum header for the bytes that are sent, which clients verify. The whole object
    /// and its parts may have a stored checksum, but a range has none.
    async fn set_checksum(
        &self,
        response: &mut Response,
        file: &FileDetails,
        wanted: Wanted,
    ) -> S3Result {
        let Some(object_checksum) = checksum_of(file) else { return Ok(()) };
        let kind = object_checksum.kind();
        let checksum = match wanted {
            Wanted::Range(_) => None,
            Wanted::Part(number) if file.parts > 0 => {
                let parts = self.layout(file).await?;
                let part = parts.get(number as usize - 1);
                part.and_then(|part| Checksum::from_stored(part.checksum.as_deref()))
            }
            // An object that was not uploaded in parts counts as a single part.
            Wanted::Whole | Wanted::Part(_) => Some(object_checksum),
        };
        if let Some(checksum) = checksum {
            checksum.set_header(response);
            response.set("x-amz-checksum-type", kind.name());
        }
        Ok(())
    }

    /// Returns the parts from which a multipart object was assembled.
    async fn layout(&self, file: &FileDetails) -> S3Result<Vec<JoinedPart>> {
        let parts = self.reader(Access::Read).layout(file.info.uuid).await.or_s3()?;
        // The counts differ if the file was appended to since `file` was read: an append keeps the
        // file's UUID, but discards its list of parts.
        if parts.len() != file.parts as usize {
            return Err(s3_error!(ServiceUnavailable, "the object has changed while it was read"));
        }
        Ok(parts)
    }

    /// Handles `GetObjectAttributes`, which returns the attributes that the header
    /// `x-amz-object-attributes` lists.
    pub(super) async fn get_object_attributes(&self) -> S3Result<Response> {
        const ALL: [&str; 5] = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];
        let head = self.head;
        let header = head.header("x-amz-object-attributes").unwrap_or_default();
        let canonical_name =
            |name: &str| ALL.into_iter().find(|it| it.eq_ignore_ascii_case(name.trim()));
        let asked: Vec<_> = header.split(',').filter_map(canonical_name).collect();
        if asked.is_empty() {
            return Err(s3_error!(
                InvalidArgument,
                "`x-amz-object-attributes` must list one or more of {ALL:?}"
            ));
        }

        // The list of parts is paginated. `page` holds the zero-based indexes of the parts to list.
        let after = head.number_header("x-amz-part-number-marker")?.unwrap_or(0);
        let limit = head.number_header("x-amz-max-parts")?.unwrap_or(u64::MAX);
        let page = after..after.saturating_add(limit.min(MAX_LISTING as u64));

        let file = self.reader(Access::Read).details(&self.lookup_name()?).await.or_s3()?;
        let etag = file.etag();
        let modified = seconds(file.attributes.modified);
        if !Conditions::of(head, "")?.wants(&etag, modified)? {
            return Ok(not_modified(head, &file));
        }

        let has_parts = asked.contains(&"ObjectParts") && file.parts > 0;
        let parts = if has_parts { Some(self.layout(&file).await?) } else { None };
        let checksum = checksum_of(&file);
        let response = document("GetObjectAttributesResponse", |xml| {
            xml.optional("ETag", asked.contains(&"ETag").then_some(&etag));
            if asked.contains(&"Checksum")
                && let Some(checksum) = &checksum
            {
                xml.element("Checksum", |xml| checksum.write_with_kind(xml));
            }
            if let Some(parts) = &parts {
                xml.element("ObjectParts", |xml| write_parts(xml, parts, page, checksum.is_some()));
            }
            xml.optional("StorageClass", asked.contains(&"StorageClass").then_some("STANDARD"));
            xml.optional("ObjectSize", asked.contains(&"ObjectSize").then_some(file.info.size));
        });
        Ok(response.with("last-modified", &http_date(modified)))
    }
}

impl Wanted {
    /// Reads the header `Range` and the parameter `partNumber` of a request.
    fn of(head: &Head) -> S3Result<Self> {
        match (head.header("range"), head.parameter("partNumber")) {
            (None, None) => Ok(Self::Whole),
            // Several ranges, or a malformed range, select the whole object. Amazon does the same,
            // and HTTP allows it.
            (Some(range), None) => Ok(ByteRange::parse(range).map_or(Self::Whole, Self::Range)),
            (None, Some(_)) => part_number(head).map(Self::Part),
            _ => Err(s3_error!(InvalidRequest, "ask for a range or for a part, not for both")),
        }
    }
}

/// Returns the S3 checksum that is stored with a file, if it has one.
pub(super) fn checksum_of(file: &FileDetails) -> Option<Checksum> {
    Checksum::from_stored(file.attributes.checksum.as_deref())
}

/// Returns the range of bytes to send, and sets the status and the headers that describe it. `span`
/// is the range that the store has selected: the whole object, or the bytes of the requested part.
/// It is not used if the request has a `Range` header.
///
/// A request for a range or a part gets the status 206, unless it selects no bytes.
fn select_range(
    response: &mut Response,
    file: &FileDetails,
    wanted: Wanted,
    span: Range<u64>,
) -> S3Result<Range<u64>> {
    let size = file.info.size;
    let range = match wanted {
        Wanted::Range(range) => range.within(size),
        Wanted::Whole | Wanted::Part(_) => Some(span),
    };
    let range = range.ok_or_else(|| unsatisfiable(size))?;

    if !matches!(wanted, Wanted::Whole) && !range.is_empty() {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        response.set("content-range", &format!("bytes {}-{}/{size}", range.start, range.end - 1));
    }
    if matches!(wanted, Wanted::Part(_)) && file.parts > 0 {
        response.set("x-amz-mp-parts-count", &file.parts.to_string());
    }
    Ok(range)
}

/// Returns a 304 response, with the headers by which a cache renews its copy.
fn not_modified(head: &Head, file: &FileDetails) -> Response {
    let mut response = empty(StatusCode::NOT_MODIFIED)
        .with("etag", &quoted(&file.etag()))
        .with("last-modified", &http_date(seconds(file.attributes.modified)));
    for name in ["cache-control", "expires"] {
        let stored = file.attributes.headers.get(name).map(String::as_str);
        let value = head.parameter(&format!("response-{name}")).or(stored);
        if let Some(value) = value {
            response.set(name, value);
        }
    }
    response
}

/// Returns whether `If-Range` is absent, or matches the object's ETag or modification time.
fn if_range_holds(head: &Head, file: &FileDetails) -> bool {
    head.header("if-range").is_none_or(|validator| {
        unquoted(validator) == file.etag()
            || parse_date(validator) == Some(seconds(file.attributes.modified))
    })
}

/// Sets the headers that the query parameters `response-*` ask for. For example,
/// `response-content-type` overrides the object's `Content-Type`.
fn set_overrides(response: &mut Response, head: &Head) -> S3Result {
    for (parameter, value) in &head.query {
        let Some(name) = parameter.strip_prefix("response-") else { continue };
        if !attributes::is_stored(name) || HeaderValue::from_str(value).is_err() {
            return Err(s3_error!(
                InvalidArgument,
                "the parameter {parameter:?} is not supported, or has an invalid value"
            ));
        }
        response.set(name, value);
    }
    Ok(())
}

/// Returns the error 416 for a range that lies outside an object of `size` bytes.
pub(super) fn unsatisfiable(size: u64) -> S3Error {
    let mut error = s3_error!(InvalidRange, "the range is outside the object of {size} bytes");
    error.header = Some(("content-range", format!("bytes */{size}")));
    error
}

/// Writes the parts whose zero-based indexes are in `page`.
fn write_parts(xml: &mut Xml, parts: &[JoinedPart], page: Range<u64>, has_checksums: bool) {
    let count = parts.len() as u64;
    xml.text("PartsCount", count);
    xml.text("PartNumberMarker", page.start);
    xml.text("NextPartNumberMarker", page.end.min(count));
    xml.text("MaxParts", page.end - page.start);
    xml.text("IsTruncated", page.end < count);
    for (index, part) in (0..).zip(parts).filter(|(index, _)| page.contains(index)) {
        xml.element("Part", |xml| {
            xml.text("PartNumber", index + 1);
            xml.text("Size", part.size);
            if has_checksums && let Some(checksum) = Checksum::from_stored(part.checksum.as_deref())
            {
                checksum.write(xml);
            }
        });
    }
}
