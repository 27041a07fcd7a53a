//! Parses the header `Range`, of which S3 understands a single range of bytes (RFC 9110, section
//! 14.1.2).

use std::ops::Range;

use crate::text::number;

/// The range that a request asks for, before the size of the object is known.
#[derive(Clone, Copy)]
pub(crate) enum ByteRange {
    /// `bytes=FIRST-LAST`, which includes `last`, or `bytes=FIRST-`, which extends to the end.
    From { first: u64, last: Option<u64> },
    /// `bytes=-LENGTH`: this many bytes at the end of the object.
    Last(u64),
}

impl ByteRange {
    /// Parses the value of the header. Returns `None` if it is malformed, or lists several ranges.
    pub(crate) fn parse(header: &str) -> Option<Self> {
        let header = header.to_ascii_lowercase().replace(' ', "");
        // Amazon parses offsets as signed 64-bit numbers, so larger ones are malformed.
        let offset = |text| number::<i64>(text).map(i64::unsigned_abs);
        match header.strip_prefix("bytes=")?.split_once('-')? {
            ("", length) => number(length).map(Self::Last),
            (first, "") => Some(Self::From { first: offset(first)?, last: None }),
            (first, last) => {
                let first = offset(first)?;
                let last = offset(last)?;
                (first <= last).then_some(Self::From { first, last: Some(last) })
            }
        }
    }

    /// Returns the offsets that this range selects in an object of `size` bytes, or `None` if it
    /// selects no byte.
    pub(crate) fn within(self, size: u64) -> Option<Range<u64>> {
        let selected = match self {
            Self::From { first, last } => first..last.map_or(size, |last| size.min(last + 1)),
            Self::Last(length) => size.saturating_sub(length)..size,
        };
        (!selected.is_empty()).then_some(selected)
    }
}
