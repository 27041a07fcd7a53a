//! Defines which strings are valid file names. The store has no directories: a folder is only a
//! prefix of a name, up to a `/`.

use std::borrow::Borrow;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use smol_str::SmolStr;
use thiserror::Error;

/// A file's name: a canonical relative path such as `notes/today.txt`.
///
/// A name is at most 1024 bytes of UTF-8, without control characters. It consists of segments
/// separated by `/`, and no segment may be empty, `.` or `..`.
///
/// Names are compared byte by byte, and are cheap to clone. Some commands also
/// take [extended](Self::extended) names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FileName(SmolStr);

/// Why a text is not a [`FileName`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NameError {
    /// No characters at all.
    #[error("it is empty")]
    Empty,
    /// More bytes than [`FileName::MAX_BYTES`].
    #[error("it has {bytes} bytes, the limit is {limit}", limit = FileName::MAX_BYTES)]
    TooLong {
        /// Its length in bytes.
        bytes: u64,
    },
    /// A leading `/`.
    #[error("it starts with `/`; names are relative")]
    Absolute,
    /// Two `/` in a row, or one at the end.
    #[error("it has an empty segment (`//`, or `/` at the end)")]
    EmptySegment,
    /// A segment `.` or `..`.
    #[error("it has a segment `.` or `..`")]
    DotSegment,
    /// A control character, such as a newline.
    #[error("it has the control character {0:?}")]
    Control(char),
}

impl FileName {
    /// The most bytes a name may have.
    pub const MAX_BYTES: usize = 1024;

    /// The most bytes of a bucket's name.
    pub const MAX_BUCKET_BYTES: usize = 63;

    /// The most bytes an [extended](Self::extended) name may have.
    pub const MAX_EXTENDED_BYTES: usize = Self::MAX_BUCKET_BYTES + 1 + Self::MAX_BYTES;

    /// Validates `text` as a name.
    ///
    /// # Errors
    /// The first rule it breaks.
    pub fn new(text: &str) -> Result<Self, NameError> {
        Self::check(text, text.len(), text)
    }

    /// Validates `text` as an *extended* name, which is what S3 objects need. Such a name may end
    /// with one `/`, and a first segment of up to 63 bytes (the bucket) does not count towards its
    /// length.
    ///
    /// # Errors
    /// The first rule it breaks.
    pub fn extended(text: &str) -> Result<Self, NameError> {
        let length = match text.split_once('/') {
            Some((bucket, key)) if bucket.len() <= Self::MAX_BUCKET_BYTES => key.len(),
            _ => text.len(),
        };
        Self::check(text, length, text.strip_suffix('/').unwrap_or(text))
    }

    /// Validates `text`. `length` is the length that counts towards the limit, and `segments` is
    /// the part of the text that must consist of valid segments.
    fn check(text: &str, length: usize, segments: &str) -> Result<Self, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        if length > Self::MAX_BYTES {
            return Err(NameError::TooLong { bytes: length as u64 });
        }
        if text.starts_with('/') {
            return Err(NameError::Absolute);
        }
        if let Some(control) = text.chars().find(|character| character.is_control()) {
            return Err(NameError::Control(control));
        }
        for segment in segments.split('/') {
            match segment {
                "" => return Err(NameError::EmptySegment),
                "." | ".." => return Err(NameError::DotSegment),
                _ => {}
            }
        }
        Ok(Self(text.into()))
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Borrow<str> for FileName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for FileName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        Self::new(&text)
    }
}

impl<'de> Deserialize<'de> for FileName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::extended(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

impl Serialize for FileName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// Truncates a file reference for a refusal, to the length of a `/` plus the longest name. The
/// refusal is stored, and the client's text may have hundreds of kilobytes.
pub(crate) fn truncated_name(text: &str) -> String {
    let mut end = text.len().min(1 + FileName::MAX_BYTES);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

/// Prepares untrusted text for a one-line message: escapes it, and cuts it after 80 characters.
pub(crate) fn printable(text: &str) -> String {
    const SHOWN: usize = 80;
    let mut shown: String = text.chars().take(SHOWN).flat_map(char::escape_debug).collect();
    if text.chars().nth(SHOWN).is_some() {
        shown.push('…');
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canonical_names_are_accepted_as_they_are() {
        let longest = "é".repeat(512);
        for text in ["a", "notes/today.txt", "...", ".hidden", "a b", "水/日記", &longest] {
            assert_eq!(FileName::new(text).unwrap().as_str(), text);
        }
    }

    #[test]
    fn rejects_non_canonical_names() {
        let too_long = "x".repeat(1025);
        let cases = [
            ("", NameError::Empty),
            (too_long.as_str(), NameError::TooLong { bytes: 1025 }),
            ("/a", NameError::Absolute),
            ("a//b", NameError::EmptySegment),
            ("a/", NameError::EmptySegment),
            (".", NameError::DotSegment),
            ("a/../b", NameError::DotSegment),
            ("a/./b", NameError::DotSegment),
            ("a\nb", NameError::Control('\n')),
            ("a\0", NameError::Control('\0')),
            ("a\u{85}", NameError::Control('\u{85}')),
        ];
        for (text, error) in cases {
            assert_eq!(FileName::new(text), Err(error), "{text:?}");
        }
    }

    #[test]
    fn printable_text_is_one_short_line() {
        assert_eq!(printable("a\nb"), "a\\nb");
        assert_eq!(printable(&"x".repeat(81)), format!("{}…", "x".repeat(80)));
    }
}
