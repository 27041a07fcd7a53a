//! Shares the archiver's state with the threads that report its status or request a restore point.
//!
//! The *archiver* is the task that writes the archive while its server is the leader. It works in
//! numbered *rounds*, each of which brings the archive up to date.
//!
//! A request for a restore point waits for a round that begins after the request, because a round
//! that is already running may miss the client's latest writes. If the wait takes too long, the
//! response has a *ticket*, `TERM.ROUND`. The client sends the ticket in its next request, to
//! continue waiting for the same round.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jangada_client::internal::api::{ArchiveStatus, PointProgress};
use jangada_engine::internal::watch;
use tokio::time::{Instant, timeout};

/// A request for a point is answered after this long, even if the point is not stored yet.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// The limit on the size of `State::corrupted`. Further reports of corrupted objects are dropped.
const MAX_CORRUPTED: usize = 10_000;

/// A handle to the state of an archiver.
#[derive(Clone)]
pub struct Progress(pub(super) Arc<watch::Sender<State>>);

#[derive(Default)]
pub(super) struct State {
    /// The current term if this server is the leader, and `None` otherwise.
    pub(super) leads: Option<u64>,
    /// The last time at which the archive was up to date, from which its lag is measured. On a
    /// follower, this is when the object store last responded.
    pub(super) current_at: Option<Instant>,
    pub(super) status: ArchiveStatus,
    /// The error of a follower's last attempt to read the archive, if that attempt failed.
    pub(super) follower_error: Option<String>,
    /// The error of the initial check of the object store, until that check passes.
    pub(super) check_error: Option<String>,
    /// A problem with earlier restore points, which the leader found when it read samples of the
    /// archive back from the object store.
    pub(super) read_back_warning: Option<String>,
    /// A server searches the archive for intact copies of chunks that are corrupted on its disk.
    /// This is the error of that search, for as long as the search fails.
    pub(super) repair_warning: Option<String>,
    /// A warning about the archive's location, which does not keep the archive from working.
    pub(super) location_warning: Option<String>,
    /// Whether the archive was found to be inside this cluster's own file store.
    pub(super) is_own_store: bool,
    /// The objects that an operator has reported as corrupted, until a round deals with them.
    pub(super) corrupted: BTreeSet<String>,
    /// The number of the last round that a client has requested.
    pub(super) asked: u64,
    /// The number of the last round that has begun.
    pub(super) begun: u64,
    /// The number of the last round that has ended.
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

    /// Returns the error if this server is a follower whose last read of the archive has failed.
    pub fn follower_error(&self) -> Option<String> {
        self.0.borrow().follower_error.clone()
    }

    /// Records the error of the initial check of the object store, or `None` if the check passed.
    ///
    /// That check also creates the archive. A leader that finds no archive while the check is
    /// failing reports this error, instead of claiming that the archive has disappeared.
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

    /// Sets or clears `read_back_warning`. Logs the warning only if there was none before.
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
            let free_slots = MAX_CORRUPTED.saturating_sub(state.corrupted.len());
            state.corrupted.extend(objects.into_iter().take(free_slots));
        });
    }

    /// Returns whether a round has been requested, but has not begun yet.
    pub(super) fn is_asked(&self) -> bool {
        let state = self.0.borrow();
        state.asked > state.begun
    }

    /// Requests a new round, or continues to wait for the round that `ticket` names. Waits until
    /// that round ends, but no longer than `wait` or two seconds. Returns `None` if the server is
    /// not the leader.
    pub async fn ask(&self, ticket: Option<&str>, wait: Option<Duration>) -> Option<PointProgress> {
        let term = self.0.borrow().leads?;

        // Request the round that the ticket names, but at most the next round that will begin.
        // Without a ticket of this term, `u64::MAX` therefore selects that next round.
        let ticket_round = ticket.and_then(|it| it.strip_prefix(&format!("{term}."))?.parse().ok());
        let mut round = ticket_round.unwrap_or(u64::MAX);
        self.0.send_modify(|state| {
            round = round.min(state.begun + 1);
            state.asked = state.asked.max(round);
        });

        // Wait until that round has ended, or this server has lost its leadership.
        let _ = timeout(
            wait.unwrap_or(MAX_WAIT).min(MAX_WAIT),
            self.0.subscribe().wait_for(|it| it.ended >= round || it.leads.is_none()),
        )
        .await;

        // If the round has not ended yet, give the client a ticket with which to keep waiting.
        let state = self.0.borrow();
        let ticket = (state.ended < round).then(|| format!("{term}.{round}"));
        Some(PointProgress { ticket, status: state.status()? })
    }

    /// Applies `change` to the status that this server reports.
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
