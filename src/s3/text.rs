//! How S3 writes numbers, times and names.

use std::borrow::Cow;
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};
use time::OffsetDateTime;

/// What is escaped in a key.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Parses decimal digits, and nothing else.
pub(crate) fn number<T: FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(2 * bytes.len());
    for &byte in bytes {
        text.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
    }
    text
}

pub(crate) fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut digits = text.chars().map(|digit| digit.to_digit(16));
    let mut bytes = [0; N];
    for byte in &mut bytes {
        *byte = (digits.next()?? << 4 | digits.next()??) as u8;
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

/// Parses a date as HTTP or XML has it, to seconds since 1970; `None` before then, too.
pub(crate) fn parse_date(text: &str) -> Option<u64> {
    let text = text.replace(" +0000", " GMT").replace(" -0000", " GMT").replace(" UTC", " GMT");
    let parsed = Timestamp::parse(TimestampFormat::HttpDate, &text)
        .or_else(|_| Timestamp::parse(TimestampFormat::DateTime, &text));
    OffsetDateTime::from(parsed.ok()?).unix_timestamp().try_into().ok()
}

/// Formats seconds since 1970 for a header.
pub(crate) fn http_date(seconds: u64) -> String {
    format_date(seconds, TimestampFormat::HttpDate)
}

/// Formats seconds since 1970 for XML.
pub(crate) fn xml_date(seconds: u64) -> String {
    format_date(seconds, TimestampFormat::DateTime)
}

fn format_date(seconds: u64, format: TimestampFormat) -> String {
    /// The end of the year 9999. The native API accepts any time.
    const LATEST: u64 = 253_402_300_799;
    let time = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds.min(LATEST));
    let mut text = Vec::with_capacity(32);
    Timestamp::from(time).format(format, &mut text).expect("the year has four digits");
    String::from_utf8(text).expect("dates are ASCII")
}
