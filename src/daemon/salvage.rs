//! When a majority of the disks is lost, an operator can create a new cluster from the data of one
//! server. This module does that for `jangada salvage`, and reports which files that disk has lost.
//!
//! The surviving disk may be damaged too. It holds a snapshot, which consists of *chunks*, and the
//! log entries after that snapshot. A `Tolerance` says which losses a salvage accepts:
//!
//! - With `Tolerance::Chunks`, only ordinary chunks of the snapshot may be lost.
//! - With `Tolerance::Structure`, log records may be lost too, and so may *lists*, the chunks that
//!   refer to other chunks.

use std::path::Path;

use jangada_client::internal::api::{Incident, IncidentKind, UPLOAD, encode_path};
use jangada_engine::internal::{find_corruption, recover_files};
use jangada_files::FileName;
use jangada_files::internal::Corruption;
use jangada_host::BootstrapError;
use jangada_host::internal::{CLOCKS_FILE, OpenIncidents, bootstrap_id_in};
use jangada_raft::internal::prelude::*;
use jangada_raft::{MachineName, ServerId};
use jangada_storage::internal::{DataPath, Tolerance};
use jangada_storage::{ExpectedIdentity, Inspection, Salvage, Storage, StorageError};
use uuid::Uuid;

use crate::missing_data::salvaged::SalvageRecord;

/// The outcome of a salvage.
#[derive(Debug)]
pub struct Salvaged {
    /// Where the salvaged log ends.
    pub salvage: Salvage,
    /// What the old disk has lost.
    pub corruption: Corruption,
    /// What the operator must check. The new server reports these, too.
    pub incidents: Vec<Incident>,
}

/// Creates the data directory `data` for a new cluster, from everything in the directory `old`; see
/// [`DataDir::salvage`].
///
/// Returns three values: where the salvaged log ends, how many files are lost entirely, and the
/// names of the files whose content is partly lost.
///
/// # Errors
/// Fails for the same reasons as [`DataDir::salvage`], or if the old disk has lost something else
/// that the server needs to start.
///
/// [`DataDir::salvage`]: jangada_storage::DataDir::salvage
pub fn salvage(
    old: &Path,
    data: &Path,
    cluster: Uuid,
) -> Result<(Salvage, u64, Vec<FileName>), BootstrapError> {
    let old = DataPath::real(old);
    let Salvaged { salvage, corruption, .. } =
        copy(&old, &DataPath::real(data), cluster, Tolerance::Chunks)?;
    Ok((salvage, corruption.missing_files, corruption.files))
}

/// Like [`salvage`], but returns everything that is missing or corrupted. For a file store, this
/// function also tolerates lost log entries, which the result of [`salvage`] could not report.
///
/// # Errors
/// Fails for the same reasons as [`salvage`], except for those losses.
pub fn salvage_corrupted(
    old: &DataPath,
    data: &DataPath,
    cluster: Uuid,
) -> Result<Salvaged, BootstrapError> {
    copy(old, data, cluster, tolerance_of(old))
}

/// Returns which losses a salvage of this directory can tolerate. Only for a file store does it
/// tolerate lost log records and lost lists of chunks, because only a file store can report the
/// effects of such losses.
fn tolerance_of(data: &DataPath) -> Tolerance {
    let is_file_store = data.machine().is_ok_and(|name| MachineName::FILES.admits(name));
    if is_file_store { Tolerance::Structure } else { Tolerance::Chunks }
}

