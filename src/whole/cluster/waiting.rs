//! Asks a simulated cluster for its status, and waits until it is healthy. All activities of the
//! whole-server simulation use these functions. An *era* is the life of one cluster in a run.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use jangada_client::{Client, Error, Membership, NewLimits, Status, StoreLimits};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// How long to wait for something that must eventually happen. All faults of an era end well within
/// this time.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The only machine of an era on which a fault may corrupt or delete data. See `expendable`.
#[derive(Default)]
pub(crate) struct Expendable(pub(crate) OnceCell<Rc<Machine>>);

/// Repeats an attempt until it succeeds. After `TIMEOUT`, returns its last error as a violation of
/// `property`.
pub(crate) async fn eventually<T>(
    property: &'static str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Check<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(why) => ensure!(began.elapsed() < TIMEOUT, property, "after {TIMEOUT:?}: {why}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the cluster is healthy, which it must become once nothing disturbs it.
pub(crate) async fn heal(cluster: &Cluster, rng: &mut Rng) -> Check {
    // A machine is marked as unreliable while corruption may take its server out of service. Good
    // health alone does not end that risk, because the server may not have noticed the corruption
    // yet. So clear the mark only on machines whose drives were intact when the wait began.
    let uncorrupted: Vec<_> =
        cluster.machines().into_iter().filter(|it| !it.is_corrupted.get()).collect();
    eventually("heals", async || health(cluster).await).await?;
    for machine in &uncorrupted {
        machine.is_unreliable.set(false);
    }
    restore_limits(cluster, rng).await?;
    cluster.note("the cluster is healthy");
    cluster.healed.set(true);
    Ok(())
}

/// Returns the leader's status if all servers are ready and name the same leader. Otherwise, the
/// error says what is wrong.
pub(crate) async fn health(cluster: &Cluster) -> Result<Status, String> {
    let mut statuses = Vec::new();
    for machine in cluster.machines() {
        cluster.get(&machine, "/readyz").await?;
        let status = status(cluster, &machine).await?;
        let is_connected = status.members.iter().all(|it| it.connected || it.id == status.id);
        if status.recovering || status.changing || status.disk_full || !is_connected {
            return Err(format!("{machine} has not settled: {status:?}"));
        }
        statuses.push(status);
    }
    let leader =
        statuses.iter().find(|candidate| statuses.iter().all(|it| it.leader == Some(candidate.id)));
    leader.cloned().ok_or_else(|| "the servers name different leaders".to_owned())
}

/// Waits until a server has applied all that is committed by now.
pub(crate) async fn catch_up(cluster: &Cluster, machine: &Machine) -> Check {
    let committed = cluster.history.committed();
    eventually("heals", async || match status(cluster, machine).await?.last_applied {
        applied if applied >= committed => Ok(()),
        applied => Err(format!("{machine} has applied {applied} of {committed} entries")),
    })
    .await
}

pub(crate) async fn status(cluster: &Cluster, machine: &Machine) -> Result<Status, String> {
    serde_json::from_str(&cluster.get(machine, "/v1/cluster").await?).map_err(|it| it.to_string())
}

pub(crate) fn voters(status: &Status) -> Vec<u64> {
    status.members.iter().filter(|it| it.membership == Membership::Voter).map(|it| it.id).collect()
}

/// Waits for about five seconds at most until the cluster is healthy. Returns whether it is healthy
/// and has three voters or more.
pub(crate) async fn has_three_voters(cluster: &Cluster) -> bool {
    for _ in 0..20 {
        if let Ok(status) = health(cluster).await {
            return voters(&status).len() >= 3;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

/// Returns the one machine that may lose data, or `None` if the cluster could not survive that now.
///
/// The machine stays the same for a whole era. A committed entry may be on only two of three
/// servers. If one copy were corrupted unnoticed, and a second machine then lost the other copy,
/// the entry would be gone through no fault of the servers.
pub(crate) async fn expendable(cluster: &Cluster, rng: &mut Rng) -> Option<Rc<Machine>> {
    if !has_three_voters(cluster).await {
        return None;
    }
    // `shared` holds one value per era, so only the first call of an era picks a machine.
    let machine = cluster.shared::<Expendable>().0.get_or_init(|| cluster.any_machine(rng)).clone();
    (!machine.is_retired()).then_some(machine)
}

/// The store's limits (on sizes and on the number of files) before an activity of this era first
/// lowered them.
#[derive(Default)]
pub(crate) struct UsualLimits(pub(crate) OnceCell<StoreLimits>);

/// Returns the operator's client, which has a short timeout.
pub(crate) fn admin_client(cluster: &Cluster, rng: &mut Rng) -> Client {
    cluster.client(rng).with_timeout(Duration::from_secs(4))
}

/// Restores the store's limits, if an activity has lowered them.
pub(super) async fn restore_limits(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(usual) = cluster.shared::<UsualLimits>().0.get().copied() else { return Ok(()) };
    let client = admin_client(cluster, rng);
    eventually("heals", async || match client.set_limits(&as_new(usual)).await {
        // The cluster's feature level does not support limits, so none can have been lowered.
        Err(Error::Refused(refusal)) if refusal.code == "needs_upgrade" => Ok(()),
        result => result.map(drop).map_err(|error| error.to_string()),
    })
    .await
}

/// Converts limits into a request that sets them.
pub(crate) fn as_new(StoreLimits { file_bytes, store_bytes, files, .. }: StoreLimits) -> NewLimits {
    let mut new = NewLimits::default();
    new.file_bytes = Some(file_bytes);
    new.store_bytes = Some(store_bytes);
    new.files = Some(files);
    new
}
