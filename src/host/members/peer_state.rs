//! Lets a file server ask a peer for local state that the log does not record. A server that is
//! new, or was down, needs this state to agree with the others. For example, it has missed some
//! jumps of the wall clock, and must learn of them so that files do not expire early.

use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_net::Delivery;
use jangada_raft::ServerId;
use serde::{Deserialize, Serialize};

use super::peer_call::{self, PeerCall};

/// How long a peer may take to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The response to [`PeerCall::State`].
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
/// returned function answers [`PeerCall::State`] with the result of `state`, and passes all other
/// deliveries on to `server`. If `state` is `None`, it passes on everything.
pub(crate) fn intercept(
    state: Option<impl Fn() -> PeerState + Send + Sync>,
    server: impl Fn(Delivery) + Send + Sync,
) -> impl Fn(Delivery) + Send + Sync {
    move |delivery| match (delivery, &state) {
        (Delivery::Call { caller, request }, Some(state))
            if PeerCall::decode(caller.from(), &request) == Some(PeerCall::State) =>
        {
            peer_call::respond(caller, &state());
        }
        (delivery, _) => server(delivery),
    }
}

/// Asks a peer for its state. Returns `None` if the peer does not respond, and an empty state if
/// the peer runs an older release that does not understand the question.
pub(crate) async fn ask(server: &ReplicaHandle, peer: ServerId) -> Option<PeerState> {
    let response = peer_call::ask_for_state(server, peer);
    let state = tokio::time::timeout(TIMEOUT, response).await.ok()?.ok()?;
    Some(state.unwrap_or_default())
}
