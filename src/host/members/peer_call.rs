//! A [`PeerCall`] asks another server's process for something, rather than its state machine.
//!
//! [`Request`] has only reads and writes, and it is public and exhaustive. So a peer call travels
//! as a request whose bytes begin with a reserved prefix, with which no command or query begins.
//! Only this module knows that encoding. The response is JSON.
//!
//! The receiver accepts a peer call only from a server, and intercepts it before it can reach the
//! log or the state machine.

use bytes::Bytes;
use jangada_engine::ReplicaHandle;
use jangada_net::{CallError, Caller, Consistency, Request, Response, Role};
use jangada_raft::{Change, ChangeRequest, Index, ServerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The whole query of [`PeerCall::State`].
const STATE_QUERY: &[u8] = b"\xff\xffjangada state 1\n";
/// The prefix before the JSON of an [`Order`].
const ORDER_PREFIX: &[u8] = b"\xff\xffjangada order 1\n";

/// A call that another server has made.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PeerCall {
    /// Asks a file server for its [local state](super::peer_state).
    State,
    /// Asks the leader among nodes to [carry out an order](super::relay).
    Order(Order),
    /// An order that this release cannot decode, so its sender must run a newer one.
    UnknownOrder,
}

/// A request to the leader. The leader starts the operation, and responds with a report of its
/// state before the operation.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Change nothing, and only send the report.
    Report,
    /// Change the members. The second field has the ID and the address of a new member, if the
    /// address is known.
    Change(ChangeRequest, Option<(ServerId, String)>),
    /// Transfer the leadership to the given server or, with `None`, to the best candidate.
    HandOver(Option<ServerId>),
}

impl PeerCall {
    /// Decodes a request. Returns `None` if it is meant for the state machine, as all requests of
    /// clients are.
    pub(crate) fn decode(from: &Role, request: &Request) -> Option<Self> {
        if !matches!(from, Role::Server(_)) {
            return None;
        }
        match request {
            Request::Read(query, _) => (query == STATE_QUERY).then_some(Self::State),
            Request::Write(command) => {
                let json = command.strip_prefix(ORDER_PREFIX)?;
                Some(serde_json::from_slice(json).map_or(Self::UnknownOrder, Self::Order))
            }
        }
    }
}

impl Order {
    /// Returns whether the order adds the server `id`, and changes nothing else.
    pub(crate) fn only_adds(&self, id: ServerId) -> bool {
        let Self::Change(request, address) = self else { return false };
        request.change == Change::Add(id)
            && address.as_ref().is_none_or(|(addressed_id, _)| *addressed_id == id)
    }

    fn encode(&self) -> Bytes {
        [ORDER_PREFIX, &to_json(self)].concat().into()
    }
}

/// Sends [`PeerCall::State`] to a peer. Returns `None` if the response is not a `T`.
pub(crate) async fn ask_for_state<T: DeserializeOwned>(
    server: &ReplicaHandle,
    peer: ServerId,
) -> Result<Option<T>, CallError> {
    // The read is stale, so that a peer of release 0.1.2 or earlier refuses it at once, even if it
    // knows no leader.
    let query = Bytes::from_static(STATE_QUERY);
    let response = server.proposer(peer).query(query, Consistency::Stale).await?;
    Ok(serde_json::from_slice(&response.answer).ok())
}

/// Sends [`PeerCall::Order`] to a peer. Returns `None` if the response is not a `T`.
pub(crate) async fn send_order<T: DeserializeOwned>(
    server: &ReplicaHandle,
    peer: ServerId,
    order: &Order,
) -> Result<Option<T>, CallError> {
    let response = server.proposer(peer).propose(order.encode()).await?;
    Ok(serde_json::from_slice(&response.answer).ok())
}

/// Sends the response to a peer call.
pub(crate) fn respond(caller: Caller, response: &impl Serialize) {
    // The response does not come from the log, so its index is a placeholder.
    caller.answer(Ok(Response { index: Index(0), answer: to_json(response).into() }));
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("invariant: no map has keys that are not text")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: Role = Role::Server(ServerId(2));

    fn write(bytes: &'static [u8]) -> Request {
        Request::Write(Bytes::from_static(bytes))
    }

    #[test]
    fn an_order_keeps_its_released_encoding() {
        let order = Order::HandOver(Some(ServerId(3)));
        let released = b"\xff\xffjangada order 1\n{\"HandOver\":3}";
        assert_eq!(order.encode(), released[..]);
        assert_eq!(PeerCall::decode(&PEER, &write(released)), Some(PeerCall::Order(order)));
    }

    #[test]
    fn an_order_of_a_later_release_does_not_reach_the_log() {
        let later = write(b"\xff\xffjangada order 1\n\"Dance\"");
        assert_eq!(PeerCall::decode(&PEER, &later), Some(PeerCall::UnknownOrder));
        assert_eq!(PeerCall::decode(&PEER, &write(b"a command")), None);
    }

    #[test]
    fn only_a_server_can_make_a_peer_call() {
        let client = Role::Client("program".to_owned());
        let state = Request::Read(Bytes::from_static(STATE_QUERY), Consistency::Stale);
        assert_eq!(PeerCall::decode(&PEER, &state), Some(PeerCall::State));
        assert_eq!(PeerCall::decode(&client, &state), None);
        assert_eq!(PeerCall::decode(&client, &Request::Write(Order::Report.encode())), None);
    }
}
