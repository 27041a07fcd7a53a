//! The simulation's model of the S3 operations that read an object, a range or a part of it, or its
//! attributes. Each operation is a random request, together with the responses that are correct for
//! it. `now` is always the latest state of the store.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Method;
use jangada_s3::internal::signer::http_date;

use super::checksum::{Algorithm, Checksum};
use super::conditions::{Conditions, PRECONDITION_FAILED, random_etag};
use super::object::{Object, etag, modified};
use super::operation::Operation;
use super::reply::{Expected, METADATA, Refusal};
use super::request::Request;
use crate::history::{File, State};
use crate::random::Rng;

/// Which bytes of an object a request wants.
#[derive(Clone, Copy)]
enum Wanted {
    Whole,
    /// From the first offset up to, but not including, the second.
    Between(u64, u64),
    /// This many bytes at the end.
    Last(u64),
    /// The part with this number, counted from 1.
    Part(usize),
}

impl Wanted {
    /// Draws the bytes to read from an object of this size, and adds them to `request`.
    fn random(rng: &mut Rng, size: u64, request: &mut Request) -> Self {
        // The offset and the length may reach beyond the end of the object.
        let first = rng.below(size + 2);
        let length = rng.below(size + 2);
        let (wanted, range) = match rng.below(8) {
            0 => (Self::Between(first, first + length + 1), format!("{first}-{}", first + length)),
            1 => (Self::Between(first, u64::MAX), format!("{first}-")),
            2 => (Self::Last(length), format!("-{length}")),
            3 => {
                let number = *rng.pick(&[1, 1, 2]);
                request.parameter("partNumber", number);
                return Self::Part(number);
            }
            _ => return Self::Whole,
        };
        request.header("range", format!("bytes={range}"));
        wanted
    }

    /// Returns the offsets of the wanted bytes in `file`, or the error if the file lacks them.
    fn range(self, file: &File) -> Result<Range<u64>, Refusal> {
        let size = file.size();
        let range = match self {
            Self::Whole => return Ok(0..size),
            // An object that was not uploaded in parts counts as a single part.
            Self::Part(1) if file.parts.is_empty() => return Ok(0..size),
            Self::Part(number) => {
                let part = file.parts.get(number - 1).ok_or((416, "InvalidPartNumber"))?;
                let start: u64 = file.parts[..number - 1].iter().map(|it| it.size).sum();
                return Ok(start..start + part.size);
            }
            Self::Between(start, end) => start..end.min(size),
            Self::Last(length) => size.saturating_sub(length)..size,
        };
        if range.is_empty() { Err((416, "InvalidRange")) } else { Ok(range) }
    }

    /// Returns the checksum of the wanted bytes, if the store has one.
    fn checksum(self, file: &File) -> Option<Checksum> {
        let whole = Checksum::from_stored(&file.attributes.checksum)?;
        match self {
            Self::Part(number) if !file.parts.is_empty() => {
                Checksum::from_stored(&file.parts[number - 1].checksum)
            }
            Self::Whole | Self::Part(_) => Some(whole),
            Self::Between(..) | Self::Last(_) => None,
        }
    }
}

