//! These activities of the whole-server simulation disturb the archive: its object store fails or
//! corrupts an object, or one server has a wrong clock or wrong retention settings.
//!
//! The `Audit` owns the simulated object store, and periodically checks the archive in it. A run
//! can have several clusters. `cluster.lasting::<T>()` returns the one `T` of the whole run,
//! whereas `cluster.shared::<T>()` returns the `T` that the activities of this cluster share.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::sleep;

use super::{Audit, KEPT, save, take_point};
use crate::cluster::Cluster;
use crate::cluster::machine::{Machine, Signal};
use crate::cluster::waiting::has_three_voters;
use crate::faults::ClockShifts;
use crate::operator::chores;
use crate::random::{Rng, duration};
use crate::setup;
use crate::setup::ARCHIVE_SETTINGS;
use crate::violation::{Check, ensure};

/// How far a restore point's date may be from the true time, because servers report their dates
/// with limited resolution.
const DATE_TOLERANCE: Duration = Duration::from_secs(3);

/// Whether a server of this cluster has already been given the wrong retention. Only one server
/// may get it, because two of three servers with the same wrong retention would be a majority.
#[derive(Default)]
struct HasMistyped(Cell<bool>);

/// Disturbs the object store for a while, in one of two ways. Either a proxy loses a route and
/// responds with 404 for some objects, possibly during a leader change. Or the store is slow, and
/// fails some or all requests.
pub(crate) async fn disturb_store(cluster: &Cluster, rng: &mut Rng) -> Check {
    let failure_rate = *rng.pick(&[0.0, 0.1, 0.1, 0.3, 1.0]);
    // The disturbance lasts at least as long as the servers retain every restore point (`KEPT`).
    let time = duration(rng) + KEPT;
    let audit = cluster.lasting::<Audit>();
    let prefix = *rng.pick(&["catalogues", "packs", ""]);

    // `deny` starts the 404 responses for the objects whose names begin with `prefix`. It returns
    // false if this run has no proxy. `transfer` moves the leadership.
    let is_denying = rng.chance(0.7) && audit.store.deny(prefix, time);
    if is_denying {
        cluster.note(format_args!("the objects `{prefix}*` are denied for {time:?}"));
        cluster.count("false 404");
        chores::transfer(cluster, rng).await?;
    } else {
        cluster.note(format_args!("{failure_rate} of the requests to the store fail for {time:?}"));
        audit.store.disturb(failure_rate, time);
    }
    sleep(time).await;
    Ok(())
}

/// Corrupts one object of the archive for the rest of the run. The cluster must still be able to
/// take restore points.
pub(crate) async fn corrupt_object(cluster: &Cluster, rng: &mut Rng) -> Check {
    let audit = cluster.lasting::<Audit>();
    // Corrupt at most one object per run, because the archive has only two copies of its metadata.
    if !cluster.setup.has_archive || audit.has_corrupted.get() {
        return Ok(());
    }
    audit.has_corrupted.set(true);

    // Give the archive some objects, corrupt one, and then move the leadership.
    save(cluster, rng.bytes(100 << 10), rng).await?;
    _ = take_point(cluster, rng).await;
    if let Some(what) = audit.store.corrupt(rng) {
        cluster.note(format_args!("the object {what}"));
        cluster.count("objects corrupted");
    }
    chores::transfer(cluster, rng).await
}

/// Gives one server a retention that keeps nothing, and lets it lead for a while. The periodic
/// audit of the archive checks that no restore point is removed early.
pub(crate) async fn mistype_retention(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(machine) = leader_among_three(cluster).await else { return Ok(()) };
    let was_mistyped_before = cluster.shared::<HasMistyped>().0.replace(true);
    if was_mistyped_before {
        return Ok(());
    }
    let read = machine.drive.files().read_text(Path::new(setup::SETTINGS), u64::MAX);
    let Ok(correct_settings) = read else { return Ok(()) };

    // Restart the server with the wrong retention. `ARCHIVE_SETTINGS[1]` is `archive-keep`. The
    // machine starts the server again as soon as the guard from `stop` is dropped.
    cluster.note(format_args!("{machine} is set to keep nothing"));
    cluster.count("retention mistyped");
    let (_, retention) = ARCHIVE_SETTINGS[1];
    machine.drive.write_text(setup::SETTINGS, &correct_settings.replace(retention, "all for 1ms"));
    drop(machine.stop(Signal::Terminate).await);

    // Make the server the leader, and let it take restore points.
    for _ in 0..4 {
        sleep(rng.millis(100..800)).await;
        _ = cluster.client(rng).transfer(Some(machine.id.0)).await;
        save(cluster, rng.bytes(10), rng).await?;
        _ = take_point(cluster, rng).await;
    }

    // Restart the server with the correct settings.
    machine.drive.write_text(setup::SETTINGS, &correct_settings);
    drop(machine.stop(Signal::Terminate).await);
    Ok(())
}

/// Sets the leader's clock back, and checks that a restore point is not dated earlier than a change
/// that it contains.
pub(crate) async fn misdate_point(cluster: &Cluster, rng: &mut Rng) -> Check {
    let Some(machine) = leader_among_three(cluster).await else { return Ok(()) };

    // Count this shift of a clock. A count above 1 at the end shows that there was another shift.
    let shifts = cluster.shared::<ClockShifts>();
    shifts.0.update(|it| it + 1);
    sleep(DATE_TOLERANCE).await;

    // Write a file and take a restore point while the leader's clock is a minute behind.
    machine.skew.store(-60_000, Relaxed);
    let began = cluster.wall_clock();
    let index_before = cluster.history.committed();
    save(cluster, rng.bytes(10), rng).await?;
    let point = take_point(cluster, rng).await;
    machine.skew.store(0, Relaxed);

    // The date can be checked only if the point has a new change, and no other activity has shifted
    // a clock.
    if let Ok(Some(point)) = point
        && point.index > index_before
        && shifts.0.get() == 1
    {
        let is_early = point.time_ms < (began - DATE_TOLERANCE).as_millis() as i64;
        ensure!(!is_early, "point_is_dated_rightly", "{point:?} has changes from after {began:?}");
    }
    Ok(())
}

/// Returns the leader, or `None` unless the cluster is healthy, has an archive, and has at least
/// three voters.
async fn leader_among_three(cluster: &Cluster) -> Option<Rc<Machine>> {
    if !cluster.setup.has_archive || !has_three_voters(cluster).await {
        return None;
    }
    cluster.machines().into_iter().find(|it| it.leads())
}
