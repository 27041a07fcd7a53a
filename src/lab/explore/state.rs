//! A state in the explorer (the model checker) consists of all servers, the invariant monitor and
//! the messages in the network. This module lists the transitions that a state allows, applies
//! them, and brings states into a canonical form.
//!
//! Server states, monitors and messages are stored in the [`TransitionCache`], and appear here as
//! `u32` numbers. A server's *place* is its ID minus 1. An *outcome* is the cached result of one
//! action at one server state.
//!
//! Two rules keep the number of states low:
//!
//! - A delivered message stays in the network, so that it can arrive again. It is removed only when
//!   it is *dead*, which means that it can no longer affect any server.
//! - A message that a server can send without changing its own state, such as a heartbeat, is added
//!   to the network immediately and not by a transition of its own. This is an *implied send*.

use std::collections::BTreeMap;

use jangada_invariants::{Property, Violation};
use jangada_raft::{Message, ServerId, Term};
use smallvec::SmallVec;

use super::bit_set::BitSet;
use super::cache::{ServerSummary, TransitionCache};
use super::packet::Packet;
use super::report::{Bounds, ExtraBounds};
use super::server::Action;
use super::setup::Setup;
use super::spent::Spent;

/// The state of the whole cluster, as numbers of the [`TransitionCache`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct State {
    /// The state of each server, by place.
    pub(crate) servers: Vec<u32>,
    pub(crate) monitor: u32,
    pub(crate) spent: Spent,
    /// Every message ever sent that may still matter. Each can arrive at any time, repeatedly, or
    /// never.
    pub(crate) network: BitSet,
}

/// A state without its network and its crash count, as a list of numbers:
///
/// - one for each server, of which there are at most [`MOST_SERVERS`](Bounds::MOST_SERVERS);
/// - one for the monitor;
/// - one that counts the other bounded events, such as commands (see [`rest`](Spent::rest)).
///
/// The network and the crash count are kept apart because the search does not compare them for
/// equality. If states A and B have the same row, A has all of B's messages, and A has used no more
/// crashes, then A can do everything that B can, and the search skips B.
pub(crate) type Row = SmallVec<[u32; 8]>;

/// The transition system: it generates and applies the transitions within the bounds.
pub(crate) struct World {
    pub(crate) cache: TransitionCache,
    bounds: Bounds,
    extra: ExtraBounds,
    /// The number of transitions that changed something, for each label in `cache.labels`. A label
    /// names a role and an event, such as `leader: heartbeat`.
    coverage: Vec<u64>,
    /// The actions that may cause implied sends, each with the place of its server. The method
    /// `saturate` works through this list at the end of every transition.
    pending: Vec<(usize, Action)>,
    /// The implied sends that followed the last transition, which a counterexample has to show.
    /// Each is the message, the state of its sender, and the action that caused it.
    pub(crate) implied_sends: Vec<(u32, u32, Action)>,
}

impl World {
    pub(crate) fn new(bounds: &Bounds, extra: ExtraBounds, setup: Setup) -> Self {
        Self {
            cache: TransitionCache::new(setup),
            bounds: bounds.clone(),
            extra,
            coverage: Vec::new(),
            pending: Vec::new(),
            implied_sends: Vec::new(),
        }
    }

    pub(crate) fn initial(&self) -> State {
        let (servers, monitor) = self.cache.initial_servers();
        State { servers, monitor, spent: Spent::default(), network: BitSet::default() }
    }

    /// Returns whether a server's timer may fire. A leader's timer only sends heartbeats. Any other
    /// timer starts an election, which is not allowed in the last term within the bounds.
    fn may_fire(&self, server: u32) -> bool {
        let summary = &self.cache.summaries[server as usize];
        summary.is_leader || summary.term.0 < self.bounds.terms
    }

    /// Returns a measure of how far the cluster has advanced, by which the search orders states.
    /// The weights are a heuristic.
    pub(crate) fn progress(&self, state: &State) -> u64 {
        let servers = state.servers.iter();
        let sum: u64 = servers.map(|server| self.cache.summaries[*server as usize].progress).sum();
        sum + 1024 * u64::from(state.spent.crashes) + u64::from(state.spent.rest())
    }

