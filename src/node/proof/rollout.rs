//! Protects what is acknowledged while the nodes of a cluster run different programs.
//!
//! A changed rule that no replayed command has met shows only when a new command meets it, and servers
//! compare their states a few heartbeats after the leader has answered. So while programs differ, a
//! leader holds each reply back until a majority of the voters has the same hash. That takes two more
//! round trips, and no write to a disk.
//!
//! If they do differ, the node that has replaced the other's program is the one that stops.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use jangada_actors::ReplicaHandle;
use jangada_machine::Controls;
use jangada_net::lock;
use jangada_raft::{Index, ServerId};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Proof;
use super::journal::Mark;
use super::testimony::{Answer, Question, ask};

/// How often the voters are asked for their programs, and how long one may take to answer. They are asked
/// ten times as often while one is unknown or differs, and at once when one asks for evidence.
const POLL_EVERY: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// The least pause between two polls, and between two attempts to confirm an entry.
const PAUSE: Duration = Duration::from_millis(20);

/// What a node knows of the programs of the others.
#[derive(Default)]
pub(super) struct Rollout {
    /// The fingerprints of this program, and of the one that it has replaced.
    pub(super) fingerprints: OnceLock<(Option<String>, Option<String>)>,
    pub(super) controls: OnceLock<Arc<Controls>>,
    others: Mutex<BTreeMap<ServerId, Relation>>,
    /// Whether no voter was last seen with another program.
    is_uniform: AtomicBool,
    has_news: Notify,
    /// The last command that was applied while they did not, and the last that a majority has confirmed.
    latest: Mutex<Option<Mark>>,
    has_applied: Notify,
    confirmed: AtomicU64,
    /// An entry for which a node with the replaced program has another hash, if that leads, or no majority
    /// has this one.
    pub(super) refuted: OnceLock<(u64, ServerId)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Same,
    /// It runs the program that this node has replaced.
    Predecessor,
    /// It is of release 0.1.0, and cannot confirm anything.
    OldRelease,
    Other,
}

impl Rollout {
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

    pub(super) fn is_elder(&self, id: ServerId) -> bool {
        matches!(lock(&self.others).get(&id), Some(Relation::Predecessor | Relation::OldRelease))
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
            Answer::Testimony(it) if it.fingerprint == own => Relation::Same,
            Answer::Testimony(it) if predecessor.is_some() && it.fingerprint == predecessor => {
                Relation::Predecessor
            }
            Answer::Testimony(_) => Relation::Other,
        }
    }
}

/// Keeps track of the programs of the voters.
pub(super) async fn follow_programs(proof: Arc<Proof>, handle: ReplicaHandle) {
    let rollout = &proof.rollout;
    while let Some(seen) = handle.observe().await {
        let (voters, mut asking) = (seen.raft.configuration.voters(), JoinSet::new());
        for id in voters.iter().copied().filter(|id| *id != handle.id()) {
            let handle = handle.clone();
            asking.spawn_local(async move {
                (id, timeout(POLL_TIMEOUT, ask(&handle, id, Question::Version)).await)
            });
        }
        while let Some(Ok((id, answer))) = asking.join_next().await {
            // One that is down or busy may come back with what it had.
            if let Ok(Some(answer)) = answer {
                lock(&rollout.others).insert(id, rollout.relation_to(&answer));
            }
        }
        let (has_changed, is_complete) = {
            let others = &mut *lock(&rollout.others);
            others.retain(|id, _| voters.contains(id));
            let differ =
                others.values().any(|it| matches!(it, Relation::Predecessor | Relation::Other));
            let is_complete = !differ && others.len() + 1 >= voters.len();
            (rollout.is_uniform.swap(!differ, SeqCst) == differ, is_complete)
        };
        if has_changed {
            rollout.has_applied.notify_one();
            handle.tend_machine();
        }
        rollout.controls.get().into_iter().for_each(|it| it.set_elder(rollout.has_elder()));
        if let Some(leader) =
            seen.raft.leader.filter(|id| rollout.has_elder() && rollout.is_elder(*id))
        {
            compare_with(leader, rollout, &handle).await;
        }
        sleep(PAUSE).await;
        let wait = if is_complete { POLL_EVERY } else { POLL_EVERY / 10 };
        let _ = timeout(wait, rollout.has_news.notified()).await;
    }
}

/// Stops this node if its state differs from that of a leader with the previous program. The comparison
/// among servers would notice a difference that no reply shows only many commands later, when this node
/// may have put it into a snapshot.
async fn compare_with(leader: ServerId, rollout: &Rollout, handle: &ReplicaHandle) {
    let Some(own) = *lock(&rollout.latest) else { return };
    let answer = timeout(POLL_TIMEOUT, ask(handle, leader, Question::Hash(own.index))).await;
    if let Ok(Some(Answer::Testimony(theirs))) = answer
        && theirs.is_proven
        && theirs.marks.iter().any(|mark| mark.contradicts(&own))
    {
        rollout.refuted.get_or_init(|| (own.index, leader));
        handle.tend_machine();
    }
}

/// Has the voters confirm the entries that this node has answered as their leader, or is about to.
pub(super) async fn confirm_replies(proof: Arc<Proof>, handle: ReplicaHandle) {
    let (rollout, own) = (&proof.rollout, handle.id());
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
        let (voters, mut asking) = (seen.raft.configuration, JoinSet::new());
        for id in voters.voters().into_iter().filter(|id| *id != own) {
            let handle = handle.clone();
            asking.spawn_local(
                async move { (id, ask(&handle, id, Question::Hash(mark.index)).await) },
            );
        }
        let (mut agree, mut elder) = (vec![own], None);
        while !voters.reached_by_quorum(|id| agree.contains(&id))
            && let Some(Ok((id, answer))) = asking.join_next().await
        {
            let Some(answer) = answer else { continue };
            let is_same = match &answer {
                Answer::Old(_) => Some(true),
                Answer::Testimony(it) if !it.is_proven => None,
                Answer::Testimony(it) => it.marks.first().map(|it| !it.contradicts(&mark)),
            };
            if is_same == Some(true) {
                agree.push(id);
            } else if is_same.is_some() && rollout.relation_to(&answer) == Relation::Predecessor {
                elder = Some(id);
            }
        }
        if voters.reached_by_quorum(|id| agree.contains(&id)) {
            rollout.confirmed.store(mark.index, SeqCst);
            handle.tend_machine();
            continue;
        }
        if let Some(elder) = elder {
            rollout.refuted.get_or_init(|| (mark.index, elder));
            handle.tend_machine();
        }
        sleep(PAUSE).await;
    }
}
