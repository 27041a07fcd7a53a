//! The objects of an archive, as `src/archive/FORMAT.md` specifies them. This file names series and
//! catalogues, and finds the latest catalogue of a series. A *series* is the sequence of restore
//! points that one cluster has written, and a *catalogue* is an object that lists those points.
//!
//! A catalogue is named by its *version*: the term of the leader that wrote it, and a sequence
//! number within that term. The catalogue with the highest version is the current one.
//!
//! An object store's listing may be stale, so the search for the latest catalogue probes names with
//! GET requests. The catalogues of a term are numbered 1, 2, 3 and so on, which allows an
//! exponential search and then a binary search. For example, to find catalogue 6, the search probes
//! 1, 2, 4, 8 (missing), 6 and 7 (missing).

pub(crate) mod catalogue;
pub(crate) mod hint;
pub(crate) mod key;
pub(crate) mod marker;
pub(crate) mod metadata;
pub(crate) mod pack;
pub(crate) mod pack_id;
pub(crate) mod splice;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use jangada_client::Error;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
pub use key::Key;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use self::catalogue::{Catalogue, SHORT_DIGITS};
use self::key::SALT_BYTES;
use crate::Result;
use crate::store::{Bucket, WHOLE};

/// The size limit of an object that is read as a whole.
pub(crate) const MAX_OBJECT_BYTES: u64 = WHOLE.end;
/// The leader stores each catalogue under this many consecutive sequence numbers before it treats
/// the catalogue as written (*confirmed*). No other object refers to the latest catalogue, so if
/// its only copy were lost, the latest restore point would disappear unnoticed.
pub(crate) const COPIES: usize = 2;

/// A handle to an archive: its bucket, and the key that encrypts its objects.
#[derive(Clone)]
pub struct Archive {
    pub(crate) bucket: Arc<dyn Bucket>,
    pub(crate) key: Key,
}

/// Names a catalogue within its series. A term has one leader, so each name has one writer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Version {
    pub(crate) term: u64,
    /// Counts the catalogues of the term from 1, without a gap.
    pub(crate) sequence: u64,
}

impl Version {
    /// Returns the version of a *claim*: the object with which the leader of `term` announces that
    /// it continues a series. A claim is not a catalogue.
    pub(crate) fn claim(term: u64) -> Self {
        Self { term, sequence: 0 }
    }

    /// Parses the last component of a catalogue's name, which is `TERM-SEQUENCE`.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (term, sequence) = name.split_once('-')?;
        Some(Self { term: term.parse().ok()?, sequence: sequence.parse().ok()? })
    }

    /// Returns the name of the object that holds this version of the catalogue of `series`.
    pub(crate) fn name_in(self, series: &str) -> String {
        format!("catalogues/{series}/{}-{}", self.term, self.sequence)
    }

    /// Returns whether [`Archive::last_sequence`] needs this catalogue in order to find the
    /// sequence number `target`, or a later one. Such a catalogue must not be deleted, because the
    /// search takes a missing number as a sign that no higher number exists.
    pub(crate) fn leads_to(self, target: u64) -> bool {
        // The exponential search needs every power of two. The binary search then adds one bit at a
        // time: it reaches 15 (binary 1111) through 8 (1000), 12 (1100) and 14 (1110). So it passes
        // through 12 on the way to 12, 13, 14 and 15, but not on the way to 16 or higher. The limit
        // of 16 is 12 plus the value of its lowest set bit, 4. The same holds for other numbers.
        let lowest_bit = self.sequence & self.sequence.wrapping_neg();
        let is_power_of_two = self.sequence == lowest_bit;
        is_power_of_two || self.sequence.saturating_add(lowest_bit) > target
    }
}

/// Returns the message for an object that should exist, but does not.
pub(crate) fn missing(name: &str) -> String {
    format!("the object {name} is missing")
}

/// Returns the error for an object that cannot be authenticated or decoded.
pub(crate) fn altered(name: &str) -> Error {
    Error::Damaged(format!("the object {name} is corrupted or has been altered"))
}

