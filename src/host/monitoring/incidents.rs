//! Remembers a server's recent elections, chunk repairs and S3 errors, in memory.
//!
//! The Prometheus rules in `alerts.yml` have an alert for each of these. This history lets
//! `jangada doctor` report the same problems without Prometheus.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_client::internal::api::RecentIncidents;
use jangada_engine::{EventKind, Recorder};
use jangada_net::internal::lock;
use jangada_raft::RoleKind;
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);
/// Only this many of the latest elections are remembered.
const MAX_ELECTIONS: usize = 100;
/// The counts of S3 requests and errors cover about this many of the latest minutes.
const S3_MINUTES: usize = 5;

/// The incidents of one server since its start.
#[derive(Clone, Default)]
pub(crate) struct Incidents(Arc<Mutex<History>>);

#[derive(Default)]
struct History {
    /// When the server has started its latest elections, the latest first.
    elections: VecDeque<Instant>,
    /// When the server last repaired data that its disk had lost.
    repaired_at: Option<Instant>,
    /// The S3 counters as `[requests, server errors]`, sampled once a minute, the latest first.
    s3: VecDeque<(Instant, [u64; 2])>,
    /// The current S3 counters, as `[requests, server errors]`.
    s3_now: [u64; 2],
}

impl Incidents {
    /// Records the elections and repairs among the server's events from now on.
    pub(crate) fn watch(recorder: &Recorder) -> Self {
        let history = Arc::<Mutex<History>>::default();
        let incidents = Self(history.clone());
        recorder.watch(move |event| match event.kind {
            EventKind::Became { role: RoleKind::Candidate, .. } => {
                let elections = &mut lock(&history).elections;
                elections.push_front(Instant::now());
                elections.truncate(MAX_ELECTIONS);
            }
            EventKind::Repaired { .. } | EventKind::Replaced { .. } => {
                lock(&history).repaired_at = Some(Instant::now());
            }
            _ => {}
        });
        incidents
    }

    /// Records a repair that happened during startup. `watch` does not see such a repair, because
    /// the actors, which emit the events, were not running yet.
    pub(crate) fn note_repair(&self) {
        lock(&self.0).repaired_at = Some(Instant::now());
    }

    /// Forgets the last repair, which an administrator has dismissed.
    pub(crate) fn forget_repair(&self) {
        lock(&self.0).repaired_at = None;
    }

    /// Records the current S3 counters. `totals` is `[requests, server errors]`, both counted since
    /// the server started.
    pub(crate) fn note_s3(&self, totals: [u64; 2]) {
        let History { s3, s3_now, .. } = &mut *lock(&self.0);
        if s3.front().is_none_or(|(at, _)| at.elapsed() >= MINUTE) {
            s3.truncate(S3_MINUTES);
            s3.push_front((Instant::now(), totals));
        }
        *s3_now = totals;
    }

    /// Summarizes the elections of the last hour, the last repair, and the recent S3 errors.
    pub(crate) fn recent(&self) -> RecentIncidents {
        let History { elections, repaired_at, s3, s3_now: [requests, errors] } = &*lock(&self.0);
        let [earlier_requests, earlier_errors] =
            s3.back().map(|(_, totals)| *totals).unwrap_or_default();
        RecentIncidents {
            elections: elections.iter().filter(|at| at.elapsed() < 60 * MINUTE).count() as u64,
            hours_since_repair: repaired_at.map(|at| at.elapsed().as_secs() / 3600),
            s3_requests: requests - earlier_requests,
            s3_errors: errors - earlier_errors,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn s3_errors_count_for_five_minutes() {
        let incidents = Incidents::default();
        let mut errors = Vec::new();
        for minute in 0..8 {
            incidents.note_s3([10 * minute, 3 * minute.min(1)]);
            errors.push(incidents.recent().s3_errors);
            tokio::time::advance(MINUTE).await;
        }
        assert_eq!((errors, incidents.recent().s3_requests), (vec![0, 3, 3, 3, 3, 3, 0, 0], 50));
    }
}
