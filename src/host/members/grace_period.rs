//! Some cleanups must wait until a condition has lasted for a while, such as a peer being
//! unreachable or an upload being idle. [`expired`] tracks how long the condition has lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Returns the items for which a condition has held without interruption for at least `period`.
///
/// `affected` lists the items for which the condition holds now. `since` is the caller's state
/// between calls: it maps each such item to the time when it was first listed, and drops an
/// item as soon as a call does not list it.
pub fn expired<T: Ord + Copy>(
    since: &mut BTreeMap<T, Instant>,
    period: Duration,
    affected: impl Iterator<Item = T>,
    now: Instant,
) -> Vec<T> {
    let before = std::mem::take(since);
    *since = affected.map(|item| (item, before.get(&item).copied().unwrap_or(now))).collect();

    since.iter().filter(|(_, began)| now - **began >= period).map(|(item, _)| *item).collect()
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
