//! In this simulated disaster, a cluster loses all hosts but one, the *survivor*, whose disk may be
//! corrupted too (bit rot).
//!
//! The operator runs `salvage` on that disk, deletes what the command reports as corrupted, and
//! lets another server join. The new server needs every chunk, so it cannot join if the report has
//! missed any corruption.

use std::path::Path;
use std::time::Duration;

use jangada_client::Precondition;
use jangada_daemon::internal::{corruption_remedy, corruption_report};
use jangada_files::internal::Corruption;
use jangada_raft::internal::NEWEST_LEVEL;
use jangada_storage::{ExpectedIdentity, Salvage};
use tokio::time::sleep;
use uuid::Uuid;

use super::disasters::switch_off;
use super::members;
use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::cluster::waiting::heal;
use crate::faults::disk::rot;
use crate::history::salvage::CorruptedBefore;
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

const PROPERTY: &str = "salvage_works";
/// The data directory that `salvage` creates while the survivor's disk is still intact.
const FROM_SOUND: &str = "/var/lib/salvaged";
/// The data directory that `salvage` creates after the survivor's disk has been corrupted.
const FROM_ROTTEN: &str = "/var/lib/salvaged-later";

/// Runs the disaster on the cluster `old`, and returns the salvaged cluster.
pub(crate) async fn salvage(old: &Cluster, rng: &mut Rng) -> Check<Cluster> {
    // Choose the survivor among the machines that no earlier fault has left corrupted.
    let machines: Vec<_> =
        old.machines().into_iter().filter(|it| !it.is_unreliable.get()).collect();
    let survivor = rng.pick(&machines);
    let uuid = rng.uuid();
    let corrupts_disk = rng.chance(0.7);
    // Usually take snapshots first, because most real corruption hits data that a snapshot covers.
    if corrupts_disk && rng.chance(0.8) {
        take_snapshots(old, rng).await;
    }
    switch_off(old).await;

    // Always salvage the intact disk. Usually corrupt the disk then, and salvage it again. The new
    // cluster starts from the second salvage if that has succeeded, and otherwise from the first.
    let from_sound = salvage_sound(survivor, uuid, rng)?;
    let from_rotten = if corrupts_disk { salvage_rotten(old, survivor, uuid, rng)? } else { None };
    let (data, (salvage, corruption)) = match from_rotten {
        Some(salvaged) => (FROM_ROTTEN, salvaged),
        None => (FROM_SOUND, from_sound),
    };

    let new = start_salvaged(old, survivor, data, &salvage, &corruption, rng).await?;
    // There is a remedy if the salvage has reported corrupted files or uploads.
    if corruption_remedy(&corruption).is_some() {
        remove_corrupted(&new, rng, &corruption).await?;
        // Tell the simulated clients of the new cluster not to read at an earlier log index. The
        // store had corrupted files then, whose content the checks do not know.
        new.shared::<CorruptedBefore>().0.set(new.history.committed());
    }
    members::add(&new, rng).await?;
    Ok(new)
}

/// Starts the cluster that a salvage has created in the directory `data` of the survivor.
pub(crate) async fn start_salvaged(
    old: &Cluster,
    survivor: &Machine,
    data: &'static str,
    salvage: &Salvage,
    corruption: &Corruption,
    rng: &mut Rng,
) -> Check<Cluster> {
    old.note(format_args!("{survivor} {salvage}: {:?}", corruption_report(corruption)));

    let id = survivor.id;
    let drive = survivor.drive.clone();
    let mut setup = old.setup.clone();
    setup.uuid = salvage.new_cluster;
    setup.founders = vec![id];
    setup.init_level = Some(NEWEST_LEVEL);
    setup.has_replicas_file = false;
    setup.has_rotated_secret = true;
    setup.install(&drive, id, data, &[id]);

    // The history of the new cluster, against which its responses are checked, begins with the
    // salvaged data. `inherit` also checks that data against the old cluster's history.
    let new = old.successor(setup);
    let directory = drive.locate(Path::new(data)).open(ExpectedIdentity::default());
    new.history.inherit(
        &old.history,
        &*directory.map_err(failed)?.storage(),
        salvage,
        corruption,
    )?;

    Machine::add(&new, id, drive, data, rng);
    heal(&new, rng).await?;
    Ok(new)
}

