//! The rules by which a bucket has its old files and unfinished uploads deleted. S3 calls them
//! lifecycle rules. `store/expiry.rs` carries them out.

use serde::{Deserialize, Serialize};

use super::tags::{MAX_TAGS, Tags, check_tags};
use super::timestamp::Timestamp;

/// The length of a day, in seconds.
const DAY: i64 = 24 * 60 * 60;

/// Selects files of a bucket, and says when they are deleted. As at Amazon, a number of days ends
/// at the midnight (UTC) that follows them. Locks, and the record of the bucket, never expire so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ExpiryRule {
    /// A name for people, which may be empty.
    pub id: String,
    /// Whether the rule is switched off.
    pub disabled: bool,
    /// Selects the names that go on with this text after the bucket and its `/`.
    pub prefix: String,
    /// Selects the files that have all these tags.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub tags: Tags,
    /// Selects the files with more bytes than this.
    pub larger_than: Option<u64>,
    /// Selects the files with fewer bytes than this.
    pub smaller_than: Option<u64>,
    /// Deletes a file this many days after its time of modification, if it has one.
    pub days: Option<u32>,
    /// Deletes all selected files from this midnight on, in seconds of Unix time.
    pub date: Option<i64>,
    /// Aborts an upload in parts this many days after it began.
    pub upload_days: Option<u32>,
}

impl ExpiryRule {
    /// Returns when this rule deletes a file of its bucket that has these properties, or `None` if
    /// it never does. `name` includes the bucket.
    pub fn expiry_of(
        &self,
        name: &str,
        size: u64,
        modified: Option<Timestamp>,
        tags: &Tags,
    ) -> Option<Timestamp> {
        let expiry = self.expiry_if_tagged(name, size, modified)?;
        self.selects_tags(tags).then_some(expiry)
    }

    /// Like `expiry_of`, but assumes that the file has the tags that the rule selects.
    pub(crate) fn expiry_if_tagged(
        &self,
        name: &str,
        size: u64,
        modified: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let is_selected = self.selects_name(name)
            && self.larger_than.is_none_or(|bound| size > bound)
            && self.smaller_than.is_none_or(|bound| size < bound);
        if !is_selected {
            return None;
        }
        match self.date {
            Some(date) => Some(Timestamp::from_seconds(date)),
            None => Some(midnight_after(modified?, self.days?)),
        }
    }

    /// Returns whether a file's `tags` include all tags that this rule requires.
    pub(crate) fn selects_tags(&self, tags: &Tags) -> bool {
        self.tags.iter().all(|(key, value)| tags.get(key) == Some(value))
    }

    /// Returns when this rule aborts a multipart upload of its bucket, or `None` if it never does.
    pub(crate) fn expiry_of_upload(
        &self,
        name: &str,
        began: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let expiry = midnight_after(began?, self.upload_days?);
        self.selects_name(name).then_some(expiry)
    }

    /// Returns whether the rule is enabled, and its prefix matches a name of the form `bucket/key`.
    /// The name with an empty key is never selected, because that file represents the bucket
    /// itself.
    fn selects_name(&self, name: &str) -> bool {
        let (_, key) = name.split_once('/').unwrap_or_default();
        !self.disabled && !key.is_empty() && key.starts_with(&self.prefix)
    }

    /// Validates the rule. The error describes the first problem.
    pub(super) fn check(&self) -> Result<(), String> {
        check_tags(&self.tags, MAX_TAGS).map_err(|refusal| refusal.to_string())?;
        let selects_by_content =
            !self.tags.is_empty() || self.larger_than.is_some() || self.smaller_than.is_some();
        let fault = if self.days == Some(0) || self.upload_days == Some(0) {
            "a number of days must be 1 or more"
        } else if self.days.is_some() && self.date.is_some() {
            "it can have days or a date, but not both"
        } else if self.date.is_some_and(|date| date % DAY != 0) {
            "its date must be a midnight in UTC"
        } else if let (Some(low), Some(high)) = (self.larger_than, self.smaller_than)
            && low >= high
        {
            "its lower bound of the size must be below the upper one"
        } else if self.upload_days.is_some() && selects_by_content {
            "uploads can be selected only by a prefix"
        } else {
            return Ok(());
        };
        Err(fault.to_owned())
    }
}

/// Returns the first midnight (UTC) after `days` days have passed since `time`.
fn midnight_after(time: Timestamp, days: u32) -> Timestamp {
    Timestamp::from_seconds((time.seconds().div_euclid(DAY) + i64::from(days) + 1) * DAY)
}
