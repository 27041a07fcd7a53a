//! The linearizability checker models a lock by its latest token and its holder. This module says
//! what each call does to that state, and what its response reveals about it.
//!
//! A history does not record when a lock expires, so the checker must allow an expiry at any
//! moment. It does not search for that moment. Instead, the model keeps a lock held until a call
//! proves otherwise: the lock is taken again, or the holder is told that the lock is lost.
//! The model then assumes that the lock expired just before that call.
//!
//! For the same reason, the checker can ignore a release with unknown outcome. If the release took
//! effect, an expiry explains the later responses just as well.
//!
//! The checker's error messages can show only files. They present the lock `NAME` as the file
//! `NAME (lock)`, whose content is the token.

use crate::history::lock_calls::{LockCall, LockOperation, LockOutcome, token_text};
use crate::history::{Call, Content, Outcome};

/// The state of a lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Lock {
    /// The latest token that was returned to a client.
    latest: Option<u64>,
    holder: Holder,
}

/// Who holds a lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Holder {
    #[default]
    Nobody,
    /// The client with the latest token.
    Latest,
    /// A client that took the lock but never learned the outcome, and so does not know its token.
    Unaware,
}

/// What a call does to a lock, and reveals about it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LockEffect {
    /// Takes the lock. The token is `None` if the call's outcome is unknown.
    Take(Option<u64>),
    /// Reveals that somebody holds the lock.
    Busy,
    /// Reveals that the lock has this token.
    Holds(u64),
    /// Reveals that the lock does not have this token.
    Lost(u64),
    /// Releases the lock, which must have this token.
    Release(u64),
    /// A renewal or a release with unknown outcome. It can be ignored, because the lock may expire,
    /// or not, at any moment anyway.
    Nothing,
    /// A response that is impossible in any state.
    Impossible,
}

/// A call on a lock, as the search needs it.
#[derive(Debug)]
pub(super) struct LockUse {
    pub(super) effect: LockEffect,
    /// The same call, expressed as a call on the file `NAME (lock)` for error messages.
    pub(super) on_lock: Call,
    /// For a fenced call, the operation on files that depends on the lock. `None` for other calls,
    /// and if the change was refused because the lock was lost.
    pub(super) change: Option<Call>,
}

impl LockUse {
    /// Reduces a call to its effect. Returns `None` for a call that never entered the log.
    pub(super) fn of(call: &LockCall) -> Option<Self> {
        use LockOperation::{Fenced, Release, Renew, Take};
        use LockOutcome::{LockLost, Other, Token};
        let mut fenced = None;
        let effect = match (&call.operation, call.outcome()) {
            (_, Other(Outcome::NotDone)) => return None,
            (Take { .. }, Token(token)) => LockEffect::Take(Some(*token)),
            (Take { .. }, Other(Outcome::Unknown)) => LockEffect::Take(None),
            (Take { .. }, Other(Outcome::NameExists)) => LockEffect::Busy,
            (Renew { token, .. } | Release { token, .. } | Fenced { token, .. }, LockLost) => {
                LockEffect::Lost(*token)
            }
            (Renew { token, .. }, Other(Outcome::Done)) => LockEffect::Holds(*token),
            (Release { token, .. }, Other(Outcome::Done)) => LockEffect::Release(*token),
            (Renew { .. } | Release { .. }, Other(Outcome::Unknown)) => LockEffect::Nothing,
            (Fenced { token, change, .. }, Other(outcome)) => {
                fenced = Some(call.as_call(change.clone(), outcome.clone()));
                LockEffect::Holds(*token)
            }
            _ => LockEffect::Impossible,
        };
        Some(Self { effect, on_lock: call.on_lock_file(), change: fenced })
    }
}

impl LockEffect {
    /// Returns the lock's state after this effect; `None` if the call cannot have had its outcome
    /// in the state `lock`.
    pub(super) fn apply(self, lock: Lock) -> Option<Lock> {
        let is_held_with = |token| lock == Lock { latest: Some(token), holder: Holder::Latest };
        let free = Lock { holder: Holder::Nobody, ..lock };
        match self {
            // A take does not need a free lock, because the lock can have expired just before.
            Self::Take(None) => Some(Lock { holder: Holder::Unaware, ..lock }),
            Self::Take(latest) => {
                // A new token must be higher than all earlier ones.
                (latest > lock.latest).then_some(Lock { latest, holder: Holder::Latest })
            }
            Self::Busy => (lock.holder != Holder::Nobody).then_some(lock),
            Self::Holds(token) => is_held_with(token).then_some(lock),
            // If the token still holds the lock in the model, the lock must have expired just now.
            Self::Lost(token) => Some(if is_held_with(token) { free } else { lock }),
            Self::Release(token) => is_held_with(token).then_some(free),
            Self::Nothing => Some(lock),
            Self::Impossible => None,
        }
    }

    pub(super) fn changes_nothing(self) -> bool {
        matches!(self, Self::Busy | Self::Holds(_) | Self::Nothing | Self::Impossible)
    }
}

impl Lock {
    /// Returns the content of the file `NAME (lock)`, which represents the lock in error messages.
    /// Returns `None` if the lock is free.
    pub(super) fn content(self) -> Option<Content> {
        match self.holder {
            Holder::Nobody => None,
            Holder::Latest => self.latest.map(token_text),
            Holder::Unaware => Some(Content::default()),
        }
    }

    /// Encodes the state as three numbers for hashing. Different states have different numbers.
    pub(super) fn numbers(self) -> [usize; 3] {
        let latest = self.latest.unwrap_or_default();
        // Pack the holder and whether there is a token into one number.
        let kind = 2 * self.holder as usize + usize::from(self.latest.is_some());
        // The token is split into halves, because a `usize` of WebAssembly has 32 bits.
        [kind, (latest >> 32) as usize, latest as u32 as usize]
    }
}
