//! The tests in this folder share a small machine, and helpers that apply entries to it without a
//! server.

#![expect(clippy::disallowed_types, reason = "programs keep hash maps in their states")]

mod clients;
pub(crate) mod formats;
mod hashes;
mod sessions;
#[cfg(feature = "tcp")]
mod threads;
mod time;
mod versions;

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use jangada_engine::StateMachine;
use jangada_files::Timestamp;
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::blueprint::Blueprint;
use crate::wire::{self, Item, Outcome};
use crate::{Machine, value};

/// Counts how often each word was added.
#[derive(Default, Serialize, Deserialize)]
struct Tally {
    counts: HashMap<String, u64>,
    seen: HashSet<String>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(String),
    /// Adds the word "pad", and replies with this many bytes.
    Pad(usize),
}

/// The count of the word, and the padding.
type Reply = (u64, Bytes);

impl Machine for Tally {
    const NAME: &str = "tally";
    type Command = Command;
    type Reply = Reply;
    type Query = String;
    type Answer = u64;

    fn apply(&mut self, command: Command) -> Reply {
        let (word, padding) = match command {
            Command::Add(word) => (word, 0),
            Command::Pad(bytes) => ("pad".to_owned(), bytes),
        };
        self.seen.insert(word.clone());
        let count = self.counts.entry(word).or_default();
        *count += 1;
        (*count, vec![7; padding].into())
    }

    fn query(&self, word: String) -> u64 {
        self.counts.get(&word).copied().unwrap_or(0)
    }
}

/// The version of [`Tally`] that does not know `Pad` yet.
#[derive(Default, Serialize, Deserialize)]
struct OldTally(Tally);

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Add(String),
}

impl Machine for OldTally {
    const NAME: &str = "tally";
    type Command = OldCommand;
    type Reply = Reply;
    type Query = String;
    type Answer = u64;

    fn apply(&mut self, OldCommand::Add(word): OldCommand) -> Reply {
        self.0.apply(Command::Add(word))
    }

    fn query(&self, word: String) -> u64 {
        self.0.query(word)
    }
}

/// A machine whose state and commands postcard can write, but not read.
#[derive(Default, Serialize, Deserialize)]
struct Loose(serde_json::Value);

impl Machine for Loose {
    const NAME: &str = "loose";
    type Command = serde_json::Value;
    type Reply = ();
    type Query = ();
    type Answer = serde_json::Value;

    fn apply(&mut self, value: serde_json::Value) {
        self.0 = value;
    }

    fn query(&self, (): ()) -> serde_json::Value {
        self.0.clone()
    }
}

fn add(word: &str) -> Command {
    Command::Add(word.to_owned())
}

fn request(session: u64, serial: u64, commands: &[Command]) -> Bytes {
    let commands: Vec<_> = commands.iter().map(|it| value::encode(it).unwrap()).collect();
    wire::request(session, serial, commands.iter().map(|command| Item::Value(command)))
}

/// Returns the counts in the replies; `None` for a command that was not read.
fn counts(outcome: &[u8]) -> Vec<Option<u64>> {
    let Some(Outcome::Done { results, .. }) = Outcome::parse(outcome) else {
        panic!("not done: {outcome:?}")
    };
    let count = |result| match result {
        Item::Value(reply) => Some(value::decode::<Reply>(reply).unwrap().0),
        _ => None,
    };
    results.map(count).collect()
}

fn only_reply<T: serde::de::DeserializeOwned>(outcome: &[u8]) -> T {
    match Outcome::parse(outcome) {
        Some(Outcome::Done { mut results, .. }) => match results.next() {
            Some(Item::Value(reply)) => value::decode(reply).unwrap(),
            other => panic!("no reply: {other:?}"),
        },
        other => panic!("not done: {other:?}"),
    }
}

/// One copy of a machine, and its last entry.
struct Replica {
    machine: Box<dyn StateMachine>,
    index: Index,
    /// What its clock shows.
    seconds: i64,
}

impl Replica {
    /// Returns a copy in which session 1 is open.
    fn of<M: Machine>() -> Self {
        let mut copy =
            Self { machine: Blueprint::of::<M>().fresh(), index: Index(0), seconds: 100 };
        copy.apply(&wire::open(M::NAME));
        copy
    }

    fn apply(&mut self, entry: &Bytes) -> Bytes {
        self.index = self.index.next();
        self.machine.apply(self.index, entry)
    }

    /// Returns what it would propose for an entry, as the leader.
    fn rewrite(&self, entry: Bytes) -> Bytes {
        self.machine
            .controls()
            .unwrap()
            .rewrite(entry, &mut || Timestamp::from_seconds(self.seconds))
    }

    fn chunks(&self) -> Vec<Bytes> {
        let mut snapshot = self.machine.snapshot().unwrap();
        std::iter::from_fn(|| snapshot.next_chunk()?.1).collect()
    }

    fn restored(&self, chunks: &[Bytes]) -> Result<Self, String> {
        let mut restorer = self.machine.restore().unwrap();
        for chunk in chunks {
            restorer.feed(jangada_raft::ChunkId([0; 32]), chunk)?;
        }
        Ok(Self { machine: restorer.finish(self.index)?, ..*self })
    }
}

#[test]
fn a_slow_commit_is_a_pause_and_one_that_hangs_is_a_stall() {
    use jangada_engine::internal::MachineControls;
    let pauses = async {
        let controls = crate::machine::controls::Controls::of::<Tally>();
        let mut pauses = Vec::new();
        for (is_committing, seconds) in [(true, 2), (false, 0), (true, 4)] {
            controls.set_committing(is_committing);
            tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
            pauses.push(controls.is_pausing());
        }
        pauses
    };
    let pauses = jangada_engine::run(jangada_engine::ClockKind::Virtual, pauses);
    assert_eq!(pauses.unwrap(), [true, false, false]);
}
