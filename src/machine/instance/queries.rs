//! This module answers queries. A query changes nothing, so its panic or error goes to its caller,
//! and stops no server.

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
    /// Returns the outcome of a query.
    pub(crate) fn query(&self, query: &[u8]) -> Bytes {
        let mut outcome = Vec::new();
        match Message::parse(query) {
            Some(Message::Query { machine, mut query }) if machine == M::NAME.as_bytes() => {
                return outcome_of(|outcome| {
                    match query.next().map(read::<M>) {
                        Some(Some(query)) => {
                            let answer = M::call_query(&self.state, query)?;
                            put_answer::<M>(&answer, self.factory.controls.checks_answers, outcome);
                        }
                        Some(None) => Item::Unreadable.put(outcome),
                        None => {}
                    }
                    Ok(())
                });
            }
            Some(Message::Query { .. }) => Outcome::WrongMachine.put(&mut outcome),
            _ => self.history.answer(M::NAME, query, &mut outcome),
        }
        outcome.into()
    }

    /// Begins a long query. Returns a function that completes the query, and returns its outcome.
    pub(crate) fn detach_query(&self, bytes: &[u8]) -> DetachedQuery {
        let mut rest = None;
        let begun = match Message::parse(bytes) {
            Some(Message::Query { machine, mut query }) if machine == M::NAME.as_bytes() => {
                outcome_of(|outcome| {
                    match query.next().and_then(read::<M>) {
                        Some(query) => rest = Some(M::call_long_query(&self.state, query)?),
                        None => Item::Unreadable.put(outcome),
                    }
                    Ok(())
                })
            }
            _ => self.query(bytes),
        };
        let is_checked = self.factory.controls.checks_answers;
        Box::new(move || match rest {
            Some(rest) => outcome_of(|out| rest().map(|it| put_answer::<M>(&it, is_checked, out))),
            None => begun,
        })
    }
}

fn read<M: AnyMachine>(query: Item<'_>) -> Option<M::Query> {
    if let Item::Value(query) = query { decode(query).ok() } else { None }
}

/// Appends an answer to `outcome`. If `is_checked`, an answer that cannot be decoded again is
/// replaced by the reason.
fn put_answer<M: AnyMachine>(answer: &M::Answer, is_checked: bool, outcome: &mut Vec<u8>) {
    if is_checked && let Err(reason) = encode_checked(answer) {
        put_failure(&reason, Some(Item::TooLarge), outcome);
    } else {
        wire::put_result(answer, outcome);
    }
}

/// Returns an outcome with the item that `answer` appends, or else with its error or panic.
fn outcome_of(answer: impl FnOnce(&mut Vec<u8>) -> DiskResult) -> Bytes {
    let mut outcome = Vec::with_capacity(32);
    Outcome::done(Index(0)).put(&mut outcome);
    let head = outcome.len();
    let (text, kind) = match catch_unwind(AssertUnwindSafe(|| answer(&mut outcome))) {
        Ok(Ok(())) => return outcome.into(),
        Ok(Err(error)) => (with_causes(&*error), Some(Item::Unreadable)),
        Err(panic) => (panic_text(&*panic), None),
    };
    outcome.truncate(head);
    put_failure(&text, kind, &mut outcome);
    outcome.into()
}

/// Appends a failure: `Unwritable`, the message, and an item that serves as a code. The client
/// reads no code as `Error::Panicked`, `TooLarge` as `Error::ResultLost`, and any other as
/// `Error::QueryFailed`.
fn put_failure(text: &str, kind: Option<Item<'_>>, outcome: &mut Vec<u8>) {
    Item::Unwritable.put(outcome);
    Item::Value(format!("{text:.MAX_TEXT$}").as_bytes()).put(outcome);
    if let Some(kind) = kind {
        kind.put(outcome);
    }
}
