//! The simulation's model of S3's multipart uploads. A simulated user sends, copies, replaces and
//! lists parts, and then completes, aborts or abandons the upload. Each request is an `Operation`,
//! which also specifies the correct responses.
//!
//! `refuses` gives the error that a state of the store requires, and `answers` the reply of a
//! request that changes nothing. `makes` recognizes the *transition*, the step from one state to
//! the next, that a request must cause.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use http::Method;
use jangada_files::{Attributes, PartInfo};
use uuid::Uuid;

use super::User;
use super::checksum::{Algorithm, Checksum, joined_etag, plain_etag};
use super::conditions::Conditions;
use super::object::{Object, has_attributes, quoted, random_attributes};
use super::operation::Operation;
use super::reply::{Expected, Refusal};
use crate::history::{File, State};
use crate::random::Rng;
use crate::users::names;
use crate::violation::Check;

/// The minimum size of any part but the last, in bytes. It is so large that few simulated uploads
/// have two parts.
const MIN_PART: usize = 5 << 20;
/// A random content of at least this many bytes is assumed to be unique.
const UNIQUE_BYTES: usize = 16;
const NO_SUCH_UPLOAD: Refusal = (404, "NoSuchUpload");

/// A multipart upload that the user has begun.
struct Upload {
    id: Uuid,
    object: Object,
    attributes: Attributes,
    algorithm: Option<Algorithm>,
    /// Whether the object's checksum is computed from the checksums of its parts, rather than from
    /// its whole content.
    is_composite: bool,
    /// Whether a completion has been generated already, so that the next one is a repetition.
    has_tried_to_complete: Cell<bool>,
}

/// The bytes that a part is copied from.
#[derive(Clone)]
struct Source {
    name: String,
    range: Option<Range<usize>>,
}

