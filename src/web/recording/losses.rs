//! A trace does not show when a server overwrites a log entry. While black boxes are replayed for
//! the laboratory page, this module finds such entries by comparing each server's log before and
//! after every step.

use std::collections::{BTreeMap, VecDeque};

use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node, Position, ServerId, Time};

use crate::chronicle::{Chronicle, MAX_ENTRIES, push_bounded};
use crate::protocol::{Moment, Overwritten};

/// How many overwritten entries are remembered; the oldest are dropped.
const MAX_LOSSES: usize = 4096;

/// The entries that servers have overwritten.
#[derive(Default)]
pub(super) struct Losses {
    /// The oldest uncommitted entries of each running server. Only uncommitted entries can be
    /// overwritten.
    uncommitted: BTreeMap<ServerId, Vec<Position>>,
    /// The overwritten entries, oldest first, each with the server that has lost it.
    lost: VecDeque<(ServerId, Overwritten)>,
}

impl Losses {
    /// Compares the log of a Raft core with its state after the previous step, and records the
    /// entries that are gone.
    pub(super) fn see(&mut self, at: Time, node: &Node) {
        let uncommitted = self.uncommitted.entry(node.id()).or_default();
        let last = node.last_log().index;
        for Position { index, term } in uncommitted.drain(..) {
            // The entry was truncated, or replaced by an entry of another term.
            if index > last || node.term_at(index).is_some_and(|new_term| new_term != term) {
                let lost = Overwritten { index, term, at: Moment(at) };
                push_bounded(&mut self.lost, (node.id(), lost), MAX_LOSSES);
            }
        }

        // Remember the uncommitted entries for the next step.
        let indexes = (node.commit_index().0 + 1..=last.0).take(MAX_ENTRIES).map(Index);
        for index in indexes {
            if let Some(term) = node.term_at(index) {
                uncommitted.push(Position::new(term, index));
            }
        }
    }

    /// Forgets the log of a server that restarts, so that entries lost in a crash do not count as
    /// overwritten.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.uncommitted.remove(&server);
    }

    /// Sets each server's overwritten entries in the chronicle to those that were lost up to `now`.
    pub(super) fn tell(&self, chronicle: &mut Chronicle, now: Time) {
        for (id, past) in &mut chronicle.servers {
            past.overwritten.clear();
            for (server, entry) in &self.lost {
                if server == id && entry.at.0 <= now {
                    push_bounded(&mut past.overwritten, *entry, MAX_ENTRIES);
                }
            }
        }
    }
}
