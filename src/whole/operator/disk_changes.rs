//! These activities replace, roll back and copy the disks of servers, and check what `failures.md`
//! promises then.
//!
//! Each activity has a cluster of its own. In the main cluster, a fault may have corrupted one disk
//! unnoticed, so that no other disk may lose anything.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use jangada_archive::internal::{Bucket, MemoryBucket};
use jangada_raft::ServerId;
use tokio::time::sleep;

use super::disasters::switch_off;
use super::found;
use super::members::replace_disk;
use crate::cluster::Cluster;
use crate::cluster::machine::{DATA, Machine, Signal};
use crate::cluster::waiting::{admin_client, catch_up, eventually, heal, status};
use crate::drive::Drive;
use crate::network::{Effect, Hosts, ip_of};
use crate::random::{Rng, duration};
use crate::setup::{SETTINGS, Setup};
use crate::violation::{Check, ensure};
use crate::{faults, users};

/// The number on the network of the machine that runs a clone.
const HOST_OF_CLONE: u64 = 9;

/// Replaces the disk of every server in turn, amid other faults. As the manual says, the operator
/// only waits until each server is ready.
pub(crate) async fn replace_every_disk(main: &Cluster, rng: &mut Rng) -> Check {
    let servers = *rng.pick(&[3, 3, 5]);
    let cluster = &new_cluster(main, servers, rng)?;
    heal(cluster, rng).await?;
    cluster.healed.set(false);

    let mut remaining = cluster.machines();
    while !remaining.is_empty() {
        let machine = remaining.remove(rng.below(remaining.len() as u64) as usize);
        let fault_rng = &mut rng.fork();
        let user_rng = &mut rng.fork();
        let replace = async {
            sleep(rng.millis(0..500)).await;
            replace_disk(cluster, &machine, rng).await;
            eventually("heals", async || cluster.get(&machine, "/readyz").await).await
        };
        let user = users::http::client_user(cluster, user_rng);
        tokio::try_join!(biased; replace, disturb(cluster, fault_rng), user)?;
    }
    finish(cluster, rng).await
}

/// Causes one fault that loses no durable data.
async fn disturb(cluster: &Cluster, rng: &mut Rng) -> Check {
    sleep(rng.millis(0..1500)).await;
    match rng.below(5) {
        0 => faults::kill(cluster, rng).await,
        1 => faults::power_failure(cluster, rng).await,
        2 => faults::cut_links(cluster, rng).await,
        3 => faults::pause(cluster, rng).await,
        _ => faults::disk::slow_disk(cluster, rng).await,
    }
}

/// Loses a disk while one of three servers has voted in the first election, but has received no
/// entry. That server and the empty one are a majority, and must wait for the first leader.
pub(crate) async fn lose_disk_early(main: &Cluster, rng: &mut Rng) -> Check {
    let cluster = &new_cluster(main, 3, rng)?;
    while !cluster.machines().iter().any(|it| it.leads()) {
        sleep(Duration::from_millis(1)).await;
    }
    let (leader, [voter, other]) = leader_and_followers(cluster, rng);
    let cut = cluster.network.between(voter.host(), Hosts::SERVERS, Effect::Cut);
    users::http::client_user(cluster, rng).await?;

    // The server may have been too late for the election, or the cut too late for the first entry.
    let seen = eventually("heals", async || status(cluster, &voter).await).await?;
    let has_only_voted = seen.term > 0 && seen.last_log_index == 0;
    if has_only_voted && cluster.history.committed() > 0 {
        cluster.count("disks lost beside an empty voter");
        let downtime = leader.stop(Signal::Kill).await;
        // A restart makes sure that nothing from before the cut reaches the server any more.
        voter.stop(Signal::Kill).await;
        replace_disk(cluster, &other, rng).await;
        drop(cut);

        sleep(Duration::from_secs(5)).await;
        let metrics = eventually("heals", async || cluster.get(&other, "/metrics").await).await?;
        let is_recovering = metrics.lines().any(|line| line == "jangada_raft_recovering 1");
        ensure!(is_recovering, "empty_server_waits", "{other} recovers without {leader}");
        drop(downtime);
    } else {
        drop(cut);
    }
    finish(cluster, rng).await
}