impl Archive {
    /// Creates the handle without sending any request.
    pub fn new(bucket: Arc<dyn Bucket>, key: Key) -> Self {
        Self { bucket, key }
    }

    /// Returns the full name of a series. The name consists of:
    ///
    /// 1. the 8 random digits `short`;
    /// 2. 8 digits of an HMAC that identifies `owner`, the cluster that began the series;
    /// 3. a hyphen, and an HMAC of the preceding digits, which identifies the archive's key.
    pub(crate) fn series_name(&self, short: &str, owner: &str) -> String {
        let id = format!("{short}{:.8}", self.key.mark(&format!("{short} {owner}")));
        format!("{id}-{}", self.key.mark(&id))
    }

    /// Returns whether the cluster `owner` began the series `name`. The series must have been
    /// written with this archive's key.
    pub(crate) fn is_series_of(&self, name: &str, owner: &str) -> bool {
        name == self.series_name(&name[..SHORT_DIGITS], owner)
    }

    /// Lists the catalogues of each series that was written with this archive's key.
    pub(crate) async fn all_series(&self) -> Result<BTreeMap<String, BTreeSet<Version>>> {
        // Fail if the archive has a later format than this binary can read.
        self.marker().await?;

        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for name in self.bucket.list("catalogues").await?.keys() {
            if let Some((series, version)) = name.split_once('/')
                && let Some(version) = Version::parse(version)
                && version != Version::claim(version.term)
            {
                all.entry(series.to_owned()).or_default().insert(version);
            }
        }

        // Ignore the series that were written with another key, but fail if there are only such
        // series.
        let has_any_series = !all.is_empty();
        all.retain(|series, _| {
            // The name ends with an HMAC of its first half, which only the same key reproduces.
            series.split_once('-').is_some_and(|(id, mark)| self.key.mark(id) == mark)
        });
        if has_any_series && all.is_empty() {
            let why = "the archive was written with another key: set `archive-key` \
                       (--archive-key) to the file with the original key, or use another prefix \
                       in the archive URL";
            return Err(Error::InvalidRequest(why.to_owned()));
        }
        Ok(all)
    }

    /// Returns the version of the latest catalogue whose term is at most `term`. `known` is a
    /// version that the caller has already seen, for example in a listing. The result is never
    /// older than `known`, because leaders delete a catalogue only if a later one exists.
    pub(crate) async fn latest(&self, series: &str, term: u64, known: Version) -> Result<Version> {
        // `is_on` is false unless a known bug has been switched on deliberately.
        if is_on(Bug::TrustsStaleListing) {
            return Ok(known);
        }
        for term in (known.term..=term).rev() {
            let found = Version { term, sequence: self.last_sequence(series, term).await? };
            if found.sequence > 0 {
                return Ok(found.max(known));
            }
        }
        Ok(known)
    }

    /// Returns the highest sequence number among the catalogues of `term`, or 0 if there are none.
    async fn last_sequence(&self, series: &str, term: u64) -> Result<u64> {
        let name = |sequence| Version { term, sequence }.name_in(series);

        // Exponential search: find the first power of two that is missing.
        let mut exponent = 0;
        while exponent < u64::BITS - 1 && self.has(&name(1 << exponent)).await? {
            exponent += 1;
        }

        // Binary search: start at the last power of two that exists, and decide each lower bit,
        // from the highest to the lowest.
        let mut last = (1 << exponent) / 2;
        for bit in (0..exponent.saturating_sub(1)).rev() {
            if self.has(&name(last | 1 << bit)).await? {
                last |= 1 << bit;
            }
        }
        Ok(last)
    }

    /// Returns whether an object exists, even if it cannot be read.
    pub(crate) async fn has(&self, name: &str) -> Result<bool> {
        match self.bucket.get(name, 0..1).await {
            Err(Error::Damaged(why)) => {
                // The failed read does not show whether the object exists, so look in the listing.
                // A listing may be stale, so it can prove only that the object does exist.
                let (folder, base_name) = name.rsplit_once('/').unwrap_or_default();
                let is_listed = self.bucket.list(folder).await?.contains_key(base_name);
                if is_listed { Ok(true) } else { Err(Error::Unavailable(why)) }
            }
            found => Ok(found?.is_some()),
        }
    }

