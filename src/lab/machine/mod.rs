//! This module checks that the calls to a custom state machine are linearizable, with the state
//! machine itself as the specification.
//!
//! The check does not have to search for an order of the calls, because the committed log supplies
//! one. That order is valid if both of these hold:
//!
//! - A new copy of the state machine, which applies the log and never restores a snapshot, gives
//!   every response that the clients got, and reaches the states that the servers have
//!   (`replay.rs`).
//! - The log applies each acknowledged command once, each command with unknown outcome at most
//!   once, and no other command. No call sees an older state than an earlier call saw (`order.rs`).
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

/// A command that was applied, with its reply, its log index and its time.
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
    /// The line of the scenario that made the call.
    pub(crate) text: String,
    /// The encoded command or query.
    pub(crate) request: Bytes,
    /// The consistency of a query; a command has none.
    pub(crate) read: Option<Consistency>,
    /// When the call began, as the value of a counter that all calls share. Unlike virtual time,
    /// the counter also orders events that happen at the same instant.
    pub(crate) began: u64,
    /// When the call ended, by the same counter.
    pub(crate) ended: Option<u64>,
    /// The virtual time at which the call began.
    pub(crate) at: Time,
    pub(crate) outcome: MachineOutcome,
}

#[derive(Clone, Debug)]
pub(crate) enum MachineOutcome {
    /// The call has not ended, or the client could not find out whether it was applied.
    Unknown,
    /// The client was told that the call was not applied.
    NotApplied,
    /// For a command, `index` is its log entry. For a query, it is the last entry that the answer
    /// includes.
    Answered { index: Index, reply: Bytes },
}

/// The maximum size of the recorded log, in bytes. A longer log cannot be checked.
const MAX_LOG_BYTES: usize = 256 << 20;
/// The total number of entries to replay. A short log is replayed on several copies until this
/// total is reached. One replay could miss nondeterminism, because a small `HashMap` often iterates
/// in the same order by chance.
const REPLAYED_ENTRIES: usize = 512;
/// The maximum number of copies on which a log is replayed.
const MAX_COPIES: usize = 32;

/// A running server, the last entry that it has applied, and the digest of its state.
pub(crate) type ServerState = (ServerId, Index, [u8; 32]);

/// A recording of a sandbox's whole committed log. The check cannot use the servers' own logs,
/// because the servers compact them.
#[derive(Default)]
pub(crate) struct CommittedLog {
    /// The payload of each entry, from index 1 on. A no-op or a configuration is `None`, because it
    /// is not for the state machine.
    entries: Vec<Option<Bytes>>,
    /// The approximate memory use of `entries`.
    bytes: usize,
    /// The state machine's clock after each entry, in milliseconds since the Unix epoch. The
    /// timestamps in the entries advance that clock.
    times: Vec<u64>,
    /// The reason why the recording has stopped, if it has.
    flaw: Option<String>,
}

impl CommittedLog {
    /// Begins to record the log of a sandbox that has not committed anything yet.
    pub(crate) fn of(recorder: &Recorder) -> Rc<RefCell<Self>> {
        let committed_log = Rc::<RefCell<Self>>::default();
        let shared_log = committed_log.clone();
        recorder.watch_committed(move |first, entries| {
            for (index, entry) in (first.0..).map(Index).zip(entries.iter()) {
                let command = match &entry.payload {
                    Payload::Command(command) => Some(command),
                    Payload::NoOp | Payload::Configuration(_) => None,
                };
                shared_log.borrow_mut().see(index, command);
            }
        });
        committed_log
    }

