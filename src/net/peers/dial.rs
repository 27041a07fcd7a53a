//! Each outgoing connection has a task that connects to its server, performs the handshake, and
//! connects again whenever the connection breaks. The task is `keep_connected`, and `Peers` spawns
//! it for each lane of each known server. A *lane* is one of the two kinds of connection: for Raft
//! messages, or for bulk data and calls.

use std::io;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

use super::backoff::{Backoff, TRIGGERED_DELAY};
use super::bootstrap::OtherBootstrap;
use super::connection::{Connection, ConnectionError, KEEPALIVE_TIMEOUT};
use super::level::{LevelTooLow, NEWEST_LEVEL};
use super::log_limiter::LogLimiter;
use super::machine::OtherMachine;
use super::{CONNECT_TIMEOUT, Delivery, Peer, Security, Shared, lock};
use crate::charter::{BootstrapStatus, Stage};
use crate::frame::{FrameReader, MAX_HANDSHAKE_FRAME, is_too_large, write_frame};
use crate::handshake::{
    Appendix, Claim, ConnectionRefused, HandshakeError, Lane, Role, decode_reply_with_appendix,
};
use crate::packet::Packet;
use crate::stream::ByteStream;
use crate::tls::explain;

/// Why an attempt to connect failed.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("cannot connect: {0}; check that the server is running and listening at this address")]
    Connect(io::Error),
    #[error(
        "timed out waiting for a response; check the network, and that the server is not suspended"
    )]
    Timeout,
    #[error(
        "{}",
        explain(
            .0,
            "is the address right, are the certificates those of this cluster, and does the other \
             end expect TLS?"
        )
    )]
    Tls(io::Error),
    #[error("the connection broke during the handshake: {0}")]
    Io(io::Error),
    #[error("the other end closed the connection without a response; does it expect TLS?")]
    Closed,
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("it refuses: {0}")]
    Refused(ConnectionRefused),
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
    #[error(transparent)]
    Machine(#[from] OtherMachine),
    #[error(transparent)]
    Bootstrap(#[from] OtherBootstrap),
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl DialError {
    /// Returns the error message if the server was reached but the handshake failed. Returns `None`
    /// if the server could not be reached, or did not respond in time.
    fn refusal(&self) -> Option<String> {
        match self {
            Self::Connect(_) | Self::Timeout => None,
            why => Some(why.to_string()),
        }
    }
}

/// Keeps one lane (the connection for Raft messages, or that for bulk data) to a server connected,
/// until the task is aborted.
pub(super) async fn keep_connected(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane) {
    // Derive a different seed for each peer and lane, so that their retries are not in lockstep.
    let seed = shared.config.seed ^ (peer.id.0 << 8) ^ ((lane as u64) << 1);
    let mut backoff = Backoff::new(shared.config.max_backoff, seed);
    let mut limiter = LogLimiter::default();
    let mut last_error = String::new();
    // Whether the last connection was closed by the other end or failed with an I/O error. The next
    // failure to connect resets it.
    let mut closed_by_peer = false;

    loop {
        let retry_now = &peer.lane(lane).retry_now;
        let Some(address) = lock(&peer.address).clone() else {
            // Wait until the peer's address becomes known.
            retry_now.notified().await;
            continue;
        };

        // Connect, and store the reason for a failed handshake, which `Peers::refusal` reports.
        // `claim` is the state machine that this process declares in the handshake.
        let claim = shared.machines.claim();
        let dialed = dial(&shared, &peer, lane, &address, claim).await;
        let refusal = match &dialed {
            Ok(_) => None,
            Err(error) => error.refusal(),
        };
        *lock(&peer.lane(lane).refusal) = refusal;

        match dialed {
            Ok(connection) => {
                backoff.reset();
                last_error.clear();
                if let Some(left_out) = limiter.allow() {
                    log::info!(
                        peer:% = peer.id, address:%, lane:%, left_out; "connected to a server"
                    );
                }
                let broken =
                    run_connection(&shared, &peer, lane, &address, claim, connection).await;
                closed_by_peer = matches!(broken, ConnectionError::Closed | ConnectionError::Io(_));
                if let Some(left_out) = limiter.allow() {
                    // Finding: down, no_link
                    log::warn!(
                        peer:% = peer.id, address:%, lane:%, error:% = broken, left_out;
                        "lost the connection to a server"
                    );
                }
            }
            Err(error) => {
                // The peer may have moved. It can have two addresses, one from an operator and one
                // that it advertises, and the next attempt may use the other one.
                shared.try_other_address(&peer, &address);

                // If the connection was closed and the port now refuses connections, the peer's
                // process has probably ended. Report that without waiting for a timeout.
                if let DialError::Connect(cause) = &error {
                    let is_port_closed = cause.kind() == io::ErrorKind::ConnectionRefused;
                    if closed_by_peer && is_port_closed && lane == Lane::Consensus {
                        (shared.inbound)(Delivery::Gone { from: peer.id });
                    }
                    closed_by_peer = false;
                }

                // A repeated error is logged once.
                let error = error.to_string();
                if error != last_error
                    && let Some(left_out) = limiter.allow()
                {
                    // Finding: down, no_link
                    log::warn!(
                        peer:% = peer.id, address:%, lane:%, error:%, left_out;
                        "no connection to a server"
                    );
                    last_error = error;
                }
            }
        }

        // Back off, unless something triggers an earlier attempt.
        tokio::select! {
            biased;
            () = tokio::time::sleep(backoff.next_delay()) => {}
            () = retry_now.notified() => tokio::time::sleep(TRIGGERED_DELAY).await,
        }
    }
}

/// Makes one attempt to connect to `address` and to complete the handshake. `claim` is the state
/// machine that this process declares in the handshake.
async fn dial(
    shared: &Shared,
    peer: &Peer,
    lane: Lane,
    address: &str,
    claim: Claim,
) -> Result<Connection, DialError> {
    let stream = shared.config.transport.connect(address, CONNECT_TIMEOUT).await;
    let stream = stream.map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => DialError::Timeout,
        _ => DialError::Connect(error),
    })?;
    timeout(CONNECT_TIMEOUT, handshake(shared, peer, lane, claim, stream))
        .await
        .unwrap_or(Err(DialError::Timeout))
}

