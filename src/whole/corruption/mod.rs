//! This activity of the whole-server simulation starts a separate cluster, corrupts every copy of
//! one block of data in it, and checks that only the files in that block are lost. No server may
//! exit, every command must either work or name a corrupted file, and writing the correct bytes
//! again must repair the file.
//!
//! The bytes to corrupt are identified by a *sample*: a short byte string that is searched for on
//! each disk. The `Model` stores the test files, chooses the sample, and knows what each file must
//! contain. The corruption targets a file called the *victim*, and a copy of it, the *twin*. A
//! `Trial` runs the commands, and checks their outcomes against the model.
//!
//! A simulation run picks one [`Case`], or one of the cases in `records.rs`. The tests of this
//! module run them all.

mod case;
mod commands;
#[cfg(test)]
mod long_copy;
mod model;
mod records;

use std::sync::Arc;
use std::time::Duration;

use jangada_archive::internal::{Bucket, MemoryBucket};
use jangada_raft::ServerId;
use tokio::time::sleep;

use self::case::{Archive, Case, Moment};
use self::commands::{Command, Trial};
use self::model::{Model, TWIN, VICTIM};
use self::records::RecordCase;
use crate::cluster::Cluster;
use crate::cluster::machine::{DATA, Machine, Signal};
use crate::cluster::waiting::{catch_up, eventually, heal};
use crate::network::{Effect, Hosts};
use crate::operator;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, ensure};

/// The servers take a snapshot within this time.
const SNAPSHOT_TIME: Duration = Duration::from_secs(1);
/// How long an absent server stays down after the others have noticed the corruption.
const ABSENCE: Duration = Duration::from_secs(40);
/// The maximum number of socket writes per second in an idle cluster of three servers.
const MAX_IDLE_WRITES: u64 = 300;

/// An object store without faults.
#[derive(Default)]
struct ObjectStore(Arc<MemoryBucket>);

/// Runs a random case.
pub(crate) async fn any_case(cluster: &Cluster, rng: &mut Rng) -> Check {
    // 75% of the runs take an ordinary case, 10% a case with a lagging server, and 15% a case that
    // corrupts a record of the log.
    let cases = if !rng.chance(0.25) {
        Case::all(rng)
    } else if rng.chance(0.4) {
        Case::with_lagging_server(rng)
    } else {
        let case = *rng.pick(&RecordCase::all());
        return records::run(cluster, case, rng).await;
    };
    let case = *rng.pick(&cases);
    run(cluster, case, rng).await
}

/// Runs one case in a new cluster, which shares only its trace with `parent`.
async fn run(parent: &Cluster, case: Case, rng: &mut Rng) -> Check {
    parent.note(format_args!("{case:?}"));
    let cluster = &parent.unrelated(setup(case, rng), open_archive, rng);
    // Bootstrap the cluster, and wait until it is healthy.
    operator::found(cluster, rng)?;
    heal(cluster, rng).await?;

    // Store the files, and corrupt them at the moment that the case names.
    let model = Model::store(cluster, case, rng).await?;
    let mut trial = Trial::new(cluster, case, model);
    trial.prepare(rng).await?;
    if case.has_absent_server() {
        corrupt_all_but_one(cluster, case, &mut trial.model, rng).await?;
    } else if case.moment == Moment::OneLags {
        corrupt_after_append(cluster, case, &mut trial, rng).await?;
    } else {
        corrupt(cluster, case, &trial.model, rng).await?;
    }

    // Some cases have an extra step before the commands. One copies or uploads the victim again
    // before any snapshot has it. Another stops the server as soon as it has noticed the
    // corruption. Others append or restart before anything has noticed it.
    if case.moment == Moment::BeforeSnapshot {
        trial.build_on_recent_file(rng).await?;
        take_snapshots(cluster, rng).await;
    }
    if case.stops_at_once() {
        trial.stop_after_first_read(rng).await?;
    }
    if case.appends_at_once() {
        trial.run(Command::Append, rng).await?;
    }
    if case.restarts_at_once() {
        trial.run(Command::Restart, rng).await?;
        trial.run(Command::Read, rng).await?;
    }

    // Run the commands in random order, so that any of them may be the first to meet the
    // corruption.
    let mut commands = Command::ALL.to_vec();
    while !commands.is_empty() {
        let command = commands.swap_remove(rng.below(commands.len() as u64) as usize);
        trial.run(command, rng).await?;
        if command == Command::Append {
            check_quiet(cluster).await?;
        }
    }
    trial.cure(rng).await?;

    for machine in cluster.machines() {
        machine.retire(Signal::Kill).await;
    }

    // The history checker requires a recorded call for each change in the log. The trial has
    // recorded none, because the model checks its changes. So record one unnamed call that reaches
    // back to index 0, and may have made any change. The history still checks that the servers
    // agree on the log.
    let is_done = true;
    cluster.history.begin(String::new()).since(0).may_change_many(is_done, |_, _, _| true);
    cluster.history.check()
}

