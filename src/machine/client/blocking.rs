//! [`BlockingClient`] and [`BlockingWatch`] are for threads without an async executor. Each of
//! their methods runs its async counterpart, and blocks until that is done.

use std::fmt;
use std::time::Duration;

use jangada_engine::{Consistency, block_on};
use jangada_raft::ServerId;

use super::driver::Kind;
use super::watch::{ChangeOf, is_last};
use super::{Client, Watch};
use crate::error::Error;
use crate::machine::any::AnyMachine;

/// A [`Client`] whose calls block the calling thread, created by [`Client::blocking`]. It also
/// works inside an async runtime, but blocks the other tasks on that thread.
pub struct BlockingClient<M: AnyMachine>(pub(super) Client<M>);

/// A [`Watch`] whose calls block their thread. Created by [`BlockingClient::watch`].
///
/// It is also an [`Iterator`], which ends after any error but [`Error::ResultLost`].
#[must_use = "a watch does nothing until it is asked for a change"]
pub struct BlockingWatch<M: AnyMachine>(Watch<M>);

impl<M: AnyMachine> BlockingClient<M> {
    /// Proposes a command, and blocks until its reply arrives. See [`Client::propose`].
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail.
    pub fn propose(&self, command: M::Command) -> Result<M::Reply, Error> {
        self.wait(self.0.propose(command))
    }

    /// Returns the answer to a linearizable query. See [`Client::query`].
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail.
    pub fn query(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.wait(self.0.query(query))
    }

    /// Returns the answer to a long query, which the server runs on a separate thread so that it
    /// does not delay commands. See [`Client::long_query`].
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail.
    pub fn long_query(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.wait(self.0.long_query(query))
    }

    /// Returns the answer to a query with the given consistency. See [`Client::query_with`].
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail.
    pub fn query_with(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<M::Answer, Error> {
        self.wait(self.0.query_with(query, consistency))
    }

    /// Returns the answer to a query, and the index of the state that gave it. See
    /// [`Client::query_with_index`].
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail.
    pub fn query_with_index(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<(M::Answer, u64), Error> {
        self.wait(self.0.query_with_index(query, consistency))
    }

    /// Blocks until `is_wanted` accepts the answer to a query. See [`Client::wait_for`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Client::wait_for`].
    pub fn wait_for(
        &self,
        query: M::Query,
        is_wanted: impl FnMut(&M::Answer) -> bool,
    ) -> Result<M::Answer, Error> {
        self.wait(self.0.wait_for(query, is_wanted))
    }

    /// Like [`wait_for`](Self::wait_for), but returns `None` when the timeout expires.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Client::wait_for`].
    pub fn wait_for_timeout(
        &self,
        query: M::Query,
        timeout: Duration,
        is_wanted: impl FnMut(&M::Answer) -> bool,
    ) -> Result<Option<M::Answer>, Error> {
        self.wait_at_most(timeout, self.0.wait_for(query, is_wanted))
    }

    /// Follows the changes of the state machine, starting at the log index `from`. See
    /// [`Client::watch`].
    pub fn watch(&self, from: u64) -> BlockingWatch<M> {
        BlockingWatch(self.0.watch(from))
    }

    /// Follows the changes of the state machine from now on. See [`Client::watch_from_now`].
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail.
    pub fn watch_from_now(&self) -> Result<BlockingWatch<M>, Error> {
        self.wait(self.0.watch_from_now()).map(BlockingWatch)
    }

    /// Returns a clone whose queries are answered by `node`. See [`Client::with_reads_at`].
    #[must_use]
    pub fn with_reads_at(&self, node: impl Into<ServerId>) -> Self {
        Self(self.0.with_reads_at(node))
    }

    /// Returns a clone whose calls keep retrying until `timeout` has passed.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }

    /// Blocks until `call` completes. Fails with `Error::WouldDeadlock` if the current thread runs
    /// the client's background task (the driver) or the state machine, because the call could then
    /// never complete.
    fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if self.0.driver.needs_this_thread() {
            return Err(Error::WouldDeadlock);
        }
        block_on(call)
    }

    /// Like `wait`, but returns `None` after `timeout`. The calling thread has no async runtime to
    /// provide a timer. So this sends a `Kind::Sleep` call to the client's background task, which
    /// answers it after `timeout`.
    fn wait_at_most<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let timer = self.0.with_timeout(timeout);
        self.wait(async {
            tokio::select! {
                biased;
                done = call => done.map(Some),
                slept = timer.send(Vec::new(), |_| Ok(()), Kind::Sleep) => slept.map(|_| None),
            }
        })
    }
}

impl<M: AnyMachine> BlockingWatch<M> {
    /// Blocks until the next change, and returns it. See [`Watch::recv`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Watch::recv`].
    pub fn recv(&mut self) -> Result<ChangeOf<M>, Error> {
        self.0.client.blocking().wait(self.0.recv())
    }

    /// Like [`recv`](Self::recv), but returns `None` when the timeout expires. No change is lost
    /// then.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Watch::recv`].
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<ChangeOf<M>>, Error> {
        self.0.client.blocking().wait_at_most(timeout, self.0.recv())
    }
}

impl<M: AnyMachine> Iterator for BlockingWatch<M> {
    type Item = Result<ChangeOf<M>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.has_ended {
            return None;
        }
        let received = self.recv();
        // End the iteration after an error that would recur in every further call.
        self.0.has_ended = is_last(&received);
        Some(received)
    }
}

impl<M: AnyMachine> fmt::Debug for BlockingWatch<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BlockingWatch").field(&M::NAME).finish()
    }
}

impl<M: AnyMachine> Clone for BlockingClient<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: AnyMachine> fmt::Debug for BlockingClient<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BlockingClient").field(&M::NAME).finish()
    }
}
