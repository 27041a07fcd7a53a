//! A server in the explorer (the model checker) consists of the production Raft core, its log, and
//! a disk whose writes complete later or are lost in a crash. This module computes what one event,
//! an [`Action`], does to such a server. The result is a [`Step`]: the server's next state, the
//! messages that it sent, and the *facts* that it reports to the invariant monitor.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada_invariants::Violation;
use jangada_invariants::internal::{DiskState, EntryDigest, Fact, Monitor, panic_message, vote_in};
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendOutcome, Change, ChangeRequest, Configuration, Effect, Entry, Index, Input, Limits,
    Message, Node, Options, Payload, PersistentState, Position, RoleChangeReason, RoleKind,
    ServerId, Term, Time, Timing,
};

use super::interner::Interner;
use super::packet::Packet;
use super::report::Bounds;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    pub(crate) node: Node,
    /// The whole log, including the entries that are not yet durable.
    pub(crate) log: Vec<Entry>,
    disk: Disk,
}

/// A server's simulated disk. Everything except `staged` survives a crash.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct Disk {
    term: Term,
    voted_for: Option<ServerId>,
    log: Vec<Entry>,
    /// The pending writes to the log, oldest first.
    staged: VecDeque<Write>,
    /// The initial configuration; empty for a server that joins.
    founding: Arc<Configuration>,
    /// Whether the server has joined with an empty disk, and does not count towards a quorum yet.
    /// The core ends this state with `Effect::SaveRecovered`.
    recovering: bool,
}

/// A pending write, which replaces the log from `first` on with `entries`.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Write {
    /// Pending writes are numbered in order; the numbers start at 1 whenever none is pending.
    number: u64,
    /// The server's term when it requested the write.
    asked_in: Term,
    first: Index,
    entries: Vec<Entry>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Action {
    /// A message arrives. The number identifies it in the explorer's table of packets.
    Deliver(u32),
    /// The server's timer fires. All timeouts are zero in the explorer, so the timer is always due.
    Timer,
    /// A client proposes the command with this number.
    Propose(u8),
    /// An operator requests a membership change.
    Change,
    /// The disk completes and reports its oldest pending write.
    Sync,
    /// The server crashes, loses its pending writes and restarts.
    Restart,
}

impl Action {
    /// Returns the number of the message that this action delivers, if any.
    pub(crate) fn packet(self) -> Option<u32> {
        match self {
            Self::Deliver(packet) => Some(packet),
            Self::Timer | Self::Propose(_) | Self::Change | Self::Sync | Self::Restart => None,
        }
    }
}

/// The result of an action at a server.
pub(crate) struct Step {
    pub(crate) server: Server,
    pub(crate) sent: Vec<Packet>,
    /// What the monitor has to observe, in order.
    pub(crate) facts: Vec<ServerFact>,
}

/// A [`Fact`] without the server that it is about. A field `write` is the number of a write to the
/// disk, by which a later `Durable` refers to that write.
#[derive(Clone, Debug)]
pub(crate) enum ServerFact {
    /// The server started from this state of its disk.
    Started {
        term: Term,
        voted_for: Option<ServerId>,
        founding: Arc<Configuration>,
        log: Vec<EntryDigest>,
        recovering: bool,
    },
    /// The server wrote its term and its vote.
    WroteVote { write: u64, term: Term, voted_for: Option<ServerId> },
    /// The server replaced its log from `first` on.
    WroteEntries { write: u64, first: Index, entries: Vec<Entry> },
    /// The server wrote that it has recovered.
    WroteRecovered { write: u64 },
    /// The writes up to this one are durable.
    Durable { write: u64 },
    /// The server sent a vote or acknowledged entries. These messages promise that something is
    /// durable, which the monitor checks. Other messages are not reported.
    Sent { to: ServerId, message: Message },
    /// The server changed its role or its term.
    Became { role: RoleKind, term: Term, why: RoleChangeReason },
    /// The server knows that the entries up to this one are committed.
    Committed { index: Index },
    /// The server applied an entry. If `answered`, the client has received a response.
    Applied { index: Index, entry: EntryDigest, answered: bool },
}

