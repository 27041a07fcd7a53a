//! This module protects acknowledged replies during a rolling upgrade, while the nodes of a cluster
//! run different binaries.
//!
//! A new binary may apply some command differently from the old one. If the log has no such
//! command, the replay at the start cannot detect this, and the difference appears only when a
//! client sends one. Servers normally compare their states a few heartbeats after the leader has
//! replied, which is too late for that client.
//!
//! So while binaries differ, a leader holds each reply back until it is *confirmed*: a majority of
//! the voters reports the same state hash as the leader. The confirmation takes two more round
//! trips, and no disk write.
//!
//! That majority may consist of upgraded nodes, which all make the same mistake. So the leader also
//! waits for the hash of an *elder*, a node that still runs the binary that this node has replaced:
//!
//! - If the elder's hash matches, the reply is sent.
//! - If it differs, the upgraded node stops: it *yields to* the elder.
//! - If no elder responds in time, the reply is sent anyway. A client may now have seen a result
//!   that only the new binary gives, so the node no longer yields, until an elder has confirmed its
//!   state again. `ElderStatus` tracks this.
//!
//! Two tasks run on the server's thread:
//!
//! - `follow_programs` polls the voters to learn which binaries they run.
//! - `confirm_replies` collects the hashes that confirm a leader's replies.
//!
//! A *program* is a binary together with its type of state machine, and is identified by its
//! *fingerprint*. A *mark* holds the hashes of the state after one entry. An *edition* is the set
//! of rules by which a SQLite database applies entries. The polls also tell which editions the
//! voters support, because a new cluster begins at the newest one that all of them have.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_engine::internal::Gate;
use jangada_engine::internal::prelude::*;
use jangada_machine::internal::Controls;
use jangada_net::internal::lock;
use jangada_raft::{Configuration, Index, ServerId};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Proof;
use super::journal::Mark;
use super::state_report::{Answer, Question, ask};

/// How often the voters are asked which program they run. They are asked ten times as often while a
/// program is unknown or differs, and at once when a node turns out to have a new program.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// How long a voter may take to respond to a poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a reply that a majority has confirmed waits for an elder. After a timeout, later
/// replies do not wait.
const ELDER_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum pause between two polls, and between two attempts to confirm an entry.
const PAUSE: Duration = Duration::from_millis(20);

/// What a node knows about the programs that the other voters run.
#[derive(Default)]
pub(super) struct Rollout {
    /// The fingerprints of this program, and of the one that it has replaced.
    pub(super) fingerprints: OnceLock<(Option<String>, Option<String>)>,
    /// The edition of the first program that served from this data directory. A voter that has not
    /// responded may still run that program, so it is assumed to support only this edition.
    pub(super) first_edition: OnceLock<u32>,
    /// The settings through which the state machine learns the results of the polls.
    pub(super) controls: OnceLock<Arc<Controls>>,
    /// The last known program of each other voter.
    others: Mutex<BTreeMap<ServerId, Relation>>,
    /// Whether replies wait for an elder, and whether this node yields to one.
    elder_status: Mutex<ElderStatus>,
    /// Whether every voter was last seen with this node's program, or with release 0.1.0, which
    /// cannot confirm anything. Replies then need no confirmation.
    is_uniform: AtomicBool,
    /// Starts the next poll early.
    wake_poller: Notify,
    /// The hashes after the last applied command.
    latest: Mutex<Option<Mark>>,
    /// Wakes the task that confirms replies.
    wake_confirmer: Notify,
    /// The last entry that a majority has confirmed.
    confirmed: AtomicU64,
    /// The entry at which an elder's hash differs, and that elder. It is set only if this node must
    /// stop because of the difference.
    pub(super) refuted: OnceLock<(u64, ServerId)>,
}

/// How the program of another node relates to this node's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The node runs the same program as this node.
    Same,
    /// The node is an elder: it runs the program that this node has replaced.
    Predecessor,
    /// The node has replaced the program that this node runs.
    Successor,
    /// The node runs release 0.1.0 (2026-12-26), and cannot confirm anything.
    OldRelease,
    /// The node runs an unrelated program, or a new one that is not identified yet.
    Other,
}

/// Tracks whether an elder has confirmed every reply that clients have received.
///
/// Each matching hash from an elder advances the status by one step, from `Away` through `Back` to
/// `InStep`. The status returns to `Away` when no elder responds.
///
/// One matching hash is not enough. Suppose that the status is `Away`, and an elder is asked about
/// entry 10. Before it responds, the reply to entry 11 is sent without waiting for it. Its response
/// says nothing about entry 11. From `Back` on, no reply is sent like that, so the response to the
/// next question covers all replies.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum ElderStatus {
    /// Replies are sent without waiting for an elder.
    #[default]
    Away,
    /// An elder has reported a matching hash, so replies wait for an elder again. But replies that
    /// were sent while that elder was being asked are not confirmed yet.
    Back,
    /// Replies wait for an elder, and an elder has confirmed every reply that was sent. Only in
    /// this status does this node stop if an elder's hash differs.
    InStep,
}

