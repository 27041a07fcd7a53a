//! Simulates a recovery drill, as one of the disasters of the whole-server simulation. The operator
//! starts copies of all disks on another network, and forgets to switch their archiving off. Both
//! clusters then have the same identity, but neither may corrupt the other's restore points.
//!
//! The original cluster can detect the copy only by listing the object store. A stale listing would
//! hide the copy's objects, so the drill switches stale listings off for the rest of the run.

use futures_util::future::try_join;
use tokio::time::sleep;

use super::{Audit, Number, take_point};
use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::cluster::waiting::heal;
use crate::operator::disasters::{restore_anew, switch_off, write_a_file};
use crate::random::Rng;
use crate::violation::Check;

/// Runs a drill. Returns the original cluster, which continues for the rest of the run.
pub(crate) async fn drill(original: &Cluster, rng: &mut Rng) -> Check<Cluster> {
    // A drill needs an archive. Without an archive, run another disaster instead.
    if !original.setup.has_archive {
        return restore_anew(original, rng).await;
    }

    // Create the second cluster, so far without machines.
    let copy = original.copy(rng);

    // The audit checks each restore point against the history of the cluster that wrote it. The run
    // has one audit (`lasting`), which knows each cluster by a number. Each cluster stores its own
    // number (`shared`). The copy writes under the original's identity, so give it the original's
    // number, and add its history under that number. The audit then accepts a restore point that
    // matches the history of either cluster.
    let audit = original.lasting::<Audit>();
    let original_number = original.shared::<Number>();
    let number = *original_number.0.get().expect("invariant: its servers have connected");
    copy.shared::<Number>().0.get_or_init(|| number);
    audit.histories.borrow_mut()[number].push(copy.history.clone());

    // Give the copy a machine for each of the original's, with a copy of the disk.
    for machine in original.machines() {
        let data = machine.data.to_str().expect("invariant: it was a text");
        let copied_machine =
            Machine::add(&copy, machine.id, machine.drive.copy(rng.fork()), data, rng);
        copied_machine.is_corrupted.set(machine.is_corrupted.get());
    }
    original.count("disks copied");

    // Switch stale listings off. For up to four seconds, make some requests to the object store
    // slow, with a failure rate of 0.
    audit.store.list_exactly();
    audit.store.disturb(0.0, rng.millis(0..4000));

    // Let both clusters write and archive concurrently.
    let copy_rng = &mut rng.fork();
    let run_copy = async {
        heal(&copy, copy_rng).await?;
        work(&copy, copy_rng).await
    };
    // The test needs both clusters to write to the same series, which is the sequence of the
    // original's restore points. If the original archived new entries first, the copy would see
    // that the series is ahead of its own log, and would not write to it. So the original does not
    // write until the copy has a leader.
    let run_original = async {
        while !copy.machines().iter().any(|it| it.leads()) {
            sleep(rng.millis(1..300)).await;
        }
        work(original, rng).await
    };
    try_join(run_original, run_copy).await?;

    switch_off(&copy).await;
    Ok(original.clone())
}

/// Writes some files, and takes a restore point after each.
async fn work(cluster: &Cluster, rng: &mut Rng) -> Check {
    for _ in 0..rng.range(4..12) {
        write_a_file(cluster, rng).await?;
        let taken = take_point(cluster, rng).await;
        cluster.note(format_args!("archive now: {taken:?}"));
        sleep(rng.millis(0..20)).await;
    }
    Ok(())
}
