//! A [`Watch`] delivers the changes of a state machine in the order of the log. It fetches them a
//! page at a time from the history that each server keeps, and decodes them into [`Change`]s.
//!
//! A page consists of *pieces*. A call of the state machine's `wake` is one piece, and so is a
//! raise of its version. An applied command is two pieces: the command, and then its reply.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use jangada_engine::Response;
use jangada_raft::Index;

use super::Client;
use super::driver::Kind;
use super::waiters::Topic;
use crate::error::Error;
use crate::instance::history::{self, Content, Cursor, Page, Piece};
use crate::machine::any::AnyMachine;
use crate::value::decode;

/// A change that was applied to a state machine with the command type `C` and the reply type `R`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Change<C, R> {
    /// The index of the change's log entry. An entry can have several changes, or none.
    pub index: u64,
    /// Whether this is the last change of its log entry. To resume after a restart, store the index
    /// of such a change together with the results of processing it, and watch from the next index.
    pub is_last_of_entry: bool,
    /// The [time](crate::Context::time) at which the change was applied, if the state machine uses
    /// time.
    pub time: Option<Duration>,
    /// What was applied.
    pub kind: ChangeKind<C, R>,
}

/// The kind of a [`Change`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ChangeKind<C, R> {
    /// A command was applied. If the state machine has refused it, the reply says so.
    #[non_exhaustive]
    Command {
        /// The command.
        command: C,
        /// What the state machine has replied.
        reply: R,
        /// The command's [position](crate::Context::place) in its log entry.
        place: usize,
    },
    /// The state machine was [woken](crate::Machine::wake).
    Wake,
    /// The active version was raised, and the state was [migrated](crate::Machine::migrate).
    #[non_exhaustive]
    Raise {
        /// The active version from here on.
        version: u32,
    },
}

pub(super) type ChangeOf<M> = Change<<M as AnyMachine>::Command, <M as AnyMachine>::Reply>;
/// The future of a request for a page.
type Fetch = Pin<Box<dyn Future<Output = Result<Response, Error>> + Send + Sync>>;

/// The changes of a state machine, each once and in the order of the log. Created by
/// [`Client::watch`].
///
/// It is also a [`Stream`], which ends after any error but [`Error::ResultLost`].
#[must_use = "a watch does nothing until it is asked for a change"]
pub struct Watch<M: AnyMachine> {
    pub(super) client: Client<M>,
    /// The position of the first piece that has not been fetched.
    next: Cursor,
    /// The log index at which the last page was read. The next fetch waits for a later entry.
    ///
    /// It is `None` if the next fetch need not wait: before the first page, and after a page that
    /// the server has cut short because it was full.
    seen: Option<Index>,
    /// The request for the next page, while it is in flight.
    fetch: Option<Fetch>,
    /// The pieces that were fetched, but not delivered yet.
    pieces: VecDeque<Piece>,
    /// The command whose reply is the next piece, and the command's position in its entry.
    command: (Bytes, usize),
    /// Whether the stream or the iterator has returned its final error.
    pub(super) has_ended: bool,
}

impl<M: AnyMachine> Watch<M> {
    pub(super) fn new(client: Client<M>, from: u64) -> Self {
        Self {
            client,
            // Log indexes begin at 1.
            next: Cursor { index: from.max(1), piece: 0 },
            seen: None,
            fetch: None,
            pieces: VecDeque::new(),
            command: (Bytes::new(), 0),
            has_ended: false,
        }
    }