/// Salvages the survivor's intact data directory. Nothing may be lost, even if a power failure
/// interrupts a first attempt.
fn salvage_sound(survivor: &Machine, uuid: Uuid, rng: &mut Rng) -> Check<(Salvage, Corruption)> {
    let drive = &survivor.drive;
    let to = Path::new(FROM_SOUND);
    if rng.chance(0.3) {
        // Let the power fail within the next 80 operations of the disk.
        drive.fail_after(rng.below(80));
        _ = drive.salvage(survivor.data, to, uuid);
        drive.crash();
        // The attempt may have finished before the power failed. The operator cannot know that, and
        // so deletes its result and starts over.
        if drive.verify(to).is_ok() {
            drive.wipe(to);
        }
    }

    let (salvage, corruption) = drive.salvage(survivor.data, to, uuid).map_err(failed)?;
    ensure!(salvage.lost_chunks.is_empty(), PROPERTY, "a sound disk has lost {corruption:?}");
    // Cut the power, because the new directory must be durable once the command has succeeded.
    drive.crash();
    Ok((salvage, corruption))
}

/// Corrupts the survivor's data directory, and salvages it. Returns `None` if the salvage fails,
/// which it may, provided that it leaves no files behind. Either way, `log verify` must predict the
/// result.
fn salvage_rotten(
    cluster: &Cluster,
    survivor: &Machine,
    uuid: Uuid,
    rng: &mut Rng,
) -> Check<Option<(Salvage, Corruption)>> {
    let drive = &survivor.drive;
    let to = Path::new(FROM_ROTTEN);
    rot(cluster, rng, survivor);
    let foreseen = drive.find_corruption(survivor.data);
    let result = drive.salvage(survivor.data, to, uuid);
    match &result {
        Ok((_, corruption)) => {
            let is_same = foreseen.as_ref() == Ok(corruption);
            ensure!(
                is_same,
                PROPERTY,
                "`log verify` finds {foreseen:?}, and `salvage` {corruption:?}"
            );
            cluster.count("rotten disks salvaged");
        }
        Err(why) => {
            cluster.note(format_args!("{survivor} cannot be salvaged any more: {why}"));
            ensure!(foreseen.is_err(), PROPERTY, "`log verify` finds only {foreseen:?}: {why}");
            ensure!(drive.used(to) == 0, PROPERTY, "files are left after the error: {why}");
        }
    }
    Ok(result.ok())
}

/// Deletes the corrupted files and uploads and takes a snapshot, as the manual requires before
/// another server can join.
async fn remove_corrupted(cluster: &Cluster, rng: &mut Rng, corruption: &Corruption) -> Check {
    let client = cluster.client(rng);
    for name in &corruption.files {
        match client.delete(name.as_str(), Precondition::Always).await {
            Ok(_) => cluster.count("damaged files deleted"),
            // The file may have expired since the salvage, and then there is nothing to delete.
            Err(_) if cluster.history.has_expired(name.as_str()) => {
                cluster.count("damaged files expired");
            }
            Err(error) => return Err(failed(error)),
        }
    }
    for (corrupted, _) in &corruption.uploads {
        let uploads = client.uploads(&corrupted.name).await.map_err(failed)?;
        let upload = uploads.iter().find(|it| it.id == corrupted.id);
        let upload = upload.ok_or_else(|| failed(format!("there is no {corrupted:?}")))?;
        client.abort_upload(upload).await.map_err(failed)?;
        cluster.count("damaged uploads aborted");
    }
    take_snapshots(cluster, rng).await;
    Ok(())
}

async fn take_snapshots(cluster: &Cluster, rng: &mut Rng) {
    cluster.client(rng).snapshots().await;
    sleep(Duration::from_millis(500)).await;
}

fn failed(why: impl std::fmt::Display) -> Violation {
    Violation::new(PROPERTY, why.to_string())
}
