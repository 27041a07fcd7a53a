//! The monitor checks that a request of a client's session is executed once, however often it is in
//! the log (section 8 of the Raft paper; section 6.3 of Ongaro's thesis).
//!
//! A client that retries a request may get it into the log at several indices. Only one of those
//! entries may execute the request. Every server executes that entry, and may do so again after a
//! restart, so the check compares indices instead of counting executions.

use std::collections::BTreeMap;

use jangada_raft::{Index, ServerId};

use super::violation::{Check, Property};

/// The index at which each request was executed, for the last [`SESSIONS`] sessions and their last
/// [`REQUESTS`] serial numbers.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct SessionsApplyOnce {
    /// Maps a session, and then a request's serial number, to the index of the execution.
    sessions: BTreeMap<u64, BTreeMap<u64, Index>>,
}

/// The maximum number of sessions to remember.
const SESSIONS: usize = 1024;
/// The maximum number of requests to remember for each session.
const REQUESTS: usize = 1024;

impl SessionsApplyOnce {
    /// Checks that a request that `server` executes at `index` was not executed at another index.
    pub(super) fn carried_out(
        &mut self,
        server: ServerId,
        index: Index,
        (session, serial): (u64, u64),
    ) -> Check {
        let requests = self.sessions.entry(session).or_default();
        let first = *requests.entry(serial).or_insert(index);

        // Bound the memory by forgetting the lowest serial number and the lowest session.
        if requests.len() > REQUESTS {
            requests.pop_first();
        }
        if self.sessions.len() > SESSIONS {
            self.sessions.pop_first();
        }

        Property::SessionsApplyOnce.holds(first == index, || {
            format!(
                "{server} carries request {serial} of session {session} out at {index}, and it \
                 was carried out at {first}"
            )
        })
    }
}
