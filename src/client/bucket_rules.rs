//! Works out what the rules of buckets do to some files: which ones they publish, and which ones they
//! delete. Restores and all commands that write files use this one check.

use std::collections::BTreeMap;

use jangada_files::{Attributes, BucketSettings, ExpiryRule, Timestamp};
use serde::Serialize;

/// The most names that a [`FileSample`] keeps.
const EXAMPLES: usize = 3;

/// What rules do to the files that have been [added](Self::add), by bucket.
#[derive(Debug, Default, Serialize)]
pub struct RuleEffects(pub BTreeMap<String, BucketEffects>);

/// What the rules of one bucket do to some of its files.
#[derive(Debug, Default, Serialize)]
pub struct BucketEffects {
    /// The settings with those rules.
    #[serde(skip)]
    pub settings: BucketSettings,
    /// The files that everybody can read.
    pub public: FileSample,
    /// The files whose names everybody can list.
    pub listed: FileSample,
    /// The files that are past their expiry date, and so are deleted within an hour.
    pub expired: FileSample,
    /// The files that expire later.
    pub expiring: FileSample,
    /// The earliest expiry date of any file, and its rule.
    #[serde(skip)]
    pub first_expiry: Option<(Timestamp, ExpiryRule)>,
}

/// A number of files, and the names of the first few.
#[derive(Debug, Default, Serialize)]
pub struct FileSample {
    /// The number of files.
    pub count: usize,
    /// Up to three names.
    pub examples: Vec<String>,
}

/// What the rules of a bucket look at in a file.
#[derive(Clone, Copy)]
pub struct FileFacts<'a> {
    /// Its whole name.
    pub name: &'a str,
    /// Its size in bytes.
    pub size: u64,
    /// Its time, its tags and its ACL.
    pub attributes: &'a Attributes,
}

impl<'a> FileFacts<'a> {
    /// Returns the name of its bucket, unless it is in none.
    pub fn bucket(&self) -> Option<&'a str> {
        Some(self.name.split_once('/')?.0)
    }

    /// Whether everybody can read it under these settings of its bucket.
    pub fn is_public(&self, settings: &BucketSettings) -> bool {
        settings.lets_everybody_read(self.key())
            || settings.public_acls && self.attributes.has_public_acl()
    }

    /// Returns when a rule deletes it, if the rule selects it.
    pub fn expiry(&self, rule: &ExpiryRule) -> Option<Timestamp> {
        rule.expiry_of(self.name, self.size, self.attributes.modified, &self.attributes.tags())
    }

    fn key(&self) -> &str {
        self.name.split_once('/').unwrap_or_default().1
    }
}

impl RuleEffects {
    /// Adds a file whose bucket has these settings at the time `now`.
    pub fn add(&mut self, settings: &BucketSettings, file: FileFacts<'_>, now: Timestamp) {
        let expiries = settings.expiry.iter().filter_map(|rule| Some((file.expiry(rule)?, rule)));
        let expiry = expiries.min_by_key(|(date, _)| *date);
        // The marker of a folder has no content to publish.
        let is_public = file.is_public(settings) && !file.name.ends_with('/');
        let is_listed = settings.lets_everybody_list(file.key()) && !file.name.ends_with('/');
        let Some(bucket) = file.bucket().filter(|_| is_public || is_listed || expiry.is_some())
        else {
            return;
        };
        let new = || BucketEffects { settings: settings.clone(), ..BucketEffects::default() };
        let effects = self.0.entry(bucket.to_owned()).or_insert_with(new);
        effects.public.add_if(is_public, file.name);
        effects.listed.add_if(is_listed, file.name);
        if let Some((date, rule)) = expiry {
            effects.expired.add_if(date <= now, file.name);
            effects.expiring.add_if(date > now, file.name);
            if effects.first_expiry.as_ref().is_none_or(|(first, _)| date < *first) {
                effects.first_expiry = Some((date, rule.clone()));
            }
        }
    }
}

impl FileSample {
    fn add_if(&mut self, belongs: bool, name: &str) {
        self.count += usize::from(belongs);
        self.examples.extend((belongs && self.count <= EXAMPLES).then(|| name.to_owned()));
    }
}

/// Lists the files, as in `` `a`, `b`, `c` and 5 more files ``.
impl std::fmt::Display for FileSample {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let quoted = Vec::from_iter(self.examples.iter().map(|name| format!("`{name}`")));
        f.write_str(&quoted.join(", "))?;
        match self.count - self.examples.len() {
            0 => Ok(()),
            1 => f.write_str(" and 1 more file"),
            more => write!(f, " and {more} more files"),
        }
    }
}