/// Generates a `GetObject` or `HeadObject` operation.
pub(super) fn get(rng: &mut Rng, now: &State) -> Operation {
    let object = Object::random_from(rng, now);
    let is_head = rng.chance(0.25);
    let mut get = Operation::on(if is_head { Method::HEAD } else { Method::GET }, &object);
    // This tells the model that the key needs no right to the bucket if the object is public.
    get.downloads = Some(object.clone());

    // Choose the bytes to read, and the options of the request.
    let file = now.file(&object.name);
    let request = &mut get.request;
    let wanted = Wanted::random(rng, file.map_or(0, File::size), request);
    let has_range = matches!(wanted, Wanted::Between(..) | Wanted::Last(_));
    let if_range = (has_range && rng.chance(0.2)).then(|| random_etag(rng, file));
    let wants_checksum = rng.chance(0.5);
    let type_override = rng.chance(0.1).then_some("text/csv");
    if let Some(etag) = &if_range {
        request.header("if-range", etag);
    }
    if let Some(content_type) = type_override {
        request.parameter("response-content-type", content_type);
    }
    if wants_checksum {
        request.header("x-amz-checksum-mode", "ENABLED");
    }

    if matches!(wanted, Wanted::Part(_)) {
        // Unlike a range, a part number is checked before the conditions are evaluated.
        let name = object.name.clone();
        get.refuses(move |state| wanted.range(state.file(&name)?).err());
    }

    with_read_outcome(get, rng, now, object, move |file| {
        // If the ETag in `If-Range` is outdated, the whole object is sent.
        let has_changed = if_range.as_ref().is_some_and(|it| *it != etag(file));
        let wanted = if has_changed { Wanted::Whole } else { wanted };
        let Range { start, end } = wanted.range(file)?;

        let is_partial = !matches!(wanted, Wanted::Whole) && start < end;
        let range = is_partial.then(|| format!("bytes {start}-{}/{}", end - 1, file.size()));
        let content_type = type_override.or(file.attributes.content_type.as_deref());
        let checksum = if wants_checksum { wanted.checksum(file) } else { None };
        let sent = if is_head { 0..0 } else { start as usize..end as usize };
        Ok(with_headers(Expected::status(if is_partial { 206 } else { 200 }), file)
            .with("content-type", content_type.unwrap_or("binary/octet-stream"))
            .with("content-length", end - start)
            .with_all("content-range", range)
            .with_checksum(Algorithm::header, checksum.as_ref())
            .with_body(file.content.slice(sent)))
    })
}

/// Adds the file's ETag, stored headers and metadata to `expected`. Metadata that is not ASCII is
/// encoded as in RFC 2047.
fn with_headers(mut expected: Expected, file: &File) -> Expected {
    for name in ["cache-control", "content-disposition", "content-language", "expires"] {
        expected = expected.with_all(name, file.attributes.headers.get(name));
    }
    let metadata = file.attributes.metadata.iter().map(|(name, value)| {
        if value.is_ascii() {
            format!("{name}={}", value.trim())
        } else {
            format!("{name}==?UTF-8?B?{}?=", BASE64.encode(value))
        }
    });
    expected.with("etag", etag(file)).with_all(METADATA, metadata)
}

/// Generates a `GetObjectAttributes` operation.
pub(super) fn attributes(rng: &mut Rng, now: &State) -> Operation {
    let object = Object::random_from(rng, now);
    let mut get = Operation::on(Method::GET, &object);
    get.request.parameter("attributes", "");
    get.request.header("x-amz-object-attributes", "ETag,Checksum,ObjectParts,ObjectSize");
    with_read_outcome(get, rng, now, object, |file| {
        let checksum = Wanted::Whole.checksum(file);
        Ok(Expected::status(200)
            .with("ETag", etag(file).trim_matches('"'))
            .with("ObjectSize", file.size())
            .with_all("ObjectParts/Part/Size", file.parts.iter().map(|it| it.size))
            .with_checksum(|it| format!("Checksum/{}", it.element()), checksum.as_ref()))
    })
}

/// Adds random preconditions and the expected outcome to an operation that reads an object. `read`
/// gives the reply if the preconditions hold.
fn with_read_outcome(
    mut operation: Operation,
    rng: &mut Rng,
    now: &State,
    object: Object,
    read: impl Fn(&File) -> Result<Expected, Refusal> + Clone + 'static,
) -> Operation {
    let conditions = Conditions::random(rng, now.file(&object.name), "", &mut operation.request);
    operation.needs_object(&object);

    // Compute the reply or the error for a state. The result is `None` if the object is missing,
    // which `needs_object` covers. The object must match `conditions.is`, such as `If-Match`. If it
    // matches `conditions.is_not`, such as `If-None-Match`, the reply is 304 (Not Modified).
    let outcome_in = move |state: &State| {
        let file = state.file(&object.name)?;
        let outcome = if conditions.is.iter().any(|it| !it.includes(file)) {
            Err(PRECONDITION_FAILED)
        } else if conditions.is_not.iter().any(|it| it.includes(file)) {
            Ok(Expected::status(304).with("etag", etag(file)))
        } else {
            read(file)
        };
        Some(outcome.map(|it| it.with("last-modified", http_date(modified(file)))))
    };
    let answer = outcome_in.clone();
    operation.refuses(move |state| outcome_in(state)?.err());
    operation.answers(move |state| answer(state)?.ok())
}
