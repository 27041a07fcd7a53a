//! Formats the table of the console's `members` command: the voters, the learners, and how far each
//! has caught up with the leader.

use jangada_engine::{ClusterStatus, Condition, Membership, ServerStatus};
use jangada_raft::{Configuration, Fetched, Index, PeerStatus, RoleKind, ServerId};

use super::paint::{Color, Paint};
use super::table::{self, Column};

const COLUMNS: [Column<'static>; 6] = [
    Column::left("server"),
    Column::left("part"),
    Column::right("priority"),
    Column::right("match"),
    Column::right("caught up"),
    Column::left("state"),
];

/// Formats a table of every member and every other known server, with a summary above it.
pub(crate) fn members(cluster: &ClusterStatus, paint: Paint) -> String {
    let mut text = format!("{}\n", summary(cluster));
    let Some(configuration) = cluster.configuration() else { return text };

    // List the servers that exist, the members, and the `target`: the servers that will be the
    // voters after the current membership change.
    let mut ids: Vec<ServerId> = cluster.servers.iter().map(|server| server.id).collect();
    ids.extend(configuration.members());
    ids.extend(configuration.target());
    ids.sort_unstable();
    ids.dedup();

    let mut lines =
        table::lines(&COLUMNS, ids.into_iter().map(|id| row(id, configuration, cluster)));
    if let Some(titles) = lines.first_mut() {
        *titles = paint.paint(Color::Bold, &titles);
    }
    text.extend(lines.into_iter().map(|line| line + "\n"));
    text
}

/// Returns the cells of one server's row.
fn row(
    id: ServerId,
    configuration: &Configuration,
    cluster: &ClusterStatus,
) -> [String; COLUMNS.len()] {
    // Only the leader knows how far a server's log matches its own.
    let leader = cluster.leader().and_then(|leader| leader.raft.as_ref());
    let peer = leader.and_then(|leader| leader.peers.iter().find(|peer| peer.id == id));
    let (matched, caught_up) = match (leader, peer) {
        (Some(leader), _) if leader.id == id => (leader.last_log.index.to_string(), dash()),
        (Some(leader), Some(peer)) => {
            (peer.match_index.to_string(), caught_up(peer, leader.last_log.index))
        }
        _ => (dash(), dash()),
    };

    let membership = cluster.membership(id);
    let priority = match membership {
        Membership::NonMember => dash(),
        _ => configuration.priority(id).to_string(),
    };
    let mut state = cluster.server(id).map_or_else(|| "not there".to_owned(), state);
    // A peer is `alive` if the leader has heard from it within the maximum election timeout.
    if peer.is_some_and(|peer| !peer.alive) {
        state.push_str(", not heard");
    }
    [id.to_string(), membership_label(membership).to_owned(), priority, matched, caught_up, state]
}

/// Describes the latest configuration, where it is in the log, and whether it is committed.
fn summary(cluster: &ClusterStatus) -> String {
    let Some(latest) = cluster.configuration() else {
        return "no server is running, so the members are not known".to_owned();
    };
    let Some(raft) = cluster.leader().and_then(|leader| leader.raft.as_ref()) else {
        return format!(
            "{latest}; there is no leader, and this is the latest configuration that any server has"
        );
    };

    // `configured_at` is the index of the log entry that holds the configuration. It is 0 for the
    // initial members.
    let pending = if raft.configured_at > raft.commit_index {
        ", not committed yet"
    } else if latest.is_changing() {
        ", a change is in progress"
    } else {
        ""
    };
    match raft.configured_at {
        Index(0) => format!("{latest}, as founded{pending}"),
        index => format!("{latest}; entry {index} of {}'s log{pending}", raft.id),
    }
}

/// Returns notes on what is unusual about a server, for the status table: it is not a voter, it is
/// recovering after a start with an empty disk, or it is handing over its leadership.
pub(crate) fn notes(server: &ServerStatus, cluster: &ClusterStatus) -> Vec<String> {
    let mut notes = Vec::new();
    let membership = cluster.membership(server.id);
    if membership != Membership::Voter {
        notes.push(membership_label(membership).to_owned());
    }
    if let Some(raft) = &server.raft {
        if raft.recovering {
            notes.push("recovering".to_owned());
        }
        if let Some(to) = raft.hands_over_to {
            notes.push(format!("hands over to {to}"));
        }
    }
    notes
}

fn membership_label(membership: Membership) -> &'static str {
    match membership {
        Membership::Voter => "voter",
        Membership::Joining => "joining",
        Membership::Leaving => "leaving",
        Membership::Learner => "learner",
        Membership::NonMember => "not a member",
    }
}

