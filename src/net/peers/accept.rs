//! A server accepts connections from other servers and from clients. `Peers` runs `accept_loop` as
//! a task, and each connection goes through these steps:
//!
//! 1. `accept_loop` accepts the connection, which is *pending* until its handshake ends. The number
//!    of pending connections is limited, because anyone can open them without credentials.
//! 2. `handshake` reads the other end's *greeting*, and `admit` checks it. The reply is either a
//!    *welcome* or a refusal.
//! 3. `run_connection` delivers the packets that arrive, until the connection ends.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jangada_raft::ServerId;
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::bootstrap::{LinkBootstrap, OtherBootstrap};
use super::caller::{Origin, Proof};
use super::connection::{Connection, ConnectionError, KEEPALIVE_TIMEOUT};
use super::level::{LevelTooLow, LinkLevel, NEWEST_LEVEL};
use super::machine::OtherMachine;
use super::outbox::Outbox;
use super::transport::Listener;
use super::{CONNECT_TIMEOUT, Caller, Delivery, Peer, Security, Shared, lock};
use crate::charter::{BootstrapStatus, Stage};
use crate::frame::{FrameReader, MAX_HANDSHAKE_FRAME, is_too_large, write_frame};
use crate::handshake::{
    Appendix, Claim, ConnectionRefused, FIRST_LEVEL, HandshakeError, Hello, Lane, OLDEST_VERSION,
    Reply, Role, Welcome, encode_reply,
};
use crate::hosts::host_of;
use crate::packet::Packet;
use crate::stream::ByteStream;
use crate::tls::{certificate_name, explain};
use crate::version::WIRE_VERSION;

/// The maximum number of connections whose handshake is pending. At this limit, no further
/// connection is accepted until a handshake ends.
const MAX_PENDING: usize = 64;
/// The most pending connections from one host. Anyone can connect again and again without a
/// certificate, so some slots are kept for other hosts, such as the servers of the cluster.
const MAX_PENDING_PER_HOST: usize = 48;
/// How long a pending connection is safe from eviction. A handshake takes a round trip, and in a
/// burst of connections the later ones must not evict the earlier ones.
const MIN_HANDSHAKE_TIME: Duration = Duration::from_millis(250);
/// The pause after the system has failed to accept a connection, for example for lack of file
/// descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why a connection was not accepted.
#[derive(Debug, thiserror::Error)]
enum AcceptError {
    #[error("the handshake timed out")]
    Timeout,
    #[error("too many simultaneous connections from this address")]
    TooManyFromHost,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{}", explain(.0, "does it use TLS, and a certificate of this cluster?"))]
    Tls(io::Error),
    #[error("it closed the connection without a handshake")]
    Closed,
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("{from} was refused: {why}")]
    Refused { from: Role, why: ConnectionRefused },
    #[error("{from} was refused: {why}")]
    LevelTooLow { from: ServerId, why: LevelTooLow },
    #[error("{from} was refused: {why}")]
    Machine { from: Role, why: OtherMachine },
    #[error("{from} was refused: {why}")]
    Bootstrap { from: Role, why: OtherBootstrap },
}

/// The sender of a greeting, which is yet to be accepted or refused.
struct Applicant<'a> {
    hello: Hello,
    /// The optional fields of the greeting.
    appendix: &'a Appendix,
    address: SocketAddr,
    certificate: Option<&'a CertificateDer<'a>>,
    /// The state machine that this server declares in the handshake.
    own_claim: Claim,
}

/// An accepted connection: who made it, and what for.
struct Admission {
    hello: Hello,
    /// The state machine that this server has declared in the handshake.
    claim: Claim,
    /// The server that connected; `None` for a client.
    peer: Option<Arc<Peer>>,
    /// The feature levels of the connection; `None` for a client.
    level: Option<LinkLevel>,
    /// The bootstrap at the other end; `None` for a client of an older release.
    bootstrap: Option<LinkBootstrap>,
    /// For a client, its slot among the limited number of clients.
    permit: Option<OwnedSemaphorePermit>,
}

