//! Translates the facts that servers report into the steps of `raft.qnt`. The translation checks
//! nothing. It only leaves out what the specification does not cover, and renumbers what it counts.
//!
//! Steps are JSON, in Quint's Informal Trace Format.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use jangada_invariants::internal::{DiskState, EntryDigest, Fact};
use jangada_raft::{
    AppendOutcome, Configuration, Index, Message, Position, RoleKind, ServerId, Term, Ticket,
};
use serde_json::{Value, json};

/// The steps of one cluster, from before its first start.
pub(crate) struct Trace {
    founders: BTreeSet<ServerId>,
    servers: BTreeMap<ServerId, Server>,
    steps: Vec<Step>,
    /// The number of each read. A read under a lease has none.
    reads: BTreeMap<(ServerId, Ticket), usize>,
    read_count: usize,
    /// For the ticket of each request to rejoin, how often its server had started by then.
    lives: BTreeMap<Ticket, u64>,
    /// Whether a salvage has begun another cluster, whose steps are left out.
    has_ended: bool,
}

struct Step {
    server: ServerId,
    event: Value,
}

/// What the translation remembers of a server.
#[derive(Default)]
struct Server {
    starts: u64,
    is_running: bool,
    is_leader: bool,
    /// The numbers of the writes that are not durable yet.
    writes: VecDeque<u64>,
    /// The messages that have their step already, but are not sent yet.
    held: VecDeque<(ServerId, Message)>,
}

impl Trace {
    pub(crate) fn new(founders: impl IntoIterator<Item = ServerId>) -> Self {
        let founders = BTreeSet::from_iter(founders);
        Self {
            servers: founders.iter().map(|id| (*id, Server::default())).collect(),
            founders,
            steps: Vec::new(),
            reads: BTreeMap::new(),
            read_count: 0,
            lives: BTreeMap::new(),
            has_ended: false,
        }
    }

    /// Adds the first start of each founder, from an empty disk that needs no recovery.
    pub(crate) fn start_founders(&mut self) {
        let founding = Configuration::new(self.founders.clone());
        let disk = DiskState {
            term: Term(0),
            voted_for: None,
            snapshot: Index(0),
            configuration: (Index(0), &founding),
            base: Position::default(),
            log: &[],
            recovering: false,
        };
        for server in founding.voters() {
            self.start(server, &disk);
        }
    }

    /// Returns the input of `validate.mjs`.
    pub(crate) fn to_json(&self) -> Value {
        let steps = Vec::from_iter(self.steps.iter().map(|it| json!([it.server, it.event])));
        json!({ "ids": set(self.servers.keys()), "founders": set(&self.founders), "steps": steps })
    }

    pub(crate) fn add(&mut self, fact: &Fact<'_>) {
        if self.has_ended {
            return;
        }
        match *fact {
            Fact::Started { server, ref disk } => self.start(server, disk),
            Fact::Ended { server } => self.end(server),
            Fact::Salvaged { .. } | Fact::DiskSwapped { .. } => self.has_ended = true,
            Fact::Durable { server, write } => self.sync(server, write),
            Fact::WroteVote { server, write, term, voted_for } => {
                let event = match voted_for {
                    None => variant("EnterTerm", term),
                    Some(candidate) if candidate == server => variant("Stand", term),
                    Some(candidate) => {
                        variant("Vote", json!({ "term": term, "candidate": candidate }))
                    }
                };
                self.write(server, write, event);
            }
            Fact::WroteEntries { server, write, first, entries } => {
                self.write_entries(server, write, first, entries);
            }
            Fact::AppendedConfiguration { server, configuration, .. } => {
                self.reconfigure(server, configuration);
            }
            Fact::WroteSnapshot { server, write, last_included, .. } => {
                self.write(server, write, variant("Install", last_included));
            }
            Fact::WroteRecovered { server, write } => self.write(server, write, unit("Recover")),
            Fact::Became { server, role, .. } => self.take_role(server, role),
            Fact::Committed { server, index } => self.push(server, variant("Commit", index)),

            // The specification has an outbox of its own, so a held message needs its step at once.
            Fact::Held { server, to, message } => {
                self.server(server).held.push_back((to, message));
                self.send(server, to, message);
            }
            Fact::Sent { server, to, message } => {
                let held = &mut self.server(server).held;
                match held.iter().position(|it| *it == (to, message)) {
                    // The messages before this one were dropped from a full outbox.
                    Some(place) => drop(held.drain(..=place)),
                    None => self.send(server, to, message),
                }
            }

            Fact::ReadBegan { server, ticket } => {
                self.reads.insert((server, ticket), self.read_count);
                self.read_count += 1;
                self.push(server, unit("BeginRead"));
            }
            Fact::ReadEnded { server, ticket, index: Some(index) } => {
                if let Some(read) = self.reads.get(&(server, ticket)) {
                    self.push(server, variant("EndRead", json!({ "read": read, "index": index })));
                }
            }
            // The other facts concern the state machine, the clients, or the monitor itself.
            _ => {}
        }
    }

