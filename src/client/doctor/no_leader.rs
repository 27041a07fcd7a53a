//! Builds the advice of `jangada doctor` for a cluster that has no leader. The last resort is to
//! *salvage* a server, which creates a new cluster from that server's data directory. Salvaging the
//! wrong server loses data, so the advice also names every source that may have newer data than the
//! recommended one.
//!
//! The inputs are the `Roster`, which lists the members and their endpoints, and one `Report` for
//! each member that has sent its health report (its *checkup*). A server is *recovering* if it has
//! started with an empty data directory, and a leader has not yet brought it up to date.

use super::rules::named;
use super::{Finding, Report};
use crate::api::{ArchivePoint, Membership, Status};
use crate::members::Roster;

/// Returns the finding `no_leader`, or `None` if the cluster has a leader.
pub(super) fn finding(roster: &Roster, reports: &[Report]) -> Option<Finding> {
    if roster.status.leader.is_some() {
        return None;
    }
    let problem = "there is no leader, so the cluster accepts no writes";
    Some(Finding::new("no_leader", &[], problem, remedy(roster, reports)))
}

/// Explains how the cluster can get a leader again. A voter that has lost its disk cannot vote
/// until a leader has brought it up to date, so starting servers does not always help.
fn remedy(roster: &Roster, reports: &[Report]) -> String {
    // A member that is leaving still votes until the membership change is complete.
    let members = roster.status.members.iter();
    let voters =
        members.filter(|it| matches!(it.membership, Membership::Voter | Membership::Leaving));
    let voters = Vec::from_iter(voters.map(|it| it.id));
    let running = reports.iter().map(|it| &it.checkup.status).filter(|it| voters.contains(&it.id));
    let recovering = Vec::from_iter(running.clone().filter(|it| it.recovering).map(|it| it.id));
    let empty_disks = format!("{} started with an empty data directory", named(&recovering));

    // If half of the voters have lost their data, the others can never form a quorum.
    if !recovering.is_empty() && 2 * recovering.len() >= voters.len() {
        return empty_disks + &after_quorum_loss(roster, reports);
    }

    // Look for a cause other than servers that are down.
    if let Some((id, member)) = unaware_of_member(reports) {
        return format!(
            "S{id} does not know that S{member} is a member. If this persists, start the other \
             members, or delete the file `removed` in the data directory of S{id} and restart it"
        );
    }
    let able_to_vote = running.filter(|it| !it.recovering).count();
    if 2 * able_to_vote > voters.len() {
        return "a majority of the voters is running, so an election may be in progress. If this \
                persists, check that they can reach each other, and read their logs"
            .to_owned();
    }

    // Too few voters are running and able to vote.
    let start =
        "start the servers that are down; if a majority is permanently lost, see `jangada salvage`";
    if recovering.is_empty() {
        return start.to_owned();
    }
    format!("{empty_disks} and cannot vote yet, so {start}")
}

/// Returns the advice for a cluster whose voters with data are not a majority. The text continues
/// the sentence that names the servers with empty data directories.
fn after_quorum_loss(roster: &Roster, reports: &[Report]) -> String {
    // Find the server with the most up-to-date log, among those that still have their data.
    let statuses = reports.iter().map(|it| &it.checkup.status);
    let survivors = statuses.filter(|it| !it.recovering && it.last_log_index > 0);
    let survivor = survivors.max_by_key(|it| (it.last_log_term, it.last_log_index));

    let mut advice = match survivor {
        Some(_) => {
            " and cannot vote, and the other voters are not a majority. If the original disks \
                    still exist, restart with them, but never with older copies. "
                .to_owned()
        }
        None => {
            ". If the cluster is new, start all of its initial members, and check that they can \
                 reach each other. "
                .to_owned()
        }
    };
    if let Some(silent) = silent_servers(roster, reports) {
        advice += &format!(
            "This advice lacks the data of {silent}, which did not respond, and may have later \
             writes: start what still has its disk, and run `jangada doctor` again. "
        );
    }
    advice + &best_source(survivor, reports)
}

/// Names the members that have sent no checkup, and the other endpoints that have not responded. A
/// server without data knows only the initial members, so those endpoints may belong to members
/// that joined later. Returns `None` if all have responded.
fn silent_servers(roster: &Roster, reports: &[Report]) -> Option<String> {
    let has_reported = |id: u64| reports.iter().any(|it| it.checkup.status.id == id);
    let members = roster.status.members.iter().filter(|it| !has_reported(it.id));
    let mut names = Vec::from_iter(members.map(|it| format!("S{}", it.id)));

    for endpoint in &roster.silent {
        let belongs_to_member = roster.endpoints.iter().any(|(_, known)| known == endpoint);
        if !belongs_to_member {
            names.push(format!("the server at {endpoint}"));
        }
    }
    (!names.is_empty()).then(|| names.join(" and "))
}

/// Recommends what to recover from: the `survivor`, which is the responding server with the latest
/// data, or the archive.
fn best_source(survivor: Option<&Status>, reports: &[Report]) -> String {
    // If no server with data has responded, recommend any restore point that a server knows of.
    let Some(Status { id, last_log_index, .. }) = survivor else {
        let mut points = reports.iter().filter_map(|it| it.checkup.last_point.as_ref());
        let restore = match points.next() {
            Some(point) => restore_from(point),
            None => "restore a backup into a new cluster".to_owned(),
        };
        return format!(
            "If the disks were lost, run `jangada salvage` on a server that still has its data, or \
             {restore}"
        );
    };

    // Compare the survivor's log with the last restore point. An archive may hold the restore
    // points of several clusters, and only a server with data knows which are its own cluster's.
    // So take the point from the survivor's checkup.
    let checkup = reports.iter().map(|it| &it.checkup).find(|it| it.status.id == *id);
    let has_archive =
        checkup.and_then(|it| it.shared_settings.get("archive")).is_some_and(|it| it != "off");
    let salvage = format!(
        "Otherwise create a new cluster with `jangada salvage`, which may lose recent writes: of \
         the servers that responded, S{id} has the latest data"
    );
    match checkup.and_then(|it| it.last_point.as_ref()) {
        Some(point) if point.index > *last_log_index => format!(
            "Otherwise {}. The archive has later writes (index {}) than any server that responded \
             (S{id}, index {last_log_index})",
            restore_from(point),
            point.index
        ),
        None if has_archive => format!(
            "{salvage}. S{id} has found no restore point, so the archive may have later writes: \
             compare the index {last_log_index} with those of `jangada archive list`"
        ),
        _ => salvage,
    }
}

fn restore_from(point: &ArchivePoint) -> String {
    format!(
        "create a new cluster, and run `jangada archive restore --credentials --at {}`",
        point.id
    )
}

/// Finds a running member whose configuration lacks another running member, and returns their IDs
/// in that order. The first may have recorded the second as removed.
fn unaware_of_member(reports: &[Report]) -> Option<(u64, u64)> {
    let statuses = || reports.iter().map(|report| &report.checkup.status);
    for status in statuses().filter(|status| !status.members.is_empty()) {
        let is_unknown = |id: u64| id != status.id && status.members.iter().all(|it| it.id != id);
        if let Some(unknown) = statuses().find(|other| is_unknown(other.id)) {
            return Some((status.id, unknown.id));
        }
    }
    None
}