    /// Lists the actions that are possible in a state, each with the place of its server.
    pub(crate) fn moves(&self, state: &State) -> Vec<(usize, Action)> {
        let mut moves = Vec::new();
        for (place, server) in state.servers.iter().enumerate() {
            let summary = &self.cache.summaries[*server as usize];
            let mut add = |action| moves.push((place, action));
            if self.may_fire(*server) {
                add(Action::Timer);
            }
            if summary.may_sync {
                add(Action::Sync);
            }
            if summary.is_leader && state.spent.entries < self.bounds.entries {
                add(Action::Propose(state.spent.entries + 1));
            }
            if summary.is_leader && !state.spent.changed && !self.bounds.members.is_empty() {
                add(Action::Change);
            }
            if state.spent.crashes < self.bounds.crashes {
                add(Action::Restart);
            }
            if summary.knows_leader && state.spent.reads < self.extra.reads {
                add(Action::Read(state.spent.reads + 1));
            }
            if summary.may_snapshot && state.spent.snapshots < self.extra.snapshots {
                add(Action::Snapshot);
            }
            if summary.is_downloading {
                add(Action::Downloaded);
            }
            if state.spent.lost_disks < self.extra.lost_disks {
                self.add_disk_losses(state, place, &mut add);
            }

            // Any message in the network that is addressed to this server may arrive. Leave out
            // those that the server is known to ignore in its current state.
            let addressed = &self.cache.addressed[place];
            for packet in state.network.intersection_without(addressed, &summary.ignored) {
                add(Action::Deliver(packet));
            }
        }
        moves
    }

    /// Adds the ways in which the server at `place` may lose its disk. The guarantees have two
    /// conditions for that:
    ///
    /// - A majority keeps its data. So disks are lost one at a time, each after the recovery from
    ///   the previous loss.
    /// - The servers in term 0 are a minority, or else they would take the cluster for a new one.
    ///   So a server is reinitialized only after all others have heard of an election.
    fn add_disk_losses(&self, state: &State, place: usize, add: &mut impl FnMut(Action)) {
        let others = state.servers.iter().enumerate().filter(|(other, _)| *other != place);
        let mut others = others.map(|(_, server)| &self.cache.summaries[*server as usize]);
        if others.clone().any(|other| other.has_lost_disk) {
            return;
        }

        add(Action::Rejoin);
        if self.extra.bootstrap && others.all(|other| other.term > Term(0)) {
            add(Action::Reinitialize);
        }
    }

    /// Applies an action to the server at `place`. Returns the next state, or `None` if nothing
    /// changes or the server's log outgrows its bound.
    pub(crate) fn apply(
        &mut self,
        state: &State,
        place: usize,
        action: Action,
    ) -> Result<Option<State>, Violation> {
        self.implied_sends.clear();

        // Look up what the event does to the server, and let the monitor check the result.
        let server = state.servers[place];
        let outcome_number = self.cache.outcome(server, action);
        let outcome = &self.cache.outcomes[outcome_number as usize];
        if let Some(text) = &outcome.failed {
            return Err(Violation { property: Property::Assertion, text: text.clone() });
        }
        let next = outcome.next;
        let label = outcome.label as usize;
        let monitor = self.cache.observe(state.monitor, outcome_number)?;

        // If nothing changes, there is no new state. Remember a message that has no effect at all,
        // so that it is not delivered to this server state again.
        let outcome = &self.cache.outcomes[outcome_number as usize];
        if next == server && monitor == state.monitor {
            if outcome.sent.is_empty()
                && outcome.facts.is_empty()
                && let Action::Deliver(packet) = action
            {
                self.cache.summaries[server as usize].ignored.insert(packet);
            }
            // Any messages that the event sends are implied sends, so they are in the network
            // already.
            return Ok(None);
        }

        let log_entries = self.cache.summaries[next as usize].log_entries;
        if self.extra.log_entries.is_some_and(|bound| log_entries > bound) {
            return Ok(None);
        }

        if self.coverage.len() <= label {
            self.coverage.resize(label + 1, 0);
        }
        self.coverage[label] += 1;

        let mut after = state.clone();
        after.servers[place] = next;
        after.monitor = monitor;
        after.spent = state.spent.after(action);

        self.drop_obsolete_messages(&mut after, place, server);
        self.drop_messages_after(action, &mut after, place);

        // Send the messages of this event, and make the implied sends that are now possible. Those
        // have two sources: this server in its new state, responding to its timer or to earlier
        // messages, and the receivers of the new messages.
        self.queue_pending_events(&after, place);
        self.send(&mut after, outcome_number, None);
        self.saturate(&mut after);
        Ok(Some(after))
    }

