//! The simulated operator's membership changes: adding, replacing and removing servers, and
//! bringing back a server that has lost its disk.
//!
//! A *machine* is a simulated host with one server. To keep committed data safe, only one machine
//! of each cluster may lose its data, the *expendable* one. The function `expendable` returns it,
//! or `None` if the cluster could not survive that loss now.

use std::rc::Rc;
use std::time::Duration;

use jangada_client::internal::prelude::*;
use jangada_client::{ChangeMembers, NewMember, Status};
use jangada_engine::Consistency;
use jangada_raft::ServerId;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::cluster::machine::{CAPACITY, DATA, Machine, Signal};
use crate::cluster::waiting::{Expendable, POLL_INTERVAL, eventually, expendable, health, voters};
use crate::cluster::{Cluster, waiting};
use crate::drive::Drive;
use crate::random::{Rng, duration};
use crate::setup::REPLICAS;
use crate::violation::{Check, ensure};

/// How long a server may take to notice a removal, or the loss of its data directory.
const NOTICE_WITHIN: Duration = Duration::from_secs(1);

/// Ensures that the operator finishes one membership change before beginning the next.
#[derive(Default)]
struct ChangeLock(Mutex<()>);

/// Adds, removes or replaces one server. A cluster that has three voters never gets fewer.
pub(crate) async fn change(cluster: &Cluster, rng: &mut Rng) -> Check {
    // `shared` returns the one value of this type that all activities of the cluster use.
    let lock = cluster.shared::<ChangeLock>();
    let _guard = lock.0.lock().await;
    let machines = cluster.machines();
    let old = cluster.any_machine(rng);
    if cluster.setup.has_replicas_file {
        return scale(cluster, rng).await;
    }

    // Either add a server, or else remove or replace the server `old`.
    if machines.len() < 5 && rng.chance(0.6) {
        return add(cluster, rng).await.map(drop);
    }
    if machines.len() > 3 && rng.chance(0.7) {
        let change = ChangeMembers { remove: Some(old.id.0), ..Default::default() };
        let is_removed = |status: &Status| status.members.iter().all(|it| it.id != old.id.0);
        carry_out(cluster, rng, change, is_removed).await?;
    } else {
        let new = set_up(cluster, rng).await;
        admit(cluster, rng, new.id.0, Some(old.id.0)).await?;
    }

    // Leave the removed server running for a while, as a real operator might.
    sleep(duration(rng)).await;
    check_locked_out(cluster, rng, &old).await?;
    old.retire(Signal::Terminate).await;
    Ok(())
}

/// Checks that a server whose removal is committed cannot read the cluster's current state.
async fn check_locked_out(cluster: &Cluster, rng: &mut Rng, old: &Rc<Machine>) -> Check {
    sleep(NOTICE_WITHIN).await;
    let client = cluster.client_of(std::slice::from_ref(old), rng).with_timeout(NOTICE_WITHIN);
    let read = client.configured_buckets(Consistency::Linearizable).await;
    cluster.count("reads at removed servers");
    ensure!(read.is_err(), "removed_has_no_access", "{old} was removed, and reads {read:?}");
    Ok(())
}

/// Scales the cluster as Kubernetes does: starts one more replica or stops the last one, and
/// updates the `replicas-file`. The servers must change the membership by themselves.
async fn scale(cluster: &Cluster, rng: &mut Rng) -> Check {
    // Wait for the bootstrap, which would never finish if an initial member were stopped first.
    eventually("heals", async || health(cluster).await).await?;

    match &cluster.machines()[..] {
        // With four or more replicas, stop the last. Until it is removed, it counts as a failed
        // member, and the cluster might not survive a second failure. So register it as the
        // `Expendable` machine, the only one that the simulation lets lose its data. If a machine
        // is already registered, do nothing.
        [_, _, _, .., last] => match cluster.shared::<Expendable>().0.set(last.clone()) {
            Ok(()) => last.retire(Signal::Terminate).await,
            Err(_) => return Ok(()),
        },
        // With fewer replicas, start one more.
        _ => drop(set_up(cluster, rng).await),
    }

    // Write the new number of replicas, which is the highest ID, to one host after the other.
    let ids: Vec<_> = cluster.machines().iter().map(|it| it.id.0).collect();
    for machine in cluster.machines() {
        sleep(rng.millis(0..500)).await;
        machine.drive.write_text(REPLICAS, &ids[ids.len() - 1].to_string());
    }
    eventually("members_change", async || {
        let actual = voters(&health(cluster).await?);
        if actual == ids { Ok(()) } else { Err(format!("the voters are {actual:?}, not {ids:?}")) }
    })
    .await
}

/// Adds a voter on a new machine, sometimes as a learner first.
pub(super) async fn add(cluster: &Cluster, rng: &mut Rng) -> Check<Rc<Machine>> {
    let machine = set_up(cluster, rng).await;
    let id = machine.id.0;
    let addition =
        |learner| ChangeMembers { add: Some(NewMember { id, learner }), ..Default::default() };
    if rng.chance(0.3) {
        let is_member = |status: &Status| status.members.iter().any(|it| it.id == id);
        carry_out(cluster, rng, addition(true), is_member).await?;
        sleep(duration(rng)).await;
    }
    if rng.chance(0.5) {
        admit(cluster, rng, id, None).await?;
    } else {
        carry_out(cluster, rng, addition(false), |status| voters(status).contains(&id)).await?;
    }
    Ok(machine)
}

