//! The *audit* compares the records of the nodes' `DiskMachine`s. The continuous comparison among
//! servers covers only replies, so it would not notice a column with `DEFAULT CURRENT_TIMESTAMP`,
//! or a corrupted row.
//!
//! The leader logs an entry, at which every node commits and begins to hash its export. This is
//! called a *scan*. Nodes learn each other's hashes from the polls of [`rollout`](super::rollout),
//! and each node decides whether its own records are wrong.
//!
//! A scan takes at most half of the state machine's thread while it runs. The pause between two
//! scans is a multiple of their duration, so scans take about 1 % of that thread's time, and 10 %
//! during a rolling upgrade or a series of restarts.
//!
//! Here a machine's *records* are the data that it exports. An *elder* is a node that still runs
//! the binary that this node has replaced, and a *successor* is a node that has upgraded from this
//! node's binary.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_engine::internal::Gate;
use jangada_engine::internal::prelude::*;
use jangada_machine::internal::wire;
use jangada_net::internal::lock;
use jangada_raft::ServerId;
use jangada_raft::internal::majority;
use jangada_raft::internal::prelude::*;
use tokio::time::{Instant, sleep, timeout};

use super::state_report::{Question, Scan, ask};
use super::{NEW_RULE, Proof};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum pause between two audits, as a duration and as a multiple of the last scan's
/// duration. The usual pause applies if commands were applied, and the urgent one if a node has
/// restarted or the binaries differ.
const USUAL_PAUSE: (Duration, u32) = (Duration::from_secs(10), 50);
const URGENT_PAUSE: (Duration, u32) = (Duration::from_secs(2), 4);
/// The pause between two audits if no command was applied, so that only the disk can have changed
/// the records.
const IDLE_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);

/// What the threads of a node share about the audit.
#[derive(Default)]
pub(super) struct Audit {
    /// This node's latest scan.
    pub(super) own: Mutex<Scan>,
    /// Why the latest scan has failed, if it has.
    pub(super) scan_error: Mutex<Option<String>>,
    /// The scans of the voters that have responded to the last poll.
    pub(super) others: Mutex<BTreeMap<ServerId, Scan>>,
    /// Why this node must stop.
    pub(super) failure: OnceLock<String>,
    /// Why this node is not ready: it cannot read its records, or they differ from those of the
    /// leader and no majority can decide.
    pub(super) warning: Mutex<Option<String>>,
}

/// How a node's records compare with those of the others.
#[derive(PartialEq, Eq, Debug)]
enum Verdict {
    /// Nothing shows that this node's records are wrong.
    Agrees,
    /// These nodes run the previous binary, and all of them differ.
    Refuted(Vec<ServerId>),
    /// This majority has other records.
    Outvoted(Vec<ServerId>),
    /// These nodes differ, and no majority is known.
    Disputed(Vec<ServerId>),
}

/// Compares this node's hash, `own`, with those of the `others`. A majority that consists only of
/// successors does not outvote this node, because those nodes stop instead.
fn judge(
    own: u64,
    others: &BTreeMap<ServerId, u64>,
    voters: usize,
    is_elder: impl Fn(ServerId) -> bool,
    is_successor: impl Fn(ServerId) -> bool,
) -> Verdict {
    let nodes_where = |test: &dyn Fn(ServerId, u64) -> bool| -> Vec<_> {
        others.iter().filter(|(id, hash)| test(**id, **hash)).map(|(id, _)| *id).collect()
    };

    // Nodes with the previous binary take precedence over a majority.
    let elders = nodes_where(&|id, _| is_elder(id));
    if !elders.is_empty() && elders.iter().all(|id| others[id] != own) {
        return Verdict::Refuted(elders);
    }

    // Otherwise the majority decides. Find the largest group that agrees on another hash.
    let differing = nodes_where(&|id, hash| hash != own && !is_successor(id));
    let groups = differing.iter().map(|it| nodes_where(&|_, hash| hash == others[it]));
    let Some(largest_group) = groups.max_by_key(Vec::len) else { return Verdict::Agrees };

    // This node counts towards its own hash.
    let agreeing = nodes_where(&|_, hash| hash == own).len() + 1;
    if largest_group.len() >= majority(voters) {
        Verdict::Outvoted(largest_group)
    } else if agreeing < majority(voters) {
        Verdict::Disputed(differing)
    } else {
        Verdict::Agrees
    }
}

/// Runs this node's scans, judges their results, and starts audits while it is the leader.
pub(super) async fn audit(proof: Arc<Proof>, handle: ReplicaHandle, machine: &'static str) {
    let mut ended = Instant::now();
    let mut took = Duration::ZERO;
    loop {
        sleep(POLL_INTERVAL).await;

        // Run a scan in steps. Each step is followed by an equally long pause, which leaves half of
        // the state machine's thread to clients.
        let began = Instant::now();
        while lock(&proof.audit.own).is_running {
            let step = Instant::now();
            if ask(&handle, handle.id(), Question::Scan).await.is_none() {
                sleep(POLL_INTERVAL).await;
            }
            ended = Instant::now();
            took = began.elapsed();
            sleep(step.elapsed()).await;
        }

        // Compare the results. The leader also starts the next audit when it is due.
        let Some(seen) = handle.observe().await else { return };
        let cluster = &seen.raft.configuration;
        let leader = seen.raft.leader;
        compare(&proof, &handle, machine, cluster.voters().len(), leader);
        let can_start = leader == Some(handle.id()) && cluster.members().len() > 1;
        if can_start && proof.is_open() && is_due(&proof, ended.elapsed(), took) {
            let _ = timeout(USUAL_PAUSE.0, handle.proposer(handle.id()).propose(wire::AUDIT)).await;
            ended = Instant::now();
        }
    }
}

