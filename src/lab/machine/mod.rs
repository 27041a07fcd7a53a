//! This module checks that the calls to a custom state machine are linearizable, with the state
//! machine itself as the specification.
//!
//! No order has to be searched for, because the log proposes one. It is a valid order if
//!
//! - a new copy of the state machine, which never sees a snapshot, gives every response that the
//!   clients got, and reaches the states that the servers have (`replay.rs`);
//! - it applies each acknowledged command once, each of unknown outcome at most once, and no other,
//!   and no call sees an older state than an earlier call saw (`order.rs`).
//!
//! This takes linear time, and the state machine need not be `Clone`.

mod order;
mod replay;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, Recorder};
use jangada_machine::internal::Blueprint;
use jangada_machine::internal::wire::{self, Item, Items, Message};
use jangada_raft::{Index, Payload, ServerId, Time};
use jangada_script::internal::pluralize;

/// A command that was applied, with its reply.
#[derive(Clone)]
pub(crate) struct Answered {
    pub(crate) command: Bytes,
    pub(crate) reply: Bytes,
    pub(crate) index: Index,
    pub(crate) time: Duration,
}

/// A `propose` or a `query`, as its client saw it.
#[derive(Clone, Debug)]
pub(crate) struct MachineCall {
    pub(crate) client: u64,
    /// Its line.
    pub(crate) text: String,
    pub(crate) request: Bytes,
    /// The consistency of a query; a command has none.
    pub(crate) read: Option<Consistency>,
    /// Ticks of one counter, which order the calls even within one moment of virtual time.
    pub(crate) began: u64,
    pub(crate) ended: Option<u64>,
    /// When it began.
    pub(crate) at: Time,
    pub(crate) outcome: MachineOutcome,
}

#[derive(Clone, Debug)]
pub(crate) enum MachineOutcome {
    /// It has not ended, or may have been applied.
    Unknown,
    NotApplied,
    /// The index is that of the command's entry, or of the last one that the answer includes.
    Answered {
        index: Index,
        reply: Bytes,
    },
}

/// The most bytes of the log that are kept.
const MAX_LOG_BYTES: usize = 256 << 20;
/// A short log is replayed on many copies, because few items of a `HashMap` often come in the same
/// order by chance: on as many as apply this many entries together, but at most on `MAX_COPIES`.
const REPLAYED_ENTRIES: usize = 512;
const MAX_COPIES: usize = 32;

/// A running server, the last entry that it has applied, and the digest of its state.
pub(crate) type ServerState = (ServerId, Index, [u8; 32]);

/// The committed log of a sandbox from its first entry on, although the servers compact theirs.
#[derive(Default)]
pub(crate) struct CommittedLog {
    /// `None` for an entry that is not for the state machine.
    entries: Vec<Option<Bytes>>,
    bytes: usize,
    /// The time of the machine after each entry, in milliseconds.
    times: Vec<u64>,
    /// The reason why entries are missing, if some are.
    flaw: Option<String>,
}

impl CommittedLog {
    /// Begins to record the log of a sandbox that has not committed anything yet.
    pub(crate) fn of(recorder: &Recorder) -> Rc<RefCell<Self>> {
        let committed_log = Rc::<RefCell<Self>>::default();
        let watching = committed_log.clone();
        recorder.watch_committed(move |first, entries| {
            for (index, entry) in (first.0..).map(Index).zip(entries.iter()) {
                let command = match &entry.payload {
                    Payload::Command(command) => Some(command),
                    Payload::NoOp | Payload::Configuration(_) => None,
                };
                watching.borrow_mut().see(index, command);
            }
        });
        committed_log
    }

    fn see(&mut self, index: Index, command: Option<&Bytes>) {
        if self.flaw.is_some() {
            return;
        }
        self.flaw = match self.entries.get(index.previous().0 as usize) {
            Some(known) if known.as_ref() == command => None,
            Some(_) => {
                Some(format!("two different entries {index} were applied, as after `salvage`"))
            }
            None if index != self.last().next() => {
                Some(format!("entry {index} was applied, but not those before it"))
            }
            None => {
                self.bytes += size_of::<Bytes>() + command.map_or(0, Bytes::len);
                self.entries.push(command.cloned());
                let time = command.and_then(|it| wire::time_of(it)).max(self.times.last().copied());
                self.times.push(time.unwrap_or(0));
                let too_long = || format!("the log has more than {} MiB", MAX_LOG_BYTES >> 20);
                (self.bytes > MAX_LOG_BYTES).then(too_long)
            }
        };
    }

    fn last(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    fn entries(&self) -> impl Iterator<Item = (Index, Option<&Bytes>)> {
        (1..).map(Index).zip(self.entries.iter().map(Option::as_ref))
    }

    /// Returns why nothing can be checked, if that is so.
    pub(crate) fn flaw(&self) -> Option<&str> {
        self.flaw.as_deref()
    }

    /// Returns the entries after this one that are for the machine.
    pub(crate) fn log_after(&self, index: Index) -> Vec<(Index, Bytes)> {
        let entries = self.entries().skip(index.0 as usize);
        entries.filter_map(|(index, entry)| Some((index, entry?.clone()))).collect()
    }

    /// Returns the time of the machine after this entry, or after the last one.
    pub(crate) fn time_at(&self, index: Index) -> Duration {
        let known = index.min(self.last()).0 as usize;
        Duration::from_millis(self.times[..known].last().copied().unwrap_or(0))
    }

    /// Returns the last entry up to this one that a leader has not logged for an alarm alone.
    pub(crate) fn before_alarms(&self, index: Index) -> Index {
        let is_alarm = |entry: &&Option<Bytes>| {
            entry.as_ref().is_some_and(|it| Message::parse(it) == Some(Message::Tick))
        };
        let entries = self.entries.get(..index.0 as usize).unwrap_or_default();
        Index(index.0 - entries.iter().rev().take_while(is_alarm).count() as u64)
    }

    /// Checks these calls, which are in the order in which they began, and the states of the
    /// servers. Returns what was checked.
    ///
    /// # Errors
    /// What is wrong, in the terms of the machine.
    pub(crate) fn check(
        &self,
        machine: &Blueprint,
        calls: &[MachineCall],
        states: &[ServerState],
    ) -> Result<String, String> {
        let replay = || replay::replay(self, machine, calls, states);
        let executions = replay()?;
        order::check(machine, calls, &executions)?;
        let copies = (REPLAYED_ENTRIES / self.entries.len().max(1)).min(MAX_COPIES);
        (1..copies).try_for_each(|_| replay().map(drop))?;
        Ok(format!(
            "linearizable: a new `{}` that applies the {} of the log agrees with {} and {}",
            machine.name(),
            pluralize(executions.len(), "command"),
            pluralize(calls.len(), "call"),
            pluralize(states.len(), "server")
        ))
    }
}

/// Returns the encoded values; `None` for one that could not be read or written.
fn values(items: Items<'_>) -> impl Iterator<Item = Option<&[u8]>> {
    items.map(|item| if let Item::Value(value) = item { Some(value) } else { None })
}