    /// Records an entry that a server has committed, or compares it with the recorded one. Sets
    /// `flaw` if the entries conflict, leave a gap, or exceed the size limit.
    fn see(&mut self, index: Index, command: Option<&Bytes>) {
        if self.flaw.is_some() {
            return;
        }

        // Every server reports each entry, so the entry is often recorded already.
        if let Some(known) = self.entries.get(index.previous().0 as usize) {
            if known.as_ref() != command {
                self.flaw =
                    Some(format!("two different entries {index} were applied, as after `salvage`"));
            }
            return;
        }
        if index != self.last().next() {
            self.flaw = Some(format!("entry {index} was applied, but not those before it"));
            return;
        }

        self.bytes += size_of::<Bytes>() + command.map_or(0, Bytes::len);
        self.entries.push(command.cloned());

        // The state machine's clock never goes back, and an entry without a timestamp leaves it
        // unchanged.
        let timestamp = command.and_then(|entry| wire::time_of(entry)).unwrap_or(0);
        let previous_time = self.times.last().copied().unwrap_or(0);
        self.times.push(timestamp.max(previous_time));

        if self.bytes > MAX_LOG_BYTES {
            self.flaw = Some(format!("the log has more than {} MiB", MAX_LOG_BYTES >> 20));
        }
    }

    fn last(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    fn entries(&self) -> impl Iterator<Item = (Index, Option<&Bytes>)> {
        (1..).map(Index).zip(self.entries.iter().map(Option::as_ref))
    }

    /// Returns the reason why the recorded log is unusable for checks, if it is.
    pub(crate) fn flaw(&self) -> Option<&str> {
        self.flaw.as_deref()
    }

    /// Returns the entries after `index`, without the no-ops and configurations.
    pub(crate) fn log_after(&self, index: Index) -> Vec<(Index, Bytes)> {
        let entries = self.entries().skip(index.0 as usize);
        entries.filter_map(|(index, entry)| Some((index, entry?.clone()))).collect()
    }

    /// Returns the state machine's clock after the entry at `index`. For an index beyond the
    /// recorded log, returns the clock after the last entry.
    pub(crate) fn time_at(&self, index: Index) -> Duration {
        let known = index.min(self.last()).0 as usize;
        Duration::from_millis(self.times[..known].last().copied().unwrap_or(0))
    }

    /// Returns the index of the last entry up to `index` that is not a tick. A *tick* is an entry
    /// without a command, which a leader appends only to trigger an alarm of the state machine.
    ///
    /// A check that followers have caught up uses this index. If the state machine keeps setting
    /// alarms, the log keeps growing, and followers would never reach its end.
    pub(crate) fn before_alarms(&self, index: Index) -> Index {
        let is_tick = |entry: &&Option<Bytes>| {
            entry.as_ref().is_some_and(|payload| Message::parse(payload) == Some(Message::Tick))
        };
        let entries = self.entries.get(..index.0 as usize).unwrap_or_default();
        let trailing_ticks = entries.iter().rev().take_while(is_tick).count();
        Index(index.0 - trailing_ticks as u64)
    }

    /// Checks these calls, which must be sorted by when they began, and the states of the servers.
    /// `machine` builds new copies of the state machine. Returns a summary of what was checked.
    ///
    /// # Errors
    /// A description of the first violation, with the state machine's commands and replies.
    pub(crate) fn check(
        &self,
        machine: &Blueprint,
        calls: &[MachineCall],
        states: &[ServerState],
    ) -> Result<String, String> {
        let replay = || replay::replay(self, machine, calls, states);
        let executions = replay()?;
        order::check(machine, calls, &executions)?;

        // Replay a short log again, to expose a nondeterministic state machine.
        let copies = (REPLAYED_ENTRIES / self.entries.len().max(1)).min(MAX_COPIES);
        for _ in 1..copies {
            replay()?;
        }
        Ok(format!(
            "linearizable: a new `{}` that applies the {} of the log agrees with {} and {}",
            machine.name(),
            pluralize(executions.len(), "command"),
            pluralize(calls.len(), "call"),
            pluralize(states.len(), "server")
        ))
    }
}

/// Iterates over the encoded commands or replies in `items`. Yields `None` for an item that has no
/// value, for example because it could not be decoded or encoded.
fn values(items: Items<'_>) -> impl Iterator<Item = Option<&[u8]>> {
    items.map(|item| if let Item::Value(value) = item { Some(value) } else { None })
}
