//! The *operator* is the simulated administrator, who bootstraps and runs a cluster as the manual
//! says. The operator learns the state of the cluster only as a person would, from `/readyz` and
//! `jangada status`. The child modules hold the operator's activities.

pub(crate) mod certificates;
pub(crate) mod chores;
pub(crate) mod clock_jumps;
#[cfg(test)]
mod declared_buckets;
pub(crate) mod disasters;
pub(crate) mod disk_changes;
mod empty_volumes;
pub(crate) mod members;
pub(crate) mod oversight;
pub(crate) mod quorum_loss;
pub(crate) mod salvage;

use crate::cluster::Cluster;
use crate::cluster::machine::{CAPACITY, DATA, Machine};
use crate::drive::Drive;
use crate::random::Rng;
use crate::violation::{Check, Violation};

/// Bootstraps a cluster: creates a machine for each initial member, and installs its settings. Runs
/// `jangada init` if the setup asks for it.
pub(crate) fn found(cluster: &Cluster, rng: &mut Rng) -> Check {
    let setup = &cluster.setup;
    for &id in &setup.founders {
        let machine = Machine::add(cluster, id, Drive::new(rng.fork(), CAPACITY), DATA, rng);
        setup.install(&machine.drive, id, DATA, &setup.founders);
        if let Some(level) = setup.init_level {
            let identity = machine.identity(cluster);
            let result = machine.drive.init(machine.data, &identity, &setup.founders, level);
            result.map_err(|why| Violation::new("commands_work", format!("init: {why}")))?;
        }
    }
    Ok(())
}
