//! The S3 operations of a multipart upload: create it, upload and list its parts, and complete or
//! abort it. The store keeps the parts; this module adds S3's rules for ETags, checksums and sizes.
//!
//! The writes go through `Call::change` or `Call::receive`, which make them idempotent: if a client
//! retries a request, it gets the answer to its first attempt. The errors of the checks that read
//! the store are passed to those methods too, instead of being returned at once. A check may fail
//! only because the first attempt has succeeded, and the retry must then report that success.

use http02::StatusCode;
use jangada_engine::Client;
use jangada_engine::internal::prelude::*;
use jangada_files::{
    Access, Answer, Command, Completion, MAX_LISTING, MAX_PARTS, Multipart, MultipartInfo,
    PartLabel, PartListing,
};
use uuid::Uuid;

use super::conditions::{Conditions, unquoted};
use super::idempotency::{Change, Received, answer, unexpected};
use super::{Call, attributes, seconds};
use crate::checksum::{Algorithm, Checksum, Kind, md5};
use crate::codes::{S3ErrorCode, S3Result, s3_error};
use crate::documents::acl;
use crate::error::{OrS3, no_such_upload, precondition_failed};
use crate::gate::Head;
use crate::payload::Payload;
use crate::response::{Response, WithHeader, document, empty, quoted, write_owner};
use crate::text::{hex, number, parse_date, unhex, xml_date};
use crate::xml::{self, Invalid, Parsed, Parser, Xml};

/// The smallest part, other than the last, in bytes.
const MIN_PART: u64 = 5 << 20;

/// The algorithm and the kind of checksum that the completed object will have. The client chooses
/// them when it creates the upload.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) algorithm: Algorithm,
    kind: Kind,
}

/// A part that the client has chosen for the object: a `Part` of a `CompleteMultipartUpload`
/// document.
pub(super) struct ChosenPart {
    number: u32,
    etag: String,
    checksum: Option<Checksum>,
}

