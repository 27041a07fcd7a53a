//! These methods of the file store's client make single requests about locks: they renew a lock,
//! wait in a lock's queue, or fence a change with a token. `acquire.rs` and `guard.rs` combine
//! them.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::{Answer, LockToken, Query};
use jangada_net::{Consistency, Request};

use super::{Client, ClientError, ClientResponse};

/// How long a server may delay its answer to a client that waits for a lock (a long poll). It is
/// less than the timeout after which the client would try another server.
const TURN_WAIT: Duration = Duration::from_secs(1);

impl Client {
    /// Returns a client whose changes are applied only if this lock is still held at that time.
    /// Otherwise the change is refused with [`LockLost`](jangada_files::Refusal::LockLost).
    pub fn if_lock(&self, token: LockToken) -> Client {
        Client { fence: Some(token), ..self.clone() }
    }

    /// Renews a lock. The lock then lives for at least its TTL, counted from the start of this
    /// call.
    ///
    /// # Errors
    /// It is refused if the lock is lost. [`ClientError`] lists the other ways in which this can
    /// fail.
    pub async fn renew(&self, token: LockToken) -> Result<ClientResponse, ClientError> {
        self.call(Request::Write(jangada_files::renew(token)), None).await.into_response()
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientLocksExt)]
pub impl Client {
    /// Waits, without a time limit, until nobody holds the lock `name` and this client is first in
    /// the queue of waiters.
    ///
    /// `place` is the client's position in that queue, and is `None` on the first call. Another
    /// client may still acquire the lock first. In that case, call this again with the same
    /// `place`.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn wait_for_turn(&self, name: &str, place: &mut Option<u64>) -> Result<(), ClientError> {
        loop {
            // The first query may be stale. Later ones are confirmed by a majority, so that a
            // client does not wait for ever at a server that is cut off.
            let consistency =
                if place.is_none() { Consistency::Stale } else { Consistency::default() };
            let wait = TURN_WAIT.min(self.timeout() / 2);
            let query = Query::Turn { name: name.to_owned(), place: *place, wait };
            let outcome = self.call(Request::Read(query.encode(), consistency), None).await;
            let Answer::Turn { free, place: assigned_place } = outcome.into_response()?.answer
            else {
                return Err(jangada_files::Refusal::UnknownAnswer { bytes: 0 }.into());
            };
            *place = Some(assigned_place);
            if free {
                return Ok(());
            }
        }
    }
}
