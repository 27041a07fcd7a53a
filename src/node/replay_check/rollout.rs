//! This module protects acknowledged replies during a rolling upgrade, while the nodes of a cluster
//! run different binaries.
//!
//! If no replayed command exercises a change in behavior, the change shows only when a new command
//! does. Servers normally compare their states a few heartbeats after the leader has replied, which
//! is too late. So while binaries differ, a leader holds each reply back until a majority of the
//! voters has the same hash. If an *elder* responds, its hash must match too. An elder is a node
//! that still runs the leader's previous binary. That takes two more round trips, and no write to a
//! disk.
//!
//! If the hashes differ, the upgraded node stops. It does not stop for an elder that has been
//! unreachable, because clients may have got the new binary's replies meanwhile.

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

/// How often the voters are asked for their programs, and how long one may take to answer. They are
/// asked ten times as often while one is unknown or differs, and at once when one asks for
/// evidence.
const POLL_EVERY: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a reply that a majority has confirmed waits for an elder. Later replies then do not.
const ELDER_TIMEOUT: Duration = Duration::from_secs(2);
/// The least pause between two polls, and between two attempts to confirm an entry.
const PAUSE: Duration = Duration::from_millis(20);

/// What a node knows of the programs of the others.
#[derive(Default)]
pub(super) struct Rollout {
    /// The fingerprints of this program, and of the one that it has replaced.
    pub(super) fingerprints: OnceLock<(Option<String>, Option<String>)>,
    /// The edition of this node's first program. A voter that has not responded may still run that.
    pub(super) first_edition: OnceLock<u32>,
    pub(super) controls: OnceLock<Arc<Controls>>,
    others: Mutex<BTreeMap<ServerId, Relation>>,
    elders: Mutex<Elders>,
    /// Whether no voter was last seen with another program.
    is_uniform: AtomicBool,
    has_news: Notify,
    /// The hashes after the last applied command. `confirmed` is the last entry that a majority has
    /// confirmed.
    latest: Mutex<Option<Mark>>,
    has_applied: Notify,
    confirmed: AtomicU64,
    /// An entry for which an elder has another hash, if this node is the one to stop.
    pub(super) refuted: OnceLock<(u64, ServerId)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Same,
    /// It runs the program that this node has replaced.
    Predecessor,
    /// It has replaced the program that this node runs.
    Successor,
    /// It is of release 0.1.0 (2026-12-26), and cannot confirm anything.
    OldRelease,
    Other,
}

/// Whether the elders have all replies that clients have got.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Elders {
    /// Replies are sent without them.
    #[default]
    Away,
    /// One has agreed again, so replies wait for them. Some may have been sent while it was asked.
    Back,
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

    /// Notes that a node has asked for evidence, and so has another program than before.
    pub(super) fn expect_a_new_program(&self, id: ServerId) {
        let others = &mut *lock(&self.others);
        others.insert(id, Relation::Other);
        self.is_uniform.store(false, SeqCst);
        self.has_news.notify_one();
    }

    /// Notes the state after a command.
    pub(super) fn applied(&self, mark: Mark) {
        *lock(&self.latest) = Some(mark);
        if !self.is_uniform.load(SeqCst) {
            self.has_applied.notify_one();
        }
    }

    /// Whether this node is wrong if its state differs from that of another.
    pub(super) fn yields_to(&self, id: ServerId) -> bool {
        self.is(id, Relation::OldRelease)
            || self.is(id, Relation::Predecessor) && self.elders() == Elders::InStep
    }

    /// Whether a node has replaced the binary that this one runs.
    pub(super) fn is_successor(&self, id: ServerId) -> bool {
        self.is(id, Relation::Successor)
    }

    pub(super) fn is_uniform(&self) -> bool {
        self.is_uniform.load(SeqCst)
    }

    /// Returns the index of the last command that was applied, or 0.
    pub(super) fn last_command(&self) -> u64 {
        lock(&self.latest).map_or(0, |mark| mark.index)
    }

    fn is(&self, id: ServerId, relation: Relation) -> bool {
        lock(&self.others).get(&id) == Some(&relation)
    }

    fn elders(&self) -> Elders {
        *lock(&self.elders)
    }

    /// Notes that an elder has agreed. `asked` is how the elders stood when it was asked.
    fn note_agreement(&self, asked: Elders) {
        let elders = &mut *lock(&self.elders);
        if *elders == asked {
            *elders = if asked == Elders::Away { Elders::Back } else { Elders::InStep };
        }
    }

    /// Stops this node if it yields to the one that has another hash. Returns whether it does.
    fn note_difference(&self, index: u64, other: ServerId, handle: &ReplicaHandle) -> bool {
        let yields = self.yields_to(other);
        if yields {
            self.refuted.get_or_init(|| (index, other));
            handle.request_state_check();
        }
        yields
    }

    /// Whether a node still runs the program that this one has replaced.
    fn has_elder(&self) -> bool {
        !self.is_uniform.load(SeqCst)
            && lock(&self.others).values().any(|it| *it == Relation::Predecessor)
    }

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

