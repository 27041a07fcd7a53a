//! These activities of the whole-server simulation make disks slow, fill them, and corrupt their
//! data. At the end of a run, `upkeep.rs` checks that the servers manage their disks as the manual
//! promises.
//!
//! A *machine* is a simulated host with one server. To keep committed data safe, faults may corrupt
//! only one machine of each cluster, the *expendable* one. The function `expendable` returns it, or
//! `None` if the cluster could not survive the loss of its data now.

mod upkeep;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::cluster::machine::{CAPACITY, Machine, Signal};
use crate::cluster::waiting::expendable;
use crate::cluster::{Cluster, Port};
use crate::drive::Drive;
use crate::random::{Rng, duration};
use crate::violation::Check;
pub(crate) use upkeep::{check_scrub, check_space};

/// A lock that allows only one `fill_disk` at a time.
#[derive(Default)]
struct Shortage(Mutex<()>);

/// Makes the disk of one machine, or of all, slow for a while.
pub(crate) async fn slow_disk(cluster: &Cluster, rng: &mut Rng) -> Check {
    let machines = one_or_all(cluster, rng);
    let time = duration(rng);
    for machine in &machines {
        let longest = *rng.pick(&[30, 300, 3000]);
        let latency = rng.millis(2..longest);
        cluster.note(format_args!("the disk of {machine} takes {latency:?}, for {time:?}"));
        machine.drive.set_latency(latency);
    }
    sleep(time).await;
    for machine in &machines {
        machine.drive.set_latency(Drive::LATENCY);
        // Complete any write that is still waiting out the high latency.
        machine.drive.finish_batch();
    }
    Ok(())
}

/// Simulates another program that takes all or nearly all free space of some disks, and gives it
/// back later.
pub(crate) async fn fill_disk(cluster: &Cluster, rng: &mut Rng) -> Check {
    // `shared` returns the one value of this type that all activities of the cluster use.
    let shortage = cluster.shared::<Shortage>();
    let Ok(_guard) = shortage.0.try_lock() else { return Ok(()) };

    let machines = one_or_all(cluster, rng);
    for machine in &machines {
        // `below(1)` is always 0, so half of the disks have no free space at all.
        let bound = *rng.pick(&[1, 1, 256 << 10, 4 << 20]);
        let free = rng.below(bound);
        cluster.note(format_args!("the disk of {machine} has {free} bytes free"));
        // While `is_full` is set, it is no violation if the machine's server fails.
        machine.is_full.set(true);
        machine.drive.set_free(free);
    }

    // A greedy program also takes what the servers free.
    let is_greedy = rng.chance(0.3);
    for _ in 0..rng.range(5..120) {
        sleep(Duration::from_millis(100)).await;
        if is_greedy {
            for machine in &machines {
                machine.drive.set_free(0);
            }
        }
    }

    cluster.note("the disks have space again");
    for machine in &machines {
        machine.drive.set_capacity(CAPACITY);
    }
    // Keep tolerating failures for a moment, until the servers have noticed the free space and
    // reported it to each other.
    sleep(Duration::from_secs(2)).await;
    for machine in &machines {
        machine.is_full.set(false);
    }
    Ok(())
}

/// Corrupts some sectors on the expendable machine, the only one that is allowed to lose data.
pub(crate) async fn corrupt_disk(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(machine) = expendable(cluster, rng).await else { return Ok(()) };
    rot(cluster, rng, &machine);
    // Sometimes kill the server, which its machine then restarts. A server reads all of its log
    // only when it starts.
    if rng.chance(0.5) {
        sleep(duration(rng)).await;
        machine.stop(Signal::Kill).await;
    }
    Ok(())
}

/// Makes only the expendable machine take a snapshot, and corrupts it. No other server has the
/// chunks of that snapshot, so the machine must fetch a whole snapshot from a peer.
pub(crate) async fn corrupt_snapshot(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(machine) = expendable(cluster, rng).await else { return Ok(()) };
    let path = "/v1/cluster/snapshot";
    let request =
        Request::post(path).header("authorization", format!("Bearer {}", cluster.token()));
    let request = request.body(Bytes::new()).expect("invariant: the path is valid");
    _ = cluster.send_to(&machine, Port::Api, |_| request).await;
    sleep(rng.millis(100..1000)).await;

    // Usually stop the server first, so that it has to start from the corrupted snapshot. It stays
    // down until `_downtime` is dropped. The last pack file holds what the snapshot has written.
    let _downtime =
        if rng.chance(0.7) { Some(machine.stop(Signal::Terminate).await) } else { None };
    if let Some(corruption) = machine.drive.corrupt_last_pack(rng, machine.data) {
        note_corruption(cluster, &machine, &corruption);
    }
    Ok(())
}

/// Corrupts a machine's data directory: either a few sectors of any kind, or the contents of many
/// files.
pub(crate) fn rot(cluster: &Cluster, rng: &mut Rng, machine: &Machine) {
    let Machine { drive, data, .. } = machine;
    let corruptions = if rng.chance(0.5) {
        drive.corrupt_contents(rng, data)
    } else {
        let sector_count = *rng.pick(&[1, 1, 3, 8]);
        (0..sector_count).filter_map(|_| drive.corruption(rng, data)).collect()
    };
    for corruption in &corruptions {
        note_corruption(cluster, machine, corruption);
    }
}

/// Marks a machine as corrupted, so that the checks tolerate its failures, and adds the corruption
/// to the trace.
fn note_corruption(cluster: &Cluster, machine: &Machine, corruption: &str) {
    machine.is_corrupted.set(true);
    machine.is_unreliable.set(true);
    cluster.note(format_args!("on {machine}, {corruption}"));
    cluster.count("sectors damaged");
}

fn one_or_all(cluster: &Cluster, rng: &mut Rng) -> Vec<Rc<Machine>> {
    if rng.chance(0.4) { cluster.machines() } else { vec![cluster.any_machine(rng)] }
}
