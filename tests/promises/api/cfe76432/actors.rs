//! `jangada_actors` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_actors = jangada::actors: {
        Client, ClientError, ClientResponse, Clock, ClockKind, ClockSkew, ClusterStatus,
        ClusterView, Condition, Connection, DisturbError, Event, EventKind, Holder, InFlight, Lock,
        LogLine, Loss, Meant, Membership, MetricsSink, NotDone, Observation, Order, OrderError,
        ParseTraceError, PeerTransport, Proposer, Recorder, Replica, ReplicaHandle, ReplicaOptions,
        RequestError, Sandbox, SandboxOptions, ServerStatus, Servers, SnapshotPolicy, Source,
        Staged, StartError, StateMachine, StateMachineClient, StateMachineFactory, StateRestorer,
        StateSnapshot, TraceEvent, TraceKind, Traffic, run,
    }
    jangada_actors: { Server, StateMachineActor, Supervisor }
    jangada_actors = jangada_machine = jangada_node = jangada::machine = jangada::node: { block_on }
}

fields! {
    Holder { name: files::FileName, value: Bytes, token: files::LockToken, ttl: Duration };
    InFlight {
        number: u64, from: raft::ServerId, to: raft::ServerId, message: raft::Message,
        sent: raft::Time, due: Option<raft::Time>, held: bool,
    };
    TraceEvent { at: raft::Time, kind: TraceKind };
}

variants! {
    ClientError { NotRenewable(io::Error) }
    Loss { Gone, Unconfirmed }
    OrderError {
        NoSuchMessage(u64), TooManyWaiting(usize), NoElectionTimer(raft::ServerId),
        BacksLease(raft::ServerId), NoMuseum,
    }
    StartError { NoLocalSet, Machine(storage::MachineMismatch) }
}

open_variants! {
    NotDone::OtherMachine { server: raft::ServerId, runs: Option<raft::MachineName>,
        wanted: raft::MachineName };
    StartError::MachineName { name: String, why: raft::InvalidMachineName };
    TraceKind::Sent { from: raft::ServerId, to: raft::ServerId, number: u64,
        message: raft::Message };
    TraceKind::Delivered { to: raft::ServerId, from: raft::ServerId, number: u64 };
    TraceKind::Lost { from: raft::ServerId, to: raft::ServerId, number: u64, why: String };
    TraceKind::Committed { server: raft::ServerId, index: raft::Index };
    TraceKind::Applied { server: raft::ServerId, index: raft::Index, command: String };
    TraceKind::Scenario { text: String };
    TraceKind::OrderIssued { order: String };
    TraceKind::OrderRefused { why: String };
    TraceKind::Started { server: raft::ServerId };
    TraceKind::Stopped { server: raft::ServerId };
    TraceKind::Crashed { server: raft::ServerId };
    TraceKind::Failed { server: raft::ServerId, why: String };
    TraceKind::Paused { server: raft::ServerId };
    TraceKind::Resumed { server: raft::ServerId };
    TraceKind::Became { server: raft::ServerId, role: raft::RoleKind, term: raft::Term,
        why: raft::RoleChangeReason };
    TraceKind::Follows { server: raft::ServerId, leader: raft::ServerId, term: raft::Term,
        why: raft::RoleChangeReason };
    TraceKind::Configured { server: raft::ServerId, index: raft::Index,
        configuration: Arc<raft::Configuration> };
    TraceKind::HandingOver { server: raft::ServerId, to: raft::ServerId,
        why: raft::HandoverReason };
    TraceKind::HandoverAborted { server: raft::ServerId, to: raft::ServerId };
    TraceKind::Snapshotted { server: raft::ServerId, last_included: raft::Position };
    TraceKind::Installed { server: raft::ServerId, last_included: raft::Position, sent: u64,
        chunks: u64 };
    TraceKind::Repaired { server: raft::ServerId, chunk: raft::ChunkId, from: raft::ServerId };
    TraceKind::Replaced { server: raft::ServerId, from: raft::ServerId,
        last_included: raft::Position };
    TraceKind::Torn { server: raft::ServerId, tail: String };
    TraceKind::Founded { server: raft::ServerId };
    TraceKind::Recovered { server: raft::ServerId };
    TraceKind::RolledBack { server: raft::ServerId, peer: raft::ServerId, first: raft::Index,
        last: raft::Index };
    TraceKind::Diverged { server: raft::ServerId, index: raft::Index };
    TraceKind::Violated { property: String, text: String };
    TraceKind::Note { text: String };
}

