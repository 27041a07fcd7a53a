//! Computes medians, and formats numbers for the tables of both benchmark programs.

/// The median, or the lesser of the two middle values.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}

/// The value that this share of the sorted values is below; NaN if there are none.
pub fn percentile(sorted: &[f64], share: f64) -> f64 {
    let rank = (sorted.len() as f64 * share) as usize;
    sorted.get(rank).or(sorted.last()).copied().unwrap_or(f64::NAN)
}

/// A figure with some three digits.
pub fn number(value: f64) -> String {
    match value {
        value if value.is_nan() => "-".to_owned(),
        value if value >= 1e6 => format!("{:.2} M", value / 1e6),
        value if value >= 1e4 => format!("{:.1} K", value / 1e3),
        value if value >= 100.0 => format!("{value:.0}"),
        value if value >= 10.0 => format!("{value:.1}"),
        value => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_one_of_them() {
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([4.0, 1.0, 2.0, 3.0]), 2.0);
        assert!(median([]).is_nan());
    }

    #[test]
    fn a_percentile_is_one_of_them() {
        let values: Vec<_> = (1..=200).map(f64::from).collect();
        assert_eq!([0.5, 0.99, 1.0].map(|it| percentile(&values, it)), [101.0, 199.0, 200.0]);
        assert!(percentile(&[], 0.5).is_nan());
    }

    #[test]
    fn numbers_are_short() {
        let shown = [0.123, 12.34, 123.4, 12_345.0, 1_234_567.0].map(number);
        assert_eq!(shown, ["0.12", "12.3", "123", "12.3 K", "1.23 M"]);
    }
}