/// Copies the data from the directory `old` into the new directory `data`, for the new cluster with
/// the UUID `cluster`, and records what the operator must check.
fn copy(
    old: &DataPath,
    data: &DataPath,
    cluster: Uuid,
    tolerance: Tolerance,
) -> Result<Salvaged, BootstrapError> {
    let mut corruption = Corruption::default();
    // `machine` names the directory's state machine, and `FILES.admits(machine)` is true if that
    // can be the file store.
    let machine = old.machine()?;
    let server = old.identify(ExpectedIdentity::default())?.server;
    // If the old disk has lost something, `salvage` calls the closure to repair the new storage.
    let (salvage, former_cluster) = old.salvage(data, cluster, tolerance, |storage, lost| {
        // Only the file store can recover from a snapshot with missing chunks.
        if let Some(chunk) = lost.chunks.first()
            && !MachineName::FILES.admits(machine)
        {
            return Err(storage.chunk_error(*chunk));
        }
        corruption = recover_files(storage, lost)?;
        Ok(())
    })?;

    // Copy the history of wall-clock jumps, which keeps files from expiring early. Without it, the
    // new server would trust a clock that the old server has seen jump.
    if let Ok(clocks) = old.join(CLOCKS_FILE).read_to_string()
        && let Err(error) = data.join(CLOCKS_FILE).replace(&clocks)
    {
        // No finding: no server is running, and the command prints this.
        log::warn!("cannot copy `{CLOCKS_FILE}`, so check the clock before a start: {error}");
    }

    // Record what the operator must check. The new server reports these incidents, and resolves
    // those that its archive can resolve.
    let incidents = incidents_to_review(server, &former_cluster.members, &corruption, machine);
    // If log entries were lost, the data is only known to be complete up to the snapshot.
    let complete_through =
        if corruption.lost_entries > 0 { salvage.snapshot } else { salvage.last };
    // The charter is the old directory's record of how its cluster was bootstrapped.
    let bootstrap_id = bootstrap_id_in(server, former_cluster.charter.as_deref());

    let mut written = Ok(());
    if !incidents.is_empty() {
        written = OpenIncidents::write(data, &incidents);
    }
    if MachineName::FILES.admits(machine) {
        // With this record, the new server can look up in the archive which revocations it lacks.
        let record =
            SalvageRecord::new(salvage.old_cluster, bootstrap_id, complete_through.index.0);
        written = written.and_then(|()| record.write(data));
    }
    if let Err(error) = written {
        // No finding: no server is running, and the command prints this.
        log::warn!("cannot record the salvage, so `jangada doctor` will not report it: {error}");
    }
    Ok(Salvaged { salvage, corruption, incidents })
}

/// Returns what the operator must check after the salvage of `server`. `members` is the last
/// membership that its data contains.
fn incidents_to_review(
    server: ServerId,
    members: &[ServerId],
    corruption: &Corruption,
    machine: Option<MachineName>,
) -> Vec<Incident> {
    let incident = |kind, detail| Incident { kind, server: server.0, detail };
    let mut incidents = Vec::new();
    let was_removed = !members.is_empty() && !members.contains(&server);
    if was_removed {
        let later_members = Vec::from_iter(members.iter().map(ToString::to_string)).join(", ");
        incidents.push(incident(IncidentKind::SalvagedAfterRemoval, later_members));
    }

    // Any missing write may have been a revocation of access. Only the sole member of a cluster is
    // sure to have all acknowledged writes, and only if its disk has lost no log entries.
    let may_lack_writes = members != [server] || corruption.lost_entries > 0;
    if may_lack_writes && MachineName::FILES.admits(machine) {
        let detail = format!("the salvaged data of {server} may lack the last writes");
        incidents.push(incident(IncidentKind::AccessMayBeBack, detail));
    }
    incidents
}

/// Returns what a salvage of this directory would find, and changes nothing.
///
/// # Errors
/// If the disk has lost something without which it cannot be salvaged.
pub fn inspect_corruption(
    data: &DataPath,
    inspection: &Inspection,
) -> Result<Corruption, StorageError> {
    let tolerance = tolerance_of(data);
    let (storage, lost) = data.find_losses(inspection.identity, tolerance)?;
    match lost.chunks.first() {
        // Only a custom state machine has this tolerance. It cannot recover from a lost chunk, so
        // its salvage would fail in `copy`.
        Some(chunk) if tolerance == Tolerance::Chunks => Err(storage.chunk_error(*chunk)),
        _ if lost.is_empty() => Ok(Corruption::default()),
        _ => find_corruption(&storage, &lost),
    }
}

