//! Verifies a node's log replay. A changed or nondeterministic binary could replay the log to a
//! different state than clients have seen. So before a node serves requests, it checks that its
//! replay reproduces the acknowledged results. This check is called the *proof*.
//!
//! Before a node replies to a command, it records the hash of its state in a file, the *journal*.
//! After a restart, the node replays the log and must reproduce those hashes. That is sufficient if
//! the binary has not changed.
//!
//! A new binary must also verify the entries that only other nodes have applied, because a leader
//! replies to a command before its followers apply it. For example, a follower's journal may end at
//! entry 100, although the leader has acknowledged entry 103. So the node applies no command beyond
//! the end of its journal until it has one of these kinds of *evidence*:
//!
//! - The state hash of a node that has completed its own proof. That node answers as in a
//!   linearizable read, so its hash covers every acknowledged command.
//! - The last hashes in the journals of all other voters, if no node has completed its proof. If
//!   all journals are empty, there is nothing to compare with, and the nodes may begin from
//!   different snapshots. Then only the leader continues, and the others verify against its hash.
//! - The node is the leader, and its log has no command beyond the end of its journal.
//!
//! Nodes of release 0.1.0 (2026-12-26) keep no journal, which needs two more rules:
//!
//! - If the leader runs that release, the evidence is the state hash that it sends routinely, as
//!   every server does to detect divergence.
//! - If this node leads and has no journal yet, it waits only briefly for voters that are down.
//!
//! The proof has limits:
//!
//! - A node spends at most 2% of its time on hashing the whole state. After `kill -9`, the last
//!   commands may therefore have only a hash of their replies, and a change in the state that no
//!   reply shows may go unnoticed.
//! - The hashes of a `DiskMachine` cover only its replies, and not its data, or *records*. So a new
//!   binary rebuilds a small `DiskMachine` from the log, and compares the records with those of the
//!   stored database, as of that database's last commit. Later changes, and the records of a large
//!   `DiskMachine`, are not compared until the next audit (see below).
//! - A node without a leader cannot replay its log. If its binary has not changed, it answers stale
//!   queries from its snapshot after 2 s.
//!
//! The comments in this module use these terms:
//!
//! - A *program* is a binary together with its type of state machine.
//! - A *mark* holds the hashes of the state after one entry.
//! - The *gate* keeps a node from serving clients. It opens when the proof is complete, and the
//!   node is then *proven*, or *verified*.
//! - An *elder* is a node that still runs the binary that this node has replaced.
//! - An *audit* is a periodic comparison of all records in the nodes' `DiskMachine`s.
//!
//! | file | contents |
//! |---|---|
//! | `journal.rs` | the hashes on the disk |
//! | `program.rs` | which binary has written them, and how its types are serialized |
//! | `skip_file.rs` | the commands that an operator has left out |
//! | `state_report.rs` | what nodes tell each other |
//! | `inquiry.rs` | decides whether the evidence is complete |
//! | `records.rs` | reads and writes those files, and takes the evidence |
//! | `checked.rs` | compares and records hashes, on the state machine's thread |
//! | `whole_hash.rs` | limits the time for hashing the whole state |
//! | `difference.rs` | says what to do if a hash differs |
//! | `tasks.rs` | asks the other nodes, on the server's thread |
//! | `rollout.rs` | confirms replies while the nodes run different binaries |
//! | `audit.rs` | compares the records of `DiskMachine`s while they serve |

mod audit;
mod checked;
mod difference;
mod inquiry;
mod journal;
mod program;
mod records;
mod rollout;
mod skip_file;
mod state_report;
mod tasks;
mod whole_hash;

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use jangada_engine::StateMachine;
use jangada_engine::internal::Gate;
use jangada_host::internal::Environment;
use jangada_machine::AnyMachine;
use jangada_machine::internal::{Arguments, MachineFactory, Unopened};
use jangada_net::internal::lock;
use jangada_raft::{Index, ServerId};
use jangada_storage::internal::DataPath;
use tokio::sync::watch;