/// Returns random settings for the cluster, adjusted to what the case requires.
fn setup(case: Case, rng: &mut Rng) -> Setup {
    let mut setup = Setup::random(rng);
    setup.founders = (1..=case.servers).map(ServerId).collect();
    setup.init_level = None;
    setup.has_replicas_file = false;

    // With a long log, a server that returns catches up from the entries. With a short log, it
    // needs a snapshot.
    if matches!(case.moment, Moment::OneIsAbsent | Moment::OneLags) {
        setup.keep_long_log();
    } else if case.moment == Moment::OneIsFarBehind || case.one_misses_cure() {
        setup.keep_short_log();
    }

    // Some corruption must be found before the next restart, or the servers could not start. The
    // scrub, which periodically verifies the data on disk, makes sure that it is found.
    if case.must_be_noticed() {
        setup.scrub_often();
    }
    setup.has_archive = case.begins_with_archive();
    setup.archives_rarely = case.archive == Archive::Outdated;
    setup
}

/// Returns the object store for a server process. `lasting` creates it on first use, and returns
/// the same store to all processes of the cluster.
fn open_archive(cluster: &Cluster, _: &mut Rng) -> Arc<dyn Bucket> {
    cluster.lasting::<ObjectStore>().0.clone()
}

/// Corrupts all copies of the samples on all disks.
async fn corrupt(cluster: &Cluster, case: Case, model: &Model, rng: &mut Rng) -> Check {
    if case.moment == Moment::Running || (case.moment == Moment::Stopped && case.is_old) {
        take_snapshots(cluster, rng).await;
    }

    // A stopped server stays down until its guard in `downtimes` is dropped.
    let mut downtimes = Vec::new();
    if case.moment == Moment::Stopped {
        // A server takes a snapshot when it stops. Let each server apply everything first, so that
        // its snapshot has all the files. Corruption of later entries is tested in `records.rs`.
        for machine in cluster.machines() {
            catch_up(cluster, &machine).await?;
        }
        for machine in cluster.machines() {
            downtimes.push(machine.stop(Signal::Terminate).await);
        }
    }

    for machine in cluster.machines() {
        for sample in model.samples() {
            corrupt_disk(cluster, &machine, &case.corruption.apply(sample, rng), sample)?;
        }

        // With `Archive::Late`, the archive is switched on only after the corruption. Write the
        // settings for that now. They take effect at the next start.
        if case.archive == Archive::Late {
            let mut setup = cluster.setup.clone();
            setup.has_archive = true;
            setup.install(&machine.drive, machine.id, DATA, &setup.founders);
        }
    }
    cluster.count("all copies corrupted");

    drop(downtimes);
    heal(cluster, rng).await
}

/// Appends to a file while one server is cut off, and then corrupts all copies of the samples. The
/// lagging server must get the same result from the append as the others, although it can no longer
/// read the bytes that they read.
async fn corrupt_after_append(
    cluster: &Cluster,
    case: Case,
    trial: &mut Trial<'_>,
    rng: &mut Rng,
) -> Check {
    take_snapshots(cluster, rng).await;
    let mut others = cluster.machines();
    let lagging = others.swap_remove(rng.below(case.servers) as usize);
    let cut = cluster.network.between(Hosts::only(lagging.id.0), Hosts::ALL, Effect::Cut);

    let client = cluster.client_of(&others, rng);
    trial.append(&client, rng).await?;
    if rng.chance(0.5) {
        client.snapshots().await;
        sleep(SNAPSHOT_TIME).await;
    }
    for machine in cluster.machines() {
        for sample in trial.model.samples() {
            corrupt_disk(cluster, &machine, &case.corruption.apply(sample, rng), sample)?;
        }
    }

    drop(cut);
    catch_up(cluster, &lagging).await?;
    heal(cluster, rng).await
}

