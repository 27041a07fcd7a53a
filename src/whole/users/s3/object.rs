//! Helpers for the simulation's model of S3: how the files of the store appear as objects, and
//! random buckets, keys and attributes for requests.

use jangada_files::Attributes;
use jangada_s3::internal::signer::encode;

use super::reply::METADATA;
use super::request::Request;
use crate::history::{File, State};
use crate::random::Rng;
use crate::users::names::{self, BUCKET};

/// A bucket that has at most a few files, so that it often appears and disappears.
pub(super) const SMALL_BUCKET: &str = "shared.old";

/// The bucket and key of an object, which need not exist.
#[derive(Clone)]
pub(super) struct Object {
    pub(super) bucket: &'static str,
    /// The name of the object's file in the store: `BUCKET/KEY`.
    pub(super) name: String,
}

impl Object {
    /// Returns whether anonymous requests may read the object.
    pub(super) fn is_public(&self, state: &State) -> bool {
        let settings = state.settings(self.bucket);
        let file = state.file(&self.name);
        settings.public_read.iter().any(|it| self.key().starts_with(it))
            || (settings.public_acls && file.is_some_and(|it| it.attributes.has_public_acl()))
    }

    pub(super) fn random(rng: &mut Rng) -> Self {
        let bucket = random_bucket(rng);
        Self::random_in(rng, bucket)
    }

    pub(super) fn random_in(rng: &mut Rng, bucket: &'static str) -> Self {
        let key = if bucket == BUCKET { names::key(rng) } else { "a".to_owned() };
        Self { bucket, name: format!("{bucket}/{key}") }
    }

    /// Draws an object that is likely to exist.
    pub(super) fn random_from(rng: &mut Rng, state: &State) -> Self {
        let mut object = Self::random(rng);
        let prefix = format!("{}/", object.bucket);
        // An S3 key has 1 to 1024 bytes.
        let is_object = |name: &&str| (1..=1024).contains(&(name.len() - prefix.len()));
        let existing: Vec<_> =
            state.files_in(&prefix).map(|(name, _)| name).filter(is_object).collect();
        if !existing.is_empty() && rng.chance(0.7) {
            object.name = names::one_of(rng, &existing);
        }
        object
    }

    pub(super) fn key(&self) -> &str {
        &self.name[self.bucket.len() + 1..]
    }
}

pub(super) fn random_bucket(rng: &mut Rng) -> &'static str {
    if rng.chance(0.1) { SMALL_BUCKET } else { BUCKET }
}

/// Returns whether `bucket` exists in `state`, which it does if it has any file or any settings.
pub(crate) fn has_bucket(state: &State, bucket: &str) -> bool {
    state.files_in(&record(bucket)).next().is_some() || state.buckets.contains_key(bucket)
}

/// Returns the name of a bucket's *record*, the empty file that keeps the bucket in existence while
/// it has no objects. That name is also the prefix of all files in the bucket.
pub(super) fn record(bucket: &str) -> String {
    format!("{bucket}/")
}

/// Percent-encodes the source of a copy or a rename. Clients encode a space as `+` or as `%20`.
pub(super) fn encode_source(rng: &mut Rng, source: &str) -> String {
    encode(source).replace("%20", if rng.chance(0.5) { "+" } else { "%20" })
}

/// Draws attributes, and adds their headers to a request.
pub(super) fn random_attributes(rng: &mut Rng, request: &mut Request) -> Attributes {
    let mut attributes = Attributes::default();
    if rng.chance(0.5) {
        let content_type = attributes.content_type.insert(names::odd_content_type(rng));
        request.header("content-type", content_type);
        attributes.metadata = names::metadata(rng);
    }
    if rng.chance(0.05) {
        attributes.metadata.insert("place".to_owned(), "São Luís".to_owned());
    }
    for (name, value) in &attributes.metadata {
        request.header(&format!("{METADATA}{name}"), value);
    }
    if rng.chance(0.2) {
        let (name, value) = *rng.pick(&[
            ("cache-control", "no-cache, max-age=0"),
            ("content-disposition", "attachment; filename=\"a b\""),
            ("content-language", "pt"),
            ("expires", "0"),
        ]);
        request.header(name, value);
        attributes.headers.insert(name.to_owned(), value.to_owned());
    }
    attributes
}

/// Returns whether a file has these attributes, apart from its modification time, which the leader
/// chooses.
pub(super) fn has_attributes(file: &File, mut attributes: Attributes) -> bool {
    attributes.modified = file.attributes.modified;
    file.attributes == attributes
}

/// Returns the ETag of a file, in quotes. A file that has no stored ETag gets one that consists of
/// its UUID and its revision.
pub(super) fn etag(file: &File) -> String {
    let of_version = || format!("{}-{}", file.uuid.simple(), file.revision);
    quoted(&file.attributes.etag.clone().unwrap_or_else(of_version))
}

pub(super) fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}

/// Returns the modification time of a file in seconds since 1970, or 0 if it has none.
pub(super) fn modified(file: &File) -> u64 {
    file.attributes.modified.map_or(0, |time| time.seconds().max(0).unsigned_abs())
}
