//! Simulates a power failure after which all hosts start without their data volumes, and so
//! bootstrap an empty cluster.
//!
//! The archive shows that an earlier cluster existed. So the empty cluster must serve no files and
//! accept no revoked token, even after restarts. Then the operator mounts the volumes, and
//! everything must be as before.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use jangada_files::FeatureLevel;
use jangada_host::hash_token;
use tokio::time::sleep;

use super::disasters::{has_bootstrap_id, has_level, switch_off, write_a_file};
use super::found;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::{admin_client, eventually, heal, health};
use crate::cluster::{Cluster, Port};
use crate::random::{Rng, duration};
use crate::setup::{TOKEN, TOKENS, tokens};
use crate::violation::{Check, ensure};

const PROPERTY: &str = "missing_data_is_noticed";
/// An administrator's token that the token file still lists, but that the cluster has revoked.
const REVOKED_TOKEN: &str = "token-of-a-former-operator";
/// The longest time for which a listing of the simulated object store can be out of date.
const LISTING_DELAY: Duration = Duration::from_secs(5);

/// Runs the scenario of this module on the cluster `old`, which is healthy again afterwards. Its
/// latest restore point then contains at least one file. Does nothing if the cluster has no
/// archive.
pub(crate) async fn start_without_volumes(old: &Cluster, rng: &mut Rng) -> Check {
    if !old.setup.has_archive {
        return Ok(());
    }

    // Revoking a token needs a certain feature level. Ask the cluster as well as its setup: if its
    // disks were full at its bootstrap, it has a lower level than its settings say.
    let client = old.client(rng);
    let level = eventually("heals", async || client.level().await.map_err(|it| it.to_string()));
    let has_revocations = has_level(&old.setup, FeatureLevel::BUCKET_SETTINGS)
        && level.await?.level >= FeatureLevel::BUCKET_SETTINGS.get();
    if has_revocations {
        revoke_a_token(old, rng).await?;
    }

    // Give the archive a restore point with a file, and wait until every listing shows it.
    write_a_file(old, rng).await?;
    archive_now(old, rng).await?;
    sleep(LISTING_DELAY).await;

    // Without a bootstrap ID, the empty cluster would take the old cluster's restore points for its
    // own, and could not notice that its data is missing. So skip the rest.
    if !has_bootstrap_id(&old.setup) {
        return Ok(());
    }

    // Cut the power, and start the same servers on empty disks. The old servers stay down while
    // `downtimes` exists. The simulation models the empty servers as a second cluster with the same
    // settings and addresses, which `found` bootstraps on new drives.
    let mut downtimes = Vec::new();
    for machine in old.machines() {
        downtimes.push(machine.stop(Signal::PowerOff).await);
    }
    old.healed.set(false);
    let empty = old.successor(old.setup.clone());
    found(&empty, rng)?;
    add_to_token_files(&empty);
    old.count("starts without volumes");

    // Send requests at random moments while the servers start and restart. All must be refused.
    for _ in 0..rng.range(1..4) {
        for _ in 0..rng.range(5..40) {
            sleep(rng.millis(0..80)).await;
            try_to_use(&empty, rng, has_revocations).await?;
        }
        if rng.chance(0.7) {
            wait_for_missing_data_finding(&empty, rng).await?;
        }
        for machine in empty.machines() {
            if rng.chance(0.7) {
                machine.signal(*rng.pick(&[Signal::Terminate, Signal::Kill, Signal::PowerOff]));
            }
        }
    }

    // The empty cluster must report the missing data, and must not write a restore point.
    sleep(duration(rng)).await;
    wait_for_missing_data_finding(&empty, rng).await?;
    let point = empty.client(rng).archive_now(|_, _| {}).await;
    ensure!(point.is_err(), PROPERTY, "the empty cluster answers `archive now` with {point:?}");

    // The operator mounts the volumes: stop the empty cluster, and let the old servers start again.
    switch_off(&empty).await;
    drop(downtimes);
    heal(old, rng).await?;
    write_a_file(old, rng).await?;
    archive_now(old, rng).await
}

/// Makes the cluster write a restore point, retrying until that succeeds.
async fn archive_now(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = cluster.client(rng);
    eventually("archive_catches_up", async || {
        client.archive_now(|_, _| {}).await.map(drop).map_err(|error| error.to_string())
    })
    .await
}

/// Adds `REVOKED_TOKEN` to the token file of every server, under the name `former`.
fn add_to_token_files(cluster: &Cluster) {
    let text = format!("{}former read,write,admin {}\n", tokens(), hash_token(REVOKED_TOKEN));
    for machine in cluster.machines() {
        machine.drive.write_text(TOKENS, &text);
    }
}

/// Adds `REVOKED_TOKEN` to the token files, and then revokes it in the cluster.
async fn revoke_a_token(cluster: &Cluster, rng: &mut Rng) -> Check {
    add_to_token_files(cluster);
    let client = admin_client(cluster, rng);
    eventually("tokens_take_effect", async || {
        client.revoke_token("former").await.map_err(|error| error.to_string())
    })
    .await
}

/// Sends one random request to the empty cluster, which must refuse it. Even a 404 is a violation,
/// because it would tell the client that a file does not exist. With `has_revocations`, the request
/// may use `REVOKED_TOKEN`.
async fn try_to_use(empty: &Cluster, rng: &mut Rng, has_revocations: bool) -> Check {
    let mut requests = vec![
        (Port::Api, "PUT", "/v1/files/new", TOKEN),
        (Port::Api, "GET", "/v1/files/hello", TOKEN),
        (Port::Api, "GET", "/v1/files?consistency=stale", TOKEN),
        (Port::S3, "GET", "/bucket/hello", ""),
        (Port::S3, "GET", "/readyz", ""),
    ];
    if has_revocations {
        requests.push((Port::Api, "GET", "/v1/credentials", REVOKED_TOKEN));
    }
    let (port, method, path, token) = *rng.pick(&requests);

    let mut request = Request::builder().method(method).uri(path).header("content-length", 0);
    if port == Port::Api {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request.body(Bytes::new()).expect("invariant: the request is valid");
    let Ok(response) = empty.send(rng, port, |_| request).await else { return Ok(()) };

    let status = response.status().as_u16();
    let is_refused = status == 503 || (status == 401 && token == REVOKED_TOKEN);
    ensure!(is_refused, PROPERTY, "an empty cluster answers {method} {path} with {status}");
    Ok(())
}

/// Waits until the empty cluster is healthy, and so ready for a restore, and until `doctor` reports
/// the missing data.
async fn wait_for_missing_data_finding(empty: &Cluster, rng: &mut Rng) -> Check {
    let client = admin_client(empty, rng);
    eventually(PROPERTY, async || {
        health(empty).await?;
        let findings = client.diagnose().await.map_err(|error| error.to_string())?;
        if findings.iter().any(|finding| finding.code == "data_missing") {
            return Ok(());
        }
        Err(format!("`doctor` finds only {findings:?}"))
    })
    .await
}