    /// Returns the next change. This method waits indefinitely, even while the cluster has no
    /// leader. If the future is dropped, no change is lost.
    ///
    /// # Errors
    /// - [`Error::Behind`] if no server that responds has the next change any more.
    /// - [`Error::NotUnderstood`] if all servers that respond run release 0.1.0 (2026-12-26).
    /// - [`Error::Stopped`] if the node of the client has stopped.
    /// - [`Error::ResultLost`] in place of a command that this binary cannot read, or whose reply
    ///   is lost. Only after this error does the next call continue to the change that follows.
    pub async fn recv(&mut self) -> Result<ChangeOf<M>, Error> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<ChangeOf<M>, Error>> {
        loop {
            // Deliver the next change from the pieces that were already fetched.
            while let Some(piece) = self.pieces.pop_front() {
                if let Some(change) = self.change(piece).transpose() {
                    return Poll::Ready(change);
                }
            }

            // Fetch another page. The request is stored in the watch, so that it continues even if
            // the caller drops the future of `recv`.
            let fetch = self.fetch.get_or_insert_with(|| {
                let client = self.client.clone();
                let query = history::page_from(M::NAME, self.next);
                let kind = Kind::Wait(Topic::History, client.reads_at, self.seen);
                Box::pin(async move { client.send(query.into(), |_| Ok(()), kind).await })
            });
            let page = ready!(fetch.as_mut().poll(context));
            self.fetch = None;
            self.take_page(&page?)?;
        }
    }

    /// Stores the pieces of a fetched page, and moves the cursor past them.
    fn take_page(&mut self, Response { index, answer }: &Response) -> Result<(), Error> {
        let (pieces, is_complete) = match decode(answer).map_err(|_| Error::NotUnderstood)? {
            Page::Pieces { pieces, is_complete } => (pieces, is_complete),
            Page::Behind { oldest } => return Err(Error::Behind { next: self.next.index, oldest }),
        };

        // If the server has cut the page short, continue after the page's last piece. Otherwise the
        // page covers all entries up to `index`, so continue at the next entry.
        let after_page = match pieces.last() {
            Some(Piece { at, .. }) if !is_complete => Cursor { piece: at.piece + 1, ..*at },
            _ => Cursor { index: index.0 + 1, piece: 0 },
        };
        self.next = self.next.max(after_page);
        self.seen = is_complete.then_some(*index);
        self.pieces = pieces.into();
        Ok(())
    }

    /// Returns the change that a piece completes. For a command, this saves the command and returns
    /// `None`, because its reply is in the next piece.
    fn change(&mut self, piece: Piece) -> Result<Option<ChangeOf<M>>, Error> {
        let Piece { at: Cursor { index, .. }, time, is_last_of_entry, content } = piece;
        let kind = match content {
            Content::Wake => ChangeKind::Wake,
            Content::Raise(version) => ChangeKind::Raise { version },
            Content::Command { place, command } => {
                self.command = (command, place);
                return Ok(None);
            }
            Content::Reply(reply) => {
                let (command, place) = std::mem::take(&mut self.command);
                let lost =
                    |why| Error::ResultLost(format!("command {place} of entry {index}: {why}"));
                let unreadable = |why| lost(format!("this binary cannot decode it: {why}"));
                let missing_reply =
                    || lost("its reply is too large, or cannot be serialized".to_owned());
                let command = decode(&command).map_err(unreadable)?;
                let reply = decode(&reply.ok_or_else(missing_reply)?).map_err(unreadable)?;
                ChangeKind::Command { command, reply, place }
            }
        };

        // A time of 0 means that the log has no times.
        let time = (time > 0).then(|| Duration::from_millis(time));
        Ok(Some(Change { index, is_last_of_entry, time, kind }))
    }
}

/// Returns whether a watch's stream or iterator ends after `received`. It ends after any error but
/// `ResultLost`, because the next call would fail in the same way.
pub(super) fn is_last<T>(received: &Result<T, Error>) -> bool {
    !matches!(received, Ok(_) | Err(Error::ResultLost(_)))
}

impl<M: AnyMachine> Stream for Watch<M> {
    type Item = Result<ChangeOf<M>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let received = ready!(self.poll_recv(context));
        self.has_ended = is_last(&received);
        Poll::Ready(Some(received))
    }
}

impl<M: AnyMachine> fmt::Debug for Watch<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watch").field(&M::NAME).finish()
    }
}
