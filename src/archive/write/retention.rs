//! Retention: decides which restore points to keep, by rules such as `all for 1d, 1h for 7d`.
//!
//! Each part of a rule is a *tier*, with a *step* and a *span*. The tier `1h for 7d` keeps the
//! state of every full hour for seven days.
//!
//! A *series* is the sequence of restore points that one cluster has written, and its *catalogue*
//! is the object that lists them. All times here are in milliseconds of the series' *elapsed time*,
//! which is the total time for which leaders have maintained the series. They are not wall-clock
//! dates, so a wrong wall clock cannot cause a deletion.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use jangada_text::{duration, months_or_minutes, trim};

use crate::format::catalogue::PointRecord;

/// Separates the step of a tier from its span.
const FOR: &str = " for ";
/// One hour in milliseconds.
const HOUR: u64 = 3_600_000;

/// How far back states can be restored, and in which steps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Retention(Vec<Tier>);

/// Keeps the state at each multiple of `step` for `span`. Both are in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Tier {
    step: u64,
    span: u64,
}

impl FromStr for Retention {
    type Err = String;

    /// Parses a rule, and takes the ambiguous unit in `2M` to mean minutes. [`Retention::readings`]
    /// also considers months.
    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, false)
    }
}

/// Parses a step or a span into milliseconds. A month counts as 31 days, and a year as 366.
/// `is_m_a_month` decides whether `2M` means two months or two minutes.
fn millis(text: &str, is_m_a_month: bool) -> Result<u64, String> {
    let text = &match months_or_minutes(text) {
        Some(number) if is_m_a_month => format!("{number} months"),
        _ => text.to_lowercase(),
    };
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(0));
    let days =
        |days_per_unit| duration(&format!("{number}d")).map(|it| it.saturating_mul(days_per_unit));
    let time = match (trim(number), trim(unit)) {
        // The smallest possible step keeps every point.
        ("", "all") => duration("1ms"),
        ("", "hourly") => duration("1h"),
        ("", "daily") => duration("1d"),
        ("", "weekly") => duration("7d"),
        ("", "monthly") => duration("31d"),
        (_, "month" | "months") => days(31),
        (_, "y" | "year" | "years") => days(366),
        _ => duration(text),
    };
    Ok(u64::try_from(time?.as_millis()).unwrap_or(u64::MAX))
}

impl Retention {
    /// Returns the valid interpretations of a rule, in which the unit `M` may stand for months or
    /// minutes. The caller takes the first one that does not keep too many restore points, so the
    /// more generous interpretations come first.
    ///
    /// Read as months, a rule may keep a huge number of points. So the result also has variants
    /// that keep the long span, but with longer steps. For `all for 2M`, the result is:
    ///
    /// 1. `all for 2 months`
    /// 2. `1h for 2 months, all for 2 minutes`, and then the same with `1d` in place of `1h`
    /// 3. `all for 2 minutes`
    /// 4. `1h for 2 months`, and then `1d for 2 months`
    pub fn readings(text: &str) -> Vec<Self> {
        let as_minutes = Self::parse(text, false).ok();
        let as_months = Self::parse(text, true).ok();
        let Some(as_months) = as_months.filter(|it| Some(it) != as_minutes.as_ref()) else {
            // The rule is unambiguous or invalid.
            return Vec::from_iter(as_minutes);
        };

        // Derive two coarser rules from `as_months`: one with steps of at least an hour, and one
        // with steps of at least a day. A step never grows beyond the span of its tier.
        let coarser = [HOUR, 24 * HOUR].map(|min_step| {
            let widen = |&Tier { step, span }| Tier { step: step.max(min_step.min(span)), span };
            Self(as_months.0.iter().map(widen).collect())
        });

        // Add the tiers of `as_minutes` to each coarser rule, so that recent points keep the
        // original steps.
        let combined = coarser.iter().filter_map(|coarse| {
            let fine = as_minutes.as_ref()?;
            Some(Self([&coarse.0[..], &fine.0[..]].concat()))
        });

        let mut readings = vec![as_months];
        readings.extend(combined);
        if let Some(as_minutes) = as_minutes {
            readings.push(as_minutes);
        }
        readings.extend(coarser);
        readings
    }

    /// Parses a rule. `has_spans_in_months` decides what `M` means in a span. In a step, `M` always
    /// stands for minutes, because a shorter step keeps more points.
    fn parse(text: &str, has_spans_in_months: bool) -> Result<Self, String> {
        let text = jangada_text::plain_blanks(text);
        let mut tiers = Vec::new();
        for tier in text.split(',').map(trim) {
            let separator = tier.to_ascii_lowercase().find(FOR);
            let separator = separator.ok_or("expected a rule such as `all for 1d, 1h for 7d`")?;
            let step = millis(&tier[..separator], false)?.max(1);
            let span = millis(&tier[separator + FOR.len()..], has_spans_in_months)?;
            if span == 0 {
                return Err(format!("`{tier}` keeps nothing: give a time above zero"));
            } else if step > span {
                return Err(format!(
                    "`{tier}` keeps nothing for certain: the shorter time comes first"
                ));
            }
            tiers.push(Tier { step, span });
        }
        Ok(Self(tiers))
    }

