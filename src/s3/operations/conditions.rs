//! Evaluates conditional headers such as `If-Match` (RFC 9110, section 13). A read checks them
//! here. For a write they become `Test`s, which the store checks atomically with the change.

use jangada_engine::Client;
use jangada_files::{Test, Timestamp};

use crate::codes::{S3Result, s3_error};
use crate::error::precondition_failed;
use crate::gate::Head;
use crate::text::parse_date;

/// The conditions on one object.
pub(super) struct Conditions {
    /// The version that the object must still have, from `If-Match` or else `If-Unmodified-Since`.
    unchanged: Option<Version>,
    /// The version that the object must not have, from `If-None-Match` or else `If-Modified-Since`.
    changed: Option<Version>,
}

/// The version of an object that a condition compares with.
enum Version {
    /// `*`, which matches any existing object.
    Any,
    /// Entity tags without their quotes. A weak tag begins with `W/`.
    Etags(Vec<String>),
    /// The object as it was at this time, in seconds since 1970.
    At(u64),
}

impl Conditions {
    /// Reads the conditional headers whose names begin with `prefix`, such as `x-amz-copy-source-`.
    /// The prefix is empty for the conditions on the request's own object.
    pub(super) fn of(head: &Head, prefix: &str) -> S3Result<Self> {
        // Most requests have no condition. Return early, without allocating the header names.
        let is_condition =
            |name: &str| name.strip_prefix(prefix).is_some_and(|it| it.starts_with("if-"));
        if !head.headers.keys().any(|name| is_condition(name.as_str())) {
            return Ok(Self { unchanged: None, changed: None });
        }

        // Reads one pair of headers. The header with ETags takes precedence over the one with a
        // date.
        let version = |etag_header: &str, date_header: &str| {
            if let Some(etags) = head.header(&[prefix, etag_header].concat()) {
                return Ok(Some(Version::of_etags(etags)));
            }
            let name = [prefix, date_header].concat();
            match head.header(&name).map(parse_date) {
                // HTTP says to ignore an invalid date. That is harmless for a read, but would make
                // a write unconditional, so a write is refused.
                Some(None) if !head.method.is_safe() => {
                    Err(s3_error!(InvalidArgument, "`{name}` is not a valid date"))
                }
                date => Ok(date.flatten().map(Version::At)),
            }
        };
        Ok(Self {
            unchanged: version("if-match", "if-unmodified-since")?,
            changed: version("if-none-match", "if-modified-since")?,
        })
    }

    /// Returns the preconditions that the store must check before it applies a change.
    pub(super) fn tests(self) -> impl Iterator<Item = Test> {
        let unchanged = self.unchanged.map(|version| match version {
            Version::Any => Test::Exists,
            Version::Etags(etags) => Test::EtagIn(etags),
            Version::At(time) => Test::UnmodifiedSince(timestamp(time)),
        });
        let changed = self.changed.map(|version| match version {
            Version::Any => Test::Absent,
            // `If-None-Match` ignores the marker `W/` of a weak tag, so `strong` removes it.
            Version::Etags(etags) => {
                Test::EtagNotIn(etags.iter().map(|etag| strong(etag).to_owned()).collect())
            }
            Version::At(time) => Test::ModifiedSince(timestamp(time)),
        });
        unchanged.into_iter().chain(changed)
    }

    /// Adds these conditions to `client`, as preconditions on the file `name`.
    pub(super) fn on(self, client: Client, name: &str) -> Client {
        self.tests().fold(client, |client, test| client.when(name, test))
    }

    /// Checks the conditions of a read against the object's ETag and modification time. Returns
    /// `true` if the object is to be sent, `false` if the client already has this version (304),
    /// and an error if a precondition fails (412).
    pub(super) fn wants(&self, etag: &str, modified: u64) -> S3Result<bool> {
        let is_match = |version: &Version, normalize: fn(&str) -> &str| match version {
            Version::Any => true,
            Version::Etags(etags) => etags.iter().any(|known| normalize(known) == etag),
            Version::At(time) => modified <= *time,
        };

        // `If-Match` uses the strong comparison, in which a weak tag never matches.
        if self.unchanged.as_ref().is_some_and(|version| !is_match(version, |etag| etag)) {
            return Err(precondition_failed());
        }

        // `If-None-Match` uses the weak comparison, which ignores `W/`.
        let client_has_it = self.changed.as_ref().is_some_and(|version| is_match(version, strong));
        Ok(!client_has_it)
    }
}

impl Version {
    /// Parses a comma-separated list of ETags, or `*`. Clients send both with and without quotes.
    fn of_etags(list: &str) -> Self {
        match unquoted(list).as_str() {
            "*" => Self::Any,
            _ => Self::Etags(list.split(',').map(unquoted).collect()),
        }
    }
}

pub(super) fn unquoted(etag: &str) -> String {
    etag.trim().replace('"', "")
}

/// Removes the marker `W/` from a weak ETag.
fn strong(etag: &str) -> &str {
    etag.strip_prefix("W/").unwrap_or(etag)
}

pub(super) fn timestamp(seconds: u64) -> Timestamp {
    Timestamp::from_seconds(seconds.try_into().unwrap_or(i64::MAX))
}