impl Call<'_> {
    /// Handles `CreateMultipartUpload`, which returns the ID of the new upload.
    pub(super) async fn create_multipart_upload(&self) -> S3Result<Response> {
        let head = self.head;
        // The checksum algorithm and type are stored with the upload, for its parts and its
        // completion.
        let plan = match (Algorithm::requested(head)?, Kind::requested(head)?) {
            (Some(algorithm), kind) => Some(Plan { algorithm, kind: algorithm.kind(kind)? }),
            (None, None) => None,
            (None, Some(_)) => {
                return Err(s3_error!(
                    InvalidRequest,
                    "a checksum type requires a checksum algorithm"
                ));
            }
        };
        let mut attributes = attributes::of_request(head)?;
        attributes.checksum = plan.map(Plan::to_stored);

        // If the tags or the ACL are not allowed, pass that error to `change` instead of returning
        // it. The request may be a retry, which must get the answer of the first attempt.
        let name = self.name()?;
        let writer = self.writer()?;
        let allowed =
            self.check_tags_and_acl(&attributes.tags(), attributes.has_public_acl()).await;
        let upload = Multipart::new(name, writer.new_uuid());
        let attributes = Box::new(attributes);
        let command = Command::BeginMultipart { upload, attributes };
        let prepared = allowed.map(|()| Change { writer, command, pinned: None });
        let Answer::Begun(upload) = self.change(&[], prepared).await? else {
            return Err(unexpected());
        };

        let mut response = document("InitiateMultipartUploadResult", |xml| {
            xml.text("Bucket", &head.bucket);
            xml.text("Key", &head.key);
            xml.text("UploadId", upload.id.simple());
        });
        if let Some(Plan { algorithm, kind }) = plan {
            response.set("x-amz-checksum-algorithm", algorithm.name());
            response.set("x-amz-checksum-type", kind.name());
        }
        Ok(response)
    }

    /// Handles `UploadPart`.
    pub(super) async fn upload_part(&self, mut payload: Payload) -> S3Result<Response> {
        let upload = self.upload()?;
        let number = part_number(self.head)?;

        // Compute the checksum that the upload was created with, even if this request does not send
        // it.
        let info = self.upload_info().await;
        let planned_algorithm = info.as_ref().ok().and_then(Plan::of).map(|plan| plan.algorithm);
        if let Some(algorithm) = planned_algorithm {
            payload.also_compute(algorithm);
        }

        // Guess the part's offset in the object, because a right guess saves the store from hashing
        // the part again when the upload is completed. Assume that the earlier parts are as large
        // as this one: if part 3 has 8 MiB, it begins at 16 MiB. With parts of equal size, that is
        // wrong only for a shorter last part.
        let at = payload.length().unwrap_or(0).saturating_mul(u64::from(number - 1));
        let send = async |writer: &Client, payload: &mut Payload| {
            writer.upload_part(at, payload.length(), payload).await
        };
        let received =
            self.receive(&mut payload, &number.to_string(), info.map(drop), send).await?;

        // Commit the part, unless an earlier attempt already has an answer. `Staged` means that the
        // content has been uploaded, and waits for the command that makes it a part.
        let request_checksum = payload.checksum();
        let answer = match received {
            Received::Staged(writer, content, _memory) => {
                let digests = payload.digests()?;
                let planned_checksum = planned_algorithm.and_then(|it| digests.checksum(it));
                let checksum = planned_checksum.or(request_checksum.clone());
                let mut label = PartLabel::new(number, hex(&digests.md5));
                label.checksum = checksum.as_ref().map(Checksum::to_stored);
                let put = |size, staged| Command::PutPart { upload, label, at, size, staged };
                answer(writer.commit(content, put).await)?
            }
            Received::Answered(answer) => *answer,
        };

        let Answer::Part(part) = answer else { return Err(unexpected()) };
        let stored_checksum = Checksum::from_stored(part.label.checksum.as_deref());
        let mut response = empty(StatusCode::OK).with("etag", &quoted(&part.label.etag));
        for checksum in request_checksum.iter().chain(&stored_checksum) {
            checksum.set_header(&mut response);
        }
        Ok(response)
    }

    /// Handles `CompleteMultipartUpload`, which assembles the object from the parts that `body`
    /// lists.
    pub(super) async fn complete_multipart_upload(&self, body: &[u8]) -> S3Result<Response> {
        let head = self.head;
        let upload = self.upload()?;
        let chosen = parse_completion(body)?;
        let prepared = self.prepare_completion(&upload, chosen).await;
        let computed = prepared.as_ref().ok().and_then(|(_, checksum)| checksum.clone());
        let prepared = prepared.map(|(change, _)| change);
        let Answer::Written(written) = self.change(body, prepared).await? else {
            return Err(unexpected());
        };

        // `computed` is `None` if an earlier attempt has completed the upload, so that its parts
        // are gone. The checksum is then read from the completed object.
        let checksum = match computed {
            Some(checksum) => checksum,
            None => self.checksum_as(&written).await,
        };
        let mut response = document("CompleteMultipartUploadResult", |xml| {
            xml.text("Location", head.url());
            xml.text("Bucket", &head.bucket);
            xml.text("Key", &head.key);
            xml.text("ETag", quoted(&written.etag));
            if let Some(checksum) = checksum {
                checksum.write_with_kind(xml);
            }
        });
        self.set_expiration_of(&mut response, &written).await;
        Ok(response)
    }

    /// Builds the command that completes an upload. Also returns the object's checksum: `None` if
    /// the upload no longer exists, and `Some(None)` if the object gets no checksum.
    async fn prepare_completion(
        &self,
        upload: &Multipart,
        chosen: Vec<ChosenPart>,
    ) -> S3Result<(Change, Option<Option<Checksum>>)> {
        let head = self.head;
        let reader = self.reader(Access::Write);
        let listing = match reader.parts(upload, 0, MAX_PARTS as u64).await.or_s3() {
            // The upload may be gone because an earlier attempt of this request has completed it.
            // Only sending the command can tell.
            Err(error) if error.code == S3ErrorCode::NoSuchUpload => None,
            listing => Some(listing?),
        };
        if let Some(listing) = &listing {
            acl::require_unchanged(head, listing.upload.attributes.has_public_acl())?;
        }

        // A part may be replaced after this check. That is safe: the command lists the ETag (the
        // MD5) of each part, and fails if one differs.
        let checksum = match listing {
            Some(listing) => Some(check_parts(head, &listing, &chosen)?),
            None => None,
        };

        let etag = joined_etag(&chosen);
        let mut completion =
            Completion::new(chosen.into_iter().map(|it| (it.number, it.etag)).collect());
        completion.etag = Some(etag);
        completion.checksum = checksum.as_ref().and_then(Option::as_ref).map(Checksum::to_stored);
        completion.min_part_bytes = MIN_PART;
        let writer = Conditions::of(head, "")?.on(self.writer()?, &upload.name);
        let command = Command::CompleteMultipart { upload: upload.clone(), completion };
        Ok((Change { writer, command, pinned: None }, checksum))
    }

    /// Handles `AbortMultipartUpload`. A header can make it conditional on the time at which the
    /// upload began.
    pub(super) async fn abort_multipart_upload(&self) -> S3Result<Response> {
        let command = Command::AbortMultipart { upload: self.upload()? };
        let prepared = async {
            if let Some(time) = self.head.header("x-amz-if-match-initiated-time")
                && parse_date(time) != Some(seconds(self.upload_info().await?.began))
            {
                return Err(precondition_failed());
            }
            Ok(Change { writer: self.writer()?, command, pinned: None })
        };
        self.change(&[], prepared.await).await?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Handles `ListParts`, which returns one page of the parts that were uploaded so far.
    pub(super) async fn list_parts(&self) -> S3Result<Response> {
        let head = self.head;
        let after = head.number_parameter("part-number-marker")?.unwrap_or(0);
        let after = u32::try_from(after).unwrap_or(u32::MAX);
        let limit = head.number_parameter("max-parts")?.unwrap_or(u64::MAX).min(MAX_LISTING as u64);
        let listing =
            self.reader(Access::Read).parts(&self.upload()?, after, limit).await.or_s3()?;
        let last = listing.parts.last().map(|part| part.label.number);
        Ok(document("ListPartsResult", |xml| {
            xml.text("Bucket", &head.bucket);
            xml.text("Key", &head.key);
            write_plan(xml, &listing.upload);
            xml.text("PartNumberMarker", after);
            xml.text("NextPartNumberMarker", last.unwrap_or(0));
            xml.text("MaxParts", limit);
            xml.text("IsTruncated", listing.more && last.is_some());
            for part in &listing.parts {
                xml.element("Part", |xml| {
                    xml.text("PartNumber", part.label.number);
                    xml.text("LastModified", xml_date(seconds(part.modified)));
                    xml.text("ETag", quoted(&part.label.etag));
                    xml.text("Size", part.size);
                    if let Some(checksum) = Checksum::from_stored(part.label.checksum.as_deref()) {
                        checksum.write(xml);
                    }
                });
            }
        }))
    }

    /// Returns the upload that the request names. A malformed ID is not refused here, but replaced
    /// with the nil UUID, which no upload has. The store can then report a missing permission or
    /// bucket in preference to `NoSuchUpload`.
    fn upload(&self) -> S3Result<Multipart> {
        let id = self.head.parameter("uploadId").ok_or_else(no_such_upload)?;
        Ok(Multipart::new(self.name()?, parse_id(id).unwrap_or_default()))
    }

    /// Looks up the upload, which requires write access. Fails if the request has an ACL that
    /// differs from the upload's.
    pub(super) async fn upload_info(&self) -> S3Result<MultipartInfo> {
        // List zero parts, to get only the description of the upload.
        let info = self.reader(Access::Write).parts(&self.upload()?, 0, 0).await.or_s3()?.upload;
        acl::require_unchanged(self.head, info.attributes.has_public_acl())?;
        Ok(info)
    }
}

