//! Summarizes the effects of bucket rules on a set of files, for display to the user: which files
//! become public, and which ones expire. The *rules* are the settings of a bucket that have these
//! effects. The input is one `Verdict` per file, which is the outcome that `judge.rs` predicts for
//! it.

use std::collections::BTreeMap;

use jangada_files::{BucketSettings, ExpiryRule, Timestamp};
use serde::Serialize;

use super::judge::bucket_of;
use crate::api::{Plan, Verdict};

/// The most names that a [`FileSample`] keeps.
const EXAMPLES: usize = 3;

/// The effects of bucket rules on the files that have been [added](Self::add), keyed by the name of
/// the bucket.
#[derive(Debug, Default, Serialize)]
pub struct RuleEffects(pub BTreeMap<String, BucketEffects>);

/// What the rules of one bucket do to some of its files.
#[derive(Debug, Default, Serialize)]
pub struct BucketEffects {
    /// The bucket's settings, which contain the rules.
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

impl RuleEffects {
    /// Adds a file like `add`, but takes the rules and the time from the `plan` that has its
    /// verdict. Does nothing if the plan has no rules for the file's bucket.
    pub fn add_from(&mut self, plan: &Plan, name: &str, verdict: &Verdict) {
        if let Some(rules) = bucket_of(name).and_then(|bucket| plan.rules.get(bucket)) {
            self.add(rules, name, verdict, Timestamp::from_seconds(plan.now));
        }
    }

    /// Counts the file `name` under each effect that its `verdict` predicts. `rules` are the
    /// settings of its bucket, and `now` separates files that have expired from those that will.
    pub fn add(&mut self, rules: &BucketSettings, name: &str, verdict: &Verdict, now: Timestamp) {
        let is_affected = verdict.is_public || verdict.is_listed || verdict.expiry.is_some();
        if !is_affected {
            return;
        }
        let Some(bucket) = bucket_of(name) else { return };

        let new_entry = || BucketEffects { settings: rules.clone(), ..BucketEffects::default() };
        let effects = self.0.entry(bucket.to_owned()).or_insert_with(new_entry);
        effects.public.add_if(verdict.is_public, name);
        effects.listed.add_if(verdict.is_listed, name);

        let Some(expiry) = verdict.expiry else { return };
        let date = Timestamp::from_seconds(expiry.date);
        effects.expired.add_if(date <= now, name);
        effects.expiring.add_if(date > now, name);
        if effects.first_expiry.as_ref().is_none_or(|(first, _)| date < *first) {
            effects.first_expiry = rules.expiry.get(expiry.rule).map(|rule| (date, rule.clone()));
        }
    }
}

impl FileSample {
    /// Counts the file `name` if `belongs` is set, and keeps its name if it is among the first few.
    pub(crate) fn add_if(&mut self, belongs: bool, name: &str) {
        if !belongs {
            return;
        }
        self.count += 1;
        if self.count <= EXAMPLES {
            self.examples.push(name.to_owned());
        }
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