/// Keeps track of the programs of the voters, and of their scans.
pub(super) async fn follow_programs(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    let mut editions = BTreeMap::new();
    while let Some(seen) = handle.observe().await {
        let voters = seen.raft.configuration.voters();
        let mut asking = JoinSet::new();
        for id in voters.iter().copied().filter(|id| *id != handle.id()) {
            let handle = handle.clone();
            asking.spawn_local(async move {
                (id, timeout(POLL_TIMEOUT, ask(&handle, id, Question::Version)).await)
            });
        }
        let was_open = proof.is_open();
        let mut elders = Vec::new();
        let mut scans = BTreeMap::new();
        while let Some(Ok((id, answer))) = asking.join_next().await {
            // A voter that does not answer keeps its last known program, with which it may come
            // back.
            if let Ok(Some(answer)) = answer {
                lock(&rollout.others).insert(id, rollout.relation_to(&answer));
                elders.extend(rollout.is(id, Relation::Predecessor).then_some(id));
                if let Answer::StateReport(it) = answer {
                    editions.insert(id, it.editions.supported);
                    scans.extend(it.scan.map(|scan| (id, scan)));
                }
            }
        }
        *lock(&proof.audit.others) = scans;
        let (has_changed, is_complete) = {
            let others = &mut *lock(&rollout.others);
            others.retain(|id, _| voters.contains(id));
            let differ =
                others.values().any(|it| !matches!(it, Relation::Same | Relation::OldRelease));
            let is_complete = !differ && others.len() + 1 >= voters.len();
            (rollout.is_uniform.swap(!differ, SeqCst) == differ, is_complete)
        };
        if has_changed {
            rollout.has_applied.notify_one();
            handle.request_state_check();
        }
        editions.retain(|id, _| voters.contains(id));
        if let Some(controls) = rollout.controls.get() {
            controls.set_elder(rollout.has_elder());
            let edition_of = |id| editions.get(id).or(rollout.first_edition.get()).copied();
            let others = voters.iter().filter(|id| **id != handle.id());
            controls.set_editions_of_voters(others.filter_map(edition_of));
        }
        match (seen.raft.leader.filter(|_| was_open), elders.first()) {
            (None, _) => {}
            (Some(leader), _) if rollout.is(leader, Relation::Predecessor) => {
                compare_with(leader, true, rollout, &handle).await;
            }
            (Some(leader), Some(elder)) => {
                compare_with(*elder, leader == handle.id(), rollout, &handle).await;
            }
            // A leader knows by itself when it replies without an elder.
            (Some(leader), None) if leader == handle.id() && rollout.has_elder() => {}
            (Some(_), None) => *lock(&rollout.elders) = Elders::Away,
        }
        sleep(PAUSE).await;
        let wait = if is_complete { POLL_EVERY } else { POLL_EVERY / 10 };
        let _ = timeout(wait, rollout.has_news.notified()).await;
    }
}

/// Compares the state with that of an elder. A difference counts if one of the two leads. The
/// comparison among servers would notice one that no reply shows only many commands later, when
/// this node may have put it into a snapshot.
async fn compare_with(elder: ServerId, one_leads: bool, rollout: &Rollout, handle: &ReplicaHandle) {
    let (Some(own), elders) = (*lock(&rollout.latest), rollout.elders()) else { return };
    let answer = timeout(POLL_TIMEOUT, ask(handle, elder, Question::Hash(own.index))).await;
    match answer.ok().flatten().and_then(|answer| agrees(&answer, own)) {
        Some(true) => rollout.note_agreement(elders),
        Some(false) if one_leads => _ = rollout.note_difference(own.index, elder, handle),
        _ => {}
    }
}

/// Returns whether a node that was asked for the hash of an entry has this one, if it knows.
fn agrees(answer: &Answer, own: Mark) -> Option<bool> {
    match answer {
        Answer::Old(_) => Some(true),
        Answer::StateReport(it) if !it.is_proven => None,
        Answer::StateReport(it) => it.marks.first().map(|it| !it.contradicts(&own)),
    }
}

/// Has the voters confirm the entries that this node has answered as their leader, or is about to.
pub(super) async fn confirm_replies(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    let own = handle.id();
    // The replies of a leader that has been replaced are still confirmed, and sent.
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

/// Asks the voters once for their hash of an entry. Returns whether its reply may be sent.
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
    let is_elder = |id: &ServerId| rollout.is(*id, Relation::Predecessor);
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
