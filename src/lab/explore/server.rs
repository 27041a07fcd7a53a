//! A server in the explorer (the model checker) consists of the production Raft core, its log, and
//! a disk whose writes complete later or are lost in a crash. This module computes what one event,
//! an [`Action`], does to such a server. The result is a [`Step`]: the server's next state, the
//! messages that it sent, and the *facts* that it reports to the invariant monitor.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use jangada_invariants::internal::{EntryDigest, panic_message, vote_in};
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendOutcome, Configuration, Effect, Entry, Fetched, Index, Input, Message, Node, Payload,
    RoleKind, ServerId, SnapshotMeta, Term, Ticket, Time,
};

use super::disk::{Disk, Recovery, Write};
use super::interner::Interner;
use super::packet::{Attachment, Packet};
use super::server_fact::ServerFact;
use super::setup::Setup;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    pub(crate) node: Node,
    /// The whole log, including the entries that are compacted, or not yet durable.
    log: Vec<Entry>,
    disk: Disk,
    /// The snapshot that a leader has offered, while the server downloads it.
    download: Option<Attachment>,
    /// The random number by which a leader tells this attempt to recover from earlier ones.
    life: u64,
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
    /// The server loses its disk, and restarts as after `jangada join`.
    Rejoin,
    /// The server loses its disk, and restarts as after `jangada init`.
    Reinitialize,
    /// A client begins the linearizable read with this number.
    Read(u8),
    /// The server takes a snapshot of the committed entries on its disk.
    Snapshot,
    /// The server has downloaded the snapshot that it was offered.
    Downloaded,
}

