//! Names the objects of an archive, and finds the latest catalogue of a series.

pub(crate) mod catalogue;
pub(crate) mod hint;
pub(crate) mod key;
pub(crate) mod pack;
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
use uuid::Uuid;

use self::catalogue::{Catalogue, SHORT_DIGITS};
use self::key::SALT_BYTES;
use crate::Result;
use crate::store::Bucket;

/// The one object that is not encrypted, and its text.
const FORMAT_NAME: &str = "format";
pub(crate) const FORMAT: &str = "jangada-archive-2\n";
/// An archive of this format has no spliced chunks, and is otherwise the same.
const FIRST_FORMAT: &str = "jangada-archive-1\n";
pub(crate) const MAX_CATALOGUE_BYTES: u64 = 64 << 20;
/// A catalogue is stored under two numbers before it is confirmed. Nothing else refers to the last
/// one, so its loss would take a point away unnoticed.
pub(crate) const COPIES: usize = 2;

/// A bucket, and the key of what is in it.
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
    /// Names the object with which a leader announces that it continues a series. It is no
    /// catalogue.
    pub(crate) fn claim(term: u64) -> Self {
        Self { term, sequence: 0 }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (term, sequence) = name.split_once('-')?;
        Some(Self { term: term.parse().ok()?, sequence: sequence.parse().ok()? })
    }

    pub(crate) fn name_in(self, series: &str) -> String {
        format!("catalogues/{series}/{}-{}", self.term, self.sequence)
    }

    /// Whether [`Archive::last_sequence`] needs this catalogue to find `target` or a later one.
    pub(crate) fn leads_to(self, target: u64) -> bool {
        let lowest_bit = self.sequence & self.sequence.wrapping_neg();
        self.sequence == lowest_bit || self.sequence.saturating_add(lowest_bit) > target
    }
}

pub(crate) fn missing(name: &str) -> String {
    format!("the object {name} is missing")
}

pub(crate) fn altered(name: &str) -> Error {
    Error::Damaged(format!("the object {name} is damaged or has been altered"))
}

impl Archive {
    /// Contacts nobody.
    pub fn new(bucket: Arc<dyn Bucket>, key: Key) -> Self {
        Self { bucket, key }
    }

    /// Checks that the bucket can be listed, read and written, and that what it has fits the key.
    pub async fn check(&self) -> Result {
        self.all_series().await?;
        self.bucket.put(FORMAT_NAME, FORMAT.into()).await
    }

    /// Reads the object that names the format.
    pub(crate) async fn format(&self) -> Result<Option<Bytes>> {
        self.bucket.get(FORMAT_NAME, 0..64).await
    }

    /// Returns the whole name of a series. It shows who has begun it, and with which key.
    pub(crate) fn series_name(&self, short: &str, owner: &str) -> String {
        let id = format!("{short}{:.8}", self.key.mark(&format!("{short} {owner}")));
        format!("{id}-{}", self.key.mark(&id))
    }

    /// Whether a series that has this key was begun by this `owner`.
    pub(crate) fn is_series_of(&self, name: &str, owner: &str) -> bool {
        name == self.series_name(&name[..SHORT_DIGITS], owner)
    }

    /// Lists the catalogues of each series that has this key.
    pub(crate) async fn all_series(&self) -> Result<BTreeMap<String, BTreeSet<Version>>> {
        if let Some(other) = self.format().await?.filter(|it| it != FORMAT && it != FIRST_FORMAT) {
            let number = other.trim_ascii().strip_prefix(b"jangada-archive-");
            let advice = match number.and_then(|it| str::from_utf8(it).ok()?.parse::<u32>().ok()) {
                Some(3..) => "upgrade jangada",
                _ => "delete that object if it is damaged",
            };
            return Err(Error::InvalidRequest(format!(
                "the object `{FORMAT_NAME}` of the archive says `{}`, and this program reads `{}`: \
                 {advice}",
                other.trim_ascii().escape_ascii(),
                FORMAT.trim()
            )));
        }
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for name in self.bucket.list("catalogues").await? {
            if let Some((series, Some(version))) =
                name.split_once('/').map(|it| (it.0, Version::parse(it.1)))
                && version != Version::claim(version.term)
            {
                all.entry(series.to_owned()).or_default().insert(version);
            }
        }
        let is_used = !all.is_empty();
        all.retain(|series, _| {
            series.split_once('-').is_some_and(|(id, mark)| self.key.mark(id) == mark)
        });
        if is_used && all.is_empty() {
            let why = "the archive was written with another key: name the file with that one as \
                       `archive-key` (--archive-key), or use another prefix";
            return Err(Error::InvalidRequest(why.to_owned()));
        }
        Ok(all)
    }

