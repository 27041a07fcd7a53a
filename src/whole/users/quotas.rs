//! A simulated administrator sets a quota on the shared bucket, through the HTTP client. The quota
//! is so low that the other simulated users reach it.

use jangada_client::Error;
use jangada_files::{BucketChange, CHUNK_BYTES};

use super::names::BUCKET;
use crate::cluster::Cluster;
use crate::history::Transition;
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// Sets a quota a little above the bucket's current size.
pub(crate) async fn impose(cluster: &Cluster, rng: &mut Rng) -> Check {
    let room = *rng.pick(&[10, 1000, CHUNK_BYTES as u64]);
    let quota = cluster.history.latest().bytes_in(BUCKET) + rng.range(1..room);
    set(cluster, rng, quota).await
}

/// Lifts the quota if there is one.
pub(crate) async fn lift(cluster: &Cluster, rng: &mut Rng) -> Check {
    match cluster.history.latest().settings(BUCKET).quota {
        0 => Ok(()),
        _ => set(cluster, rng, 0).await,
    }
}

/// Sets the quota, where 0 means none. Checks the outcome against the history, the sequence of
/// states that the committed log has produced.
async fn set(cluster: &Cluster, rng: &mut Rng, quota: u64) -> Check {
    let mut change = BucketChange::default();
    let was_healed = cluster.is_healed();
    change.quota = Some(quota);
    let call = cluster.history.begin(format!("setting the quota to {quota}"));
    let result = cluster.client(rng).configure_bucket(BUCKET, &change).await;
    cluster.note(format_args!("{}: {result:?}", call.what));

    // Permit the change without requiring it. Even a successful call changes nothing if the bucket
    // already has this quota.
    let sets_quota = move |transition: &Transition| {
        transition.configures(BUCKET, |settings| settings.quota = quota)
    };
    if matches!(result, Ok(()) | Err(Error::Unknown(_))) {
        call.may_change(sets_quota);
    }

    // Some state during the call must explain the response. Other errors are excused only if the
    // call began before the cluster had healed from its faults.
    match result.as_ref().map_err(Error::code) {
        Ok(()) => call.saw(&result, |state| state.settings(BUCKET).quota == quota),
        // `has_settings` says whether the feature level supports bucket settings, such as quotas.
        Err("needs_upgrade") => call.saw(&result, |state| !state.has_settings()),
        Err("no_such_file") => call.saw(&result, |state| !super::s3::has_bucket(state, BUCKET)),
        Err(_) => {
            ensure!(!was_healed, "healed_cluster_answers", "{} got {result:?}", call.what);
            Ok(())
        }
    }
}
