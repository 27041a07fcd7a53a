//! What a server does about locks beside applying entries. None of it is replicated.

mod countdown;
mod waiters;

pub(super) use countdown::Countdown;
pub(super) use waiters::{Moment, Waiters};
