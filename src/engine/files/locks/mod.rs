//! These modules keep the parts of locks that are not replicated.
//!
//! A lock is a file with a TTL, and the replicated state says only who holds it. The rest is local
//! to each server:
//!
//! - `countdown` measures how much of each lock's TTL is left.
//! - `waiters` queues the clients that wait for a lock.
//! - `renewals` batches the requests that renew locks.
//! - `events` tells the invariant monitor of a sandbox what each log entry did to locks.

mod countdown;
mod events;
mod renewals;
mod waiters;

pub(super) use countdown::Countdown;
pub(super) use events::lock_events;
pub(super) use renewals::Renewals;
pub(super) use waiters::{Moment, Waiters};
