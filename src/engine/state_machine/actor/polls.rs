//! Holds the long polls with which the clients of a typed machine wait for the next applied entry.
//! A poll is answered with an index alone, so the machine never sees it.

use std::time::Duration;

use actix::prelude::AsyncContext;
use bytes::Bytes;
use easy_ext::ext;
use jangada_net::{CallError, Response};
use jangada_raft::{Index, Refusal};

use super::{Base, Context, StateMachineActor};
use crate::call::{Reply, answer};
use crate::messages::Query;

/// The longest that a poll is held. That is less than a client waits for one server, and frees the
/// polls that their clients have abandoned.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// Most polls that are held.
const MAX_POLLS: usize = 1 << 16;
/// How a poll begins, which is a query of kind 4 in the format of typed machines. An index follows,
/// in eight bytes, the least significant first.
const HEAD: [u8; 3] = [0x7f, 1, 4];

#[derive(Default)]
pub(super) struct Polls {
    /// Whether the machine is a typed one. To any other, the bytes of a poll may mean something
    /// else.
    are_known: bool,
    held: Vec<Reply>,
    /// The last entry that was applied when the first of them came.
    seen: Index,
    has_timer: bool,
}

impl Polls {
    pub(super) fn new(are_known: bool) -> Self {
        Self { are_known, ..Self::default() }
    }

    /// Returns the entry after which a query waits for another, if it is a poll.
    #[inline]
    pub(super) fn parse(&self, query: &[u8]) -> Option<Index> {
        let index = query.strip_prefix(&HEAD).filter(|_| self.are_known)?;
        Some(Index(u64::from_le_bytes(index.try_into().ok()?)))
    }
}

/// The methods of [`StateMachineActor`] that are for the other crates, and not for programs.
#[ext(StateMachineActorExt)]
pub impl StateMachineActor {
    /// Returns the query that a server of a typed machine holds until it has applied a later entry
    /// than this, or for a second. The answer is empty, and has the index of a committed entry.
    fn poll_after(index: Index) -> Bytes {
        [&HEAD[..], &index.0.to_le_bytes()].concat().into()
    }
}

impl Base {
    /// Answers a poll at once if an entry after this one is known to be committed, and else holds
    /// it.
    pub(super) fn take_poll(&mut self, query: Query, after: Index, ctx: &mut Context) {
        let applied = self.shared.applied();
        let index = query.index.max(applied);
        if index > after {
            return answer(query.reply, Ok(Response { index, answer: Bytes::new() }));
        }
        if self.polls.held.len() >= MAX_POLLS {
            return answer(query.reply, Err(CallError::Refused(Refusal::Busy)));
        }
        if self.polls.held.is_empty() {
            self.polls.seen = applied;
        }
        self.polls.held.push(query.reply);
        if !std::mem::replace(&mut self.polls.has_timer, true) {
            ctx.run_later(MAX_HOLD, |actor, _| {
                actor.base().polls.has_timer = false;
                actor.base().answer_polls();
            });
        }
    }

    /// Answers the polls if an entry has been applied since they came.
    #[inline]
    pub(super) fn release_polls(&mut self) {
        if !self.polls.held.is_empty() && self.shared.applied() > self.polls.seen {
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
