//! These functions parse durations, sizes and booleans as people write them, and say how to correct
//! invalid input. Letter case, and spaces before a unit, make no difference.

use std::time::Duration;

use super::{is_blank, trim};

/// One second in nanoseconds.
const SECOND: u64 = 1_000_000_000;

/// The names of a unit, and its size in nanoseconds or bytes.
type Unit = (&'static [&'static str], u64);

const TIME: [Unit; 8] = [
    (&["w", "week", "weeks"], 7 * 86_400 * SECOND),
    (&["d", "day", "days"], 86_400 * SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"], 1_000_000),
    // U+00B5 is the micro sign, and U+03BC is the Greek letter mu, which looks the same.
    (&["us", "\u{b5}s", "\u{3bc}s", "usec", "microsecond", "microseconds"], 1000),
    (&["ns", "nsec", "nanosecond", "nanoseconds"], 1),
];

const BYTES: [Unit; 9] = [
    (&["", "b", "byte", "bytes"], 1),
    (&["kb"], 1000),
    (&["mb"], 1000_u64.pow(2)),
    (&["gb"], 1000_u64.pow(3)),
    (&["tb"], 1000_u64.pow(4)),
    (&["kib", "ki"], 1 << 10),
    (&["mib", "mi"], 1 << 20),
    (&["gib", "gi"], 1 << 30),
    (&["tib", "ti"], 1 << 40),
];

/// Returns the size of the unit with this name.
fn factor(units: &[Unit], name: &str) -> Option<u64> {
    let has_name = |(names, _): &&Unit| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    units.iter().find(has_name).map(|(_, factor)| *factor)
}

/// Returns whether `word` is a unit of time, such as `ms` or `seconds`.
pub fn is_unit_of_time(word: &str) -> bool {
    factor(&TIME, word).is_some()
}

/// Parses a duration: `200ms`, `1.5 s`, `7 days`, `1m30s`. A duration of more than 584 years
/// becomes [`Duration::MAX`]; the caller enforces its own limit.
///
/// # Errors
/// If the text is not a duration. The message says how to write one.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = trim(text);
    let mut rest = text;
    let mut total_nanos = 0_u128;
    let mut previous_unit = u64::MAX;
    let malformed = || format!("{} is not a duration; write it like 200ms or 2s", quoted(text));

    // Each iteration adds one number with its unit, such as the `1m` of `1m30s`.
    loop {
        let (number, name, after) = quantity(rest)?.ok_or_else(malformed)?;
        if name.is_empty() {
            return Err(if number == text {
                format!("{number} needs a unit, as in {number}ms or {number}s")
            } else {
                malformed()
            });
        }

        // The units must descend, as in `1m30s`, so none can occur twice.
        let unit = factor(&TIME, name).ok_or_else(|| {
            format!("{} is not a unit of time; valid are d, h, m, s, ms, us and ns", quoted(name))
        })?;
        if unit >= previous_unit {
            return Err(malformed());
        }

        let (nanoseconds, is_exact) = scaled(number, unit)?;
        if !is_exact {
            return Err(format!("{} is finer than a nanosecond", quoted(number)));
        }

        rest = after;
        total_nanos += nanoseconds;
        previous_unit = unit;
        if rest.is_empty() {
            return Ok(u64::try_from(total_nanos).map_or(Duration::MAX, Duration::from_nanos));
        }
    }
}

/// Detects the ambiguous unit `M`. Returns the number if `text` is like `2M`, and `None` otherwise.
///
/// [`duration`] reads `2M` as minutes, but systemd and rclone read it as months. Wherever months
/// make sense, the caller must tell the user about the ambiguity instead of guessing.
pub fn months_or_minutes(text: &str) -> Option<&str> {
    match quantity(trim(text)) {
        Ok(Some((number, "M", ""))) => Some(number),
        _ => None,
    }
}

