//! No line of a trace says that a server has overwritten an entry. When black boxes are replayed,
//! this module finds such entries by comparing each server's log with what it was a step before.

use std::collections::{BTreeMap, VecDeque};

use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node, Position, ServerId, Time};

use crate::chronicle::{Chronicle, MAX_ENTRIES, push_bounded};
use crate::protocol::{Moment, Overwritten};

/// The most overwritten entries that are remembered; the oldest are dropped.
const MAX_LOSSES: usize = 4096;

#[derive(Default)]
pub(super) struct Losses {
    /// The first entries of each running server that it does not know to be committed.
    open: BTreeMap<ServerId, Vec<Position>>,
    lost: VecDeque<(ServerId, Overwritten)>,
}

impl Losses {
    /// Compares the core of a server with what it was a step before.
    pub(super) fn see(&mut self, at: Time, node: &Node) {
        let open = self.open.entry(node.id()).or_default();
        let last = node.last_log().index;
        for Position { index, term } in open.drain(..) {
            if index > last || node.term_at(index).is_some_and(|now| now != term) {
                let lost = Overwritten { index, term, at: Moment(at) };
                push_bounded(&mut self.lost, (node.id(), lost), MAX_LOSSES);
            }
        }
        let indexes = (node.commit_index().0 + 1..=last.0).take(MAX_ENTRIES).map(Index);
        open.extend(indexes.filter_map(|index| Some(Position::new(node.term_at(index)?, index))));
    }

    /// Forgets the log of a server that starts: what a crash has lost is not overwritten.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.open.remove(&server);
    }

    /// Tells a chronicle what was overwritten up to this moment.
    pub(super) fn tell(&self, chronicle: &mut Chronicle, now: Time) {
        for (id, past) in &mut chronicle.servers {
            past.overwritten.clear();
            for (_, lost) in self.lost.iter().filter(|(of, it)| of == id && it.at.0 <= now) {
                push_bounded(&mut past.overwritten, *lost, MAX_ENTRIES);
            }
        }
    }
}
