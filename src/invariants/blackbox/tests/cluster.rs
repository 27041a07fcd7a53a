//! The tests of the black box get their recordings from this cluster: three Raft cores that talk to
//! each other in virtual time, each with a black box.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Configuration, Effect, Entries, Entry, Index, Input, Message, Node, Options, Payload,
    PersistentState, ServerId, SnapshotMeta, Term, Time,
};
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use uuid::Uuid;

use crate::blackbox::record::Payloads;
use crate::blackbox::recorder::BlackBoxExt;
use crate::blackbox::{BlackBox, Recording, Report, replay};

pub(super) const SERVERS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

pub(super) struct TestCluster {
    pub(super) folder: TempDir,
    /// The size of each recording.
    bytes: u64,
    pub(super) servers: BTreeMap<ServerId, Server>,
    in_flight: VecDeque<(ServerId, ServerId, Message, Entries)>,
    now: Time,
    rng: ChaCha8Rng,
    /// A server that receives nothing, and whose messages are lost.
    pub(super) cut_off: Option<ServerId>,
    /// A server that is paused. It receives what was sent to it when it resumes.
    pub(super) paused: Option<ServerId>,
    held: VecDeque<(ServerId, ServerId, Message, Entries)>,
    /// A server whose core is told that entries are durable, although its disk does not write them.
    pub(super) skips_writes: Option<ServerId>,
    /// Whether messages are delayed and reordered, and logs compacted.
    pub(super) lively: bool,
}

pub(super) struct Server {
    pub(super) node: Node,
    pub(super) black_box: BlackBox,
    log: Vec<Entry>,
    vote: (Term, Option<ServerId>),
    writes: u64,
}

impl TestCluster {
    pub(super) fn start(bytes: u64) -> Self {
        Self::seeded(7, bytes)
    }

    pub(super) fn seeded(seed: u64, bytes: u64) -> Self {
        let mut cluster = Self {
            cut_off: None,
            paused: None,
            held: VecDeque::new(),
            skips_writes: None,
            lively: false,
            folder: tempfile::tempdir().unwrap(),
            bytes,
            servers: BTreeMap::new(),
            in_flight: VecDeque::new(),
            now: Time::default() + Duration::from_secs(1000),
            rng: ChaCha8Rng::seed_from_u64(seed),
        };
        for id in SERVERS {
            cluster.begin(id, Vec::new(), (Term(0), None));
        }
        cluster
    }

    pub(super) fn data(&self, id: ServerId) -> PathBuf {
        self.folder.path().join(id.to_string())
    }

    /// Starts a server with this log and this vote on its disk.
    fn begin(&mut self, id: ServerId, log: Vec<Entry>, vote: (Term, Option<ServerId>)) {
        let mut persistent = PersistentState::founding(Configuration::new(SERVERS));
        (persistent.current_term, persistent.voted_for) = vote;
        let before = self.servers.remove(&id).filter(|_| !log.is_empty());
        if let Some(Server { node, .. }) = before {
            persistent.snapshot = node.snapshot().clone();
            persistent.base = node.log_base();
        }
        let behind = &log[persistent.base.index.0 as usize..];
        persistent.log = behind.iter().map(Entry::meta).collect();
        let life = self.rng.next_u64();
        let cluster = Uuid::from_u128(7);
        let data = self.data(id);
        let mut black_box = BlackBox::open(&data, cluster, life, self.bytes).unwrap();
        black_box.wall = |now| now.as_nanos();
        let rng = &mut self.rng;
        let mut draw = || rng.next_u64();
        let mut options = Options::default();
        options.limits.kept_entries = 20;
        let mut node = Node::new(id, options, persistent, self.now, &mut draw);
        node.set_links_watched();
        black_box.begin(self.now, &node, std::iter::once(behind.to_vec().into()));
        self.servers.insert(id, Server { node, black_box, log, vote, writes: 0 });
    }

    /// Stops a server cleanly and starts it again, with all its data or with none.
    pub(super) fn restart(&mut self, id: ServerId, with_all: bool) {
        self.held.retain(|(_, to, ..)| *to != id);
        let server = self.servers.get_mut(&id).unwrap();
        let log = std::mem::take(&mut server.log);
        let vote = server.vote;
        if with_all {
            self.begin(id, log, vote);
        } else {
            self.begin(id, Vec::new(), (Term(0), None));
        }
    }

    pub(super) fn leader(&mut self) -> ServerId {
        for _ in 0..1000 {
            let leads = |server: &&Server| {
                let id = server.node.id();
                server.node.leader() == Some(id) && Some(id) != self.paused
            };
            if let Some(server) = self.servers.values().find(leads) {
                return server.node.id();
            }
            self.deliver_and_wait();
        }
        panic!("nobody leads");
    }

