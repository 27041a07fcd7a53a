//! Decides when the holder of a lock renews it, and when it must consider the lock lost. The lock
//! guards of both the native client and the HTTP client use this module.
//!
//! A lock expires unless it is renewed within its time to live (TTL). A *tenure* is the period in
//! which the holder can be certain that it has not expired. With a TTL of 3 s, for example, the
//! holder renews the lock 1 s after it sent the last confirmed request. If no renewal is confirmed
//! by 2.7 s, it considers the lock lost.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use tokio::time::{Instant, sleep_until};

/// The longest time between two renewals. A refused renewal is how a holder learns that somebody
/// has deleted its lock.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// The least time from one attempt at a renewal to the next.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How long a lock is certain to be held, by the clock of its holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tenure {
    ttl: Duration,
    /// When the last confirmed request was first sent. The TTL is counted from then, because no
    /// server can have started counting earlier, whereas the answer may have been delayed for any
    /// time.
    sent: Instant,
}

/// The outcome of an attempt at a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Renewal {
    /// The cluster has renewed the lock.
    Confirmed,
    /// The cluster says that the lock is gone.
    Refused,
    /// The cluster has neither confirmed nor refused it.
    Failed,
}

/// Why a lock is no longer held.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    /// The cluster no longer has the lock: it has expired, or somebody has deleted, replaced or
    /// renamed its file.
    #[error("it has expired, or was deleted")]
    Gone,
    /// No renewal was confirmed in time, so the lock has expired, or may expire at any moment.
    #[error("no renewal was confirmed in time")]
    Unconfirmed,
}

impl Tenure {
    /// Starts a tenure. `sent` is when the first attempt to acquire the lock was sent.
    pub fn new(ttl: Duration, sent: Instant) -> Self {
        Self { ttl, sent }
    }

    /// Extends the tenure after a confirmed renewal, which was sent at `sent`.
    pub fn confirm(&mut self, sent: Instant) {
        self.sent = self.sent.max(sent);
    }

    /// Returns when to renew the lock. That is after at most a third of the TTL, which leaves time
    /// for a leader election and another attempt.
    pub fn renew_at(&self) -> Instant {
        self.sent + (self.ttl / 3).min(MAX_INTERVAL)
    }

    /// Returns when the holder must have stopped using the lock. That is a tenth of the TTL before
    /// the lock can expire, because the clock of a server may run faster than this one.
    pub fn deadline(&self) -> Instant {
        self.expiry() - self.ttl / 10
    }

    /// Returns when the lock can expire at the earliest, if all clocks are right.
    pub fn expiry(&self) -> Instant {
        self.sent + self.ttl
    }

    /// Returns whether no renewal is due yet. A lock that is not fresh when it is granted must be
    /// renewed before it is used, because its TTL may have run out.
    pub fn is_fresh(&self) -> bool {
        Instant::now() < self.renew_at()
    }

    /// Renews the lock until it is lost, and passes each new tenure to `confirmed`. A loss is
    /// final: an answer after the deadline does not count, because the holder must have stopped
    /// using the lock by then.
    ///
    /// Renewals overlap: while one is unanswered, another starts after each sixth of the TTL, so at
    /// most six are in flight. That matters behind an upload on a slow link, where each renewal may
    /// take more than half of the TTL. The TTL counts from when a renewal is sent, so the next one
    /// would be confirmed too late if it had to wait for the answer to the previous one.
    pub async fn keep<F: Future<Output = Renewal>>(
        mut self,
        mut renew: impl FnMut() -> F,
        mut confirmed: impl FnMut(Self),
    ) -> Loss {
        let mut next_renewal_at = self.renew_at();
        // The unanswered renewals, each with the time at which it was sent.
        let mut in_flight = Vec::new();
        loop {
            let mut deadline = self.deadline();
            if is_on(Bug::HolderWaitsForRefusal) {
                deadline += Duration::from_secs(3600);
            }

            // Wait for the next renewal to complete, and start further ones as they become due.
            let (sent, renewal) = tokio::select! {
                biased;
                () = sleep_until(deadline) => return Loss::Unconfirmed,
                outcome = first_completed(&mut in_flight) => outcome,
                () = sleep_until(next_renewal_at) => {
                    in_flight.push((Instant::now(), Box::pin(renew())));
                    next_renewal_at = Instant::now() + self.ttl / 6;
                    continue;
                }
            };

            match renewal {
                Renewal::Refused => return Loss::Gone,
                // A process that was suspended may see the answer before its timers have fired.
                _ if Instant::now() >= deadline => return Loss::Unconfirmed,
                // Retry soon, unless another renewal is in flight and may still succeed.
                Renewal::Failed if in_flight.is_empty() => next_renewal_at = sent + RETRY_INTERVAL,
                Renewal::Failed => {}
                Renewal::Confirmed => {
                    self.confirm(sent);
                    confirmed(self);
                    // Renewals that were sent earlier cannot extend the tenure any further.
                    in_flight.retain(|(other_sent, _)| *other_sent > sent);
                    if in_flight.is_empty() {
                        next_renewal_at = self.renew_at();
                    }
                }
            }
        }
    }
}

