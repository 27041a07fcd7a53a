//! The runner keeps its latest file commands and their outcomes. The browser laboratory displays
//! them next to the client, and `why` searches them for the call that failed.

use std::cell::RefCell;
use std::collections::VecDeque;

use jangada_engine::Clock;
use jangada_raft::{ServerId, Time};
use jangada_script::internal::FileCommand;

use super::failure::Failure;
use super::record::CommandOutcome;

/// The maximum number of calls that are kept. The oldest call is discarded first.
const MAX_CALLS: usize = 20;

/// A file command of a scenario or of the prompt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShownCall {
    /// The sequence number of the call within the run, starting at 1.
    pub number: u64,
    /// The command that was sent.
    pub command: FileCommand,
    /// The server that the command is directed at, or `None` if the client may contact any server.
    pub server: Option<ServerId>,
    /// When the call began.
    pub began: Time,
    /// When the call ended, or `None` while it waits for its answer.
    pub ended: Option<Time>,
    /// Whether the command was carried out. `None` while the call waits, or if its outcome is
    /// unknown.
    pub done: Option<bool>,
    /// A description of the result, or the error message. It is empty while the call waits.
    pub text: String,
}

/// The latest calls, oldest first.
#[derive(Default)]
pub(super) struct ShownCalls(VecDeque<ShownCall>);

/// A guard for a call that waits for its answer. Dropping it records the end of the call. If `end`
/// was not called before, the call counts as interrupted, with an unknown outcome.
pub(super) struct OpenCall<'a> {
    calls: &'a RefCell<ShownCalls>,
    number: u64,
    clock: Clock,
    /// The value that `ShownCall::done` gets when the guard is dropped.
    done: Option<bool>,
    /// The value that `ShownCall::text` gets when the guard is dropped.
    text: String,
}

impl ShownCalls {
    /// Adds a call that begins now to `calls`. Returns a guard that records the end of the call.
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

        all.push_back(ShownCall {
            number,
            command: command.clone(),
            server,
            began: clock.now(),
            ended: None,
            done: None,
            text: String::new(),
        });
        OpenCall { calls, number, clock, done: None, text: "interrupted".to_owned() }
    }

    pub(super) fn latest(&self) -> Vec<ShownCall> {
        self.0.iter().cloned().collect()
    }
}

impl OpenCall<'_> {
    /// Stores the result of the call, which becomes visible when the guard is dropped.
    pub(super) fn end(&mut self, result: &Result<String, Failure>) {
        let is_unknown = CommandOutcome::of(result) == CommandOutcome::Unknown;
        self.done = if is_unknown { None } else { Some(result.is_ok()) };
        self.text = match result {
            Ok(description) => description.clone(),
            Err(failure) => failure.to_string(),
        };
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let ShownCalls(all) = &mut *self.calls.borrow_mut();
        if let Some(call) = all.iter_mut().find(|call| call.number == self.number) {
            call.ended = Some(self.clock.now());
            call.done = self.done;
            call.text = std::mem::take(&mut self.text);
        }
    }
}
