//! Simulates the loss of more disks than a cluster tolerates. The operator then creates a new
//! cluster with one of the manual's disaster recovery procedures. Each disaster takes the `old`
//! cluster, and returns the new one, on which the simulation continues.
//!
//! The new cluster is created in three steps: `successor` prepares it on the old cluster's network,
//! `found` bootstraps its initial members, and `heal` waits until they are healthy.

use jangada_client::{AccessKey, Error, KeyRequest};
use jangada_files::{Attributes, FeatureLevel};
use tokio::time::sleep;

use super::empty_volumes::start_without_volumes;
use super::oversight::all_answer;
use super::{found, members};
use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::heal;
use crate::network::{Effect, Hosts};
use crate::random::{Rng, duration};
use crate::setup::Setup;
use crate::violation::{Check, Violation, ensure};
use crate::{tools, users};

/// The name of the checked property that no recovery brings back a revoked token or key.
pub(super) const STAYS: &str = "access_stays_revoked";

/// Takes a backup, loses all machines, and restores the backup into a new cluster.
pub(crate) async fn restore_anew(old: &Cluster, rng: &mut Rng) -> Check<Cluster> {
    // If the cluster has an archive, first run a lesser incident, from which it recovers: all hosts
    // start once without their data volumes.
    start_without_volumes(old, rng).await?;

    // The backup includes a token and an access key, if the cluster can create them.
    let token = old.client(rng).create_token("application", &["read"], None).await.ok();
    let mut key_request = KeyRequest::new("application");
    key_request.read.push("*".to_owned());
    let key = old.client(rng).create_key(&key_request).await.ok();
    let backup = tools::take_backup(old, rng).await?;
    switch_off(old).await;

    let mut setup = Setup::random(rng);
    setup.has_archive |= old.setup.has_archive;
    setup.has_rotated_secret = true;
    // Sometimes reuse the old cluster's UUID. That is safe only if the new cluster has a bootstrap
    // ID, because nothing else would tell the two clusters apart.
    if has_bootstrap_id(&setup) && rng.chance(0.5) {
        setup.uuid = old.setup.uuid;
    }
    let new = old.successor(setup);
    found(&new, rng)?;
    heal(&new, rng).await?;
    tools::restore_into(&new, rng, &backup).await?;

    // Every server must refuse the old token (401) until the credentials have been restored too,
    // and then accept it (200). This needs the feature level `BUCKET_SETTINGS`.
    if let Some(token) = token
        && has_level(&new.setup, FeatureLevel::BUCKET_SETTINGS)
    {
        all_answer(&new, &token, 401).await?;
        tools::restore_credentials(&new, rng, &backup).await?;
        all_answer(&new, &token, 200).await?;

        // Revoke the credentials, and restore them again, which must not undo the revocation. For
        // the access key, this is checked only from the feature level `RECOVERY` on.
        let key = if has_level(&new.setup, FeatureLevel::RECOVERY) { key } else { None };
        revoke(&new, rng, key.as_ref())
            .await
            .map_err(|error| Violation::new(STAYS, error.to_string()))?;
        tools::restore_credentials(&new, rng, &backup).await?;
        all_answer(&new, &token, 401).await?;
        let keys = new.client(rng).keys().await.unwrap_or_default();
        let is_back = key.is_some_and(|key| keys.iter().any(|it| it.id == key.id));
        ensure!(!is_back, STAYS, "a repeated restore has brought back a revoked access key");
    }
    Ok(new)
}

/// Revokes the application's token, and its key if it has one.
async fn revoke(cluster: &Cluster, rng: &mut Rng, key: Option<&AccessKey>) -> Result<(), Error> {
    let client = cluster.client(rng);
    client.revoke_token("application").await?;
    if let Some(key) = key {
        client.revoke_key(&key.id).await?;
    }
    Ok(())
}

/// Bootstraps a second cluster with the identity of `old`, and checks that the two stay apart.
///
/// 1. One or two more servers join `old`, and are then partitioned away.
/// 2. All initial members lose their disks, and start again with the same settings. They bootstrap
///    the second cluster.
/// 3. The partition ends, and the two clusters meet.
///
/// Each cluster has a *history*, the simulation's record of its committed log. Checking each
/// cluster against its own history reveals any mixing of their logs.
pub(crate) async fn bootstrap_again(old: &Cluster, rng: &mut Rng) -> Check<Cluster> {
    // Only a bootstrap ID can tell the two clusters apart. Without one, run another disaster.
    if !has_bootstrap_id(&old.setup) {
        return restore_anew(old, rng).await;
    }
    start_without_volumes(old, rng).await?;

    // With the old cluster's archive present, the new cluster accepts files only after a restore.
    let mut backup = None;
    if old.setup.has_archive {
        backup = Some(tools::take_backup(old, rng).await?);
    }

    // Only the servers that join now survive, behind a partition.
    for _ in 0..rng.range(1..3) {
        members::add(old, rng).await?;
    }
    for founder in old.machines().iter().filter(|it| old.setup.founders.contains(&it.id)) {
        founder.retire(Signal::PowerOff).await;
    }
    let survivors: Hosts = old.machines().iter().map(|it| it.host()).collect();
    let cut = old.network.between(survivors, Hosts::SERVERS.without(survivors), Effect::Cut);

    // Bootstrap a new cluster with the old identity.
    let mut setup = old.setup.clone();
    setup.has_rotated_secret = true;
    let new = old.successor(setup);
    found(&new, rng)?;
    heal(&new, rng).await?;
    if let Some(backup) = &backup {
        tools::restore_into(&new, rng, backup).await?;
    }
    write_a_file(&new, rng).await?;

    // End the partition. The new cluster must keep working, unaffected by the old servers.
    drop(cut);
    sleep(duration(rng)).await;
    write_a_file(&new, rng).await?;
    users::read_everything(&new, rng).await?;
    switch_off(old).await;
    Ok(new)
}

/// Writes the file `hello`. The write must succeed, and must appear in this cluster's history.
pub(crate) async fn write_a_file(cluster: &Cluster, rng: &mut Rng) -> Check {
    let name = "hello";
    let content = rng.bytes(8);
    let call = cluster.history.begin(format!("PUT {name}"));
    let put = cluster.client(rng).put_bytes(name, content.clone(), Attributes::default()).await;
    let put =
        put.map_err(|error: Error| Violation::new("foundings_stay_apart", error.to_string()))?;
    call.changed(&put, |change| change.writes(name, &content).is_some()).map(drop)
}

/// Returns whether a cluster with this setup gets a bootstrap ID, which depends on its initial
/// feature level.
pub(super) fn has_bootstrap_id(setup: &Setup) -> bool {
    has_level(setup, FeatureLevel::ATTRIBUTES)
}

/// Returns whether a cluster with this setup bootstraps at the feature level `needed` or higher.
pub(super) fn has_level(setup: &Setup, needed: FeatureLevel) -> bool {
    setup.init_level.is_none_or(|level| FeatureLevel::new(level) >= needed)
}

/// Cuts the power of all hosts of a cluster, for good.
pub(crate) async fn switch_off(cluster: &Cluster) {
    for machine in cluster.machines() {
        machine.retire(Signal::PowerOff).await;
    }
}