/// Waits until one of these renewals completes, and removes it. Returns when it was sent, and its
/// outcome.
async fn first_completed<F: Future>(
    in_flight: &mut Vec<(Instant, Pin<Box<F>>)>,
) -> (Instant, F::Output) {
    poll_fn(|context| {
        for index in 0..in_flight.len() {
            let (_, renewal) = &mut in_flight[index];
            if let Poll::Ready(outcome) = renewal.as_mut().poll(context) {
                let (sent, _) = in_flight.remove(index);
                return Poll::Ready((sent, outcome));
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::{ClockKind, run};

    /// Keeps a lock whose renewals take these milliseconds and end so; later ones never end.
    /// Returns when each was sent, and when and why the lock was lost.
    fn kept(ttl: u64, renewals: &[(u64, Renewal)]) -> (Vec<u128>, u128, Loss) {
        run(ClockKind::Virtual, async {
            let began = Instant::now();
            let mut renewals = renewals.iter();
            let mut sent = Vec::new();
            let renew = || {
                sent.push(began.elapsed().as_millis());
                let next = renewals.next();
                async move {
                    let Some(&(takes, renewal)) = next else { return std::future::pending().await };
                    sleep(Duration::from_millis(takes)).await;
                    renewal
                }
            };
            let loss = Tenure::new(Duration::from_millis(ttl), began).keep(renew, drop).await;
            (sent, began.elapsed().as_millis(), loss)
        })
        .unwrap()
    }

    #[test]
    fn time_counts_from_when_the_renewal_was_sent() {
        let slow = [(1500, Renewal::Confirmed)];
        assert_eq!(
            kept(3000, &slow),
            (vec![1000, 1500, 2000, 2500, 3000, 3500], 1000 + 2700, Loss::Unconfirmed)
        );
    }

    #[test]
    fn lock_is_kept_although_each_renewal_takes_half_of_its_time() {
        let (_, lost_at, _) = kept(3000, &[(1500, Renewal::Confirmed); 9]);
        assert_eq!(lost_at, 1000 + 8 * 500 + 2700);
    }

    #[test]
    fn confirmation_after_the_deadline_does_not_count() {
        let late = [(1800, Renewal::Confirmed)];
        assert_eq!(kept(3000, &late), (vec![1000, 1500, 2000, 2500], 2700, Loss::Unconfirmed));
    }

    #[test]
    fn failed_renewal_is_repeated_after_a_pause() {
        let renewals = [(0, Renewal::Failed), (0, Renewal::Confirmed), (0, Renewal::Refused)];
        assert_eq!(kept(3000, &renewals), (vec![1000, 1050, 2050], 2050, Loss::Gone));
    }

    #[test]
    fn deletion_is_noticed_soon_however_long_the_time_to_live() {
        assert_eq!(kept(3_600_000, &[(0, Renewal::Refused)]), (vec![5000], 5000, Loss::Gone));
    }
}
