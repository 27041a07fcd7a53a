//! The archiver shares its state with the threads that report it, and that ask it for a point.

use std::sync::Arc;
use std::time::Duration;

use jangada_client::internal::api::{ArchiveStatus, PointProgress};
use jangada_engine::internal::watch;
use tokio::time::{Instant, timeout};

/// A request for a point is answered after this long, even if the point is not stored yet.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// A handle to the state of an archiver.
#[derive(Clone)]
pub struct Progress(pub(super) Arc<watch::Sender<State>>);

#[derive(Default)]
pub(super) struct State {
    /// The term in which the server leads, if it does.
    pub(super) leads: Option<u64>,
    /// When the archive last had all changes. A follower knows only when the store has answered.
    pub(super) current_at: Option<Instant>,
    pub(super) status: ArchiveStatus,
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
        Some(ArchiveStatus {
            lag_seconds: self.leads.and(self.current_at)?.elapsed().as_secs(),
            ..self.status.clone()
        })
    }
}

impl Progress {
    /// Returns the state of the archive, if the server leads.
    pub fn status(&self) -> Option<ArchiveStatus> {
        self.0.borrow().status()
    }

    /// Asks for a round, unless the `ticket` names one, and waits a little for its end, but no
    /// longer than `wait`. Returns `None` if the server does not lead.
    pub async fn ask(&self, ticket: Option<&str>, wait: Option<Duration>) -> Option<PointProgress> {
        let term = self.0.borrow().leads?;
        let known = ticket.and_then(|it| it.strip_prefix(&format!("{term}."))?.parse().ok());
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
        progress
            .0
            .send_modify(|state| (state.leads, state.current_at) = (Some(7), Some(Instant::now())));
        for (preferred, expected) in [(Some(0), 0), (Some(1), 1), (Some(9), 2), (None, 2)] {
            let began = Instant::now();
            let answer = progress.ask(None, preferred.map(Duration::from_secs)).await.unwrap();
            assert_eq!(answer.ticket.as_deref(), Some("7.1"));
            assert_eq!(began.elapsed().as_secs(), expected);
        }
    }
}