/// Makes the running server `new` a voter, in place of `old` if that is given. This is what
/// `jangada cluster add` and `replace` do, except that each attempt uses a new client.
async fn admit(cluster: &Cluster, rng: &mut Rng, new: u64, old: Option<u64>) -> Check {
    cluster.note(format_args!("the operator admits S{new} in place of {old:?}"));
    eventually("members_change", async || {
        match waiting::admin_client(cluster, rng).admit(new, old).await {
            Ok(None) => Ok(()),
            pending => Err(format!("admitting S{new} gives {pending:?}")),
        }
    })
    .await
}

/// Starts a new server with the next free ID. The settings of the other servers stay as they are.
async fn set_up(cluster: &Cluster, rng: &mut Rng) -> Rc<Machine> {
    let last = cluster.machines.borrow().iter().map(|it| it.id.0).max().unwrap_or(0);
    let drive = Drive::new(rng.fork(), CAPACITY);
    let machine = Machine::add(cluster, ServerId(last + 1), drive, DATA, rng);
    let peers: Vec<_> = cluster.machines().iter().map(|it| it.id).collect();
    cluster.setup.install(&machine.drive, machine.id, DATA, &peers);
    // `rejoin` runs `jangada join`, which creates the data directory. That is required in a cluster
    // made by `jangada init`. A server that has the setting `founders` can do without it.
    if cluster.setup.init_level.is_some() || rng.chance(0.5) {
        machine.rejoin(cluster).await;
    }
    machine
}

/// Retries a membership change until the leader's status satisfies `is_done`, and the change is
/// committed.
async fn carry_out(
    cluster: &Cluster,
    rng: &mut Rng,
    change: ChangeMembers,
    is_done: impl Fn(&Status) -> bool,
) -> Check {
    cluster.note(format_args!("the operator wants {change:?}"));
    eventually("members_change", async || {
        let client = waiting::admin_client(cluster, rng);
        let status = client.status().await.map_err(|error| error.to_string())?;
        let is_committed = !status.changing && status.commit_index >= status.configuration_index;
        // A deposed leader may still consider itself the leader, and show the members from before
        // the last change. In a current status, every running machine is a voter, except perhaps
        // the one that is being added or removed. So require that too.
        let is_current = status.leader == Some(status.id)
            && voters(&status).len() + 1 >= cluster.machines().len();
        if is_done(&status) && is_committed && is_current {
            return Ok(());
        }

        // Request the change. With `expected`, it applies only if the membership is still the one
        // in `status`, so a delayed request cannot undo a later change.
        let change = ChangeMembers { expected: Some(status.configuration_index), ..change.clone() };
        // Even after a success, return an error, so that the next attempt checks the status.
        Err(format!("{change:?} gives {:?} at {status:?}", client.change_members(&change).await))
    })
    .await
}

/// Deletes the data directory of a running server, which has to exit by itself. The operator then
/// runs `jangada join`.
pub(crate) async fn delete_data(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(machine) = expendable(cluster, rng).await else { return Ok(()) };
    let _downtime = machine.prevent_starts();
    cluster.note(format_args!("the data directory of {machine} is deleted"));
    cluster.count("data directories deleted");
    // While `is_deleted` is set, it is no violation if the server exits with an error.
    machine.is_deleted.set(true);
    machine.drive.wipe(machine.data);

    // Wait for the server to exit. Only the time in which it is able to exit counts towards the
    // deadline.
    let mut running = Duration::ZERO;
    while machine.process().is_some() {
        ensure!(running < 3 * NOTICE_WITHIN, "loss_is_noticed", "{machine} runs without its data");
        sleep(POLL_INTERVAL).await;
        // A paused server cannot exit. A slow disk delays the exit too, because a server that has
        // noticed the loss first waits for its disk.
        if !machine.is_paused() && !machine.drive.is_slow() {
            running += POLL_INTERVAL;
        }
    }

    machine.is_deleted.set(false);
    machine.is_corrupted.set(false);
    machine.rejoin(cluster).await;
    Ok(())
}

/// Wipes the disk of the expendable machine.
pub(crate) async fn wipe_disk(cluster: &Cluster, rng: &mut Rng) -> Check {
    if let Some(machine) = expendable(cluster, rng).await {
        replace_disk(cluster, &machine, rng).await;
    }
    Ok(())
}

/// Wipes the disk of a server. The operator then runs `jangada join` as the manual says, or just
/// repeats the server's initial setup.
pub(super) async fn replace_disk(cluster: &Cluster, machine: &Machine, rng: &mut Rng) {
    let _downtime = machine.stop(Signal::Kill).await;
    let setup = &cluster.setup;
    cluster.note(format_args!("{machine} loses its disk"));
    cluster.count("disks lost");
    machine.drive.wipe(machine.data);
    machine.is_corrupted.set(false);

    // Sometimes repeat the initial setup. A sole initial member must always join instead. With its
    // initial setup, it would bootstrap a second cluster, a disaster that is simulated separately.
    let is_sole_founder = setup.founders == [machine.id];
    if !is_sole_founder && rng.chance(0.7) {
        // A server that bootstraps from its settings needs no command. Otherwise run `jangada
        // init`.
        let Some(level) = setup.init_level else { return };
        let identity = machine.identity(cluster);
        if machine.drive.init(machine.data, &identity, &setup.founders, level).is_ok() {
            return;
        }
    }
    machine.rejoin(cluster).await;
}
