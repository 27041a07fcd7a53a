//! Reads a moment as people type it, and writes it so that it can be typed again.

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

/// Parses a moment, in the zone of `now` unless it names one. Returns milliseconds of Unix time.
pub(super) fn parse(text: &str, now: &Zoned) -> Result<i64, String> {
    let plain = Vec::from_iter(jangada_text::words(text)).join(" ").to_lowercase();
    interpret(&plain, now).map(Timestamp::as_millisecond).ok_or_else(|| {
        format!(
            "`{}` is not a time: write `10 minutes ago`, `yesterday 14:30`, `2026-03-31 14:30`, \
             or a point of `jangada archive list`",
            text.escape_debug()
        )
    })
}

fn interpret(text: &str, now: &Zoned) -> Option<Timestamp> {
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::UNIX_EPOCH
            .checked_add(jangada_text::duration(&format!("{seconds}s")).ok()?)
            .ok();
    }
    if let Some(rest) = text.strip_suffix(" utc") {
        return interpret(rest, &now.with_time_zone(TimeZone::UTC));
    }
    let span = text.trim_start_matches('-').trim_end_matches(" ago");
    let one = span.strip_prefix("a ").or(span.strip_prefix("an ")).map(|unit| format!("1 {unit}"));
    let span = one.as_deref().unwrap_or(span);
    if let Ok(span) = jangada_text::duration(span) {
        return now.timestamp().checked_sub(span).ok();
    }
    // Months and years have no fixed length.
    if let Some(span) = span.parse::<jiff::Span>().ok().filter(|_| text.ends_with(" ago")) {
        return Some(now.checked_sub(span.abs()).ok()?.timestamp());
    }
    if let Ok(moment) = text.replace(" +", "+").replace(" -", "-").parse() {
        return Some(moment);
    }
    let (today, yesterday) = (now.date(), now.date().yesterday().ok()?);
    let local: DateTime = match text.split_once(' ').unwrap_or((text, "")) {
        ("yesterday", "") => yesterday.to_datetime(now.time()),
        ("yesterday", time) => yesterday.to_datetime(time_of_day(time)?),
        ("today", time) => today.to_datetime(time_of_day(time)?),
        (date, time) if date.contains('-') && !time.is_empty() => {
            date.parse::<jiff::civil::Date>().ok()?.to_datetime(time_of_day(time)?)
        }
        (date, _) if date.contains('-') => date.parse().ok()?,
        _ => time_of_day(text)
            .map(|it| if it <= now.time() { today } else { yesterday }.to_datetime(it))?,
    };
    now.time_zone().to_timestamp(local).ok()
}

fn time_of_day(text: &str) -> Option<Time> {
    let text = text.trim_start_matches("at ");
    ["%H:%M", "%H:%M:%S%.f", "%I:%M %p", "%I:%M%p"]
        .iter()
        .find_map(|form| Time::strptime(form, text).ok())
}

/// Writes a moment in the local zone. It is rounded up, so that it selects a point of that time.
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
        for text in ["", "10", "03/04/2026", "2026-02-30", "2026-03-02 14:30 CET", "in 5 minutes"] {
            assert!(parse(text, &now).is_err(), "{text}");
        }
        assert_eq!(parse(&format(1_772_461_800_001), &now), Ok(1_772_461_801_000));
    }
}
