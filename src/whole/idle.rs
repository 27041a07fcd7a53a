//! The leak check at the end of a simulated run. After its clients disconnect, a cluster must
//! release all of their resources. Its servers must then shut down cleanly and leave no task
//! behind.

use tokio::runtime::Handle;

use crate::cluster::Cluster;
use crate::cluster::machine::{Machine, Signal};
use crate::cluster::waiting::eventually;
use crate::heap::Heap;
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

/// The values of gauges on an idle server. The request that fetches the metrics counts as one
/// connection and one request.
const GAUGES: [(&str, u64); 4] = [
    ("jangada_http_connections", 1),
    ("jangada_http_requests_in_flight", 1),
    ("jangada_http_watches", 0),
    ("jangada_http_reserved_bytes", 0),
];
/// The most memory and tasks that an idle server without files may hold.
///
/// `bytes` is the total, and `small_bytes` counts only allocations below 64 KiB. They allow for the
/// server's caches and its latest log entries, which have limits of their own. `tasks` counts tasks
/// and channels: a new server has up to 39, and one more task may wait a minute to discard an
/// interrupted upload.
const IDLE: Heap = Heap { bytes: 24 << 20, small_bytes: 2 << 20, tasks: 40 };
/// Each worker of actix-web keeps up to 128 requests for reuse, with buffers of some 16 KiB. A
/// server has two ports with two workers each. Only the activity `slow-uploads` has enough
/// concurrent clients to fill these pools.
const REQUEST_POOL_BYTES: i64 = 2 * 2 * 128 * (16 << 10);
/// Each server opens two connections to each peer, and accepts two from it.
const SOCKETS_PER_PEER: usize = 4;

/// Checks the idle servers for leaks, shuts them down, and verifies their data directories.
pub(crate) async fn check(cluster: &Cluster, rng: &mut Rng) -> Check {
    let machines = cluster.machines();
    for machine in &machines {
        eventually("nothing_leaks", async || is_idle(cluster, machine).await).await?;
    }

    // Count the tasks of the connections between servers. A server has one task that listens, a
    // task for each socket, and two tasks that keep dialing each *retired* server, which is one
    // that has been switched off for good.
    let running = machines.len();
    let retired = cluster.machines.borrow().len() - machines.len();
    let tasks_per_server = 1 + SOCKETS_PER_PEER * (running - 1) + SOCKETS_PER_PEER / 2 * retired;
    check_runtime_tasks(running * tasks_per_server).await?;

    // Stop all servers, and keep them from restarting.
    let _downtimes: Vec<_> = machines.iter().map(|it| it.prevent_starts()).collect();
    if rng.chance(0.5) {
        check_heap(cluster, &cluster.any_machine(rng)).await?;
    }
    for machine in &machines {
        machine.signal(Signal::Terminate);
    }
    for machine in &machines {
        machine.retire(Signal::Terminate).await;
        if !machine.is_corrupted.get() {
            let to_violation = |why| Violation::new("sound_directory", format!("{machine}: {why}"));
            machine.drive.verify(machine.data).map_err(to_violation)?;
        }
    }
    check_runtime_tasks(0).await
}

/// Kills an idle server, and checks how much memory and how many tasks it held.
async fn check_heap(cluster: &Cluster, machine: &Machine) -> Check {
    machine.retire(Signal::Kill).await;
    // `last_heap` is what was freed when the killed process was dropped.
    let held = machine.last_heap.get();
    let pooled = if cluster.has_happened("slow-uploads") { REQUEST_POOL_BYTES } else { 0 };
    let limit = Heap { small_bytes: IDLE.small_bytes + pooled, ..IDLE };

    let fits = held.tasks <= limit.tasks
        && held.small_bytes <= limit.small_bytes
        && held.bytes <= limit.bytes;
    ensure!(fits, "nothing_leaks", "{machine} holds {held:?}, and the limit is {limit:?}");
    Ok(())
}

/// Waits until the tokio runtime has at most `most` tasks. Only the tasks of connections run
/// directly on the runtime. All other tasks run in the `LocalSet` of their simulated process.
async fn check_runtime_tasks(most: usize) -> Check {
    eventually("nothing_leaks", async || match Handle::current().metrics().num_alive_tasks() {
        tasks if tasks <= most => Ok(()),
        tasks => Err(format!("connections have {tasks} tasks, and need {most}")),
    })
    .await
}

/// Checks that a server has no client connections or requests left. The error says what is left.
async fn is_idle(cluster: &Cluster, machine: &Machine) -> Result<(), String> {
    let sockets = cluster.network.open_sockets(machine.id.0);
    if sockets > SOCKETS_PER_PEER * (cluster.machines().len() - 1) {
        return Err(format!("{machine} has {sockets} connections"));
    }
    let metrics = cluster.get(machine, "/metrics").await?;
    for (name, expected) in GAUGES {
        let value = metrics.lines().find_map(|it| it.strip_prefix(name)?.trim().parse().ok());
        if value != Some(expected) {
            return Err(format!("{name} of {machine} is {value:?}, and not {expected}"));
        }
    }
    Ok(())
}
