//! This crate implements the Raft consensus protocol, by which a cluster of servers agrees on one
//! log of commands. The servers elect a leader, which appends commands to its log and replicates
//! them. Once a majority has stored an entry, it is committed, and every server applies it.
//!
//! One server is a [`Node`]: a plain value that never blocks, and has no clock, randomness, disk or
//! network of its own. The code around it is called the *driver*. The driver passes each event as
//! an [`Input`] to [`Node::step`], and carries out the resulting [`Effect`]s in their order.
//! [`Node::deadline`] tells it when the server's one timer is due.
//!
//! The commands themselves stay with the driver. A node knows only the term and the size of each
//! entry, and its messages name ranges of the log.
//!
//! Sections and figures are those of "In Search of an Understandable Consensus Algorithm" (Ongaro
//! and Ousterhout, extended version); "thesis" is Ongaro's, "Consensus: Bridging Theory and
//! Practice". "TRAPS 8" refers to a known mistake of other implementations, which `docs/traps.md`
//! describes and the tests named `trap_08_...` would catch. Code behind `if is_on(Bug::...)` is a
//! deliberate bug from `jangada-museum`, which only a sandbox can enable. Skip it on a first
//! reading.
//!
//! Some identifiers differ from the paper's terms:
//!
//! - A *campaign* is one server's attempt to win an election.
//! - A *handover* is a leadership transfer.
//! - The *founders* are the initial members.
//! - A *round* is one numbered broadcast of heartbeats.
//! - The *base* of a log is the position just before its first entry.
//!
//! # Figure 2 in the code
//!
//! The methods are in `node/`, as are the files that this page names. The other modules define the
//! types that they work on.
//!
//! | figure 2 | method or type |
//! |---|---|
//! | State | `Node`; for `nextIndex` and `matchIndex`, `Progress` |
//! | AppendEntries 1, RequestVote 1 | `reject_stale` |
//! | AppendEntries 2 to 5 | `on_append_entries` |
//! | RequestVote 2 | `on_request_vote` |
//! | All servers: `commitIndex` has increased | `commit_to`; the driver applies the entries |
//! | All servers: a message has a higher term | `on_message` |
//! | Followers, candidates: an election timeout | `on_election_timeout` |
//! | Candidates: start an election | `become_candidate` |
//! | Candidates: a majority of votes | `count_votes` |
//! | Candidates: there is a new leader | `follow` |
//! | Leaders: heartbeats | `begin_round` |
//! | Leaders: a command from a client | `on_propose` |
//! | Leaders: send entries from `nextIndex` on | `replicate_to` |
//! | Leaders: success, or an inconsistent log | `on_append_entries_reply` |
//! | Leaders: increase `commitIndex` | `advance_commit` |
//!
//! # Section by section
//!
//! **Terms (5.1).** Every [`Message`] carries its sender's term. The term rule is implemented once,
//! in `Node::on_message`, before a message reaches a role: on a higher term the server becomes a
//! follower in that term and then handles the message; a request of a lower term is answered with
//! the current term, and replies of a lower term are dropped.
//!
//! **Election (5.2, `election.rs`).** A follower's election timer is reset by messages from the
//! leader of its term, by starting an election and by granting a vote, and by nothing else. The
//! timeout is randomized again at each reset, from the [`RandomSource`] that is passed to every
//! step. A server that learns that the leader's process has ended ([`Input::PeerGone`]) does not
//! wait for the timeout (`failover.rs`).
//!
//! Before it starts an election, a server asks whether it would win (pre-vote, thesis 9.6). Servers
//! that have heard from a leader within the minimum election timeout refuse, and refuse real votes
//! too (leader stickiness, thesis 4.2.3).
//!
//! A leader that gets no replies from a majority for the maximum election timeout steps down
//! (check-quorum, thesis 6.2). The timeout counts from when the leader *sent* the request. So a
//! leader also steps down if replies keep arriving late, unless its driver sees that they are
//! queued behind data (`busy_links.rs`).
//!
//! **Replication (5.3, `replication.rs`).** The leader tracks each peer's `next_index` and
//! `match_index` in a `Progress`. Until the leader knows where the logs match, it sends one message
//! at a time. Then it pipelines messages, up to a window that grows while a quorum replies in time.
//! A follower that rejects `prev_log` returns the last of its entries that may agree, and the
//! leader skips to it at once. The number of attempts is thus bounded by the number of conflicting
//! terms, not by the number of entries. Heartbeats are ordinary `AppendEntries` without entries, so
//! a lost message is noticed within one heartbeat.
//!
//! **Safety (5.4).** Votes go only to candidates whose log is at least as up-to-date (5.4.1),
//! compared as [`Position`]s. A leader commits an entry by counting replicas only if the entry is
//! from its current term (5.4.2). A no-op at the start of each term (section 8) lets it commit the
//! entries of earlier terms.
//!
//! **Durability.** Term and vote must be on disk before any message that follows them is sent, and
//! the order of effects expresses this. Entries need not be: a leader sends them while its own disk
//! is still writing, a follower acknowledges them when [`Input::Persisted`] reports them, and a
//! leader does not count its own copy before that either. So a slow disk does not delay heartbeats.
//!
//! **Clients (8, `read.rs`).** The leader accepts proposals; all other servers refuse them with a
//! reason. Reads do not touch the log: a heartbeat round that begins after the read proves that the
//! leader still leads (thesis 6.4). Any server can serve reads; it asks the leader for the index to
//! wait for.
//!
//! A read may also ask for an answer under the leader's *lease* (thesis 6.4.1, opt-in), which saves
//! that round. A lease is a short time in which no other leader can be elected. It rests on a
//! *promise*: a server that has heard from the leader elects no other leader for the minimum
//! election timeout, even after a new term or a restart. This is safe as long as no two servers'
//! clock rates differ by more than 10%. Only an election forced by an operator may break the
//! promise. A leader elected that way commits nothing until the old leader's lease has certainly
//! expired.
//!
//! **Membership (6, `membership.rs`).** Any set of members can replace any other by joint
//! consensus. A [`Configuration`] is a log entry and takes effect as soon as it is appended,
//! committed or not; if the entry is truncated, the previous configuration applies again. The
//! latest configuration determines the next step of a change. New voters are learners until they
//! have caught up (thesis 4.2.1). A leader that is removed leads until its removal is committed and
//! then transfers leadership (thesis 4.2.2); until then, any server that is being removed may start
//! an election. A change is refused if too few of the future voters respond, or if none of them may
//! lead. If they stop responding while new voters catch up, the change waits.
//!
//! **Lost disks (`rejoin.rs`).** Raft assumes that a server remembers its votes and what it
//! acknowledged. A server whose disk was formatted after the cluster was bootstrapped neither votes
//! nor counts towards a quorum until it has *recovered*. To recover, the server asks the leader to
//! append an entry, and waits until the others have committed that entry and its own disk has
//! stored it. A server that joins for the first time takes the same path, and so does one that is
//! initialized again by mistake (`bootstrap.rs`). A server whose disk was rolled back to an older
//! copy cannot notice the rollback itself, so its leader detects it (`rollback.rs`).
//!
//! **Snapshots (7, `install.rs`).** Every server compacts its own log, but keeps the newest
//! entries. A follower that needs compacted entries is offered the leader's snapshot with every
//! heartbeat, and requests the parts that it lacks.
//!
//! **Leadership transfer (thesis 3.10, `handover.rs`).** A leader transfers leadership when an
//! operator asks for it, when it is removed, to a voter of a higher priority, and when its disk or
//! its state machine stalls while another server's makes progress.
//!
//! **What is left out.** Servers are not changed one at a time (thesis 4.1), because joint
//! consensus covers that case. Sessions, which make retried commands harmless (thesis 6.3), are up
//! to the state machine. No protocol can promise to recover from the loss of a majority of the
//! disks. A leader that does not know yet that a server has lost its disk may begin a membership
//! change that cannot complete without that server. The term and the size of each log entry stay in
//! memory, at 8 bytes an entry; snapshots bound the length of the log.

