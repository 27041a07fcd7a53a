//! A server does not time out while the message that it waits for is queued behind other data.

use jangada_raft::internal::prelude::*;
use jangada_raft::{AppendEntriesReply, Input, Message, Options, ServerId};

use crate::support::node::*;
use crate::{THREE_VOTERS, follower, leader_of, leader_with};

/// Returns whether the server's timers are restarted if data is moving on just these links.
fn restarts_timers(server: &Server, busy: &[(ServerId, ServerId)]) -> bool {
    let is_busy = |from, to| busy.contains(&(from, to));
    server.node.timer_restart_for_busy_link(server.now, is_busy).is_some()
}

#[test]
fn a_follower_does_not_time_out_while_it_receives_from_its_leader() {
    let mut follower = follower();
    assert!(!restarts_timers(&follower, &[(S2, S1)]), "the timer is not due");

    follower.now = follower.node.deadline();
    assert!(restarts_timers(&follower, &[(S2, S1)]));
    assert!(!restarts_timers(&follower, &[(S1, S2), (S3, S1)]));

    follower.step(Input::PeerGone(S2));
    assert!(!restarts_timers(&follower, &[(S2, S1)]), "the sender has exited");
}

#[test]
fn a_leader_does_not_step_down_while_it_exchanges_data_with_a_quorum() {
    let mut leader = leader_of("voters S1 S2 S3 S4 S5");
    leader.advance(349);
    assert!(!restarts_timers(&leader, &[(S1, S2), (S3, S1)]), "the timer is not due");

    leader.advance(2);
    assert!(restarts_timers(&leader, &[(S1, S2), (S3, S1)]));
    assert!(!restarts_timers(&leader, &[(S1, S2)]), "two of five servers are no quorum");
}

#[test]
fn one_busy_link_explains_the_late_replies_of_other_peers() {
    let mut leader = leader_of("voters S1 S2 S3 S4 S5");
    leader.advance(351);
    leader.match_with(&[S3, S4]);
    assert!(restarts_timers(&leader, &[(S1, S2)]));
    assert!(!restarts_timers(&leader, &[]));
}

#[test]
fn a_busy_link_to_a_recovering_peer_does_not_keep_a_leader() {
    let mut leader = leader_of(THREE_VOTERS);
    leader.receive(S2, AppendEntriesReply { recovering: true, ..leader.acknowledgement() }.into());
    leader.advance(351);
    assert!(!restarts_timers(&leader, &[(S1, S2)]));
}

#[test]
fn only_pre_votes_against_a_sending_leader_are_dropped() {
    let follower = follower();
    let is_dropped = |from, message: Message, is_busy: bool| {
        follower.node.disturbs_busy_leader(from, &message, |_, _| is_busy)
    };
    assert!(is_dropped(S3, pre_vote(2, at(0, 0)), true));
    assert!(!is_dropped(S3, pre_vote(2, at(0, 0)), false));
    assert!(!is_dropped(S2, pre_vote(2, at(0, 0)), true), "the leader itself asks");
    assert!(!is_dropped(S3, request_vote(2, at(0, 0)), true));
}

/// Returns how many entries of 128 KiB the leader sends to S2, after S2 has taken this long to
/// acknowledge a full window of five such entries.
fn second_window(is_watched: bool, milliseconds: u64) -> u64 {
    let mut options = Options::default();
    options.limits.message_entries = 1;
    let mut leader = leader_with(THREE_VOTERS, options);
    if is_watched {
        leader.node.set_links_watched();
    }
    assert_eq!(leader.node.are_links_watched(), is_watched);

    leader.wake();
    leader.step(Input::Propose { sizes: &[128 << 10; 30] });
    let first_end = leader.status().peers[0].next_index.previous();
    assert_eq!(first_end.0, 1 + 5);

    leader.advance(milliseconds);
    leader.receive(S2, matched(1, first_end.0, leader.round()));
    leader.status().peers[0].next_index.previous() - first_end
}

#[test]
fn a_send_window_grows_only_while_replies_are_timely() {
    assert_eq!(second_window(false, 30), 10);
    assert_eq!(second_window(false, 31), 5);
}

#[test]
fn replies_may_take_longer_if_the_driver_watches_the_links() {
    assert_eq!(second_window(true, 150), 10);
    assert_eq!(second_window(true, 151), 5);
}
