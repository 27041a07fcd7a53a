//! The simulation's model of the S3 operations that put, append to, copy and rename an object. Each
//! operation is a random request, together with the responses that are correct for it. `now` is
//! always the latest state of the store.
//!
//! A *transition* is the change that one log entry makes. The closure that is passed to `makes`
//! returns the expected reply if a transition is the requested change, and otherwise `None`.
//! `answers` gives the reply of a request that succeeds without a change. `refuses` and the
//! `needs_` methods give the errors that a state requires. For example, `needs_size` applies the
//! store's size limit and the bucket's quota.

use http::Method;
use jangada_files::Access;
use jangada_s3::internal::signer::xml_date;

use super::checksum::{Algorithm, Checksum, plain_etag};
use super::object::{Object, encode_source, etag, has_attributes, modified, random_attributes};
use super::operation::{NO_SUCH_KEY, Operation};
use super::reply::Expected;
use crate::history::{File, State};
use crate::random::Rng;
use crate::users::names;

/// Generates a `PutObject` that creates or replaces an object.
pub(super) fn put(rng: &mut Rng, now: &State) -> Operation {
    let object = if rng.chance(0.5) { Object::random_from(rng, now) } else { Object::random(rng) };
    let mut put = with_content(rng, now, &object, 0);
    let content = put.request.body.clone();
    let checksum = put.request.checksum.clone();
    let mut attributes = random_attributes(rng, &mut put.request);
    attributes.etag = Some(plain_etag(&content));
    attributes.checksum = checksum.as_ref().map(Checksum::to_stored);
    put.makes(move |transition| {
        let file = transition.writes(&object.name, &content)?;
        has_attributes(file, attributes.clone()).then(|| write_reply(file, checksum.as_ref()))
    })
}

/// Generates a `PutObject` that appends at an offset. The offset must equal the size of the object,
/// and is sometimes wrong on purpose. An append at offset 0 may also create the object.
pub(super) fn append(rng: &mut Rng, now: &State) -> Operation {
    let object = Object::random_from(rng, now);
    let offset = now.file(&object.name).map_or(0, File::size) + u64::from(rng.chance(0.1));
    let mut append = with_content(rng, now, &object, offset);
    append.request.header("x-amz-write-offset-bytes", offset);
    let content = append.request.body.clone();
    let checksum = append.request.checksum.clone();
    let name = object.name.clone();

    append.refuses(move |state| match state.file(&name) {
        Some(file) => (file.size() != offset).then_some((400, "InvalidWriteOffset")),
        None => (offset > 0).then_some(NO_SUCH_KEY),
    });
    append.makes(move |transition| {
        let new = transition.after.file(&object.name)?;
        if !transition.changes_exactly([&object.name]) {
            return None;
        }
        let is_appended = match transition.before.file(&object.name) {
            None => new.content == content && new.attributes.etag == Some(plain_etag(&content)),
            Some(old) => {
                // The file keeps its attributes, except those that describe the old content.
                let mut kept = old.attributes.clone();
                kept.etag = None;
                kept.checksum = None;
                new.version() == (old.uuid, old.revision + 1)
                    && new.content.strip_suffix(&*content) == Some(&old.content)
                    && has_attributes(new, kept)
            }
        };
        is_appended
            .then(|| write_reply(new, checksum.as_ref()).with("x-amz-object-size", new.size()))
    })
}

/// Creates a `PutObject` with a random content, which is to be written at `offset`. The caller adds
/// the expected effect.
fn with_content(rng: &mut Rng, now: &State, object: &Object, offset: u64) -> Operation {
    // Often write the same content again, as a job does that is run twice.
    let content = match now.file(&object.name) {
        Some(file) if file.size() < 1000 && rng.chance(0.5) => file.content.clone(),
        _ => names::content(rng),
    };
    let algorithm = Algorithm::random(rng);
    let mut put = Operation::on(Method::PUT, object);
    let size = offset + content.len() as u64;
    put.request.content(rng, content, algorithm);
    put.random_conditions(rng, now, "", object);
    put.needs_size(move |_| Some(size));
    put
}

/// Returns the expected reply to a write that has produced `file`.
fn write_reply(file: &File, checksum: Option<&Checksum>) -> Expected {
    Expected::status(200).with("etag", etag(file)).with_checksum(Algorithm::header, checksum)
}