impl Rollout {
    /// Records that this program is new to the node. It has sent no reply yet, so no reply lacks an
    /// elder's confirmation.
    pub(super) fn begin(&self) {
        *lock(&self.elder_status) = ElderStatus::InStep;
    }

    /// Returns the last entry whose reply may be sent.
    pub(super) fn confirmed(&self) -> Index {
        Index(if self.is_uniform.load(SeqCst) { u64::MAX } else { self.confirmed.load(SeqCst) })
    }

    /// Records that the node `id` has asked for this node's state hash, which a node does only
    /// after its program has changed. Replies need confirmation until a poll shows otherwise.
    pub(super) fn expect_a_new_program(&self, id: ServerId) {
        let others = &mut *lock(&self.others);
        others.insert(id, Relation::Other);
        self.is_uniform.store(false, SeqCst);
        self.wake_poller.notify_one();
    }

    /// Records the mark of the state after a command, and starts its confirmation if that is
    /// needed.
    pub(super) fn applied(&self, mark: Mark) {
        *lock(&self.latest) = Some(mark);
        if !self.is_uniform.load(SeqCst) {
            self.wake_confirmer.notify_one();
        }
    }

    /// Returns whether this node counts as wrong if its state differs from that of the node `id`.
    pub(super) fn yields_to(&self, id: ServerId) -> bool {
        self.has_relation(id, Relation::OldRelease)
            || (self.has_relation(id, Relation::Predecessor)
                && self.elder_status() == ElderStatus::InStep)
    }

    /// Returns whether the node `id` has upgraded from the binary that this node runs.
    pub(super) fn is_successor(&self, id: ServerId) -> bool {
        self.has_relation(id, Relation::Successor)
    }

    /// Returns whether every voter was last seen with this node's program or with release 0.1.0.
    pub(super) fn is_uniform(&self) -> bool {
        self.is_uniform.load(SeqCst)
    }

    /// Returns the index of the last command that was applied, or 0.
    pub(super) fn last_command(&self) -> u64 {
        lock(&self.latest).map_or(0, |mark| mark.index)
    }

    fn has_relation(&self, id: ServerId, relation: Relation) -> bool {
        lock(&self.others).get(&id) == Some(&relation)
    }

    fn elder_status(&self) -> ElderStatus {
        *lock(&self.elder_status)
    }

    /// Advances the elder status, because an elder has reported a matching hash. If the status has
    /// changed since the elder was asked, the response is outdated, and is ignored.
    fn note_agreement(&self, status_when_asked: ElderStatus) {
        let status = &mut *lock(&self.elder_status);
        if *status == status_when_asked {
            *status = match status_when_asked {
                ElderStatus::Away => ElderStatus::Back,
                ElderStatus::Back | ElderStatus::InStep => ElderStatus::InStep,
            };
        }
    }

    /// Handles a differing hash from the node `other`. If this node yields to `other`, this makes
    /// the node stop, and returns true.
    fn note_difference(&self, index: u64, other: ServerId, handle: &ReplicaHandle) -> bool {
        let yields = self.yields_to(other);
        if yields {
            self.refuted.get_or_init(|| (index, other));
            handle.request_state_check();
        }
        yields
    }

    /// Returns whether another node still runs the program that this node has replaced.
    fn has_elder(&self) -> bool {
        !self.is_uniform.load(SeqCst)
            && lock(&self.others).values().any(|it| *it == Relation::Predecessor)
    }

    /// Updates `is_uniform` from the last known programs of the `voters`. Returns whether the
    /// programs of all voters are known, and none differs.
    fn update_uniformity(&self, voters: &[ServerId], handle: &ReplicaHandle) -> bool {
        let mut others = lock(&self.others);
        others.retain(|id, _| voters.contains(id));
        let is_uniform =
            others.values().all(|it| matches!(it, Relation::Same | Relation::OldRelease));
        // `voters` includes this node, but `others` does not.
        let knows_all = others.len() + 1 >= voters.len();
        let was_uniform = self.is_uniform.swap(is_uniform, SeqCst);
        drop(others);

        // Replies now need confirmation, or no longer do. Wake `confirm_replies`, and make the
        // state machine send the replies that no longer have to wait.
        if is_uniform != was_uniform {
            self.wake_confirmer.notify_one();
            handle.request_state_check();
        }
        is_uniform && knows_all
    }

