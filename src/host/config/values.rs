//! Parses the values of settings: sizes, durations, host names and the like. Letter case and spaces
//! make no difference, except in paths.
//!
//! Each parser takes the text of one setting. Its error says only what is wrong with the value:
//! the caller, `Layers::get`, adds the name of the setting.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jangada_invariants::blackbox::MIN_BYTES;
use jangada_script::parse_duration;
use jangada_text::{expand_home, list, trim};
use uuid::Uuid;

use super::LogFormat;
use crate::environment::Environment;

/// Quotes a text as a TOML string. Invisible characters and control characters are escaped.
pub fn toml_string(text: &str) -> String {
    // `escape_debug` serves as the test for a printable character: it yields such a character
    // unchanged, so its length is 1. It also escapes the single quote, which needs no escape in
    // TOML, and is therefore tested separately.
    let escaped = text.chars().map(|character| match character {
        '"' | '\\' => format!("\\{character}"),
        _ if character == '\'' || character.escape_debug().len() == 1 => character.to_string(),
        _ => format!("\\U{:08X}", u32::from(character)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Returns whether `text` is `word`, ignoring letter case and surrounding spaces.
pub(super) fn is_word(text: &str, word: &str) -> bool {
    trim(text).eq_ignore_ascii_case(word)
}

/// Parses a list of host names, each as it appears in a `Host` header, but without the port.
pub(super) fn hosts(text: &str) -> Result<Vec<String>, String> {
    // A `:` or `/` indicates a port or a URL, except in an IPv6 address.
    let is_host = |word: &str| !word.contains([':', '/']) || word.parse::<IpAddr>().is_ok();
    words_like("example.org", text, is_host)
}

/// Parses a list of origins, each as it appears in an `Origin` header.
pub(super) fn origins(text: &str) -> Result<Vec<String>, String> {
    let is_origin = |word: &str| {
        let site = word.split_once("://").map_or("", |(_, site)| site);
        !site.is_empty() && !site.contains('/')
    };
    words_like("https://example.org", text, is_origin)
}

/// Parses a list of words that the server will compare literally with request headers. A word that
/// fails `has_valid_form` would never match, so it is an error. The error message shows `example`
/// as the correct form.
fn words_like(
    example: &str,
    text: &str,
    has_valid_form: impl Fn(&str) -> bool,
) -> Result<Vec<String>, String> {
    let words: Vec<_> = list(text).map(str::to_ascii_lowercase).collect();
    if let Some(wrong) = words.iter().find(|word| !has_valid_form(word)) {
        return Err(format!("`{wrong}` would match no request: write it in the form `{example}`"));
    }
    Ok(words)
}

/// Parses a whole number, which may be zero.
pub(super) fn whole(text: &str) -> Result<u64, String> {
    trim(text).parse().map_err(|_| "expected a whole number".to_owned())
}

pub(super) fn positive(text: &str) -> Result<u64, String> {
    let number = whole(text)?;
    if number == 0 { Err("must be at least 1".to_owned()) } else { Ok(number) }
}

pub(super) fn positive_u32(text: &str) -> Result<u32, String> {
    u32::try_from(positive(text)?).map_err(|_| format!("must be at most {}", u32::MAX))
}

/// Parses the number of HTTP workers, or `auto`.
pub(super) fn workers(text: &str) -> Result<usize, String> {
    /// The most workers that can be set: enough for one on each processor of a large machine.
    const MOST: usize = 256;

    if is_word(text, "auto") {
        // Use one worker for every two processors, but at most four workers. More would not help,
        // because every request also takes time on the single thread that runs Raft.
        //
        // Two or three processors still get two workers. A request takes longer on its worker than
        // on the Raft thread, so a single worker would be the bottleneck, and would leave part of
        // the second processor idle.
        let processors = Environment::system().threads.processors();
        return Ok((processors / 2).clamp(processors.min(2), 4));
    }
    let count = positive_u32(text)? as usize;
    if count <= MOST { Ok(count) } else { Err(format!("must be at most {MOST}")) }
}

pub(super) fn positive_duration(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    if time.is_zero() { Err("must be longer than zero".to_owned()) } else { Ok(time) }
}

pub(super) fn path(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        Err("expected a path".to_owned())
    } else {
        Ok(expand_home(Path::new(text)))
    }
}

pub(super) fn uuid(text: &str) -> Result<Uuid, String> {
    trim(text)
        .parse()
        .map_err(|_| "expected a uuid, such as 176832c1-8c8f-4703-a65b-f2e73aea0b4e".to_owned())
}

/// Validates a log filter such as `info,jangada::net=debug`, and returns it without the blanks in
/// its levels.
///
/// The logger itself does not reject a bad filter. It would take a misspelled level for the name of
/// a module, and log only that module. Given two slashes, it would log nothing at all.
///
/// # Errors
/// If the filter is invalid. The message says what would be valid.
pub fn log_filter(text: &str) -> Result<String, String> {
    let is_level = |word: &str| word.parse::<log::LevelFilter>().is_ok();

    // The filter has the form `LEVELS[/PATTERN]`, where log lines must match the pattern.
    let (levels, pattern) = text.split_once('/').unwrap_or((text, ""));
    if pattern.contains('/') {
        return Err("the pattern after the first `/` must not contain another `/`".to_owned());
    }

    // Split the levels at the commas, and remove the blanks from each part.
    let mut parts: Vec<String> =
        list(levels).map(|part| jangada_text::words(part).collect()).collect();
    if parts.is_empty() {
        // Without any level, not even errors would be logged. Add an empty part, which the check
        // below rejects.
        parts.push(String::new());
    }

    let is_valid = |part: &str| match part.split_once('=') {
        Some((_, level)) => is_level(level),
        // A module without a level means all levels.
        None => is_level(part) || part.starts_with("jangada"),
    };
    match parts.iter().find(|part| !is_valid(part)) {
        // Append the `/PATTERN`, if there is one, unchanged.
        None => Ok(parts.join(",") + &text[levels.len()..]),
        Some(wrong) => Err(format!(
            "`{wrong}` has no valid level: use off, error, warn, info, debug or trace, or one of \
             them for a module, as in `jangada::net=debug`"
        )),
    }
}

pub(super) fn log_format(text: &str) -> Result<LogFormat, String> {
    match trim(text).to_ascii_lowercase().as_str() {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("expected `text` or `json`".to_owned()),
    }
}

/// Parses the range of the election timeout, such as `300ms..600ms`. Returns its minimum and its
/// maximum.
pub(super) fn timeouts(text: &str) -> Result<(Duration, Duration), String> {
    let not_a_range = || "expected a range, such as `300ms..600ms`".to_owned();
    let (min, max) = jangada_text::duration_range(text)?;
    if max > Duration::from_secs(24 * 3600) {
        return Err("must be at most 24h".to_owned());
    }
    // With equal timeouts, servers would start elections at the same time again and again.
    if min.is_zero() || min >= max { Err(not_a_range()) } else { Ok((min, max)) }
}

/// Parses a size such as `64MiB`, or a number of bytes.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let bytes = jangada_text::size(text)?;
    if bytes == 0 {
        return Err("expected a size above zero, such as `64MiB`".to_owned());
    }
    Ok(bytes)
}

/// Parses a period such as `7d` or `12h`. Returns `None` for `off`.
pub(super) fn scrub_period(text: &str) -> Result<Option<Duration>, String> {
    const YEAR: u64 = 366 * 86_400;
    if is_word(text, "off") {
        return Ok(None);
    }
    match jangada_text::duration(text).map_err(|why| format!("{why}, or `off`"))? {
        period if (1..=YEAR).contains(&period.as_secs()) => Ok(Some(period)),
        _ => Err("must be from one second to a year, or `off`".to_owned()),
    }
}

/// Parses the size of the black box, such as `64MiB`. Returns `None` for `off`.
pub(super) fn blackbox_bytes(text: &str) -> Result<Option<u64>, String> {
    if is_word(text, "off") {
        return Ok(None);
    }
    let bytes = size(text).map_err(|why| format!("{why}, or `off`"))?;
    if bytes >= MIN_BYTES {
        Ok(Some(bytes))
    } else {
        Err(format!("must be at least {} MiB, or `off`", MIN_BYTES >> 20))
    }
}
