//! The *audit* periodically checks that the `DiskMachine`s of all nodes hold the same *records*,
//! which are the data that a state machine exports. The servers' routine comparison of state hashes
//! covers only the replies of such a machine. It would not notice a column with
//! `DEFAULT CURRENT_TIMESTAMP`, or a corrupted row.
//!
//! An audit has four steps:
//!
//! 1. The leader proposes an audit entry.
//! 2. When a node applies that entry, it commits its database and starts a *scan*, which hashes all
//!    of its records.
//! 3. The nodes learn each other's hashes, because [`rollout`](super::rollout) polls the voters.
//! 4. Each node compares its own hash with the others. It stops if a majority agrees on another
//!    hash. If no hash has a majority, a node that differs from the leader reports that it is not
//!    ready.
//!
//! A rolling upgrade is an exception to step 4. Clients have seen the results of the older binary,
//! so that binary counts as right, even against a majority. An *elder* is a node that still runs
//! the binary that this node has replaced. A *successor* is a node that has upgraded from this
//! node's binary. So a node stops if it differs from all its elders, but not if it differs only
//! from its successors.
//!
//! Scans run on the state machine's thread, and must leave most of its time to clients. A scan
//! pauses after each step, so 1 s of hashing makes a scan that lasts 2 s. The next audit starts
//! after 50 times that duration, or 100 s, so scans take about 1 % of the thread's time. During a
//! rolling upgrade or a series of restarts, the factor is 4 instead of 50, and scans take 10 %.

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
/// The pause between two audits if commands were applied.
const USUAL_PAUSE: Pause = Pause { minimum: Duration::from_secs(10), scan_factor: 50 };
/// The pause between two audits if a node has restarted, or if commands were applied while the
/// nodes run different binaries.
const URGENT_PAUSE: Pause = Pause { minimum: Duration::from_secs(2), scan_factor: 4 };
/// The pause between two audits if no command was applied, so that only the disk can have changed
/// the records.
const IDLE_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);

/// A pause between two audits. It lasts `scan_factor` times as long as the last scan, but at least
/// `minimum`.
#[derive(Clone, Copy)]
struct Pause {
    minimum: Duration,
    scan_factor: u32,
}

/// The state of the audit, which the server's thread and the state machine's thread share.
#[derive(Default)]
pub(super) struct Audit {
    /// This node's latest scan.
    pub(super) own: Mutex<Scan>,
    /// Why the latest scan has failed, if it has.
    pub(super) scan_error: Mutex<Option<String>>,
    /// The scans of the voters that have responded to the last poll.
    pub(super) others: Mutex<BTreeMap<ServerId, Scan>>,
    /// The error with which this node must stop, once its records are known to be wrong.
    pub(super) failure: OnceLock<String>,
    /// Why this node is not ready: it cannot read its records, or they differ from those of the
    /// leader and no majority can decide.
    pub(super) warning: Mutex<Option<String>>,
}

/// The result of comparing this node's records with those of the other voters.
#[derive(PartialEq, Eq, Debug)]
enum Verdict {
    /// Nothing shows that this node's records are wrong.
    Agrees,
    /// This node is wrong: it differs from all the elders, which are listed.
    Refuted(Vec<ServerId>),
    /// This node is wrong: the listed nodes are a majority, and agree on different records.
    Outvoted(Vec<ServerId>),
    /// The listed nodes differ from this one, but no hash has a majority.
    Disputed(Vec<ServerId>),
}

/// Compares this node's hash, `own`, with the hashes of the `others`. `voters` is the number of
/// voters in the cluster.
///
/// A majority that consists only of successors does not outvote this node. This node is their
/// elder, so they stop instead.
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
    let groups = differing.iter().map(|id| nodes_where(&|_, hash| hash == others[id]));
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
///
/// `proof` is the node's replay check. It holds the state of the audit, and in `rollout`, which
/// binaries the other voters run. It is *open* once the node serves clients.
pub(super) async fn audit(proof: Arc<Proof>, handle: ReplicaHandle, machine: &'static str) {
    // When this node last ran a step of a scan, or proposed an audit.
    let mut last_activity = Instant::now();
    let mut scan_duration = Duration::ZERO;
    loop {
        sleep(POLL_INTERVAL).await;

        // Run a scan in steps. Each step is followed by an equally long pause, which leaves half of
        // the state machine's thread to clients.
        let scan_start = Instant::now();
        while lock(&proof.audit.own).is_running {
            let step_start = Instant::now();
            // Asking this node itself runs one step. If there is no answer, wait before retrying.
            if ask(&handle, handle.id(), Question::Scan).await.is_none() {
                sleep(POLL_INTERVAL).await;
            }
            last_activity = Instant::now();
            scan_duration = scan_start.elapsed();
            sleep(step_start.elapsed()).await;
        }

        // Compare this node's scan with those of the other voters.
        let Some(observation) = handle.observe().await else { return };
        let cluster = &observation.raft.configuration;
        let leader = observation.raft.leader;
        compare(&proof, &handle, machine, cluster.voters().len(), leader);

        // A leader that serves clients starts the next audit when it is due.
        let can_start = leader == Some(handle.id()) && cluster.members().len() > 1;
        if can_start && proof.is_open() && is_due(&proof, last_activity.elapsed(), scan_duration) {
            let _ = timeout(USUAL_PAUSE.minimum, handle.proposer(handle.id()).propose(wire::AUDIT))
                .await;
            last_activity = Instant::now();
        }
    }
}

