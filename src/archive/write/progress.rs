//! Shares the archiver's state with the threads that report its status or request a restore point.
//!
//! The leader's archiver works in numbered *rounds*, each of which brings the archive up to date. A
//! request for a restore point waits for a round that begins after the request. If that takes too
//! long, the response has a *ticket*, `TERM.ROUND`, with which the client continues to wait.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jangada_client::internal::api::{ArchiveStatus, PointProgress};
use jangada_engine::internal::watch;
use tokio::time::{Instant, timeout};

/// A request for a point is answered after this long, even if the point is not stored yet.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// The most reported objects that can be queued for the next round.
const MAX_CORRUPTED: usize = 10_000;

/// A handle to the state of an archiver.
#[derive(Clone)]
pub struct Progress(pub(super) Arc<watch::Sender<State>>);

#[derive(Default)]
pub(super) struct State {
    /// The term in which the server leads, if it does.
    pub(super) leads: Option<u64>,
    /// When the archive last had all changes. On a follower, this is when the object store last
    /// responded.
    pub(super) current_at: Option<Instant>,
    pub(super) status: ArchiveStatus,
    /// The error of a follower's last attempt to read the archive, if that attempt failed.
    pub(super) follower_error: Option<String>,
    /// The error of the initial check of the object store, until that check passes.
    pub(super) check_error: Option<String>,
    /// The problem that a read-back has found in earlier restore points.
    pub(super) read_back_warning: Option<String>,
    /// The error of the search for chunks to repair the server's disk, while that search fails.
    pub(super) repair_warning: Option<String>,
    /// A warning about the archive's location, which does not keep the archive from working.
    pub(super) location_warning: Option<String>,
    /// Whether the archive was found to be inside this cluster's own file store.
    pub(super) is_own_store: bool,
    /// The objects that an operator has reported as corrupted, until a round deals with them.
    pub(super) corrupted: BTreeSet<String>,
    /// The numbers of the last round that was asked for, that has begun, and that has ended.
    pub(super) asked: u64,
    pub(super) begun: u64,
    pub(super) ended: u64,
}

impl Default for Progress {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(State::default())))
    }
}

impl State {
    fn status(&self) -> Option<ArchiveStatus> {
        // Only a leader reports a status.
        self.leads?;
        let current_at = self.current_at?;

        // The status has only one warning, so take the first of these.
        let warnings = [
            &self.repair_warning,
            &self.status.warning,
            &self.read_back_warning,
            &self.location_warning,
        ];
        Some(ArchiveStatus {
            lag_seconds: current_at.elapsed().as_secs(),
            warning: warnings.into_iter().find_map(Option::clone),
            ..self.status.clone()
        })
    }
}

impl Progress {
    /// Returns the state of the archive, if the server leads.
    pub fn status(&self) -> Option<ArchiveStatus> {
        self.0.borrow().status()
    }

    /// Says why this server cannot read the archive, if it is a follower and cannot.
    pub fn follower_error(&self) -> Option<String> {
        self.0.borrow().follower_error.clone()
    }

    /// Records why the store has failed its first check, or that it has passed. The check creates the
    /// archive, so until then a leader reports this error, and not that the archive is gone.
    pub fn report_check(&self, error: Option<String>) {
        self.0.send_modify(|state| state.check_error = error);
    }

    /// Logs a warning about the archive's location, and adds it to the status permanently.
    pub fn warn_of_location(&self, warning: String) {
        // Finding: archive_warning
        log::warn!("{warning}");
        self.0.send_modify(|state| state.location_warning = Some(warning));
    }

    pub(crate) fn report_repair(&self, warning: Option<String>) {
        self.0.send_modify(|state| state.repair_warning = warning);
    }

    pub(super) fn report_read_back(&self, warning: Option<String>) {
        self.0.send_modify(|state| {
            if let Some(new) = &warning
                && state.read_back_warning.is_none()
            {
                // Finding: archive_warning
                log::warn!("{new}");
            }
            state.read_back_warning = warning;
        });
    }

    /// Makes the next requested round upload the chunks of these objects again.
    pub fn resend(&self, objects: Vec<String>) {
        self.0.send_modify(|state| {
            let room = MAX_CORRUPTED.saturating_sub(state.corrupted.len());
            state.corrupted.extend(objects.into_iter().take(room));
        });
    }

    /// Whether a round has been requested, but has not begun yet.
    pub(super) fn is_asked(&self) -> bool {
        let state = self.0.borrow();
        state.asked > state.begun
    }

    /// Requests a new round, or continues to wait for the round that `ticket` names. Waits until
    /// that round ends, but no longer than `wait` or two seconds. Returns `None` if the server is
    /// not the leader.
    pub async fn ask(&self, ticket: Option<&str>, wait: Option<Duration>) -> Option<PointProgress> {
        let term = self.0.borrow().leads?;
        let known = ticket.and_then(|it| it.strip_prefix(&format!("{term}."))?.parse().ok());
        // Without a ticket of this term, wait for the next round to begin.
        let mut round = known.unwrap_or(u64::MAX);
        self.0.send_modify(|state| {
            round = round.min(state.begun + 1);
            state.asked = state.asked.max(round);
        });
        let _ = timeout(
            wait.unwrap_or(MAX_WAIT).min(MAX_WAIT),
            self.0.subscribe().wait_for(|it| it.ended >= round || it.leads.is_none()),
        )
        .await;
        let state = self.0.borrow();
        let ticket = (state.ended < round).then(|| format!("{term}.{round}"));
        Some(PointProgress { ticket, status: state.status()? })
    }

    pub(super) fn report(&self, change: impl FnOnce(&mut ArchiveStatus)) {
        self.0.send_modify(|state| change(&mut state.status));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_is_answered_before_its_own_timeout() {
        let progress = Progress::default();
        progress.0.send_modify(|state| {
            state.leads = Some(7);
            state.current_at = Some(Instant::now());
        });
        for (preferred, expected) in [(Some(0), 0), (Some(1), 1), (Some(9), 2), (None, 2)] {
            let began = Instant::now();
            let answer = progress.ask(None, preferred.map(Duration::from_secs)).await.unwrap();
            assert_eq!(answer.ticket.as_deref(), Some("7.1"));
            assert_eq!(began.elapsed().as_secs(), expected);
        }
    }
}
