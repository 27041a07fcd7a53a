//! HTTP dates have a resolution of one second (RFC 9110, section 5.6.7), whereas the modification
//! times of files are more precise. This module converts between the two for `Last-Modified` and
//! for conditional requests. All section numbers refer to RFC 9110.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use actix_web::http::header::{HeaderMap, HeaderName, HttpDate};
use jangada_files::Timestamp;

/// The time of a file's last change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LastModified {
    /// Seconds since the Unix epoch.
    pub(crate) seconds: i64,
    /// Whether the date is a strong validator (section 8.8.2.2): its second has passed, so no later
    /// version of the file can get the same date.
    pub(crate) is_strong: bool,
}

impl LastModified {
    /// Converts a file's modification time. `now` is the time since the Unix epoch.
    ///
    /// Returns `None` if the file has no modification time, or if that time is before 1970. A time
    /// in the future counts as the present (section 8.8.2.1).
    pub(crate) fn of(modified: Option<Timestamp>, now: Duration) -> Option<Self> {
        let seconds = modified?.seconds();
        if seconds < 0 {
            return None;
        }
        let now = i64::try_from(now.as_secs()).ok()?;
        Some(Self { seconds: seconds.min(now), is_strong: seconds < now })
    }
}

impl fmt::Display for LastModified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HttpDate::from(UNIX_EPOCH + Duration::from_secs(self.seconds.unsigned_abs())).fmt(f)
    }
}

/// Returns the date in the header `name`, in seconds since the Unix epoch. Returns `None` if the
/// header is missing, repeated or invalid, because it must then be ignored (sections 13.1.3 and
/// 13.1.4).
pub(crate) fn date_in(headers: &HeaderMap, name: &HeaderName) -> Option<i64> {
    let mut values = headers.get_all(name);
    let value = values.next()?;
    if values.next().is_some() {
        return None;
    }
    since_epoch(value.to_str().ok()?.parse::<HttpDate>().ok()?.into())
}

#[expect(clippy::disallowed_types, reason = "an `HttpDate` converts to nothing else")]
fn since_epoch(time: std::time::SystemTime) -> Option<i64> {
    time.duration_since(UNIX_EPOCH).ok()?.as_secs().try_into().ok()
}
