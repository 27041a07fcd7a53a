//! A server answers each call that it has received through a [`Caller`], which sends exactly one
//! result back over the call's connection.

use std::fmt;
use std::sync::Arc;

use super::outbox::Outbox;
use crate::handshake::Role;
use crate::{CallError, Response};

/// The sender of a received call, waiting for the answer. Dropping this without an answer answers
/// that the outcome is unknown.
pub struct Caller {
    from: Arc<Role>,
    number: u64,
    outbox: Option<Arc<Outbox>>,
}

impl Caller {
    pub(super) fn new(from: Arc<Role>, number: u64, outbox: Arc<Outbox>) -> Self {
        Self { from, number, outbox: Some(outbox) }
    }

    /// Who sent the call.
    pub fn from(&self) -> &Role {
        &self.from
    }

    /// Sends the answer. It is lost if the connection has broken since.
    pub fn answer(mut self, answer: Result<Response, CallError>) {
        if let Some(outbox) = self.outbox.take() {
            outbox.push_answer(self.number, answer);
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if let Some(outbox) = self.outbox.take() {
            outbox.push_answer(self.number, Err(CallError::Unknown));
        }
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Caller({}, call {})", self.from, self.number)
    }
}
