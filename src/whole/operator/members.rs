//! The simulated operator's membership changes: adding, replacing and removing servers, and
//! bringing back a server that has lost its disk.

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
    let lock = cluster.shared::<ChangeLock>();
    let _guard = lock.0.lock().await;
    let machines = cluster.machines();
    let old = cluster.any_machine(rng);
    if cluster.setup.has_replicas_file {
        return scale(cluster, rng).await;
    }
    if machines.len() < 5 && rng.chance(0.6) {
        return add(cluster, rng).await.map(drop);
    }
    if machines.len() > 3 && rng.chance(0.7) {
        let change = ChangeMembers { remove: Some(old.id.0), ..Default::default() };
        carry_out(cluster, rng, change, |now| now.members.iter().all(|it| it.id != old.id.0))
            .await?;
    } else {
        let new = set_up(cluster, rng).await;
        admit(cluster, rng, new.id.0, Some(old.id.0)).await?;
    }
    // The operator is in no hurry to switch the old server off.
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
        // With four or more replicas, stop the last. It counts as failed until it is removed, so it
        // must be the era's one expendable machine: no other may lose its disk.
        [_, _, _, .., last] => match cluster.shared::<Expendable>().0.set(last.clone()) {
            Ok(()) => last.retire(Signal::Terminate).await,
            Err(_) => return Ok(()),
        },
        _ => drop(set_up(cluster, rng).await),
    }
    let ids: Vec<_> = cluster.machines().iter().map(|it| it.id.0).collect();
    for machine in cluster.machines() {
        sleep(rng.millis(0..500)).await;
        machine.drive.write_text(REPLICAS, &ids[ids.len() - 1].to_string());
    }
    eventually("members_change", async || {
        let now = voters(&health(cluster).await?);
        if now == ids { Ok(()) } else { Err(format!("the voters are {now:?}, not {ids:?}")) }
    })
    .await
}

/// Adds a voter on a new machine, sometimes as a learner first.
pub(super) async fn add(cluster: &Cluster, rng: &mut Rng) -> Check<Rc<Machine>> {
    let machine = set_up(cluster, rng).await;
    let id = machine.id.0;
    let add =
        |learner| ChangeMembers { add: Some(NewMember { id, learner }), ..Default::default() };
    if rng.chance(0.3) {
        carry_out(cluster, rng, add(true), |now| now.members.iter().any(|it| it.id == id)).await?;
        sleep(duration(rng)).await;
    }
    if rng.chance(0.5) {
        admit(cluster, rng, id, None).await?;
    } else {
        carry_out(cluster, rng, add(false), |now| voters(now).contains(&id)).await?;
    }
    Ok(machine)
}

/// Does what `jangada cluster add` and `replace` do once the new server runs, with a new client
/// each time.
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
        let now = client.status().await.map_err(|error| error.to_string())?;
        let is_settled = !now.changing && now.commit_index >= now.configuration_index;
        // A deposed leader may still show the members from before the last change.
        let is_current =
            now.leader == Some(now.id) && voters(&now).len() + 1 >= cluster.machines().len();
        if is_done(&now) && is_settled && is_current {
            return Ok(());
        }
        // The precondition keeps a delayed request from undoing a later change.
        let change = ChangeMembers { expected: Some(now.configuration_index), ..change.clone() };
        Err(format!("{change:?} gives {:?} at {now:?}", client.change_members(&change).await))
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
    machine.is_deleted.set(true);
    machine.drive.wipe(machine.data);

    // Count only the time in which the server is able to exit.
    let mut running = Duration::ZERO;
    while machine.process().is_some() {
        ensure!(running < 3 * NOTICE_WITHIN, "loss_is_noticed", "{machine} runs without its data");
        sleep(POLL_INTERVAL).await;
        // A server that has noticed the loss waits for its disk before it exits.
        if !machine.is_paused() && !machine.drive.is_slow() {
            running += POLL_INTERVAL;
        }
    }
    machine.is_deleted.set(false);
    machine.is_corrupted.set(false);
    machine.rejoin(cluster).await;
    Ok(())
}

/// Wipes the disk of a server. The operator then runs `jangada join` as the manual says, or just
/// sets the server up as on its first day.
pub(crate) async fn wipe_disk(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(machine) = expendable(cluster, rng).await else { return Ok(()) };
    let _downtime = machine.stop(Signal::Kill).await;
    let setup = &cluster.setup;
    cluster.note(format_args!("{machine} loses its disk"));
    cluster.count("disks lost");
    machine.drive.wipe(machine.data);
    machine.is_corrupted.set(false);
    // Sometimes set the server up as on its first day. A sole initial member must always join
    // instead: it would bootstrap a second cluster, which is a separate disaster.
    let is_set_up = setup.founders != [machine.id]
        && rng.chance(0.7)
        && setup.init_level.is_none_or(|level| {
            let identity = machine.identity(cluster);
            machine.drive.init(machine.data, &identity, &setup.founders, level).is_ok()
        });
    if !is_set_up {
        machine.rejoin(cluster).await;
    }
    Ok(())
}
