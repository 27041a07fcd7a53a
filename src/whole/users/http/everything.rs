//! The simulation's final pass over a cluster whose faults have ended: it reads all data, and later
//! deletes it. Errors are allowed only if a disk was corrupted.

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
    answered(user.read_all(Consistency::Linearizable).await?)?;
    for machine in cluster.machines() {
        // A server that finds corruption falls back to its snapshot or rejoins, so its stale reads
        // may be arbitrarily old.
        let is_reliable = !machine.is_unreliable.get();
        let oldest = if is_reliable { cluster.history.committed() } else { 0 };
        catch_up(cluster, &machine).await?;
        let client = cluster.client_of(&[machine], rng);
        let user = User { client, oldest, ..User::new(cluster, rng, Tool::Client) };
        match user.read_all(Consistency::Stale).await? {
            Err(Failure::Outage(_)) if !is_reliable => heal(cluster, rng).await?,
            outcome => answered(outcome)?,
        }
    }
    Ok(())
}

impl User<'_> {
    /// Reads each file, up to the first outage.
    async fn read_all(&self, consistency: Consistency) -> Check<Outcome<()>> {
        let files = self.list("", false, consistency).await?;
        for listed in files.iter().flatten() {
            let options = ReadOptions { consistency, ..ReadOptions::default() };
            match self.download(&listed.file.name, options, Duration::ZERO).await? {
                outage @ Err(Failure::Outage(_)) => return Ok(outage),
                outcome => answered(outcome)?,
            }
        }
        Ok(files.map(drop))
    }
}

/// Aborts all uploads, and deletes all files.
pub(crate) async fn delete_everything(cluster: &Cluster, rng: &mut Rng) -> Check {
    let user = User { client: cluster.client(rng), ..User::new(cluster, rng, Tool::Client) };
    let uploads = answered(user.list_uploads("").await?)?;
    let files = answered(user.list("", false, Consistency::Linearizable).await?)?;
    let aborts =
        uploads.iter().map(|it| Change::new(&it.name, Action::Abort { upload: it.clone() }));
    for change in aborts.chain(files.iter().map(|it| Change::new(&it.file.name, Action::Delete))) {
        let call = user.begin(&change);
        let outcome = outcome::of_call(client::call(&user.client, &change).await)?;
        user.note(&call, &outcome);
        change.account(&call, &outcome)?;
        answered(outcome)?;
    }
    Ok(())
}

/// Returns the result of a call that must succeed, and reports any failure as a violation.
fn answered<T: Default>(outcome: Outcome<T>) -> Check<T> {
    match outcome {
        Ok(answer) => Ok(answer),
        // A lock may expire after it was listed. The history has confirmed that it is gone.
        Err(Failure::Refused(code)) if code == "no_such_file" => Ok(T::default()),
        Err(failure) => Err(Violation::new("healed_cluster_answers", format!("{failure:?}"))),
    }
}