impl Plan {
    /// Encodes the plan as `ALGORITHM:KIND`. An unfinished upload has no checksum yet, so the plan
    /// is stored in its checksum attribute, whose usual form is `ALGORITHM:VALUE`.
    fn to_stored(self) -> String {
        Checksum { algorithm: self.algorithm, value: self.kind.name().to_owned() }.to_stored()
    }

    /// Decodes the plan of an upload. Returns `None` if the upload was created without a checksum
    /// algorithm.
    pub(super) fn of(upload: &MultipartInfo) -> Option<Self> {
        let stored = Checksum::from_stored(upload.attributes.checksum.as_deref())?;
        Some(Self { algorithm: stored.algorithm, kind: Kind::named(&stored.value)? })
    }
}

/// Writes the elements that describe an upload in `ListParts` and `ListMultipartUploads`.
pub(super) fn write_plan(xml: &mut Xml, info: &MultipartInfo) {
    xml.text("UploadId", info.upload.id.simple());
    write_owner(xml, "Initiator");
    write_owner(xml, "Owner");
    xml.text("StorageClass", "STANDARD");
    if let Some(Plan { algorithm, kind }) = Plan::of(info) {
        xml.text("ChecksumAlgorithm", algorithm.name());
        xml.text("ChecksumType", kind.name());
    }
}