/// Generates a `CopyObject`, which sometimes replaces the attributes or asks for a new checksum.
pub(super) fn copy(rng: &mut Rng, now: &State) -> Operation {
    let target = Object::random(rng);
    let algorithm = Algorithm::random(rng);
    let mut copy = Operation::on(Method::PUT, &target);
    let source = copy.random_source(rng, now);
    copy.random_conditions(rng, now, "", &target);
    let replacement = rng.chance(0.4).then(|| {
        random_attributes(rng, copy.request.header("x-amz-metadata-directive", "REPLACE"))
    });

    // Copying an object onto itself is refused unless it sets the metadata or the checksum.
    if let Some(algorithm) = algorithm {
        copy.request.header("x-amz-checksum-algorithm", algorithm.name);
    } else if replacement.is_none() && source.name == target.name {
        copy.refuses_if((400, "InvalidRequest"), |_| true);
    }

    let name = source.name.clone();
    copy.needs_size(move |state| state.file(&name).map(File::size));
    copy.makes(move |transition| {
        let old = transition.before.file(&source.name)?;
        let new = transition.writes(&target.name, &old.content)?;
        let checksum = algorithm.map(|it| it.checksum(&old.content));

        // The copy keeps the source's ETag and checksum, unless the request names an algorithm.
        let mut attributes = replacement.as_ref().unwrap_or(&old.attributes).clone();
        (attributes.etag, attributes.checksum) = match &checksum {
            Some(checksum) => (Some(plain_etag(&old.content)), Some(checksum.to_stored())),
            None => (old.attributes.etag.clone(), old.attributes.checksum.clone()),
        };
        // The tags come from the source even if the metadata is replaced. The ACL is not copied.
        // `has_settings` says whether the feature level supports tags and ACLs.
        if transition.before.has_settings() {
            attributes.set_tags(&old.attributes.tags()).ok()?;
            attributes.set_public_acl(false);
        }

        let expected = Expected::status(200)
            .with("ETag", etag(new))
            .with("LastModified", xml_date(modified(new)))
            .with_checksum(Algorithm::element, checksum.as_ref());
        has_attributes(new, attributes).then_some(expected)
    })
}

/// Generates a `RenameObject` within one bucket.
pub(super) fn rename(rng: &mut Rng, now: &State) -> Operation {
    let source = Object::random_from(rng, now);
    let target = Object::random_in(rng, source.bucket);
    let mut rename = Operation::on(Method::PUT, &target);

    // Clients name the source as `KEY`, `/KEY` or `/BUCKET/KEY`.
    let key = source.key();
    let spelling = names::one_of(rng, &[key, &format!("/{key}"), &format!("/{}", source.name)]);
    rename.request.parameter("renameObject", "");
    rename.request.header("x-amz-rename-source", encode_source(rng, &spelling));
    if rng.chance(0.5) {
        rename.request.header("x-amz-client-token", rng.uuid());
    }
    rename.needs_object(&source);
    rename.random_conditions(rng, now, "x-amz-rename-source-", &source);
    rename.random_conditions(rng, now, "", &target);

    // Renaming an object to its own name succeeds without a change.
    let is_same_name = source.name == target.name;
    rename.answers(move |_| is_same_name.then(|| Expected::status(200))).makes(move |transition| {
        let old = transition.before.file(&source.name)?;
        let new = transition.after.file(&target.name)?;
        let is_moved = transition.changes_exactly([&source.name, &target.name])
            && transition.after.file(&source.name).is_none()
            && (new.uuid, &new.content, &new.attributes)
                == (old.uuid, &old.content, &old.attributes);
        is_moved.then(|| Expected::status(200))
    })
}

impl Operation {
    /// Draws and returns the object that this request copies from. Adds the source's header and its
    /// requirements to the operation, sometimes with preconditions on the source.
    pub(super) fn random_source(&mut self, rng: &mut Rng, now: &State) -> Object {
        let source = Object::random_from(rng, now);
        let (start, end) = *rng.pick(&[("", ""), ("/", ""), ("", "?versionId=null")]);
        let path = encode_source(rng, &source.name);
        self.request.header("x-amz-copy-source", format!("{start}{path}{end}"));
        self.needs_bucket(source.bucket, Access::Read);
        self.needs_object(&source);
        self.random_conditions(rng, now, "x-amz-copy-source-", &source);
        source
    }
}