    /// Estimates how many restore points the rule keeps if the leader takes one every `interval`.
    pub fn most_points(&self, interval: Duration) -> u64 {
        let points = self.0.iter().map(|it| it.span / it.step.max(interval.as_millis() as u64));
        points.fold(1, u64::saturating_add)
    }

    /// Returns the number of tiers of the rule.
    pub(crate) fn parts(&self) -> usize {
        self.0.len()
    }

    /// Returns the longest span of the rule, in milliseconds.
    pub fn longest_span(&self) -> u64 {
        self.0.iter().map(|it| it.span).max().unwrap_or(0)
    }

    /// Returns the steps and spans of the rule, sorted and without duplicate tiers. Servers hash
    /// these numbers to find out whether they have the same rule.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        BTreeSet::from_iter(self.0.iter().map(|it| [it.step, it.span])).into_iter().flatten()
    }

    /// Returns whether the leader must publish the elapsed time, because the last restore point has
    /// just become worth keeping. That point was taken at the time `since`. `recorded` is the
    /// elapsed time in the last published catalogue.
    ///
    /// For example, under `1h for 7d`, a point from 0:50 that is still the last one at 1:00 holds
    /// the state of that full hour. If the catalogue still said 0:55, a new leader would resume the
    /// clock there. It could then take a point at 0:58, and prune the one from 0:50.
    ///
    /// So the result is true if, for some tier, the first multiple of the step after `since` was
    /// still ahead at `recorded`, and has been reached by `now`.
    pub(crate) fn meets_first_step(&self, since: u64, recorded: u64, now: u64) -> bool {
        self.0.iter().any(|Tier { step, .. }| {
            since / step == recorded / step && recorded / step < now / step
        })
    }

    /// Removes the points that are no longer wanted. A point covers the whole time until the next
    /// point, so the state before a mistake is kept no matter how long it had been unchanged.
    ///
    /// For example, take `1h for 7d` and points at 0:20, 0:50 and 3:10. The first point covers no
    /// full hour, and is removed. The second covers 1:00, 2:00 and 3:00, so it is kept until seven
    /// days after 3:00.
    pub(crate) fn prune(&self, points: &mut Vec<PointRecord>, now: u64) {
        // The time that a point covers ends when the next point is taken.
        let mut ends = Vec::from_iter(points.iter().skip(1).map(|it| it.elapsed)).into_iter();
        points.retain(|point| {
            // The last point has no end, and is always kept.
            let Some(end) = ends.next() else { return true };
            self.0.iter().any(|&Tier { step, span }| {
                // Keep the point if it covers a multiple of the step that is still within the span.
                let last_multiple = end - end % step;
                last_multiple >= point.elapsed && now.saturating_sub(last_multiple) <= span
            })
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    #[test]
    fn a_rule_may_have_the_words_of_a_calendar() {
        let plain: Retention = "1d for 62d, 7d for 366d".parse().unwrap();
        assert_eq!("Daily for 2 months, 1w for 1y".parse(), Ok(plain));
    }

    #[test]
    fn a_rule_with_a_capital_m_keeps_what_either_meaning_would() {
        let fits = |it: &Retention| it.most_points(Duration::from_secs(60)) <= 100_000;
        for (rule, meaning) in [
            ("all for 2M", "all for 62d"),
            ("all for 3M", "1h for 93d, all for 3min"),
            ("1M for 60M", "1h for 1860d, 1min for 60min"),
        ] {
            assert_eq!(Retention::readings(rule).into_iter().find(fits), meaning.parse().ok());
        }
    }

    /// Takes a point just after each of these minutes, and returns the minutes of those that stay.
    fn kept(rule: &str, minutes: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let rule: Retention = rule.parse().unwrap();
        let mut points = Vec::new();
        for elapsed in minutes.into_iter().map(|it| it * MINUTE + 1) {
            points.push(PointRecord { elapsed, ..PointRecord::default() });
            rule.prune(&mut points, elapsed);
        }
        points.iter().map(|it| it.elapsed / MINUTE).collect()
    }

    #[test]
    fn older_points_get_rarer() {
        let expected = [1439, 2879, 2939, 2999, 3027, 3028, 3029, 3030];
        assert_eq!(kept("All for 2m, 1h for 2h, 1 day for 2 days", 0..=3030), expected);
    }

    #[test]
    fn the_state_before_a_change_is_kept_however_old_its_point_is() {
        assert_eq!(kept("all for 1h", [0, 1, 100_000, 100_060]), [1, 100_000, 100_060]);
    }

    #[test]
    fn quiet_time_is_recorded_once_for_each_step() {
        let rule: Retention = "all for 1m, 10m for 1h, 30m for 1d".parse().unwrap();
        let since = MINUTE;
        let mut recorded = vec![2];
        for now in 3..100 {
            if rule.meets_first_step(since, recorded[recorded.len() - 1] * MINUTE, now * MINUTE) {
                recorded.push(now);
            }
        }
        assert_eq!(recorded, [2, 10, 30]);
    }

    #[test]
    fn a_rule_that_is_the_wrong_way_round_is_refused() {
        assert!("7d for 1h".parse::<Retention>().unwrap_err().contains("shorter time comes first"));
    }
}