/// Starts a follower from an older copy of its disk. `doctor` must report that, unless the follower
/// needs a snapshot.
pub(crate) async fn roll_back_disk(main: &Cluster, rng: &mut Rng) -> Check {
    let cluster = &new_cluster(main, 3, rng)?;
    heal(cluster, rng).await?;
    cluster.healed.set(false);
    let (leader, [follower, _]) = leader_and_followers(cluster, rng);
    let copy = copy_drive(&follower, rng).await;

    // Let the follower acknowledge entries that the copy lacks.
    let committed = cluster.history.committed();
    while cluster.history.committed() == committed {
        users::http::client_user(cluster, rng).await?;
    }
    let acknowledged = cluster.history.committed();
    catch_up(cluster, &follower).await?;

    let user_rng = &mut rng.fork();
    let roll_back = async {
        sleep(rng.millis(100..500)).await;
        let _downtime = follower.stop(Signal::PowerOff).await;
        cluster.note(format_args!("the disk of {follower} is rolled back"));
        follower.drive.revert_to(&copy);
        sleep(duration(rng)).await;
        Ok(())
    };
    tokio::try_join!(biased; roll_back, users::http::client_user(cluster, user_rng))?;

    // The leader notices the rollback when the follower rejects its next entry. If the leader has
    // compacted that entry, it sends a snapshot instead, which nothing rejects.
    catch_up(cluster, &follower).await?;
    let seen = eventually("heals", async || status(cluster, &leader).await).await?;
    if seen.log_base_index <= acknowledged {
        expect_finding(cluster, "disk_rolled_back", rng).await?;
        cluster.count("rollbacks reported");
    }
    finish(cluster, rng).await
}

/// Runs a copy of a follower on another machine, beside the original. `doctor` must report that.
pub(crate) async fn clone_server(main: &Cluster, rng: &mut Rng) -> Check {
    let cluster = &new_cluster(main, 3, rng)?;
    heal(cluster, rng).await?;
    cluster.healed.set(false);
    let (_, [original, _]) = leader_and_followers(cluster, rng);

    // The clone differs only in its address.
    let drive = copy_drive(&original, rng).await;
    let settings = drive.files().read_text(Path::new(SETTINGS), u64::MAX).unwrap_or_default();
    let [old_ip, new_ip] = [original.id.0, HOST_OF_CLONE].map(|host| ip_of(host).to_string());
    drive.write_text(SETTINGS, &settings.replace(&old_ip, &new_ip));

    // The operator does not know of the clone, so it is not one of the cluster's machines.
    cluster.note(format_args!("a clone of {original} starts"));
    let unknown = cluster.successor(cluster.setup.clone());
    let clone = Machine::add_at(&unknown, original.id, HOST_OF_CLONE, drive, DATA, rng);
    users::http::client_user(cluster, rng).await?;
    expect_finding(cluster, "duplicate_server", rng).await?;

    clone.retire(Signal::Kill).await;
    finish(cluster, rng).await
}

/// Sets up a cluster beside the simulation's `main` one, without waiting for its bootstrap.
fn new_cluster(main: &Cluster, servers: u64, rng: &mut Rng) -> Check<Cluster> {
    let mut setup = Setup::random(rng);
    setup.founders = (1..=servers).map(ServerId).collect();
    setup.has_replicas_file = false;
    setup.has_archive = false;

    let no_archive =
        |_: &Cluster, _: &mut Rng| -> Arc<dyn Bucket> { Arc::new(MemoryBucket::default()) };
    let cluster = main.unrelated(setup, no_archive, rng);
    found(&cluster, rng)?;
    Ok(cluster)
}

/// Returns the leader of three servers, and its followers in a random order.
fn leader_and_followers(cluster: &Cluster, rng: &mut Rng) -> (Rc<Machine>, [Rc<Machine>; 2]) {
    let mut machines = cluster.machines();
    machines.rotate_left(rng.below(3) as usize);
    machines.sort_by_key(|it| !it.leads());
    (machines[0].clone(), [machines[1].clone(), machines[2].clone()])
}

/// Returns a copy of a machine's drive, which is made while its server is down.
async fn copy_drive(machine: &Machine, rng: &mut Rng) -> Drive {
    let _downtime = machine.stop(Signal::Kill).await;
    machine.drive.copy(rng.fork())
}

/// Waits until `doctor` reports the finding with this code.
async fn expect_finding(cluster: &Cluster, code: &str, rng: &mut Rng) -> Check {
    eventually("doctor_notices", async || {
        let findings = admin_client(cluster, rng).diagnose().await.map_err(|it| it.to_string())?;
        let is_found = findings.iter().any(|finding| finding.code == code);
        if is_found { Ok(()) } else { Err(format!("`doctor` finds no {code} in {findings:?}")) }
    })
    .await
}

/// Checks that the cluster heals, and that every server has every acknowledged write.
async fn finish(cluster: &Cluster, rng: &mut Rng) -> Check {
    heal(cluster, rng).await?;
    users::read_everything(cluster, rng).await?;
    cluster.history.check()?;
    switch_off(cluster).await;
    Ok(())
}
