//! A history of client calls, which is the input of the linearizability check, may contain calls on
//! locks as well as calls on files. A [`LockCall`] records one call on a lock, with the response
//! that the client received.
//!
//! A history does not record when locks expire. The check only looks at the order of calls, and
//! assumes that a lock may expire at any moment after it was taken. The monitor checks separately
//! that no lock expires too early ([`Property::NeverEarly`](crate::Property)).

use serde::{Deserialize, Serialize};

use super::{Answer, Call, Content, Operation, Outcome};

/// A client's request that involves a lock. Each token comes from the answer to an earlier take.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LockOperation {
    /// Takes the lock, unless it is held.
    Take {
        /// The name of the lock.
        lock: String,
    },
    /// Restarts the lock's time to live.
    Renew {
        /// The name of the lock.
        lock: String,
        /// The token with which the client has taken the lock.
        token: u64,
    },
    /// Releases the lock.
    Release {
        /// The name of the lock.
        lock: String,
        /// The token with which the client has taken the lock.
        token: u64,
    },
    /// Makes a change if the lock still has this token, atomically.
    Fenced {
        /// The name of the lock.
        lock: String,
        /// The token with which the client has taken the lock.
        token: u64,
        /// The operation on files that depends on the lock.
        change: Operation,
    },
}

/// The result of a call on a lock, as far as the client knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LockOutcome {
    /// The lock was taken, with this token.
    Token(u64),
    /// Refused because the token does not hold the lock, or no longer holds it.
    LockLost,
    /// An outcome that calls on files can have, too. An attempt to take a lock that is already held
    /// has the outcome [`Outcome::NameExists`].
    #[serde(untagged)]
    Other(Outcome),
}

/// The response to a call on a lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockAnswer {
    /// When the client received it, in nanoseconds since the beginning of the history.
    pub at: u64,
    /// The result that the client received.
    pub outcome: LockOutcome,
}

/// A call on a lock. The fields are those of a [`Call`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockCall {
    /// The number of the client that made the call.
    pub client: u64,
    /// What the client asked for.
    pub operation: LockOperation,
    /// When the call was invoked, in nanoseconds since the beginning of the history.
    pub invoked: u64,
    /// The response. Without one, the outcome is unknown.
    pub answer: Option<LockAnswer>,
}

impl LockOperation {
    /// The names of the operations in JSON.
    pub(super) const NAMES: [&str; 4] = ["take", "renew", "release", "fenced"];

    /// Returns the operation on files inside a `Fenced` operation, or `None` for other operations.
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
    /// Returns the outcome, which is `Unknown` if the client received no response.
    pub fn outcome(&self) -> &LockOutcome {
        let unknown = &LockOutcome::Other(Outcome::Unknown);
        self.answer.as_ref().map_or(unknown, |answer| &answer.outcome)
    }

    /// Expresses this call as a call on a file, because the errors of the linearizability checker
    /// can show only calls on files. The lock `NAME` becomes the file `NAME (lock)`. That file
    /// exists while the lock is held, and its content is the token.
    pub(crate) fn on_lock_file(&self) -> Call {
        use LockOperation::{Fenced, Release, Renew, Take};
        let name = format!("{} (lock)", self.operation.lock());
        let create = |name, content| Operation::Create { name, content, replace: false };
        let (operation, outcome) = match (&self.operation, self.outcome()) {
            // Taking the lock creates the file, and releasing the lock deletes it.
            (_, LockOutcome::Token(token)) => (create(name, token_text(*token)), Outcome::Done),
            // A take that returned no token has no content to show.
            (Take { .. }, LockOutcome::Other(outcome)) => {
                (create(name, Content::default()), outcome.clone())
            }
            // The remaining outcome is `LockLost`, which a correct cluster never returns for a
            // take. Show it as an equally impossible call: a create that fails with `NoSuchFile`.
            (Take { .. }, _) => (create(name, Content::default()), Outcome::NoSuchFile),
            (Release { .. }, LockOutcome::Other(outcome)) => {
                (Operation::Delete { name }, outcome.clone())
            }
            // A renewal or a fenced change reads the token.
            (_, LockOutcome::Other(Outcome::Unknown)) => {
                (Operation::Read { name }, Outcome::Unknown)
            }
            (Renew { token, .. } | Fenced { token, .. }, LockOutcome::Other(_)) => {
                (Operation::Read { name }, Outcome::Observed(token_text(*token)))
            }
            // `LockLost` appears as a conditional append that expected the token and was refused.
            (Renew { token, .. } | Release { token, .. } | Fenced { token, .. }, _) => {
                let holds = token_text(*token);
                let content = Content::default();
                (Operation::AppendIf { name, holds, content }, Outcome::NotDone)
            }
        };
        self.as_call(operation, outcome)
    }

    /// Returns a call on files with this call's client and times.
    pub(crate) fn as_call(&self, operation: Operation, outcome: Outcome) -> Call {
        let answer = self.answer.as_ref().map(|answer| Answer { at: answer.at, outcome });
        Call { client: self.client, operation, invoked: self.invoked, answer }
    }
}

/// Returns the content of the file `NAME (lock)`, which represents a lock in the checker's errors.
pub(crate) fn token_text(token: u64) -> Content {
    Content::from(format!("token {token}").as_str())
}
