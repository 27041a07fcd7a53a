//! A specimen is a copy of a state machine that runs outside any server. A simulation feeds it a
//! committed log one call at a time, so that it can inspect the state between any two calls.
//!
//! The function `inputs` turns the log into a list of `Input`s, and `Specimen::take` processes one
//! input.

use std::time::Duration;

use jangada_raft::Index;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::machine::any::{AnyMachine, Housed, Stored};
use crate::machine::context::{Context, Setting};
use crate::machine::disk::DiskResult;
use crate::machine::factory::MachineFactory;
use crate::sessions::SessionTable;
use crate::value;
use crate::wire::{self, Item, Message};

/// One step that an entry makes a state machine take. An entry may contain several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Input<'a> {
    /// The cluster is founded (bootstrapped), and its state machine begins at this version.
    Found(u32),
    /// The log's time advances to at least this many milliseconds since the Unix epoch.
    Time(u64),
    /// A command: its position among the commands of its entry, and its encoding.
    Command(usize, &'a [u8]),
    /// The active version of the state machine is raised to this version.
    Raise(u32),
}

/// Returns the inputs of a log, from its first entry on. A request that was retried counts once.
pub fn inputs<'a>(log: impl Iterator<Item = (Index, &'a [u8])>) -> Vec<(Index, Input<'a>)> {
    let mut sessions = SessionTable::default();
    let mut inputs = Vec::new();
    for (index, entry) in log {
        let mut add = |input| inputs.push((index, input));
        if let Some(time) = wire::time_of(entry) {
            add(Input::Time(time));
        }

        match Message::parse(entry) {
            Some(Message::Open { bootstraps_at, .. }) => {
                // Only the cluster's first session sets the version.
                if let Some(version) = bootstraps_at
                    && sessions.is_empty()
                {
                    add(Input::Found(version));
                }
                sessions.open(index);
            }
            Some(Message::Request { session, serial, commands }) => {
                // As on a server, a retry or a request of an expired session is not executed.
                let is_new = sessions.admit(index, session, serial, &mut Vec::new());
                if !is_new {
                    continue;
                }
                // Record the request, so that its retries are recognized. No client waits for the
                // outcome, so an empty one is saved.
                sessions.record(session, serial, &[]);
                for (place, command) in commands.enumerate() {
                    if let Item::Value(command) = command {
                        add(Input::Command(place, command));
                    }
                }
            }
            Some(Message::Raise(version)) => add(Input::Raise(version)),
            _ => {}
        }
    }
    inputs
}

/// Encodes a value as servers do.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    value::encode(value)
}

/// Decodes a value, which must take all of the bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    value::decode(bytes)
}

/// Converts an encoded value to JSON. If that fails, returns a JSON string with the value's size.
pub fn to_json<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> String {
    value::to_json::<T>(bytes)
}

/// Returns `context` with another active edition, for a test. An *edition* is a version of the
/// rules by which one of jangada's own state machines, such as SQLite, applies entries.
pub fn at_edition<M>(mut context: Context<M>, edition: u32) -> Context<M> {
    context.setting.edition = edition;
    context
}

/// A copy of a state machine outside any server: its state, and the context of its calls.
pub struct Specimen<M: AnyMachine> {
    /// The state and, for a state machine on disk, its temporary directory.
    housed: Housed<M::State>,
    context: Context<M>,
    /// The number of calls of `apply`, `wake` and `migrate` so far.
    calls: u64,
}

impl<M: AnyMachine> Specimen<M> {
    /// Creates an empty state machine at its newest edition. A state machine on disk gets a
    /// temporary directory.
    pub fn new() -> DiskResult<Self> {
        let context = Context::of(Setting { edition: M::EDITION, ..Setting::default() });
        // `M::handling()` has the functions that differ between a state in memory and one on disk.
        Ok(Self { housed: (M::handling().open)()?, context, calls: 0 })
    }

    /// Returns the state after the inputs so far.
    pub fn state(&self) -> &M::State {
        &self.housed.0
    }

    /// Returns the context, which has the active version and the alarm.
    pub fn context(&self) -> &Context<M> {
        &self.context
    }

    /// Returns the time of the log, which is zero for a state machine that does not use it.
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.context.setting.time)
    }

    /// Returns how often the state machine has been given a command, woken or migrated.
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// Processes an input as a server would. Returns the reply if the input is a command.
    pub fn take(&mut self, index: Index, input: Input<'_>) -> DiskResult<Option<M::Reply>> {
        let Self { housed: (state, _), context, calls } = self;
        context.index = index;
        context.place = 0;

        match input {
            Input::Found(version) => context.setting.version = version,
            Input::Time(time) => {
                let Setting { time: now, alarm, .. } = &mut context.setting;
                *now = time.max(*now);
                let is_alarm_due = alarm.is_some_and(|wake_time| wake_time <= *now);
                if is_alarm_due {
                    *alarm = None;
                    *calls += 1;
                    M::call_wake(state, context)?;
                }
            }
            Input::Command(place, command) => {
                context.place = place;
                *calls += 1;
                return M::call_apply(state, decode(command)?, context).map(Some);
            }
            Input::Raise(version) => {
                // Migrate one version at a time, and stop at the first migration that refuses.
                while context.version() < version {
                    let before = context.setting;
                    context.setting.version = context.version() + 1;
                    *calls += 1;
                    context.refusal = None;
                    M::call_migrate(state, context, &MachineFactory::default())?;

                    let refusal = context.refusal.take();
                    if refusal.is_some() {
                        context.setting = before;
                        break;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns what a snapshot of the state would contain if `version` were the active version.
    pub fn stored(&mut self, version: u32) -> DiskResult<Stored> {
        (M::handling().stored)(&mut self.housed.0, version)
    }

    /// Takes a snapshot of the state, restores a new state from it, and continues with the new
    /// state.
    pub fn restore(&mut self) -> DiskResult {
        self.housed = (M::handling().restored)(&mut self.housed.0, self.context.version())?;
        Ok(())
    }
}

impl<M: AnyMachine> std::fmt::Debug for Specimen<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Specimen").field(&M::NAME).field(&self.context).finish()
    }
}
