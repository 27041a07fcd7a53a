//! Defines the records of a black box recording, in file formats 2 and 3.
//!
//! Most records are *steps*: one input to the Raft core (`Node`) each, which a replay gives to the
//! core again. *Checkpoints* and summaries record the core's state, and the replay compares its own
//! state with them.
//!
//! A record is a [`Record`] in the wire format of postcard; the order of the variants and of their
//! fields is the format. `file.rs` defines how records are stored in a file.

use std::sync::Arc;

use bytes::Bytes;
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    ChangeRequest, Configuration, Entries, EntryMeta, Fetched, Index, Input, Message, Node,
    Payload, Position, RoleKind, ServerId, SnapshotMeta, SnapshotPart, Term, Ticket, Time, Timing,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::hashes::Hashes;
use crate::fact::EntryDigest;

/// One item of a recording.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Record {
    /// The whole state of the core. Every file begins with one.
    Checkpoint(Box<Checkpoint>),
    /// How many of the writes that the core has asked for are durable.
    Durable(u64),
    /// The state machine has applied every entry up to this one.
    Applied(Index),
    /// The hash of the state machine after it has applied the entry at this index.
    State(Index, u64),
    /// One input to the core.
    Step(Step),
    /// A periodic summary of the core's state, which lets a replay notice a difference before the
    /// next checkpoint.
    StateSummary(StateSummary),
    /// The server stopped cleanly. This is the last record of its run, so none were lost at the
    /// stop.
    End,
}

/// The state of a core, with the hashes and the counters that belong to it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) node: Node,
    /// The hash of the payload of each entry in the core's log.
    pub(super) hashes: Hashes,
    /// How many writes the core has asked for since it started, and how many of them are durable.
    pub(super) writes: u64,
    pub(super) durable: u64,
}

/// One input to the core, with what is needed to repeat it and to check its effects.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Step {
    /// The nanoseconds since the previous step in the same file, by the server's clock. For the
    /// first step of a file, they count from the time in the file's header.
    pub(super) delta: i64,
    pub(super) input: RecordedInput,
    /// The random numbers that the core drew during the step.
    pub(super) draws: Vec<u64>,
    /// A hash of the effects that the core returned; `None` if the core panicked.
    pub(super) digest: Option<Digest>,
}

/// The [`digest`](super::digest::digest) of the effects of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Digest(#[serde(with = "postcard::fixint::le")] pub(super) u32);

/// An [`Input`] in a form that owns its data, with only the size and a hash of each payload.
///
/// The variants mirror those of `Input`. Four have other names there: `Retime` is `SetTiming`,
/// `Fetching` is `SnapshotFetching`, `Fetched` is `SnapshotFetched`, and `Gone` is `PeerGone`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum RecordedInput {
    Message { from: ServerId, message: Message, entries: Vec<LoggedEntry> },
    Propose(Vec<Command>),
    Read { ticket: Ticket, lease: bool },
    Persisted { term: Term, last: Index },
    Deadline,
    Campaign,
    Retime(Timing),
    Change(ChangeRequest),
    HandOver(Option<ServerId>),
    Snapshotted(SnapshotMeta),
    Fetching { last_included: Position, want: Vec<SnapshotPart>, have: Fetched },
    Fetched(SnapshotMeta),
    Gone(ServerId),
}

/// An entry, without its payload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LoggedEntry {
    pub(super) term: Term,
    pub(super) payload: PayloadDigest,
}

/// What is recorded of an entry's payload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum PayloadDigest {
    Command(Command),
    NoOp,
    Configuration(Arc<Configuration>),
}

/// The size and the hash of a client's command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Command {
    pub(super) bytes: u32,
    /// The lower 32 bits of the command's xxh3 hash. It tells commands apart, but does not resist
    /// forgery.
    #[serde(with = "postcard::fixint::le")]
    pub(super) hash: u32,
}

/// A summary of a core's state, in the terms of the Raft paper.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct StateSummary {
    pub(super) role: RoleKind,
    pub(super) term: Term,
    pub(super) voted_for: Option<ServerId>,
    /// The position just before the first entry of the log.
    pub(super) base: Position,
    /// The position of the last entry of the log.
    pub(super) last: Position,
    /// The index of the last entry that is durable on the server's disk.
    pub(super) durable: Index,
    pub(super) commit: Index,
    pub(super) applied: Index,
}

