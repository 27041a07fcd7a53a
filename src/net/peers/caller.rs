//! A server answers each call that it has received through a [`Caller`], which sends exactly one
//! result back over the call's connection.

use std::fmt;
use std::net::IpAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use easy_ext::ext;

use super::outbox::Outbox;
use crate::handshake::Role;
use crate::{CallError, Response};

/// The handle for answering a received call. If it is dropped without an answer, the sender is told
/// that the outcome is unknown.
pub struct Caller {
    from: Arc<Origin>,
    /// The number of the call, which the answer repeats.
    number: u64,
    /// The send queue of the call's connection; `None` once the call has been answered.
    outbox: Option<Arc<Outbox>>,
    is_revoked: Option<RevocationCheck>,
}

/// Returns whether the sender's access has been revoked since the call arrived.
type RevocationCheck = Box<dyn Fn() -> bool + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// What is known of the other end of an accepted connection.
pub struct Origin {
    /// The identity that it claims.
    pub role: Role,
    /// The address from which it has connected.
    pub address: IpAddr,
    /// How it has proved that it may connect.
    pub proof: Proof,
    /// Whether its access was revoked. Its next call then closes the connection.
    pub(super) is_expelled: AtomicBool,
}

/// Why a connection was admitted.
pub enum Proof {
    /// The other end has the certificate of its role.
    Certificate,
    /// The other end has shown this token.
    Token(String),
    /// This server requires no authentication.
    Nothing,
}

/// The methods of [`Caller`] that only the other crates of the workspace may use.
#[ext(CallerExt)]
pub impl Caller {
    /// Returns what is known of the sender.
    fn origin(&self) -> &Origin {
        &self.from
    }

    /// Withholds the response to a read if `is_revoked` returns `true` when the response is ready.
    /// The sender then gets `CallError::Unreachable` instead.
    fn withhold_if(&mut self, is_revoked: RevocationCheck) {
        self.is_revoked = Some(is_revoked);
    }

    /// Refuses the call, and marks the connection so that it is closed when the next call arrives.
    fn expel(self) {
        self.from.is_expelled.store(true, Ordering::Relaxed);
        self.answer(Err(CallError::Unreachable));
    }
}

impl Caller {
    pub(super) fn new(from: Arc<Origin>, number: u64, outbox: Arc<Outbox>) -> Self {
        Self { from, number, outbox: Some(outbox), is_revoked: None }
    }

    /// Returns the identity of the call's sender.
    pub fn from(&self) -> &Role {
        &self.from.role
    }

    /// Sends the answer. It is lost if the connection has broken since.
    pub fn answer(mut self, answer: Result<Response, CallError>) {
        let is_revoked = self.is_revoked.take().is_some_and(|check| check());
        let answer = if is_revoked { Err(CallError::Unreachable) } else { answer };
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
        write!(f, "Caller({}, call {})", self.from.role, self.number)
    }
}

#[cfg(test)]
mod tests {
    use jangada_raft::{Index, ServerId};

    use super::super::outbox::Batch;
    use super::*;
    use crate::packet::{Frame, Packet};

    #[tokio::test]
    async fn a_response_is_withheld_if_access_is_revoked_while_the_call_waits() {
        let response = Ok(Response { index: Index(1), answer: "secret".into() });
        for (revokes, answer) in [(false, response.clone()), (true, Err(CallError::Unreachable))] {
            let (outbox, is_revoked) = <(Arc<Outbox>, Arc<AtomicBool>)>::default();
            outbox.open();
            outbox.begin_call();
            let from = Origin {
                role: Role::Server(ServerId(3)),
                address: [127, 0, 0, 1].into(),
                proof: Proof::Certificate,
                is_expelled: false.into(),
            };
            let mut caller = Caller::new(from.into(), 7, outbox.clone());
            let flag = is_revoked.clone();
            caller.withhold_if(Box::new(move || flag.load(Ordering::Relaxed)));
            is_revoked.store(revokes, Ordering::Relaxed);
            caller.answer(response.clone());
            let mut sent = Batch::default();
            outbox.next_batch(&mut sent).await;
            assert_eq!(
                sent.frames.last(),
                Some(&Frame::Packet(Packet::Answer { number: 7, answer }))
            );
        }
    }
}