/// Returns how much of the leader's log a peer has, or of the snapshot that is being sent to it.
fn caught_up(peer: &PeerStatus, last: Index) -> String {
    match peer.fetched {
        // The number of chunks in the snapshot is not known.
        Some(Fetched { of: 0, .. }) => "snapshot".to_owned(),
        Some(Fetched { chunks, of }) => format!("snapshot {}%", percent(chunks, of)),
        None => format!("{}%", percent(peer.match_index.0, last.0)),
    }
}

/// Returns `part` as a percentage of `whole`, rounded down so that 100 means complete.
fn percent(part: u64, whole: u64) -> u64 {
    let percent = u128::from(part) * 100 / u128::from(whole.max(1));
    if part >= whole { 100 } else { percent as u64 }
}

/// Returns the text for the column `state`: the role of a running server, or why it is not running.
fn state(server: &ServerStatus) -> String {
    match (server.condition, server.role) {
        (Condition::Crashed, _) => "crashed".to_owned(),
        (Condition::Stopped, _) => "stopped".to_owned(),
        (Condition::Failed, _) => "failed".to_owned(),
        (Condition::Paused, _) => "paused".to_owned(),
        // A stale leader believes that it leads, while another server leads a later term.
        (Condition::Running, Some(RoleKind::Leader)) if server.stale => "stale leader".to_owned(),
        (Condition::Running, Some(role)) => {
            let recovering = server.raft.as_ref().is_some_and(|raft| raft.recovering);
            let note = if recovering { ", recovering" } else { "" };
            format!("{role}{note}")
        }
        (Condition::Running, None) => dash(),
    }
}

fn dash() -> String {
    "-".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_engine::internal::prelude::*;
    use jangada_raft::{Time, Timing};

    fn peer(id: u64, matched: u64, fetched: Option<(u64, u64)>) -> PeerStatus {
        PeerStatus {
            id: ServerId(id),
            next_index: Index(matched + 1),
            match_index: Index(matched),
            fetched: fetched.map(|(chunks, of)| Fetched { chunks, of }),
            alive: id != 5,
        }
    }

    /// Server 2 leads three voters and two learners.
    fn cluster() -> ClusterStatus {
        let mut leader = ServerStatus::example(2, RoleKind::Leader);
        if let Some(raft) = &mut leader.raft {
            raft.configuration =
                Configuration::joint([], [1, 2, 3].map(ServerId), [4, 5].map(ServerId));
            raft.configured_at = Index(9);
            raft.peers = vec![
                peer(1, 14, None),
                peer(3, 13, None),
                peer(4, 0, Some((3, 7))),
                peer(5, 7, None),
            ];
        }
        let follower = |id| ServerStatus::example(id, RoleKind::Follower);
        let crashed = follower(3).down(Condition::Crashed);
        let servers = vec![follower(1), leader, crashed, follower(4), follower(6)];
        ClusterStatus { at: Time::default(), timing: Some(Timing::default()), servers }
    }

    #[test]
    fn lists_members_and_other_servers() {
        let text = members(&cluster(), Paint::PLAIN);
        let expected = [
            "voters S1 S2 S3 learners S4 S5; entry 9 of S2's log",
            "server  part          priority  match     caught up  state",
            "S1      voter                1     14          100%  follower",
            "S2      voter                1     14             -  leader",
            "S3      voter                1     13           92%  crashed",
            "S4      learner              1      0  snapshot 42%  follower",
            "S5      learner              1      7           50%  not there, not heard",
            "S6      not a member         -      -             -  follower",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn summary_reports_uncommitted_configuration() {
        let mut cluster = cluster();
        if let Some(raft) = &mut cluster.servers[1].raft {
            raft.configured_at = Index(15);
        }
        let first = |cluster: &ClusterStatus| {
            members(cluster, Paint::PLAIN).lines().next().unwrap_or_default().to_owned()
        };
        assert!(first(&cluster).ends_with("entry 15 of S2's log, not committed yet"));
        if let Some(raft) = &mut cluster.servers[1].raft {
            raft.configured_at = Index(0);
        }
        assert!(first(&cluster).contains("S5, as founded"), "{}", first(&cluster));
        cluster.servers.remove(1);
        assert!(first(&cluster).ends_with(
            "there is no leader, and this is the latest configuration that any server has"
        ));
        cluster.servers.clear();
        assert_eq!(first(&cluster), "no server is running, so the members are not known");
    }
}
