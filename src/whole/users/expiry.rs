//! At the end of some simulated runs, an administrator sets a rule that expires all files in the
//! bucket. Whatever faults occurred earlier, the servers must agree on a date and delete the files.

use jangada_files::{BucketChange, ExpiryRule};

use super::names::BUCKET;
use crate::cluster::Cluster;
use crate::cluster::waiting::eventually;
use crate::random::Rng;
use crate::violation::Check;

pub(crate) async fn check_all_expire(cluster: &Cluster, rng: &mut Rng) -> Check {
    if !rng.chance(0.2) {
        return Ok(());
    }
    let mut change = BucketChange::default();
    let mut rule = ExpiryRule::default();
    rule.date = Some(0);
    change.expiry = Some(vec![rule.clone()]);
    let call = cluster.history.begin("having everything expire");
    let told = cluster.client(rng).configure_bucket(BUCKET, &change).await;
    call.may_change(move |it| it.configures(BUCKET, |it| it.expiry = vec![rule.clone()]));
    // There may be no bucket, or the feature level may be too low.
    if told.is_err() {
        return Ok(());
    }

    // Only the bucket's own marker and the locks may remain.
    let marker = format!("{BUCKET}/");
    eventually("expires_by_a_rule", async || {
        let state = cluster.history.latest();
        let left =
            state.files_in(&marker).find(|(name, file)| **name != marker && file.lock.is_none());
        left.map_or(Ok(()), |(name, _)| Err(format!("`{name}` has not expired")))
    })
    .await
}
