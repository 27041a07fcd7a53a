//! Nodes ask each other which binary they run, and what the hashes of their state are. They need
//! this to verify a log replay, to detect a rolling upgrade, and to compare their databases. This
//! module defines the `Question`, the `StateReport` that answers it, and `ask`, which sends it.
//!
//! A question travels as a query with a reserved prefix, which the node answers itself instead of
//! passing it to the state machine. The report is JSON, so that later releases can add fields.
//!
//! A *program* is a binary together with its type of state machine. A node is *proven* once it has
//! verified its log replay. A *mark* holds the hashes of the state after one entry. The [parent
//! module](super) describes the whole check.

use std::time::Duration;

use bytes::Bytes;
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_machine::internal::Skip;
use jangada_machine::internal::wire::{FOR_THE_NODE, Outcome};
use jangada_raft::{Index, ServerId};
use serde::{Deserialize, Serialize};

use super::journal::Mark;
use super::program::Types;

/// How long a node may take to respond. It may have to finish a snapshot, and then hash its state.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request for a [`StateReport`]. The variant determines which hashes the report contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Question {
    /// Asks for the node's program and versions. It is answered at once.
    Version,
    /// Asks for the hash of the whole state. A proven node answers as in a linearizable read. A
    /// node asks this after it has restarted with a new program, and includes its own ID.
    State(ServerId),
    /// Asks, as a linearizable read, for the hash that the state has had after this entry.
    Hash(u64),
    /// Runs the next step of a [`Scan`], which hashes the records of a `DiskMachine`. A node sends
    /// this only to itself.
    Scan,
}

/// A node's answer to a [`Question`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StateReport {
    /// The newest version of the state machine that the node's program supports.
    pub(crate) version: u32,
    /// The cluster's active version, as far as the node knows.
    pub(crate) in_force: u32,
    /// Whether the node has verified its replay. If not, the report describes its data directory as
    /// the last proven program has left it, and not its current state.
    pub(crate) is_proven: bool,
    /// Identifies the node's program. It is `None` if the executable could not be read.
    pub(crate) fingerprint: Option<String>,
    /// The fingerprint of the binary that this one has replaced. Release 0.1.1 omits it.
    #[serde(default)]
    pub(crate) predecessor: Option<String>,
    /// The hashes of all migrations in the node's binary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) migrations: Vec<u64>,
    #[serde(default, skip_serializing_if = "Editions::are_first")]
    pub(crate) editions: Editions,
    /// The state hashes that the question has asked for.
    pub(super) marks: Vec<Mark>,
    /// The types with which the cluster's data was written.
    pub(super) types: Option<Types>,
    /// The commands that an operator has told the node to skip.
    pub(super) skips: Vec<Skip>,
    /// The latest scan of a proven node. Release 0.1.1 has none.
    #[serde(default)]
    pub(super) scan: Option<Scan>,
}

/// The editions of a node's state machine. An edition is the set of rules by which a SQLite
/// database applies entries. Releases up to 0.1.2 know only edition 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Editions {
    /// The newest edition that the node's binary supports.
    pub(crate) supported: u32,
    /// The cluster's active edition. It is absent until the node has applied the entry that opens
    /// the cluster's first client session.
    pub(crate) active: Option<u32>,
}

impl Default for Editions {
    fn default() -> Self {
        Self { supported: 1, active: Some(1) }
    }
}

impl Editions {
    /// Returns whether the binary supports only edition 1. The report then omits the editions.
    fn are_first(&self) -> bool {
        self.supported == 1
    }
}

/// The decoded response to a [`Question`].
pub(crate) enum Answer {
    StateReport(Box<StateReport>),
    /// The node runs release 0.1.0 (2026-12-26), which sends no reports. It has applied the log up
    /// to this index.
    Old(Index),
}

impl Question {
    /// Decodes a question: the prefix `FOR_THE_NODE`, a byte for the variant, and the variant's
    /// number, if it has one. Returns `None` for any other query.
    pub(super) fn parse(query: &[u8]) -> Option<Self> {
        match query.strip_prefix(&FOR_THE_NODE)? {
            [0] => Some(Self::Version),
            [1, id @ ..] => Some(Self::State(ServerId(u64::from_le_bytes(id.try_into().ok()?)))),
            [2, index @ ..] => Some(Self::Hash(u64::from_le_bytes(index.try_into().ok()?))),
            [3] => Some(Self::Scan),
            _ => None,
        }
    }

    pub(super) fn encode(self) -> Bytes {
        let question = match self {
            Self::Version => vec![0],
            Self::State(id) => [&[1], &id.0.to_le_bytes()[..]].concat(),
            Self::Hash(index) => [&[2], &index.to_le_bytes()[..]].concat(),
            Self::Scan => vec![3],
        };
        [&FOR_THE_NODE[..], &question].concat().into()
    }
}

impl StateReport {
    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("invariant: no map has keys that are not text").into()
    }
}

/// Sends a question to a node, which may be this one. Returns `None` if the node does not respond.
pub(crate) async fn ask(
    handle: &ReplicaHandle,
    node: ServerId,
    question: Question,
) -> Option<Answer> {
    let query = question.encode();
    let consistency = match question {
        Question::Version | Question::Scan => Consistency::Stale,
        Question::State(_) | Question::Hash(_) => Consistency::Linearizable,
    };
    let proposer = handle.proposer(node);
    let response =
        tokio::time::timeout(TIMEOUT, proposer.query(query, consistency)).await.ok()?.ok()?;

    // A node of release 0.1.0 does not know the question, and responds with an ordinary outcome.
    match Outcome::parse(&response.answer) {
        Some(_) => Some(Answer::Old(response.index)),
        None => serde_json::from_slice(&response.answer).ok().map(Answer::StateReport),
    }
}

/// A node's latest scan: a pass that hashes all records of its `DiskMachine`. The nodes compare
/// these hashes periodically, which is called an audit. The default value means that there was no
/// scan since the node started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Scan {
    /// The scan hashes the records as they were after the log entry with this index.
    pub(super) index: u64,
    pub(super) is_running: bool,
    /// The hash of the records, unless the scan is running or has failed.
    pub(super) hash: Option<u64>,
}
