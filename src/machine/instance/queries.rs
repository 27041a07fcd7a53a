//! This module answers queries. A query changes nothing, so its panic or error goes to its caller,
//! and stops no server.
//!
//! The encoded response to a query is its *outcome*: a header, followed by *items*. There is one
//! item if the query succeeds, and up to three that describe a failure.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use jangada_engine::internal::{DetachedQuery, panic_text};
use jangada_raft::Index;

use super::Instance;
use crate::error::with_causes;
use crate::machine::any::AnyMachine;
use crate::machine::disk::DiskResult;
use crate::value::{decode, encode_checked};
use crate::wire::{self, Item, Message, Outcome};

/// The message of a panic or an error is truncated to this many characters for the caller.
const MAX_TEXT: usize = 1000;

impl<M: AnyMachine> Instance<M> {
    /// Answers a query of the application, or a watch's request for a page of the history, which is
    /// this server's record of its latest changes. Returns the encoded outcome.
    pub(crate) fn query(&self, query: &[u8]) -> Bytes {
        let mut outcome = Vec::new();
        match Message::parse(query) {
            Some(Message::Query { machine, mut query }) if machine == M::NAME.as_bytes() => {
                return outcome_of(|outcome| {
                    // A message without an item only checks that the cluster can be read.
                    let Some(item) = query.next() else { return Ok(()) };
                    match decode_query::<M>(item) {
                        Some(query) => {
                            let answer = M::call_query(&self.state, query)?;
                            put_answer::<M>(&answer, self.factory.controls.checks_answers, outcome);
                        }
                        None => Item::Unreadable.put(outcome),
                    }
                    Ok(())
                });
            }
            Some(Message::Query { .. }) => Outcome::WrongMachine.put(&mut outcome),
            // Anything else is a request for a page, or is refused as not understood.
            _ => self.history.answer(M::NAME, query, &mut outcome),
        }
        outcome.into()
    }

    /// Begins a long query. Returns a function that another thread can call to complete the query
    /// and get its outcome.
    pub(crate) fn detach_query(&self, bytes: &[u8]) -> DetachedQuery {
        // Either the application returns a function that completes the query, or the query ends
        // here, usually with an error. `early_outcome` is used only in the second case.
        let mut completion = None;
        let early_outcome = match Message::parse(bytes) {
            Some(Message::Query { machine, mut query }) if machine == M::NAME.as_bytes() => {
                outcome_of(|outcome| {
                    match query.next().and_then(decode_query::<M>) {
                        Some(query) => completion = Some(M::call_long_query(&self.state, query)?),
                        None => Item::Unreadable.put(outcome),
                    }
                    Ok(())
                })
            }
            _ => self.query(bytes),
        };

        let is_checked = self.factory.controls.checks_answers;
        Box::new(move || match completion {
            Some(complete) => outcome_of(|outcome| {
                complete().map(|answer| put_answer::<M>(&answer, is_checked, outcome))
            }),
            None => early_outcome,
        })
    }
}

/// Decodes the query in an item. Returns `None` if this binary cannot decode it.
fn decode_query<M: AnyMachine>(item: Item<'_>) -> Option<M::Query> {
    if let Item::Value(bytes) = item { decode(bytes).ok() } else { None }
}

/// Appends an answer to `outcome`. If `is_checked`, this first checks that the answer survives a
/// round trip through its encoding. If it does not, a failure with the reason is appended instead.
fn put_answer<M: AnyMachine>(answer: &M::Answer, is_checked: bool, outcome: &mut Vec<u8>) {
    if is_checked && let Err(reason) = encode_checked(answer) {
        // Here `TooLarge` says nothing about size. It is the code for `Error::ResultLost`.
        put_failure(&reason, Some(Item::TooLarge), outcome);
    } else {
        wire::put_result(answer, outcome);
    }
}

/// Builds the outcome of a query. It writes the header, and calls `append_answer` for the rest. If
/// that function fails or panics, the outcome describes the failure instead.
fn outcome_of(append_answer: impl FnOnce(&mut Vec<u8>) -> DiskResult) -> Bytes {
    let mut outcome = Vec::with_capacity(32);
    // A query is not logged, so its outcome always has the index 0.
    Outcome::done(Index(0)).put(&mut outcome);
    let header_length = outcome.len();

    // The code tells the client the kind of failure: `Unreadable` stands for an error that the
    // application has returned, and no code stands for a panic.
    let (text, code) = match catch_unwind(AssertUnwindSafe(|| append_answer(&mut outcome))) {
        Ok(Ok(())) => return outcome.into(),
        Ok(Err(error)) => (with_causes(&*error), Some(Item::Unreadable)),
        Err(panic) => (panic_text(&*panic), None),
    };

    // Drop any partly written answer.
    outcome.truncate(header_length);
    put_failure(&text, code, &mut outcome);
    outcome.into()
}

/// Appends the items that describe a failed query: `Unwritable`, the message `text`, and `code`.
///
/// The variant of `code` does not have its usual meaning. It only selects the client's error:
///
/// - `None` gives `Error::Panicked`.
/// - `TooLarge` gives `Error::ResultLost`.
/// - Any other item gives `Error::QueryFailed`.
fn put_failure(text: &str, code: Option<Item<'_>>, outcome: &mut Vec<u8>) {
    Item::Unwritable.put(outcome);
    Item::Value(format!("{text:.MAX_TEXT$}").as_bytes()).put(outcome);
    if let Some(code) = code {
        code.put(outcome);
    }
}
