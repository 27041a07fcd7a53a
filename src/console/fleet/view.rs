//! Converts the status that servers report over HTTP to the types of the console and of scenarios.

use jangada_client::{Member, Membership, Progress, Status};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Condition, ServerStatus};
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Configuration, Fetched, Index, PeerStatus, Position, RoleKind, ServerId, Term, Time,
};

/// Builds the console's view of a server from the `status` that the server last reported, if any.
pub fn server(id: ServerId, condition: Condition, status: Option<&Status>) -> ServerStatus {
    let mut server = ServerStatus::new(id, condition);
    let Some(status) = status else { return server };
    let raft = raft_status(status);
    // For a server that is down, the status is outdated. Keep only what survives on its disk.
    if server.is_down() {
        server.term = raft.term;
        server.last_log = raft.last_log;
    } else {
        server.update(raft, Index(status.last_applied), None);
    }
    server
}

/// Returns whether the server reports that it is the leader.
pub(super) fn leads(status: &Status) -> bool {
    role(&status.role) == RoleKind::Leader
}

/// Rebuilds the Raft core's status. Fields that the HTTP API does not report get neutral values.
fn raft_status(status: &Status) -> jangada_raft::Status {
    let last_log = Position::new(Term(status.last_log_term), Index(status.last_log_index));
    jangada_raft::Status {
        id: ServerId(status.id),
        role: role(&status.role),
        term: Term(status.term),
        voted_for: None,
        leader: status.leader.map(ServerId),
        last_log,
        log_base: Index(status.log_base_index),
        snapshot: Index(status.snapshot_index),
        configuration: configuration(status),
        configured_at: Index(status.configuration_index),
        recovering: status.recovering,
        hands_over_to: None,
        no_commit_before: None,
        durable_index: last_log.index,
        commit_index: Index(status.commit_index),
        // The status table recognizes a server process by this deadline of zero.
        deadline: Time::default(),
        peers: status.members.iter().filter_map(peer).collect(),
    }
}

/// Returns the replication progress of a member. Only a leader's status includes it.
fn peer(member: &Member) -> Option<PeerStatus> {
    let Progress { match_index, alive, snapshot } = member.progress?;
    Some(PeerStatus {
        id: ServerId(member.id),
        next_index: Index(match_index + 1),
        match_index: Index(match_index),
        // `snapshot` says that the member is fetching a snapshot. The API does not say how far it
        // has got, so both counts are 0.
        fetched: snapshot.then_some(Fetched { chunks: 0, of: 0 }),
        alive,
    })
}

fn role(word: &str) -> RoleKind {
    RoleKind::parse(word).unwrap_or(RoleKind::Follower)
}

/// Rebuilds the Raft configuration from the list of members.
///
/// During a membership change, a `Joining` member is a learner that will become a voter, and a
/// `Leaving` member is a voter that will lose its vote. The configuration's *target* is the set of
/// voters after the change. It is empty if no change is in progress.
fn configuration(status: &Status) -> Configuration {
    let ids_of = |kinds: &[Membership]| {
        let members = status.members.iter().filter(|member| kinds.contains(&member.membership));
        members.map(|member| ServerId(member.id)).collect::<Vec<_>>()
    };
    let target = if status.changing {
        ids_of(&[Membership::Voter, Membership::Joining])
    } else {
        Vec::new()
    };
    let voters = ids_of(&[Membership::Voter, Membership::Leaving]);
    let learners = ids_of(&[Membership::Learner, Membership::Joining]);
    let priorities = status.members.iter().map(|member| (ServerId(member.id), member.priority));
    Configuration::with_target(voters, learners, target, priorities)
}