/// The connections whose handshake is pending.
struct PendingConnections {
    /// The `MAX_PENDING` slots. Each pending connection holds one.
    permits: Arc<Semaphore>,
    /// The pending connections, oldest first.
    queue: VecDeque<PendingConnection>,
}

/// A connection whose handshake is pending.
struct PendingConnection {
    since: Instant,
    host: IpAddr,
    /// Dropping this sender evicts the connection, which means that its task closes it.
    evict_on_drop: oneshot::Sender<()>,
}

impl PendingConnections {
    fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_PENDING)), queue: VecDeque::new() }
    }

    /// Waits for a free slot. If all slots are still taken when the oldest pending connection is
    /// `MIN_HANDSHAKE_TIME` old, that connection is evicted. Without eviction, connections that
    /// never send a greeting could lock out the servers of the cluster.
    async fn acquire(&mut self) -> OwnedSemaphorePermit {
        self.remove_finished();
        let oldest_since =
            self.queue.front().map_or_else(Instant::now, |connection| connection.since);

        let mut permit = pin!(self.permits.clone().acquire_owned());
        let in_time = timeout_at(oldest_since + MIN_HANDSHAKE_TIME, permit.as_mut()).await;
        let permit = match in_time {
            Ok(permit) => permit,
            Err(_) => {
                // Evict the oldest connection. Its task then releases its slot.
                self.queue.pop_front();
                permit.await
            }
        };
        permit.expect("invariant: the semaphore is never closed")
    }

    /// Registers a new connection. The returned receiver resolves when the connection is evicted.
    /// Dropping the receiver signals that the handshake is over.
    ///
    /// If the host has too many pending connections, its oldest one is evicted. If even that one is
    /// younger than `MIN_HANDSHAKE_TIME`, the new connection is rejected instead, and this returns
    /// `None`.
    fn register(&mut self, host: IpAddr) -> Option<oneshot::Receiver<()>> {
        self.remove_finished();

        let count_from_host = self.queue.iter().filter(|other| other.host == host).count();
        if count_from_host >= MAX_PENDING_PER_HOST
            && let Some(oldest) = self.queue.iter().position(|other| other.host == host)
        {
            if self.queue[oldest].since.elapsed() < MIN_HANDSHAKE_TIME {
                return None;
            }
            self.queue.remove(oldest);
        }

        let (evict_on_drop, evicted) = oneshot::channel();
        self.queue.push_back(PendingConnection { since: Instant::now(), host, evict_on_drop });
        Some(evicted)
    }

    /// Removes the connections whose handshake is over.
    fn remove_finished(&mut self) {
        self.queue.retain(|connection| !connection.evict_on_drop.is_closed());
    }
}

