//! Reads and deletes all that a healed cluster has. No fault excuses an error here.

use std::time::Duration;

use jangada_client::ReadOptions;
use jangada_engine::Consistency;

use super::change::{Action, Change};
use super::outcome::{self, Failure, Outcome};
use super::{Tool, User, client};
use crate::cluster::Cluster;
use crate::random::Rng;
use crate::violation::{Check, Violation};

/// Lists and reads all files: from the leader, and then from the copy that each server has.
pub(crate) async fn read_everything(cluster: &Cluster, rng: &mut Rng) -> Check {
    let mut readers = vec![(cluster.client(rng), Consistency::Linearizable)];
    for machine in cluster.machines() {
        readers.push((cluster.client_of(&[machine], rng), Consistency::Stale));
    }
    for (client, consistency) in readers {
        let user = User { client, ..User::new(cluster, rng, Tool::Client) };
        for listed in answered(user.list("", false, consistency).await?)? {
            let options = ReadOptions { consistency, ..ReadOptions::default() };
            answered(user.download(&listed.file.name, options, Duration::ZERO).await?)?;
        }
    }
    Ok(())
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

fn answered<T: Default>(outcome: Outcome<T>) -> Check<T> {
    match outcome {
        Ok(answer) => Ok(answer),
        // A lock may expire after it was listed. The history has confirmed that it is gone.
        Err(Failure::Refused(code)) if code == "no_such_file" => Ok(T::default()),
        Err(failure) => Err(Violation::new("healed_cluster_answers", format!("{failure:?}"))),
    }
}
