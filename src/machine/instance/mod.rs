//! An [`Instance`] is one server's copy of a state machine, in memory or on disk. It decodes
//! entries and queries, filters out repeated requests, calls the application's code, and encodes
//! the results.
//!
//! - The *outcome* of an entry is its encoded result.
//! - One entry can cause several *calls* into the application's code: first `wake`, if the alarm is
//!   due, and then one call for each command or migration. An operator can list a call that fails
//!   as a `Skip`, so that the server leaves it out.
//! - The *setting* is the replicated data that jangada keeps beside the application's state, such
//!   as the active version, the time and the alarm.
//! - The *edition*, also part of the setting, is like a second version number. It selects the rules
//!   by which a state machine that comes with jangada, such as SQLite, applies entries.
//!
//! Before a leader logs an entry, it replaces the commands that it cannot decode by a placeholder,
//! which all servers refuse. So a server that cannot decode a committed command stops: other
//! servers apply that command, and refusing it would make this server's state diverge.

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
/// The position of the call of `wake` among the calls that an entry causes.
const WAKE_PLACE: usize = 0;
/// The position of the migration among the calls of an entry that raises the version.
const MIGRATION_PLACE: usize = 1;

/// A state with its sessions, its version and its time.
pub(crate) struct Instance<M: AnyMachine> {
    pub(crate) state: M::State,
    pub(crate) sessions: SessionTable,
    pub(crate) factory: MachineFactory<M>,
    /// The latest applied changes, from which this server answers watches.
    pub(crate) history: History,
    context: Context<M>,
    /// The outcome of the last entry.
    outcome: Vec<u8>,
    /// The session and the serial number of the last entry, if it was a new request.
    last_executed: Option<(u64, u64)>,
    /// How many calls into the application's code the last entry has made.
    calls: u64,
    /// The position of the latest call in its entry, for error messages: 0 for `wake`, 1 for the
    /// first command or the migration, 2 for the second command, and so on. A `Skip` counts in the
    /// same way.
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
        let context = Context::of(Setting::default());
        let has_no_sessions = true;
        factory.controls.publish(context.setting, has_no_sessions);
        Self {
            state,
            sessions: SessionTable::default(),
            factory,
            history: History::default(),
            context,
            outcome: Vec::new(),
            last_executed: None,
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
        // Reuse the buffer, but release the excess memory after an unusually large outcome.
        self.outcome.clear();
        self.outcome.shrink_to(2 * FULL_OUTCOME_BYTES);

        match catch_unwind(AssertUnwindSafe(|| self.interpret(index, entry))) {
            Ok(done) => done?,
            Err(panic) => panic!("{}{}", panic_text(&*panic), self.explain(entry, true)),
        }

        // Tell the server's thread about any new version or alarm, which a leader must act on.
        self.factory.controls.publish(self.context.setting, self.sessions.is_empty());
        Ok(self.calls)
    }