    /// Returns whether an object can be read, but has fewer than `size` bytes.
    pub(crate) async fn is_truncated(&self, name: &str, size: u64) -> bool {
        let last_byte = self.bucket.get(name, size - 1..size).await;
        matches!(last_byte, Ok(Some(bytes)) if bytes.is_empty())
    }

    /// Returns whether the store fails to return an object. Unlike an alteration, such a failure
    /// may be temporary.
    pub(crate) async fn is_unreadable(&self, name: &str) -> bool {
        self.bucket.get(name, WHOLE).await.is_err()
    }

    /// Encrypts `plain` as a whole, and returns the bytes of the object: the salt, followed by the
    /// ciphertext.
    pub(crate) fn seal(&self, name: &str, salt: &[u8; SALT_BYTES], plain: &[u8]) -> Bytes {
        let mut object = salt.to_vec();
        self.key.cipher(salt, name).seal(0, plain, &mut object);
        object.into()
    }

    /// Reads, decrypts and decodes an object that `seal` has encrypted. Returns `None` if the
    /// object does not exist.
    async fn read_sealed<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let open = |object: Bytes| {
            let (salt, sealed) = object.split_at_checked(SALT_BYTES)?;
            postcard::from_bytes(&self.key.cipher(salt, name).open(0, sealed)?).ok()
        };
        match self.bucket.get(name, WHOLE).await? {
            Some(object) => open(object).map(Some).ok_or_else(|| altered(name)),
            None => Ok(None),
        }
    }

    /// Encodes and encrypts a catalogue, and returns the bytes to store under `name`.
    pub(crate) fn seal_catalogue(&self, name: &str, salt: Uuid, catalogue: &Catalogue) -> Bytes {
        let plain = postcard::to_stdvec(catalogue).expect("invariant: a catalogue serializes");
        self.seal(name, salt.as_bytes(), &plain)
    }

    /// Reads a catalogue. Returns `None` if it does not exist.
    pub(crate) async fn catalogue(&self, name: &str) -> Result<Option<Catalogue>> {
        self.read_sealed(name).await
    }

    /// Reads the catalogue that was found to be the [latest](Self::latest).
    pub(crate) async fn catalogue_at(&self, series: &str, version: Version) -> Result<Catalogue> {
        let name = version.name_in(series);
        match self.catalogue(&name).await {
            // Fall back to the previous sequence number. That loses nothing, because a leader
            // stores each catalogue under two consecutive numbers (see `COPIES`):
            //
            // - If the corrupted object is a second copy, the previous one has the same content.
            // - If it is a first copy, no second copy follows, so the leader never treated this
            //   catalogue as written.
            Err(corruption @ Error::Damaged(_)) if version.sequence > 1 => {
                let previous = Version { sequence: version.sequence - 1, ..version };
                self.catalogue(&previous.name_in(series)).await?.ok_or(corruption)
            }
            Ok(None) => {
                if is_on(Bug::FalseNotFoundEmptiesSeries) {
                    return Ok(Catalogue::default());
                }
                Err(Error::Unavailable(format!(
                    "the object {name} disappeared from the archive while it was being read: try \
                     again"
                )))
            }
            Ok(Some(found)) => Ok(found),
            Err(error) => Err(error),
        }
    }

    /// Reads the latest catalogue of the highest term in `listed`, the versions that a listing of
    /// the series has returned. That catalogue may be too new to appear in the listing. Returns an
    /// empty catalogue if `listed` is empty.
    pub(crate) async fn listed_catalogue(
        &self,
        series: &str,
        listed: &BTreeSet<Version>,
    ) -> Result<Catalogue> {
        let Some(&known) = listed.last() else { return Ok(Catalogue::default()) };
        let latest = self.latest(series, known.term, known).await?;
        self.catalogue_at(series, latest).await
    }
}