    /// Drops the messages that are obsolete because the server at `place` has entered a new term or
    /// has finished recovering. (A server that joins with an empty disk is *recovering* until it
    /// may vote.) `previous` is the server's state before the transition.
    fn drop_obsolete_messages(&mut self, state: &mut State, place: usize, previous: u32) {
        let current = state.servers[place];

        let term = |server: u32| self.cache.summaries[server as usize].term;
        if term(current) > term(previous) {
            self.drop_dead_messages(state, place);
        }

        let recovering = |server: u32| self.cache.summaries[server as usize].recovering;
        if recovering(previous) && !recovering(current) {
            let id = self.cache.servers[current].id;
            let is_obsolete =
                |packet: &Packet| packet.from == id && packet.is_from_recovering_sender();
            state.network.retain(|packet| !is_obsolete(&self.cache.packets[packet]));
        }
    }

    /// Drops the messages that cannot arrive after the server at `place` has taken this action.
    fn drop_messages_after(&mut self, action: Action, state: &mut State, place: usize) {
        let id = ServerId(place as u64 + 1);
        let packets = &self.cache.packets;
        match action {
            // No connection outlasts the replacement of a disk. The other servers then repeat their
            // implied sends.
            Action::Rejoin | Action::Reinitialize => {
                state.network.retain(|number| !packets[number].concerns(id));
                for other in 0..state.servers.len() {
                    self.queue_pending_events(state, other);
                }
            }
            // A leader appends an entry whenever a request to rejoin names another life than the
            // previous one. Requests of two lives could make its log grow without bound.
            Action::Restart => {
                let asks_to_rejoin = |packet: &Packet| {
                    packet.from == id && matches!(packet.message, Message::Rejoin(_))
                };
                state.network.retain(|number| !asks_to_rejoin(&packets[number]));
            }
            // Each copy of a forwarded read would make the leader begin another round.
            Action::Deliver(read) if matches!(packets[read].message, Message::ReadIndex(_)) => {
                state.network.retain(|number| number != read);
            }
            _ => {}
        }
    }

    /// Queues the events that might make the server at `place` send something without changing its
    /// state: its timer, and the messages addressed to it. Skips the messages that are known to be
    /// ignored, or known to change the server.
    fn queue_pending_events(&mut self, state: &State, place: usize) {
        let server = state.servers[place];
        if self.may_fire(server) {
            self.pending.push((place, Action::Timer));
        }
        let ServerSummary { ignored, state_changing, .. } = &self.cache.summaries[server as usize];
        let incoming = state.network.intersection_without(&self.cache.addressed[place], ignored);
        let candidates = incoming.filter(|packet| !state_changing.contains(*packet));
        self.pending.extend(candidates.map(|packet| (place, Action::Deliver(packet))));
    }

    /// Returns the number of transitions so far, by role and event.
    pub(crate) fn coverage(&self) -> BTreeMap<String, u64> {
        let label =
            |(label, count): (usize, &u64)| (self.cache.labels[label as u32].clone(), *count);
        self.coverage.iter().enumerate().map(label).filter(|(_, count)| *count > 0).collect()
    }

    /// Returns the messages that a server sends in response to an event.
    pub(crate) fn sent(&mut self, server: u32, action: Action) -> &[u32] {
        let number = self.cache.outcome(server, action);
        &self.cache.outcomes[number as usize].sent
    }

    /// Adds the messages of an outcome to the network, and queues their delivery for `saturate`.
    ///
    /// For an implied send, `cause` is the sender's state and the action that made it send, which
    /// are recorded in `implied_sends`. For the messages of a real transition, `cause` is `None`.
    fn send(&mut self, state: &mut State, outcome: u32, cause: Option<(u32, Action)>) {
        for index in 0..self.cache.outcomes[outcome as usize].sent.len() {
            let packet = self.cache.outcomes[outcome as usize].sent[index];
            let sent = &self.cache.packets[packet];
            // A `TimeoutNow` makes its receiver start the next term, so do not send one in the last
            // term within the bounds.
            let exceeds_terms = sent.begins_a_term() && sent.message.term().0 >= self.bounds.terms;
            if exceeds_terms || state.network.contains(packet) || self.is_dead(state, packet) {
                continue;
            }

            state.network.insert(packet);
            let to = self.cache.packets[packet].to.0 as usize - 1;
            self.pending.push((to, Action::Deliver(packet)));
            if let Some((server, action)) = cause {
                self.implied_sends.push((packet, server, action));
            }
        }
    }