    fn server(&mut self, id: ServerId) -> &mut Server {
        self.servers.entry(id).or_default()
    }

    fn push(&mut self, server: ServerId, event: Value) {
        self.steps.push(Step { server, event });
    }

    fn write(&mut self, server: ServerId, write: u64, event: Value) {
        self.server(server).writes.push_back(write);
        self.push(server, event);
    }

    fn start(&mut self, id: ServerId, disk: &DiskState<'_>) {
        let mut last = disk.base;
        if let Some(entry) = disk.log.last() {
            last = Position::new(entry.term, Index(disk.base.index.0 + disk.log.len() as u64));
        }
        let (_, configuration) = disk.configuration;
        if disk.recovering && disk.term == Term(0) && last == Position::default() {
            self.push(id, variant("Format", configuration.is_voter(id)));
        }

        let found = json!({
            "term": disk.term,
            "vote": disk.voted_for.unwrap_or(ServerId(0)),
            "last": last,
            "isRecovering": disk.recovering,
            "commit": disk.snapshot,
        });
        self.push(id, variant("Start", found));

        let server = self.server(id);
        let starts = server.starts + 1;
        *server = Server { starts, is_running: true, ..Server::default() };
    }

    fn end(&mut self, id: ServerId) {
        // A server that fails reports its end, and so does the supervisor.
        if std::mem::take(&mut self.server(id).is_running) {
            self.push(id, unit("Crash"));
        }
    }

    fn sync(&mut self, id: ServerId, durable: u64) {
        let writes = &mut self.server(id).writes;
        let count = writes.partition_point(|write| *write <= durable);
        writes.drain(..count);
        if count > 0 {
            self.push(id, variant("Sync", count));
        }
    }

    fn take_role(&mut self, id: ServerId, role: RoleKind) {
        self.server(id).is_leader = role == RoleKind::Leader;
        match role {
            RoleKind::Leader => self.push(id, unit("Lead")),
            RoleKind::Follower | RoleKind::PreCandidate => self.push(id, unit("StepDown")),
            // The vote for itself has made the server a candidate.
            RoleKind::Candidate => {}
        }
    }

    fn write_entries(&mut self, id: ServerId, write: u64, first: Index, entries: &[EntryDigest]) {
        if !self.server(id).is_leader {
            let values = Vec::from_iter(entries.iter().map(value_of));
            return self.write(
                id,
                write,
                variant("Store", json!({ "first": first, "values": values })),
            );
        }

        // A leader takes one step for each entry.
        for (index, entry) in (first.0..).zip(entries) {
            let position = Position::new(entry.term, Index(index));
            let proposal = json!({ "position": position, "value": value_of(entry) });
            self.write(id, write, variant("Append", proposal));
        }
    }