/// Parses a range of durations, such as `150ms..300ms` or `150-300 ms`, and returns its two bounds.
/// The caller must check that they are in ascending order.
///
/// # Errors
/// If the text is not a range of durations. The message says how to write one.
pub fn duration_range(text: &str) -> Result<(Duration, Duration), String> {
    // Try three dots first, or `1...5s` would be read as `1` to `.5s`.
    let bounds =
        ["...", "..", "…", "-", "–"].iter().find_map(|separator| text.split_once(separator));
    let (min, max) = bounds
        .filter(|(min, max)| !trim(min).is_empty() && !trim(max).is_empty())
        .ok_or("expected a range, such as 150ms..300ms")?;
    let end = duration(max)?;
    match (quantity(trim(min))?, quantity(trim(max))?) {
        // In `150-300 ms`, the lower bound takes the unit of the upper bound.
        (Some((number, "", "")), Some((_, unit, ""))) => {
            Ok((duration(&format!("{number}{unit}"))?, end))
        }
        _ => Ok((duration(min)?, end)),
    }
}

/// Parses a number of bytes: `4096`, `64MiB` (powers of 1024), `1.5 GB` (powers of 1000). A
/// fraction of a byte is dropped.
///
/// # Errors
/// If the text is not a size. The message says how to write one.
pub fn size(text: &str) -> Result<u64, String> {
    let text = trim(text);
    let malformed = || format!("expected a size, such as `64MiB`, found {}", quoted(text));
    let Some((number, name, "")) = quantity(text)? else { return Err(malformed()) };
    let Some(unit) = factor(&BYTES, name) else {
        return Err(match name.to_ascii_uppercase().as_str() {
            letter @ ("K" | "M" | "G" | "T") => format!(
                "{} can mean powers of 1024 or of 1000: write {number}{letter}iB or \
                 {number}{letter}B",
                quoted(text)
            ),
            _ => malformed(),
        });
    };
    // Without a larger unit, reject any decimal point. `1.000` would be one byte here, but means a
    // thousand in many countries.
    if unit == 1 && number.contains('.') {
        return Err(format!("{} is not a whole number of bytes", quoted(text)));
    }
    let (bytes, _is_exact) = scaled(number, unit)?;
    u64::try_from(bytes).map_err(|_| format!("{} is too large", quoted(text)))
}

/// Parses a switch: `true`, `yes`, `on`, `1`, or their opposites.
///
/// # Errors
/// If the text is none of these.
pub fn boolean(text: &str) -> Result<bool, String> {
    match trim(text).to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected `true` or `false`".to_owned()),
    }
}

/// Splits `text` into its leading number, the letters of the unit after it, and the rest. For
/// example, `1m30s` gives `("1", "m", "30s")`. Returns `None` if the text does not start with a
/// number, and an error if the number has a comma.
fn quantity(text: &str) -> Result<Option<(&str, &str, &str)>, String> {
    // Splits off the leading characters for which `belongs` holds, and skips the blanks after them.
    let split = |text, belongs: fn(char) -> bool| {
        let rest = str::trim_start_matches(text, belongs);
        (&text[..text.len() - rest.len()], rest.trim_start_matches(is_blank))
    };
    let (number, rest) = split(text, |c| c.is_ascii_digit() || c == '.' || c == ',');
    if !number.contains(|c: char| c.is_ascii_digit()) {
        return Ok(None);
    }
    if number.contains(',') {
        return Err(format!(
            "the comma in {} can mark decimals or thousands: write {} or {}",
            quoted(number),
            quoted(&number.replace(',', ".")),
            quoted(&number.replace(',', ""))
        ));
    }
    let (unit, rest) = split(rest, char::is_alphabetic);
    Ok(Some((number, unit, rest)))
}

