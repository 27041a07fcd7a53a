//! Activities in which the simulated operator creates and revokes tokens, runs `doctor` and `du`,
//! and reads the audit log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use http::Request;
use jangada_client::Change;
use jangada_engine::Consistency;
use jangada_host::internal::Port;
use serde_json::Value;
use tokio::time::sleep;

use super::chores::note;
use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::cluster::waiting::{admin_client, eventually};
use crate::history::State;
use crate::random::Rng;
use crate::setup::AUDIT_LOG;
use crate::violation::{Check, ensure};

/// Creates a token and revokes it, and checks that each step takes effect at all servers.
pub(crate) async fn tokens(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = admin_client(cluster, rng);
    let name = rng.uuid().to_string();

    // The cluster must refuse to revoke its only token with the role `admin`.
    let is_refused = client.revoke_token("operator").await.is_err();
    ensure!(is_refused, "mistake_is_refused", "the last administrator is revoked");

    let created = client.create_token(&name, &["read"], None).await;
    note(cluster, "token create", &created)?;
    let Ok(secret) = created else { return Ok(()) };
    all_answer(cluster, &secret, 200).await?;

    let revoked = client.revoke_token(&name).await;
    note(cluster, "token revoke", &revoked)?;
    if revoked.is_ok() {
        all_answer(cluster, &secret, 401).await?;
        cluster.count("tokens revoked");
    }
    Ok(())
}

/// Waits until every server responds with the status `expected` to a request with this token.
pub(super) async fn all_answer(cluster: &Cluster, secret: &str, expected: u16) -> Check {
    eventually("tokens_take_effect", async || {
        for machine in cluster.machines() {
            let request = Request::get("/v1/cluster/level")
                .header("authorization", format!("Bearer {secret}"));
            let request = request.body(Bytes::new()).expect("invariant: the request is valid");
            let status = cluster
                .send_to(&machine, Port::Api, |_| request)
                .await
                .ok()
                .map(|it| it.status().as_u16());
            if status != Some(expected) {
                return Err(format!("{machine} answers {status:?}, not {expected}"));
            }
        }
        Ok(())
    })
    .await
}

/// Checks that `doctor` reports nothing without a cause, that `du` is correct, and that the audit
/// logs are complete.
pub(crate) async fn inspect(cluster: &Cluster, rng: &mut Rng) -> Check {
    sleep(rng.millis(0..5000)).await;
    let client = admin_client(cluster, rng);

    // `doctor` must not report a problem that does not exist. The first two findings below each
    // need a matching fault earlier in this run. The next four must never appear. Any other finding
    // is accepted.
    let findings = client.diagnose().await;
    note(cluster, "doctor", &findings)?;
    for finding in findings.into_iter().flatten() {
        let has_cause = match finding.code {
            "clock_apart" => {
                ["shift-clock", "misdate-point"].iter().any(|it| cluster.has_happened(it))
            }
            "settings_differ" => cluster.has_happened("retention mistyped"),
            "expiry_waits" | "versions_differ" | "token_refused" | "shared_host" => false,
            _ => true,
        };
        ensure!(has_cause, "commands_work", "the doctor imagines {finding:?}");
    }

    // The total and the sizes of all subfolders must match a single state that the store had during
    // the call, which `call.saw` checks. The arguments of `folder_size` ask for the whole store
    // (`""`), and for the first page of its subfolders (`Some("")`).
    let call = cluster.history.begin("du");
    if let Ok(size) = client.folder_size("", Some(""), Consistency::Linearizable).await {
        call.saw(&size, |state| {
            size.folders
                .iter()
                .chain([&size])
                .all(|folder| measure(state, &folder.prefix) == (folder.files, folder.bytes))
        })?;
    }

    cluster.machines().iter().try_for_each(|machine| check_audit_log(cluster, machine))
}

/// Returns the number of files under `prefix` and their total size. Folder markers, whose names end
/// with a slash, do not count as files.
fn measure(state: &State, prefix: &str) -> (u64, u64) {
    let mut file_count = 0;
    let mut bytes = 0;
    for (name, file) in state.files.iter().filter(|(name, _)| name.starts_with(prefix)) {
        if !name.ends_with('/') {
            file_count += 1;
        }
        bytes += file.size();
    }
    (file_count, bytes)
}

/// Checks that a server's audit log omits no committed change. The audit log may lag behind, so
/// the check ends at its last change. It may also have gaps, provided that it reports them.
fn check_audit_log(cluster: &Cluster, machine: &Machine) -> Check {
    // Parse the audit log. Each line is a change, or reports a range of log indexes that is
    // missing.
    let text = machine.drive.files().read_text(Path::new(AUDIT_LOG), u64::MAX).unwrap_or_default();
    let mut logged = BTreeMap::<_, Vec<_>>::new();
    let mut gaps = BTreeSet::new();
    for line in text.lines() {
        let line: Value = serde_json::from_str(line).expect("invariant: the lines are JSON");
        if let Some(after) = line["after"].as_u64()
            && let Some(until) = line["until"].as_u64()
        {
            gaps.extend(after + 1..=until);
        }
        if let Ok(change) = serde_json::from_value::<Change>(line) {
            logged.entry(change.index).or_default().push(change);
        }
    }

    // Compare the audit log with the changes that the cluster has really committed.
    let first = cluster.history.first_index();
    let last = logged.keys().next_back().copied().unwrap_or(0);
    let states = cluster.history.states_since(first);
    let must_be_logged = |index: u64| (first + 1..=last).contains(&index) && !gaps.contains(&index);
    for state in states.iter().filter(|it| must_be_logged(it.index)) {
        for change in state.changes.iter().map(Change::from) {
            let is_logged = logged.get(&change.index).is_some_and(|all| all.contains(&change));
            ensure!(is_logged, "audit_log_is_complete", "that of {machine} lacks {change:?}");
        }
    }
    Ok(())
}