impl User<'_> {
    /// Begins an upload, stores a few parts, and then lists, completes, aborts or abandons it.
    pub(super) async fn upload_in_parts(&mut self) -> Check {
        let Some(upload) = self.begin_upload().await? else { return Ok(()) };
        let history = &self.cluster.history;
        // The content of each stored part, by part number.
        let mut parts = BTreeMap::new();

        // Parts before the last must have the minimum size, which is expensive. So only a few
        // uploads begin with such a part.
        let is_large = self.rng.chance(0.01);
        if is_large {
            let size = MIN_PART + *self.rng.pick(&[0, 1, 1000]);
            let content = self.rng.bytes(size);
            if let Some(stored) = self.put_part(&upload, 1, content).await? {
                parts.insert(1, stored);
            }
        }

        // Send or copy a few more parts. They may replace each other, but not the large first part.
        for _ in 0..self.rng.range(1..4) {
            let number = *self.rng.pick(&[1, 1, 2, 9999]) + u32::from(is_large);
            // Sometimes add 16 KiB, so that the simulation can corrupt the part. It corrupts data
            // on the disk, and a snapshot keeps a part there only if the part exceeds that size.
            let size = names::size(self.rng) + *self.rng.pick(&[0, 0, 0, 16 << 10]);
            let content = self.rng.bytes(size);
            let stored = if self.rng.chance(0.6) {
                self.put_part(&upload, number, content).await?
            } else {
                self.copy_part(&upload, number).await?
            };
            let Some(content) = stored else { break };
            parts.insert(number, content);
        }

        // Usually leave out the parts that would get the completion refused as `EntityTooSmall`.
        while parts.len() > 1 + usize::from(is_large) && self.rng.chance(0.9) {
            parts.pop_last();
        }

        // List, complete or abort the upload. Later steps may find that it has ended already.
        for _ in 0..self.rng.below(4) {
            let operation = match self.rng.below(8) {
                0 => upload.abort(),
                1 => {
                    // Resend one of the user's earlier writes, like a delayed retry.
                    self.repeat().await?;
                    continue;
                }
                2..7 if !parts.is_empty() => upload.complete(self.rng, &history.latest(), &parts),
                _ => upload.list_parts(self.rng),
            };
            self.call(operation).await?;
        }
        Ok(())
    }

    /// Sends a `CreateMultipartUpload`. Returns the upload, or `None` if the request did not
    /// succeed.
    async fn begin_upload(&mut self) -> Check<Option<Rc<Upload>>> {
        let object = Object::random(self.rng);
        let algorithm = Algorithm::random(self.rng);
        let mut begin = Operation::on(Method::POST, &object);
        let attributes = random_attributes(self.rng, begin.request.parameter("uploads", ""));

        // CRC32 and CRC32C can cover the parts or the whole object. CRC64NVME always covers the
        // whole object, and the other algorithms always the parts.
        let is_composite = match algorithm.map(|it| it.name) {
            Some("CRC32" | "CRC32C") => self.rng.chance(0.5),
            name => name != Some("CRC64NVME"),
        };
        if let Some(algorithm) = algorithm {
            let kind = if is_composite { "COMPOSITE" } else { "FULL_OBJECT" };
            begin.request.header("x-amz-checksum-algorithm", algorithm.name);
            begin.request.header("x-amz-checksum-type", kind);
        }

        // The reply must name the upload that the request has created.
        let name = object.name.clone();
        let begin = begin.makes(move |transition| {
            let mut uploads = transition.after.uploads.values().map(|it| &it.upload.upload);
            let new = uploads.find(|upload| !transition.before.uploads.contains_key(&upload.id))?;
            (new.name == name).then(|| Expected::status(200).with("UploadId", new.id.simple()))
        });

        let id = self.call(begin).await?.and_then(|reply| reply.last("UploadId").parse().ok());
        Ok(id.map(|id| {
            Rc::new(Upload {
                id,
                object,
                attributes,
                algorithm,
                is_composite,
                has_tried_to_complete: false.into(),
            })
        }))
    }

    /// Sends a part, and returns its content if it was stored.
    async fn put_part(
        &mut self,
        upload: &Rc<Upload>,
        number: u32,
        content: Bytes,
    ) -> Check<Option<Bytes>> {
        let mut put = upload.operation(Method::PUT);
        let sent = content.clone();
        let algorithm = upload.algorithm.filter(|_| self.rng.chance(0.8));
        put.request.content(self.rng, content.clone(), algorithm);
        // If no other call sends this content, the user can check that a retry does not store the
        // part a second time.
        put.is_unique = content.len() >= UNIQUE_BYTES;
        let put = upload.with_stored_part(put, number, ("etag", Algorithm::header), move |_| {
            Some(sent.clone())
        });
        Ok(self.call(put).await?.map(|_| content))
    }

    /// Copies a part, and returns its content if it was stored.
    async fn copy_part(&mut self, upload: &Rc<Upload>, number: u32) -> Check<Option<Bytes>> {
        let mut copy = upload.operation(Method::PUT);
        let now = self.cluster.history.latest();
        let mut source = Source { name: copy.random_source(self.rng, &now).name, range: None };

        // Often copy only a range, which may end one byte beyond the source.
        if self.rng.chance(0.6) {
            let last = self.rng.below(now.file(&source.name).map_or(0, File::size) + 1);
            let first = self.rng.below(last + 1);
            copy.request.header("x-amz-copy-source-range", format!("bytes={first}-{last}"));
            source.range = Some(first as usize..last as usize + 1);
            let name = source.name.clone();
            let is_too_short =
                move |state: &State| state.file(&name).is_some_and(|file| file.size() <= last);
            copy.refuses_if((400, "InvalidRange"), is_too_short);
        }

        let read = move |state: &State| source.read(state);
        let copy =
            upload.with_stored_part(copy, number, ("ETag", Algorithm::element), read.clone());
        let Some(reply) = self.call(copy).await? else { return Ok(None) };

        // The source may have changed during the call. The ETag reveals which version was copied.
        let states = self.cluster.history.states_since(now.index);
        let mut versions = states.iter().filter_map(|it| read(it));
        Ok(versions.find(|it| quoted(&plain_etag(it)) == reply.last("ETag")))
    }
}

