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

/// Runs this scenario if the cluster has an archive. Afterwards, the latest restore point contains
/// at least one file.
pub(crate) async fn start_without_volumes(old: &Cluster, rng: &mut Rng) -> Check {
    if !old.setup.has_archive {
        return Ok(());
    }

    // A cluster whose disks were full at its bootstrap has a lower level than its settings say.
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

    // Without a bootstrap ID, the empty cluster would mistake the archive's series for its own.
    if !has_bootstrap_id(&old.setup) {
        return Ok(());
    }

    // Cut the power, and start the same servers on empty disks.
    let mut downtimes = Vec::new();
    for machine in old.machines() {
        downtimes.push(machine.stop(Signal::PowerOff).await);
    }
    old.healed.set(false);
    let empty = old.successor(old.setup.clone());
    found(&empty, rng)?;
    list_the_token(&empty);
    old.count("starts without volumes");

    // Clients may send requests at any moment of a start or restart.
    for _ in 0..rng.range(1..4) {
        for _ in 0..rng.range(5..40) {
            sleep(rng.millis(0..80)).await;
            try_to_use(&empty, rng, has_revocations).await?;
        }
        if rng.chance(0.7) {
            expect_finding(&empty, rng).await?;
        }
        for machine in empty.machines() {
            if rng.chance(0.7) {
                machine.signal(*rng.pick(&[Signal::Terminate, Signal::Kill, Signal::PowerOff]));
            }
        }
    }

    // The empty cluster must report the missing data, and must not write a restore point.
    sleep(duration(rng)).await;
    expect_finding(&empty, rng).await?;
    let point = empty.client(rng).archive_now(|_, _| {}).await;
    ensure!(point.is_err(), PROPERTY, "the empty cluster answers `archive now` with {point:?}");

    // The operator mounts the volumes.
    switch_off(&empty).await;
    drop(downtimes);
    heal(old, rng).await?;
    write_a_file(old, rng).await?;
    archive_now(old, rng).await
}

async fn archive_now(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = cluster.client(rng);
    eventually("archive_catches_up", async || {
        client.archive_now(|_, _| {}).await.map(drop).map_err(|error| error.to_string())
    })
    .await
}

/// Adds `REVOKED_TOKEN` to the token file of every server.
fn list_the_token(cluster: &Cluster) {
    let text = format!("{}former read,write,admin {}\n", tokens(), hash_token(REVOKED_TOKEN));
    for machine in cluster.machines() {
        machine.drive.write_text(TOKENS, &text);
    }
}

async fn revoke_a_token(cluster: &Cluster, rng: &mut Rng) -> Check {
    list_the_token(cluster);
    let client = admin_client(cluster, rng);
    eventually("tokens_take_effect", async || {
        client.revoke_token("former").await.map_err(|error| error.to_string())
    })
    .await
}

/// Sends one request that must not succeed, nor claim that a file does not exist.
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

/// Waits until the empty cluster is ready for a restore, and `doctor` reports the missing data.
async fn expect_finding(empty: &Cluster, rng: &mut Rng) -> Check {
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
