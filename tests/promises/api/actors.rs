//! `jangada::actors` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    CallError, Client, ClientError, ClientResponse, Clock, ClockKind, ClockSkew, ClusterStatus,
    ClusterView, Condition, Connection, Consistency, DisturbError, Event, EventKind, LogLine,
    Meant, Membership, MetricsSink, NotDone, Observation, Order, OrderError, PeerTransport,
    Proposer, Recorder, Replica, ReplicaHandle, ReplicaOptions, RequestError, Response, Sandbox,
    SandboxOptions, ServerStatus, Servers, SnapshotPolicy, Source, StartError, StateMachine,
    StateMachineClient, StateMachineFactory, StateRestorer, StateSnapshot, Traffic, run,
};
use jangada::{blackbox, files, invariants, net, raft, script, storage};
use uuid::Uuid;

use super::{Auto, Local, Shared, Value};

constants! {
    Traffic::KINDS: [&'static str; 16];
    Traffic::ROLES: [raft::RoleKind; 4];
}

aliases! {
    CallError = net::CallError;
    Consistency = net::Consistency;
    Response = net::Response;
    StateMachineFactory = Rc<dyn Fn() -> Box<dyn StateMachine>>;
}

structs! {
    ClientResponse { index: raft::Index, answer: files::Answer };
    ClockSkew { rate: f64, ahead: Duration, behind: Duration };
    ClusterStatus { at: raft::Time, timing: Option<raft::Timing>, servers: Vec<ServerStatus> };
    ClusterView { leader: Option<raft::ServerId>, members: Vec<raft::ServerId> };
    Event { at: raft::Time, kind: EventKind };
    LogLine { index: raft::Index, term: raft::Term, command: String };
    Observation { raft: raft::Status, applied: raft::Index, catching_up: bool };
    ReplicaOptions {
        id: raft::ServerId, cluster: Uuid, seed: u64, raft: raft::Options,
        snapshots: SnapshotPolicy, scrub_period: Option<Duration>,
        storage: Box<dyn storage::Storage>, machine: StateMachineFactory,
        metrics: Option<Rc<dyn MetricsSink>>, black_box: Option<blackbox::BlackBox>,
    };
    SandboxOptions {
        servers: u64, seed: u64, raft: raft::Options, disks: storage::DiskKind,
        snapshots: SnapshotPolicy, announces_exits: bool, record_commands: bool,
        trace: Option<Box<dyn io::Write>>, monitor: bool, machine: StateMachineFactory,
    };
    ServerStatus {
        id: raft::ServerId, condition: Condition, role: Option<raft::RoleKind>, stale: bool,
        term: raft::Term, voted_for: Option<raft::ServerId>, leader: Option<raft::ServerId>,
        last_log: raft::Position, commit_index: raft::Index, applied_index: raft::Index,
        latency: Duration, failure: Option<storage::StorageError>, disk: storage::DiskSpeed,
        sizes: storage::DiskUsage, disk_full: bool, apply: Option<Duration>,
        clock: Option<ClockSkew>, links: Vec<(raft::ServerId, net::LinkRule)>,
        timer: Option<Duration>, raft: Option<raft::Status>,
    };
    SnapshotPolicy { entries: u64, bytes: u64 };
}

fields! {
    Traffic { cut: u64, lost: u64, doubled: u64, overtaken: u64 };
}

enums! {
    ClockKind { Real, Virtual }
    Condition { Running, Paused, Crashed, Stopped, Failed }
    EventKind {
        OrderIssued(Order), OrderRefused(OrderError), Started(raft::ServerId),
        Ended { server: raft::ServerId, orderly: bool },
        Failed { server: raft::ServerId, error: storage::StorageError },
        Torn { server: raft::ServerId, tail: storage::TornTail },
        Became {
            server: raft::ServerId, role: raft::RoleKind, term: raft::Term,
            leader: Option<raft::ServerId>, why: raft::RoleChangeReason,
        },
        Configured {
            server: raft::ServerId, at: raft::Index, configuration: Arc<raft::Configuration>,
        },
        HandingOver { server: raft::ServerId, to: raft::ServerId, why: raft::HandoverReason },
        HandoverAborted { server: raft::ServerId, to: raft::ServerId },
        Snapshotted { server: raft::ServerId, last_included: raft::Position },
        Installed { server: raft::ServerId, last_included: raft::Position, chunks: (u64, u64) },
        Repaired { server: raft::ServerId, chunk: raft::ChunkId, from: raft::ServerId },
        Replaced { server: raft::ServerId, last_included: raft::Position, from: raft::ServerId },
        Founded { server: raft::ServerId }, Recovered { server: raft::ServerId },
        RolledBack {
            server: raft::ServerId, peer: raft::ServerId, first: raft::Index, last: raft::Index,
        },
        Salvaged { server: raft::ServerId, salvage: storage::Salvage },
        Diverged { server: raft::ServerId, index: raft::Index },
        Applied { server: raft::ServerId, index: raft::Index, command: String },
        Violated(invariants::Violation),
    }
    Membership { Voter, Joining, Leaving, Learner, NonMember }
    Order {
        Speed { servers: Servers, latency: Duration }, Crash(Servers), Recover(Servers),
        Pause(Servers), Resume(Servers), Stop(Servers), Start(Servers), Partition(Vec<Servers>),
        Cut { from: Servers, to: Servers },
        Delay { from: Servers, to: Servers, latency: Duration, jitter: Duration },
        Loss { from: Servers, to: Servers, probability: f64 },
        Duplicate { from: Servers, to: Servers, probability: f64 },
        Reorder { from: Servers, to: Servers, probability: f64 }, Heal,
        HealLinks { from: Servers, to: Servers }, Timeout(Servers),
        DiskLatency { servers: Servers, latency: Duration }, DiskStall(Servers),
        DiskFault { servers: Servers, fault: storage::DiskFault },
        ApplyLatency { servers: Servers, latency: Duration }, ApplyStall(Servers),
        ClockRate { servers: Servers, rate: f64 },
        ClockJump { servers: Servers, by: Duration, back: bool },
        ElectionTimeout { min: Duration, max: Duration }, Heartbeat(Duration), Snapshot(Servers),
        Add { server: raft::ServerId, learner: bool }, Remove(Servers),
        Members(Vec<raft::ServerId>), Priority { servers: Servers, priority: u8 },
        Transfer(Option<raft::ServerId>), Rejoin(Servers), Salvage(raft::ServerId),
    }
    RequestError { NotDone(NotDone), Unknown }
    Servers { All, Leader, Followers, Only(Vec<raft::ServerId>) }
}

variants! {
    ClientError {
        Refused(files::Refusal), NotDone(NotDone), Unknown, Source(io::Error), Sink(io::Error),
        SizeChanged { expected: u64, found: u64 }, Damaged { name: String },
    }
    DisturbError { NotSupported, Leases, NoLeader, Order(OrderError) }
    NotDone {
        NoQuorum { up: usize, servers: usize },
        Refused { server: raft::ServerId, refusal: raft::Refusal }, Down(raft::ServerId),
        UploadLost, Timeout(Duration),
    }
    OrderError {
        NoSuchServer { server: raft::ServerId, servers: Vec<raft::ServerId> }, NoLeader,
        Down(raft::ServerId), Failed(raft::ServerId, storage::StorageError),
        MemoryDisk(raft::ServerId), NothingToHarm(raft::ServerId), MustBeDown(raft::ServerId),
        Running(raft::ServerId), Paused(raft::ServerId), OwnLink(raft::ServerId), Probability,
        ClockRate, NamedTwice(raft::ServerId), Timing(raft::TimingError),
        Change(raft::ChangeRefusal), Handover(raft::HandoverRefusal),
        Election(raft::HandoverRefusal), Unknown, NoSnapshots, OneAtATime,
        Unsalvaged(raft::ServerId, String), Number, NotLost(raft::ServerId), Process(String), Ended,
    }
    StartError { Timing(raft::TimingError), Servers(u64) }
}

implements! {
    for Client { Clone + Debug + Unpin }
    for ClientError { Debug + Error + From<files::Refusal> + Send + Sync + Unpin }
    for script::Failure { From<ClientError> }
    for ClientResponse { Value }
    for Clock { Auto + Clone + Copy + Debug }
    for ClockKind { Value + Copy }
    for ClockSkew { Auto + Clone + Copy + Debug + Display + PartialEq }
    for ClusterStatus { Auto + Clone + Debug }
    for ClusterView { Value + Default }
    for Condition { Value + Copy }
    for Connection { Clone + Debug + Unpin }
    for DisturbError { Value + Error + From<OrderError> }
    for Event { Auto + Clone + Debug + Display + PartialEq }
    for EventKind { Auto + Clone + Debug + Display + PartialEq }
    for LogLine { Value }
    for Meant { Value + Display }
    for Membership { Value + Copy + Ord }
    for NotDone { Value + Copy + Error }
    for Observation { Auto + Clone + Debug }
    for Order { Auto + Clone + Debug + Display + PartialEq }
    for OrderError { Value + Error + From<raft::TimingError> }
    for script::Failure { From<OrderError> }
    impl[T: PeerTransport] for T { Send + Sync }
    for Proposer { Clone + Debug + Send + Sync + Unpin }
    for Recorder { Clone + Debug + Unpin }
    for Replica { Debug + Unpin }
    for ReplicaHandle { Clone + Debug + Send + Sync + Unpin }
    for ReplicaOptions { Unpin }
    for RequestError { Value + Copy + Error }
    for Sandbox { Debug + Unpin + script::Cluster }
    for SandboxOptions { Default + Unpin }
    for ServerStatus { Auto + Clone + Debug }
    for Servers { Value + Display + From<Vec<raft::ServerId>> + From<raft::ServerId> }
    for SnapshotPolicy { Value + Copy + Default }
    for Bytes { Source }
    for StartError { Value + Error + From<raft::TimingError> }
    impl[T: StateMachine] for T { 'static }
    for StateMachineClient { Clone + Debug + Unpin }
    for Bytes { StateSnapshot }
    for Traffic { Auto + Clone + Debug + Default }
}

functions! {
    fn run[T](kind: ClockKind, main: impl Future<Output = T>) -> io::Result<T>;
}

functions! { Client:
    fn at(it: &Client, server: raft::ServerId) -> Client;
    fn with(it: &Client, consistency: Consistency) -> Client;
    fn if_revision(it: &Client, file: &str, revision: u64) -> Client;
    fn with_key(it: &Client, key: files::IdempotencyKey) -> Client;
    fn set_timeout(it: &Client, timeout: Duration);
    async fn check_writable(it: &Client) -> Result<(), ClientError>;
    async fn load(it: &Client, name: &str, size: u64, source: impl Source, replace: bool,
        progress: impl FnMut(u64)) -> Result<ClientResponse, ClientError>;
    async fn append(it: &Client, file: &str, size: u64, source: impl Source,
        progress: impl FnMut(u64)) -> Result<ClientResponse, ClientError>;
    async fn read(it: &Client, file: &str, sink: impl FnMut(&[u8]) -> io::Result<()>)
        -> Result<ClientResponse, ClientError>;
    async fn load_bytes(it: &Client, name: &str, content: impl Into<Bytes>)
        -> Result<ClientResponse, ClientError>;
    async fn append_bytes(it: &Client, file: &str, content: impl Into<Bytes>)
        -> Result<ClientResponse, ClientError>;
    async fn read_bytes(it: &Client, file: &str) -> Result<Bytes, ClientError>;
    async fn read_at(it: &Client, file: &str, index: raft::Index,
        sink: impl FnMut(&[u8]) -> io::Result<()>) -> Result<ClientResponse, ClientError>;
    async fn read_range(it: &Client, file: &str, range: Range<u64>, revision: Option<u64>,
        sink: impl FnMut(&[u8]) -> io::Result<()>) -> Result<ClientResponse, ClientError>;
    async fn list(it: &Client) -> Result<Vec<files::FileInfo>, ClientError>;
    async fn change(it: &Client, command: files::Command, data: &[u8])
        -> Result<ClientResponse, ClientError>;
    async fn query(it: &Client, query: files::Query) -> Result<ClientResponse, ClientError>;
}

functions! { Clock:
    fn now(it: &Clock) -> raft::Time;
    send async fn sleep_until(it: &Clock, moment: raft::Time);
    send async fn sleep(it: &Clock, duration: Duration);
}

functions! { ClusterStatus:
    fn leader(it: &ClusterStatus) -> Option<&ServerStatus>;
    fn configuration(it: &ClusterStatus) -> Option<&raft::Configuration>;
    fn membership(it: &ClusterStatus, id: raft::ServerId) -> Membership;
    fn voters(it: &ClusterStatus) -> (usize, usize, bool);
    fn up(it: &ClusterStatus) -> usize;
    fn server(it: &ClusterStatus, id: raft::ServerId) -> Option<&ServerStatus>;
}

functions! { Connection:
    send async fn open(config: net::PeersConfig) -> Result<Connection, net::PeersError>;
    fn client(it: &Connection) -> Client;
    fn state_machine_client(it: &Connection) -> StateMachineClient;
    fn proposer(it: &Connection, server: raft::ServerId) -> Proposer;
    fn set_address(it: &Connection, id: raft::ServerId, address: impl Into<String>);
}

functions! { Proposer:
    send async fn propose(it: &Proposer, command: Bytes) -> Result<Response, CallError>;
    send async fn query(it: &Proposer, query: Bytes, consistency: Consistency)
        -> Result<Response, CallError>;
}

functions! { Recorder:
    fn latest(it: &Recorder, count: usize) -> Vec<Event>;
    fn watch(it: &Recorder, watcher: impl FnMut(&Event) + 'static);
}

functions! { Replica:
    fn disturb(it: &Replica, order: &Order) -> Result<(), DisturbError>;
    fn start(options: ReplicaOptions) -> Result<Replica, StartError>;
    fn connect(it: &Replica, transport: Arc<dyn PeerTransport>);
    fn handle(it: &Replica) -> ReplicaHandle;
    fn id(it: &Replica) -> raft::ServerId;
    fn events(it: &Replica) -> &Recorder;
    fn clock(it: &Replica) -> Clock;
    async fn step_down(it: &Replica, timeout: Duration);
    async fn end(it: &Replica, timeout: Duration);
}

functions! { ReplicaHandle:
    fn id(it: &ReplicaHandle) -> raft::ServerId;
    fn deliver(it: &ReplicaHandle, delivery: net::Delivery);
    fn wake(it: &ReplicaHandle);
    fn client(it: &ReplicaHandle) -> Client;
    fn state_machine_client(it: &ReplicaHandle) -> StateMachineClient;
    fn proposer(it: &ReplicaHandle, server: raft::ServerId) -> Proposer;
    fn cluster_view(it: &ReplicaHandle) -> ClusterView;
    send async fn observe(it: &ReplicaHandle) -> Option<Observation>;
    send async fn change(it: &ReplicaHandle, request: raft::ChangeRequest)
        -> Result<(), OrderError>;
    send async fn hand_over(it: &ReplicaHandle, to: Option<raft::ServerId>)
        -> Result<(), OrderError>;
    fn take_snapshot(it: &ReplicaHandle);
}

functions! { ReplicaOptions:
    fn new(identity: storage::Identity, seed: u64, storage: Box<dyn storage::Storage>)
        -> ReplicaOptions;
}

functions! { Sandbox:
    fn start(options: SandboxOptions) -> Result<Sandbox, StartError>;
    async fn order(it: &Sandbox, order: Order) -> Result<(), OrderError>;
    async fn status(it: &Sandbox) -> Result<ClusterStatus, OrderError>;
    async fn log(it: &Sandbox, server: raft::ServerId, after: raft::Index, last: raft::Index)
        -> Result<Vec<LogLine>, OrderError>;
    async fn states(it: &Sandbox)
        -> Result<Vec<(raft::ServerId, raft::Index, [u8; 32])>, OrderError>;
    fn client(it: &Sandbox) -> Client;
    fn state_machine_client(it: &Sandbox) -> StateMachineClient;
    fn proposer(it: &Sandbox, server: raft::ServerId) -> Option<Proposer>;
    fn leader(it: &Sandbox) -> Option<raft::ServerId>;
    fn resolve(it: &Sandbox, servers: &Servers) -> Result<Vec<raft::ServerId>, OrderError>;
    fn followers(it: &Sandbox) -> Vec<raft::ServerId>;
    async fn wait_for_leader(it: &Sandbox, timeout: Duration) -> Option<raft::ServerId>;
    async fn wait_until(it: &Sandbox, timeout: Duration, condition: impl Fn(&ClusterStatus) -> bool)
        -> Option<ClusterStatus>;
    async fn wait_for_agreement(it: &Sandbox, timeout: Duration) -> Option<raft::Index>;
    fn events(it: &Sandbox) -> &Recorder;
    fn traffic(it: &Sandbox) -> Traffic;
    fn violation(it: &Sandbox) -> Option<invariants::Violation>;
    fn clock(it: &Sandbox) -> Clock;
    fn seed(it: &Sandbox) -> u64;
    fn disks(it: &Sandbox) -> storage::DiskKind;
    fn snapshots(it: &Sandbox) -> (u64, u64);
    async fn end(it: &Sandbox);
}

functions! { SandboxOptions:
    fn with_state_machine[M: StateMachine](it: SandboxOptions, machine: impl Fn() -> M + 'static)
        -> SandboxOptions;
}

functions! { ServerStatus:
    fn is_up(it: &ServerStatus) -> bool;
    fn is_down(it: &ServerStatus) -> bool;
    fn leads(it: &ServerStatus) -> bool;
}

functions! { StateMachineClient:
    fn set_timeout(it: &StateMachineClient, timeout: Duration);
    async fn propose(it: &StateMachineClient, command: Bytes) -> Result<Response, RequestError>;
    async fn query(it: &StateMachineClient, query: Bytes, consistency: Consistency)
        -> Result<Response, RequestError>;
}

functions! { Traffic:
    fn received(it: &Traffic) -> &[[u64; 16]; 4];
    fn digest(it: &Traffic) -> u64;
}

impl MetricsSink for Local {
    fn record_applied(&self, _: usize, _: Duration) {}
    fn record_size(&self, _: u64, _: u64) {}
    fn record_refusal(&self, _: raft::Refusal) {}
}

const _: Option<&dyn MetricsSink> = None;

impl PeerTransport for Shared {
    fn message(&self, _: raft::ServerId, _: raft::Message, _: net::Attachment) {}
    fn audit(&self, _: raft::ServerId, _: net::Audit) {}
    fn call(&self, _: raft::ServerId, _: u64, _: net::Request) -> Result<(), CallError> {
        unreachable!()
    }
}

const _: Option<&dyn PeerTransport> = None;

impl Source for Local {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        unreachable!()
    }
}

impl StateMachine for Local {
    fn apply(&mut self, _: raft::Index, _: &Bytes) -> Bytes {
        unreachable!()
    }
    fn query(&self, _: &Bytes) -> Bytes {
        unreachable!()
    }
    fn digest(&self) -> [u8; 32] {
        unreachable!()
    }
}

const _: Option<&dyn StateMachine> = None;

functions! { StateMachine:
    fn prepare[T: StateMachine](it: &mut T, arg1: raft::Index, arg2: &Bytes) -> bool;
    fn apply_without_reply[T: StateMachine](it: &mut T, index: raft::Index, command: &Bytes);
    fn last_executed[T: StateMachine](it: &T) -> Option<(u64, u64)>;
    fn state_hash[T: StateMachine](it: &T) -> Option<u64>;
    fn size[T: StateMachine](it: &T) -> (u64, u64);
    fn describe[T: StateMachine](it: &T, command: &Bytes) -> String;
    fn is_refusal[T: StateMachine](it: &T, arg1: &Bytes) -> bool;
    fn makes_room[T: StateMachine](it: &T) -> fn(&Bytes) -> bool;
    fn skip[T: StateMachine](it: &mut T, arg1: raft::Index);
    fn snapshot[T: StateMachine](it: &T) -> Option<Box<dyn StateSnapshot>>;
    fn release[T: StateMachine](it: &mut T) -> bool;
    fn restore[T: StateMachine](it: &T) -> Option<Box<dyn StateRestorer>>;
    fn set_chunk_reader[T: StateMachine](it: &mut T, arg1: Box<dyn storage::ChunkReader>);
    fn prune_removed[T: StateMachine](it: &mut T, arg1: raft::Index);
    fn chunks_in_use[T: StateMachine](it: &mut T, arg1: raft::Time) -> BTreeSet<raft::ChunkId>;
}

impl StateRestorer for Local {
    fn feed(&mut self, _: raft::ChunkId, _: &Bytes) -> Result<(), String> {
        unreachable!()
    }
    fn finish(self: Box<Self>, _: raft::Index) -> Result<Box<dyn StateMachine>, String> {
        unreachable!()
    }
}

const _: Option<&dyn StateRestorer> = None;

functions! { StateRestorer:
    fn skip[T: StateRestorer](it: &mut T, arg1: raft::ChunkId) -> Result<bool, String>;
}

impl StateSnapshot for Local {
    fn next_chunk(&mut self) -> Option<(raft::ChunkId, Option<Bytes>)> {
        unreachable!()
    }
}

const _: Option<&dyn StateSnapshot> = None;

functions! { StateSnapshot:
    fn prepare[T: StateSnapshot](it: &mut T) -> bool;
    fn mark_durable[T: StateSnapshot](it: Box<T>);
}
