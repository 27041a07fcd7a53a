//! Keeps the voters in step with the replicas that a platform runs, such as the pods of a
//! StatefulSet.
//!
//! The platform writes the replica count to a file, which the setting `replicas-file` names. An
//! update of that file reaches each server at a different time, on Kubernetes about a minute late.
//! If the voters simply followed the file, successive leaders with different counts would undo each
//! other's changes. So the leader adds and keeps every running server, whatever the file says.
//!
//! The file only tells a server that is gone for good from one that is merely down. The replicas
//! have the IDs from 1 to the count. With a count of 3, for example, S4 is removed once it stops
//! running, whereas S3 stays a voter even while it is down.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_net::Peers;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Change, ChangeRequest, Configuration, ServerId};

use crate::config::pod::read_replicas;
use crate::environment::FileSystem;

/// How often the leader compares the voters with the replicas.
const INTERVAL: Duration = Duration::from_millis(500);

/// While this server is the leader, adjusts the voters to the replica count in `file`. Does nothing
/// without a file. Runs until the future is dropped.
pub(crate) async fn follow(
    files: &dyn FileSystem,
    file: Option<&Path>,
    handle: ReplicaHandle,
    peers: &Peers,
) {
    let Some(file) = file else { return std::future::pending().await };
    let mut last_problem = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if handle.cluster_view().leader != Some(handle.id()) {
            continue;
        }

        // Log a failure only if it differs from the previous attempt's.
        let problem = change_voters(files, file, &handle, peers).await.err();
        if problem != last_problem
            && let Some(why) = &problem
        {
            // No finding: the voters stay as they are.
            log::warn!("cannot adjust the voters to the replicas (`replicas-file`) yet: {why}");
        }
        last_problem = problem;
    }
}

/// Starts a membership change if the voters differ from the result of `wanted_voters`.
async fn change_voters(
    files: &dyn FileSystem,
    file: &Path,
    handle: &ReplicaHandle,
    peers: &Peers,
) -> Result<(), String> {
    let Some(seen) = handle.observe().await else { return Ok(()) };
    let replicas = read_replicas(files, file).map_err(|error| error.to_string())?;
    let connected = peers.known().into_iter().filter(|id| peers.is_connected(*id));
    let running = connected.chain([handle.id()]).collect();
    let voters = wanted_voters(&seen.raft.configuration, &running, replicas);
    // `future_voters` are the voters once any change in progress is complete.
    if voters == seen.raft.configuration.future_voters() {
        return Ok(());
    }

    let wanted = Configuration::new(voters.iter().copied());
    // With `expected`, Raft refuses the change if the configuration has changed since it was read.
    let expected = Some(seen.raft.configured_at);
    let change = handle.change(ChangeRequest { change: Change::Voters(voters), expected });
    change.await.map_err(|error| error.to_string())?;
    log::info!(replicas; "changing the voters to {wanted}, to match the replicas");
    Ok(())
}

/// Returns the voters that the cluster should have. A running server that is not a member is added.
/// A voter is dropped if its ID is above `replicas` and it is not running. Learners that an
/// operator has added stay learners.
fn wanted_voters(
    current: &Configuration,
    running: &BTreeSet<ServerId>,
    replicas: u64,
) -> Vec<ServerId> {
    let kept = current.future_voters().iter().filter(|id| id.0 <= replicas || running.contains(id));
    let added = running.iter().filter(|id| !current.is_member(**id));
    kept.chain(added).copied().collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_servers_are_added_and_only_surplus_ones_that_ended_are_removed() {
        let wanted = |voters: &[u64], learners: &[u64], running: &[u64], replicas| {
            let ids = |numbers: &[u64]| numbers.iter().copied().map(ServerId).collect::<Vec<_>>();
            let now = Configuration::joint([], ids(voters), ids(learners));
            let wanted = wanted_voters(&now, &ids(running).into_iter().collect(), replicas);
            wanted.iter().map(|id| id.0).collect::<Vec<_>>()
        };
        // One that does not run would only make the majority larger.
        assert_eq!(wanted(&[1, 2, 3], &[], &[1, 2, 5], 5), [1, 2, 3, 5]);
        assert_eq!(wanted(&[1, 2, 3], &[], &[1, 2, 3, 4], 3), [1, 2, 3, 4]);
        assert_eq!(wanted(&[1, 2, 3, 4, 5], &[], &[1, 2, 4], 3), [1, 2, 3, 4]);
        assert_eq!(wanted(&[1, 2, 3], &[4], &[1, 2, 3, 4], 4), [1, 2, 3]);
    }
}
