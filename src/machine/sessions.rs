//! The session table makes sure that each request is applied once, however often a client retries
//! it (Raft thesis, section 6.3).
//!
//! This module wraps the session table of the file store, and uses it in a simpler way. A session
//! has one request at a time, which may carry many commands. By sending a request, the client
//! acknowledges that it will not retry any earlier one. So a session keeps only one *outcome*: the
//! encoded results of its latest request.

use bytes::Bytes;
use jangada_files::internal::checksum;
use jangada_files::internal::session::{RequestId, Session, Sessions};
use jangada_files::{Limits, Refusal};
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::wire::Outcome;

/// The maximum number of sessions. Opening one more expires the least recently used.
///
/// This limit and `MAX_KEPT_BYTES` must not change. They decide which requests are refused as
/// expired, so servers with different limits would diverge.
const MAX_SESSIONS: usize = 4096;
/// The maximum total size of the kept outcomes. Above it, the sessions with the largest outcomes
/// expire.
const MAX_KEPT_BYTES: u64 = 64 << 20;

/// The sessions of one copy of a machine.
pub(crate) struct SessionTable {
    sessions: Sessions,
    limits: Limits,
}

/// A session as it is stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedSession {
    id: u64,
    /// The index of the last entry that has used the session.
    last_used: u64,
    /// The serial number of the latest request, which acknowledges all earlier ones. It is 0 if
    /// there was no request.
    acknowledged: u64,
    /// The outcomes that the session keeps, each with the serial number of its request.
    outcomes: Vec<(u64, Bytes)>,
}

impl Default for SessionTable {
    fn default() -> Self {
        Self {
            sessions: Sessions::default(),
            limits: Limits {
                sessions: MAX_SESSIONS,
                answer_bytes: MAX_KEPT_BYTES,
                // Each session keeps one outcome.
                unacknowledged: 1,
                ..Limits::default()
            },
        }
    }
}

impl SessionTable {
    /// Returns whether no session was ever opened. The table never becomes empty again, because the
    /// last session never expires.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.ids().next().is_none()
    }

    /// Returns whether the session `id` has had a request, or `None` if there is no such session.
    pub(crate) fn is_used(&self, id: u64) -> Option<bool> {
        self.sessions.get(id).map(|session| session.acknowledged > 0)
    }

    /// Returns whether it is certain that no session has ever had a request. The result is `false`
    /// for a full table, which may have evicted a session that had a request.
    pub(crate) fn are_unused(&self) -> bool {
        self.sessions.ids().all(|id| self.is_used(id) == Some(false))
            && self.sessions.ids().count() < MAX_SESSIONS
    }

    /// Opens the session whose id is the index of this entry.
    pub(crate) fn open(&mut self, index: Index) {
        self.sessions.open(index.0, &self.limits);
    }

    /// Returns whether a request is new, and must be executed. For a new request, this writes only
    /// the header to `outcome`, and the caller appends the results. Otherwise it writes the whole
    /// outcome: the saved outcome if the request is a retry, or else a refusal.
    pub(crate) fn admit(
        &mut self,
        index: Index,
        session: u64,
        serial: u64,
        outcome: &mut Vec<u8>,
    ) -> bool {
        // A request acknowledges all earlier ones, so the table may drop their outcomes.
        let id = RequestId { session, serial, acknowledged: serial };
        match self.sessions.admit(index.0, id, &self.limits) {
            Ok(None) => {
                Outcome::done(index).put(outcome);
                return true;
            }
            Ok(Some(saved_outcome)) => outcome.extend_from_slice(&saved_outcome),
            Err(Refusal::SessionExpired { .. }) => Outcome::Expired.put(outcome),
            // The client has given up on this request, and has already sent the next one.
            Err(_) => Outcome::NotUnderstood.put(outcome),
        }
        false
    }

    /// Saves the outcome of a new request, so that a retry gets the same outcome.
    pub(crate) fn record(&mut self, session: u64, serial: u64, outcome: &[u8]) {
        record(&mut self.sessions, session, serial, outcome);
        self.sessions.expire_largest(session, &self.limits);
    }

    /// Returns a checksum of the table, which covers the last replies of each session.
    pub(crate) fn checksum(&self) -> u64 {
        self.sessions.checksum()
    }

    /// Returns the session `id` in the form in which it is stored, or `None` if it does not exist.
    fn save(&self, id: u64) -> Option<SavedSession> {
        let session = self.sessions.get(id)?;
        let replies = session.replies().iter();
        let outcomes =
            replies.map(|kept| (kept.serial, Bytes::copy_from_slice(&kept.reply))).collect();
        Some(SavedSession {
            id,
            last_used: session.last_used,
            acknowledged: session.acknowledged,
            outcomes,
        })
    }

    pub(crate) fn save_all(&self) -> Vec<SavedSession> {
        self.sessions.ids().filter_map(|id| self.save(id)).collect()
    }

    pub(crate) fn restore(saved: impl IntoIterator<Item = SavedSession>) -> Self {
        let mut table = Self::default();
        for SavedSession { id, last_used, acknowledged, outcomes } in saved {
            if !table.sessions.has(id) {
                table.sessions.insert(id, Session::new(last_used, acknowledged));
            }
            for (serial, outcome) in outcomes {
                record(&mut table.sessions, id, serial, &outcome);
            }
        }
        table
    }
}

/// Saves the outcome of a request, with a checksum that ignores the order of the outcome's bytes.
///
/// Servers compare the checksums, and a server that differs stops. But a reply may contain a
/// `HashMap`, which each server encodes in another order, and that must not count as a difference.
fn record(sessions: &mut Sessions, session: u64, serial: u64, outcome: &[u8]) {
    let checksums = outcome.iter().map(|&byte| checksum::mix(0, byte.into()));
    sessions.record_with(session, serial, outcome.into(), checksums.fold(0, u64::wrapping_add));
}