/// Parses an upload ID, which is a UUID in 32 hexadecimal digits.
pub(super) fn parse_id(text: &str) -> Option<Uuid> {
    unhex(text).map(Uuid::from_bytes)
}

/// Returns the parameter `partNumber`. Fails if it is missing or out of range.
pub(super) fn part_number(head: &Head) -> S3Result<u32> {
    let given = head.parameter("partNumber").and_then(number::<u32>);
    given
        .filter(|given| (1..=MAX_PARTS as u32).contains(given))
        .ok_or_else(|| s3_error!(InvalidArgument, "`partNumber` must be from 1 to {MAX_PARTS}"))
}

impl ChosenPart {
    /// Parses the children of a `Part` element.
    fn parse(parser: &mut Parser<'_>) -> Parsed<Self> {
        let mut part = None;
        let mut etag = None;
        let mut checksum = None;
        parser.for_each_element(|parser, name| match (name, Algorithm::of_element(name)) {
            (b"PartNumber", _) => xml::field(parser, &mut part, number),
            (b"ETag", _) => xml::field(parser, &mut etag, |etag| Some(unquoted(etag))),
            (_, Some(algorithm)) => {
                let value = parser.text()?;
                // Some clients write an empty element for each algorithm that they do not use.
                if value.is_empty() {
                    return Ok(());
                }

                // A part may have only one checksum.
                let previous = checksum.replace(Checksum { algorithm, value });
                if previous.is_some() { Err(Invalid::Structure) } else { Ok(()) }
            }
            _ => Err(Invalid::Structure),
        })?;
        let (number, etag) = part.zip(etag).ok_or(Invalid::Structure)?;
        Ok(Self { number, etag, checksum })
    }
}

/// Parses the body of `CompleteMultipartUpload`. Fails unless it lists at least one part, and the
/// part numbers ascend.
pub(super) fn parse_completion(body: &[u8]) -> S3Result<Vec<ChosenPart>> {
    let mut chosen: Vec<ChosenPart> = Vec::new();
    xml::parse(body, "CompleteMultipartUpload", |parser, name| {
        if name != b"Part" || chosen.len() == MAX_PARTS {
            return Err(Invalid::Structure);
        }
        let part = ChosenPart::parse(parser)?;
        // If a part number is listed twice with different ETags, the client has uploaded that part
        // twice and listed both uploads. Keep the later one, which has replaced the earlier.
        chosen.pop_if(|last| last.number == part.number && last.etag != part.etag);
        chosen.push(part);
        Ok(())
    })?;

    if chosen.is_empty() {
        return Err(s3_error!(MalformedXML, "an upload needs at least one part"));
    }
    if !chosen.is_sorted_by(|part, next| part.number < next.number) {
        return Err(s3_error!(
            InvalidPartOrder,
            "the parts must be listed in ascending order of part number"
        ));
    }
    Ok(chosen)
}