    /// Proposes this many commands to the leader, one after the other.
    pub(super) fn propose(&mut self, count: u64) {
        for number in 0..count {
            let leader = self.leader();
            let command = Bytes::from(vec![number as u8; 1 + number as usize % 50]);
            let commands = [command.clone()];
            let sizes = [command.len() as u32];
            let payloads = Payloads::Commands(&commands);
            self.step(leader, Input::Propose { sizes: &sizes }, &payloads);
            self.deliver();
        }
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.deliver_and_wait();
        }
    }

    /// Delivers all messages, and then advances the time to the next timer.
    pub(super) fn deliver_and_wait(&mut self) {
        self.deliver();
        let due = |server: &Server| (server.node.deadline(), server.node.id());
        let running = self.servers.values().filter(|it| Some(it.node.id()) != self.paused);
        let (due, id) = running.map(due).min().unwrap();
        self.now = self.now.max(due);
        self.step(id, Input::Deadline, &Payloads::None);
        self.deliver();
    }

    fn deliver(&mut self) {
        while let Some((from, to, message, entries)) = self.next_message() {
            if [Some(from), Some(to)].contains(&self.cut_off) {
                continue;
            }
            if Some(to) == self.paused {
                self.held.push_back((from, to, message, entries));
                continue;
            }
            self.now = self.now + Duration::from_micros(20);
            let metas: Vec<_> = entries.iter().map(Entry::meta).collect();
            let input = Input::Message { from, message, entries: &metas };
            self.step(to, input, &Payloads::Entries(&entries));
        }
    }

    /// Resumes the server that is paused.
    pub(super) fn resume(&mut self) {
        self.paused = None;
        self.in_flight.append(&mut self.held);
    }

    fn next_message(&mut self) -> Option<(ServerId, ServerId, Message, Entries)> {
        if !self.lively || self.in_flight.is_empty() {
            return self.in_flight.pop_front();
        }
        let next = self.rng.random_range(0..self.in_flight.len().min(4));
        self.now = self.now + Duration::from_micros(self.rng.random_range(0..3_000));
        self.in_flight.remove(next)
    }

    fn step(&mut self, id: ServerId, input: Input<'_>, payloads: &Payloads<'_>) {
        let now = self.now;
        let rng = &mut self.rng;
        let Some(mut server) = self.servers.remove(&id) else { return };
        let others = &self.servers;
        let mut effects = Vec::new();
        let mut draw = || rng.next_u64();
        let Server { node, black_box, .. } = &mut server;
        black_box.step(node, now, input, payloads, &mut draw, &mut effects);
        let mut wrote = false;
        let mut committed = None;
        let mut offered = None;
        for effect in effects {
            match effect {
                Effect::SaveVote { term, voted_for } => {
                    server.vote = (term, voted_for);
                    server.write();
                    server.black_box.synced(now, &server.node, server.writes);
                }
                Effect::Append { first, entries } => {
                    server.log.truncate(first.previous().0 as usize);
                    match payloads {
                        Payloads::Entries(all) => {
                            let new = all.slice(entries.start, entries.end);
                            server.log.extend(new.iter().cloned());
                        }
                        Payloads::Commands(commands) => {
                            let term = server.node.term();
                            let new = commands[entries].iter().cloned();
                            let entry = |it| Entry { term, payload: Payload::Command(it) };
                            server.log.extend(new.map(entry));
                        }
                        Payloads::None => {}
                    }
                    server.write();
                    wrote = true;
                }
                Effect::AppendNoOp { position } => {
                    server.log.push(Entry { term: position.term, payload: Payload::NoOp });
                    server.write();
                    wrote = true;
                }
                Effect::Send { to, message } => {
                    let entries = match &message {
                        Message::AppendEntries(append) => {
                            let range = append.prev_log.index.0 as usize..append.last.0 as usize;
                            server.log[range].to_vec()
                        }
                        _ => Vec::new(),
                    };
                    self.in_flight.push_back((id, to, message, entries.into()));
                }
                Effect::Commit(index) => committed = Some(index),
                Effect::SnapshotOffered { last_included } => offered = Some(last_included.index),
                Effect::Install(meta) => {
                    let has = |it: &&Server| it.log.len() as u64 >= meta.last_included.index.0;
                    let mut log = others.values().find(has).unwrap().log.clone();
                    log.truncate(meta.last_included.index.0 as usize);
                    server.log = log;
                    server.write();
                    wrote = true;
                }
                _ => {}
            }
        }
        if let Some(index) = committed {
            server.apply(index, now);
        }
        let snapshot = server.snapshot().filter(|_| self.lively);
        self.servers.insert(id, server);
        if let Some(meta) = snapshot {
            self.step(id, Input::Snapshotted(&meta), &Payloads::None);
        }
        if let Some(index) = offered {
            let covers = |it: &&Server| it.node.snapshot().last_included.index == index;
            if let Some(meta) =
                self.servers.values().find(covers).map(|it| it.node.snapshot().clone())
            {
                self.step(id, Input::SnapshotFetched(&meta), &Payloads::None);
            }
        }
        let server = self.servers.get_mut(&id).unwrap();
        if wrote {
            if self.skips_writes != Some(id) {
                server.black_box.synced(now, &server.node, server.writes);
            }
            let last = server.node.last_log().index;
            let input = Input::Persisted { term: server.node.term(), last };
            self.step(id, input, &Payloads::None);
        }
    }

    /// Ends all recordings.
    pub(super) fn end(self) -> TempDir {
        self.folder
    }
}

impl Server {
    fn write(&mut self) {
        self.writes += 1;
        self.black_box.wrote(self.writes);
    }

    /// Returns a snapshot, if one is due.
    fn snapshot(&self) -> Option<SnapshotMeta> {
        let applied = self.node.applied();
        let (entries, _) = self.node.log_since_snapshot(applied);
        self.node.snapshot_at(applied).filter(|_| entries > 40)
    }

    fn apply(&mut self, index: Index, now: Time) {
        self.node.step(now, Input::Applied(index), &mut || 0, &mut Vec::new());
        self.black_box.applied(now, &self.node, |index| Some(index.0 * 3));
    }
}

pub(super) fn recordings(folder: &TempDir) -> [Recording; 3] {
    SERVERS.map(|id| Recording::open(&folder.path().join(id.to_string())).unwrap())
}

pub(super) fn replayed(folder: &TempDir) -> Report {
    replay(&recordings(folder), None).unwrap()
}
