//! These background tasks run on the thread of a node's server. They collect the other nodes'
//! evidence for the proof, and then keep the journal complete and durable.
//!
//! The *proof* is the check that a node's log replay reproduces the acknowledged results. Until it
//! is complete, the *gate* keeps clients out. The *journal* is the file of state hashes that the
//! next replay must reproduce. The [parent module](super) has the details.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::Gate;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, Observation, ReplicaHandle};
use jangada_machine::AnyMachine;
use jangada_net::internal::lock;
use jangada_raft::{RoleKind, ServerId};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::Proof;
use super::audit::audit;
use super::inquiry::View;
use super::journal::Journal;
use super::rollout::{confirm_replies, follow_programs};
use super::state_report::{Answer, Question, ask};

/// The pause between two observations of the server, and between two questions to a node.
const LOOK_EVERY: Duration = Duration::from_millis(10);
const ASK_EVERY: Duration = Duration::from_millis(25);
/// The pause after proposing an empty entry to a leader of release 0.1.0, which sends the hash of a
/// new entry after two heartbeats.
const EMPTY_ENTRY_EVERY: Duration = Duration::from_millis(250);
/// How long a leader without a journal waits for the other voters.
const TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without a leader, a node no longer expects one soon.
const LEADERLESS_AFTER: Duration = Duration::from_secs(2);
/// After this time, a node logs what it is waiting for.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// How often a missing hash of the whole state is added to the journal, and how often the journal
/// is fsynced.
const COMPLETE_EVERY: Duration = Duration::from_millis(100);
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// A node is not ready while its state machine takes longer than this to answer a trivial query.
/// The node notices such a stall within twice this time.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(3);

/// Starts the tasks of the proof, which end with the server's thread.
pub(crate) fn start_proof_tasks<M: AnyMachine>(proof: Arc<Proof>, handle: &ReplicaHandle) {
    let own = handle.clone();
    handle.run_beside(move || {
        spawn_local(keep_durable(proof.clone()));
        spawn_local(detect_stalls(proof.clone(), own.clone()));
        spawn_local(follow_programs(proof.clone(), own.clone()));
        spawn_local(confirm_replies(proof.clone(), own.clone()));
        if M::IS_ON_DISK {
            spawn_local(audit(proof.clone(), own.clone(), M::NAME));
        }

        spawn_local(async move {
            prove(&proof, &own).await;
            loop {
                sleep(COMPLETE_EVERY).await;
                if proof.is_incomplete.load(SeqCst) {
                    own.request_state_check();
                }
            }
        });
    });
}

/// Drives the proof until the gate opens or the server stops.
async fn prove(proof: &Arc<Proof>, handle: &ReplicaHandle) {
    let id = handle.id();
    let mut asked = BTreeSet::new();
    let mut warning = Some(Instant::now() + WARN_AFTER);
    let mut last_seen_not_leading = Instant::now();
    let mut last_seen_with_leader = Instant::now();
    while !proof.is_open()
        && let Some(Observation { raft, applied, catching_up }) = handle.observe().await
    {
        // Track since when this node has been the leader, and when it last knew of a leader.
        let now = Instant::now();
        let voters = raft.configuration.voters();
        let last = raft.last_log;
        let leads = raft.role == RoleKind::Leader;
        if !leads {
            last_seen_not_leading = now;
        }
        if raft.leader.is_some() {
            last_seen_with_leader = now;
        }

        // Start one task for each voter and for the leader, which asks that node for evidence.
        for &peer in voters.iter().chain(&raft.leader) {
            if peer != id && asked.insert(peer) {
                spawn_local(collect_evidence(proof.clone(), handle.clone(), peer));
            }
        }

        // Let the inquiry decide whether the evidence is complete, and then wake the state
        // machine's thread to act on it.
        let has_all = leads && last.term == raft.term && applied == last.index && !catching_up;
        let applied_all = has_all.then_some(applied);
        let has_waited = now >= last_seen_not_leading + TIMEOUT;
        let view = View {
            own: id,
            voters,
            leader: raft.leader,
            last: last.index,
            applied_all,
            has_waited,
            is_leaderless: now >= last_seen_with_leader + LEADERLESS_AFTER,
        };
        lock(&proof.inquiry).consider(&view);
        handle.request_state_check();

        // Log the reason for the delay once.
        if raft.leader.is_some() && warning.take_if(|due| *due <= now).is_some() {
            // Finding: not_ready
            log::warn!(server = id.0; "{id} does not serve yet: {}", proof.reason());
        }
        sleep(LOOK_EVERY).await;
    }

    // Now that the gate is open, let the server resume whatever it has held back.
    handle.request_state_check();
}

/// Asks one node for its state until there is enough evidence.
async fn collect_evidence(proof: Arc<Proof>, handle: ReplicaHandle, peer: ServerId) {
    while lock(&proof.inquiry).needs_evidence() {
        let answer = ask(&handle, peer, Question::State(handle.id())).await;
        let is_old = matches!(answer, Some(Answer::Old(_)));
        if let Some(answer) = answer {
            lock(&proof.inquiry).on_answer(peer, answer);
        }
        if is_old && handle.cluster_view().leader == Some(peer) {
            // An empty entry makes the old leader send a hash, and changes nothing.
            let _ = timeout(TIMEOUT, handle.proposer(peer).propose(Bytes::new())).await;
            sleep(EMPTY_ENTRY_EVERY).await;
        }
        sleep(ASK_EVERY).await;
    }
}

/// Fsyncs the journal periodically, if it has changed.
async fn keep_durable(proof: Arc<Proof>) {
    loop {
        sleep(SYNC_EVERY).await;
        if proof.is_unsynced.swap(false, SeqCst) {
            let folder = proof.folder();
            // The error is ignored: a disk that fails here fails for the log too, which stops the
            // node.
            let sync = move || drop(Journal::sync(&folder));
            proof.environment.threads.run_blocking(Box::new(sync)).await;
        }
    }
}

/// Detects a stalled state machine by sending it a trivial query, which waits in the same queue as
/// the queries of clients.
async fn detect_stalls(proof: Arc<Proof>, handle: ReplicaHandle) {
    let id = handle.id();
    loop {
        sleep(STALLED_AFTER).await;
        let own = handle.proposer(id);
        let mut answer = pin!(own.query(Question::Version.encode(), Consistency::Stale));
        if timeout(STALLED_AFTER, &mut answer).await.is_ok() {
            continue;
        }

        proof.is_stalled.store(true, SeqCst);
        if let Some(warning) = proof.warning() {
            // Finding: not_ready
            log::warn!(server = id.0; "{warning}");
        }

        // The server may give up on a query. Only an answer shows that the thread is serving again.
        let mut is_answered = answer.await.is_ok();
        while !is_answered {
            sleep(ASK_EVERY).await;
            is_answered = own.query(Question::Version.encode(), Consistency::Stale).await.is_ok();
        }
        proof.is_stalled.store(false, SeqCst);
    }
}