    /// Turns the entry that a leader has just appended into a configuration. A follower needs no
    /// step, because it stores the leader's entries with all that they hold.
    fn reconfigure(&mut self, id: ServerId, configuration: &Configuration) {
        if !self.server(id).is_leader {
            return;
        }
        let appended = self.steps.pop().expect("a configuration follows its entry");
        let change = json!({
            "entry": appended.event["value"],
            "incoming": set(configuration.incoming()),
            "outgoing": set(configuration.outgoing()),
        });
        self.push(id, variant("Reconfigure", change));

        // A voter needs its place in the specification's state, even if it never starts.
        for voter in configuration.voters() {
            self.server(voter);
        }
    }

    fn send(&mut self, from: ServerId, to: ServerId, message: Message) {
        let Some(translated) = self.translate(from, to, message) else { return };
        // So does a receiver.
        self.server(to);
        let packet = json!({ "receiver": to, "term": message.term(), "message": translated });
        self.push(from, variant("Send", packet));
    }

    /// Returns `None` for a message that allows its receiver nothing, such as a refusal.
    fn translate(&mut self, from: ServerId, to: ServerId, message: Message) -> Option<Value> {
        let reply = |matched: Index, round, is_recovering| {
            let reply =
                json!({ "matched": matched, "round": round, "isRecovering": is_recovering });
            variant("Reply", reply)
        };

        Some(match message {
            Message::RequestVote(it) if it.pre_vote => variant("AskPreVote", it.last_log),
            Message::RequestVote(it) => {
                variant("AskVote", json!({ "last": it.last_log, "isForced": it.forced.is_some() }))
            }
            Message::RequestVoteReply(it) => {
                it.vote.ok()?;
                unit(if it.pre_vote { "GrantPreVote" } else { "GrantVote" })
            }
            Message::AppendEntries(it) => {
                let fields = json!({
                    "previous": it.prev_log,
                    "last": it.last,
                    "commit": it.leader_commit,
                    "round": it.round,
                });
                variant("AppendEntries", fields)
            }
            Message::AppendEntriesReply(it) => match it.outcome {
                AppendOutcome::Matched(index) => reply(index, it.round, it.recovering),
                AppendOutcome::Rejected { .. } => reply(Index(0), it.round, it.recovering),
            },
            Message::InstallSnapshot(it) => {
                variant("OfferSnapshot", json!({ "last": it.last_included, "round": it.round }))
            }
            Message::InstallSnapshotReply(it) => reply(Index(0), it.round, it.recovering),
            Message::ReadIndexReply(it) => {
                let read = self.reads.get(&(to, it.ticket))?;
                variant("ConfirmRead", json!({ "read": read, "index": it.index? }))
            }
            Message::Rejoin(it) => {
                let starts = self.server(from).starts;
                variant("AskToRejoin", self.lives.entry(it.life).or_insert(starts))
            }
            Message::RejoinReply(it) => {
                let life = self.lives.get(&it.life).copied().unwrap_or(0);
                variant("AssignEntry", json!({ "life": life, "index": it.entry.index }))
            }
            // A leader may confirm any read, and a voter may stand at any time.
            Message::ReadIndex(_) | Message::TimeoutNow(_) => return None,
        })
    }
}

/// Returns a hash of the entry's term and content, which is small enough for a JSON number.
fn value_of(entry: &EntryDigest) -> u64 {
    let mut hasher = DefaultHasher::new();
    entry.hash(&mut hasher);
    hasher.finish() >> 16
}

fn variant(tag: &str, value: impl serde::Serialize) -> Value {
    json!({ "tag": tag, "value": value })
}

fn unit(tag: &str) -> Value {
    variant(tag, json!({ "#tup": [] }))
}

fn set<'a>(ids: impl IntoIterator<Item = &'a ServerId>) -> Value {
    json!({ "#set": Vec::from_iter(ids) })
}
