//! Generates the conditional headers of simulated S3 requests, and models how a server must
//! evaluate them (RFC 9110, section 13).

use jangada_s3::internal::signer::http_date;

use super::object::{Object, etag, modified, quoted};
use super::operation::{NO_SUCH_KEY, Operation};
use super::reply::Refusal;
use super::request::Request;
use crate::history::{File, State};
use crate::random::Rng;

pub(super) const PRECONDITION_FAILED: Refusal = (412, "PreconditionFailed");

/// The upper limit for the date in a generated condition, in seconds since 1970.
const LATEST: u64 = 1 << 32;

/// The preconditions of a request.
#[derive(Clone, Default)]
pub(super) struct Conditions {
    /// What the object must match: `If-Match` or `If-Unmodified-Since`.
    pub(super) is: Option<Version>,
    /// What the object must not match: `If-None-Match` or `If-Modified-Since`.
    pub(super) is_not: Option<Version>,
}

/// The versions of an object that a conditional header names.
#[derive(Clone)]
pub(super) enum Version {
    Any,
    Etag(String),
    /// Any version that was written up to this second.
    Until(u64),
}

impl Conditions {
    /// Draws preconditions, usually none, and adds their headers to `request`. `current` is the
    /// object's current file. `prefix` goes before each header name, for conditions on the source
    /// of a copy.
    pub(super) fn random(
        rng: &mut Rng,
        current: Option<&File>,
        prefix: &str,
        request: &mut Request,
    ) -> Self {
        let mut maybe_add = |chance, etag_header, date_header| {
            if !rng.chance(chance) {
                return None;
            }
            let version = Version::random(rng, current);
            let (name, value) = match &version {
                Version::Any => (etag_header, "*".to_owned()),
                // Sometimes send a list of ETags, of which the first matches nothing.
                Version::Etag(etag) if rng.chance(0.2) => (etag_header, format!("\"0\", {etag}")),
                Version::Etag(etag) => (etag_header, etag.clone()),
                Version::Until(time) => (date_header, http_date(*time)),
            };
            request.header(&format!("{prefix}{name}"), value);
            Some(version)
        };
        let is = maybe_add(0.2, "if-match", "if-unmodified-since");
        let is_not = maybe_add(0.1, "if-none-match", "if-modified-since");
        Self { is, is_not }
    }

    /// Returns the error with which these preconditions make a write fail, if any. `file` is the
    /// object, or `None` if it is missing.
    pub(super) fn refusal(&self, file: Option<&File>) -> Option<Refusal> {
        let Some(file) = file else {
            // Every header but `If-None-Match` requires the object to exist.
            let needs_file = self.is.is_some() || matches!(self.is_not, Some(Version::Until(_)));
            return needs_file.then_some(NO_SUCH_KEY);
        };

        // A file that was written at a low feature level has no modification time, and passes every
        // date condition. Its time counts as 0, which satisfies `If-Unmodified-Since`, so only
        // `If-Modified-Since` has to be skipped.
        let has_time = file.attributes.modified.is_some();
        let applies = |version: &&Version| has_time || !matches!(version, Version::Until(_));
        let holds = self.is.iter().all(|it| it.includes(file))
            && !self.is_not.iter().filter(applies).any(|it| it.includes(file));
        (!holds).then_some(PRECONDITION_FAILED)
    }
}

impl Version {
    fn random(rng: &mut Rng, current: Option<&File>) -> Self {
        match rng.below(4) {
            0 => Self::Any,
            // The second in which the file was written, or the second before.
            1 => Self::Until(current.map_or(1, modified).clamp(1, LATEST) - rng.below(2)),
            _ => Self::Etag(random_etag(rng, current)),
        }
    }

    pub(super) fn includes(&self, file: &File) -> bool {
        match self {
            Self::Any => true,
            Self::Etag(known) => *known == etag(file),
            Self::Until(time) => modified(file) <= *time,
        }
    }
}

/// Draws an ETag: usually the ETag of the object's `current` file, and otherwise a wrong one.
pub(super) fn random_etag(rng: &mut Rng, current: Option<&File>) -> String {
    match current {
        Some(file) if rng.chance(0.8) => etag(file),
        _ => quoted("outdated"),
    }
}

impl Operation {
    /// Sometimes adds preconditions on `object` to a write, and requires a refusal if they fail.
    /// `now` is the latest state of the store. `prefix` goes before each header name, as in
    /// `x-amz-copy-source-if-match`.
    pub(super) fn random_conditions(
        &mut self,
        rng: &mut Rng,
        now: &State,
        prefix: &str,
        object: &Object,
    ) {
        let name = object.name.clone();
        let conditions = Conditions::random(rng, now.file(&name), prefix, &mut self.request);
        self.refuses(move |state| conditions.refusal(state.file(&name)));
    }
}