/// The payloads that belong to an input.
pub enum Payloads<'a> {
    /// The input has no payloads.
    None,
    /// The entries that an `AppendEntries` carries.
    Entries(&'a Entries),
    /// The commands that clients propose.
    Commands(&'a [Bytes]),
}

impl Command {
    pub(super) fn of(command: &[u8]) -> Self {
        let bytes = u32::try_from(command.len()).unwrap_or(u32::MAX);
        Self { bytes, hash: xxh3_64(command) as u32 }
    }
}

impl LoggedEntry {
    /// Returns the entry as the Raft core sees it: its term, its size, and any configuration.
    fn meta(&self) -> EntryMeta {
        match &self.payload {
            PayloadDigest::Command(command) => EntryMeta::new(self.term, command.bytes),
            PayloadDigest::NoOp => EntryMeta::new(self.term, 0),
            PayloadDigest::Configuration(configuration) => EntryMeta {
                configuration: Some(configuration.clone()),
                ..EntryMeta::new(self.term, 0)
            },
        }
    }
}

impl PayloadDigest {
    pub(super) fn of(payload: &Payload) -> Self {
        match payload {
            Payload::Command(command) => Self::Command(Command::of(command)),
            Payload::NoOp => Self::NoOp,
            Payload::Configuration(configuration) => Self::Configuration(configuration.clone()),
        }
    }

    /// Returns the hash that tells the payload from others.
    pub(super) fn hash(&self) -> u32 {
        match self {
            Self::Command(command) => command.hash,
            Self::NoOp => 0,
            Self::Configuration(configuration) => configuration_hash(configuration),
        }
    }
}

/// Returns the hash that tells a configuration from others.
pub(super) fn configuration_hash(configuration: &Configuration) -> u32 {
    xxh3_64(configuration.to_string().as_bytes()) as u32
}

/// Returns the term and the payload hash of an entry, in the form that the monitor of Raft's safety
/// invariants takes.
pub(super) fn entry_digest(term: Term, hash: u32) -> EntryDigest {
    EntryDigest { term, payload: u64::from(hash) }
}

impl RecordedInput {
    /// Returns what is recorded of an input, apart from its payloads.
    pub(super) fn without_payloads(input: &Input<'_>) -> Self {
        match *input {
            Input::Message { from, message, .. } => {
                Self::Message { from, message, entries: Vec::new() }
            }
            Input::Propose { .. } => Self::Propose(Vec::new()),
            Input::Read { ticket, lease } => Self::Read { ticket, lease },
            Input::Persisted { term, last } => Self::Persisted { term, last },
            // `Input::Applied` is recorded as `Record::Applied` rather than as a step, so
            // `Deadline` is only a placeholder for it.
            Input::Deadline | Input::Applied(_) => Self::Deadline,
            Input::Campaign => Self::Campaign,
            Input::SetTiming(timing) => Self::Retime(timing),
            Input::Change(request) => Self::Change(request.clone()),
            Input::HandOver { to } => Self::HandOver(to),
            Input::Snapshotted(meta) => Self::Snapshotted(meta.clone()),
            Input::SnapshotFetching { last_included, want, have } => {
                Self::Fetching { last_included, want: want.to_vec(), have }
            }
            Input::SnapshotFetched(meta) => Self::Fetched(meta.clone()),
            Input::PeerGone(server) => Self::Gone(server),
        }
    }

    /// Returns the hashes of the payloads that came with the input.
    pub(super) fn hashes(&self) -> Vec<u32> {
        match self {
            Self::Message { entries, .. } => entries.iter().map(|it| it.payload.hash()).collect(),
            Self::Propose(commands) => commands.iter().map(|command| command.hash).collect(),
            _ => Vec::new(),
        }
    }

    /// Rebuilds the core's [`Input`], and calls `step` with it. The input cannot be returned
    /// instead, because it borrows lists that this function creates.
    pub(super) fn with<T>(&self, step: impl FnOnce(Input<'_>) -> T) -> T {
        match self {
            Self::Message { from, message, entries } => {
                let metas: Vec<_> = entries.iter().map(LoggedEntry::meta).collect();
                step(Input::Message { from: *from, message: *message, entries: &metas })
            }
            Self::Propose(commands) => {
                let sizes: Vec<_> = commands.iter().map(|command| command.bytes).collect();
                step(Input::Propose { sizes: &sizes })
            }
            Self::Read { ticket, lease } => step(Input::Read { ticket: *ticket, lease: *lease }),
            Self::Persisted { term, last } => step(Input::Persisted { term: *term, last: *last }),
            Self::Deadline => step(Input::Deadline),
            Self::Campaign => step(Input::Campaign),
            Self::Retime(timing) => step(Input::SetTiming(*timing)),
            Self::Change(request) => step(Input::Change(request)),
            Self::HandOver(to) => step(Input::HandOver { to: *to }),
            Self::Snapshotted(meta) => step(Input::Snapshotted(meta)),
            Self::Fetching { last_included, want, have } => {
                step(Input::SnapshotFetching { last_included: *last_included, want, have: *have })
            }
            Self::Fetched(meta) => step(Input::SnapshotFetched(meta)),
            Self::Gone(server) => step(Input::PeerGone(*server)),
        }
    }
}

impl StateSummary {
    pub(super) fn of(node: &Node) -> Self {
        Self {
            role: node.role(),
            term: node.term(),
            voted_for: node.voted_for(),
            base: node.log_base(),
            last: node.last_log(),
            durable: node.durable_index(),
            commit: node.commit_index(),
            applied: node.applied(),
        }
    }

    /// Returns a description of each field in which `self`, the replayed summary, differs from
    /// `other`, the recorded summary.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let vote = |vote: Option<ServerId>| vote.map_or("nobody".to_owned(), |it| it.to_string());
        let pairs = [
            ("role", self.role.to_string(), other.role.to_string()),
            ("term", self.term.to_string(), other.term.to_string()),
            ("voted_for", vote(self.voted_for), vote(other.voted_for)),
            ("the log's base", self.base.to_string(), other.base.to_string()),
            ("the last entry", self.last.to_string(), other.last.to_string()),
            ("the last durable entry", self.durable.to_string(), other.durable.to_string()),
            ("commit_index", self.commit.to_string(), other.commit.to_string()),
            ("the applied index", self.applied.to_string(), other.applied.to_string()),
        ];
        pairs
            .into_iter()
            .filter(|(_, replayed, recorded)| replayed != recorded)
            .map(|(what, replayed, recorded)| format!("{what} {replayed}, recorded {recorded}"))
            .collect()
    }
}

/// Returns the time `delta` nanoseconds after `before`. `delta` may be negative, because clocks can
/// go back.
pub(super) fn offset_by(before: Time, delta: i64) -> Time {
    Time::from_nanos(before.as_nanos().saturating_add_signed(delta))
}

/// Returns the nanoseconds from `before` to `now`, which are negative if the clock went back.
#[inline]
pub(super) fn delta(now: Time, before: Time) -> i64 {
    now.as_nanos().wrapping_sub(before.as_nanos()) as i64
}