impl ServerFact {
    /// Reports this fact about `server` to the monitor.
    pub(crate) fn report(&self, server: ServerId, monitor: &mut Monitor) -> Result<(), Violation> {
        let mut observe = |fact: Fact<'_>| monitor.observe(&fact);
        match *self {
            Self::Started { term, voted_for, ref founding, ref log, recovering } => {
                // A crash and the restart are one action, so report the crash first. The explorer
                // takes no snapshots, so the log on the disk has no compacted prefix.
                observe(Fact::Ended { server })?;
                let disk = DiskState {
                    term,
                    voted_for,
                    snapshot: Index(0),
                    configuration: (Index(0), founding),
                    base: Position::default(),
                    log,
                    recovering,
                };
                observe(Fact::Started { server, disk })
            }
            Self::WroteVote { write, term, voted_for } => {
                observe(Fact::WroteVote { server, write, term, voted_for })
            }
            Self::WroteEntries { write, first, ref entries } => {
                let entry_digests: Vec<_> = entries.iter().map(EntryDigest::of).collect();
                observe(Fact::WroteEntries { server, write, first, entries: &entry_digests })?;
                for (entry, at) in entries.iter().zip(first.0..) {
                    if let Payload::Configuration(configuration) = &entry.payload {
                        observe(Fact::AppendedConfiguration {
                            server,
                            at: Index(at),
                            configuration,
                        })?;
                    }
                }
                Ok(())
            }
            Self::WroteRecovered { write } => observe(Fact::WroteRecovered { server, write }),
            Self::Durable { write } => observe(Fact::Durable { server, write }),
            Self::Sent { to, message } => observe(Fact::Sent { server, to, message }),
            Self::Became { role, term, .. } => observe(Fact::Became { server, role, term }),
            Self::Committed { index } => observe(Fact::Committed { server, index }),
            Self::Applied { index, entry, answered } => {
                // The explorer has no state machine and no sessions, so there is no answer or
                // request to report.
                observe(Fact::Applied { server, index, entry, answer: &[], request: None })?;
                if answered { observe(Fact::Answered { server, index }) } else { Ok(()) }
            }
        }
    }
}

/// The settings that all servers of an exploration share.
#[derive(Clone)]
pub(crate) struct Setup {
    /// The total number of servers, including those that join.
    pub(crate) servers: u64,
    /// The initial configuration.
    pub(crate) founding: Arc<Configuration>,
    pub(crate) pre_vote: bool,
    /// The membership change that the operator requests in `Action::Change`.
    request: ChangeRequest,
    /// Whether an effect is carried out: always true, except in the explorer's own tests.
    effect_filter: fn(&Effect) -> bool,
}

impl Setup {
    pub(crate) fn new(bounds: &Bounds, effect_filter: fn(&Effect) -> bool) -> Self {
        let founding = Configuration::new((1..=bounds.servers).map(ServerId));
        Self {
            servers: bounds.all_servers(),
            founding: Arc::new(founding),
            pre_vote: bounds.pre_vote,
            request: ChangeRequest {
                change: Change::Voters(bounds.members.clone()),
                expected: None,
            },
            effect_filter,
        }
    }

    /// Returns a number, the *kind*, for each server in order of ID. The explorer treats two states
    /// as equal if they differ only by swapping servers of the same kind.
    pub(crate) fn kinds(&self) -> Vec<u8> {
        let Change::Voters(new_voters) = &self.request.change else { return Vec::new() };
        let is_initial = |id: &ServerId| self.founding.is_voter(*id);
        let is_removed = |id: &ServerId| is_initial(id) && !new_voters.contains(id);
        let change_removes_server =
            !new_voters.is_empty() && (1..=self.servers).map(ServerId).any(|id| is_removed(&id));

        let kind = |id: u64| {
            if change_removes_server {
                // A removed leader breaks ties by ID when it picks a successor, so every ID
                // matters.
                id as u8
            } else {
                // One bit for being a voter initially, and one for being a voter after the change.
                u8::from(is_initial(&ServerId(id)))
                    + 2 * u8::from(new_voters.contains(&ServerId(id)))
            }
        };
        (1..=self.servers).map(kind).collect()
    }

    /// Starts a server from the state of its disk.
    fn start(&self, id: ServerId, disk: Disk) -> Server {
        let persistent = PersistentState {
            current_term: disk.term,
            voted_for: disk.voted_for,
            log: disk.log.iter().map(Entry::meta).collect(),
            recovering: disk.recovering,
            ..PersistentState::founding(Configuration::clone(&disk.founding))
        };
        let node = Node::new(id, options(self.pre_vote), persistent, now(), &mut no_randomness);
        Server { id, node, log: disk.log.clone(), disk }
    }

    /// Returns the server with this ID in its initial state. An initial member starts with the
    /// initial configuration, and any other server with an empty disk.
    pub(crate) fn server(&self, id: ServerId) -> Server {
        let disk = if self.founding.is_voter(id) {
            Disk { founding: self.founding.clone(), ..Disk::default() }
        } else {
            Disk { recovering: true, ..Disk::default() }
        };
        self.start(id, disk)
    }
}

impl Server {
    pub(crate) fn is_leader(&self) -> bool {
        self.node.role() == RoleKind::Leader
    }

