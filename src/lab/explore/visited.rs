//! The explorer (the model checker) remembers the states that it has reached, so that it can skip
//! any state that a known one *subsumes*, that is, can do everything that it can. Each state names
//! its parent, which gives the path to a violation.
//!
//! A state is stored as its *row* (the servers, the monitor, and the commands and membership change
//! used), its network, and its crash count. Only states with the same row can subsume each other,
//! so those are chained into a linked list.

use super::bit_set::BitSet;
use super::interner::Interner;
use super::state::{Row, Spent, State};

/// The reached states by number, without those that others subsume.
pub(crate) struct VisitedStates {
    rows: Interner<Row>,
    networks: Interner<BitSet>,
    /// The most recently reached state of each row.
    newest: Vec<u32>,
    states: Vec<VisitedState>,
}

#[derive(Clone, Copy)]
struct VisitedState {
    row: u32,
    network: u32,
    /// The state that it was first reached from.
    parent: u32,
    /// The previously reached state of the same row.
    older: u32,
    /// The number of transitions from the initial state.
    depth: u16,
    crashes: u8,
    /// Another state can do everything that this one can.
    superseded: bool,
}

const NONE: u32 = u32::MAX;

impl VisitedStates {
    pub(crate) fn new() -> Self {
        Self {
            rows: Interner::new(),
            networks: Interner::new(),
            newest: Vec::new(),
            states: Vec::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.states.len()
    }

    /// The number of states that differ in more than the messages in flight.
    pub(crate) fn configurations(&self) -> usize {
        self.rows.len()
    }

    /// Adds a state in its canonical form, reached from `parent`, and returns its number.
    ///
    /// Returns `None` if a known state subsumes the new one: the known state has the same row, has
    /// used no more crashes, and has at least the same messages in flight. Conversely, known states
    /// that the new one subsumes are marked as superseded. If `shortest` is set, a state with a
    /// shorter path is never marked, so that shortest paths are preserved.
    pub(crate) fn add(
        &mut self,
        (row, network, crashes): (Row, BitSet, u8),
        parent: Option<u32>,
        shortest: bool,
    ) -> Option<u32> {
        let depth = parent.map_or(0, |parent| self.states[parent as usize].depth + 1);
        let (row, new) = self.rows.insert(row);
        if new {
            self.newest.push(NONE);
        }

        // Compare the state with every known state of the same row, newest first.
        let mut at = self.newest[row as usize];
        while at != NONE {
            let known = self.states[at as usize];
            let known_network = &self.networks[known.network];
            if known.crashes <= crashes && network.is_subset(known_network) {
                return None;
            }
            let may_supersede = !shortest || known.depth >= depth;
            if may_supersede && crashes <= known.crashes && known_network.is_subset(&network) {
                self.states[at as usize].superseded = true;
            }
            at = known.older;
        }

        // No known state subsumes it, so it becomes the newest state of its row.
        let (network, _) = self.networks.insert(network);
        let number = self.states.len() as u32;
        let older = std::mem::replace(&mut self.newest[row as usize], number);
        let parent = parent.unwrap_or(NONE);
        let superseded = false;
        self.states.push(VisitedState { row, network, parent, older, depth, crashes, superseded });
        Some(number)
    }

    pub(crate) fn depth(&self, number: u32) -> usize {
        usize::from(self.states[number as usize].depth)
    }

    /// The state with this number; `None` if another supersedes it.
    pub(crate) fn state(&self, number: u32) -> Option<State> {
        if self.states[number as usize].superseded {
            return None;
        }
        let (row, network, crashes) = self.canonical(number);
        // A row ends with the monitor and the packed `Spent`.
        let (servers, rest) = row.split_at(row.len() - 2);
        Some(State {
            servers: servers.to_vec(),
            monitor: rest[0],
            spent: Spent::of(crashes, rest[1]),
            network: network.clone(),
        })
    }

    /// The canonical form that was passed to [`add`](Self::add).
    pub(crate) fn canonical(&self, number: u32) -> (&Row, &BitSet, u8) {
        let reached = self.states[number as usize];
        (&self.rows[reached.row], &self.networks[reached.network], reached.crashes)
    }

    /// The states on the path to this one, from the initial state to itself.
    pub(crate) fn path_to(&self, number: u32) -> Vec<u32> {
        let parent = |number: &u32| {
            let parent = self.states[*number as usize].parent;
            (parent != NONE).then_some(parent)
        };
        let mut path: Vec<_> = std::iter::successors(Some(number), parent).collect();
        path.reverse();
        path
    }
}
