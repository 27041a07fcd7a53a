//! Prevents false timeouts on slow links. A server does not time out while the message that it
//! waits for is queued behind data that is still arriving. This rule is an addition to the paper.
//!
//! A heartbeat waits behind the entries that were sent before it, and on a slow link these take
//! longer than any sensible election timeout. Only the driver, which is the code that runs the
//! node, sees the bytes of a message that is not complete yet. The driver therefore calls these
//! methods before it delivers a timeout or a pre-vote request. If the link is busy, the driver
//! restarts the timers or drops the request instead. Both are safe, because Raft tolerates late
//! timers and lost messages. Leases still count from the start of a heartbeat round, so a busy link
//! never extends a lease.
//!
//! The methods take a callback `is_busy(from, to)`, which returns whether data is currently moving
//! from one server to the other.

use std::time::Duration;

use easy_ext::ext;

use super::Node;
use super::progress::Progress;
use super::role::{Follower, Role};
use crate::{Input, Message, ServerId, Time};

impl Node {
    /// Whether this server is a follower to which data from its leader is still arriving.
    fn is_receiving_from_leader(&self, is_busy: impl Fn(ServerId, ServerId) -> bool) -> bool {
        let Role::Follower(Follower { leader: Some(leader), .. }) = &self.role else {
            return false;
        };
        // `gone` means that the leader's process is reported to have exited.
        !leader.gone && is_busy(leader.id, self.id)
    }

    /// Returns the time after which a quorum's replies to a heartbeat count as late.
    ///
    /// Each peer has a *send window*, which limits the bytes in flight to it. The leader grows the
    /// windows only while the replies are not late. So they never grow on a link whose round trip
    /// is longer than this threshold.
    ///
    /// If the driver does not watch the links, the threshold is five times lower, because replies
    /// that are queued behind data could then make the leader step down.
    pub(super) fn late_reply_threshold(&self) -> Duration {
        let min_timeout = self.options.timing.election_timeout_min;
        if self.links_watched { min_timeout } else { min_timeout / 5 }
    }
}

/// Methods of [`Node`] for the other crates of the workspace. Not part of the public API.
#[ext(NodeBusyLinksExt)]
impl Node {
    /// Declares that the driver watches the links, as this module describes. A leader may then
    /// saturate a high-latency link, because late replies no longer make it step down.
    pub fn set_links_watched(&mut self) {
        self.links_watched = true;
    }

    /// Whether the driver has declared that it watches the links.
    pub fn are_links_watched(&self) -> bool {
        self.links_watched
    }

    /// Returns an input that restarts the timers if the current timeout is caused by a busy link
    /// rather than a failure. That is the case if a follower is receiving data from its leader, or
    /// if a leader still gets replies from a quorum, however late. `is_busy` says whether data is
    /// moving from one server to another.
    pub fn timer_restart_for_busy_link(
        &self,
        now: Time,
        is_busy: impl Fn(ServerId, ServerId) -> bool,
    ) -> Option<Input<'static>> {
        let timing = self.options.timing;
        let is_caused_by_busy_link = match &self.role {
            // The leader is about to step down, because no quorum has replied in time.
            Role::Leader(leader) if now >= self.check_quorum_deadline(leader) => {
                let has_busy_link =
                    |peer: &Progress| is_busy(self.id, peer.id) || is_busy(peer.id, self.id);
                let is_reachable = |peer: &Progress| {
                    peer.counts_for_quorum()
                        && (peer.is_alive(now, timing.election_timeout_max) || has_busy_link(peer))
                };
                // One busy link is enough to explain late replies from all peers, because they may
                // share the leader's network interface. A quorum must still be reachable.
                leader.peers.iter().any(has_busy_link)
                    && self.log.configuration().reached_by_quorum(|server| {
                        server == self.id || leader.peer(server).is_some_and(is_reachable)
                    })
            }
            _ => now >= self.deadline() && self.is_receiving_from_leader(is_busy),
        };

        // Setting the unchanged timings serves only to restart the timers.
        is_caused_by_busy_link.then_some(Input::SetTiming(timing))
    }

    /// Returns whether `message` is a pre-vote request that the driver should drop, because data
    /// from the current leader is still arriving.
    ///
    /// A server refuses pre-votes for a while after each message from its leader (leader
    /// stickiness). That period may run out while a large message is still in transit, and the
    /// server would then help to depose a working leader.
    pub fn disturbs_busy_leader(
        &self,
        from: ServerId,
        message: &Message,
        is_busy: impl Fn(ServerId, ServerId) -> bool,
    ) -> bool {
        let is_unforced_pre_vote =
            matches!(message, Message::RequestVote(it) if it.pre_vote && it.forced.is_none());
        is_unforced_pre_vote
            && self.leader() != Some(from)
            && self.is_receiving_from_leader(is_busy)
    }
}
