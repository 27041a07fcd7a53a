//! `jangada::net` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada::net::{
    AdvertisedAddresses, Attachment, Audit, BoxFuture, ByteStream, CallError, Caller, Consistency,
    Delivery, LinkRule, Listener, PeerStats, Peers, PeersConfig, PeersError, Request, Response,
    Role, Security, Tcp, TokenCheck, Transport,
};
use jangada::{actors, net, raft};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use uuid::Uuid;

use super::{Auto, Sent, Serde, Shared, Value};

aliases! {
    BoxFuture<'static, u8> = Pin<Box<dyn Future<Output = u8> + Send + 'static>>;
    TokenCheck = dyn Fn(&str) -> bool + Send + Sync;
}

structs! {
    AdvertisedAddresses { peers: Option<String>, http: Option<String> };
    LinkRule {
        cut: bool, latency: Duration, jitter: Duration, loss: f64, duplicate: f64, reorder: f64,
    };
    PeerStats {
        connected: Option<Duration>, round_trip: Option<Duration>, bytes_in: u64, bytes_out: u64,
        dropped: u64, queued_bytes: usize, connections: u64,
    };
    PeersConfig {
        cluster: Uuid, role: Role, listen: Option<String>, advertise: AdvertisedAddresses,
        peers: BTreeMap<raft::ServerId, String>, security: Security,
        token_check: Option<Arc<TokenCheck>>, token: Option<String>, founders: Vec<raft::ServerId>,
        max_backoff: Duration, seed: u64, transport: Arc<dyn Transport>,
    };
    Response { index: raft::Index, answer: Bytes };
    Tcp;
}

enums! {
    Attachment { Empty, Entries(raft::Entries), SnapshotData(Bytes) }
    Audit {
        State { index: raft::Index, hash: u64, vote: bool }, Same(raft::Index),
        Differs(raft::Index, Arc<[u64]>), Outvoted(raft::Index), DiskFull,
        SpendReserve(raft::Index), ChunkWanted(raft::ChunkId), Chunk(Bytes), NoChunk(raft::ChunkId),
        SnapshotWanted { covers: raft::Index, page: u32 },
        SnapshotList { last_included: raft::Position, page: u32, list: Bytes },
    }
    CallError { Refused(raft::Refusal), Unreachable, Unknown }
    Consistency { Linearizable, Lease, Stale }
    Delivery {
        Message { from: raft::ServerId, message: raft::Message, attachment: Attachment },
        Audit { from: raft::ServerId, audit: Audit }, Call { caller: Caller, request: Request },
        Answer { from: raft::ServerId, number: u64, answer: Result<Response, CallError> },
        Gone { from: raft::ServerId },
    }
    Request { Write(Bytes), Read(Bytes, Consistency) }
    Role { Server(raft::ServerId), Client(String) }
    Security { Tls(Arc<net::tls::Tls>), Insecure }
}

variants! {
    PeersError { Listen { address: String, error: io::Error } }
}

implements! {
    for AdvertisedAddresses { Value + Default + Serde }
    for Attachment { Value }
    for Audit { Value + Serde }
    impl[T: ByteStream] for T { AsyncRead + AsyncWrite + Unpin + Send }
    impl[T: AsyncRead + AsyncWrite + Unpin + Send] for T { ByteStream }
    for CallError { Value + Copy + Error + Serde }
    for Caller { Debug + Send + Sync + Unpin }
    for Consistency { Value + Copy + Default + Hash + Ord + Serde }
    for Delivery { Debug + Send + Sync + Unpin }
    for LinkRule { Auto + Clone + Copy + Debug + Default + PartialEq }
    impl[T: Listener] for T { Send }
    for TcpListener { Listener }
    for PeerStats { Value + Copy + Default }
    for Peers { Clone + Debug + Send + Sync + Unpin + actors::PeerTransport }
    for PeersConfig { Clone + Send + Sync + Unpin }
    for PeersError { Debug + Error + Send + Sync + Unpin }
    for Request { Value }
    for Response { Value }
    for Role { Value + Display + Serde }
    for Security { Auto + Clone + Debug }
    for Tcp { Auto + Clone + Copy + Debug + Default + Transport }
    impl[T: Transport] for T { Debug + Send + Sync }
}

functions! { Caller:
    fn from(it: &Caller) -> &Role;
    fn answer(it: Caller, answer: Result<Response, CallError>);
}

functions! { Peers:
    send async fn start(config: PeersConfig, inbound: impl Fn(Delivery) + Send + Sync + 'static)
        -> Result<Peers, PeersError>;
    send async fn close(it: &Peers);
    fn local_address(it: &Peers) -> Option<SocketAddr>;
    fn send(it: &Peers, to: raft::ServerId, message: raft::Message, attachment: Attachment);
    fn audit(it: &Peers, to: raft::ServerId, audit: Audit);
    fn call(it: &Peers, to: raft::ServerId, number: u64, request: Request) -> Result<(), CallError>;
    fn set_address(it: &Peers, id: raft::ServerId, address: impl Into<String>);
    fn remove(it: &Peers, id: raft::ServerId);
    fn known(it: &Peers) -> Vec<raft::ServerId>;
    fn address(it: &Peers, id: raft::ServerId) -> Option<(String, AdvertisedAddresses)>;
    fn stats(it: &Peers, id: raft::ServerId) -> Option<PeerStats>;
    fn is_connected(it: &Peers, id: raft::ServerId) -> bool;
    fn refusal(it: &Peers, id: raft::ServerId) -> Option<String>;
}

functions! { PeersConfig:
    fn new(cluster: Uuid, role: Role, security: Security) -> PeersConfig;
}

const _: Option<&dyn ByteStream> = None;

impl Listener for Sent {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        unreachable!()
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        unreachable!()
    }
}

const _: Option<&dyn Listener> = None;

impl Transport for Shared {
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        unreachable!()
    }
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        unreachable!()
    }
}

const _: Option<&dyn Transport> = None;
