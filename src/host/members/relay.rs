//! Forwards administrative commands (*orders* in the code) to the leader, over the connections
//! between servers.
//!
//! A file server forwards such commands by HTTP, with the token of its client. That does not work
//! for a *node*, a server that a program embeds to run a custom state machine. The program has no
//! token, and the HTTP ports of its servers may listen on loopback only.
//!
//! So a node sends an order as a write request whose payload begins with [`MARK`]. No command of a
//! client begins with those bytes. The receiver accepts an order only from a server, and intercepts
//! it before it can reach the log or the state machine.

use std::time::Duration;

use bytes::Bytes;
use jangada_engine::{OrderError, ReplicaHandle};
use jangada_net::{CallError, Caller, Delivery, Peers, Request, Response, Role};
use jangada_raft::{
    Change, ChangeRefusal, ChangeRequest, Configuration, HandoverRefusal, Index, ServerId,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::address_book::AddressBook;

/// The prefix before the JSON of an [`Order`].
const MARK: &[u8] = b"\xff\xffjangada order 1\n";
/// The most orders from other servers that may be queued.
const MAX_WAITING: usize = 64;
/// How long a server may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A request to the leader. The leader starts the operation, and responds with a [`Report`] of its
/// state before the operation.
#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    /// Change nothing, and only send the report.
    Report,
    /// Change the members. The second field has the ID and the address of a new member, if the
    /// address is known.
    Change(ChangeRequest, Option<(ServerId, String)>),
    /// Transfer the leadership to the given server or, with `None`, to the best candidate.
    HandOver(Option<ServerId>),
}

/// The leader's view of the membership.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) leader: ServerId,
    /// The leader's latest configuration, which may not be committed yet.
    pub(crate) configuration: Configuration,
    /// Whether that configuration is committed.
    pub(crate) is_committed: bool,
}

/// Why an order was not started, or is not known to have been started.
#[derive(Serialize, Deserialize)]
pub(crate) enum Declined {
    /// The server that was asked is not the leader, or cannot be reached.
    NoLeader,
    /// The order was refused, but may succeed in a moment.
    NotNow(String),
    /// The order was refused, and retrying does not help.
    Impossible(String),
    /// The order may or may not have been started.
    Unknown,
}

/// An order from another server: the handle for responding, and the order's JSON.
pub(crate) type RelayedCall = (Caller, Bytes);

/// Sends orders to the leader, or carries them out itself if this server is the leader.
#[derive(Clone)]
pub(crate) struct Relay {
    pub(crate) handle: ReplicaHandle,
    pub(crate) peers: Peers,
    pub(crate) book: AddressBook,
}

/// Wraps `server`, the function that receives everything that arrives on the native port. Returns
/// the wrapper, and a channel for `Relay::serve`.
///
/// `is_on` is true for a node, and false for a file server. If it is true, the wrapper diverts the
/// orders of other servers to the channel. It passes everything else on to `server`.
pub(crate) fn intercept<F: Fn(Delivery) + Send + Sync>(
    is_on: bool,
    server: F,
) -> (impl Fn(Delivery) + Send + Sync + use<F>, mpsc::Receiver<RelayedCall>) {
    let (orders, received) = mpsc::channel(MAX_WAITING);
    let deliver = move |delivery| match delivery {
        Delivery::Call { caller, request: Request::Write(bytes) }
            if is_on && bytes.starts_with(MARK) && matches!(caller.from(), Role::Server(_)) =>
        {
            match orders.try_reserve() {
                Ok(permit) => permit.send((caller, bytes.slice(MARK.len()..))),
                // The queue is full or closed. This error tells the sender that nothing was done.
                Err(_) => caller.answer(Err(CallError::Unreachable)),
            }
        }
        delivery => server(delivery),
    };
    (deliver, received)
}

impl Order {
    /// Decodes the order in a request. Returns `None` if the request is not a valid order.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let Request::Write(bytes) = request else { return None };
        serde_json::from_slice(bytes.strip_prefix(MARK)?).ok()
    }

    /// Returns whether the order adds the server `id`, and changes nothing else.
    pub(crate) fn only_adds(&self, id: ServerId) -> bool {
        let Self::Change(request, address) = self else { return false };
        request.change == Change::Add(id)
            && address.as_ref().is_none_or(|(addressed_id, _)| *addressed_id == id)
    }
}

/// Sends the response to an order.
pub(crate) fn respond(caller: Caller, response: &Result<Report, Declined>) {
    // An order does not enter the log, so the index is a placeholder.
    caller.answer(Ok(Response { index: Index(0), answer: encode(&[], response) }));
}