impl Action {
    /// Returns the number of the message that this action delivers, if any.
    pub(crate) fn packet(self) -> Option<u32> {
        match self {
            Self::Deliver(packet) => Some(packet),
            _ => None,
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

impl Server {
    /// Returns the server with this ID in its initial state.
    pub(crate) fn new(id: ServerId, setup: &Setup) -> Self {
        Self::start(id, setup.first_disk(id), 0, setup)
    }

    /// Starts a server from the state of its disk.
    fn start(id: ServerId, disk: Disk, life: u64, setup: &Setup) -> Self {
        let node = Node::new(id, setup.options(), disk.load(), now(), &mut || life);
        Self { id, node, log: disk.log.clone(), disk, download: None, life }
    }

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
        self.disk.recovery.is_some()
    }

    /// Returns whether the server has lost a disk, and has not recovered yet.
    pub(crate) fn has_lost_disk(&self) -> bool {
        self.disk.recovery == Some(Recovery::LostDisk)
    }

    /// Returns the number of entries in the log, including the compacted ones.
    pub(crate) fn log_entries(&self) -> u64 {
        self.log.len() as u64
    }

    pub(crate) fn is_downloading(&self) -> bool {
        self.download.is_some()
    }

    /// Returns the snapshot that the server could take, if that is newer than the one it has.
    pub(crate) fn next_snapshot(&self) -> Option<SnapshotMeta> {
        let index = self.node.commit_index().min(self.node.durable_index());
        let is_newer = index > self.node.snapshot().last_included.index;
        if is_newer { self.node.snapshot_at(index) } else { None }
    }

    /// Returns the fact that the server has started from the current contents of its disk.
    pub(crate) fn started(&self) -> ServerFact {
        ServerFact::Started {
            term: self.disk.term,
            voted_for: self.disk.voted_for,
            snapshot: self.disk.snapshot.clone(),
            log: self.disk.log_after_snapshot().iter().map(EntryDigest::of).collect(),
            recovering: self.is_recovering(),
        }
    }

    /// Returns whether the disk has pending writes.
    pub(crate) fn may_sync(&self) -> bool {
        !self.disk.staged.is_empty()
    }

    /// Returns whether the disk must complete a write before the messages of a step are sent.
    fn must_sync(&self, setup: &Setup) -> bool {
        // A bootstrap requires that of the cluster's first entry.
        let has_unsaved_first_entry =
            setup.bootstrap && self.is_leader() && self.disk.log.is_empty();
        self.may_sync() && (setup.instant_disks || has_unsaved_first_entry)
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
        let handle = AssertUnwindSafe(|| {
            step.handle(action, packets, setup);
            while step.server.must_sync(setup) {
                step.handle(Action::Sync, packets, setup);
            }
        });
        catch_unwind(handle).map_err(|panic| {
            panic_message(&*panic).unwrap_or("a panic without a text").to_owned()
        })?;

        // Reset the details that have no effect in the explorer, such as the order in which votes
        // arrived, so that equivalent states are equal.
        let last_round = step.server.node.normalize_for_exploration(&self.node);
        for packet in &mut step.sent {
            packet.normalize(last_round);
        }
        Ok(step)
    }
}

impl Step {
    fn handle(&mut self, action: Action, packets: &Interner<Packet>, setup: &Setup) {
        let nothing = &Attachment::default();
        match action {
            Action::Deliver(number) => {
                let Packet { from, message, ref attachment, .. } = packets[number];
                // The core sees the entries of an `AppendEntries`, but not those of a snapshot.
                let entries =
                    if attachment.snapshot.is_none() { &attachment.entries[..] } else { &[] };
                let metas: Vec<_> = entries.iter().map(Entry::meta).collect();
                self.input(Input::Message { from, message, entries: &metas }, attachment, setup);
            }
            Action::Timer => self.input(Input::Deadline, nothing, setup),
            Action::Propose(command) => {
                let payload = Payload::Command(Bytes::copy_from_slice(&[command]));
                let entry = Entry { term: self.server.node.term(), payload };
                let sizes = &[entry.meta().bytes];
                self.input(Input::Propose { sizes }, &Attachment::of_entries(&[entry]), setup);
            }
            Action::Change => self.input(Input::Change(&setup.request), nothing, setup),
            Action::Sync => {
                let write = self.server.disk.staged.front().map_or(0, |write| write.number);
                self.facts.push(ServerFact::Durable { write });
                if let Some(input) = self.server.disk.sync(write) {
                    self.input(input, nothing, setup);
                }
            }
            Action::Restart => {
                let mut disk = self.server.disk.clone();
                disk.staged.clear();
                self.restart(disk, setup);
            }
            Action::Rejoin => {
                let unknown = Configuration::default();
                self.restart(Disk::formatted(unknown, Some(Recovery::LostDisk)), setup);
            }
            Action::Reinitialize => {
                let founders = setup.founding.clone();
                self.restart(Disk::formatted(founders, Some(Recovery::LostDisk)), setup);
            }
            Action::Read(number) => {
                let ticket = Ticket(number.into());
                self.facts.push(ServerFact::ReadBegan { ticket });
                self.input(Input::Read { ticket, lease: false }, nothing, setup);
            }
            Action::Snapshot => {
                let Some(snapshot) = self.server.next_snapshot() else { return };
                self.server.disk.snapshot = snapshot.clone();
                self.input(Input::Snapshotted(&snapshot), nothing, setup);
            }
            Action::Downloaded => {
                let Some(attachment) = self.server.download.take() else { return };
                let Some(snapshot) = &attachment.snapshot else { return };
                self.input(Input::SnapshotFetched(snapshot), &attachment, setup);
            }
        }
    }

    /// Replaces the server with one that starts from `disk`.
    fn restart(&mut self, disk: Disk, setup: &Setup) {
        // A recovering server needs a life that no leader knows. In term 0, it has met no leader.
        let needs_new_life = disk.recovery.is_some() && self.server.node.term() > Term(0);
        let life = self.server.life + u64::from(needs_new_life);
        let snapshot_end = disk.snapshot.last_included.index;
        self.server = Server::start(self.server.id, disk, life, setup);
        self.facts.push(self.server.started());

        // The restarted server applies the entries that it knows to be committed again.
        self.commit(snapshot_end, self.server.node.commit_index());
    }

    /// Steps the core and carries out its effects. The core sees only the metadata of entries, so
    /// `attachment` has the full entries that belong to `input`.
    ///
    /// The term and the vote are written and synced immediately, together with all earlier writes.
    /// A real server sends nothing until that sync completes, so no other server could notice the
    /// difference.
    fn input(&mut self, input: Input<'_>, attachment: &Attachment, setup: &Setup) {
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
                    self.write(first, attachment.entries[range].to_vec());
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
                    self.server.disk.recovery = None;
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
                Effect::SnapshotOffered { last_included } => {
                    // The download is a single action, so the server requests no parts.
                    self.server.download = Some(attachment.clone());
                    let have = Fetched::default();
                    let fetching = Input::SnapshotFetching { last_included, want: &[], have };
                    self.input(fetching, attachment, setup);
                }
                Effect::Install(snapshot) => {
                    applied = snapshot.last_included.index;
                    let write =
                        self.stage(Index(1), attachment.entries.clone(), Some(*snapshot.clone()));
                    self.facts.push(ServerFact::Installed { write, snapshot: *snapshot });
                }
                Effect::ReadReady { ticket, index } => {
                    self.facts.push(ServerFact::ReadEnded { ticket, index: Some(index) });
                }
                Effect::ReadRefused { ticket, .. } => {
                    self.facts.push(ServerFact::ReadEnded { ticket, index: None });
                }
                // The other effects are responses to clients and operators, or free disk space.
                _ => {}
            }
        }

        // Tell the core about the log writes that have become durable along the way.
        if let Some(input) = persisted {
            self.input(input, &Attachment::default(), setup);
        }
    }

