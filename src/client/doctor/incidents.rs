//! Builds the findings of `jangada doctor` that stay until an administrator dismisses them.
//!
//! They have two sources. An *incident* is a past event that needs attention, such as a disk that
//! lost data. A *procedure* is a multi-step command, such as a restore, that keeps a record in the
//! replicated store until it finishes. Incidents that concern the whole cluster are stored as
//! procedure records, too.

use jangada_files::Procedure;

use super::{Finding, Report};
use crate::api::{Incident, IncidentKind, Status};
use crate::procedure::subject_of;

/// Servers up to release 0.1.2 record no incidents, and report only the time of their last repair.
/// That repair is treated as an incident for this many hours.
pub(super) const REPAIR_HOURS: u64 = 7 * 24;

/// Returns the findings for the incidents that the servers report.
pub(super) fn of_servers(status: &Status, reports: &[Report]) -> Vec<Finding> {
    let mut incidents = Vec::new();
    for Report { checkup, .. } in reports {
        incidents.extend_from_slice(&checkup.open_incidents);

        // An older server reports only when it last repaired its data. Turn a recent repair into
        // the incident that a newer server would record.
        if checkup.incidents.hours_since_repair.is_some_and(|hours| hours < REPAIR_HOURS) {
            incidents.push(Incident::new(IncidentKind::DiskLosesData, checkup.status.id));
        }
    }

    still_open(status, incidents)
}

/// Returns the findings for the procedure records: unfinished commands, and replicated incidents.
pub(super) fn of_procedures(status: &Status, procedures: &[Procedure]) -> Vec<Finding> {
    let commands = procedures.iter().filter(|it| Incident::of_record(it).is_none());
    let incidents = procedures.iter().filter_map(Incident::of_record).collect();
    commands.map(of_command).chain(still_open(status, incidents)).collect()
}

/// Returns the findings for those incidents that still apply.
fn still_open(status: &Status, mut incidents: Vec<Incident>) -> Vec<Finding> {
    // A rollback or a duplicate process stops mattering once that server has left the cluster.
    // Conversely, a removed server's secrets no longer count as exposed if it is a member again.
    let is_member = |id| status.members.iter().any(|member| member.id == id);
    incidents.retain(|incident| match incident.kind {
        IncidentKind::RolledBack | IncidentKind::DuplicateServer => is_member(incident.server),
        IncidentKind::SecretsExposed => !is_member(incident.server),
        _ => true,
    });
    incidents.iter().map(|incident| finding_of(incident, status.members.len())).collect()
}

/// Returns the finding for an incident. `members` is the number of members in the cluster.
pub fn finding_of(incident: &Incident, members: usize) -> Finding {
    let Incident { kind, server: id, detail } = incident;
    let replace = format!("`jangada cluster replace {id} HOST --dir DIR`");

    let finding = match kind {
        IncidentKind::DiskLosesData => Finding::new(
            "disk_loses_data",
            &[*id],
            format!("the disk of S{id} has lost data, which was repaired"),
            if members == 1 {
                "stop the server, copy its data directory to a new disk, and start it there".into()
            } else {
                format!("replace the disk, or replace the host with {replace}")
            },
        ),
        IncidentKind::RolledBack => Finding::new(
            "disk_rolled_back",
            &[*id],
            format!("S{id} has lost writes that it had acknowledged, and has got them again"),
            format!(
                "never start a server from a copy of its data directory, or from a VM snapshot. If \
                 nobody has, its disk ignores fsync: turn off the disk's write cache, or replace the \
                 host with {replace}"
            ),
        ),
        IncidentKind::DuplicateServer => Finding::new(
            "duplicate_server",
            &[*id],
            format!("two processes have run as S{id}, so that server could vote twice"),
            "stop the process that uses a copy of the data directory",
        ),
        IncidentKind::Rescued => Finding::new(
            "rescued",
            &[*id],
            format!("S{id} has the only copy of some data: {detail}"),
            "repair the file with that copy, or with any other `rescued-` file in the same directory",
        ),
        IncidentKind::SecretsExposed => Finding::new(
            "secrets_exposed",
            &[*id],
            format!(
                "the disk of the removed server S{id} has the secrets that give access to the S3 \
                 port or the archive"
            ),
            "wipe that disk, or rotate the secrets (docs/security.md#removed-servers)",
        ),
        IncidentKind::AccessMayBeBack => Finding::new(
            "access_may_be_back",
            &[],
            format!(
                "revoked tokens, access keys or public access may be back, because {}",
                if detail.is_empty() { "a recovery may have lost the last writes" } else { detail }
            ),
            "review `jangada token list`, `jangada key list` and `jangada bucket list`, and revoke \
             again what you have revoked lately",
        ),
        IncidentKind::SalvagedAfterRemoval => Finding::new(
            "salvaged_after_removal",
            &[*id],
            format!("S{id} had been removed from its cluster, so its data lacks all later writes"),
            format!(
                "salvage one of the later members{} instead, or restore the archive",
                if detail.is_empty() { String::new() } else { format!(" ({detail})") }
            ),
        ),
        IncidentKind::ArchiveIsNewer => Finding::new(
            "archive_is_newer",
            &[],
            format!("the restore point {detail} has later writes than the data that was salvaged"),
            format!(
                "run `jangada archive restore --credentials --at {detail}`. It adds the files that \
                 are missing, even those deleted since the salvage, and deletes none. It names the \
                 files that differ, and `--replace` overwrites those"
            ),
        ),
        IncidentKind::Unknown => Finding::new(
            "incident",
            &[*id],
            format!("S{id} reports an incident that this binary does not know: {detail}"),
            "run `jangada doctor` with the servers' binary",
        ),
    };
    finding.dismissed_as(&incident.name())
}

/// Returns the finding for a multi-step command that is still running, was interrupted, or has
/// failed.
fn of_command(procedure: &Procedure) -> Finding {
    let what = subject_of(procedure).replace('-', " ");
    let mut again = "run it again".to_owned();
    if !procedure.point.is_empty() {
        again += &format!(" with `--at {}`", procedure.point.escape_debug());
    }
    let (problem, remedy) = match procedure.failures {
        0 => (
            format!("the {what} is not finished"),
            format!("if the command was interrupted, {again}"),
        ),
        count => (
            format!("the {what} is incomplete (failures: {count})"),
            format!("correct the errors that the command has printed, and {again}"),
        ),
    };
    Finding::new("unfinished", &[], problem, remedy).dismissed_as(&procedure.name)
}
