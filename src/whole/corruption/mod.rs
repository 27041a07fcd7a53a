//! Corrupts every copy of one block in a cluster of its own, and checks that this costs only the
//! files in that block. No server may exit, every command must either work or name a corrupted
//! file, and good bytes must repair it.
//!
//! A plan runs one [`Case`]. The tests of this module sweep them all.

mod case;
mod commands;
mod model;

use std::sync::Arc;
use std::time::Duration;

use jangada_archive::internal::{Bucket, MemoryBucket};
use jangada_raft::ServerId;
use tokio::time::sleep;

use self::case::{Archive, Case};
use self::commands::{Command, Trial};
use self::model::Model;
use crate::cluster::Cluster;
use crate::cluster::machine::{DATA, Signal};
use crate::cluster::waiting::heal;
use crate::operator;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, ensure};

/// The servers take a snapshot within this time.
const SNAPSHOT_TIME: Duration = Duration::from_secs(1);

/// An object store without faults.
#[derive(Default)]
struct ObjectStore(Arc<MemoryBucket>);

pub(crate) async fn any_case(cluster: &Cluster, rng: &mut Rng) -> Check {
    let cases = Case::all(rng);
    let case = *rng.pick(&cases);
    run(cluster, case, rng).await
}

async fn run(other: &Cluster, case: Case, rng: &mut Rng) -> Check {
    other.note(format_args!("{case:?}"));
    let cluster = &other.unrelated(setup(case, rng), open_archive, rng);
    operator::found(cluster, rng)?;
    heal(cluster, rng).await?;

    let model = Model::store(cluster, case, rng).await?;
    let mut trial = Trial::new(cluster, case, model);
    trial.prepare(rng).await?;
    corrupt(cluster, case, trial.model.sample(), rng).await?;

    let mut commands = Command::ALL.to_vec();
    while !commands.is_empty() {
        let command = commands.swap_remove(rng.below(commands.len() as u64) as usize);
        trial.run(command, rng).await?;
    }
    trial.cure(rng).await?;

    for machine in cluster.machines() {
        machine.retire(Signal::Kill).await;
    }
    // The model has judged all changes. This checks that the servers agree on the log.
    cluster.history.begin(String::new()).since(0).may_change_many(true, |_, _, _| true);
    cluster.history.check()
}

fn setup(case: Case, rng: &mut Rng) -> Setup {
    let mut setup = Setup::draw(rng);
    setup.founders = (1..=case.servers).map(ServerId).collect();
    setup.init_level = None;
    setup.has_replicas_file = false;
    setup.has_archive = case.archive == Archive::On;
    setup
}

fn open_archive(cluster: &Cluster, _: &mut Rng) -> Arc<dyn Bucket> {
    cluster.lasting::<ObjectStore>().0.clone()
}

/// Changes all copies of a sample on all disks.
async fn corrupt(cluster: &Cluster, case: Case, sample: &[u8], rng: &mut Rng) -> Check {
    cluster.client(rng).snapshots().await;
    sleep(SNAPSHOT_TIME).await;
    let mut downtimes = Vec::new();
    for machine in cluster.machines().iter().filter(|_| case.is_stopped) {
        downtimes.push(machine.stop(Signal::Terminate).await);
    }

    for machine in cluster.machines() {
        let changed = case.damage.apply(sample, rng);
        let copies = machine.drive.change_copies(machine.data, sample, &changed);
        ensure!(copies > 0, "corruption_happens", "{machine} has no copy to corrupt");
        cluster.note(format_args!("on {machine}, {copies} copies are corrupted"));

        // The next start reads these settings.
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

#[cfg(test)]
mod tests;