impl Relay {
    /// Answers the orders of other servers. Runs until the future is dropped.
    pub(crate) async fn serve(self, mut calls: mpsc::Receiver<RelayedCall>) {
        while let Some((caller, order)) = calls.recv().await {
            let answer = match serde_json::from_slice(&order) {
                Ok(order) => self.carry_out(order).await,
                // The sender must run a newer release, which has more kinds of orders.
                Err(_) => Err(Declined::Impossible(format!(
                    "{} does not support this command: upgrade it",
                    self.handle.id()
                ))),
            };
            respond(caller, &answer);
        }
    }

    /// Finds the leader, and sends it an order.
    pub(crate) async fn at_leader(&self, order: Order) -> Result<Report, Declined> {
        let leader = self.find_leader().await.ok_or(Declined::NoLeader)?.leader;
        self.ask(leader, order).await
    }

    /// Returns the leader's report, or `None` if no leader can be reached. Asks the presumed leader
    /// first, and then every known server, because this server does not learn who the leader is
    /// unless it is a member.
    pub(crate) async fn find_leader(&self) -> Option<Report> {
        let presumed_leader = self.handle.cluster_view().leader;
        let others = self.peers.known().into_iter().filter(|id| Some(*id) != presumed_leader);
        for id in presumed_leader.into_iter().chain(others) {
            if let Ok(report) = self.ask(id, Order::Report).await {
                return Some(report);
            }
        }
        None
    }

    /// Sends an order to a server, which may be this one.
    pub(crate) async fn ask(&self, server: ServerId, order: Order) -> Result<Report, Declined> {
        if server == self.handle.id() {
            return self.carry_out(order).await;
        }

        // `propose` sends a write request, which `intercept` diverts at the other server.
        let proposer = self.handle.proposer(server);
        match tokio::time::timeout(TIMEOUT, proposer.propose(encode(MARK, &order))).await {
            Ok(Ok(response)) => {
                serde_json::from_slice(&response.answer).unwrap_or(Err(Declined::Unknown))
            }
            Ok(Err(CallError::Unreachable | CallError::Refused(_))) => Err(Declined::NoLeader),
            Ok(Err(CallError::Unknown)) | Err(_) => Err(Declined::Unknown),
        }
    }

    /// Starts an order on this server, which must be the leader.
    async fn carry_out(&self, order: Order) -> Result<Report, Declined> {
        let own_id = self.handle.id();
        if self.handle.cluster_view().leader != Some(own_id) {
            return Err(Declined::NoLeader);
        }

        // The report describes the state before the order is carried out.
        let raft = self.handle.observe().await.ok_or(Declined::NoLeader)?.raft;
        match order {
            Order::Report => {}
            Order::Change(request, address) => {
                if let Some((id, address)) = address {
                    // Do not replace an address that works.
                    if !self.peers.is_connected(id) {
                        self.peers.set_address(id, address);
                    }
                    // The address must be durable before the log can name the member.
                    self.book.save().await;
                }
                self.handle.change(request).await?;
            }
            Order::HandOver(to) => self.handle.hand_over(to).await?,
        }

        // `configured_at` is the log index of the leader's latest configuration.
        let is_committed = raft.configured_at <= raft.commit_index;
        Ok(Report { leader: own_id, configuration: raft.configuration, is_committed })
    }
}

/// Returns the bytes of `mark`, followed by `value` as JSON.
fn encode(mark: &[u8], value: &impl Serialize) -> Bytes {
    let json = serde_json::to_vec(value).expect("invariant: no map has keys that are not text");
    [mark, &json].concat().into()
}

impl From<OrderError> for Declined {
    fn from(error: OrderError) -> Self {
        use ChangeRefusal::{NoVoters, NobodyLeads, TooMany};
        use HandoverRefusal::{NeverLeads, NotVoter};
        match error {
            OrderError::Change(ChangeRefusal::NotLeader(_))
            | OrderError::Handover(HandoverRefusal::NotLeader(_)) => Self::NoLeader,
            OrderError::Change(why @ (NoVoters | NobodyLeads | TooMany(_))) => {
                Self::Impossible(why.to_string())
            }
            OrderError::Handover(why @ (NeverLeads(_) | NotVoter(_))) => {
                Self::Impossible(why.to_string())
            }
            OrderError::Change(why) => Self::NotNow(why.to_string()),
            OrderError::Handover(why) => Self::NotNow(why.to_string()),
            _ => Self::Unknown,
        }
    }
}