/// Returns whether an audit is due, given the time `since` the last scan and how long it `took`.
fn is_due(proof: &Proof, since: Duration, took: Duration) -> bool {
    let own = *lock(&proof.audit.own);
    let others = lock(&proof.audit.others);
    let last_command = proof.rollout.last_command();

    let can_audit =
        last_command > 0 && !others.is_empty() && !others.values().any(|it| it.is_running);
    if !can_audit {
        return false;
    }

    let has_changed = last_command > own.index;
    let has_changed_during_upgrade = has_changed && !proof.rollout.is_uniform();
    // A node that has not scanned since its start reports index 0.
    let has_restarted_node = others.values().chain([&own]).any(|it| it.index == 0);
    let is_urgent = has_changed_during_upgrade || has_restarted_node;

    let has_elapsed = |(minimum, factor): (Duration, u32)| since >= minimum.max(took * factor);
    (is_urgent && has_elapsed(URGENT_PAUSE))
        || (has_changed && has_elapsed(USUAL_PAUSE))
        || since >= IDLE_PAUSE
}

/// Compares this node's latest scan with those of the other voters. Depending on the verdict, this
/// stops the node, or sets or clears the warning that makes it unready.
fn compare(
    proof: &Proof,
    handle: &ReplicaHandle,
    machine: &str,
    voters: usize,
    leader: Option<ServerId>,
) {
    let Proof { audit, rollout, .. } = proof;

    // Only finished scans of the same entry can be compared.
    let Scan { index, hash: own, is_running: false } = *lock(&audit.own) else { return };
    let mut others = lock(&audit.others).clone();
    others.retain(|_, it| it.index == index);
    if others.is_empty() || others.values().any(|it| it.is_running) {
        return;
    }
    let others: BTreeMap<_, _> =
        others.into_iter().filter_map(|(id, it)| Some((id, it.hash?))).collect();

    // Sets the warning, and logs it only if it has changed.
    let warn = |warning: String| {
        if lock(&audit.warning).replace(warning.clone()).as_ref() != Some(&warning) {
            // Finding: not_ready
            log::error!(server = handle.id().0; "{warning}");
        }
    };

    // If this node's scan has failed while others have succeeded, suspect its database.
    let Some(own) = own else {
        let error = lock(&audit.scan_error).clone();
        if let Some(error) = error
            && !others.is_empty()
        {
            warn(format!(
                "{error}. Other nodes can read all their records, so this database may be \
                 corrupted. Stop the node, move `machine/` out of its data directory, and restart \
                 it, so that it builds another"
            ));
        }
        return;
    };

    // A node that is known to be wrong stops. Without a majority, a node only warns, and only if it
    // differs from the leader.
    let differ = |ids: &[ServerId]| {
        let ids = ServerId::comma_separated(ids);
        format!("after entry {index}, the records of `{machine}` differ from those of {ids}")
    };
    let is_elder = |id| rollout.yields_to(id);
    let failure = match judge(own, &others, voters, is_elder, |id| rollout.is_successor(id)) {
        Verdict::Refuted(elders) => format!(
            "{}, with the previous binary: this binary has changed a rule or its export without a \
             version. Roll back to the previous binary. {NEW_RULE}",
            differ(&elders)
        ),
        Verdict::Outvoted(camp) => format!(
            "{}: this node's database is corrupted, or `apply` is not deterministic. Restart the \
             node, which keeps the database in `machine/kept/` and builds another. If it fails \
             again, run `jangada snapshot`, and then start this node with an empty data directory",
            differ(&camp)
        ),
        Verdict::Disputed(ids) if leader.is_some_and(|it| ids.contains(&it)) => {
            let advice = if others.len() + 1 < voters {
                "Do not remove any data. Start the voters that are down, so that a majority \
                    can decide which node is right"
            } else {
                "`apply` or `migrate` may use a clock or a random number, or the records \
                    may need `DiskMachine::normalize`. Fix that, transfer the leadership to the \
                    node whose data you trust, and run `jangada snapshot`. Then start each follower \
                    in turn with an empty data directory, so that it copies the leader's state. \
                    Keep the old directories until you have checked the result"
            };
            return warn(format!("{}, and no majority agrees. {advice}", differ(&ids)));
        }
        Verdict::Agrees | Verdict::Disputed(_) => {
            *lock(&audit.warning) = None;
            return;
        }
    };

    // The state machine's thread finds the failure in `check_state`, and stops the node.
    audit.failure.get_or_init(|| failure);
    handle.request_state_check();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_yields_to_its_elders_and_to_a_majority_but_not_to_later_binaries() {
        let both = || vec![ServerId(2), ServerId(3)];
        let verdict = |hashes: [u64; 2], elders: &[u64], are_peers: bool| {
            let others = both().into_iter().zip(hashes).collect();
            judge(1, &others, 3, |id| elders.contains(&id.0), |_| !are_peers)
        };
        assert_eq!(verdict([1, 2], &[], true), Verdict::Agrees);
        assert_eq!(verdict([2, 2], &[], true), Verdict::Outvoted(both()));
        assert_eq!(verdict([2, 3], &[], true), Verdict::Disputed(both()));
        assert_eq!(verdict([2, 2], &[], false), Verdict::Agrees);
        assert_eq!(verdict([1, 2], &[3], true), Verdict::Refuted(vec![ServerId(3)]));
        assert_eq!(verdict([1, 2], &[2, 3], true), Verdict::Agrees);
        let others = both().into_iter().zip([2, 2]).collect();
        assert_eq!(judge(1, &others, 3, |_| false, |id| id.0 == 2), Verdict::Outvoted(both()));
    }
}
