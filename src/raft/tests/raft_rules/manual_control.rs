//! A scenario can change a server's options and its election timer, but cannot break a lease.

use std::time::Duration;

use jangada_raft::internal::prelude::*;
use jangada_raft::{RoleKind, Timing};

use crate::support::node::*;
use crate::{follower, follower_with, without_leases};

#[test]
fn new_options_keep_the_timings() {
    let mut follower = follower();
    let mut options = without_pre_vote();
    options.timing.heartbeat = Duration::from_millis(7);
    follower.node.set_options(options);
    assert_eq!(follower.node.timing(), Timing::default());

    follower.wake();
    assert_eq!(follower.role(), RoleKind::Candidate);
}

#[test]
fn a_restarted_election_timer_runs_for_a_whole_timeout() {
    let mut follower = follower();
    follower.advance(100);
    follower.node.restart_election_timer(follower.now, &mut || 0);
    assert_eq!(follower.node.deadline(), follower.now + shortest_timeout());
}

#[test]
fn an_election_timer_is_not_expired_while_a_lease_relies_on_the_server() {
    let expires_after = |mut server: Server, milliseconds| {
        server.advance(milliseconds);
        server.node.expire_election_timer(server.now);
        server.node.deadline() == server.now
    };
    assert!(!expires_after(follower(), 149));
    assert!(expires_after(follower(), 150));
    assert!(expires_after(follower_with(without_leases()), 0));
}
