//! Handles long polls, with which the clients of a typed state machine wait for the next applied
//! entry. A *typed* state machine is a custom one that is written with the traits of
//! `jangada-machine`, which define the wire format of its queries.
//!
//! A poll arrives as a query. Its response is only an index, so the actor responds by itself, and
//! the state machine never sees the poll.

use std::time::Duration;

use actix::prelude::AsyncContext;
use bytes::Bytes;
use easy_ext::ext;
use jangada_net::{CallError, Response};
use jangada_raft::{Index, Refusal};

use crate::messages::Query;
use crate::messages::call::{Reply, answer};
use crate::state_machine::{Base, Context, StateMachineActor};

/// The maximum time for which a poll is held. It is shorter than a client's timeout for one server,
/// so that the client does not give up first. The limit also frees the polls of clients that have
/// gone away.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// The maximum number of polls held at once.
const MAX_POLLS: usize = 1 << 16;
/// The prefix of a poll, which is a query of kind 4 in the wire format of typed state machines. An
/// index follows as a little-endian `u64`.
const POLL_PREFIX: [u8; 3] = [0x7f, 1, 4];

/// The long polls that wait for the next applied entry.
#[derive(Default)]
pub(crate) struct Polls {
    /// Whether the state machine is typed. For other state machines, the same bytes may be an
    /// ordinary query.
    is_typed: bool,
    /// The reply channels of the waiting polls.
    held: Vec<Reply>,
    /// The applied index when the oldest held poll arrived.
    applied_at_arrival: Index,
    /// Whether the timer that enforces `MAX_HOLD` is running.
    has_timer: bool,
}

impl Polls {
    pub(crate) fn new(is_typed: bool) -> Self {
        Self { is_typed, ..Self::default() }
    }

    /// If the query is a poll, returns the last index that its client has seen.
    #[inline]
    pub(crate) fn parse(&self, query: &[u8]) -> Option<Index> {
        if !self.is_typed {
            return None;
        }
        let index = query.strip_prefix(&POLL_PREFIX)?;
        Some(Index(u64::from_le_bytes(index.try_into().ok()?)))
    }
}

/// Methods of [`StateMachineActor`] for the other jangada crates. They are not a stable API.
#[ext(StateMachineActorExt)]
pub impl StateMachineActor {
    /// Builds a long poll for a typed state machine. The server holds it until an entry after
    /// `index` is applied, for at most a second. The response is empty, and carries a committed
    /// index.
    fn poll_after(index: Index) -> Bytes {
        [&POLL_PREFIX[..], &index.0.to_le_bytes()].concat().into()
    }
}

impl Base {
    /// Responds to a poll immediately if an entry after `after` is committed. Otherwise holds it.
    pub(crate) fn take_poll(&mut self, query: Query, after: Index, ctx: &mut Context) {
        let applied = self.shared.applied();
        // The entry at `query.index` is committed, even if it has not been applied here yet.
        let index = query.index.max(applied);
        if index > after {
            return answer(query.reply, Ok(Response { index, answer: Bytes::new() }));
        }
        if self.polls.held.len() >= MAX_POLLS {
            return answer(query.reply, Err(CallError::Refused(Refusal::Busy)));
        }

        if self.polls.held.is_empty() {
            self.polls.applied_at_arrival = applied;
        }
        self.polls.held.push(query.reply);

        // One timer serves all polls, so a later poll may be held for less than `MAX_HOLD`.
        if !self.polls.has_timer {
            self.polls.has_timer = true;
            ctx.run_later(MAX_HOLD, |actor, _| {
                actor.base().polls.has_timer = false;
                actor.base().answer_polls();
            });
        }
    }

    /// Responds to the held polls if an entry has been applied since they arrived.
    #[inline]
    pub(crate) fn release_polls(&mut self) {
        if !self.polls.held.is_empty() && self.shared.applied() > self.polls.applied_at_arrival {
            self.answer_polls();
        }
    }

    fn answer_polls(&mut self) {
        let index = self.shared.applied();
        for reply in self.polls.held.drain(..) {
            answer(reply, Ok(Response { index, answer: Bytes::new() }));
        }
    }
}