/// Sends the greeting over a new connection, and waits for the reply.
async fn handshake(
    shared: &Shared,
    peer: &Peer,
    lane: Lane,
    claim: Claim,
    stream: Box<dyn ByteStream>,
) -> Result<Connection, DialError> {
    let mut stream = match &shared.config.security {
        Security::Tls(tls) => tls.connect(stream, peer.id).await.map_err(DialError::Tls)?,
        Security::Insecure => stream,
    };

    // Send the greeting.
    let mut greeting = Vec::new();
    let own_status = shared.bootstrap.status();
    let appendix =
        Some(Appendix { level: NEWEST_LEVEL, claim, status: BootstrapStatus::clone(&own_status) });
    write_frame(&mut greeting, |out| shared.hello(peer.id, lane).encode_with(appendix, out));
    stream.write_all(&greeting).await?;
    stream.flush().await?;

    // Read the reply.
    let mut frames = FrameReader::new(MAX_HANDSHAKE_FRAME);
    let reply = match frames.read_frame(&mut stream).await {
        // The first bytes of most other protocols, such as those of HTTP or of a TLS alert, decode
        // to a length that is too large for a reply.
        Err(error) if is_too_large(&error) => return Err(HandshakeError::UnknownProtocol.into()),
        reply => reply?.ok_or(DialError::Closed)?,
    };
    let (reply, Appendix { level: peer_level, claim: peer_claim, status: peer_status }) =
        decode_reply_with_appendix(&reply)?;

    // A refusal carries a bootstrap status only if the bootstraps conflict. In that case, repeat
    // the comparison here, which gives a more precise error than the refusal itself.
    if reply.is_err() && peer_status.stage != Stage::Unannounced {
        shared.bootstrap.compare(Some(peer.id), &peer_status)?;
    }
    // Compare the state machines after every welcome. Also compare them after a refusal that names
    // a state machine, because a refusal does so only if the state machines differ.
    if reply.is_ok() || peer_claim != Claim::Nothing {
        shared.machines.admit(claim, Some(peer.id), peer_claim.name())?;
    }
    reply.map_err(DialError::Refused)?;

    // The peer has accepted. Check its feature level and its bootstrap status on this end too.
    shared.levels.remember(peer.id, peer_level);
    let is_server = matches!(shared.config.role, Role::Server(_));
    let level = if is_server { Some(shared.levels.admit(peer_level)?) } else { None };
    let bootstrap = Some(shared.bootstrap.admit(Some(peer.id), own_status, peer_status)?);

    let outgoing = peer.lane(lane);
    Ok(Connection {
        stream,
        frames,
        outbox: outgoing.outbox.clone(),
        counters: outgoing.counters.clone(),
        load: peer.load.clone(),
        brings_bulk: false,
        reports: peer.reports.clone(),
        level,
        bootstrap,
        large_frames: None,
    })
}

/// Uses a connection until it breaks or becomes obsolete, and returns the reason. It becomes
/// obsolete if the server's address changes, or if this server sets the name of its state machine
/// after a handshake without a name.
async fn run_connection(
    shared: &Shared,
    peer: &Peer,
    lane: Lane,
    address: &str,
    claim: Claim,
    connection: Connection,
) -> ConnectionError {
    let outgoing = peer.lane(lane);
    let from = peer.id;
    let deliver = |number, answer| (shared.inbound)(Delivery::Answer { from, number, answer });

    // Mark the lane as connected, so that it accepts packets.
    *lock(&outgoing.connected_since) = Some(Instant::now());
    outgoing.counters.connected();
    outgoing.outbox.open();
    if lane == Lane::Consensus {
        shared.send_peer_addresses(peer);
    }

    // Deliver responses until the connection breaks or becomes obsolete.
    let on_packet = |packet| match packet {
        Packet::Answer { number, answer } => {
            // Ignore a response that no call is waiting for. It may belong to a call of an earlier
            // connection.
            let was_awaited = outgoing.outbox.complete_call(number);
            if was_awaited {
                deliver(number, answer);
            }
            Ok(())
        }
        _ => Err(ConnectionError::Forbidden("only responses may come back over this connection")),
    };
    let address_changed = async {
        loop {
            outgoing.retry_now.notified().await;
            if lock(&peer.address).as_deref() != Some(address) {
                return ConnectionError::Moved;
            }
        }
    };
    let broken = tokio::select! {
        biased;
        () = shared.machines.named_since(claim) => ConnectionError::Named,
        broken = connection.run(KEEPALIVE_TIMEOUT, on_packet) => broken,
        broken = address_changed => broken,
    };

    // Fail the calls that are still queued or unanswered.
    *lock(&outgoing.connected_since) = None;
    outgoing.counters.disconnected();
    for (number, error) in outgoing.outbox.close() {
        deliver(number, Err(error));
    }
    broken
}