/// Multiplies a decimal number by `unit`. Returns the integer part of the product, and whether the
/// product is an exact integer.
///
/// If `number` exceeds `u64::MAX`, the result is not the true product. It still exceeds `u64::MAX`,
/// so the caller detects the overflow.
fn scaled(number: &str, unit: u64) -> Result<(u128, bool), String> {
    const MAX_DECIMALS: usize = 18;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.is_empty() || fraction.contains('.') {
        return Err(format!("{} is not a number", quoted(number)));
    }

    // Parse digits, and saturate at 2^64 so that the products below fit into `u128`.
    let parse_digits = |digits: &str| {
        let next = |value: u128, digit: u8| (value * 10 + u128::from(digit - b'0')).min(1 << 64);
        digits.bytes().fold(0, next)
    };

    // Treat the fraction as an integer divided by `scale`, so `.25` is 25 / 100. Digits beyond
    // `MAX_DECIMALS` are dropped, which makes the result inexact.
    let fraction = fraction.trim_end_matches('0');
    let decimals = fraction.len().min(MAX_DECIMALS);
    let scale = 10_u128.pow(decimals as u32);
    let numerator = parse_digits(&fraction[..decimals]) * u128::from(unit);
    let is_exact = decimals == fraction.len() && numerator.is_multiple_of(scale);
    Ok((parse_digits(whole) * u128::from(unit) + numerator / scale, is_exact))
}

/// Quotes the start of a text for an error message, and escapes control characters.
fn quoted(text: &str) -> String {
    const SHOWN: usize = 40;
    let shown: String = text.chars().take(SHOWN).flat_map(char::escape_debug).collect();
    format!("`{shown}{}`", if text.chars().nth(SHOWN).is_some() { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn durations_are_read_as_people_write_them() {
        for text in ["500ms", "500 ms", " 500\u{a0}MS ", ".5s", "0.5 Seconds", "500000µs"] {
            assert_eq!(duration(text), Ok(500 * MS), "{text}");
        }
        assert_eq!(duration("1m30s"), Ok(90_000 * MS));
        assert_eq!(duration("1 day 2 h"), Ok(26 * 3_600_000 * MS));
        assert_eq!(duration(&format!("{}w", "9".repeat(99))), Ok(Duration::MAX));
        for text in ["150ms..300ms", "150..300ms", "150 - 300 ms", "0.15s–300ms", "150...300ms"] {
            assert_eq!(duration_range(text), Ok((150 * MS, 300 * MS)), "{text}");
        }
    }

    #[test]
    fn doubtful_durations_name_the_cause() {
        for (text, cause) in [
            ("1,5s", "the comma in `1,5` can mark decimals or thousands: write `1.5` or `15`"),
            ("5", "5 needs a unit"),
            ("1m30", "is not a duration"),
            ("1 000 ms", "is not a duration"),
            ("1s 1s", "is not a duration"),
            ("-1s", "is not a duration"),
            ("", "is not a duration"),
            ("2 months", "`months` is not a unit"),
            ("1.2.3s", "is not a number"),
            ("0.5ns", "finer than a nanosecond"),
        ] {
            let message = duration(text).unwrap_err();
            assert!(message.contains(cause), "{text}: {message}");
        }
        assert!(duration_range("150..300").unwrap_err().contains("needs a unit"));
        assert!(duration_range("150ms").unwrap_err().contains("expected a range"));
    }

    #[test]
    fn sizes_are_decimal_or_binary() {
        for (text, bytes) in
            [("24 MB", 24_000_000), ("24mib", 24 << 20), ("1.5Gi", 3 << 29), ("100", 100)]
        {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for (text, cause) in [
            ("24m", "write 24MiB or 24MB"),
            ("1,5 GB", "the comma"),
            ("1.000", "whole number"),
            ("99999999TiB", "too large"),
            ("24 MB each", "expected a size"),
        ] {
            assert!(size(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn switches_have_several_names() {
        assert_eq!(["True", " yes", "OFF", "0"].map(boolean), [true, true, false, false].map(Ok));
        assert!(boolean("maybe").is_err());
    }
}