    /// Classifies the program of the node that has sent `answer`, by its fingerprints.
    fn relation_to(&self, answer: &Answer) -> Relation {
        let (own, predecessor) = self.fingerprints.get().cloned().unwrap_or_default();
        let Answer::StateReport(report) = answer else { return Relation::OldRelease };
        if report.fingerprint == own {
            Relation::Same
        } else if predecessor.is_some() && report.fingerprint == predecessor {
            Relation::Predecessor
        } else if own.is_some() && report.predecessor == own {
            Relation::Successor
        } else {
            Relation::Other
        }
    }
}

/// Polls the voters for their programs, until the server stops. The responses also carry the
/// voters' scans, which are the hashes that the `audit` module compares.
pub(super) async fn follow_programs(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    let mut editions = BTreeMap::new();
    while let Some(observation) = handle.observe().await {
        let voters = observation.raft.configuration.voters();
        let was_serving = proof.is_open();
        let elders = poll_voters(&proof, &handle, &voters, &mut editions).await;
        let is_known_uniform = rollout.update_uniformity(&voters, &handle);

        // Tell the state machine whether there is an elder, and which editions the voters support.
        editions.retain(|id, _| voters.contains(id));
        if let Some(controls) = rollout.controls.get() {
            controls.set_elder(rollout.has_elder());
            let edition_of = |id| editions.get(id).or(rollout.first_edition.get()).copied();
            let others = voters.iter().filter(|id| **id != handle.id());
            controls.set_editions_of_voters(others.filter_map(edition_of));
        }

        // Once this node serves clients, compare its state with an elder's, preferably the
        // leader's.
        if was_serving && let Some(leader) = observation.raft.leader {
            let leads = leader == handle.id();
            if rollout.has_relation(leader, Relation::Predecessor) {
                compare_with(leader, /* either_is_leader */ true, rollout, &handle).await;
            } else if let Some(elder) = elders.first() {
                compare_with(*elder, leads, rollout, &handle).await;
            } else if !(leads && rollout.has_elder()) {
                // No elder has responded, so replies may be sent that no elder has confirmed. A
                // leader that knows of an elder is exempt, because it sends those replies itself:
                // its `is_confirmed` sets `Away` only when that really happens.
                *lock(&rollout.elder_status) = ElderStatus::Away;
            }
        }

        sleep(PAUSE).await;
        let wait = if is_known_uniform { POLL_EVERY } else { POLL_EVERY / 10 };
        let _ = timeout(wait, rollout.wake_poller.notified()).await;
    }
}

/// Asks all other voters at once, and records their programs, editions and scans. Returns the
/// elders that have responded.
async fn poll_voters(
    proof: &Proof,
    handle: &ReplicaHandle,
    voters: &[ServerId],
    editions: &mut BTreeMap<ServerId, u32>,
) -> Vec<ServerId> {
    let mut asking = JoinSet::new();
    for id in voters.iter().copied().filter(|id| *id != handle.id()) {
        let handle = handle.clone();
        asking.spawn_local(async move {
            (id, timeout(POLL_TIMEOUT, ask(&handle, id, Question::Version)).await)
        });
    }

    let mut elders = Vec::new();
    let mut scans = BTreeMap::new();
    while let Some(Ok((id, answer))) = asking.join_next().await {
        // A voter that does not respond keeps its last known program, because it may come back
        // with that program.
        let Ok(Some(answer)) = answer else { continue };

        let relation = proof.rollout.relation_to(&answer);
        lock(&proof.rollout.others).insert(id, relation);
        if relation == Relation::Predecessor {
            elders.push(id);
        }
        if let Answer::StateReport(report) = answer {
            editions.insert(id, report.editions.supported);
            if let Some(scan) = report.scan {
                scans.insert(id, scan);
            }
        }
    }

    *lock(&proof.audit.others) = scans;
    elders
}

/// Compares this node's state with that of an elder. A match advances the `ElderStatus`. A
/// difference can stop this node, but only if `either_is_leader` is set, that is, if this node or
/// the elder is the leader.
///
/// Confirming the replies is not enough, because the states may differ although all replies match.
/// The routine comparison among servers notices that only many commands later, when this node may
/// already have saved the wrong state in a snapshot.
async fn compare_with(
    elder: ServerId,
    either_is_leader: bool,
    rollout: &Rollout,
    handle: &ReplicaHandle,
) {
    let (Some(own_mark), status_when_asked) = (*lock(&rollout.latest), rollout.elder_status())
    else {
        return;
    };
    let response = timeout(POLL_TIMEOUT, ask(handle, elder, Question::Hash(own_mark.index))).await;
    let Ok(Some(answer)) = response else { return };

    match agrees(&answer, own_mark) {
        Some(true) => rollout.note_agreement(status_when_asked),
        Some(false) if either_is_leader => {
            rollout.note_difference(own_mark.index, elder, handle);
        }
        _ => {}
    }
}

