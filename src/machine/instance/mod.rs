//! An [`Instance`] is one server's copy of a state machine, in memory or on disk. It decodes
//! entries and queries, filters out repeated requests, calls the application's code, and encodes
//! the results.
//! The encoded result of an entry is its *outcome*. One entry can cause several *calls* into the
//! application's code: one of `wake`, and then one for each command or migration.
//!
//!
//! A leader blanks out the commands that it cannot read before it logs them. A server that cannot
//! read a committed command stops, because refusing it would make its state diverge.

pub(crate) mod history;
mod queries;

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};

use jangada_engine::internal::panic_text;
use jangada_raft::Index;

use self::history::History;
use crate::describe;
use crate::machine::any::AnyMachine;
use crate::machine::context::{Context, Setting};
use crate::machine::disk::DiskResult;
use crate::machine::factory::MachineFactory;
use crate::sessions::{SavedSession, SessionTable};
use crate::skips::Skip;
use crate::value::decode;
use crate::wire::{self, Item, Items, Message, Outcome};

/// Once an outcome has this many bytes, the remaining commands of its request are not applied, and
/// the client proposes them again. Even if its last reply has the maximum size, the outcome fits
/// into a message.
pub(crate) const FULL_OUTCOME_BYTES: usize = 1 << 20;

/// A state with its sessions, its version and its time.
pub(crate) struct Instance<M: AnyMachine> {
    pub(crate) state: M::State,
    pub(crate) sessions: SessionTable,
    pub(crate) factory: MachineFactory<M>,
    pub(crate) history: History,
    context: Context<M>,
    /// The outcome of the last entry.
    outcome: Vec<u8>,
    last_executed: Option<(u64, u64)>,
    /// How many calls into the application's code the last entry has made.
    calls: u64,
    /// The position of the latest call in its entry, as in a `Skip`: 0 for `wake`, and from 1 for
    /// the commands or the migration.
    place: usize,
}

/// Why the server must stop. The instance is of no use afterwards.
pub(crate) enum Stop {
    /// This binary cannot apply the entry, which needs another version. The string is the reason.
    Foreign(String),
    /// A machine on disk has returned this error.
    Failed(Box<dyn Error + Send + Sync>),
}

impl<M: AnyMachine> Instance<M> {
    pub(crate) fn new(state: M::State, factory: MachineFactory<M>) -> Self {
        let (sessions, history, outcome, last_executed) = Default::default();
        let context = Context::of(Setting::default());
        factory.controls.publish(context.setting, true);
        Self {
            state,
            sessions,
            factory,
            history,
            context,
            outcome,
            last_executed,
            calls: 0,
            place: 0,
        }
    }

    /// Restores the setting and the sessions that were stored with the state.
    ///
    /// # Errors
    /// If the setting has a version or an edition that this binary does not support.
    pub(crate) fn resume(
        &mut self,
        setting: Setting,
        sessions: Vec<SavedSession>,
    ) -> Result<(), String> {
        check_version::<M>(setting.version)?;
        check_edition::<M>(setting.edition)?;
        self.context.setting = setting;
        self.sessions = SessionTable::restore(sessions);
        self.factory.controls.publish(setting, self.sessions.is_empty());
        Ok(())
    }

    pub(crate) fn setting(&self) -> Setting {
        self.context.setting
    }

    /// Returns the outcome of the last entry.
    pub(crate) fn outcome(&self) -> &[u8] {
        &self.outcome
    }

    /// Returns the session and serial number of the last entry, if it was a new request.
    pub(crate) fn last_executed(&self) -> Option<(u64, u64)> {
        self.last_executed
    }

    /// Applies an entry. Returns the number of calls that it has made into the application's code.
    ///
    /// # Panics
    /// If the application's code panics. The message then names the entry and the command.
    pub(crate) fn apply(&mut self, index: Index, entry: &[u8]) -> Result<u64, Stop> {
        self.last_executed = None;
        self.calls = 0;
        self.context.index = index;
        self.outcome.clear();
        self.outcome.shrink_to(2 * FULL_OUTCOME_BYTES);
        match catch_unwind(AssertUnwindSafe(|| self.interpret(index, entry))) {
            Ok(done) => done?,
            Err(panic) => panic!("{}{}", panic_text(&*panic), self.explain(entry, true)),
        }
        self.factory.controls.publish(self.context.setting, self.sessions.is_empty());
        Ok(self.calls)
    }