    /// Returns a measure of how far the server has advanced. Few transitions decrease it, so a
    /// search in ascending order reaches most states after all of their predecessors.
    pub(crate) fn progress(&self) -> u64 {
        // The weights are a heuristic, which affects only the order of the search.
        let status = self.node.status(now());
        let peer_indexes: u64 =
            status.peers.iter().map(|peer| peer.match_index.0 + peer.next_index.0).sum();
        let role = match status.role {
            RoleKind::Follower => u64::from(status.leader.is_some()),
            RoleKind::PreCandidate | RoleKind::Candidate => 0,
            RoleKind::Leader => 2,
        };
        let log = status.last_log.term.0 * 8 + status.last_log.index.0 * 2 + status.durable_index.0;
        let replication = status.commit_index.0 + peer_indexes;
        status.term.0 * 64 + u64::from(status.voted_for.is_some()) + role + log + replication
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.disk.recovering
    }

    /// Returns the fact that the server has started from the current contents of its disk.
    pub(crate) fn started(&self) -> ServerFact {
        let Disk { term, voted_for, recovering, .. } = self.disk;
        let founding = self.disk.founding.clone();
        let log = self.disk.log.iter().map(EntryDigest::of).collect();
        ServerFact::Started { term, voted_for, founding, log, recovering }
    }

    /// Returns whether the disk has pending writes.
    pub(crate) fn may_sync(&self) -> bool {
        !self.disk.staged.is_empty()
    }

    /// Applies an action to a copy of this server. If an assertion in the Raft core fails, returns
    /// the panic message as the error.
    pub(crate) fn step(
        &self,
        action: Action,
        packets: &Interner<Packet>,
        setup: &Setup,
    ) -> Result<Step, String> {
        let mut step = Step { server: self.clone(), sent: Vec::new(), facts: Vec::new() };
        let handle = AssertUnwindSafe(|| step.handle(action, packets, setup));
        catch_unwind(handle).map_err(|panic| {
            panic_message(&*panic).unwrap_or("a panic without a text").to_owned()
        })?;
        // Reset the details that have no effect in the explorer, such as the order in which votes
        // arrived, so that equivalent states are equal.
        step.server.node.normalize_for_exploration();
        Ok(step)
    }
}

impl Step {
    fn handle(&mut self, action: Action, packets: &Interner<Packet>, setup: &Setup) {
        match action {
            Action::Deliver(number) => {
                let packet = &packets[number];
                let metas: Vec<_> = packet.entries.iter().map(Entry::meta).collect();
                let from = packet.from;
                let message = packet.message;
                let input = Input::Message { from, message, entries: &metas };
                self.input(input, &packet.entries, setup);
            }
            Action::Timer => self.input(Input::Deadline, &[], setup),
            Action::Propose(command) => {
                let payload = Payload::Command(Bytes::copy_from_slice(&[command]));
                let entry = Entry { term: self.server.node.term(), payload };
                let sizes = &[entry.meta().bytes];
                self.input(Input::Propose { sizes }, &[entry], setup);
            }
            Action::Change => self.input(Input::Change(&setup.request), &[], setup),
            Action::Sync => {
                let write = self.server.disk.staged.front().map_or(0, |write| write.number);
                self.facts.push(ServerFact::Durable { write });
                if let Some(input) = self.server.disk.sync(write) {
                    self.input(input, &[], setup);
                }
            }
            Action::Restart => {
                let disk = Disk { staged: VecDeque::new(), ..self.server.disk.clone() };
                self.server = setup.start(self.server.id, disk);
                self.facts.push(self.server.started());
                // The restarted server applies the entries that it knows to be committed again,
                // from the start of its log.
                self.commit(Index(0), self.server.node.commit_index());
            }
        }
    }

