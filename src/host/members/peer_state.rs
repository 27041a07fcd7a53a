//! Lets a file server ask a peer for local state that the log does not record. A server that is
//! new, or was down, needs this state to agree with the others. For example, it has missed some
//! jumps of the wall clock, and must learn of them so that files do not expire early.
//!
//! The server asks with an ordinary read request, whose query is the fixed bytes [`QUESTION`]. The
//! peer intercepts that request if it comes from a server, so that it does not reach the state
//! machine. A peer of release 0.1.2 or earlier refuses it as malformed.

use std::time::Duration;

use bytes::Bytes;
use jangada_engine::ReplicaHandle;
use jangada_net::{Consistency, Delivery, Request, Response, Role};
use jangada_raft::{Index, ServerId};
use serde::{Deserialize, Serialize};

const QUESTION: &[u8] = b"\xff\xffjangada state 1\n";
/// How long a peer may take to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The response, which travels as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PeerState {
    /// The server's encoded `ClockHistory`, which records its downtime and the jumps of its wall
    /// clock.
    pub(crate) clocks: String,
    /// Whether the server has an archive configured, and knows that the cluster need not be
    /// restored from it. This tells a peer with an empty data directory that only its own disk is
    /// new, and that the cluster has not lost its data.
    pub(crate) has_its_data: bool,
}

/// Wraps `server`, the function that receives everything that arrives on the native port. The
/// returned function answers `QUESTION` with the result of `state`, and passes all other deliveries
/// on to `server`. If `state` is `None`, it passes on everything.
pub(crate) fn intercept(
    state: Option<impl Fn() -> PeerState + Send + Sync>,
    server: impl Fn(Delivery) + Send + Sync,
) -> impl Fn(Delivery) + Send + Sync {
    move |delivery| match (delivery, &state) {
        (Delivery::Call { caller, request: Request::Read(query, _) }, Some(state))
            if query == QUESTION && matches!(caller.from(), Role::Server(_)) =>
        {
            let json = serde_json::to_vec(&state()).expect("invariant: text and flags serialize");
            // The answer does not come from the log, so its index is a placeholder.
            caller.answer(Ok(Response { index: Index(0), answer: json.into() }));
        }
        (delivery, _) => server(delivery),
    }
}

/// Asks a peer for its state. Returns `None` if the peer does not respond, and an empty state if
/// the peer runs an older release that does not understand the question.
pub(crate) async fn ask(server: &ReplicaHandle, peer: ServerId) -> Option<PeerState> {
    // A proposer sends requests to one server. A stale read is answered by that server itself, even
    // if it is not the leader.
    let proposer = server.proposer(peer);
    let question = proposer.query(Bytes::from_static(QUESTION), Consistency::Stale);
    let response = tokio::time::timeout(TIMEOUT, question).await.ok()?.ok()?;
    Some(serde_json::from_slice(&response.answer).unwrap_or_default())
}
