//! These methods of the file store's client make single requests about locks: they renew one, wait
//! for a turn, or fence a change with a token. `acquire.rs` and `guard.rs` combine them.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::{Answer, LockToken, Query};
use jangada_net::{Consistency, Request};

use super::{Client, ClientError, ClientResponse};

/// How long a server may hold back its answer to a waiter: less than the client waits for one.
const TURN_WAIT: Duration = Duration::from_secs(1);

impl Client {
    /// Returns the same client, which makes a change only if this lock is still held then.
    /// Otherwise the change is refused with [`LockLost`](jangada_files::Refusal::LockLost).
    pub fn if_lock(&self, token: LockToken) -> Client {
        Client { fence: Some(token), ..self.clone() }
    }

    /// Renews a lock. It then lives for its time to live from when this was called, at least.
    ///
    /// # Errors
    /// Refused if the lock is lost; else as [`ClientError`] says.
    pub async fn renew(&self, token: LockToken) -> Result<ClientResponse, ClientError> {
        self.call(Request::Write(jangada_files::renew(token)), None).await.into_response()
    }
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientLocksExt)]
pub impl Client {
    /// Waits, without a time limit, until no file has this name and nobody has waited for it
    /// longer. Another client may still be first to acquire it: then call this again with the same
    /// `place`, which is `None` the first time.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn wait_for_turn(&self, name: &str, place: &mut Option<u64>) -> Result<(), ClientError> {
        loop {
            // The first answer need not be confirmed by a majority. Later ones are, so that nobody
            // waits for ever at a server that is cut off.
            let consistency = place.map_or(Consistency::Stale, |_| Consistency::default());
            let wait = TURN_WAIT.min(self.timeout() / 2);
            let query = Query::Turn { name: name.to_owned(), place: *place, wait };
            let outcome = self.call(Request::Read(query.encode(), consistency), None).await;
            let Answer::Turn { free, place: kept } = outcome.into_response()?.answer else {
                return Err(jangada_files::Refusal::UnknownAnswer { bytes: 0 }.into());
            };
            *place = Some(kept);
            if free {
                return Ok(());
            }
        }
    }
}
