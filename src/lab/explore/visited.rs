//! The explorer (the model checker) remembers the states that it has reached, so that it can skip
//! redundant ones. State A *subsumes* state B if every behaviour that is possible from B is also
//! possible from A, in which case B need not be explored. Each state records its parent, which
//! gives the path to a violation.
//!
//! A state is stored in three parts:
//!
//! - Its *network* is the set of messages in flight.
//! - Its crash count says how many of the allowed crashes have happened.
//! - Its *row* is everything else: the servers, the invariant monitor, and the counts of the other
//!   bounded events, such as commands.
//!
//! Only states with the same row can subsume each other, so those are chained into a linked list.

use super::bit_set::BitSet;
use super::interner::Interner;
use super::spent::Spent;
use super::state::{Row, State};

/// The states that the search has reached, by number. A state is not added if a known state
/// subsumes it.
pub(crate) struct VisitedStates {
    rows: Interner<Row>,
    networks: Interner<BitSet>,
    /// For each row, the number of its most recently reached state: the head of its linked list.
    newest: Vec<u32>,
    states: Vec<VisitedState>,
}

#[derive(Clone, Copy)]
struct VisitedState {
    row: u32,
    network: u32,
    /// The state from which this state was first reached, or `NONE` for the initial state.
    parent: u32,
    /// The previously reached state of the same row, or `NONE` at the end of the linked list.
    older: u32,
    /// The number of transitions from the initial state.
    depth: u16,
    crashes: u8,
    /// Whether a state that was reached later subsumes this one.
    superseded: bool,
}

/// Stands for "no state" in place of a state's number. An `Option<u32>` would be twice as large.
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

    /// Returns the number of distinct rows, that is, of states regardless of their messages in
    /// flight and their crash counts.
    pub(crate) fn configurations(&self) -> usize {
        self.rows.len()
    }

    /// Adds a state that was reached from `parent`, and returns its number. The state must be in
    /// canonical form, in which states that differ only in server IDs are equal.
    ///
    /// Returns `None` if a known state subsumes the new one: the known state has the same row, has
    /// used no more crashes, and has at least the same messages in flight. Conversely, known states
    /// that the new one subsumes are marked as superseded, so that the search skips them.
    ///
    /// With `keep_shortest_paths`, a known state is not marked if its path is shorter than the new
    /// state's, because it may lead to a shorter counterexample.
    pub(crate) fn add(
        &mut self,
        (row, network, crashes): (Row, BitSet, u8),
        parent: Option<u32>,
        keep_shortest_paths: bool,
    ) -> Option<u32> {
        let depth = parent.map_or(0, |parent| self.states[parent as usize].depth + 1);
        let (row, is_new_row) = self.rows.insert(row);
        if is_new_row {
            self.newest.push(NONE);
        }

        // Compare the state with every known state of the same row, newest first.
        let mut known_number = self.newest[row as usize];
        while known_number != NONE {
            let known = self.states[known_number as usize];
            let known_network = &self.networks[known.network];
            if known.crashes <= crashes && network.is_subset(known_network) {
                return None;
            }
            let may_supersede = !keep_shortest_paths || known.depth >= depth;
            if may_supersede && crashes <= known.crashes && known_network.is_subset(&network) {
                self.states[known_number as usize].superseded = true;
            }
            known_number = known.older;
        }

        // No known state subsumes it, so it becomes the newest state of its row.
        let (network, _) = self.networks.insert(network);
        let number = self.states.len() as u32;
        let older = std::mem::replace(&mut self.newest[row as usize], number);
        self.states.push(VisitedState {
            row,
            network,
            parent: parent.unwrap_or(NONE),
            older,
            depth,
            crashes,
            superseded: false,
        });
        Some(number)
    }

    pub(crate) fn depth(&self, number: u32) -> usize {
        usize::from(self.states[number as usize].depth)
    }

    /// Returns the state with this number, or `None` if a state that was reached later subsumes it.
    pub(crate) fn state(&self, number: u32) -> Option<State> {
        if self.states[number as usize].superseded {
            return None;
        }
        let (row, network, crashes) = self.canonical(number);
        // A row has a number for each server, and then two more. The first is the monitor. The
        // second packs the counts of the bounded events.
        let (servers, rest) = row.split_at(row.len() - 2);
        Some(State {
            servers: servers.to_vec(),
            monitor: rest[0],
            spent: Spent::of(crashes, rest[1]),
            network: network.clone(),
        })
    }

    /// Returns the row, the network and the crash count that were passed to [`add`](Self::add).
    pub(crate) fn canonical(&self, number: u32) -> (&Row, &BitSet, u8) {
        let reached = self.states[number as usize];
        (&self.rows[reached.row], &self.networks[reached.network], reached.crashes)
    }

    /// Returns the numbers of the states on the path from the initial state to the state `number`,
    /// including both ends.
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
