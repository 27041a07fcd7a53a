//! The monitor checks that a request of a client's session is executed once, however often it is in
//! the log (section 8; thesis, section 6.3).

use std::collections::BTreeMap;

use jangada_raft::{Index, ServerId};

use super::violation::{Check, Property};

/// The index at which each request was executed, for the last [`SESSIONS`] sessions and their last
/// [`REQUESTS`] serial numbers. Every server executes it there, and again after every restart.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct SessionsApplyOnce {
    sessions: BTreeMap<u64, BTreeMap<u64, Index>>,
}

const SESSIONS: usize = 1024;
const REQUESTS: usize = 1024;

impl SessionsApplyOnce {
    /// Checks a request that a server executes, given its session and serial number.
    pub(super) fn carried_out(
        &mut self,
        server: ServerId,
        index: Index,
        (session, serial): (u64, u64),
    ) -> Check {
        let requests = self.sessions.entry(session).or_default();
        let first = *requests.entry(serial).or_insert(index);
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
