//! The runner keeps its latest file commands and their outcomes. The browser laboratory displays
//! them next to the client, and `why` searches them for the call that failed.

use std::cell::RefCell;
use std::collections::VecDeque;

use jangada_engine::Clock;
use jangada_raft::{ServerId, Time};
use jangada_script::internal::FileCommand;

use super::failure::Failure;
use super::record::CommandOutcome;

/// The most calls that are kept.
const MAX_CALLS: usize = 20;

/// A file command of a scenario or of the prompt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShownCall {
    /// Counts the calls of the run, from 1.
    pub number: u64,
    /// What was asked for.
    pub command: FileCommand,
    /// The only server that is asked.
    pub server: Option<ServerId>,
    /// When the call began.
    pub began: Time,
    /// When the call ended, unless it still waits.
    pub ended: Option<Time>,
    /// Whether it was carried out, if that is known.
    pub done: Option<bool>,
    /// The result, or why there is none.
    pub text: String,
}

#[derive(Default)]
pub(super) struct ShownCalls(VecDeque<ShownCall>);

/// A guard for a call that waits for its answer. Dropping it records the end of the call. If `end`
/// was not called before, the call counts as interrupted, with an unknown outcome.
pub(super) struct OpenCall<'a> {
    calls: &'a RefCell<ShownCalls>,
    number: u64,
    clock: Clock,
    /// The values for the fields `done` and `text` of the `ShownCall`.
    outcome: (Option<bool>, String),
}

impl ShownCalls {
    pub(super) fn begin<'a>(
        calls: &'a RefCell<Self>,
        command: &FileCommand,
        server: Option<ServerId>,
        clock: Clock,
    ) -> OpenCall<'a> {
        let Self(all) = &mut *calls.borrow_mut();
        let number = all.back().map_or(1, |last| last.number + 1);
        if all.len() == MAX_CALLS {
            all.pop_front();
        }
        let command = command.clone();
        let began = clock.now();
        let text = String::new();
        all.push_back(ShownCall { number, command, server, began, ended: None, done: None, text });
        OpenCall { calls, number, clock, outcome: (None, "interrupted".to_owned()) }
    }

    pub(super) fn latest(&self) -> Vec<ShownCall> {
        self.0.iter().cloned().collect()
    }
}

impl OpenCall<'_> {
    pub(super) fn end(&mut self, done: &Result<String, Failure>) {
        let known = CommandOutcome::of(done) != CommandOutcome::Unknown;
        let text = done.as_ref().map_or_else(Failure::to_string, String::clone);
        self.outcome = (known.then_some(done.is_ok()), text);
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let ShownCalls(all) = &mut *self.calls.borrow_mut();
        if let Some(call) = all.iter_mut().find(|call| call.number == self.number) {
            call.ended = Some(self.clock.now());
            (call.done, call.text) = std::mem::take(&mut self.outcome);
        }
    }
}