    /// Applies one entry, and writes its outcome to `self.outcome`.
    fn interpret(&mut self, index: Index, entry: &[u8]) -> Result<(), Stop> {
        // Handle the optional prefixes that the leader has put before the client's message: a
        // minimum for `Context::index`, and the time.
        let mut message = entry;
        if let Some((min_index, rest)) = wire::split_index(entry) {
            self.renumber(min_index);
            message = rest;
        }
        if let Some(time) = wire::time_of(message) {
            self.advance_clock(time, entry).map_err(Stop::Failed)?;
        }

        let outcome = match Message::parse(message) {
            Some(Message::Request { session, serial, commands }) => {
                // Execute only a new request. For any other, `admit` writes the whole outcome: the
                // saved outcome of a repeated request, or a refusal.
                let is_new = self.sessions.admit(index, session, serial, &mut self.outcome);
                if is_new {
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
                if self.sessions.is_empty() {
                    if let Some(version) = bootstraps_at {
                        check_version::<M>(version).map_err(Stop::Foreign)?;
                        self.context.setting.version = self.context.version().max(version);
                    }
                    self.raise_edition(message)?;
                }
                self.sessions.open(index);
                Outcome::done(index)
            }
            Some(Message::Open { .. }) => Outcome::WrongMachine,
            // A tick has no command. It carries only the time, which was handled above, and perhaps
            // a new edition.
            Some(Message::Tick) => {
                self.raise_edition(message)?;
                Outcome::done(index)
            }
            Some(Message::Raise(version)) => {
                let is_skipped = self.prepare_call_or_skip(MIGRATION_PLACE, entry);
                if !is_skipped {
                    return self.raise(version, entry);
                }
                Outcome::NotUnderstood
            }
            // The audit entry only marks the index at which nodes compare their records.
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

    /// Makes the entry numbers that the application sees jump ahead to at least `min_index`. After
    /// a salvage or the restore of a backup, that keeps the application from seeing a number of the
    /// earlier cluster again.
    ///
    /// The application sees `Context::index`, which is the log index plus an offset. For example,
    /// at log index 10, a `min_index` of 1,000 raises the offset to 990.
    #[cold]
    fn renumber(&mut self, min_index: u64) {
        let Context { setting, index, .. } = &mut self.context;
        setting.offset = setting.offset.max(min_index.saturating_sub(index.0));
        self.factory.controls.note_renumbered(*index);
    }

    /// Records `place` as the position of the next call into the application's code. Returns `true`
    /// if that call is on the server's list of skips, and so must not be made.
    #[inline]
    fn prepare_call_or_skip(&mut self, place: usize, entry: &[u8]) -> bool {
        self.place = place;
        // The application counts an entry's commands from 0, whereas `place` counts them from 1.
        self.context.place = place.saturating_sub(1);
        self.factory.controls.skips.has(self.context.index, place, entry)
    }

    /// Counts a completed call, and shows the new state to a simulation's observer, if there is
    /// one.
    fn finish_call(&mut self) {
        self.calls += 1;
        self.factory.observe(&self.state);
    }

    /// Advances the clock to the time of an entry, and wakes the state machine if its alarm is due.
    fn advance_clock(&mut self, time: u64, entry: &[u8]) -> DiskResult {
        let Setting { time: now, alarm, .. } = &mut self.context.setting;
        *now = time.max(*now);
        let is_alarm_due = alarm.is_some_and(|alarm_time| alarm_time <= *now);
        if !is_alarm_due {
            return Ok(());
        }

        // An alarm fires only once, even if the call of `wake` is skipped.
        *alarm = None;
        let is_skipped = self.prepare_call_or_skip(WAKE_PLACE, entry);
        if !is_skipped {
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
            let command = match command {
                Item::Value(bytes) if !is_skipped => bytes,
                // The command is skipped, or the leader has replaced it by a placeholder.
                _ => {
                    Item::Unreadable.put(&mut self.outcome);
                    continue;
                }
            };

            // Stop the server if this binary cannot decode the command. The leader could decode it,
            // so other servers apply it, and refusing it here would make the states diverge.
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

    /// Migrates the state one version at a time, up to `version`, and writes the outcome. If the
    /// application refuses a migration, the state stays at the last version that it has reached.
    fn raise(&mut self, version: u32, entry: &[u8]) -> Result<(), Stop> {
        check_version::<M>(version).map_err(Stop::Foreign)?;
        let initial_version = self.context.version();
        while self.context.version() < version {
            let Self { state, context, factory, .. } = self;
            let before = context.setting;
            context.setting.version = before.version + 1;
            context.refusal = None;
            // A migration may take long. `pause_for` tells the server that this is no stall.
            let migrated = factory.controls.pause_for(|| M::call_migrate(state, context, factory));
            migrated.map_err(Stop::Failed)?;

            // If the application has called `refuse_migration`, go back to the previous setting.
            if let Some(reason) = context.refusal.take() {
                context.setting = before;

                // If the first migration of this entry was refused, the entry has changed nothing.
                // The same must be true when another binary replays the log. But an earlier binary
                // would lack the migration, and in a later binary the migration might succeed. So
                // record a skip, which makes every replay leave the migration out.
                if before.version == initial_version {
                    factory.controls.skips.add(&[Skip::new(context.index, MIGRATION_PLACE, entry)]);
                }

                // A refused migration is encoded as `NotUnderstood`, followed by the reason.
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
    /// entry has failed, and what to do. `is_panic` is `true` if the call has panicked, and `false`
    /// if it has returned an error.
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

/// Fails if the cluster's active version, `in_force`, is newer than this binary supports.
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

/// Fails if the cluster's `active` edition is newer than this binary supports.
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

/// Returns the error that stops a server whose binary cannot decode the entry at `index`.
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