/// Returns the ETag of a multipart object: the MD5 of the parts' MD5s, `-`, and the number of
/// parts.
fn joined_etag(chosen: &[ChosenPart]) -> String {
    // A part that was uploaded through jangada's own API has an ETag that is not an MD5. Use the
    // MD5 of that ETag instead.
    let md5_of = |part: &ChosenPart| unhex(&part.etag).unwrap_or_else(|| md5(part.etag.as_bytes()));
    let part_md5s: Vec<u8> = chosen.iter().flat_map(md5_of).collect();
    format!("{}-{}", hex(&md5(&part_md5s)), chosen.len())
}

/// Verifies a `CompleteMultipartUpload` request against the stored parts in `listing`. Returns the
/// object's checksum, or `None` if neither the upload nor the request asks for one.
fn check_parts(
    head: &Head,
    listing: &PartListing,
    chosen: &[ChosenPart],
) -> S3Result<Option<Checksum>> {
    // Clients repeat the metadata of the upload, but cannot change it any more.
    let repeated = attributes::of_request(head)?;
    let stored_metadata = &listing.upload.attributes.metadata;
    if repeated.metadata.iter().any(|(name, value)| stored_metadata.get(name) != Some(value)) {
        return Err(s3_error!(InvalidArgument, "metadata can only be given when an upload begins"));
    }

    // Each chosen part must match a stored one, and their sizes must add up to the announced size.
    let mut parts = Vec::with_capacity(chosen.len());
    for ChosenPart { number, etag, checksum } in chosen {
        let invalid =
            || s3_error!(InvalidPart, "part {number} is missing, or has another ETag or checksum");
        let index = listing.parts.binary_search_by_key(number, |part| part.label.number);
        let part = &listing.parts[index.map_err(|_| invalid())?];
        let stored_checksum = Checksum::from_stored(part.label.checksum.as_deref());
        let checksum_differs = checksum.is_some() && *checksum != stored_checksum;
        if part.label.etag != *etag || checksum_differs {
            return Err(invalid());
        }
        parts.push((stored_checksum, part.size));
    }
    let size: u64 = parts.iter().map(|(_, size)| size).sum();
    if head.number_header("x-amz-mp-object-size")?.is_some_and(|given| given != size) {
        return Err(s3_error!(InvalidRequest, "the parts have {size} bytes, not as many as given"));
    }

    object_checksum(head, &listing.upload, parts)
}

/// Derives the checksum of a multipart object from the checksum and the size of each of its
/// `parts`, and compares it with the checksum in the request, if there is one. Returns `None` if
/// neither the upload nor the request asks for a checksum.
fn object_checksum(
    head: &Head,
    upload: &MultipartInfo,
    parts: Vec<(Option<Checksum>, u64)>,
) -> S3Result<Option<Checksum>> {
    // Use the algorithm that the upload was created with. If it has none, use the algorithm of the
    // checksum in this request.
    let given = Checksum::given(head)?;
    let kind = Kind::requested(head)?;
    let plan = match (Plan::of(upload), &given) {
        (Some(plan), _) => plan,
        (None, Some(given)) => {
            // Unless a header names the kind, infer it from the form of the given checksum. If the
            // algorithm does not support the inferred kind, use the algorithm's default.
            let inferred_kind = given.algorithm.kind(Some(given.kind())).ok();
            let kind = kind.or(inferred_kind);
            Plan { algorithm: given.algorithm, kind: given.algorithm.kind(kind)? }
        }
        (None, None) => return Ok(None),
    };
    if kind.is_some_and(|kind| kind != plan.kind) {
        return Err(s3_error!(BadDigest, "the upload began with another type of checksum"));
    }

    // Combine the checksums of the parts. Every part must have one with the plan's algorithm.
    let require_algorithm = |(stored, size): (Option<Checksum>, u64)| {
        let checksum = stored.filter(|stored| stored.algorithm == plan.algorithm)?;
        Some((checksum, size))
    };
    let parts: Option<Vec<_>> = parts.into_iter().map(require_algorithm).collect();
    let checksum =
        parts.and_then(|parts| plan.algorithm.join(plan.kind, &parts)).ok_or_else(|| {
            s3_error!(InvalidRequest, "not every part was sent with a {}", plan.algorithm.name())
        })?;
    if let Some(given) = given {
        checksum.verify(&given.value)?;
    }
    Ok(Some(checksum))
}
