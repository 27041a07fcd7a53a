//! A simulated program that follows the store with the production client's `Watch`, which resumes
//! by itself after a failure. An `Audit` compares each reported change with the committed log.

use std::cell::Cell;
use std::time::Duration;

use jangada_client::{Client, Error, Watch};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{Audit, random_prefix, random_start};
use crate::cluster::Cluster;
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

/// How long a watch may take to report a change or to fail. This covers the time after which the
/// client gives up on a server that sends nothing, plus `CLIENT_TIMEOUT` for trying other servers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(45);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);

/// The bootstrap ID of the cluster that a program has last watched.
///
/// A run has two of these values. When a simulated disaster replaces the cluster with a new one,
/// the value in `Cluster::shared` is reset, and the value in `Cluster::lasting` is kept.
#[derive(Default)]
struct Watched(Cell<Option<Uuid>>);

/// Watches for some seconds, perhaps as a slow consumer. Then checks that the watch catches up with
/// all committed changes.
pub(crate) async fn program(cluster: &Cluster, rng: &mut Rng) -> Check {
    let history = &cluster.history;
    let client = cluster.client(rng).with_timeout(CLIENT_TIMEOUT);

    // First try a position that the cluster must refuse. If a program has watched in this run, but
    // none in this cluster, a disaster has replaced the cluster. Then resume as a watcher of the
    // old cluster would: `of_founding` ties the client to the old bootstrap ID. Otherwise,
    // sometimes try a position far beyond the end of the log.
    let watched_in_run = cluster.lasting::<Watched>();
    let watched_in_cluster = cluster.shared::<Watched>();
    if let (Some(old), None) = (watched_in_run.0.get(), watched_in_cluster.0.get()) {
        check_position_is_refused(cluster, &client.of_founding(old), history.committed()).await?;
    } else if rng.chance(0.1) {
        check_position_is_refused(cluster, &client, history.committed() + 1_000_000).await?;
    }

    let prefix = random_prefix(rng);
    let from = random_start(cluster, rng);
    let began = history.committed();
    // This audit serves only to judge a failure to open the watch. It is created first, because it
    // notes whether the cluster had healed from its faults before the attempt.
    let audit_of_opening = Audit::new(cluster, &prefix, [from.unwrap_or(began)]);
    let mut watch = match client.watch(from, &prefix).await {
        Ok(watch) => watch,
        Err(error) => return check_failure(error, &audit_of_opening),
    };

    // Without a given position, the watch may begin at any index that was current while it opened.
    let starts = match from {
        Some(from) => from..=from,
        None => began..=history.committed(),
    };
    cluster.note(format_args!("a program watches `{prefix}` from {starts:?}"));
    let mut audit = Audit::new(cluster, &prefix, starts);

    let end = cluster.now() + rng.millis(2000..12_000);
    let longest_pause = *rng.pick(&[1, 1, 100, 3000]);
    while cluster.now() < end {
        // Cancelling a wait must not lose a change.
        let waited = timeout(rng.millis(1..3000), advance(&mut watch, &mut audit)).await;
        // Remember the cluster's bootstrap ID, for a program that starts after a disaster.
        if let Some(founding) = watch.founding() {
            watched_in_run.0.set(Some(founding));
            watched_in_cluster.0.set(Some(founding));
        }
        // A wait that has timed out leaves the watch open.
        let goes_on = waited.unwrap_or(Ok(true))?;
        if !goes_on {
            return Ok(());
        }
        sleep(rng.millis(0..longest_pause)).await;
    }

    // In the end, the watch must report every change that is committed by now, or fail.
    let last = history.committed();
    while !audit.has_reached(last) {
        let Ok(goes_on) = timeout(CATCH_UP_TIMEOUT, advance(&mut watch, &mut audit)).await else {
            let text = format!("a watch neither fails nor reports {:?}", audit.due());
            return Err(Violation::new("watch_catches_up", text));
        };
        if !goes_on? {
            return Ok(());
        }
    }
    cluster.count("watches that caught up");
    Ok(())
}

/// Waits for the next change, and checks it. Returns whether the watch goes on.
async fn advance(watch: &mut Watch<'_>, audit: &mut Audit<'_>) -> Check<bool> {
    match watch.next().await {
        Ok(change) => audit.report(&change).map(|()| true),
        Err(error) => check_failure(error, audit).map(|()| false),
    }
}

/// Checks that a watch has reason to fail with this error.
fn check_failure(error: Error, audit: &Audit<'_>) -> Check {
    audit.cluster.note(format_args!("a watch of `{}` ends: {error}", audit.prefix));
    match error {
        Error::Gone { first } => audit.check_gone(Some(first))?,
        Error::Refused(refusal) => audit.check_refusal(refusal.status)?,
        // Any other error must be an outage, in a watch that began before the faults were over.
        _ => {
            ensure!(
                error.is_outage() && !audit.began_healed,
                "watch_catches_up",
                "a watch fails: {error}"
            );
        }
    }
    Ok(())
}

/// Watches from a position that is not in this cluster's log, which must fail. If a server accepted
/// the position, the watcher would miss changes.
async fn check_position_is_refused(cluster: &Cluster, client: &Client, from: u64) -> Check {
    let outcome =
        timeout(CATCH_UP_TIMEOUT, async { client.watch(Some(from), "").await?.next().await }).await;
    cluster.note(format_args!("a watch from index {from} of another log: {outcome:?}"));
    ensure!(
        matches!(outcome, Ok(Err(_))),
        "foreign_position_is_refused",
        "a watch from index {from} of another log is accepted, and gets {outcome:?}"
    );
    Ok(())
}