    /// Applies one entry, and writes its outcome to `self.outcome`.
    fn interpret(&mut self, index: Index, entry: &[u8]) -> Result<(), Stop> {
        // Handle what the leader has added to the message: a minimum index, and the time.
        let mut message = entry;
        if let Some((least, rest)) = wire::split_index(entry) {
            self.renumber(least);
            message = rest;
        }
        if let Some(time) = wire::time_of(message) {
            self.advance(time, entry).map_err(Stop::Failed)?;
        }

        let outcome = match Message::parse(message) {
            Some(Message::Request { session, serial, commands }) => {
                // A repeated request is not executed again.
                if self.sessions.admit(index, session, serial, &mut self.outcome) {
                    self.execute(commands, entry)?;
                    self.sessions.record(session, serial, &self.outcome);
                    self.history.note_request(
                        index,
                        self.context.setting.time,
                        entry,
                        &self.outcome,
                    );
                    self.last_executed = Some((session, serial));
                }
                return Ok(());
            }
            Some(Message::Open { machine, bootstraps_at }) if machine == M::NAME.as_bytes() => {
                // The cluster's first session sets the initial version and edition.
                if let Some(version) = bootstraps_at
                    && self.sessions.is_empty()
                {
                    check_version::<M>(version).map_err(Stop::Foreign)?;
                    self.context.setting.version = self.context.version().max(version);
                }
                if self.sessions.is_empty() {
                    self.raise_edition(message)?;
                }
                self.sessions.open(index);
                Outcome::done(index)
            }
            Some(Message::Open { .. }) => Outcome::WrongMachine,
            Some(Message::Tick) => {
                self.raise_edition(message)?;
                Outcome::done(index)
            }
            Some(Message::Raise(_)) if self.prepare_call_or_skip(1, entry) => {
                Outcome::NotUnderstood
            }
            Some(Message::Raise(version)) => return self.raise(version, entry),
            None if wire::AUDIT == message => Outcome::done(index),
            None if wire::is_newer(message) => {
                return Err(unreadable::<M>(index, "its format is that of a later jangada"));
            }
            Some(Message::Query { .. }) | None => Outcome::NotUnderstood,
        };

        outcome.put(&mut self.outcome);
        Ok(())
    }

    /// Activates the edition that a message names, if it names one.
    fn raise_edition(&mut self, message: &[u8]) -> Result<(), Stop> {
        if let Some(edition) = wire::edition_of(message) {
            check_edition::<M>(edition).map_err(Stop::Foreign)?;
            self.context.setting.edition = self.context.setting.edition.max(edition);
        }
        Ok(())
    }

    /// Makes `Context::index` at least this large, from the current entry on.
    #[cold]
    fn renumber(&mut self, least: u64) {
        let Context { setting, index, .. } = &mut self.context;
        setting.offset = setting.offset.max(least.saturating_sub(index.0));
        self.factory.controls.note_renumbered(*index);
    }

    /// Records `place` as the position of the next call. Returns `true` if that call must be
    /// skipped.
    #[inline]
    fn prepare_call_or_skip(&mut self, place: usize, entry: &[u8]) -> bool {
        self.place = place;
        self.context.place = place.saturating_sub(1);
        self.factory.controls.skips.has(self.context.index, place, entry)
    }

    /// Counts a completed call, and shows the new state to the observer.
    fn finish_call(&mut self) {
        self.calls += 1;
        self.factory.observe(&self.state);
    }

    /// Advances the clock to the time of an entry, and wakes the state machine if its alarm is due.
    fn advance(&mut self, time: u64, entry: &[u8]) -> DiskResult {
        let Setting { time: now, alarm, .. } = &mut self.context.setting;
        *now = time.max(*now);
        let is_alarm_due = alarm.take_if(|alarm| *alarm <= *now).is_some();
        if is_alarm_due && !self.prepare_call_or_skip(0, entry) {
            M::call_wake(&mut self.state, &mut self.context)?;
            self.history.note_wake(self.context.index, self.context.setting.time);
            self.finish_call();
        }
        Ok(())
    }

