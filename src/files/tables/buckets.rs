//! The table of the buckets whose settings are not the defaults.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use super::attributes::encode;
use crate::content::checksum;
use crate::protocol::bucket::BucketSettings;

/// The settings of buckets, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Buckets {
    settings: BTreeMap<String, Rc<BucketSettings>>,
    /// The sum of the checksums of all entries in `settings`.
    checksum: u64,
    /// The total number of expiry rules in all buckets.
    expiry_rules: usize,
}

impl Buckets {
    pub(crate) fn len(&self) -> usize {
        self.settings.len()
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn has_expiry_rules(&self) -> bool {
        self.expiry_rules > 0
    }

    pub(crate) fn get(&self, name: &str) -> Option<&BucketSettings> {
        self.settings.get(name).map(|settings| &**settings)
    }

    /// Returns the name and the settings of each bucket, sorted by name and beginning at `start`.
    pub(crate) fn from<'a>(
        &'a self,
        start: Bound<&str>,
    ) -> impl Iterator<Item = (&'a String, &'a Rc<BucketSettings>)> + use<'a> {
        self.settings.range::<str, _>((start, Bound::Unbounded))
    }

    /// Replaces the settings of a bucket. Setting the defaults removes the bucket from the table.
    pub(crate) fn set(&mut self, name: &str, settings: BucketSettings) {
        let checksum_of = |settings: &BucketSettings| checksum::of(&encode(&(name, settings)));
        if let Some(old) = self.settings.remove(name) {
            self.checksum = self.checksum.wrapping_sub(checksum_of(&old));
            self.expiry_rules -= old.expiry.len();
        }
        if settings != BucketSettings::default() {
            self.checksum = self.checksum.wrapping_add(checksum_of(&settings));
            self.expiry_rules += settings.expiry.len();
            self.settings.insert(name.to_owned(), Rc::new(settings));
        }
    }
}