implements! {
    for Holder { Value }
    for InFlight { Value + Display + Serialize }
    for Lock { Debug + Unpin }
    for Loss { Value + Copy + StdError }
    for ParseTraceError { Value + StdError }
    for Server { Debug + Unpin + actix::Actor<Context = actix::Context<Server>> }
    for Staged { Debug + Unpin }
    for StartError { From<storage::MachineMismatch> }
    for StateMachineActor { Debug + Unpin
        + actix::Actor<Context = actix::Context<StateMachineActor>> }
    for Supervisor { Debug + Unpin + actix::Actor<Context = actix::Context<Supervisor>> }
    for TraceEvent { Auto + Clone + Debug + Display + FromStr<Err = ParseTraceError> + PartialEq
        + Serde + for<'a> From<&'a Event> }
    for TraceKind { Auto + Clone + Debug + Display + PartialEq + Serde }
}

functions! {
    fn block_on[T](future: impl Future<Output = T>) -> T;
}

functions! { Client:
    async fn take(it: &Client, name: &str, value: impl AsRef<[u8]>, ttl: Duration)
        -> Result<files::LockInfo, ClientError>;
    async fn release(it: &Client, token: files::LockToken) -> Result<(), ClientError>;
    async fn lock(it: &Client, name: &str, value: impl AsRef<[u8]>, ttl: Duration, wait: Duration)
        -> Result<Lock, ClientError>;
    async fn announce(it: &Client, name: &str, value: impl AsRef<[u8]>, ttl: Duration)
        -> Result<Lock, ClientError>;
    async fn holder(it: &Client, name: &str) -> Result<Option<Holder>, ClientError>;
    async fn next_holder(it: &Client, name: &str, known: Option<files::LockToken>)
        -> Result<Holder, ClientError>;
    async fn holders(it: &Client, prefix: &str) -> Result<Vec<Holder>, ClientError>;
    fn if_lock(it: &Client, token: files::LockToken) -> Client;
    async fn renew(it: &Client, token: files::LockToken) -> Result<ClientResponse, ClientError>;
    async fn begin_multipart(it: &Client, name: &str, attributes: files::Attributes)
        -> Result<files::Multipart, ClientError>;
    async fn put_part(it: &Client, upload: &files::Multipart, label: files::PartLabel,
        content: Staged) -> Result<files::PartInfo, ClientError>;
    async fn copy_part(it: &Client, upload: &files::Multipart, label: files::PartLabel, from: &str,
        range: Option<Range<u64>>) -> Result<files::PartInfo, ClientError>;
    async fn complete_multipart(it: &Client, upload: &files::Multipart,
        completion: files::Completion) -> Result<files::Written, ClientError>;
    async fn abort_multipart(it: &Client, upload: &files::Multipart) -> Result<(), ClientError>;
    async fn multiparts(it: &Client, selection: files::Selection, after_id: Option<Uuid>)
        -> Result<files::MultipartListing, ClientError>;
    async fn parts(it: &Client, upload: &files::Multipart, after: u32, limit: u64)
        -> Result<files::PartListing, ClientError>;
    async fn layout(it: &Client, uuid: Uuid) -> Result<Vec<files::JoinedPart>, ClientError>;
    fn when(it: &Client, name: &str, test: files::Test) -> Client;
    fn in_bucket(it: &Client, bucket: &str) -> Client;
    fn granted(it: &Client, key: &str, bucket: &str, access: files::Access) -> Client;
    async fn put(it: &Client, name: &str, content: Staged, attributes: files::Attributes)
        -> Result<files::Written, ClientError>;
    async fn put_bytes(it: &Client, name: &str, content: impl Into<Bytes>,
        attributes: files::Attributes) -> Result<files::Written, ClientError>;
    async fn append_staged(it: &Client, name: &str, content: Staged)
        -> Result<ClientResponse, ClientError>;
    async fn copy(it: &Client, from: &str, to: &str, attributes: Option<files::Attributes>)
        -> Result<files::Written, ClientError>;
    async fn rename(it: &Client, from: &str, to: &str) -> Result<(), ClientError>;
    async fn set_attributes(it: &Client, name: &str, attributes: files::Attributes)
        -> Result<files::Written, ClientError>;
    async fn delete(it: &Client, name: &str) -> Result<(), ClientError>;
    async fn delete_each(it: &Client, files: Vec<files::Deletion>)
        -> Result<Vec<files::Removal>, ClientError>;
    async fn get(it: &Client, name: &str, span: files::Span, limit: u64)
        -> Result<files::Excerpt, ClientError>;
    async fn details(it: &Client, name: &str) -> Result<files::FileDetails, ClientError>;
    async fn read_page(it: &Client, uuid: Uuid, range: Range<u64>) -> Result<Bytes, ClientError>;
    async fn browse(it: &Client, selection: files::Selection)
        -> Result<files::Listing, ClientError>;
    async fn create_bucket(it: &Client, bucket: &str) -> Result<bool, ClientError>;
    async fn delete_bucket(it: &Client, bucket: &str) -> Result<(), ClientError>;
    async fn bucket(it: &Client, bucket: &str) -> Result<files::Folder, ClientError>;
    async fn buckets(it: &Client) -> Result<Vec<files::Folder>, ClientError>;
    async fn capacity(it: &Client) -> Result<files::Usage, ClientError>;
    async fn set_capacity(it: &Client, file_bytes: Option<u64>, store_bytes: Option<u64>,
        files: Option<u64>) -> Result<files::Usage, ClientError>;
    async fn add_access_key(it: &Client, key: files::AccessKey) -> Result<(), ClientError>;
    async fn change_access_key(it: &Client, key: files::AccessKey) -> Result<(), ClientError>;
    async fn revoke_access_key(it: &Client, id: &str) -> Result<(), ClientError>;
    async fn access_key(it: &Client, id: &str) -> Result<Option<files::AccessKey>, ClientError>;
    async fn access_keys(it: &Client) -> Result<Vec<files::AccessKey>, ClientError>;
    async fn upload(it: &Client, size: Option<u64>, source: &mut impl Source)
        -> Result<Staged, ClientError>;
    async fn upload_part(it: &Client, at: u64, size: Option<u64>, source: &mut impl Source)
        -> Result<Staged, ClientError>;
    async fn upload_onto(it: &Client, name: &str, size: Option<u64>, source: &mut impl Source)
        -> Result<Staged, ClientError>;
}