    /// Steps the core and carries out its effects. The core sees only the metadata of entries, so
    /// `entries` has the full entries that belong to `input`.
    ///
    /// The term and the vote are written and synced immediately, together with all earlier writes.
    /// A real server sends nothing until that sync completes, so no other server could notice the
    /// difference.
    fn input(&mut self, input: Input<'_>, entries: &[Entry], setup: &Setup) {
        let mut applied = self.server.node.commit_index();
        let mut effects = Vec::new();
        self.server.node.step(now(), input, &mut no_randomness, &mut effects);

        // Saving the vote or the end of recovery syncs the disk, which also completes any pending
        // log writes. `persisted` then holds the input that tells the core about those writes.
        let mut persisted = None;
        for effect in effects.into_iter().filter(setup.effect_filter) {
            match effect {
                Effect::SaveVote { term, voted_for } => {
                    let write = self.server.disk.next_number();
                    self.facts.push(ServerFact::WroteVote { write, term, voted_for });
                    persisted = self.server.disk.sync(write).or(persisted);
                    self.server.disk.term = term;
                    self.server.disk.voted_for = voted_for;
                    self.facts.push(ServerFact::Durable { write });
                }
                Effect::Append { first, entries: range } => {
                    self.write(first, entries[range].to_vec());
                }
                Effect::AppendNoOp { position } => {
                    let entry = Entry { term: position.term, payload: Payload::NoOp };
                    self.write(position.index, vec![entry]);
                }
                Effect::AppendConfiguration { position, configuration } => {
                    let payload = Payload::Configuration(configuration);
                    self.write(position.index, vec![Entry { term: position.term, payload }]);
                }
                Effect::SaveRecovered => {
                    let write = self.server.disk.next_number();
                    self.facts.push(ServerFact::WroteRecovered { write });
                    persisted = self.server.disk.sync(write).or(persisted);
                    self.server.disk.recovering = false;
                    self.facts.push(ServerFact::Durable { write });
                }
                Effect::Send { to, message } => self.send(to, message),
                Effect::Became { role, term, why, .. } => {
                    self.facts.push(ServerFact::Became { role, term, why });
                }
                Effect::Commit(index) => {
                    self.commit(applied, index);
                    applied = index;
                }
                // The other effects are responses to clients and operators, and snapshot effects,
                // which do not occur in the explorer.
                _ => {}
            }
        }

        // Tell the core about the log writes that have become durable along the way.
        if let Some(input) = persisted {
            self.input(input, &[], setup);
        }
    }

    /// Replaces the log from `first` on, and leaves the write pending on the disk.
    fn write(&mut self, first: Index, entries: Vec<Entry>) {
        let server = &mut self.server;
        let number = server.disk.next_number();
        let asked_in = server.node.term();
        let write = Write { number, asked_in, first, entries };
        write.put(&mut server.log);
        let entries = write.entries.clone();
        self.facts.push(ServerFact::WroteEntries { write: number, first, entries });
        server.disk.staged.push_back(write);
    }

    fn send(&mut self, to: ServerId, message: Message) {
        let id = self.server.id;
        let entries = match &message {
            Message::AppendEntries(append) => {
                let prev = append.prev_log.index.0;
                let last = append.last.0;
                self.server.log[prev as usize..last as usize].to_vec()
            }
            _ => Vec::new(),
        };

        // The monitor checks only votes and acknowledgements of entries.
        let acknowledges = matches!(&message, Message::AppendEntriesReply(reply)
            if matches!(reply.outcome, AppendOutcome::Matched(_)));
        if acknowledges || vote_in(&message, id, to).is_some() {
            self.facts.push(ServerFact::Sent { to, message });
        }
        self.sent.push(Packet::new(id, to, message, entries));
    }

    /// Applies the entries after `after` up to `last`, which are now committed. A leader also
    /// answers the clients that proposed them.
    fn commit(&mut self, after: Index, last: Index) {
        if last == after {
            return;
        }
        self.facts.push(ServerFact::Committed { index: last });
        let is_leader = self.server.is_leader();
        for index in (after.0 + 1..=last.0).map(Index) {
            let entry = &self.server.log[index.0 as usize - 1];
            let answered = is_leader && matches!(entry.payload, Payload::Command(_));
            self.facts.push(ServerFact::Applied { index, entry: EntryDigest::of(entry), answered });
        }
    }
}

impl Disk {
    fn next_number(&self) -> u64 {
        self.staged.back().map_or(1, |write| write.number + 1)
    }

    /// Makes the pending writes up to `number` durable. Returns the `Input::Persisted` that tells
    /// the core about them, or `None` if no such write was pending.
    fn sync(&mut self, number: u64) -> Option<Input<'static>> {
        let mut report = None;
        let count = self.staged.partition_point(|write| write.number <= number);
        for write in self.staged.drain(..count) {
            write.put(&mut self.log);
            let last = Index(self.log.len() as u64);
            report = Some(Input::Persisted { term: write.asked_in, last });
        }
        report
    }
}

impl Write {
    fn put(&self, log: &mut Vec<Entry>) {
        log.truncate(self.first.previous().0 as usize);
        log.extend_from_slice(&self.entries);
    }
}

/// Returns the current time, which is always zero because the explorer has no clock.
fn now() -> Time {
    Time::default()
}

/// Replaces the core's source of random numbers. Timeouts are zero, so there is nothing to draw.
fn no_randomness() -> u64 {
    0
}

/// Returns the options of the core. Timeouts are zero, so that any timer may fire at any time. A
/// message carries at most one entry, so that each entry is replicated separately.
fn options(pre_vote: bool) -> Options {
    let timing = Timing {
        election_timeout_min: Duration::ZERO,
        election_timeout_max: Duration::ZERO,
        heartbeat: Duration::ZERO,
    };
    let limits = Limits { message_entries: 1, window_messages: 1, ..Limits::default() };
    Options { timing, pre_vote, check_quorum: false, leases: false, limits }
}
