//! Parses points in time as users type them, and formats them so that they can be parsed again.
//!
//! This is the syntax of `--at` in `jangada archive`, as in `10 minutes ago`, `yesterday 14:30`,
//! `last friday` or `2026-03-31 14:30`.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

/// Parses a moment, in the zone of `now` unless it names one. Returns milliseconds of Unix time.
pub(super) fn parse(text: &str, now: &Zoned) -> Result<i64, String> {
    // Reject a span such as `2M`, whose unit is ambiguous.
    let span = jangada_text::trim(text).trim_start_matches('-').trim_end_matches(" ago");
    if let Some(number) = jangada_text::months_or_minutes(span) {
        return Err(format!(
            "`{number}M` can mean months or minutes: write `{number} months ago` or `{number} minutes ago`"
        ));
    }

    let normalized =
        Vec::from_iter(jangada_text::words(text)).join(" ").to_lowercase().replace('/', "-");
    let text = text.escape_debug();
    match interpret(&normalized, now) {
        // Allow up to a day in the future, because users write the end of today to mean all of
        // today.
        Some(moment) if moment.duration_since(now.timestamp()).as_hours() < 24 => {
            Ok(moment.as_millisecond())
        }
        Some(_) => {
            Err(format!("`{text}` is in the future: leave out --at for the latest restore point"))
        }
        None => Err(format!(
            "`{text}` is not a time: write `10 minutes ago`, `yesterday 14:30`, `2026-03-31 \
             14:30`, or a restore point ID from `jangada archive list`"
        )),
    }
}

/// Tries each supported notation on a text that is already normalized to lower case and single
/// spaces.
fn interpret(text: &str, now: &Zoned) -> Option<Timestamp> {
    // Try Unix time (`@1700000000`), the output of `date`, and a time followed by `utc`.
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::UNIX_EPOCH
            .checked_add(jangada_text::duration(&format!("{seconds}s")).ok()?)
            .ok();
    }
    if let Some(moment) = as_printed_by_date(text, now) {
        return Some(moment);
    }
    if let Some(rest) = text.strip_suffix(" utc") {
        return interpret(rest, &now.with_time_zone(TimeZone::UTC));
    }

    // Try a span before now, such as `last week`, `an hour ago` or `-10m`.
    let (text, says_last) = match text.strip_prefix("last ") {
        Some(rest) => (rest, true),
        None => (text, false),
    };
    if says_last && let Some(moment) = interpret(&format!("1 {text} ago"), now) {
        return Some(moment);
    }
    let span = text.trim_start_matches('-').trim_end_matches(" ago");
    // Turn `an hour` into `1 hour`.
    let unit_after_article = span.strip_prefix("a ").or(span.strip_prefix("an "));
    let with_number = unit_after_article.map(|unit| format!("1 {unit}"));
    let span = with_number.as_deref().unwrap_or(span);
    if let Ok(span) = jangada_text::duration(span) {
        return now.timestamp().checked_sub(span).ok();
    }
    // Months and years have no fixed length, so they need calendar arithmetic.
    if text.ends_with(" ago")
        && let Ok(span) = span.parse::<jiff::Span>()
    {
        return Some(now.checked_sub(span.abs()).ok()?.timestamp());
    }

    // Try a timestamp with a UTC offset. The parser accepts no space before the offset.
    if let Ok(moment) = text.replace(" +", "+").replace(" -", "-").parse() {
        return Some(moment);
    }

    as_local_time(text, says_last, now)
}

/// Parses a day, a time of day, or both, in the zone of `now`. A weekday or a bare time of day
/// means its most recent occurrence. `says_last` is set if the word `last` preceded `text`.
fn as_local_time(text: &str, says_last: bool, now: &Zoned) -> Option<Timestamp> {
    let today = now.date();
    let yesterday = now.date().yesterday().ok()?;
    let (day, time) = text.split_once(' ').unwrap_or((text, ""));

    // Resolve the name of a day. On a Friday, `friday 9:00` means today if 9:00 has passed, and
    // otherwise a week ago. A bare `friday` and `last friday 9:00` always mean a week ago.
    let has_time_passed = time_of_day(time).is_some_and(|it| it <= now.time());
    let latest_day = if has_time_passed && !says_last { today } else { yesterday };
    let mut last_week = latest_day.series(jiff::Span::new().days(-1)).take(7);
    let named_day = match day {
        "today" => Some(today),
        "yesterday" => Some(yesterday),
        _ => last_week.find(|it| it.strftime("%A").to_string().eq_ignore_ascii_case(day)),
    };

    let local: DateTime = match (named_day, time) {
        // `yesterday`, which means the current time of day, or `yesterday 14:30`.
        (Some(date), "") => date.to_datetime(now.time()),
        (Some(date), _) => date.to_datetime(time_of_day(time)?),
        // `2026-03-31` or `2026-03-31t14:30`.
        (None, "") if day.contains('-') => day.parse().ok()?,
        // `2026-03-31 14:30`.
        _ if day.contains('-') => day.parse::<Date>().ok()?.to_datetime(time_of_day(time)?),
        // `14:30` or `2 pm`.
        _ => {
            let time = time_of_day(text)?;
            let date = if time <= now.time() { today } else { yesterday };
            date.to_datetime(time)
        }
    };
    now.time_zone().to_timestamp(local).ok()
}