/// Returns whether the hash in a node's response matches `own`, or `None` if the node cannot tell.
/// A node of release 0.1.0 sends no hash, and counts as agreeing.
fn agrees(answer: &Answer, own: Mark) -> Option<bool> {
    match answer {
        Answer::Old(_) => Some(true),
        // The node has not verified its own replay yet.
        Answer::StateReport(report) if !report.is_proven => None,
        Answer::StateReport(report) => report.marks.first().map(|mark| !mark.contradicts(&own)),
    }
}

/// Asks the voters to confirm the entries that this node has applied as the leader, so that their
/// replies can be sent.
pub(super) async fn confirm_replies(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    let own_id = handle.id();
    // The last entry that this node has applied as the leader. The value stays when the node loses
    // the leadership, so that its pending replies are still confirmed and sent.
    let mut last_applied_as_leader = 0;
    loop {
        let latest = *lock(&rollout.latest);
        if handle.cluster_view().leader == Some(own_id) {
            last_applied_as_leader = latest.map_or(0, |mark| mark.index);
        }

        // Sleep until a reply is waiting for confirmation.
        let has_pending_reply = rollout.confirmed().0 < last_applied_as_leader;
        let mark = match latest {
            Some(mark) if has_pending_reply => mark,
            _ => {
                rollout.wake_confirmer.notified().await;
                continue;
            }
        };

        // Confirming the latest mark releases the replies of all entries up to it. The state check
        // makes the state machine send them.
        let Some(observation) = handle.observe().await else { return };
        if is_confirmed(mark, &observation.raft.configuration, rollout, &handle).await {
            rollout.confirmed.store(mark.index, SeqCst);
            handle.request_state_check();
        } else {
            sleep(PAUSE).await;
        }
    }
}

/// Asks each voter once for its hash after the entry of `mark`, and compares the hashes with
/// `mark`. Returns whether the entry's reply may be sent.
async fn is_confirmed(
    mark: Mark,
    cluster: &Configuration,
    rollout: &Rollout,
    handle: &ReplicaHandle,
) -> bool {
    let own_id = handle.id();
    let status_when_asked = rollout.elder_status();
    let mut asking = JoinSet::new();
    for id in cluster.voters().into_iter().filter(|id| *id != own_id) {
        let handle = handle.clone();
        asking.spawn_local(async move { (id, ask(&handle, id, Question::Hash(mark.index)).await) });
    }

    // Collect responses until a quorum agrees. Then wait for an elder until the deadline, unless
    // the elders are already considered away.
    let is_elder = |id: &ServerId| rollout.has_relation(*id, Relation::Predecessor);
    let mut pending = cluster.voters();
    let mut agreeing = vec![own_id];
    let mut differing = Vec::new();
    let deadline = Instant::now() + ELDER_TIMEOUT;
    loop {
        let awaits_elder = status_when_asked != ElderStatus::Away
            && pending.iter().any(is_elder)
            && !agreeing.iter().any(is_elder);
        let next_response = if !cluster.reached_by_quorum(|id| agreeing.contains(&id)) {
            asking.join_next().await
        } else if awaits_elder {
            timeout_at(deadline, asking.join_next()).await.ok().flatten()
        } else {
            // No further response is needed.
            None
        };
        let Some(Ok((id, answer))) = next_response else { break };

        pending.retain(|voter| *voter != id);
        let Some(answer) = answer else { continue };
        lock(&rollout.others).insert(id, rollout.relation_to(&answer));
        match agrees(&answer, mark) {
            Some(true) => agreeing.push(id),
            Some(false) => differing.push(id),
            None => {}
        }
    }

    let has_majority = cluster.reached_by_quorum(|id| agreeing.contains(&id));
    if agreeing.iter().any(is_elder) {
        // One agreeing elder is enough, even if another elder differs.
        rollout.note_agreement(status_when_asked);
    } else {
        // No elder agrees. If one differs, this node may have to stop.
        for id in differing {
            let must_stop = rollout.note_difference(mark.index, id, handle);
            if must_stop {
                return false;
            }
        }

        // If a majority agrees, the reply is sent without an elder's confirmation. Later replies
        // then no longer wait for an elder.
        if has_majority && status_when_asked != ElderStatus::Away {
            *lock(&rollout.elder_status) = ElderStatus::Away;
        }
    }
    has_majority && rollout.refuted.get().is_none()
}
