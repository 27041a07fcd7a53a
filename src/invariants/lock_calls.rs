//! The calls of clients on locks, and the responses that they received.
//!
//! An expiry is no call: a lock may expire at any moment after it was taken. Whether it did so too
//! early is a matter of clocks, not of order ([`Property::NeverEarly`](crate::Property)).

use serde::{Deserialize, Serialize};

use super::history::{Answer, Call, Content, Operation, Outcome};

/// A client's request that involves a lock. A token is one that the answer to a take has told.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[doc(hidden)]
pub enum LockOperation {
    /// Takes the lock, unless it is held.
    Take { lock: String },
    /// Begins its time to live again.
    Renew { lock: String, token: u64 },
    /// Gives it up.
    Release { lock: String, token: u64 },
    /// Makes a change if the lock still has this token, atomically.
    Fenced { lock: String, token: u64, change: Operation },
}

/// The result of a call on a lock, as far as the client knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[doc(hidden)]
pub enum LockOutcome {
    /// The lock was taken, with this token.
    Token(u64),
    /// Refused because the token is not, or no longer, that of the lock.
    LockLost,
    /// As for any call. A take of a lock that is held has [`Outcome::NameExists`].
    #[serde(untagged)]
    Other(Outcome),
}

/// The response to a call on a lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[doc(hidden)]
pub struct LockAnswer {
    pub at: u64,
    pub outcome: LockOutcome,
}

/// A call on a lock. The fields are those of a [`Call`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[doc(hidden)]
pub struct LockCall {
    pub client: u64,
    pub operation: LockOperation,
    pub invoked: u64,
    pub answer: Option<LockAnswer>,
}

impl LockOperation {
    /// The names of the operations in JSON.
    pub(super) const NAMES: [&str; 4] = ["take", "renew", "release", "fenced"];

    /// The change that it fences.
    pub fn change(&self) -> Option<&Operation> {
        match self {
            Self::Fenced { change, .. } => Some(change),
            _ => None,
        }
    }

    fn lock(&self) -> &str {
        match self {
            Self::Take { lock }
            | Self::Renew { lock, .. }
            | Self::Release { lock, .. }
            | Self::Fenced { lock, .. } => lock,
        }
    }
}

impl LockCall {
    /// The outcome, as far as the client knows.
    pub fn outcome(&self) -> &LockOutcome {
        let unknown = &LockOutcome::Other(Outcome::Unknown);
        self.answer.as_ref().map_or(unknown, |answer| &answer.outcome)
    }

    /// What it did to the lock, as a call on the file `NAME (lock)`, whose content is the token.
    /// Errors are made of calls on files.
    pub(super) fn on_lock_file(&self) -> Call {
        use LockOperation::{Fenced, Release, Renew, Take};
        let name = format!("{} (lock)", self.operation.lock());
        let create = |name, content| Operation::Create { name, content, replace: false };
        let (operation, outcome) = match (&self.operation, self.outcome()) {
            (_, LockOutcome::Token(token)) => (create(name, token_text(*token)), Outcome::Done),
            (Take { .. }, LockOutcome::Other(it)) => (create(name, Content::default()), it.clone()),
            (Take { .. }, _) => (create(name, Content::default()), Outcome::NoSuchFile),
            (Release { .. }, LockOutcome::Other(it)) => (Operation::Delete { name }, it.clone()),
            (_, LockOutcome::Other(Outcome::Unknown)) => {
                (Operation::Read { name }, Outcome::Unknown)
            }
            (Renew { token, .. } | Fenced { token, .. }, LockOutcome::Other(_)) => {
                (Operation::Read { name }, Outcome::Observed(token_text(*token)))
            }
            (Renew { token, .. } | Release { token, .. } | Fenced { token, .. }, _) => {
                let (holds, content) = (token_text(*token), Content::default());
                (Operation::AppendIf { name, holds, content }, Outcome::NotDone)
            }
        };
        self.as_call(operation, outcome)
    }

    /// A call by the same client at the same times.
    pub(super) fn as_call(&self, operation: Operation, outcome: Outcome) -> Call {
        let answer = self.answer.as_ref().map(|it| Answer { at: it.at, outcome });
        Call { client: self.client, operation, invoked: self.invoked, answer }
    }
}

/// The content of a lock's file in an error.
pub(super) fn token_text(token: u64) -> Content {
    Content::from(format!("token {token}").as_str())
}