#![forbid(unsafe_code)]

mod configuration;
mod entry;
mod feature_level;
mod ids;
mod input;
#[doc(hidden)]
pub mod internal;
mod log;
mod machine_name;
mod message;
mod node;
mod options;
mod persistent_state;
mod refusal;
mod snapshot;
mod status;
mod trace;

pub use configuration::{Change, Configuration, DEFAULT_PRIORITY};
pub use entry::{Entries, Entry, EntryMeta, Payload};
pub use ids::{Index, Position, Round, ServerId, Term, Time};
pub use input::{ChangeRequest, Effect, HandoverReason, Input, RoleChangeReason};
pub use machine_name::{InvalidMachineName, MachineName};
pub use message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Fetched, ForcedBy, InstallSnapshot,
    InstallSnapshotReply, Message, ReadIndex, ReadIndexReply, Rejoin, RejoinReply, RequestVote,
    RequestVoteReply, SnapshotPart, Ticket, TimeoutNow, VoteRefusal,
};
pub use node::{Node, RandomSource};
pub use options::{Limits, Options, Timing, TimingError};
pub use persistent_state::PersistentState;
pub use refusal::{ChangeRefusal, HandoverRefusal, Refusal};
pub use snapshot::{ChunkId, SnapshotMeta};
pub use status::{PeerStatus, RoleKind, Status};

// The items below serve the other crates of the workspace, and are not part of the public API.