/// Accepts connections, and spawns a task for each one. Runs until its own task is aborted.
pub(super) async fn accept_loop(shared: Arc<Shared>, mut listener: Box<dyn Listener>) {
    let mut pending = PendingConnections::new();
    let mut connections = JoinSet::new();
    loop {
        let accept = async { (pending.acquire().await, listener.accept().await) };
        let (permit, accepted) = tokio::select! {
            biased;
            // Remove the tasks of connections that have ended.
            Some(_) = connections.join_next() => continue,
            accepted = accept => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let Some(evicted) = pending.register(host_of(from.ip())) else {
                    log_rejection(&shared, Some(from), &AcceptError::TooManyFromHost.to_string());
                    continue;
                };
                connections.spawn(serve(shared.clone(), stream, from, permit, evicted));
            }
            Err(error) => {
                log_rejection(&shared, None, &error.to_string());
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Performs the handshake of an accepted stream, and then serves the connection until it ends.
///
/// `permit` is the connection's slot among the pending connections, and is released after the
/// handshake. If `evicted` resolves before then, the connection is closed.
async fn serve(
    shared: Arc<Shared>,
    stream: Box<dyn ByteStream>,
    address: SocketAddr,
    permit: OwnedSemaphorePermit,
    evicted: oneshot::Receiver<()>,
) {
    let handshake = handshake(&shared, stream, address);
    let handshake = tokio::time::timeout(CONNECT_TIMEOUT, handshake);
    let handshake_result = tokio::select! {
        biased;
        result = handshake => result.unwrap_or(Err(AcceptError::Timeout)),
        _ = evicted => Err(AcceptError::Timeout),
    };
    drop(permit);

    match handshake_result {
        Ok((admission, stream, frames)) => {
            let from = admission.hello.from.clone();
            let lane = admission.hello.lane;
            log::debug!(from:%, address:%, lane:%; "accepted a connection");
            let broken = run_connection(&shared, admission, address, stream, frames).await;
            log::debug!(from:%, address:%, lane:%, error:% = broken; "a connection has ended");
        }
        Err(error) => log_rejection(&shared, Some(address), &error.to_string()),
    }
}

/// Reads the greeting, and replies whether the connection is accepted. On success, returns the
/// admission, the stream (wrapped in TLS if that is configured), and the frame reader, which may
/// already hold bytes that follow the greeting.
async fn handshake(
    shared: &Arc<Shared>,
    stream: Box<dyn ByteStream>,
    address: SocketAddr,
) -> Result<(Admission, Box<dyn ByteStream>, FrameReader), AcceptError> {
    let (mut stream, certificate) = match &shared.config.security {
        Security::Tls(tls) => tls.accept(stream).await.map_err(AcceptError::Tls)?,
        Security::Insecure => (stream, None),
    };

    // Read the greeting.
    let mut frames = FrameReader::new(MAX_HANDSHAKE_FRAME);
    let greeting = match frames.read_frame(&mut stream).await {
        // The first bytes of most other protocols decode to a length that is too large for a
        // greeting.
        Err(error) if is_too_large(&error) => {
            if frames.is_http() {
                answer_http(&mut stream).await?;
            }
            return Err(HandshakeError::UnknownProtocol.into());
        }
        greeting => greeting?.ok_or(AcceptError::Closed)?,
    };

    let (hello, version, appendix) = match Hello::decode_with_appendix(&greeting) {
        Ok(decoded) => decoded,
        Err(error) => {
            // Reply only to a version mismatch. An end that speaks another protocol would not
            // understand a reply.
            if let HandshakeError::Version { .. } = error {
                let oldest = OLDEST_VERSION;
                let latest = WIRE_VERSION;
                refuse(&mut stream, ConnectionRefused::Version { oldest, latest }).await?;
            }
            return Err(error.into());
        }
    };

    // Decide whether to admit the sender.
    let own_claim = shared.machines.claim();
    let certificate = certificate.as_ref();
    let applicant = Applicant { hello, appendix: &appendix, address, certificate, own_claim };
    let admission = admit(shared, applicant);
    send_welcome_or_refusal(shared, &mut stream, &admission, version, own_claim, &appendix).await?;

    Ok((admission?, stream, frames))
}

/// Replies to a greeting with a welcome or a refusal, depending on `admission`.
///
/// `own_claim` is the state machine that this server declares, and `greeting` has the optional
/// fields of the greeting. An older release sends fewer of these fields, so they show which fields
/// the other end can read in the reply's *appendix*, which holds the optional fields of a reply.
async fn send_welcome_or_refusal(
    shared: &Shared,
    stream: &mut Box<dyn ByteStream>,
    admission: &Result<Admission, AcceptError>,
    version: u16,
    own_claim: Claim,
    greeting: &Appendix,
) -> io::Result<()> {
    // Name this server's state machine only if the greeting has such a field, too.
    let claim = if greeting.claim == Claim::Nothing { Claim::Nothing } else { own_claim };
    let has_claim = claim != Claim::Nothing;
    // `Claim::Nothing` and `BootstrapStatus::unannounced()` stand for fields that are not sent.
    let new_appendix = |claim, status| Appendix { level: NEWEST_LEVEL, claim, status };

    match admission {
        // A welcome needs an appendix only if the other end can use one of its fields.
        Ok(Admission { peer, bootstrap, .. }) => {
            let knows_bootstraps = greeting.status.stage != Stage::Unannounced;
            let bootstrap = if knows_bootstraps { bootstrap.as_ref() } else { None };
            let knows_levels = peer.is_some() && greeting.level > FIRST_LEVEL;
            let needs_appendix = knows_levels || has_claim || bootstrap.is_some();

            // `told` returns this server's own status, as it was when the connection was admitted.
            let status = bootstrap.map_or_else(BootstrapStatus::unannounced, LinkBootstrap::told);
            let appendix = needs_appendix.then(|| new_appendix(claim, status));
            reply(stream, &Ok(Welcome { version }), appendix).await?;
        }
        // `ConnectionRefused` has no variants for the next two errors, so `why.refusal` borrows
        // other variants. The appendix lets the other end work out the real reason.
        Err(AcceptError::Machine { why, .. }) => {
            let appendix = has_claim.then(|| new_appendix(claim, BootstrapStatus::unannounced()));
            reply(stream, &Err(why.refusal()), appendix).await?;
        }
        Err(AcceptError::Bootstrap { why, .. }) => {
            let status = BootstrapStatus::clone(&shared.bootstrap.status());
            let appendix = new_appendix(Claim::Nothing, status);
            reply(stream, &Err(why.refusal(shared.config.cluster)), Some(appendix)).await?;
        }
        // There is no refusal for feature levels, so report the levels as if they were wire
        // versions. Release 0.1.0 (2026-12-25) can decode the refusal `Version`, whose message
        // tells the operator to upgrade.
        Err(AcceptError::LevelTooLow { why, .. }) => {
            let oldest = why.current as u16;
            let latest = NEWEST_LEVEL as u16;
            refuse(stream, ConnectionRefused::Version { oldest, latest }).await?;
        }
        Err(AcceptError::Refused { why, .. }) => refuse(stream, why.clone()).await?,
        // The remaining errors occur before a greeting is decoded, so `admit` never returns them.
        Err(_) => {}
    }
    Ok(())
}

async fn refuse(stream: &mut Box<dyn ByteStream>, why: ConnectionRefused) -> io::Result<()> {
    reply(stream, &Err(why), None).await
}

async fn reply(
    stream: &mut Box<dyn ByteStream>,
    reply: &Reply,
    appendix: Option<Appendix>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    write_frame(&mut bytes, |out| {
        encode_reply(reply, out);
        if let Some(appendix) = appendix {
            appendix.encode(out);
        }
    });
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Tells an HTTP client that this is the wrong port, in the format of the HTTP API (docs/http.md).
async fn answer_http(stream: &mut Box<dyn ByteStream>) -> io::Result<()> {
    let problem = serde_json::json!({
        "status": 421,
        "code": "wrong_port",
        "detail": "this port is for servers and native clients (`listen`); HTTP has another one \
                   (`http`)",
    });
    let problem = problem.to_string();
    let answer = format!(
        "HTTP/1.1 421 Misdirected Request\r\nContent-Type: application/problem+json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{problem}",
        problem.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    // Read the rest of the request: a client whose connection is reset while it sends a body may
    // never read the answer.
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(|_| ())
}

/// Decides whether the sender of this greeting is accepted.
fn admit(shared: &Arc<Shared>, applicant: Applicant<'_>) -> Result<Admission, AcceptError> {
    let config = &shared.config;
    let hello = &applicant.hello;

    // The greeting must be meant for this cluster and this server.
    if hello.cluster != config.cluster {
        return Err(applicant.refusal(ConnectionRefused::Cluster(config.cluster)));
    }
    if hello.from == config.role {
        return Err(applicant.refusal(ConnectionRefused::SameServer));
    }
    if let Role::Server(own) = config.role
        && hello.to != own
    {
        return Err(applicant.refusal(ConnectionRefused::Server(own)));
    }

    match hello.from {
        Role::Server(id) => applicant.admit_as_server(shared, id),
        Role::Client(_) => applicant.admit_as_client(shared),
    }
}

impl Applicant<'_> {
    /// Decides whether to admit the server `id`, and registers it as a peer if so. With TLS, its
    /// certificate must prove its ID. Its initial members, state machine, feature level and
    /// bootstrap must be compatible with this server's.
    fn admit_as_server(self, shared: &Arc<Shared>, id: ServerId) -> Result<Admission, AcceptError> {
        let config = &shared.config;
        if let Security::Tls(tls) = &config.security
            && !tls.is_for(self.certificate, &self.hello.from)
        {
            let name = certificate_name(&self.hello.from, config.cluster);
            return Err(self.refusal(ConnectionRefused::Certificate(name)));
        }

        let own_founders = &config.founders;
        let other_founders = &self.hello.founders;
        let are_both_known = !own_founders.is_empty() && !other_founders.is_empty();
        if are_both_known && own_founders != other_founders {
            let why = ConnectionRefused::Founders(own_founders.clone(), other_founders.clone());
            return Err(self.refusal(why));
        }

        self.compare_machines(shared, Some(id))?;
        let level = shared.levels.admit(self.appendix.level);
        let level = level.map_err(|why| AcceptError::LevelTooLow { from: id, why })?;
        let bootstrap = self.compare_bootstraps(shared, Some(id))?;

        // Register the server only after these checks.
        let Some(peer) = shared.peer_or_insert(id) else {
            return Err(self.refusal(ConnectionRefused::Full));
        };
        shared.levels.remember(id, self.appendix.level);
        let advertise = self.hello.advertise.clone().resolve_unspecified(self.address);
        shared.update_advertised(&peer, advertise);

        Ok(Admission {
            hello: self.hello,
            claim: self.own_claim,
            peer: Some(peer),
            level: Some(level),
            bootstrap: Some(bootstrap),
            permit: None,
        })
    }

    /// Decides whether to admit a client. A client proves its identity with a certificate or a
    /// token. Without TLS, it needs a token only if the server checks tokens.
    fn admit_as_client(mut self, shared: &Shared) -> Result<Admission, AcceptError> {
        let config = &shared.config;
        // A client sends only calls, which use the bulk lane. The other lane is for Raft messages.
        if self.hello.lane != Lane::Bulk {
            return Err(self.refusal(ConnectionRefused::Lane));
        }

        let needs_no_token = match &config.security {
            Security::Tls(tls) => tls.is_for(self.certificate, &self.hello.from),
            Security::Insecure => config.token_check.is_none(),
        };
        let is_valid_token = |token| config.token_check.as_ref().is_some_and(|check| check(token));
        if needs_no_token {
            // Discard any token. `run_connection` treats a remaining token as the credential that
            // has admitted the client.
            self.hello.token = None;
        } else if !self.hello.token.as_deref().is_some_and(is_valid_token) {
            return Err(self.refusal(ConnectionRefused::Token));
        }

        // A client may declare that it works with any state machine, and a client of an older
        // release announces no bootstrap status. There is nothing to compare in these cases.
        if self.appendix.claim != Claim::Any {
            self.compare_machines(shared, None)?;
        }
        let mut bootstrap = None;
        if self.appendix.status.stage != Stage::Unannounced {
            bootstrap = Some(self.compare_bootstraps(shared, None)?);
        }

        let Ok(permit) = shared.clients.clone().try_acquire_owned() else {
            return Err(self.refusal(ConnectionRefused::Full));
        };
        Ok(Admission {
            hello: self.hello,
            claim: self.own_claim,
            peer: None,
            level: None,
            bootstrap,
            permit: Some(permit),
        })
    }

    /// Checks that the applicant is for the same state machine. `id` is `None` for a client.
    fn compare_machines(&self, shared: &Shared, id: Option<ServerId>) -> Result<(), AcceptError> {
        let admitted = shared.machines.admit(self.own_claim, id, self.appendix.claim.name());
        admitted.map_err(|why| AcceptError::Machine { from: self.hello.from.clone(), why })
    }

    /// Checks that the applicant does not belong to another bootstrap, and returns the bootstrap
    /// state for the connection. `id` is `None` for a client.
    fn compare_bootstraps(
        &self,
        shared: &Shared,
        id: Option<ServerId>,
    ) -> Result<LinkBootstrap, AcceptError> {
        let refusal = |why| AcceptError::Bootstrap { from: self.hello.from.clone(), why };
        let other_status = &self.appendix.status;
        let own_status = shared.bootstrap.compare(id, other_status).map_err(refusal)?;
        shared.bootstrap.admit(id, own_status, other_status.clone()).map_err(refusal)
    }

    fn refusal(&self, why: ConnectionRefused) -> AcceptError {
        AcceptError::Refused { from: self.hello.from.clone(), why }
    }
}

/// Serves an accepted connection until it ends, and returns the reason why it ended.
async fn run_connection(
    shared: &Arc<Shared>,
    admission: Admission,
    address: SocketAddr,
    stream: Box<dyn ByteStream>,
    frames: FrameReader,
) -> ConnectionError {
    let Admission { hello, claim, peer, level, bootstrap, permit: _permit } = admission;
    let Hello { from, lane, token, .. } = hello;
    let outbox = Arc::new(match &peer {
        Some(_) => Outbox::default(),
        None => Outbox::of_client(shared.answer_memory.clone()),
    });
    outbox.open();
    let counters =
        peer.as_ref().map(|peer| peer.incoming(lane).counters.clone()).unwrap_or_default();

    // Register a channel through which this connection can be closed. If the peer still has an
    // older connection on this lane, close that one: it is dead, but has not timed out yet.
    let (close, close_requested) = oneshot::channel();
    if let Some(peer) = &peer
        && let Some(close_older) = lock(&peer.incoming(lane).close).replace(close)
    {
        // Fails if the older connection has ended by now.
        let _ = close_older.send(Some(address));
    }

    // A client must take one of the `large_frames` slots before the rest of a large frame is read,
    // whereas a server needs none. `load` tracks the large frames in transit, and `reports` stores
    // what the other end says about itself. Both matter only for a server, so a client gets fresh
    // ones that nobody reads.
    let large_frames = peer.is_none().then(|| shared.large_frames.clone());
    let load = peer.as_ref().map(|peer| peer.load.clone()).unwrap_or_default();
    let reports = peer.as_ref().map(|peer| peer.reports.clone()).unwrap_or_default();
    let connection = Connection {
        stream,
        frames,
        outbox: outbox.clone(),
        counters,
        load,
        brings_bulk: lane == Lane::Bulk,
        reports,
        level,
        bootstrap,
        large_frames,
    };

    // Record how the other end has proven its identity, which is passed on with each call.
    let client_token = if peer.is_none() { token } else { None };
    let proof = match (client_token, &shared.config.security) {
        (Some(token), _) => Proof::Token(token),
        (None, Security::Tls(_)) => Proof::Certificate,
        (None, Security::Insecure) => Proof::Nothing,
    };
    let from =
        Arc::new(Origin { role: from, address: address.ip(), proof, is_expelled: false.into() });
    let on_packet = |packet| handle_packet(shared, &from, &outbox, packet);

    // Serve the connection until it breaks or is replaced. If this server had no name for its state
    // machine at the handshake, also close the connection once the name is set, so that a new
    // handshake compares the names.
    let began = Instant::now();
    let broken = tokio::select! {
        biased;
        () = shared.machines.named_since(claim) => ConnectionError::Named,
        broken = connection.run(KEEPALIVE_TIMEOUT, on_packet) => broken,
        // `successor` is the address of the connection that replaces this one. It is `None` if this
        // process has disconnected the peer instead.
        Ok(successor) = close_requested => {
            // A server reconnects only after its connection has timed out. A new connection that
            // comes sooner may be from another process with the same ID.
            if let (Some(peer), Some(successor)) = (&peer, successor)
                && began.elapsed() < KEEPALIVE_TIMEOUT
            {
                let is_duplicate = lock(&peer.duplicate).note_superseded(Instant::now());
                if is_duplicate {
                    lock(&shared.duplicates).insert(peer.id);
                    warn_of_duplicate_server(peer, address, successor);
                }
            }
            ConnectionError::Superseded
        }
    };

    outbox.close();
    broken
}

/// Delivers a received packet to this process. Returns an error, which closes the connection, if
/// the sender may not send this kind of packet.
fn handle_packet(
    shared: &Arc<Shared>,
    from: &Arc<Origin>,
    outbox: &Arc<Outbox>,
    packet: Packet,
) -> Result<(), ConnectionError> {
    match (&from.role, packet) {
        (_, Packet::Call { number, request }) => {
            let caller = Caller::new(from.clone(), number, outbox.clone());
            if from.is_expelled.load(Ordering::Relaxed) {
                return Err(ConnectionError::Forbidden("its token has been revoked"));
            }
            (shared.inbound)(Delivery::Call { caller, request });
        }
        (Role::Server(from), Packet::Message { message, attachment }) => {
            (shared.inbound)(Delivery::Message { from: *from, message, attachment });
        }
        (Role::Server(from), Packet::Audit(audit)) => {
            (shared.inbound)(Delivery::Audit { from: *from, audit });
        }
        (Role::Server(_), Packet::PeerAddresses(all)) => shared.learn_addresses(all),
        (Role::Client(_), Packet::Message { .. } | Packet::Audit(_) | Packet::PeerAddresses(_)) => {
            return Err(ConnectionError::Forbidden("a client may only send calls"));
        }
        (_, Packet::Answer { .. }) => {
            return Err(ConnectionError::Forbidden("it sent a response that matches no request"));
        }
    }
    Ok(())
}

fn warn_of_duplicate_server(peer: &Peer, address: SocketAddr, other: SocketAddr) {
    // Finding: duplicate_server
    log::warn!(
        peer:% = peer.id, address:%, other:%;
        "two processes run as the same server, and could vote twice: was its data directory \
         copied? Stop the process that uses the copy"
    );
}

/// Logs why a connection was not accepted, with limited frequency.
fn log_rejection(shared: &Shared, address: Option<SocketAddr>, error: &str) {
    // Leave out the port, which differs each time and would make every line look new.
    let line = format!("{:?}: {error}", address.map(|address| address.ip()));
    if let Some(left_out) = lock(&shared.rejection_log).allow_new(line) {
        let address = address.map_or_else(|| "-".to_owned(), |address| address.to_string());
        // No finding: the connection was refused.
        log::warn!(address:%, error:%, left_out; "a connection was not accepted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    #[tokio::test(start_paused = true)]
    async fn one_host_cannot_take_every_pending_slot() {
        let mut pending = PendingConnections::new();
        let mut silent: Vec<_> =
            (0..MAX_PENDING_PER_HOST).map(|_| pending.register(host(1)).unwrap()).collect();
        assert!(pending.register(host(1)).is_none(), "the others have not had their time");
        assert!(pending.register(host(2)).is_some());
        tokio::time::advance(MIN_HANDSHAKE_TIME).await;
        let latest = pending.register(host(1));
        assert!(latest.is_some() && silent.remove(0).await.is_err(), "the first had to go");
    }

    /// Otherwise 22 silent connections a second would lock everybody out.
    #[tokio::test(start_paused = true)]
    async fn silent_connection_is_evicted_when_slots_run_out() {
        let mut pending = PendingConnections::new();
        let mut silent = VecDeque::new();
        for number in 0..MAX_PENDING as u8 {
            silent.push_back((pending.acquire().await, pending.register(host(number)).unwrap()));
        }
        let (permit, evicted) = silent.pop_front().unwrap();
        let first = tokio::spawn(async move {
            let _ = evicted.await;
            drop(permit);
        });
        let start = Instant::now();
        let _permit = pending.acquire().await;
        assert!(
            (MIN_HANDSHAKE_TIME..2 * MIN_HANDSHAKE_TIME).contains(&start.elapsed()),
            "{:?}",
            start.elapsed()
        );
        first.await.unwrap();
        let is_kept = |evicted: &mut oneshot::Receiver<()>| {
            evicted.try_recv() == Err(oneshot::error::TryRecvError::Empty)
        };
        assert!(silent.iter_mut().all(|(_, evicted)| is_kept(evicted)), "one is enough");
    }

    #[tokio::test(start_paused = true)]
    async fn identified_connection_is_not_evicted() {
        let mut pending = PendingConnections::new();
        let known = (pending.acquire().await, pending.register(host(1)));
        drop(known);
        let _permit = pending.acquire().await;
        assert!(pending.queue.is_empty());
    }
}