/// Reads the output of `date -R`, or that of `date` in UTC or in the local zone.
fn as_printed_by_date(text: &str, now: &Zoned) -> Option<Timestamp> {
    // `date -R` prints `Tue, 31 Mar 2026 14:30:00 +0200`.
    if let Ok(moment) = Timestamp::strptime("%a, %d %b %Y %T %z", text) {
        return Some(moment);
    }

    // `date` prints `Tue Mar 31 14:30:00 CEST 2026`. Take out the zone's abbreviation, which is the
    // word before the year.
    let mut words = Vec::from_iter(text.split(' '));
    let zone_name = words.remove(words.len().checked_sub(2)?);
    let local = DateTime::strptime("%a %b %d %T %Y", words.join(" ")).ok()?;

    // An abbreviation does not identify a zone. So assume UTC or the local zone, and accept the
    // result only if that zone has the given abbreviation at that moment.
    let zone = if zone_name == "utc" { &TimeZone::UTC } else { now.time_zone() };
    let moment = zone.to_timestamp(local).ok()?;
    let is_same_zone = zone.to_offset_info(moment).abbreviation().eq_ignore_ascii_case(zone_name);
    is_same_zone.then_some(moment)
}

/// Parses a time such as `14:30`, `at 14:30:15` or `2 pm`.
fn time_of_day(text: &str) -> Option<Time> {
    let text = text.trim_start_matches("at ");
    ["%H:%M", "%H:%M:%S%.f", "%I:%M %p", "%I %p"]
        .iter()
        .find_map(|form| Time::strptime(form, text).ok())
}

/// Formats a moment in the local zone. It is rounded up to a whole second, so that passing the
/// result to `--at` selects the restore point of that moment.
pub(super) fn format(millis: i64) -> String {
    let moment = Timestamp::from_second((millis + 999).div_euclid(1000)).unwrap_or_default();
    moment.to_zoned(TimeZone::system()).strftime("%F %T%:z").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let now: Zoned = "2026-03-31T12:00+02:00[+02:00]".parse().unwrap();
        for (text, utc) in [
            ("10 minutes ago", "03-31T09:50"),
            (" An\u{a0}hour ago", "03-31T09:00"),
            ("1h30m", "03-31T08:30"),
            ("2 months ago", "01-31T10:00"),
            ("yesterday", "03-30T10:00"),
            ("yesterday at 2:30 pm", "03-30T12:30"),
            ("today", "03-31T10:00"),
            ("9am", "03-31T07:00"),
            ("last week", "03-24T10:00"),
            ("last Friday 2:30pm", "03-27T12:30"),
            ("tuesday 10:00", "03-31T08:00"),
            ("tuesday 13:00", "03-24T11:00"),
            ("last tuesday 10:00", "03-24T08:00"),
            ("2026/03/02 14:30", "03-02T12:30"),
            ("Mon Mar  2 14:30:00 UTC 2026", "03-02T14:30"),
            ("Mon, 02 Mar 2026 14:30:00 +0100", "03-02T13:30"),
            ("9:05", "03-31T07:05"),
            ("23:00", "03-30T21:00"),
            ("2026-03-02", "03-01T22:00"),
            ("2026-03-02 14:30", "03-02T12:30"),
            ("2026-03-02T14:30:00", "03-02T12:30"),
            ("2026-03-02 14:30 UTC", "03-02T14:30"),
            ("2026-03-02T14:30:00Z", "03-02T14:30"),
            ("2026-03-02 14:30:00 -0300", "03-02T17:30"),
            ("@1772461800", "03-02T14:30"),
        ] {
            let expected: Timestamp = format!("2026-{utc}Z").parse().unwrap();
            assert_eq!(parse(text, &now), Ok(expected.as_millisecond()), "{text}");
        }
        for text in [
            "",
            "10",
            "03/04/2026",
            "2026-02-30",
            "2027-03-02",
            "2026-03-02 14:30 CET",
            "in 5 minutes",
        ] {
            assert!(parse(text, &now).is_err(), "{text}");
        }
        assert_eq!(parse(&format(1_772_461_800_001), &now), Ok(1_772_461_801_000));
    }
}
