//! These activities of the whole-server simulation disturb the network, the processes, the clocks
//! and the disks. Each fault ends by itself after some seconds.
//!
//! A *machine* is a simulated host with one server. `Machine::stop` ends the server's process, and
//! returns a *downtime* guard. The machine restarts the server once that guard is dropped.

pub(crate) mod disk;

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::network::{CLIENTS, Effect, Hosts};
use crate::random::{Rng, duration};
use crate::violation::Check;

pub(crate) async fn cut_links(cluster: &Cluster, rng: &mut Rng) -> Check {
    disturb_links(cluster, rng, Effect::Cut).await
}

pub(crate) async fn slow_links(cluster: &Cluster, rng: &mut Rng) -> Check {
    let delay = rng.millis(0..200);
    let bytes_per_ms = *rng.pick(&[100, 1000, 100_000]);
    disturb_links(cluster, rng, Effect::Slow { delay, bytes_per_ms }).await?;
    // The fault is over only when the delayed bytes have arrived, which may take seconds.
    cluster.network.drain().await;
    Ok(())
}

pub(crate) async fn reset_connections(cluster: &Cluster, rng: &mut Rng) -> Check {
    let probability = *rng.pick(&[0.02, 0.1, 0.4]);
    disturb_links(cluster, rng, Effect::Reset(probability)).await
}

/// Applies an effect to the links between two random groups of hosts for a while, in one direction
/// or both.
async fn disturb_links(cluster: &Cluster, rng: &mut Rng, effect: Effect) -> Check {
    let servers: Hosts = cluster.machines().iter().map(|it| it.host()).collect();
    let single = cluster.any_machine(rng).host();
    let clients = Hosts::only(CLIENTS);
    // `Hosts` is a bit set, so this is a random subset of the servers that includes `single`.
    let subset = Hosts((servers.0 & rng.seed()) | single.0);
    let (mut from, mut to) = *rng.pick(&[
        (single, servers.without(single)),
        (single, subset.without(single)),
        (subset, servers.without(subset)),
        (subset, clients),
        (servers, clients),
    ]);
    if rng.chance(0.5) {
        (from, to) = (to, from);
    }

    let time = duration(rng);
    let network = &cluster.network;
    // Each effect lasts until its guard is dropped.
    let _forth = network.one_way(from, to, effect);
    let back = if rng.chance(0.6) { Some(network.one_way(to, from, effect)) } else { None };
    let arrow = if back.is_some() { "<->" } else { "->" };
    cluster.note(format_args!("{from} {arrow} {to}: {effect:?} for {time:?}"));
    sleep(time).await;
    Ok(())
}

/// Kills one server, and keeps it down for a while.
pub(crate) async fn kill(cluster: &Cluster, rng: &mut Rng) -> Check {
    let _downtime = cluster.any_machine(rng).stop(Signal::Kill).await;
    sleep(duration(rng)).await;
    Ok(())
}

/// Suspends one server for a while.
pub(crate) async fn pause(cluster: &Cluster, rng: &mut Rng) -> Check {
    let time = duration(rng);
    cluster.any_machine(rng).signal(Signal::Pause(time));
    sleep(time).await;
    Ok(())
}

/// Cuts the power of one machine, or of all at once. A machine that is off does not respond on the
/// network at all.
pub(crate) async fn power_failure(cluster: &Cluster, rng: &mut Rng) -> Check {
    let machines =
        if rng.chance(0.25) { cluster.machines() } else { vec![cluster.any_machine(rng)] };
    let hosts = machines.iter().map(|it| it.host()).collect();
    let _cut = cluster.network.between(hosts, Hosts::ALL, Effect::Cut);
    let mut downtimes = Vec::new();
    for machine in machines {
        downtimes.push(machine.stop(Signal::PowerOff).await);
    }
    sleep(duration(rng)).await;
    Ok(())
}

/// Cuts the power of a machine between two file operations, often while its server starts.
pub(crate) async fn interrupt_write(cluster: &Cluster, rng: &mut Rng) -> Check {
    let machine = cluster.any_machine(rng);
    if rng.chance(0.5) {
        machine.stop(Signal::Kill).await;
    }

    // Schedule the power failure after a few more operations, and wait up to a second for it.
    machine.drive.fail_after(rng.below(30));
    for _ in 0..200 {
        if !machine.drive.has_failed() {
            sleep(Duration::from_millis(5)).await;
        }
    }
    let _downtime = machine.stop(Signal::PowerOff).await;
    // `stop` does nothing if the process has already ended. So cut the drive's power here too,
    // which also cancels the scheduled failure if it has not happened yet.
    machine.drive.crash();
    Ok(())
}

/// How many times a clock of this cluster has been set to a wrong time.
#[derive(Default)]
pub(crate) struct ClockShifts(pub(crate) Cell<u64>);

/// Sets the wall clock of a machine forward or back for a while.
pub(crate) async fn shift_clock(cluster: &Cluster, rng: &mut Rng) -> Check {
    let machine = cluster.any_machine(rng);
    let millis = rng.below(120_000) as i64 - 60_000;
    cluster.note(format_args!("the clock of {machine} is off by {millis} ms"));
    // All activities of the cluster share this counter.
    cluster.shared::<ClockShifts>().0.update(|it| it + 1);
    machine.skew.store(millis, Relaxed);
    sleep(duration(rng)).await;
    machine.skew.store(0, Relaxed);
    Ok(())
}
