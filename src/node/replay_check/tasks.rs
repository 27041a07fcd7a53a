//! These background tasks run on the thread of a node's server. They collect the other nodes' state
//! hashes as *evidence* for the proof, keep the journal up to date and durable, and detect a
//! stalled state machine.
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

/// The pause between two observations of the server's Raft state, while the proof is incomplete.
const OBSERVE_EVERY: Duration = Duration::from_millis(10);
/// The pause between two questions to the same node.
const ASK_EVERY: Duration = Duration::from_millis(25);
/// The pause between two empty entries. A leader of release 0.1.0 cannot be asked for its state
/// hash, but sends it two heartbeats after a new entry. So a node proposes empty entries to it.
const EMPTY_ENTRY_EVERY: Duration = Duration::from_millis(250);
/// How long a leader without a journal waits for the other voters. It also limits the wait for the
/// proposal of an empty entry.
const TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without a leader, a node no longer expects one soon.
const LEADERLESS_AFTER: Duration = Duration::from_secs(2);
/// After this time, a node logs what it is waiting for.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// How often the node tries to add the hash of the whole state to the journal, if the latest
/// command was recorded without it.
const ADD_WHOLE_HASH_EVERY: Duration = Duration::from_millis(100);
/// How often the journal is fsynced.
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// A node is not ready while its state machine takes longer than this to answer a trivial query.
/// The node notices such a stall within twice this time.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(3);

/// Starts the tasks of the proof, which end with the server's thread.
pub(crate) fn start_proof_tasks<M: AnyMachine>(proof: Arc<Proof>, handle: &ReplicaHandle) {
    let server = handle.clone();
    handle.run_beside(move || {
        spawn_local(keep_durable(proof.clone()));
        spawn_local(detect_stalls(proof.clone(), server.clone()));
        // During a rolling upgrade, these two learn which binaries the voters run, and have the
        // voters confirm a leader's replies.
        spawn_local(follow_programs(proof.clone(), server.clone()));
        spawn_local(confirm_replies(proof.clone(), server.clone()));
        // The audit periodically compares the databases of the nodes.
        if M::IS_ON_DISK {
            spawn_local(audit(proof.clone(), server.clone(), M::NAME));
        }

        spawn_local(async move {
            prove(&proof, &server).await;

            // Hashing the whole state has a time budget, so the latest command may have been
            // recorded without that hash. Wake the state machine's thread until it has added it.
            loop {
                sleep(ADD_WHOLE_HASH_EVERY).await;
                if proof.is_incomplete.load(SeqCst) {
                    server.request_state_check();
                }
            }
        });
    });
}

/// Drives the proof until the gate opens or the server stops.
async fn prove(proof: &Arc<Proof>, handle: &ReplicaHandle) {
    let id = handle.id();
    let mut asked = BTreeSet::new();
    let warn_at = Instant::now() + WARN_AFTER;
    let mut has_warned = false;
    let mut last_seen_not_leading = Instant::now();
    let mut last_seen_with_leader = Instant::now();
    while !proof.is_open()
        && let Some(Observation { raft, applied, catching_up }) = handle.observe().await
    {
        // Track since when this node has been the leader, and when it last knew of a leader.
        let now = Instant::now();
        let voters = raft.configuration.voters();
        let last_entry = raft.last_log;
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

        // Let `Inquiry` decide whether the evidence is complete, and then wake the state machine's
        // thread to act on the decision. `catching_up` means that a snapshot is still being loaded.
        let leads_with_current_entry = leads && last_entry.term == raft.term;
        let has_applied_whole_log = applied == last_entry.index && !catching_up;
        let view = View {
            own: id,
            voters,
            leader: raft.leader,
            last: last_entry.index,
            applied_all: (leads_with_current_entry && has_applied_whole_log).then_some(applied),
            has_waited: now >= last_seen_not_leading + TIMEOUT,
            is_leaderless: now >= last_seen_with_leader + LEADERLESS_AFTER,
        };
        lock(&proof.inquiry).consider(&view);
        handle.request_state_check();

        // Log the reason for the delay once.
        if raft.leader.is_some() && !has_warned && now >= warn_at {
            has_warned = true;
            // Finding: not_ready
            log::warn!(server = id.0; "{id} does not serve yet: {}", proof.reason());
        }
        sleep(OBSERVE_EVERY).await;
    }

    // Now that the gate is open, let the server resume whatever it has held back.
    handle.request_state_check();
}

/// Asks one node for its state until there is enough evidence.
async fn collect_evidence(proof: Arc<Proof>, handle: ReplicaHandle, peer: ServerId) {
    while lock(&proof.inquiry).needs_evidence() {
        let answer = ask(&handle, peer, Question::State(handle.id())).await;
        let is_old_release = matches!(answer, Some(Answer::Old(_)));
        if let Some(answer) = answer {
            lock(&proof.inquiry).on_answer(peer, answer);
        }
        if is_old_release && handle.cluster_view().leader == Some(peer) {
            // A leader of release 0.1.0 sends no report, but does send its state hash after a new
            // entry. So propose an empty entry, which changes nothing.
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
        let local = handle.proposer(id);
        let mut answer = pin!(local.query(Question::Version.encode(), Consistency::Stale));
        if timeout(STALLED_AFTER, &mut answer).await.is_ok() {
            continue;
        }

        proof.is_stalled.store(true, SeqCst);
        if let Some(warning) = proof.warning() {
            // Finding: not_ready
            log::warn!(server = id.0; "{warning}");
        }

        // The query may fail while the thread is still stalled, because the server gives up on it.
        // So repeat the query until one is answered.
        let mut is_answered = answer.await.is_ok();
        while !is_answered {
            sleep(ASK_EVERY).await;
            is_answered = local.query(Question::Version.encode(), Consistency::Stale).await.is_ok();
        }
        proof.is_stalled.store(false, SeqCst);
    }
}
