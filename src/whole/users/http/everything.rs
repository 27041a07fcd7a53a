//! The simulation's final pass over a cluster whose faults have ended: it reads all data, and later
//! deletes it. Errors are allowed only if a disk was corrupted.
//!
//! Each response is also checked against the cluster's *history*, the states that its committed log
//! has produced. In a `Check<Outcome<T>>`, the outer error is a violation, which ends the simulated
//! run. The inner error is a failure of the call, such as an *outage*: a failure that a fault or a
//! full disk has caused.

use std::time::Duration;

use jangada_client::ReadOptions;
use jangada_engine::Consistency;

use super::change::{Action, Change};
use super::outcome::{self, Failure, Outcome};
use super::{Tool, User, client};
use crate::cluster::Cluster;
use crate::cluster::waiting::{catch_up, heal};
use crate::random::Rng;
use crate::violation::{Check, Violation};

/// Lists and reads all files: from the leader, and then from the copy that each server has.
pub(crate) async fn read_everything(cluster: &Cluster, rng: &mut Rng) -> Check {
    let user = User { client: cluster.client(rng), ..User::new(cluster, rng, Tool::Client) };
    require_success(user.read_all(Consistency::Linearizable).await?)?;

    for machine in cluster.machines() {
        // `oldest` is the oldest log index that a stale read may reflect. Once a server has caught
        // up, that is the current commit index. But a server with a corrupted disk may fall back to
        // its snapshot or rejoin at any time, so its stale reads may be arbitrarily old.
        let is_reliable = !machine.is_unreliable.get();
        let oldest = if is_reliable { cluster.history.committed() } else { 0 };
        catch_up(cluster, &machine).await?;

        let client = cluster.client_of(&[machine], rng);
        let user = User { client, oldest, ..User::new(cluster, rng, Tool::Client) };
        match user.read_all(Consistency::Stale).await? {
            // A server that has found corruption may be out of service. Wait until it is back.
            Err(Failure::Outage(_)) if !is_reliable => heal(cluster, rng).await?,
            outcome => require_success(outcome)?,
        }
    }
    Ok(())
}

impl User<'_> {
    /// Lists all files, and reads each. Stops at the first outage, and returns it for the caller to
    /// judge.
    async fn read_all(&self, consistency: Consistency) -> Check<Outcome<()>> {
        // `false` lists recursively, and `Duration::ZERO` downloads without a pause.
        let files = self.list("", false, consistency).await?;
        for listed in files.iter().flatten() {
            let options = ReadOptions { consistency, ..ReadOptions::default() };
            match self.download(&listed.file.name, options, Duration::ZERO).await? {
                outage @ Err(Failure::Outage(_)) => return Ok(outage),
                outcome => require_success(outcome)?,
            }
        }
        Ok(files.map(drop))
    }
}

/// Aborts all uploads, and deletes all files.
pub(crate) async fn delete_everything(cluster: &Cluster, rng: &mut Rng) -> Check {
    let user = User { client: cluster.client(rng), ..User::new(cluster, rng, Tool::Client) };
    let uploads = require_success(user.list_uploads("").await?)?;
    let files = require_success(user.list("", false, Consistency::Linearizable).await?)?;

    let aborts = uploads
        .iter()
        .map(|upload| Change::new(&upload.name, Action::Abort { upload: upload.clone() }));
    let deletions = files.iter().map(|listed| Change::new(&listed.file.name, Action::Delete));
    for change in aborts.chain(deletions) {
        let call = user.begin(&change);
        let outcome = outcome::of_call(client::call(&user.client, &change).await)?;
        user.note(&call, &outcome);
        // Check the outcome against the history.
        change.account(&call, &outcome)?;
        require_success(outcome)?;
    }
    Ok(())
}

/// Returns the result of a call that must succeed, and reports any failure as a violation.
fn require_success<T: Default>(outcome: Outcome<T>) -> Check<T> {
    match outcome {
        Ok(answer) => Ok(answer),
        // A lock may expire after it was listed. The caller has already checked this refusal
        // against the store's recorded states, so the file is really gone.
        Err(Failure::Refused(code)) if code == "no_such_file" => Ok(T::default()),
        Err(failure) => Err(Violation::new("healed_cluster_answers", format!("{failure:?}"))),
    }
}
