//! This is the main loop of the explorer, the model checker for the Raft core. It expands states in
//! order of priority until none is left, a property is violated, or the limit of states is reached.
//!
//! To *expand* a state is to take every possible transition from it. One state *subsumes* another
//! if it has the same servers and can do everything that the other can, for example because it has
//! more messages in flight. A subsumed state need not be expanded.

use std::collections::{BTreeMap, VecDeque};

use jangada_raft::Effect;

use super::counterexample::counterexample;
use super::report::{Bounds, ExtraBounds, Progress, Report, Verdict};
use super::setup::Setup;
use super::state::{State, World};
use super::visited::VisitedStates;

/// The number of expanded states between two progress reports.
const PROGRESS_INTERVAL: usize = 1 << 16;

/// Explores every schedule within the bounds, or until a property is violated. Calls `on_progress`
/// from time to time.
///
/// Of several states that differ only in their messages in flight, a state whose messages are a
/// subset of another's need not be expanded. To skip as many as possible, the search expands the
/// least advanced states (low terms, short logs) first. By the time a state's turn comes, most
/// states with the same servers are then already known.
///
/// After a violation, a second, breadth-first search finds one of the shortest counterexamples.
pub fn explore(bounds: &Bounds, on_progress: impl FnMut(&Progress)) -> Report {
    search(bounds, ExtraBounds::default(), |_| true, on_progress)
}

/// Explores like [`explore`], but also tries the events that `extra` allows.
pub fn explore_with(bounds: &Bounds, extra: ExtraBounds) -> Report {
    search(bounds, extra, |_| true, |_| {})
}

/// Explores with servers that carry out only the effects that `effect_filter` accepts.
pub(crate) fn search(
    bounds: &Bounds,
    extra: ExtraBounds,
    effect_filter: fn(&Effect) -> bool,
    mut on_progress: impl FnMut(&Progress),
) -> Report {
    let setup = Setup::new(bounds, extra, effect_filter);
    let report = Search::new(bounds, extra, setup.clone(), Order::Progress).run(&mut on_progress);
    if !matches!(report.verdict, Verdict::Violated { .. }) {
        return report;
    }

    // Search again for a shorter counterexample. Breadth-first search needs more states, and may
    // reach the limit before it finds the violation. In that case, keep the first report.
    let shortest = Search::new(bounds, extra, setup, Order::Depth).run(&mut on_progress);
    if matches!(shortest.verdict, Verdict::Violated { .. }) { shortest } else { report }
}

/// The order in which states are expanded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// The least advanced cluster (low terms, short logs) first, which skips the most states.
    Progress,
    /// Breadth-first, which finds a shortest counterexample.
    Depth,
}

struct Search {
    bounds: Bounds,
    order: Order,
    /// Lists and applies the transitions of a state.
    world: World,
    /// The states reached so far, each under a number.
    visited: VisitedStates,
    /// The numbers of the states that are yet to be expanded, by priority. The lowest key is
    /// expanded first.
    frontier: BTreeMap<u64, VecDeque<u32>>,
    transitions: u64,
    depth: usize,
}

impl Search {
    fn new(bounds: &Bounds, extra: ExtraBounds, setup: Setup, order: Order) -> Self {
        Self {
            bounds: bounds.clone(),
            order,
            world: World::new(bounds, extra, setup),
            visited: VisitedStates::new(),
            frontier: BTreeMap::new(),
            transitions: 0,
            depth: 0,
        }
    }

    fn run(mut self, on_progress: &mut impl FnMut(&Progress)) -> Report {
        let initial = self.world.initial();
        self.add(&initial, None);
        let mut expanded = 0;
        while let Some(number) = self.next() {
            if let Err(verdict) = self.expand(number) {
                return self.report(verdict);
            }
            expanded += 1;
            if expanded % PROGRESS_INTERVAL == 0 {
                on_progress(&self.progress());
            }
        }
        on_progress(&self.progress());
        self.report(Verdict::Complete)
    }

    /// Removes the next state to expand from the frontier.
    fn next(&mut self) -> Option<u32> {
        let mut first = self.frontier.first_entry()?;
        let number = first.get_mut().pop_front();
        if first.get().is_empty() {
            first.remove();
        }
        number
    }

    /// Takes every possible transition from the state with this number, and adds the resulting
    /// states to the frontier. Returns `Err` with the result of the search if the search must stop.
    fn expand(&mut self, number: u32) -> Result<(), Verdict> {
        // Skip the state if a state that was reached later subsumes it.
        let Some(state) = self.visited.state(number) else { return Ok(()) };
        // A transition is one action at one server; `place` is that server's ID minus 1.
        for (place, action) in self.world.moves(&state) {
            match self.world.apply(&state, place, action) {
                // The action changes nothing.
                Ok(None) => {}
                Ok(Some(next)) => {
                    self.transitions += 1;
                    self.add(&next, Some(number));
                }
                Err(violation) => {
                    let path = counterexample(&mut self.world, &self.visited, number);
                    return Err(Verdict::Violated { violation, path });
                }
            }
        }
        if self.visited.len() > self.bounds.states {
            Err(Verdict::StateLimitReached)
        } else {
            Ok(())
        }
    }

    /// Adds a state to the frontier, unless a visited state subsumes it.
    fn add(&mut self, state: &State, parent: Option<u32>) {
        // Use the canonical form, in which states that differ only in server IDs are equal.
        // `network` is the set of messages, and `row` is everything else except the crash count.
        let (row, network) = self.world.canonical(state);
        let canonical = (row, network, state.spent.crashes);
        let keep_shortest_paths = self.order == Order::Depth;
        let Some(number) = self.visited.add(canonical, parent, keep_shortest_paths) else { return };

        let depth = self.visited.depth(number);
        self.depth = self.depth.max(depth);
        let priority = match self.order {
            Order::Progress => self.world.progress(state),
            Order::Depth => depth as u64,
        };
        self.frontier.entry(priority).or_default().push_back(number);
    }

    fn progress(&self) -> Progress {
        Progress { states: self.visited.len(), depth: self.depth, transitions: self.transitions }
    }

    fn report(self, verdict: Verdict) -> Report {
        let cache = &self.world.cache;
        Report {
            states: self.visited.len(),
            configurations: self.visited.configurations(),
            depth: self.depth,
            transitions: self.transitions,
            servers: cache.servers.len(),
            messages: cache.packets.len(),
            monitors: cache.monitors.len(),
            coverage: self.world.coverage(),
            bounds: self.bounds,
            verdict,
        }
    }
}