    /// Immediately sends all messages that can be sent without changing any server, such as
    /// heartbeats. This loses no behaviour, because an additional message never disables a
    /// transition.
    fn saturate(&mut self, state: &mut State) {
        while let Some((place, action)) = self.pending.pop() {
            let server = state.servers[place];
            let outcome_number = self.cache.outcome(server, action);
            let outcome = &self.cache.outcomes[outcome_number as usize];

            // An event that changes the server needs a transition of its own. Remember such a
            // message, so that it is not queued for this server state again.
            if outcome.next != server {
                if let Action::Deliver(packet) = action {
                    self.cache.summaries[server as usize].state_changing.insert(packet);
                }
                continue;
            }
            // A failed assertion is not reported here, but when `apply` tries the same action.
            if outcome.failed.is_some() || outcome.sent.is_empty() {
                continue;
            }

            // The send is implied only if it leaves the monitor unchanged as well.
            if self.cache.observe(state.monitor, outcome_number) == Ok(state.monitor) {
                self.send(state, outcome_number, Some((server, action)));
            }
        }
    }

    /// Drops the messages to and from the server at `place` that no longer matter.
    fn drop_dead_messages(&mut self, state: &mut State, place: usize) {
        let packets: Vec<_> = state.network.iter().collect();
        let id = self.cache.servers[state.servers[place]].id;
        let dead: BitSet = packets
            .into_iter()
            .filter(|number| {
                self.cache.packets[*number].concerns(id) && self.is_dead(state, *number)
            })
            .collect();
        state.network.retain(|packet| !dead.contains(packet));
    }

    /// Returns whether a message no longer matters. That requires all of the following:
    ///
    /// - The receiver has moved past the message's term.
    /// - So has the sender, unless the message is useless outside its term, like a reply.
    /// - The receiver's core would ignore the message, or at most refuse it.
    fn is_dead(&mut self, state: &State, number: u32) -> bool {
        let packet = &self.cache.packets[number];
        let state_of = |id: ServerId| state.servers[id.0 as usize - 1];
        let is_in_later_term =
            |server: u32| packet.message.term() < self.cache.summaries[server as usize].term;

        let receiver = state_of(packet.to);
        if !is_in_later_term(receiver) {
            return false;
        }
        if !packet.is_of_one_term() && !is_in_later_term(state_of(packet.from)) {
            return false;
        }

        let outcome = self.cache.outcome(receiver, Action::Deliver(number));
        let outcome = &self.cache.outcomes[outcome as usize];
        outcome.failed.is_none()
            && outcome.next == receiver
            && outcome.facts.is_empty()
            && outcome.sent.iter().all(|answer| self.cache.packets[*answer].is_refusal())
    }

    /// Returns the canonical form of a state, as its row and its network. States that differ only
    /// in the IDs of equivalent servers have the same canonical form: the smallest result of
    /// permuting those IDs.
    pub(crate) fn canonical(&self, state: &State) -> (Row, BitSet) {
        let cache = &self.cache;
        let class = |place: usize| cache.summaries[state.servers[place] as usize].class;

        // Find the permutations that give the smallest row. A permutation moves the server at the
        // place `origins[n]` to the place `n`.
        //
        // To save time, try only the permutations that sort equivalent servers by `class`, a number
        // that identifies a server's state regardless of IDs. `neighbours` pairs each place with
        // the next place of an equivalent server, so the servers are sorted if every pair ascends.
        let mut least: Option<Row> = None;
        let mut permutations = Vec::new();
        for (permutation, origins) in cache.symmetry.origins.iter().enumerate() {
            let neighbours = &cache.symmetry.neighbours;
            let ascends =
                |(left, right): &(usize, usize)| class(origins[*left]) <= class(origins[*right]);
            if !neighbours.iter().all(ascends) {
                continue;
            }

            // Build the permuted row. The *image* of a value is that value with its IDs permuted.
            let image = |place: &usize| cache.server_images.all(state.servers[*place])[permutation];
            let mut row: Row = origins.iter().map(image).collect();
            row.push(cache.monitor_images.all(state.monitor)[permutation]);
            row.push(state.spent.rest());

            if least.as_ref().is_none_or(|least| row < *least) {
                permutations.clear();
                permutations.push(permutation);
                least = Some(row);
            } else if least.as_ref() == Some(&row) {
                permutations.push(permutation);
            }
        }

        // Among those permutations, choose the one that gives the smallest network.
        let permuted_network = |permutation: &usize| -> BitSet {
            let image = |packet| cache.packet_images.all(packet)[*permutation];
            state.network.iter().map(image).collect()
        };
        let network = permutations.iter().map(permuted_network).min();
        least.zip(network).expect("invariant: some order of the servers is ascending")
    }
}