use audit::Audit;
pub(crate) use difference::NEW_RULE;
use inquiry::Inquiry;
use journal::Journal;
use program::Program;
use rollout::Rollout;
pub(crate) use state_report::{Answer, Question, ask};
pub(crate) use tasks::start_proof_tasks;

/// The folder of the journal and of the program's description, in a data directory.
const FOLDER: &str = "applied";

/// The state of a node's replay check, which the server's thread and the state machine's thread
/// share.
pub(crate) struct Proof {
    environment: Environment,
    /// The node's data directory.
    data: PathBuf,
    /// Whether the gate is open, so that the node serves clients.
    is_open: AtomicBool,
    /// Whether the journal has changed since its last fsync.
    is_unsynced: AtomicBool,
    /// Whether the latest mark lacks the hash of the whole state.
    is_incomplete: AtomicBool,
    /// The evidence from other nodes, and whether it is complete.
    inquiry: Mutex<Inquiry>,
    /// Which binaries the other voters run, and which replies they have confirmed.
    rollout: Rollout,
    audit: Audit,
    /// The entry that is being applied, or 0.
    applying: AtomicU64,
    /// Whether the state machine's thread has left a query unanswered for too long.
    is_stalled: AtomicBool,
    /// The number of failed snapshots, and the reason for the last failure.
    failed_snapshots: Mutex<(u64, String)>,
    /// Whether a snapshot has failed, and no export of the state has succeeded since.
    is_export_failing: AtomicBool,
    /// `None` until the data directory has been read. Then `Ok`, or the reason why this program
    /// must not use the directory.
    loaded: watch::Sender<Option<Result<(), String>>>,
}

impl Proof {
    /// Returns the proof of the node with the data directory `data`, and a function that creates
    /// the node's state machine.
    pub(crate) fn new<M: AnyMachine>(
        environment: &Environment,
        data: &Path,
        arguments: Arguments<M::State>,
    ) -> (Arc<Self>, impl Fn() -> Box<dyn StateMachine> + Send + use<M>) {
        let proof = Arc::new(Self {
            environment: environment.clone(),
            data: data.to_owned(),
            is_open: AtomicBool::default(),
            is_unsynced: AtomicBool::default(),
            is_incomplete: AtomicBool::default(),
            inquiry: Mutex::default(),
            rollout: Rollout::default(),
            audit: Audit::default(),
            applying: AtomicU64::default(),
            is_stalled: AtomicBool::default(),
            failed_snapshots: Mutex::default(),
            is_export_failing: AtomicBool::new(false),
            loaded: watch::Sender::default(),
        });

        // The state machine gets its threads, random numbers and temporary files from the
        // environment.
        let mut factory = MachineFactory::<M>::new(arguments);
        let files = environment.files.clone();
        factory.spawner = environment.threads.spawner();
        factory.random = Some(environment.random.clone());
        factory.temporary_files = Arc::new(move |beside| files.temporary_file(beside));

        // Wrap the state machine in the replay check when it is opened.
        let controls = factory.controls.clone();
        proof.rollout.controls.get_or_init(|| controls.clone());
        let opener = Arc::new(checked::Opener::new(factory, proof.clone()));
        (proof, move || Box::new(Unopened::<M>::with(controls.clone(), opener.clone())))
    }

    /// Returns the directory of the journal and of the program's description.
    fn folder(&self) -> DataPath {
        self.environment.files.locate(&self.data.join(FOLDER))
    }

    /// Waits until the state machine's thread has read the data directory.
    ///
    /// # Errors
    /// The reason why this binary must not use the data directory.
    pub(crate) async fn loaded(&self) -> Result<(), String> {
        let mut receiver = self.loaded.subscribe();
        let result = receiver.wait_for(Option::is_some).await.ok().and_then(|value| value.clone());
        result.unwrap_or(Ok(()))
    }