/// Returns whether an audit is due, given the time since the last scan and that scan's duration.
fn is_due(proof: &Proof, since_scan: Duration, scan_duration: Duration) -> bool {
    let own = *lock(&proof.audit.own);
    let others = lock(&proof.audit.others);
    let last_command = proof.rollout.last_command();

    // An audit needs an applied command, and other voters that respond and are not still scanning.
    let can_audit =
        last_command > 0 && !others.is_empty() && !others.values().any(|it| it.is_running);
    if !can_audit {
        return false;
    }

    // The records have changed if a command was applied after the last scan. `is_uniform` is false
    // while the voters run different binaries.
    let has_changed = last_command > own.index;
    let has_changed_during_upgrade = has_changed && !proof.rollout.is_uniform();
    // A node that has not scanned since its start reports index 0.
    let has_restarted_node = others.values().chain([&own]).any(|it| it.index == 0);
    let is_urgent = has_changed_during_upgrade || has_restarted_node;

    let has_elapsed =
        |pause: Pause| since_scan >= pause.minimum.max(scan_duration * pause.scan_factor);
    (is_urgent && has_elapsed(URGENT_PAUSE))
        || (has_changed && has_elapsed(USUAL_PAUSE))
        || since_scan >= IDLE_PAUSE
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
    let Scan { index, hash: own_hash, is_running: false } = *lock(&audit.own) else { return };
    let mut other_scans = lock(&audit.others).clone();
    other_scans.retain(|_, scan| scan.index == index);
    if other_scans.is_empty() || other_scans.values().any(|scan| scan.is_running) {
        return;
    }
    // A scan that has failed has no hash, and is left out.
    let other_hashes: BTreeMap<_, _> =
        other_scans.into_iter().filter_map(|(id, scan)| Some((id, scan.hash?))).collect();

    let Some(own_hash) = own_hash else {
        warn_of_failed_scan(audit, handle, &other_hashes);
        return;
    };

    // A node that is known to be wrong stops. Without a majority, a node only warns, and only if it
    // differs from the leader.
    let describe_difference = |ids: &[ServerId]| {
        let ids = ServerId::comma_separated(ids);
        format!("after entry {index}, the records of `{machine}` differ from those of {ids}")
    };
    // An elder takes precedence only while this node *yields to* it. That ends if clients may have
    // received replies from this binary that no elder has confirmed.
    let is_elder = |id| rollout.yields_to(id);
    let is_successor = |id| rollout.is_successor(id);
    let failure = match judge(own_hash, &other_hashes, voters, is_elder, is_successor) {
        Verdict::Refuted(elders) => format!(
            "{}, with the previous binary: this binary has changed a rule or its export without a \
             version. Roll back to the previous binary. {NEW_RULE}",
            describe_difference(&elders)
        ),
        Verdict::Outvoted(majority_ids) => format!(
            "{}: this node's database is corrupted, or `apply` is not deterministic. Restart the \
             node, which keeps the database in `machine/kept/` and builds another. If it fails \
             again, run `jangada snapshot`, and then start this node with an empty data directory",
            describe_difference(&majority_ids)
        ),
        Verdict::Disputed(ids) if leader.is_some_and(|it| ids.contains(&it)) => {
            let are_voters_missing = other_hashes.len() + 1 < voters;
            let advice = advice_for_dispute(are_voters_missing);
            let warning =
                format!("{}, and no majority agrees. {advice}", describe_difference(&ids));
            set_warning(audit, handle, &warning);
            return;
        }
        Verdict::Agrees | Verdict::Disputed(_) => {
            *lock(&audit.warning) = None;
            return;
        }
    };

    // Make the state machine's thread run `check_state`, which finds the failure and stops the
    // node.
    audit.failure.get_or_init(|| failure);
    handle.request_state_check();
}

/// Handles a failure of this node's scan. If other nodes' scans have succeeded, it warns that this
/// node's database may be corrupted.
fn warn_of_failed_scan(
    audit: &Audit,
    handle: &ReplicaHandle,
    other_hashes: &BTreeMap<ServerId, u64>,
) {
    let error = lock(&audit.scan_error).clone();
    if let Some(error) = error
        && !other_hashes.is_empty()
    {
        let warning = format!(
            "{error}. Other nodes can read all their records, so this database may be \
             corrupted. Stop the node, move `machine/` out of its data directory, and restart \
             it, so that it builds another"
        );
        set_warning(audit, handle, &warning);
    }
}

/// Sets the warning that makes this node unready, and logs it only if it has changed.
fn set_warning(audit: &Audit, handle: &ReplicaHandle, warning: &str) {
    let previous = lock(&audit.warning).replace(warning.to_owned());
    if previous.as_deref() != Some(warning) {
        // Finding: not_ready
        log::error!(server = handle.id().0; "{warning}");
    }
}

/// Returns what the operator should do if the records differ and no majority agrees.
fn advice_for_dispute(are_voters_missing: bool) -> &'static str {
    if are_voters_missing {
        "Do not remove any data. Start the voters that are down, so that a majority \
         can decide which node is right"
    } else {
        "`apply` or `migrate` may use a clock or a random number, or the records \
         may need `DiskMachine::normalize`. Fix that, transfer the leadership to the \
         node whose data you trust, and run `jangada snapshot`. Then start each follower \
         in turn with an empty data directory, so that it copies the leader's state. \
         Keep the old directories until you have checked the result"
    }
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