/// Checks that the servers do not keep asking each other for a corrupted chunk, which may no longer
/// be needed after an append.
async fn check_quiet(cluster: &Cluster) -> Check {
    // Take the quietest of three seconds, because a legitimate repair may still cause traffic.
    let mut fewest = u64::MAX;
    for _ in 0..3 {
        let before = cluster.network.writes();
        sleep(Duration::from_secs(1)).await;
        fewest = fewest.min(cluster.network.writes() - before);
    }
    ensure!(fewest <= MAX_IDLE_WRITES, "search_ends", "idle servers write {fewest} times a second");
    Ok(())
}

/// Corrupts all copies of the sample while the last server is down, and lets the others notice.
/// Then restarts the absent server, and checks that its intact copy is not lost.
///
/// A block of a snapshot is a chunk with the records of several neighbouring files. While the
/// server is down, the others change such a neighbour, and take newer snapshots. So their block
/// for the corrupted file is not the same chunk as the block that the absent server has.
async fn corrupt_all_but_one(
    cluster: &Cluster,
    case: Case,
    model: &mut Model,
    rng: &mut Rng,
) -> Check {
    take_snapshots(cluster, rng).await;
    let mut running = cluster.machines();
    let absent = running.pop().expect("invariant: the cluster has three servers");
    let downtime = absent.stop(Signal::Terminate).await;

    // The running servers take newer snapshots, and then lose their copies.
    let client = cluster.client_of(&running, rng);
    for _ in 0..3 {
        model.put(&client, "kept/neighbour", rng.bytes(20)).await?;
        take_snapshots(cluster, rng).await;
    }
    for machine in &running {
        corrupt_disk(
            cluster,
            machine,
            &case.corruption.apply(model.sample(), rng),
            model.sample(),
        )?;
    }

    for name in [VICTIM, TWIN] {
        // Make the running servers notice the corruption. Ignore the result, because the read waits
        // in vain for the absent server's copy.
        _ = model.read(&client, name, 0..model.files[name].len()).await;
    }
    sleep(ABSENCE).await;

    drop(downtime);
    heal(cluster, rng).await?;

    // The absent server had the only intact copy. Each affected file must be readable again, or
    // that server must have saved its bytes for the operator.
    let client = cluster.client_of(std::slice::from_ref(&absent), rng);
    for name in &model.at_risk {
        if !model.is_intact(&client, name).await? {
            eventually("last_copy_is_kept", async || has_rescued(&absent, model.sample())).await?;
            cluster.count("last copies rescued");
        }
    }
    Ok(())
}

/// Checks that a server has saved the sample for the operator, in one of its `rescued-` files.
fn has_rescued(machine: &Machine, sample: &[u8]) -> Result<(), String> {
    let mut rescued = machine.drive.read_files(machine.data);
    rescued.retain(|name, _| name.starts_with("rescued-"));
    if rescued.values().any(|bytes| bytes.windows(sample.len()).any(|it| it == sample)) {
        return Ok(());
    }
    Err(format!("{machine} had the only intact copy, and has saved only {:?}", rescued.keys()))
}

/// Replaces every copy of `sample` on a machine's disk with `changed`. There must be at least one.
fn corrupt_disk(cluster: &Cluster, machine: &Machine, changed: &[u8], sample: &[u8]) -> Check {
    let copies = machine.drive.change_copies(machine.data, sample, changed);
    ensure!(copies > 0, "corruption_happens", "{machine} has no copy to corrupt");
    cluster.note(format_args!("on {machine}, {copies} copies are corrupted"));
    Ok(())
}

async fn take_snapshots(cluster: &Cluster, rng: &mut Rng) {
    cluster.client(rng).snapshots().await;
    sleep(SNAPSHOT_TIME).await;
}

#[cfg(test)]
mod tests;
