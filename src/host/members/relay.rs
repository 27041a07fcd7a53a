//! Forwards administrative commands (*orders* in the code) to the leader, over the connections
//! between servers.
//!
//! A file server forwards such commands by HTTP, with the token of its client. That does not work
//! for a *node*, a server that a program embeds to run a custom state machine. The program has no
//! token, and the HTTP ports of its servers may listen on loopback only. So a node sends an
//! order as a [`PeerCall`].

use std::time::Duration;

use jangada_engine::{OrderError, ReplicaHandle};
use jangada_net::{CallError, Caller, Delivery, Peers};
use jangada_raft::{ChangeRefusal, Configuration, HandoverRefusal, ServerId};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::address_book::AddressBook;
use super::peer_call::{self, Order, PeerCall};

/// The most orders from other servers that may be queued.
const MAX_WAITING: usize = 64;
/// How long a server may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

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

/// An order from another server.
pub(crate) struct RelayedCall {
    caller: Caller,
    /// The order, or `None` if this release does not know it.
    order: Option<Order>,
}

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
    let deliver = move |delivery| {
        let (caller, request) = match delivery {
            Delivery::Call { caller, request } if is_on => (caller, request),
            delivery => return server(delivery),
        };
        let order = match PeerCall::decode(caller.from(), &request) {
            Some(PeerCall::Order(order)) => Some(order),
            Some(PeerCall::UnknownOrder) => None,
            Some(PeerCall::State) | None => return server(Delivery::Call { caller, request }),
        };

        match orders.try_reserve() {
            Ok(permit) => permit.send(RelayedCall { caller, order }),
            // The queue is full or closed. This error tells the sender that nothing was done.
            Err(_) => caller.answer(Err(CallError::Unreachable)),
        }
    };
    (deliver, received)
}

/// Sends the response to an order.
pub(crate) fn respond(caller: Caller, response: &Result<Report, Declined>) {
    peer_call::respond(caller, response);
}

impl Relay {
    /// Answers the orders of other servers. Runs until the future is dropped.
    pub(crate) async fn serve(self, mut calls: mpsc::Receiver<RelayedCall>) {
        while let Some(RelayedCall { caller, order }) = calls.recv().await {
            let answer = match order {
                Some(order) => self.carry_out(order).await,
                None => Err(Declined::Impossible(format!(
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

        let response = peer_call::send_order(&self.handle, server, &order);
        match tokio::time::timeout(TIMEOUT, response).await {
            Ok(Ok(response)) => response.unwrap_or(Err(Declined::Unknown)),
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
