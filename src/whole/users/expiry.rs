//! At the end of some simulated runs, an administrator sets a rule that expires all files in the
//! bucket. Whatever faults occurred earlier, the servers must agree on a date and delete the files.

use jangada_files::{BucketChange, ExpiryRule};

use super::names::BUCKET;
use crate::cluster::Cluster;
use crate::cluster::waiting::eventually;
use crate::random::Rng;
use crate::violation::Check;

/// In one run of five, sets the rule, and waits until the files of the bucket are gone.
pub(crate) async fn check_all_expire(cluster: &Cluster, rng: &mut Rng) -> Check {
    if !rng.chance(0.2) {
        return Ok(());
    }

    // The rule's expiry date is in 1970, so every file is overdue.
    let mut change = BucketChange::default();
    let mut rule = ExpiryRule::default();
    rule.date = Some(0);
    change.expiry = Some(vec![rule.clone()]);

    // Register the request with the history checker, which reports any change that no call
    // explains.
    let call = cluster.history.begin("having everything expire");
    let result = cluster.client(rng).configure_bucket(BUCKET, &change).await;
    call.may_change(move |transition| {
        transition.configures(BUCKET, |settings| settings.expiry = vec![rule.clone()])
    });
    // The request may fail because the bucket does not exist, or the feature level is too low.
    if result.is_err() {
        return Ok(());
    }

    // Only locks may remain, and the marker file that stands for the bucket itself.
    let marker = format!("{BUCKET}/");
    eventually("expires_by_a_rule", async || {
        let state = cluster.history.latest();
        let remaining =
            state.files_in(&marker).find(|(name, file)| **name != marker && file.lock.is_none());
        match remaining {
            Some((name, _)) => Err(format!("`{name}` has not expired")),
            None => Ok(()),
        }
    })
    .await
}
