//! Lets a file server ask a peer for local state that the log does not record, such as the history
//! of its wall clock. A server that is new, or was down, needs this state to agree with the others.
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
    /// The encoded history of the server's clocks.
    pub(crate) clocks: String,
    /// Whether the server has an archive, and has no reason to wait for a restore from it.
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
            caller.answer(Ok(Response { index: Index(0), answer: json.into() }));
        }
        (delivery, _) => server(delivery),
    }
}

/// Asks a peer for its state. Returns `None` if the peer does not respond, and an empty state if
/// the peer runs an older release that does not understand the question.
pub(crate) async fn ask(server: &ReplicaHandle, peer: ServerId) -> Option<PeerState> {
    let proposer = server.proposer(peer);
    let question = proposer.query(Bytes::from_static(QUESTION), Consistency::Stale);
    let response = tokio::time::timeout(TIMEOUT, question).await.ok()?.ok()?;
    Some(serde_json::from_slice(&response.answer).unwrap_or_default())
}
