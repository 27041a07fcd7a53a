//! Refuses traffic from servers that are not members of the cluster.
//!
//! TLS alone cannot do that, because a removed server keeps a valid certificate. So `MemberGate`
//! checks the sender of each *delivery* on the native port: a one-way Raft *message*, or a *call*,
//! which expects a response.
//!
//! A lagging server may have missed that a member was added, and that member may be the next
//! leader. So once a server has been without a leader for a while, it accepts Raft messages from
//! any server that was not removed.

use std::sync::Mutex;
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_files::internal::reads_tokens;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::internal::prelude::*;
use jangada_net::internal::{LogLimiter, lock};
use jangada_net::{CallError, Caller, Delivery, Request, Role};
use jangada_raft::{Message, ServerId, Timing};

use crate::members::peer_call::{Order, PeerCall};
use crate::members::relay::{self, Declined};
use crate::members::removed::RemovedServers;
use crate::monitoring::health::{HealthMonitor, HealthSample};

/// A server that has had no leader for this long, and for three election timeouts, may have missed
/// a membership change. An ordinary election ends much sooner.
const MIN_TIME_WITHOUT_LEADER: Duration = Duration::from_secs(3);

/// Decides which deliveries from other servers reach this one.
pub(super) struct MemberGate {
    pub(super) server: ReplicaHandle,
    /// Supplies the *health sample*, a periodic copy of this server's Raft status. The sample
    /// includes the latest configuration, but may be some 200 ms old.
    pub(super) health: HealthMonitor,
    pub(super) removed: RemovedServers,
    pub(super) timing: Timing,
    /// Whether the cluster cannot keep a removed server out in any case, because it runs without
    /// TLS or with the setting `replicas-file`. Refusing the Raft messages of such a server would
    /// gain nothing, and could prevent an election.
    pub(super) is_open: bool,
    /// Whether the server is a *node*: it runs a custom state machine instead of the file store.
    pub(super) is_node: bool,
}

impl MemberGate {
    /// Returns a function that passes the admitted deliveries on to `next`, and refuses the rest.
    pub(super) fn guard(
        self,
        next: impl Fn(Delivery) + Send + Sync,
    ) -> impl Fn(Delivery) + Send + Sync {
        let log_limiter = Mutex::new(LogLimiter::default());
        move |delivery| match sender(&delivery) {
            Some(from) if !self.admits(from, &delivery) => {
                self.refuse(from, delivery, &log_limiter);
            }
            Some(from) => next(self.with_second_check(from, delivery)),
            None => next(delivery),
        }
    }

    /// Arranges for a read to be checked again just before the response. A lagging follower may
    /// admit a read, and learn of its sender's removal only while it catches up for that read.
    fn with_second_check(&self, from: ServerId, mut delivery: Delivery) -> Delivery {
        if let Delivery::Call { caller, request: Request::Read(query, _) } = &mut delivery {
            // A removed server may still read the file store's tokens (see `admits`).
            let is_token_read = !self.is_node && reads_tokens(query);
            if !is_token_read {
                // `has_left` returns a function, which is called once the response is ready. If the
                // sender's removal is committed by then, the sender gets an error instead.
                caller.withhold_if(Box::new(self.removed.has_left(from)));
            }
        }
        delivery
    }

    /// Returns whether a delivery from the server `from` may pass.
    fn admits(&self, from: ServerId, delivery: &Delivery) -> bool {
        // Admit the members of the latest configuration, which may not be committed yet.
        if self.sample_shows(|it| it.seen.raft.configuration.is_member(from)) {
            return true;
        }

        // Admit the leader. Also admit the members of the latest committed configuration, which
        // `view` lists, unless they are known to have been removed.
        let view = self.server.cluster_view();
        let is_removed = self.removed.contains(from);
        // If this server has just joined, it knows no members yet, so any sender may be a member.
        let may_be_member = view.members.is_empty() || view.members.contains(&from);
        if view.leader == Some(from) || (may_be_member && !is_removed) {
            return true;
        }

        // The sender is not known to be a member, so only a few kinds of delivery may pass.
        match delivery {
            // If this server's list of members may be out of date, the sender may be a new member,
            // and even the next leader. Otherwise its messages must not affect this server.
            Delivery::Message { message, .. } => self.sample_shows(|sample| {
                if self.may_have_missed_a_change(sample) {
                    !is_removed || self.is_open
                } else {
                    is_harmless(message, sample)
                }
            }),
            // Nodes send administrative commands (`Order`) to the leader as calls. A non-member may
            // ask for the leader's report, and may ask to be added unless it was removed.
            Delivery::Call { caller, request } if self.is_node => order_in(caller, request)
                .is_some_and(|order| {
                    matches!(order, Order::Report) || (!is_removed && order.only_adds(from))
                }),
            // A former member may read the tokens, to learn of revocations. It gets only their
            // hashes.
            Delivery::Call { request: Request::Read(query, _), .. } => reads_tokens(query),
            _ => false,
        }
    }

