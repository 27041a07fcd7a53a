//! Jangada implements Raft on the actix actor framework, and replicates a file store with it.
//!
//! A *jangada* is a raft that fishermen sail out to sea. This one carries files: a cluster whose
//! servers are actors, with a supervisor that can slow, pause, isolate, crash and restart any of
//! them. It runs in real time, or in virtual time, where the same seed gives the same run, and
//! waiting takes no time.
//!
//! ```text
//!              Supervisor           slows, cuts off, crashes and restarts servers
//!             /    |     \
//!       Server - Server - Server    elect a leader, and replicate its log
//!          |       |        |
//!      a StateMachineActor each     applies the committed entries to the files
//! ```
//!
//! The design consists of three actors: [`Server`](jangada_actors::Server),
//! [`Supervisor`](jangada_actors::Supervisor) and
//! [`StateMachineActor`](jangada_actors::StateMachineActor).
//!
//! # Quick start
//!
//! Five servers, and a file that survives the crash of their leader:
//!
//! ```
//! use jangada::actors::{ClockKind, Order, Sandbox, SandboxOptions, Servers, run};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! run(ClockKind::Virtual, async {
//!     let sandbox = Sandbox::start(SandboxOptions { seed: 7, ..SandboxOptions::default() })?;
//!     let client = sandbox.client();
//!     client.load_bytes("notes.txt", "set sail").await?;
//!
//!     sandbox.order(Order::Crash(Servers::Leader)).await?;
//!     // The client finds the next leader by itself.
//!     assert_eq!(client.read_bytes("notes.txt").await?, "set sail");
//!
//!     for event in sandbox.events().latest(100) {
//!         println!("{event}");
//!     }
//!     // Every step of every server was checked against the invariants of Raft.
//!     assert_eq!(sandbox.violation(), None);
//!     sandbox.end().await;
//!     Ok(())
//! })?
//! # }
//! ```
//!
//! `examples/` has more such programs, with crashes, partitions, slow leaders and divergent logs
//! (`cargo run --example leader_crash`).
//!
//! # In your own program
//!
//! | to | use |
//! |---|---|
//! | test against a cluster that fails on command | [`Sandbox`](actors::Sandbox), as above |
//! | replicate a custom state machine | [`Machine`](machine::Machine) and [`Node`](node::Node); `docs/embedding.md` is the guide |
//! | test that state machine under faults | [`Simulation`](sim::Simulation) |
//! | replicate commands as bytes, without sessions | [`StateMachine`](actors::StateMachine) and [`StateMachineClient`](actors::StateMachineClient); `examples/own_machine.rs` |
//! | run a file server with the HTTP API | [`daemon::Server`]; `examples/embedded_server.rs` |
//! | build a server yourself, also for a custom state machine | [`Replica`](actors::Replica); `examples/own_servers.rs` |
//! | read and write files in a cluster | [`client::Client`] or [`client::blocking::Client`] over HTTP, [`Connection`](actors::Connection) over the native port |
//!
//! **Runtime.** Clients work in any tokio runtime, such as that of `#[tokio::main]`, and a
//! [`daemon::Server`] has threads of its own. The servers of a [`Sandbox`](actors::Sandbox) or a
//! [`Replica`](actors::Replica) are actors of the thread that starts them, inside [`actors::run`]
//! or a tokio `LocalSet`; other threads reach a replica through its
//! [`ReplicaHandle`](actors::ReplicaHandle). A call that starts a runtime, such as `actors::run` or
//! [`sim::run`], must be made outside any other runtime, or in `spawn_blocking`. If one of these
//! calls is made in the wrong place, it returns an error that says so.
//!
//! **Other crates** whose types are part of the API: `bytes` 1 and `uuid` 1. Only a
//! [`Transport`](net::Transport) of your own needs more: `tokio` 1.
//!
//! **Features.** All are optional and disabled by default. `museum` lets tests of the simulation
//! switch on [known bugs](museum). `fuzzing` is for the package in `tests/fuzz/`.
//!
//! jangada is tested on Linux. It compiles for macOS, but is not tested there.
//!
//! # The modules
//!
//! A program needs `node`, `sim`, `actors`, `client` or `daemon`, and the modules whose types these
//! use: `machine`, `files`, `net`, `raft` and `storage`. The others are public for the command
//! `jangada` and for its tests.
//!
//! The modules re-export the crates of the workspace. A program that needs only a part of jangada
//! can depend on one of those crates instead: [`jangada_raft`] is the protocol alone, and
//! [`jangada_actors`] the sandbox without disks and TCP. `src/README.md` is a map of the crates.

