//! A removed server keeps a valid certificate. So a server also checks that the sender of each call
//! and message is a member.
//!
//! A server that lags may not know all members, and its next leader may be one of those. So it
//! accepts their Raft messages once it has been without a leader for a while. It never accepts their
//! calls.

use std::sync::Mutex;
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_files::internal::reads_tokens;
use jangada_net::internal::{CallerExt, LogLimiter, lock};
use jangada_net::{CallError, Delivery, Request, Role};
use jangada_raft::{Message, ServerId, Timing};

use crate::members::relay;
use crate::monitoring::health::{HealthMonitor, HealthSample};

/// An ordinary election ends well within this time, and within three election timeouts.
const MIN_TIME_WITHOUT_LEADER: Duration = Duration::from_secs(3);

/// Returns what passes the deliveries of members and clients on to `next`.
pub(super) fn guard(
    (server, health): (ReplicaHandle, HealthMonitor),
    timing: Timing,
    next: impl Fn(Delivery) + Send + Sync,
) -> impl Fn(Delivery) + Send + Sync {
    let patience = MIN_TIME_WITHOUT_LEADER.max(3 * timing.election_timeout_max);
    let log_limiter = Mutex::new(LogLimiter::default());
    move |delivery| {
        let Some(from) = sender(&delivery) else { return next(delivery) };
        let is_admitted = |sample: &HealthSample| {
            sample.seen.raft.configuration.is_member(from)
                || may_be_unknown_member(&delivery, sample, patience)
        };
        // The sample has the latest configuration, but may be some 200 ms old.
        if health.with_latest(is_admitted) == Some(true)
            || is_known(&server, from)
            || is_open_to_all(&delivery, from)
        {
            return next(delivery);
        }
        if let Delivery::Call { caller, .. } = delivery {
            let address = caller.origin().address;
            if let Some(left_out) = lock(&log_limiter).allow_new(format!("{from} {address}")) {
                log::warn!(address:%, left_out; "refused a call from {from}, which is not a member");
            }
            caller.answer(Err(CallError::Unreachable));
        }
    }
}

/// Returns the server that has sent something which it was not asked for.
fn sender(delivery: &Delivery) -> Option<ServerId> {
    match delivery {
        Delivery::Message { from, .. } | Delivery::Audit { from, .. } => Some(*from),
        Delivery::Call { caller, .. } => match caller.from() {
            Role::Server(from) => Some(*from),
            Role::Client(_) => None,
        },
        Delivery::Answer { .. } | Delivery::Gone { .. } => None,
    }
}

/// Whether a server leads or is a committed member, or this server has just joined and knows nobody.
fn is_known(server: &ReplicaHandle, other: ServerId) -> bool {
    let view = server.cluster_view();
    view.leader == Some(other) || view.members.is_empty() || view.members.contains(&other)
}

/// Whether Raft may need a message, although its sender is not among the known members.
fn may_be_unknown_member(delivery: &Delivery, sample: &HealthSample, patience: Duration) -> bool {
    let (Delivery::Message { message, .. }, raft) = (delivery, &sample.seen.raft) else {
        return false;
    };
    // A leader also replicates to a server that it has just added or removed.
    let is_reply =
        matches!(message, Message::AppendEntriesReply(_) | Message::InstallSnapshotReply(_));
    is_reply && message.term() <= raft.term
        || raft.recovering
        || sample.leaderless_since.is_some_and(|since| sample.at - since >= patience)
}

/// Whether a delivery changes nothing and reads no data, or is how a node asks to be added.
fn is_open_to_all(delivery: &Delivery, from: ServerId) -> bool {
    match delivery {
        Delivery::Message { message: Message::RequestVote(request), .. } => request.pre_vote,
        // A former member learns of revoked tokens that way. It gets only their hashes.
        Delivery::Call { request: Request::Read(query, _), .. } => reads_tokens(query),
        Delivery::Call { request: Request::Write(order), .. } => relay::is_for_joining(order, from),
        _ => false,
    }
}
