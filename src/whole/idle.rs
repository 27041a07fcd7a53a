//! When its clients have gone, a cluster must hold nothing for them any more. This module checks
//! that, and then that its servers shut down cleanly and leave no task behind.

use tokio::runtime::Handle;

use crate::cluster::Cluster;
use crate::machine::{Machine, Signal};
use crate::operator::eventually;
use crate::violation::{Check, Violation};

/// The values of gauges on an idle server. The request for the metrics counts, too.
const GAUGES: [(&str, u64); 4] = [
    ("jangada_http_connections", 1),
    ("jangada_http_requests_in_flight", 1),
    ("jangada_http_watches", 0),
    ("jangada_http_reserved_bytes", 0),
];
/// Each server opens two connections to each other one, and accepts as many.
const SOCKETS_PER_PEER: usize = 4;

pub(crate) async fn check(cluster: &Cluster) -> Check {
    let machines = cluster.machines();
    for machine in &machines {
        eventually("nothing_leaks", async || is_idle(cluster, machine).await).await?;
    }
    for machine in &machines {
        machine.signal(Signal::Terminate);
    }
    for machine in &machines {
        machine.retire(Signal::Terminate).await;
        if !machine.is_damaged.get() {
            let unsound = |why| Violation::new("sound_directory", format!("{machine}: {why}"));
            machine.drive.verify(machine.data).map_err(unsound)?;
        }
    }
    eventually("nothing_leaks", async || match Handle::current().metrics().num_alive_tasks() {
        0 => Ok(()),
        tasks => Err(format!("{tasks} tasks outlive the servers and the clients")),
    })
    .await
}

async fn is_idle(cluster: &Cluster, machine: &Machine) -> Result<(), String> {
    let sockets = cluster.network.open_sockets(machine.id.0);
    if sockets > SOCKETS_PER_PEER * (cluster.machines().len() - 1) {
        return Err(format!("{machine} has {sockets} connections"));
    }
    let metrics = cluster.get(machine, "/metrics").await?;
    for (name, idle) in GAUGES {
        let value = metrics.lines().find_map(|it| it.strip_prefix(name)?.trim().parse().ok());
        if value != Some(idle) {
            return Err(format!("{name} of {machine} is {value:?}, and not {idle}"));
        }
    }
    Ok(())
}
