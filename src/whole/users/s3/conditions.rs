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

/// The latest time that a condition names, in seconds since 1970.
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
    /// Draws preconditions, usually none, and adds their headers to the request `to`. `now` is the
    /// object's current file. `prefix` goes before each header name, for conditions on the source
    /// of a copy.
    pub(super) fn random(
        rng: &mut Rng,
        now: Option<&File>,
        prefix: &str,
        to: &mut Request,
    ) -> Self {
        let mut generate = |chance, by_etag, by_time| {
            let version = rng.chance(chance).then(|| Version::random(rng, now))?;
            let (name, value) = match &version {
                Version::Any => (by_etag, "*".to_owned()),
                Version::Etag(etag) if rng.chance(0.2) => (by_etag, format!("\"0\", {etag}")),
                Version::Etag(etag) => (by_etag, etag.clone()),
                Version::Until(time) => (by_time, http_date(*time)),
            };
            to.header(&format!("{prefix}{name}"), value);
            Some(version)
        };
        let is = generate(0.2, "if-match", "if-unmodified-since");
        Self { is, is_not: generate(0.1, "if-none-match", "if-modified-since") }
    }

    /// Returns the error with which these preconditions make a write fail, if any. `file` is the
    /// object, or `None` if it is missing.
    pub(super) fn refusal(&self, file: Option<&File>) -> Option<Refusal> {
        let Some(file) = file else {
            let needs_file = self.is.is_some() || matches!(self.is_not, Some(Version::Until(_)));
            return needs_file.then_some(NO_SUCH_KEY);
        };
        // A file from a low feature level has no modification time, and passes every date
        // condition.
        let applies =
            |it: &&Version| file.attributes.modified.is_some() || !matches!(it, Version::Until(_));
        let holds = self.is.iter().all(|it| it.includes(file))
            && !self.is_not.iter().filter(applies).any(|it| it.includes(file));
        (!holds).then_some(PRECONDITION_FAILED)
    }
}

impl Version {
    fn random(rng: &mut Rng, now: Option<&File>) -> Self {
        match rng.below(4) {
            0 => Self::Any,
            1 => Self::Until(now.map_or(1, modified).clamp(1, LATEST) - rng.below(2)),
            _ => Self::Etag(random_etag(rng, now)),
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

/// Draws an ETag, which is usually that of the current file `now`.
pub(super) fn random_etag(rng: &mut Rng, now: Option<&File>) -> String {
    match now {
        Some(file) if rng.chance(0.8) => etag(file),
        _ => quoted("outdated"),
    }
}

impl Operation {
    /// Sometimes makes a write depend on the version of an object.
    pub(super) fn random_conditions(
        &mut self,
        rng: &mut Rng,
        now: &State,
        prefix: &str,
        on: &Object,
    ) {
        let name = on.name.clone();
        let conditions = Conditions::random(rng, now.file(&name), prefix, &mut self.request);
        self.refuses(move |state| conditions.refusal(state.file(&name)));
    }
}