#![forbid(unsafe_code)]

// Every re-export lists its names instead of using `*`. The crates also export items that are meant
// only for each other, and those must not become part of this stable API.

/// The actors that run a cluster, and the commands that control them. No other module has actors.
///
/// [`jangada_actors`] has the introduction.
pub mod actors {
    pub use jangada_actors::{
        CallError, Client, ClientError, ClientResponse, Clock, ClockKind, ClockSkew, ClusterStatus,
        ClusterView, Condition, Connection, Consistency, DisturbError, Event, EventKind, Holder,
        InFlight, Lock, LogLine, Loss, Meant, Membership, MetricsSink, NotDone, Observation, Order,
        OrderError, ParseTraceError, PeerTransport, Proposer, Recorder, Replica, ReplicaHandle,
        ReplicaOptions, RequestError, Response, Sandbox, SandboxOptions, ServerStatus, Servers,
        SnapshotPolicy, Source, Staged, StartError, StateMachine, StateMachineClient,
        StateMachineFactory, StateRestorer, StateSnapshot, TraceEvent, TraceKind, Traffic, run,
    };
}

/// The black box: records the inputs of a server's core, and replays them.
///
/// [`jangada_invariants::blackbox`] has the introduction.
pub mod blackbox {
    pub use jangada_invariants::blackbox::{
        BlackBox, FOLDER, MIN_BYTES, Recording, RecordingError, RecordingMetrics, Report, replay,
    };
}

/// A client for programs that use a cluster over HTTP.
///
/// [`jangada_client`] has the introduction.
pub mod client {
    pub use jangada_client::{
        AccessKey, Appended, Archive, Author, Backup, BackupEntry, BackupSource, Change,
        ChangeMembers, Client, ClusterLevel, Content, DEFAULT_ENDPOINTS, Deleted, Download,
        Endpoint, EndpointError, Error, FailedFile, FileDetails, FileInfo, FileList, Finding,
        Holder, KeyRequest, LeftOut, ListPage, Lock, Loss, MachineBackup, MachineSource,
        MachineVersions, Member, MemberLevel, MemberVersion, Membership, NewLimits, NewMember,
        Options, Part, Precondition, Priority, Progress, PutOptions, ReadOptions, Refusal, Renamed,
        RestoreReport, RestoreSummary, Restored, RestoredCredentials, Status, StoreLimits,
        TokenInfo, Upload, Verification, Watch, for_each, read_token, run,
    };

    /// A blocking client of the HTTP API, for programs that are not async.
    ///
    /// [`jangada_client::blocking`] has an example.
    pub mod blocking {
        pub use jangada_client::blocking::{Client, Download, Lock, Watch};
    }
}

/// The console: a prompt for a live cluster.
///
/// [`jangada_console`] has the introduction.
pub mod console {
    pub use jangada_console::{
        ColorChoice, Options, PlainScreen, SessionOptions, main, prompt, prompt_with, replay,
        watch_notices,
    };
}

/// A server process: `jangada serve`.
///
/// [`jangada_daemon`] has the introduction.
pub mod daemon {
    pub use jangada_daemon::{
        BootstrapError, PeerAddresses, Server, ServerError, bootstrap, check, config, join, rejoin,
        rejoin_instructions, salvage, serve, server_ids, start_logging,
    };
}

/// Sequence diagrams of a run, drawn from its trace.
///
/// [`jangada_lab::diagram`] has the introduction.
pub mod diagram {
    pub use jangada_lab::diagram::{Diagram, View, draw};
}

/// Explores every schedule of a few servers, within bounds.
///
/// [`jangada_lab::explore`] has the introduction.
pub mod explore {
    pub use jangada_lab::explore::{Bounds, Progress, Report, Verdict, explore};
}