/// Returns the files that lost content to an earlier corruption, or `None` if none are found. A
/// directory can have such files although all its checksums are valid, because the corrupted block
/// has been replaced since.
///
/// The search reads the whole directory again, so it only runs if the server has ever saved a list
/// of corrupted files.
pub fn earlier_corruption(data: &DataPath, inspection: &Inspection) -> Option<Corruption> {
    // Stop unless the list exists. Its content does not matter.
    data.join(crate::corrupted_files::FILE).read_to_string().ok()?;
    let (storage, lost) = data.find_losses(inspection.identity, tolerance_of(data)).ok()?;
    find_corruption(&storage, &lost).ok().filter(|corruption| !corruption.files.is_empty())
}

/// Returns the report's lines for the losses that can only be counted, not listed by name. Each
/// kind of loss gets a line with its count, and a line with its remedy.
fn nameless_loss_report(corruption: &Corruption) -> Vec<String> {
    let nameless_files =
        corruption.missing_files.saturating_sub(corruption.missing_names.len() as u64);
    let counts = [
        (
            "log entries lost",
            corruption.lost_entries,
            "the recent writes in them are undone, although they may have been acknowledged: \
             repeat them, and check that no revoked token or access key has come back",
        ),
        (
            "files lost with their names",
            nameless_files,
            "restore them from the archive or a backup",
        ),
        (
            "unfinished uploads lost",
            corruption.missing_uploads,
            "their clients must start them again",
        ),
        (
            "parts of unfinished uploads lost",
            corruption.missing_parts,
            "their clients must send them again",
        ),
        (
            "staged contents lost",
            corruption.staged,
            "the writes that they belonged to were never applied, so their clients must repeat \
             them",
        ),
        (
            "recent writes with an uncertain outcome",
            corruption.uncertain_writes,
            "a write may have been applied twice, or not at all: check the files and commands that \
             are marked `uncertain`, and any bucket settings that were changed recently",
        ),
    ];

    let counts = counts.into_iter().filter(|(_, count, _)| *count > 0);
    let mut lines = Vec::new();
    for (what, count, remedy) in counts {
        lines.extend([format!("{what}: {count}"), format!("  {remedy}")]);
    }
    lines
}

/// Returns a line for everything that is missing or corrupted, with the files last.
pub fn corruption_report(corruption: &Corruption) -> Vec<String> {
    let mut lines = nameless_loss_report(corruption);

    // The rest is listed by name.
    lines.extend(corruption.missing_names.iter().map(|name| format!("lost: {name}")));
    lines.extend(corruption.uncertain_files.iter().map(|name| format!("uncertain: {name}")));
    lines.extend(
        corruption.uncertain_refusals.iter().map(|it| format!("uncertain, now refused: {it}")),
    );
    for (upload, numbers) in &corruption.uploads {
        let numbers: Vec<_> = numbers.iter().map(u32::to_string).collect();
        let parts = if numbers.len() == 1 { "part" } else { "parts" };
        lines.push(format!("damaged upload: {} ({parts} {})", upload.name, numbers.join(", ")));
        lines.push(format!(
            "  abort it with DELETE {UPLOAD}{}/{}",
            upload.id,
            encode_path(&upload.name)
        ));
    }
    lines.extend(corruption.files.iter().map(|name| format!("damaged: {name}")));
    lines
}

/// Returns what an operator must do about corrupted files and uploads, if there are any.
pub fn corruption_remedy(corruption: &Corruption) -> Option<&'static str> {
    if corruption.files.is_empty() && corruption.uploads.is_empty() {
        return None;
    }
    Some(
        "start the server. It repairs what its archive has, and serves all other files. Upload \
         each file that stays corrupted (marked `damaged`) again, restore it or delete it, and \
         abort each corrupted upload, for example with `jangada uploads --abort NAME`",
    )
}