    /// Applies the commands of a new request, and appends their results to the outcome.
    fn execute(&mut self, commands: Items<'_>, entry: &[u8]) -> Result<(), Stop> {
        for (place, command) in (1..).zip(commands) {
            let is_skipped = self.prepare_call_or_skip(place, entry);
            let (false, Item::Value(command)) = (is_skipped, command) else {
                Item::Unreadable.put(&mut self.outcome);
                continue;
            };
            // A leader could read this command, so the other servers apply it. Refusing it here
            // would make the states diverge.
            let command =
                decode(command).map_err(|why| unreadable::<M>(self.context.index, &why))?;
            let reply = M::call_apply(&mut self.state, command, &mut self.context);
            wire::put_result(&reply.map_err(Stop::Failed)?, &mut self.outcome);
            self.finish_call();
            if self.outcome.len() >= FULL_OUTCOME_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// Migrates the state to each version up to this one, and writes the outcome.
    fn raise(&mut self, version: u32, entry: &[u8]) -> Result<(), Stop> {
        check_version::<M>(version).map_err(Stop::Foreign)?;
        let first = self.context.version();
        while self.context.version() < version {
            let Self { state, context, factory, .. } = self;
            let before = context.setting;
            context.setting.version = before.version + 1;
            context.refusal = None;
            let migrated = factory.controls.pause_for(|| M::call_migrate(state, context, factory));
            migrated.map_err(Stop::Failed)?;
            if let Some(reason) = context.refusal.take() {
                context.setting = before;
                // If the entry has changed nothing, a replay must skip it: an earlier binary lacks
                // the migration, and a later one may have a migration that succeeds.
                if before.version == first {
                    factory.controls.skips.add(&[Skip::new(context.index, 1, entry)]);
                }
                Outcome::NotUnderstood.put(&mut self.outcome);
                let text =
                    format!("the migration to version {} failed: {reason}", before.version + 1);
                self.outcome.extend(text.bytes());
                return Ok(());
            }
            self.history.note_raise(context.index, context.setting.time, context.version());
            self.finish_call();
        }
        Outcome::done(self.context.index).put(&mut self.outcome);
        Ok(())
    }

    /// Returns the text to append to the message of a panic or an error. It says which call of this
    /// entry has failed, and what to do.
    #[cold]
    pub(crate) fn explain(&self, entry: &[u8], is_panic: bool) -> String {
        let index = self.context.index;
        let name = M::NAME;
        let call = describe::call::<M>(entry, self.place);
        let advice =
            self.factory.controls.skips.advice(Skip::new(index, self.place, entry), is_panic);
        format!("; `{name}` was applying entry {index}, {call}{advice}")
    }
}

/// Fails if the cluster is at a version that this binary does not know.
pub fn check_version<M: AnyMachine>(in_force: u32) -> Result<(), String> {
    let name = M::NAME;
    let own = M::VERSION;
    (in_force <= own).then_some(()).ok_or_else(|| {
        format!(
            "version {in_force} of `{name}` is active, but this binary has version {own}. A \
             cluster cannot roll back after its version was raised: start a binary of version \
             {in_force} or later. No data is lost"
        )
    })
}

/// Fails if the cluster is at an edition that this binary does not know.
fn check_edition<M: AnyMachine>(active: u32) -> Result<(), String> {
    if active <= M::EDITION {
        return Ok(());
    }
    Err(format!(
        "edition {active} of `{}` is active, but this binary supports edition {}: build it with a \
         later jangada. No data is lost",
        M::NAME,
        M::EDITION
    ))
}

#[cold]
fn unreadable<M: AnyMachine>(index: Index, reason: &str) -> Stop {
    Stop::Foreign(format!(
        "this binary cannot read entry {index} of the state machine `{}` ({reason}): another \
         version wrote the entry. Start a binary that can read it; no data is lost. When you add \
         a command, increase `VERSION`, so that the cluster refuses the command until all nodes \
         support it",
        M::NAME
    ))
}