    /// Drops the hashes that this binary has recorded, because its state differs from that of the
    /// other nodes. Those hashes would make the node refuse the correct binary. Whichever binary
    /// starts next counts as new, and must ask the other nodes for evidence.
    pub(crate) fn discard(&self) {
        let folder = self.folder();

        // Erase the fingerprint that identifies the program, so that no binary matches it. Keep the
        // hashes that the program had verified before it first served (`proven_up_to`), and drop
        // all later ones. Without a readable description of the program, drop all hashes.
        let result = match Program::read(&folder) {
            Ok(Some(recorded)) => {
                let program = Program { fingerprint: None, skips: Vec::new(), ..recorded };
                let written = program.write(&folder);
                written.and_then(|()| Journal::truncate(&folder, program.proven_up_to))
            }
            Ok(None) | Err(_) => Journal::truncate(&folder, 0),
        };
        if let Err(error) = result {
            // No finding: the node is stopping, so `doctor` reports it as down.
            log::warn!(
                "cannot truncate the journal of state hashes in {}: {error}",
                folder.path().display()
            );
        }
    }

    /// Returns whether the state machine has failed because its state differs from an elder's.
    pub(crate) fn is_refuted(&self) -> bool {
        self.rollout.refuted.get().is_some()
    }

    /// Returns the number of failed snapshots, and the reason for the last failure.
    pub(crate) fn failed_snapshots(&self) -> (u64, String) {
        lock(&self.failed_snapshots).clone()
    }

    /// Reports that the state cannot be exported, and returns the reason with advice. The node
    /// keeps running.
    fn note_failed_snapshot(&self, reason: &str) -> String {
        let reason = format!(
            "{reason}. The node keeps serving, but its log grows until a snapshot succeeds. If \
             the fixed binary is refused because its hashes differ, stop all nodes, and remove {} \
             on each",
            self.folder().path().display()
        );
        // Finding: snapshot_fails
        log::error!("cannot take a snapshot: {reason}");
        let (count, last_reason) = &mut *lock(&self.failed_snapshots);
        *count += 1;
        last_reason.clone_from(&reason);
        self.is_export_failing.store(true, SeqCst);
        reason
    }
}

impl Gate for Proof {
    fn is_open(&self) -> bool {
        self.is_open.load(SeqCst)
    }

    fn reason(&self) -> String {
        lock(&self.inquiry).reason(&self.data.join(FOLDER))
    }

    fn snapshot_error(&self) -> Option<String> {
        self.is_export_failing.load(SeqCst).then(|| self.failed_snapshots().1)
    }

    fn warning(&self) -> Option<String> {
        if !self.is_stalled.load(SeqCst) {
            return lock(&self.audit.warning).clone();
        }
        let limit = tasks::STALLED_AFTER;
        Some(match self.applying.load(SeqCst) {
            0 => format!(
                "the state machine has been busy for more than {limit:?}, so all commands and \
                 queries wait. It may be a slow query or a stalled disk"
            ),
            index => format!(
                "the state machine has been applying entry {index} for more than {limit:?}, so all \
                 commands and queries wait. It may be a migration, a slow command or a stalled disk"
            ),
        })
    }

    fn applies_up_to(&self) -> Index {
        lock(&self.inquiry).applies_up_to()
    }

    fn admits_stale_reads(&self) -> bool {
        lock(&self.inquiry).admits_stale_reads()
    }

    fn answer(&self, query: &Bytes) -> Option<Bytes> {
        // Only a node that has started a new program asks for the state, so programs may now
        // differ.
        if let Question::State(id) = Question::parse(query)? {
            self.rollout.expect_a_new_program(id);
        }

        // The gate is still closed, so answer with the report that describes the data directory.
        lock(&self.inquiry).own.as_ref().map(state_report::StateReport::encode)
    }

    fn yields_to(&self, leader: ServerId) -> bool {
        self.rollout.yields_to(leader)
    }

    fn confirmed(&self) -> Index {
        self.rollout.confirmed()
    }

    fn on_hash(&self, from: ServerId, index: Index, hash: u64) {
        lock(&self.inquiry).on_old_hash(from, index, hash);
    }
}
