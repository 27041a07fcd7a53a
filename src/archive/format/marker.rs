//! Reads and writes the *marker*, and checks that an object store is usable for an archive.
//!
//! The marker is the object named `format`. It marks a prefix of a bucket as an archive, and names
//! the format of that archive. It is the only object that is neither encrypted nor authenticated.
//! It could be altered without notice, so no decision may depend on the marker alone.

use std::time::Duration;

use jangada_client::Error;
use tokio::time::timeout;
use uuid::Uuid;

use super::{Archive, altered};
use crate::Result;
use crate::store::WHOLE;

pub(crate) const MARKER_NAME: &str = "format";
/// The content of the marker in the current format.
const CURRENT: &str = "jangada-archive-2\n";
/// The content of the marker in format 1. That format is the current one without spliced chunks
/// (chunks that are stored as slices of deduplicated data) and without hints.
const FIRST: &str = "jangada-archive-1\n";

/// The state of the object `format`.
#[derive(PartialEq, Debug)]
pub(crate) enum Marker {
    Current,
    /// The object names format 1. A writer has to upgrade it to the current format.
    Earlier,
    Missing,
    /// The object is altered or unreadable. The string is the error message.
    Corrupted(String),
}

/// Returns the name of an object that is written only to test the store.
pub(crate) fn test_object_name(unique: Uuid) -> String {
    format!("test-{unique}")
}

impl Archive {
    /// Checks that the bucket can be listed and written, that reads return the written bytes, and
    /// that the key matches the existing archive.
    ///
    /// No object is written twice, because some stores forbid or throttle overwrites. `unique` goes
    /// into the name of a test object.
    pub async fn check(&self, unique: Uuid) -> Result {
        // Listing the series fails if the archive was written with another key.
        self.all_series().await?;

        // If the marker has to be written anyway, use it as the test object.
        if matches!(self.marker().await?, Marker::Missing | Marker::Earlier) {
            self.write_marker().await?;
            return self.check_reads(MARKER_NAME, CURRENT).await;
        }

        let name = test_object_name(unique);
        let content = "a test of the archive\n";
        self.bucket.put(&name, content.into()).await?;
        let checked = self.check_reads(&name, content).await;
        // Ignore a failure, because a write-once bucket does not allow deletion.
        let _ = self.bucket.delete(&name).await;
        checked
    }

    /// Does what [`check`](Self::check) does, but gives up after a time `limit`.
    pub async fn check_within(&self, limit: Duration, unique: Uuid) -> Result {
        if let Ok(checked) = timeout(limit, self.check(unique)).await {
            return checked;
        }

        // The check has timed out. If it was retrying a request, report why that request failed.
        let no_response = || format!("the object store did not respond within {limit:?}");
        Err(Error::Unavailable(self.bucket.last_retried_error().unwrap_or_else(no_response)))
    }

    /// Checks that a newly written object can be read in each way that a restore uses: as a whole,
    /// by an inner range, and by a range that extends past its end.
    async fn check_reads(&self, name: &str, content: &str) -> Result {
        let size = content.len() as u64;
        for range in [WHOLE, 3..size - 3, 0..size + 4096] {
            let expected = &content[range.start as usize..range.end.min(size) as usize];
            let why = match self.bucket.get(name, range).await {
                Ok(Some(found)) if found == expected => continue,
                Ok(Some(_)) => {
                    return Err(Error::InvalidRequest(format!(
                        "the object store has accepted `{name}`, but returns other bytes for it: \
                         check the URL and any proxy"
                    )));
                }
                Ok(None) => format!("the object store has accepted `{name}`, but does not have it"),
                Err(Error::Damaged(why)) => why,
                Err(error) => return Err(error),
            };
            return Err(Error::Unavailable(why));
        }
        Ok(())
    }

    /// Reads the object `format`.
    ///
    /// # Errors
    /// If the store fails, or the archive has a later format.
    pub(crate) async fn marker(&self) -> Result<Marker> {
        let text = match self.bucket.get(MARKER_NAME, 0..CURRENT.len() as u64).await {
            Ok(None) => return Ok(Marker::Missing),
            Ok(Some(text)) if text == CURRENT => return Ok(Marker::Current),
            Ok(Some(text)) if text == FIRST => return Ok(Marker::Earlier),
            Ok(Some(text)) => text,
            Err(Error::Damaged(why)) => return Ok(Marker::Corrupted(why)),
            Err(error) => return Err(error),
        };

        // The marker is either corrupted or names a later format. One flipped bit turns a 2 into a
        // 3, so believe in a later format only if a second object, such as `format-3`, confirms it.
        let digits = text.trim_ascii().strip_prefix(b"jangada-archive-");
        let number = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse::<u32>().ok());
        if let Some(later @ 3..) = number
            && self.bucket.get(&format!("{MARKER_NAME}-{later}"), 0..1).await?.is_some()
        {
            return Err(Error::InvalidRequest(format!(
                "the archive has format {later}, but this binary reads `{}`: upgrade jangada",
                CURRENT.trim()
            )));
        }
        Ok(Marker::Corrupted(altered(MARKER_NAME).to_string()))
    }

    /// Writes the object `format`. A failed write counts as a success if another server has already
    /// written the object.
    pub(crate) async fn write_marker(&self) -> Result {
        match self.bucket.put(MARKER_NAME, CURRENT.into()).await {
            Err(_) if self.marker().await.is_ok_and(|it| it == Marker::Current) => Ok(()),
            written => written,
        }
    }
}