functions! { Connection:
    send async fn open_for(machine: raft::MachineName, config: net::PeersConfig)
        -> Result<Connection, net::PeersError>;
}

functions! { InFlight:
    fn kind(it: &InFlight) -> &'static str;
}

functions! { Lock:
    fn name(it: &Lock) -> &str;
    fn token(it: &Lock) -> files::LockToken;
    fn deadline(it: &Lock) -> tokio::time::Instant;
    fn is_held(it: &Lock) -> bool;
    async fn lost(it: &Lock) -> Loss;
    async fn release(it: Lock) -> Result<(), ClientError>;
    fn abandon(it: Lock);
}

functions! { MetricsSink:
    fn record_capacity[T: MetricsSink](it: &T, arg1: files::Capacity);
}

functions! { PeerTransport:
    fn is_receiving[T: PeerTransport](it: &T, arg1: raft::ServerId, arg2: Duration) -> bool;
    fn is_sending[T: PeerTransport](it: &T, arg1: raft::ServerId, arg2: Duration) -> bool;
}

functions! { Recorder:
    fn watch_trace(it: &Recorder, watcher: impl FnMut(&TraceEvent) + 'static);
}

functions! { Replica:
    fn keep_machine_in(it: &Replica, directory: impl AsRef<Path>);
}

functions! { ReplicaHandle:
    fn machine(it: &ReplicaHandle) -> Option<raft::MachineName>;
}

functions! { Sandbox:
    async fn set_rate(it: &Sandbox, from: Servers, to: Servers, bits_per_second: Option<u64>)
        -> Result<(), OrderError>;
    fn messages(it: &Sandbox) -> Vec<InFlight>;
}

functions! { Staged:
    fn size(it: &Staged) -> u64;
    async fn discard(it: Staged);
}

functions! { StateMachine:
    fn name[T: StateMachine](it: &T) -> Option<&str>;
}
