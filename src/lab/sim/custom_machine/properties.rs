//! In the simulation of a custom state machine, the user can state properties that every command
//! must satisfy, in terms of the states before and after it. This module checks them by replaying a
//! run's log on two copies of the state machine, one of which stays a command behind the other.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::internal::panic_text;
use jangada_machine::internal::specimen::{Input, Specimen, decode};
use jangada_machine::{AnyMachine, DiskResult};

use super::run::{Finding, Inputs, PROPERTY};

/// What one command has done, for [`Simulation::property`](super::Simulation::property).
#[non_exhaustive]
pub struct Step<'a, M: AnyMachine> {
    /// The command.
    pub command: &'a M::Command,
    /// The reply to the command.
    pub reply: &'a M::Reply,
    /// The state before the command. If an alarm was due, the machine has been woken already.
    pub before: &'a M::State,
    /// The state after the command.
    pub after: &'a M::State,
    /// The [time](jangada_machine::Context::time) of the command, or zero if the machine does not
    /// use time.
    pub time: Duration,
    /// The log index of the command's entry.
    pub index: u64,
    /// The version of the state machine that was active when the command was applied.
    pub version: u32,
}

/// A user's condition that must hold for every command.
pub(super) type Property<M> = Arc<dyn Fn(&Step<'_, M>) -> bool + Send + Sync>;

/// Replays the inputs of a log, and checks the named properties on every command. Returns the first
/// failure, or `None` if all properties hold.
pub(super) fn check<M: AnyMachine>(
    properties: &[(String, Property<M>)],
    inputs: &Inputs<'_>,
) -> DiskResult<Option<Finding>> {
    // Two standalone copies of the state machine. `after` applies each input before the properties
    // are checked, and `before` catches up afterwards.
    let mut before = Specimen::<M>::new()?;
    let mut after = Specimen::<M>::new()?;
    for &(index, input) in inputs {
        // `take` applies the input. Only a command has a reply; an input may also advance the time
        // or activate a version.
        let reply = after.take(index, input)?;
        if let Some(reply) = reply
            && let Input::Command(_, command) = input
        {
            let step = Step {
                command: &decode(command)?,
                reply: &reply,
                before: before.state(),
                after: after.state(),
                time: after.time(),
                index: index.0,
                version: after.context().version(),
            };
            for (name, property) in properties {
                if let Some(failure) = step.check_property(name, property) {
                    return Ok(Some(failure));
                }
            }
        }
        before.take(index, input)?;
    }
    Ok(None)
}

impl<M: AnyMachine> Step<'_, M> {
    /// Checks one property. Returns a description of the failure if `holds` returns `false` or
    /// panics, and `None` otherwise.
    fn check_property(&self, name: &str, holds: &Property<M>) -> Option<Finding> {
        let panic_message = match catch_unwind(AssertUnwindSafe(|| holds(self))) {
            Ok(true) => return None,
            Ok(false) => String::new(),
            Err(panic) => format!("\n{}", panic_text(&*panic)),
        };

        let command = serde_json::to_string(self.command).unwrap_or_default();
        let reply = serde_json::to_string(self.reply).unwrap_or_else(|_| "its reply".to_owned());
        let mut text = format!("`propose {command}` returns {reply} at entry {}", self.index);
        if M::USES_TIME {
            text += &format!(", at the time {:.3} s", self.time.as_secs_f64());
        }
        if M::VERSION > 1 {
            text += &format!(", while version {} is active", self.version);
        }
        Some(Finding { property: format!("{PROPERTY}\"{name}\""), text: text + &panic_message })
    }
}

impl<M: AnyMachine> fmt::Debug for Step<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut step = f.debug_struct("Step");
        step.field("index", &self.index).field("time", &self.time);
        step.field("version", &self.version).finish_non_exhaustive()
    }
}
