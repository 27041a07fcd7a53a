//! This module protects acknowledged replies during a rolling upgrade, while the nodes of a cluster
//! run different binaries.
//!
//! If no replayed command exercises a change in behavior, the change shows only when a new command
//! does. Servers normally compare their states a few heartbeats after the leader has replied, which
//! is too late. So while binaries differ, a leader holds each reply back until a majority of the
//! voters has the same hash. If an *elder* responds, its hash must match too. An elder is a node
//! that still runs the leader's previous binary. This confirmation takes two more round trips, and
//! no disk write.
//!
//! If the hashes differ, the upgraded node stops. It does not stop for an elder that has been
//! unreachable, because clients may have received the new binary's replies meanwhile.
//!
//! A *program* is a binary together with its type of state machine, and a *mark* holds the hashes
//! of the state after one entry. A node *yields to* another if it is the one that stops when their
//! hashes differ.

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

/// How often the voters are asked which program they run, and how long each may take to respond.
/// They are asked ten times as often while a program is unknown or differs, and at once when a node
/// asks for evidence.
const POLL_EVERY: Duration = Duration::from_secs(1);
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
    /// The edition of this node's first program. A voter that has not responded may still run that.
    pub(super) first_edition: OnceLock<u32>,
    pub(super) controls: OnceLock<Arc<Controls>>,
    /// The last known program of each other voter.
    others: Mutex<BTreeMap<ServerId, Relation>>,
    elders: Mutex<Elders>,
    /// Whether every voter was last seen with this node's program or with release 0.1.0. Replies
    /// then need no confirmation.
    is_uniform: AtomicBool,
    /// Starts the next poll early.
    has_news: Notify,
    /// The hashes after the last applied command.
    latest: Mutex<Option<Mark>>,
    /// Wakes the task that confirms replies.
    has_applied: Notify,
    /// The last entry that a majority has confirmed.
    confirmed: AtomicU64,
    /// The entry at which an elder's hash differs, and that elder. It is set only if this node must
    /// stop because of the difference.
    pub(super) refuted: OnceLock<(u64, ServerId)>,
}

/// How the program of another node relates to this node's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Same,
    /// The node runs the program that this node has replaced.
    Predecessor,
    /// The node has replaced the program that this node runs.
    Successor,
    /// The node runs release 0.1.0 (2026-12-26), and cannot confirm anything.
    OldRelease,
    Other,
}

/// Whether an elder has confirmed every reply that clients have received.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Elders {
    /// Replies are sent without waiting for an elder.
    #[default]
    Away,
    /// An elder has agreed again, so replies wait for the elders. Some replies may have been sent
    /// while that elder was asked.
    Back,
    /// Replies wait for the elders, and no reply has been sent without an elder's confirmation.
    InStep,
}

impl Rollout {
    /// Notes that this program is new to the node, and so has acknowledged nothing here.
    pub(super) fn begin(&self) {
        *lock(&self.elders) = Elders::InStep;
    }

    /// Returns the last entry whose reply may be sent.
    pub(super) fn confirmed(&self) -> Index {
        Index(if self.is_uniform.load(SeqCst) { u64::MAX } else { self.confirmed.load(SeqCst) })
    }

    /// Notes that a node has asked for evidence, which shows that its program has changed.
    pub(super) fn expect_a_new_program(&self, id: ServerId) {
        let others = &mut *lock(&self.others);
        others.insert(id, Relation::Other);
        self.is_uniform.store(false, SeqCst);
        self.has_news.notify_one();
    }

    /// Notes the mark of the state after a command.
    pub(super) fn applied(&self, mark: Mark) {
        *lock(&self.latest) = Some(mark);
        if !self.is_uniform.load(SeqCst) {
            self.has_applied.notify_one();
        }
    }

    /// Returns whether this node counts as wrong if its state differs from that of the node `id`.
    pub(super) fn yields_to(&self, id: ServerId) -> bool {
        self.has_relation(id, Relation::OldRelease)
            || (self.has_relation(id, Relation::Predecessor) && self.elders() == Elders::InStep)
    }

