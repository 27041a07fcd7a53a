//! Some cleanups must wait until a condition has lasted for a while, such as a peer being
//! unreachable or an upload being idle. [`expired`] tracks how long the condition has lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Records in `since` from when on each of `affected` has been affected without interruption.
/// Returns those that have been for `period`.
pub fn expired<T: Ord + Copy>(
    since: &mut BTreeMap<T, Instant>,
    period: Duration,
    affected: impl Iterator<Item = T>,
    now: Instant,
) -> Vec<T> {
    let before = std::mem::take(since);
    *since = affected.map(|it| (it, before.get(&it).copied().unwrap_or(now))).collect();
    since.iter().filter(|(_, since)| now - **since >= period).map(|(it, _)| *it).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interruption_restarts_the_grace_period() {
        let start = Instant::now();
        let mut since = BTreeMap::new();
        let mut at = |seconds, affected: &[u64]| {
            let now = start + Duration::from_secs(seconds);
            expired(&mut since, Duration::from_secs(5), affected.iter().copied(), now)
        };
        assert!(at(0, &[1, 2]).is_empty() && at(4, &[1, 2, 3]).is_empty());
        assert_eq!(at(5, &[1, 3]), [1]);
        assert_eq!(at(6, &[1, 2, 3]), [1]);
        assert_eq!(at(9, &[2, 3]), [3]);
        assert_eq!(at(11, &[2]), [2]);
    }
}