    /// Writes entries to the log, from `first` on.
    fn write(&mut self, first: Index, entries: Vec<Entry>) {
        let write = self.stage(first, entries.clone(), None);
        self.facts.push(ServerFact::WroteEntries { write, first, entries });
    }

    /// Replaces the log from `first` on, and leaves the write pending on the disk. Returns the
    /// number of the write.
    fn stage(&mut self, first: Index, entries: Vec<Entry>, snapshot: Option<SnapshotMeta>) -> u64 {
        let server = &mut self.server;
        let number = server.disk.next_number();
        let write = Write { number, asked_in: server.node.term(), first, entries, snapshot };
        write.put(&mut server.log);
        server.disk.staged.push_back(write);
        number
    }

    fn send(&mut self, to: ServerId, message: Message) {
        let id = self.server.id;
        let log = &self.server.log;
        let attachment = match &message {
            Message::AppendEntries(append) => Attachment::of_entries(
                &log[append.prev_log.index.0 as usize..append.last.0 as usize],
            ),
            Message::InstallSnapshot(offer) => {
                let last = offer.last_included.index;
                let snapshot = self.server.node.snapshot_at(last);
                assert!(snapshot.is_some(), "{id} offers a snapshot that it does not have");
                Attachment { entries: log[..last.0 as usize].to_vec(), snapshot }
            }
            _ => Attachment::default(),
        };

        // The monitor checks only votes and acknowledgements of entries.
        let acknowledges = matches!(&message, Message::AppendEntriesReply(reply)
            if matches!(reply.outcome, AppendOutcome::Matched(_)));
        if acknowledges || vote_in(&message, id, to).is_some() {
            self.facts.push(ServerFact::Sent { to, message });
        }
        self.sent.push(Packet { from: id, to, message, attachment });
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

/// Returns the current time, which is always zero because the explorer has no clock.
fn now() -> Time {
    Time::default()
}

/// Replaces the core's source of random numbers. Timeouts are zero, so there is nothing to draw.
fn no_randomness() -> u64 {
    0
}