    /// Returns whether the node `id` has upgraded from the binary that this node runs.
    pub(super) fn is_successor(&self, id: ServerId) -> bool {
        self.has_relation(id, Relation::Successor)
    }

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

    fn elders(&self) -> Elders {
        *lock(&self.elders)
    }

    /// Notes that an elder has reported the same hash. `asked` is the state of the elders when the
    /// question was sent; if that has changed since, the response is ignored.
    fn note_agreement(&self, asked: Elders) {
        let elders = &mut *lock(&self.elders);
        if *elders == asked {
            *elders = if asked == Elders::Away { Elders::Back } else { Elders::InStep };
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

    /// Decides whether the binaries of the voters differ, in which case replies need confirmation.
    /// Returns whether the binaries of all voters are known, and none differs.
    fn update_uniformity(&self, voters: &[ServerId], handle: &ReplicaHandle) -> bool {
        let mut others = lock(&self.others);
        others.retain(|id, _| voters.contains(id));
        let is_uniform =
            others.values().all(|it| matches!(it, Relation::Same | Relation::OldRelease));
        let knows_all = others.len() + 1 >= voters.len();
        let was_uniform = self.is_uniform.swap(is_uniform, SeqCst);
        drop(others);

        if is_uniform != was_uniform {
            self.has_applied.notify_one();
            handle.request_state_check();
        }
        is_uniform && knows_all
    }

    /// Classifies the program of the node that has sent `answer`, by its fingerprints.
    fn relation_to(&self, answer: &Answer) -> Relation {
        let (own, predecessor) = self.fingerprints.get().cloned().unwrap_or_default();
        match answer {
            Answer::Old(_) => Relation::OldRelease,
            Answer::StateReport(it) if it.fingerprint == own => Relation::Same,
            Answer::StateReport(it) if predecessor.is_some() && it.fingerprint == predecessor => {
                Relation::Predecessor
            }
            Answer::StateReport(it) if own.is_some() && it.predecessor == own => {
                Relation::Successor
            }
            Answer::StateReport(_) => Relation::Other,
        }
    }
}

/// Polls the voters for their programs and their scans, until the server stops.
pub(super) async fn follow_programs(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    let mut editions = BTreeMap::new();
    while let Some(seen) = handle.observe().await {
        let voters = seen.raft.configuration.voters();
        let was_open = proof.is_open();
        let elders = poll_voters(&proof, &handle, &voters, &mut editions).await;
        let is_complete = rollout.update_uniformity(&voters, &handle);

        // Tell the state machine whether there is an elder, and which editions the voters support.
        editions.retain(|id, _| voters.contains(id));
        if let Some(controls) = rollout.controls.get() {
            controls.set_elder(rollout.has_elder());
            let edition_of = |id| editions.get(id).or(rollout.first_edition.get()).copied();
            let others = voters.iter().filter(|id| **id != handle.id());
            controls.set_editions_of_voters(others.filter_map(edition_of));
        }

        // Once this node is verified, compare its state with an elder's, preferably the leader's.
        if was_open && let Some(leader) = seen.raft.leader {
            let leads = leader == handle.id();
            if rollout.has_relation(leader, Relation::Predecessor) {
                compare_with(leader, /* one_leads */ true, rollout, &handle).await;
            } else if let Some(elder) = elders.first() {
                compare_with(*elder, leads, rollout, &handle).await;
            } else if !(leads && rollout.has_elder()) {
                // A leader notices a silent elder in `is_confirmed`, when it replies without one.
                *lock(&rollout.elders) = Elders::Away;
            }
        }

        sleep(PAUSE).await;
        let wait = if is_complete { POLL_EVERY } else { POLL_EVERY / 10 };
        let _ = timeout(wait, rollout.has_news.notified()).await;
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
            scans.extend(report.scan.map(|scan| (id, scan)));
        }
    }

    *lock(&proof.audit.others) = scans;
    elders
}

/// Compares this node's state with that of an elder. A difference counts only if one of the two is
/// the leader. The routine comparison among servers would notice a difference that no reply shows
/// only many commands later, when this node may have written it to a snapshot.
async fn compare_with(elder: ServerId, one_leads: bool, rollout: &Rollout, handle: &ReplicaHandle) {
    let (Some(own), elders) = (*lock(&rollout.latest), rollout.elders()) else { return };
    let answer = timeout(POLL_TIMEOUT, ask(handle, elder, Question::Hash(own.index))).await;
    match answer.ok().flatten().and_then(|answer| agrees(&answer, own)) {
        Some(true) => rollout.note_agreement(elders),
        Some(false) if one_leads => _ = rollout.note_difference(own.index, elder, handle),
        _ => {}
    }
}

/// Returns whether the hash in a node's response matches `own`, or `None` if the node cannot tell.
/// A node of release 0.1.0 counts as agreeing.
fn agrees(answer: &Answer, own: Mark) -> Option<bool> {
    match answer {
        Answer::Old(_) => Some(true),
        Answer::StateReport(it) if !it.is_proven => None,
        Answer::StateReport(it) => it.marks.first().map(|it| !it.contradicts(&own)),
    }
}

/// Asks the voters to confirm the entries that this node has applied as the leader, so that their
/// replies can be sent.
pub(super) async fn confirm_replies(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    let own = handle.id();
    // `awaited` keeps its value when this node loses the leadership, so that its pending replies
    // are still confirmed and sent.
    let mut awaited = 0;
    loop {
        let latest = *lock(&rollout.latest);
        if handle.cluster_view().leader == Some(own) {
            awaited = latest.map_or(0, |mark| mark.index);
        }
        let Some(mark) = latest.filter(|_| rollout.confirmed().0 < awaited) else {
            rollout.has_applied.notified().await;
            continue;
        };

        let Some(seen) = handle.observe().await else { return };
        if is_confirmed(mark, &seen.raft.configuration, rollout, &handle).await {
            rollout.confirmed.store(mark.index, SeqCst);
            handle.request_state_check();
        } else {
            sleep(PAUSE).await;
        }
    }
}

/// Asks the voters once for their hash after an entry. Returns whether the entry's reply may be
/// sent.
async fn is_confirmed(
    mark: Mark,
    cluster: &Configuration,
    rollout: &Rollout,
    handle: &ReplicaHandle,
) -> bool {
    let own = handle.id();
    let elders = rollout.elders();
    let mut asking = JoinSet::new();
    for id in cluster.voters().into_iter().filter(|id| *id != own) {
        let handle = handle.clone();
        asking.spawn_local(async move { (id, ask(&handle, id, Question::Hash(mark.index)).await) });
    }

    // Collect responses until a quorum agrees. Then wait for an elder until the deadline, unless
    // the elders are already considered away.
    let is_elder = |id: &ServerId| rollout.has_relation(*id, Relation::Predecessor);
    let mut silent = cluster.voters();
    let mut agree = vec![own];
    let mut differ = Vec::new();
    let deadline = Instant::now() + ELDER_TIMEOUT;
    loop {
        let awaits_elder =
            elders != Elders::Away && silent.iter().any(is_elder) && !agree.iter().any(is_elder);
        let next = if !cluster.reached_by_quorum(|id| agree.contains(&id)) {
            asking.join_next().await
        } else if awaits_elder {
            timeout_at(deadline, asking.join_next()).await.ok().flatten()
        } else {
            None
        };
        let Some(Ok((id, answer))) = next else { break };
        silent.retain(|it| *it != id);
        let Some(answer) = answer else { continue };
        lock(&rollout.others).insert(id, rollout.relation_to(&answer));
        match agrees(&answer, mark) {
            Some(true) => agree.push(id),
            Some(false) => differ.push(id),
            None => {}
        }
    }

    // One agreeing elder is enough. Otherwise a differing elder may stop this node, and if only the
    // quorum has agreed, later replies no longer wait for the elders.
    let has_majority = cluster.reached_by_quorum(|id| agree.contains(&id));
    if agree.iter().any(is_elder) {
        rollout.note_agreement(elders);
    } else if differ.into_iter().any(|id| rollout.note_difference(mark.index, id, handle)) {
        return false;
    } else if has_majority && elders != Elders::Away {
        *lock(&rollout.elders) = Elders::Away;
    }
    has_majority && rollout.refuted.get().is_none()
}