    /// Returns the latest catalogue up to this term. That is the `known` one or a later one, because
    /// leaders delete a catalogue only if there is a later one.
    pub(crate) async fn latest(&self, series: &str, term: u64, known: Version) -> Result<Version> {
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

    /// Finds the last catalogue of a term by doubling, and then by halving. Returns 0 for none.
    async fn last_sequence(&self, series: &str, term: u64) -> Result<u64> {
        let name = |sequence| Version { term, sequence }.name_in(series);
        let mut bits = 0;
        while bits < u64::BITS - 1 && self.has(&name(1 << bits)).await? {
            bits += 1;
        }
        let mut last = (1 << bits) / 2;
        for bit in (0..bits.saturating_sub(1)).rev() {
            if self.has(&name(last | 1 << bit)).await? {
                last |= 1 << bit;
            }
        }
        Ok(last)
    }

    pub(crate) async fn has(&self, name: &str) -> Result<bool> {
        Ok(self.bucket.get(name, 0..1).await?.is_some())
    }

    pub(crate) fn seal_catalogue(&self, name: &str, salt: Uuid, catalogue: &Catalogue) -> Bytes {
        let plain = postcard::to_stdvec(catalogue).expect("invariant: a catalogue serializes");
        let mut object = salt.as_bytes().to_vec();
        self.key.cipher(salt.as_bytes(), name).seal(0, &plain, &mut object);
        object.into()
    }

    /// Reads a catalogue; `None` if it does not exist.
    pub(crate) async fn catalogue(&self, name: &str) -> Result<Option<Catalogue>> {
        let open = |object: Bytes| {
            let (salt, sealed) = object.split_at_checked(SALT_BYTES)?;
            postcard::from_bytes(&self.key.cipher(salt, name).open(0, sealed)?).ok()
        };
        let damaged =
            || Error::Damaged(format!("{}: delete it, to go on without it", altered(name)));
        let object = self.bucket.get(name, 0..MAX_CATALOGUE_BYTES).await?;
        object.map(|it| open(it).ok_or_else(damaged)).transpose()
    }

    /// Reads the catalogue that was found to be the [latest](Self::latest).
    pub(crate) async fn catalogue_at(&self, series: &str, version: Version) -> Result<Catalogue> {
        let name = version.name_in(series);
        match self.catalogue(&name).await {
            // The damaged one is a copy of the one before it, or was never confirmed.
            Err(damage @ Error::Damaged(_)) if version.sequence > 1 => {
                let before = Version { sequence: version.sequence - 1, ..version };
                self.catalogue(&before.name_in(series)).await?.ok_or(damage)
            }
            Ok(None) => {
                if is_on(Bug::FalseNotFoundEmptiesSeries) {
                    return Ok(Catalogue::default());
                }
                Err(Error::Unavailable(format!("the object {name} has just vanished: try again")))
            }
            Ok(Some(found)) => Ok(found),
            Err(error) => Err(error),
        }
    }

    /// Reads the latest catalogue of the last term that is `listed`.
    pub(crate) async fn listed_catalogue(
        &self,
        series: &str,
        listed: &BTreeSet<Version>,
    ) -> Result<Catalogue> {
        let Some(&known) = listed.last() else { return Ok(Catalogue::default()) };
        self.catalogue_at(series, self.latest(series, known.term, known).await?).await
    }
}