/// The replicated file store: the state machine behind the log.
///
/// [`jangada_files`] has the introduction.
pub mod files {
    pub use jangada_files::{
        Access, AccessKey, Answer, Attributes, Attribution, BatchPart, BearerToken, Bucket,
        BucketChange, BucketSettings, ByteSize, CHUNK_BYTES, Capacity, Change, ChangeKind,
        ChunkStore, Command, Completion, Condition, ContentHash, CorsRule, Deletion, Excerpt,
        ExpiryRule, FeatureLevel, FileDetails, FileInfo, FileName, FileStore, Folder, FolderSize,
        FrozenStore, HistoryLimits, IdempotencyKey, JoinedPart, KEY_WINDOW, Limits, Listing,
        LockInfo, LockToken, MAX_ACCESS_KEYS, MAX_BATCH, MAX_CONDITIONS, MAX_DATA, MAX_DELETIONS,
        MAX_FOLDER, MAX_HEADERS, MAX_LISTING, MAX_LOCKS, MAX_METADATA, MAX_PAGE, MAX_PARTS,
        MAX_READ, MAX_REHASH, MAX_TTL, MAX_VERSIONS, MAX_WAITERS, MIN_TTL, MULTIPART_LIFETIME,
        Multipart, MultipartInfo, MultipartListing, NameError, PartInfo, PartLabel, PartListing,
        PendingUploads, Query, Refusal, Removal, Reply, Request, Restore, RestoreError, Selection,
        Span, Tags, Test, Timestamp, TokenError, Usage, VersionInfo, Via, Written, close_session,
        escape_control, makes_room, open_session, renew,
    };
}

/// Clusters of server processes, for scenarios and the console.
///
/// [`jangada_console::fleet`] has the introduction.
pub mod fleet {
    pub use jangada_console::fleet::{
        Credentials, LocalCluster, LocalClusterOptions, RemoteCluster, RemoteClusterOptions,
        unsupported_lines,
    };
}

/// The HTTP API of a server process.
///
/// [`jangada_daemon::http`] has the introduction.
pub mod http {
    #[doc(inline)]
    pub use jangada_client::internal::api::{
        Appended, ChangeEvent, ChangeMembers, File, Member, Membership, NewMember, Priority,
        Progress, Renamed, Status,
    };
    pub use jangada_daemon::http::{Limits, Tokens, hash_token};
}

/// The safety properties that must always hold, and the linearizability checker.
///
/// [`jangada_invariants`] has the introduction.
pub mod invariants {
    pub use jangada_invariants::{
        Answer, AnsweredBeforeInvoked, Call, Content, History, LinearizabilityError,
        NotLinearizable, Operation, Outcome, PendingCall, Property, Summary, Undecided, Violation,
        check_linearizable,
    };
}

/// A typed custom state machine, whose commands are applied once, and its clients.
///
/// [`jangada_machine`] has the introduction.
pub mod machine {
    pub use jangada_machine::{
        AnyMachine, Before, BlockingClient, BlockingWatch, Change, ChangeKind, Client, Consistency,
        Context, DiskMachine, DiskResult, Error, MAX_VALUE_BYTES, Machine, OnDisk, Since,
        StateHash, Watch, block_on, state_machine,
    };
}

/// Known bugs of Raft implementations, which a build with the feature `museum` can reintroduce.
///
/// [`jangada_museum`] has the introduction.
pub mod museum {
    pub use jangada_museum::{Bug, BugInfo, FOUND_BY_TEST, UnknownBug, unavailable};
    #[cfg(feature = "museum")]
    pub use jangada_museum::{switch_off, switch_on};
}

/// The network, without actors: fault injection on links, and connections between processes.
///
/// [`jangada_net`] has the introduction.
pub mod net {
    pub use jangada_net::{
        AdvertisedAddresses, Attachment, Audit, BoxFuture, ByteStream, CallError, Caller,
        Consistency, Delivery, LinkRule, Listener, PeerStats, Peers, PeersConfig, PeersError,
        Request, Response, Role, Security, Tcp, TokenCheck, Transport, frame, handshake, packet,
        tls,
    };
}