impl Source {
    /// Returns the bytes to copy, or `None` if the source is missing or too short in `state`.
    fn read(&self, state: &State) -> Option<Bytes> {
        let content = &state.file(&self.name)?.content;
        let range = self.range.clone().unwrap_or(0..content.len());
        (range.end <= content.len()).then(|| content.slice(range))
    }
}

impl Upload {
    fn part<'a>(&self, state: &'a State, number: u32) -> Option<&'a PartInfo> {
        state.uploads.get(&self.id)?.parts.iter().find(|it| it.label.number == number)
    }

    /// Creates an operation on this upload, which must be refused once the upload has ended.
    fn operation(&self, method: Method) -> Operation {
        let mut operation = Operation::on(method, &self.object);
        let id = self.id;
        operation.request.parameter("uploadId", id.simple());
        operation.refuses_if(NO_SUCH_UPLOAD, move |state| !state.uploads.contains_key(&id));
        operation
    }

    /// Adds the part number and the expected effect to an operation that stores the part `number`.
    /// `content` returns the part's bytes, which for a copy depend on the state of the store.
    /// `etag_field` and `checksum_field` name the fields of the reply that have the ETag and the
    /// checksum.
    fn with_stored_part(
        self: &Rc<Self>,
        mut operation: Operation,
        number: u32,
        (etag_field, checksum_field): (&'static str, fn(Algorithm) -> String),
        content: impl Fn(&State) -> Option<Bytes> + Clone + 'static,
    ) -> Operation {
        let id = self.id;
        let this = Rc::clone(self);
        let new_content = content.clone();
        operation.request.parameter("partNumber", number);

        // The size limit applies to all parts together, without the part that this one replaces.
        operation.needs_size(move |state| {
            let parts = state.uploads.get(&id).into_iter().flat_map(|it| &it.parts);
            let others: u64 = parts.filter(|it| it.label.number != number).map(|it| it.size).sum();
            Some(others + new_content(state)?.len() as u64)
        });

        // The expected reply for a state in which the part has the requested content.
        let reply_if_stored = move |state: &State| {
            let part = this.part(state, number)?;
            let content = content(state)?;
            let etag = plain_etag(&content);
            let checksum = this.algorithm.map(|it| it.checksum(&content));
            let expected = Expected::status(200).with(etag_field, quoted(&etag));
            (part.label.etag == etag)
                .then(|| expected.with_checksum(checksum_field, checksum.as_ref()))
        };

        // Normally the request causes a transition that changes the part. But if an equal part was
        // stored at the same instant, even the part's time stays the same, and the state does not
        // change. So the request may also succeed without a transition.
        let this = Rc::clone(self);
        operation.answers(reply_if_stored.clone()).makes(move |transition| {
            let is_new =
                this.part(&transition.before, number) != this.part(&transition.after, number);
            if is_new { reply_if_stored(&transition.after) } else { None }
        })
    }

    fn list_parts(&self, rng: &mut Rng) -> Operation {
        let id = self.id;
        let after = rng.below(3) as u32;
        let limit = rng.range(1..4) as usize;
        let mut list = self.operation(Method::GET);
        list.request.parameter("part-number-marker", after).parameter("max-parts", limit);
        list.answers(move |state| {
            let all = state.uploads.get(&id)?.parts.iter().filter(|it| it.label.number > after);
            let page = || all.clone().take(limit);
            let expected = Expected::status(200)
                .with_all("Part/PartNumber", page().map(|it| it.label.number))
                .with_all("Part/ETag", page().map(|it| quoted(&it.label.etag)))
                .with_all("Part/Size", page().map(|it| it.size));
            Some(expected.with("IsTruncated", all.count() > limit))
        })
    }

    fn abort(&self) -> Operation {
        let id = self.id;
        self.operation(Method::DELETE).makes(move |transition| {
            // Unlike a completion, an abort ends the upload without changing any file.
            let is_aborted =
                !transition.after.uploads.contains_key(&id) && transition.names.is_empty();
            is_aborted.then(|| Expected::status(204))
        })
    }

    /// Generates a `CompleteMultipartUpload` operation. A repeated completion succeeds, whatever
    /// its preconditions, as long as the object exists.
    fn complete(
        self: &Rc<Self>,
        rng: &mut Rng,
        now: &State,
        parts: &BTreeMap<u32, Bytes>,
    ) -> Operation {
        let contents: Vec<&[u8]> = parts.values().map(|it| &it[..]).collect();
        let whole = contents.concat();
        let etag = joined_etag(&contents);
        let checksum = self.algorithm.map(|it| {
            if self.is_composite { it.composite(&contents) } else { it.checksum(&whole) }
        });

        // Build the request, sometimes with the checksum and the size that the object must have.
        let mut complete = Operation::on(Method::POST, &self.object);
        let request = complete.request.parameter("uploadId", self.id.simple());
        let listed: String = parts.iter().map(|(number, it)| self.to_xml(*number, it)).collect();
        request.body =
            format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>").into();
        if let Some(checksum) = &checksum
            && rng.chance(0.5)
        {
            request.header(&checksum.algorithm.header(), &checksum.value);
            request.header("x-amz-mp-object-size", whole.len());
        }
        let conditions = Conditions::random(rng, now.file(&self.object.name), "", request);
        self.add_rules_of_completion(&mut complete, parts, conditions);

        // The first completion creates the object. A repeated one may succeed without a change.
        let mut attributes = self.attributes.clone();
        attributes.checksum = checksum.as_ref().map(Checksum::to_stored);
        let reply = Expected::status(200).with("ETag", quoted(attributes.etag.insert(etag)));
        let is_repeated = self.has_tried_to_complete.replace(true);
        if is_repeated {
            let this = Rc::clone(self);
            let reply = reply.clone();
            complete = complete.answers(move |it| this.is_completed(it).then(|| reply.clone()));
        }
        let reply = reply.with_checksum(Algorithm::element, checksum.as_ref());
        let name = self.object.name.clone();
        complete.makes(move |transition| {
            let file = transition.writes(&name, &whole)?;
            has_attributes(file, attributes.clone()).then(|| reply.clone())
        })
    }

    /// Adds the errors with which a completion must be refused.
    fn add_rules_of_completion(
        self: &Rc<Self>,
        complete: &mut Operation,
        parts: &BTreeMap<u32, Bytes>,
        conditions: Conditions,
    ) {
        // Only the last part may be smaller than the minimum.
        let has_small_part = parts.values().rev().skip(1).any(|it| it.len() < MIN_PART);
        complete.refuses_if((400, "EntityTooSmall"), move |_| has_small_part);

        let id = self.id;
        let size = parts.values().map(|it| it.len() as u64).sum();
        complete.needs_size(move |state| state.uploads.get(&id).map(|_| size));

        // The preconditions must hold, unless this upload has already been completed.
        let this = Rc::clone(self);
        complete.refuses(move |state| {
            if this.is_completed(state) {
                return None;
            }
            conditions.refusal(state.file(&this.object.name))
        });

        // Each listed part must be stored with its ETag. All listed parts were stored earlier, so a
        // missing one means that the upload has ended. That is an error, unless it was completed.
        for (&number, content) in parts {
            let this = Rc::clone(self);
            let etag = plain_etag(content);
            complete.refuses(move |state| match this.part(state, number) {
                Some(part) => (part.label.etag != etag).then_some((400, "InvalidPart")),
                None => (!this.is_completed(state)).then_some(NO_SUCH_UPLOAD),
            });
        }
    }

    /// Returns whether the object in `state` was created by this upload. Such a file has the
    /// upload's ID as its UUID.
    fn is_completed(&self, state: &State) -> bool {
        state.file(&self.object.name).is_some_and(|it| it.uuid == self.id && !it.parts.is_empty())
    }

    /// Returns the element that lists a part in the body of `CompleteMultipartUpload`.
    fn to_xml(&self, number: u32, content: &[u8]) -> String {
        let checksum = self.algorithm.map_or_else(String::new, |it| {
            format!("<{0}>{1}</{0}>", it.element(), it.checksum(content).value)
        });
        let etag = quoted(&plain_etag(content));
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag>{checksum}</Part>")
    }
}
