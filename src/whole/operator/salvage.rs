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
/// The data directories that `salvage` creates: one before the survivor's disk is corrupted, and
/// one afterwards.
const FROM_SOUND: &str = "/var/lib/salvaged";
const FROM_ROTTEN: &str = "/var/lib/salvaged-later";

pub(crate) async fn salvage(old: &Cluster, rng: &mut Rng) -> Check<Cluster> {
    let machines: Vec<_> =
        old.machines().into_iter().filter(|it| !it.is_unreliable.get()).collect();
    let survivor = rng.pick(&machines);
    let uuid = rng.uuid();
    let rots = rng.chance(0.7);
    // Usually take snapshots first, because most real corruption hits data that a snapshot covers.
    if rots && rng.chance(0.8) {
        take_snapshots(old, rng).await;
    }
    switch_off(old).await;

    // Start from the salvage of the corrupted disk if there is one, and otherwise from the sound
    // one.
    let sound = (FROM_SOUND, salvage_sound(survivor, uuid, rng)?);
    let rotten = if rots { salvage_rotten(old, survivor, uuid, rng)? } else { None };
    let (data, (salvage, corruption)) = rotten.map_or(sound, |made| (FROM_ROTTEN, made));

    let new = start_salvaged(old, survivor, data, &salvage, &corruption, rng).await?;
    if corruption_remedy(&corruption).is_some() {
        remove_corrupted(&new, rng, &corruption).await?;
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

/// Salvages a sound directory, which must lose nothing, even if a first attempt is interrupted.
fn salvage_sound(survivor: &Machine, uuid: Uuid, rng: &mut Rng) -> Check<(Salvage, Corruption)> {
    let drive = &survivor.drive;
    let to = Path::new(FROM_SOUND);
    if rng.chance(0.3) {
        drive.fail_after(rng.below(80));
        _ = drive.salvage(survivor.data, to, uuid);
        drive.crash();
        // The operator cannot know that the interrupted attempt had finished, and so starts over.
        if drive.verify(to).is_ok() {
            drive.wipe(to);
        }
    }
    let (salvage, corruption) = drive.salvage(survivor.data, to, uuid).map_err(failed)?;
    ensure!(salvage.lost_chunks.is_empty(), PROPERTY, "a sound disk has lost {corruption:?}");
    // What the command has reported must be durable.
    drive.crash();
    Ok((salvage, corruption))
}

/// Corrupts the survivor's data directory, and salvages it. The salvage may fail, but must then
/// leave no files behind. Either way, `log verify` must predict the result.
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
    let made = drive.salvage(survivor.data, to, uuid);
    match &made {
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
    Ok(made.ok())
}

/// Deletes the corrupted files and uploads and takes a snapshot, as the manual requires before
/// another server can join.
async fn remove_corrupted(cluster: &Cluster, rng: &mut Rng, corruption: &Corruption) -> Check {
    let client = cluster.client(rng);
    for name in &corruption.files {
        match client.delete(name.as_str(), Precondition::Always).await {
            Ok(_) => cluster.count("damaged files deleted"),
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