/// A durable node for a custom state machine, and its clients.
///
/// [`jangada_node`] has the introduction.
pub mod node {
    pub use jangada_node::{
        AnyMachine, Before, BlockingClient, BlockingWatch, Builder, Change, ChangeKind, Client,
        Connect, Consistency, Context, DataDir, DiskMachine, DiskResult, Error, MAX_VALUE_BYTES,
        Machine, MachineBackup, MachineName, Member, Membership, Node, NodeError, OnDisk, Restored,
        ServerId, Since, StateHash, Status, Versions, Watch, block_on, connect,
    };
}

/// The Raft protocol as a plain value that is advanced step by step: no clock, no randomness, no
/// disk, no network, no actors.
///
/// [`jangada_raft`] has the introduction.
pub mod raft {
    pub use jangada_raft::{
        AppendEntries, AppendEntriesReply, AppendOutcome, Change, ChangeRefusal, ChangeRequest,
        ChunkId, Configuration, DEFAULT_PRIORITY, Effect, Entries, Entry, EntryMeta, Fetched,
        ForcedBy, HandoverReason, HandoverRefusal, Index, Input, InstallSnapshot,
        InstallSnapshotReply, InvalidMachineName, Limits, MachineName, Message, Node, Options,
        Payload, PeerStatus, PersistentState, Position, RandomSource, ReadIndex, ReadIndexReply,
        Refusal, Rejoin, RejoinReply, RequestVote, RequestVoteReply, RoleChangeReason, RoleKind,
        Round, ServerId, SnapshotMeta, SnapshotPart, Status, Term, Ticket, Time, TimeoutNow,
        Timing, TimingError, VoteRefusal,
    };
}

/// Time travel: a run is determined by its commands and their times, so it can be rewound by
/// replaying it.
///
/// [`jangada_lab::replay`] has the introduction.
pub mod replay {
    pub use jangada_lab::replay::{
        Fingerprint, Replayer, Step, StopReason, Timeline, Until, header,
    };
}

/// Parses and runs the language of the console and of the scenarios.
///
/// [`jangada_script`] has the introduction.
pub mod script {
    pub use jangada_lab::run::{
        Cluster, Failure, Progress, Runner, Screen, Table, UnmetExpectation, read_scenario,
    };
    pub use jangada_script::{
        Inquiry, LineError, ParseError, Question, Scenario, ScenarioError, Snapshots, Step,
        parse_duration,
    };
}

/// Deterministic simulation: runs clusters with overlapping faults in virtual time, and checks
/// them.
///
/// [`jangada_lab::sim`] has the introduction.
pub mod sim {
    pub use jangada_lab::sim::{
        Batch, Counterexample, Coverage, Exchange, FailedWorld, Fault, Outcome, PassesWithoutBug,
        Past, Profile, Random, Report, Shrunk, Simulation, Step, Tally, Violation, World,
        WorldOptions, run, run_scenario, shrink,
    };
}

/// Durable server state: the term and the vote, the log, and the snapshot that replaces its prefix.
///
/// [`jangada_storage`] has the introduction.
pub mod storage {
    pub use jangada_storage::{
        ChunkReader, ChunkWrite, DataDir, DataDirError, DiskError, DiskFault, DiskKind,
        DiskMetrics, DiskSpeed, DiskUsage, Durable, ExpectedIdentity, FileId, Identity, Inspection,
        LogDumpLine, LogSummary, MAX_CHUNK_BYTES, MachineMismatch, MemoryDisk, Recovered, Reserve,
        Salvage, Snapshot, Storage, StorageError, TornTail, WriteId, inspect,
    };
}

/// Explains a symptom of a run, such as the lack of a leader: which commands caused it, and how it
/// came about.
///
/// [`jangada_why`] has the introduction.
pub mod why {
    pub use jangada_lab::why::{explain, explain_trace};
    pub use jangada_why::{Answer, Cause, ChainLink, Verdict};
}

/// Makes rustdoc run the code examples in README.md as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// The entry points of the fuzz targets. They are not a stable API.
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod internal {
    pub use jangada_daemon::internal::{http_body, http_path};
    pub use jangada_files::internal::snapshot;
    pub use jangada_invariants::internal::fuzz as blackbox;
    pub use jangada_script::internal::check_line;
    pub use jangada_storage::internal::log_recovery;
}
