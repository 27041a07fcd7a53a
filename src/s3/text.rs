//! Parses and formats the small values of the S3 protocol: numbers, dates in their several forms,
//! and percent-encoded keys.

use std::borrow::Cow;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc2822};

use crate::codes::{S3Result, s3_error};

/// The characters that are percent-encoded in an object key: all except letters, digits and
/// `-._~/`.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Parses a number that consists only of decimal digits. Unlike `str::parse`, it accepts no sign.
pub(crate) fn number<T: FromStr>(text: &str) -> Option<T> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// Formats bytes as lowercase hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(2 * bytes.len());
    for &byte in bytes {
        text.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
    }
    text
}

/// Parses exactly `N` bytes from hexadecimal digits.
pub(crate) fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut digits = text.chars().map(|digit| digit.to_digit(16));
    let mut bytes = [0; N];
    for byte in &mut bytes {
        let high = digits.next().flatten()?;
        let low = digits.next().flatten()?;
        *byte = (high << 4 | low) as u8;
    }
    digits.next().is_none().then_some(bytes)
}

pub(crate) fn url_encode(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, ESCAPED).into()
}

pub(crate) fn url_decode(text: &str) -> S3Result<Cow<'_, str>> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map_err(|_| s3_error!(InvalidURI, "a name or parameter is not URL-encoded UTF-8"))
}

/// Like `url_decode`, but reads a `+` as a space. This is the encoding of a URL's query, and of the
/// headers with an object's tags or the source of a copy.
pub(crate) fn form_decode(text: &str) -> S3Result<String> {
    url_decode(&text.replace('+', " ")).map(String::from)
}

/// Parses a date in a format of HTTP, RFC 2822 or ISO 8601 to seconds since 1970. Returns `None` if
/// the date is invalid or before 1970.
pub(crate) fn parse_date(text: &str) -> Option<u64> {
    let parsed = OffsetDateTime::parse(text, &Iso8601::DEFAULT)
        .or_else(|_| OffsetDateTime::parse(&as_mail_date(text), &Rfc2822));
    parsed.ok()?.unix_timestamp().try_into().ok()
}

/// Converts the date formats of RFC 9110, and other spellings of the time zone, to RFC 2822.
/// Returns an empty string if `text` has none of these formats.
fn as_mail_date(text: &str) -> String {
    let mut words: Vec<_> = text.split([' ', ',']).filter(|word| !word.is_empty()).collect();
    // Drop the weekday, so that the patterns below begin with the date.
    if words.first().is_some_and(|weekday| weekday.starts_with(char::is_alphabetic)) {
        words.remove(0);
    }
    let (date, time, zone) = match words[..] {
        // `Sunday, 06-Nov-94 08:49:37 GMT`
        [date, time, zone] => (date.replace('-', " "), time, zone),
        // `Sun Nov  6 08:49:37 1994`
        [month, day, time, year] => ([day, month, year].join(" "), time, "GMT"),
        // `Sun, 06 Nov 1994 08:49:37 GMT`
        [day, month, year, time, zone] => ([day, month, year].join(" "), time, zone),
        _ => return String::new(),
    };

    // Java writes the zone as `GMT+00:00`, which RFC 2822 spells `+0000`.
    let offset = zone.trim_start_matches("GMT").trim_start_matches("UTC").replace(':', "");
    format!("{date} {time} {}", if offset.is_empty() { "GMT" } else { &offset })
}

/// Formats seconds since 1970 as a signature has them: `20060301T120000Z`.
pub(crate) fn basic_date(seconds: u64) -> String {
    fill_in_date("########T######Z", seconds)
}

/// Formats seconds since 1970 for a header.
pub fn http_date(seconds: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + since_1970(seconds))
}

/// Formats seconds since 1970 for XML.
pub fn xml_date(seconds: u64) -> String {
    fill_in_date("####-##-##T##:##:##.000Z", seconds)
}

/// Replaces each `#` in a `pattern` with the next digit of a date, from the year to the second.
fn fill_in_date(pattern: &str, seconds: u64) -> String {
    let time = OffsetDateTime::UNIX_EPOCH + since_1970(seconds);
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    let pairs = [(year / 100) as u8, (year % 100) as u8, month.into(), day, hour, minute, second];
    let digits = pairs.map(|pair| [b'0' + pair / 10, b'0' + pair % 10]);

    let mut text = Vec::from(pattern);
    let placeholders = text.iter_mut().filter(|byte| **byte == b'#');
    for (placeholder, digit) in placeholders.zip(digits.as_flattened()) {
        *placeholder = *digit;
    }
    String::from_utf8(text).expect("dates are ASCII")
}

/// Converts seconds to a duration, capped so that the year has four digits.
fn since_1970(seconds: u64) -> Duration {
    /// The end of the year 9999. A file can have a later time, because the native API accepts any.
    const LATEST: u64 = 253_402_300_799;
    Duration::from_secs(seconds.min(LATEST))
}
