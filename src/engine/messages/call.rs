//! A call is one request of a client to one server, together with the channel for its response.
//!
//! The caller may be on the server's thread, on another thread, or in another process; [`Reply`]
//! hides which. [`Proposer`] lets programs make single calls, without retries.

use std::sync::Arc;

use bytes::Bytes;
use jangada_net::{CallError, Consistency, Request, Response};
use jangada_raft::Refusal;
use tokio::sync::{mpsc, oneshot};

/// A request to one server. The `reply` is used exactly once, or dropped by a server that dies,
/// which leaves the outcome unknown.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) request: Request,
    pub(crate) reply: Reply,
}

/// Sends opaque commands and queries to one server, for state machines other than the file store.
/// Without a session, a command that is proposed again is applied again.
///
/// A `Proposer` can be used on any thread, and in any runtime. There is no timeout, so a call waits
/// for as long as its server is paused. Dropping the future of a call does not cancel it: the
/// command may still be applied.
///
/// The caller decides which server to ask, and how long to retry. A
/// [`StateMachineClient`](crate::StateMachineClient) makes these decisions itself, but cannot leave
/// its thread. With a `Proposer`, the caller needs a retry loop:
///
/// ```
/// use std::time::Duration;
///
/// use bytes::Bytes;
/// use jangada_engine::{CallError, ReplicaHandle, Response};
/// use jangada_raft::Refusal::{ElectionRunning, HandingOver, NotLeader};
///
/// async fn apply(handle: &ReplicaHandle, command: Bytes) -> Result<Response, CallError> {
///     loop {
///         let leader = handle.cluster_view().leader.unwrap_or(handle.id());
///         match handle.proposer(leader).propose(command.clone()).await {
///             // It was not applied, and will not be: another server leads, or will in a moment.
///             Err(
///                 CallError::Refused(NotLeader(_) | ElectionRunning | HandingOver(_))
///                 | CallError::Unreachable,
///             ) => tokio::time::sleep(Duration::from_millis(20)).await,
///             answered => return answered,
///         }
///     }
/// }
/// ```
#[derive(Clone)]
pub struct Proposer(Arc<dyn Fn(Call) + Send + Sync>);

impl Proposer {
    /// Creates a proposer that passes each call to `send`.
    pub(crate) fn new(send: impl Fn(Call) + Send + Sync + 'static) -> Self {
        Self(Arc::new(send))
    }

    /// Proposes a command of at most 4 MiB, and returns the answer once the command is applied.
    ///
    /// # Errors
    /// [`CallError`] lists the ways in which this can fail. A server that does not lead refuses,
    /// and names the leader if it knows it.
    pub async fn propose(&self, command: Bytes) -> Result<Response, CallError> {
        self.ask(Request::Write(command)).await.unwrap_or(Err(CallError::Unknown))
    }

    /// Sends a query, which is answered from the state, without a log write.
    ///
    /// # Errors
    /// [`CallError`] lists the ways in which this can fail. A server that cannot confirm who leads
    /// refuses.
    pub async fn query(
        &self,
        query: Bytes,
        consistency: Consistency,
    ) -> Result<Response, CallError> {
        let answer = self.ask(Request::Read(query, consistency));
        answer.await.unwrap_or(Err(CallError::Unknown))
    }

    /// Sends a request, and returns the channel on which its response arrives. The channel closes
    /// without a response if the server dies.
    fn ask(&self, request: Request) -> oneshot::Receiver<Result<Response, CallError>> {
        let (reply, answer) = oneshot::channel();
        (self.0)(Call { request, reply: reply.into() });
        answer
    }
}

/// The sending end of the channel for the response to a call that was made in this process.
pub(crate) type ReplySender = oneshot::Sender<Result<Response, CallError>>;

/// Where the answer to a call goes. If it is dropped without an answer, the outcome is unknown.
#[derive(Debug)]
pub(crate) enum Reply {
    /// Directly to a caller in this process.
    SameThread(ReplySender),
    /// To a caller on another thread. Waking that thread for each answer would be slow, so one task
    /// on it receives all answers, and hands them out in batches.
    ///
    /// The first field is the caller's own channel. The second is the channel to that task, which
    /// gets the answer together with the first field.
    OtherThread(ReplySender, mpsc::UnboundedSender<(ReplySender, Result<Response, CallError>)>),
    /// To the process that sent the call over a connection.
    #[cfg(feature = "tcp")]
    Remote(jangada_net::Caller),
}

impl From<ReplySender> for Reply {
    fn from(sender: ReplySender) -> Self {
        Self::SameThread(sender)
    }
}

impl Reply {
    /// Returns whether the caller is known to have given up waiting.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self {
            Self::SameThread(sender) | Self::OtherThread(sender, _) => sender.is_closed(),
            #[cfg(feature = "tcp")]
            Self::Remote(_) => false,
        }
    }
}

impl Call {
    pub(crate) fn refuse(self, refusal: Refusal) {
        answer(self.reply, Err(CallError::Refused(refusal)));
    }
}

/// Sends `result` to the caller behind `reply`. If the caller has given up waiting, the result is
/// discarded.
pub(crate) fn answer(reply: Reply, result: Result<Response, CallError>) {
    match reply {
        Reply::SameThread(sender) => drop(sender.send(result)),
        Reply::OtherThread(sender, caller_thread) => drop(caller_thread.send((sender, result))),
        #[cfg(feature = "tcp")]
        Reply::Remote(caller) => caller.answer(result),
    }
}