    /// Returns whether this server's list of members may be out of date, because the server is
    /// recovering from the loss of its disk, or has had no leader for a while.
    fn may_have_missed_a_change(&self, sample: &HealthSample) -> bool {
        let timeout = MIN_TIME_WITHOUT_LEADER.max(3 * self.timing.election_timeout_max);
        sample.seen.raft.recovering
            || sample.leaderless_since.is_some_and(|since| sample.at - since >= timeout)
    }

    /// Returns whether there is a health sample, and the latest one satisfies `condition`.
    fn sample_shows(&self, condition: impl FnOnce(&HealthSample) -> bool) -> bool {
        self.health.with_latest(condition) == Some(true)
    }

    /// Refuses a message or a call from a server that is not a member.
    fn refuse(&self, from: ServerId, delivery: Delivery, log_limiter: &Mutex<LogLimiter>) {
        // A message is dropped. That deserves a warning only if this server may have missed that
        // the sender was added again.
        let Delivery::Call { caller, request } = delivery else {
            if self.sample_shows(|it| self.may_have_missed_a_change(it))
                && self.removed.contains(from)
                && lock(log_limiter).allow_new(from.to_string()).is_some()
            {
                // Finding: not_member
                log::warn!(
                    "ignored a message from {from}, which was removed from the cluster. If it has \
                     been added again, start another member, or delete the file `removed` in the \
                     data directory and restart this server"
                );
            }
            return;
        };

        let address = caller.origin().address;
        if let Some(left_out) = lock(log_limiter).allow_new(format!("{from} {address}")) {
            // Finding: not_member
            log::warn!(address:%, left_out; "refused a call from {from}, which is not a member");
        }

        // A node's membership order is declined with a reason. Any other call fails as if this
        // server were unreachable.
        let why = format!("{from} is not a member: make this call on a member");
        let order = if self.is_node { order_in(&caller, &request) } else { None };
        match order {
            // The sender asks to be added. `admits` refuses that only if the sender was removed, so
            // a retry would not help.
            Some(order) if order.only_adds(from) => {
                relay::respond(caller, &Err(Declined::Impossible(why)));
            }
            // Let the sender retry, because it may have been added a moment ago.
            Some(_) => relay::respond(caller, &Err(Declined::NotNow(why))),
            None => caller.answer(Err(CallError::Unreachable)),
        }
    }
}

/// Returns the order that a call carries, if it has one that this release knows.
fn order_in(caller: &Caller, request: &Request) -> Option<Order> {
    match PeerCall::decode(caller.from(), request)? {
        PeerCall::Order(order) => Some(order),
        PeerCall::State | PeerCall::UnknownOrder => None,
    }
}

/// Returns the server whose membership must be checked for this delivery. A client's call, the
/// answer to a call of this server, and the notice that a peer has ended need no check.
fn sender(delivery: &Delivery) -> Option<ServerId> {
    // This switch reintroduces a known bug on purpose (see `docs/museum.md`).
    if is_on(Bug::ServesRemovedServer) {
        return None;
    }
    match delivery {
        // With `Audit` messages, servers compare their states, report full disks, and repair data.
        Delivery::Message { from, .. } | Delivery::Audit { from, .. } => Some(*from),
        Delivery::Call { caller, .. } => match caller.from() {
            Role::Server(from) => Some(*from),
            Role::Client(_) => None,
        },
        Delivery::Answer { .. } | Delivery::Gone { .. } => None,
    }
}

/// Returns whether a message can change neither the term nor the log of this server.
fn is_harmless(message: &Message, sample: &HealthSample) -> bool {
    match message {
        Message::RequestVote(request) => request.pre_vote,
        // A leader needs the replies of a server that it has just added or removed, because it also
        // replicates to that server. A reply with a higher term would change this server's term.
        Message::AppendEntriesReply(_) | Message::InstallSnapshotReply(_) => {
            message.term() <= sample.seen.raft.term
        }
        _ => false,
    }
}
