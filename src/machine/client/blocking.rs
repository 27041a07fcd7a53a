//! The client for threads without an executor.

use std::fmt;
use std::time::Duration;

use jangada_actors::{Consistency, block_on};

use super::Client;
use crate::error::Error;
use crate::machine::AnyMachine;

/// A [`Client`] whose calls block their thread; from [`Client::blocking`]. It works inside a
/// runtime, too, whose other tasks on that thread then wait.
pub struct BlockingClient<M: AnyMachine>(pub(super) Client<M>);

impl<M: AnyMachine> BlockingClient<M> {
    /// As [`Client::propose`].
    ///
    /// # Errors
    /// As [`Error`] says.
    pub fn propose(&self, command: M::Command) -> Result<M::Reply, Error> {
        self.wait(self.0.propose(command))
    }

    /// As [`Client::query`].
    ///
    /// # Errors
    /// As [`Error`] says.
    pub fn query(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.wait(self.0.query(query))
    }

    /// As [`Client::query_with`].
    ///
    /// # Errors
    /// As [`Error`] says.
    pub fn query_with(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<M::Answer, Error> {
        self.wait(self.0.query_with(query, consistency))
    }

    /// As [`Client::with_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if self.0.driver.is_on_this_thread() {
            return Err(Error::WouldDeadlock);
        }
        block_on(call)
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
