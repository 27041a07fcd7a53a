//! The monitor learns about locks through [`LockFact`] values. This module tracks which locks are
//! held, and checks two properties against them:
//!
//! * `fencing`: only the holder of a lock can use its token, and tokens only grow.
//! * `never_early`: no lock expires before its time to live (TTL) has passed.
//!
//! A lock is a file with a TTL. Taking the lock creates the file, and yields a fencing token.

mod never_early;

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_raft::{Index, ServerId, Time};
use uuid::Uuid;

use super::fencing;
use super::violation::Check;
use never_early::{Moment, NeverEarly};

/// An event that affects locks. Unlike a [`Fact`](crate::fact::Fact), it is reported with its true
/// time, which no clock fault affects. A fencing token is represented by its log index.
#[derive(Clone, Copy, Debug)]
pub enum LockFact<'a> {
    /// A state machine applied an entry that had these effects on locks, in this order.
    Applied {
        /// The index of the entry.
        index: Index,
        /// What the entry did to locks.
        events: &'a [LockEvent],
    },
    /// A server's clock runs at this rate from now on.
    ClockRate {
        /// The server whose clock has changed.
        server: ServerId,
        /// Seconds on that clock for each second of true time.
        rate: f64,
    },
    /// A server's clock was set forward.
    ClockJump {
        /// How far the clock has jumped.
        by: Duration,
    },
    /// A client's lock guard started or stopped reporting that it holds the lock.
    Guard {
        /// The fencing token of the lock.
        token: u64,
        /// Whether the guard now says that it holds the lock.
        believes: bool,
    },
}

/// What an entry did to a lock, as derived from its command and its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockEvent {
    /// Took a lock, by creating a file with a time to live.
    Taken {
        /// The uuid of the file.
        file: Uuid,
        /// The fencing token of the lock.
        token: u64,
        /// How long the lock lasts without a renewal.
        ttl: Duration,
    },
    /// Confirmed a renewal.
    Renewed {
        /// The fencing token of the lock.
        token: u64,
    },
    /// Executed a command that was fenced by this token, so the token passed the fencing check.
    Passed {
        /// The fencing token of the lock.
        token: u64,
    },
    /// Deleted or replaced a file, which need not be a lock.
    Removed {
        /// The uuid of the file.
        file: Uuid,
    },
    /// Removed a file because its time to live had expired.
    Expired {
        /// The fencing token of the lock.
        token: u64,
    },
}

/// The locks that are held after the last entry that any server has applied.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Locks {
    /// The highest index whose lock events have been processed.
    applied: Index,
    /// The held locks by token.
    held: BTreeMap<u64, Held>,
    /// The token of each held lock, by the UUID of its file.
    tokens: BTreeMap<Uuid, u64>,
    /// The token of the lock that was taken most recently.
    latest_token: u64,
    never_early: NeverEarly,
}

/// A lock that is held.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Held {
    pub(super) file: Uuid,
    pub(super) token: u64,
    pub(super) ttl: Duration,
    /// When the first server applied the entry that took the lock or, if later, that last renewed
    /// it.
    pub(super) renewed: Moment,
}

impl Locks {
    /// Records and checks a fact that happened at the true time `now`.
    pub(super) fn observe(&mut self, now: Time, fact: &LockFact<'_>) -> Check {
        let now = self.never_early.advance(now);
        match *fact {
            // Only the first server to apply an entry counts. The property `state_hash` checks that
            // the others do the same.
            LockFact::Applied { index, .. } if index <= self.applied => {}
            LockFact::Applied { index, events } => {
                self.applied = index;
                for event in events {
                    self.apply(now, index, *event)?;
                }
            }
            LockFact::ClockRate { server, rate } => self.never_early.set_rate(server, rate),
            LockFact::ClockJump { by } => self.never_early.jump(by),
            LockFact::Guard { token, believes } => self.never_early.guard(token, believes)?,
        }
        Ok(())
    }

    /// Updates the held locks for one event of the entry at `index`, and checks that event.
    fn apply(&mut self, now: Moment, index: Index, event: LockEvent) -> Check {
        match event {
            LockEvent::Taken { file, token, ttl } => {
                let previous_token = std::mem::replace(&mut self.latest_token, token);
                fencing::grows(index, token, previous_token)?;
                self.tokens.insert(file, token);
                self.held.insert(token, Held { file, token, ttl, renewed: now });
                Ok(())
            }
            LockEvent::Renewed { token } => {
                if let Some(held) = self.held.get_mut(&token) {
                    held.renewed = now;
                }
                fencing::is_held(index, "confirms a renewal", token, self.held.contains_key(&token))
            }
            LockEvent::Passed { token } => {
                fencing::is_held(index, "makes a change", token, self.held.contains_key(&token))
            }
            LockEvent::Removed { file } => {
                if let Some(token) = self.tokens.remove(&file) {
                    self.held.remove(&token);
                }
                Ok(())
            }
            LockEvent::Expired { token } => {
                let Some(held) = self.held.remove(&token) else { return Ok(()) };
                self.tokens.remove(&held.file);
                self.never_early.expired(index, held)
            }
        }
    }
}

#[cfg(test)]
mod tests;
