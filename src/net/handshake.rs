//! Every connection begins with a handshake, in which the two ends identify themselves and agree on
//! a wire version. This module has its messages and their encoding.
//!
//! The end that connected sends a *greeting*. The other end replies with a *welcome*, or refuses
//! the connection with a reason. Both frames begin with eight bytes of magic. A greeting continues
//! with the oldest and the latest wire version that its sender speaks, two bytes each,
//! little-endian. Up to here, a greeting is the same in every version. The rest of a greeting is a
//! [`Hello`], and the rest of a reply is a [`Reply`], both in postcard's wire format.
//!
//! # Optional fields
//!
//! Releases extend the handshake by appending optional fields, and a receiver ignores the fields
//! that it does not know. A greeting can have these fields, in this order:
//!
//! 1. **The initial members** of the cluster, if the sender is a server that knows them.
//! 2. **The newest feature level** that the sender understands. A feature level is a version of the
//!    commands and snapshots that a cluster may use (`peers/level.rs`).
//! 3. **The name of the sender's state machine** (`peers/machine.rs`). A client that works with any
//!    state machine sends an empty name.
//! 4. **The bootstrap status**, which tells two clusters apart that were started from the same
//!    configuration (`peers/bootstrap/`).
//!
//! Only its position identifies a field. So a sender can leave out fields at the end, but must fill
//! a gap with a placeholder: an empty list for the initial members, and bytes that are not UTF-8
//! for the name.
//!
//! Fields 2 to 4 form the `Appendix`. A reply can have an appendix too, which describes the
//! accepting server. Its contents depend on the reply:
//!
//! - A welcome has the server's feature level. It has a name only if the greeting has a name, and a
//!   status only if the greeting has a status.
//! - A refusal because of different state machines has the level and the name, if the greeting has
//!   a name.
//! - A refusal because of different bootstraps always has the level and the status.
//! - Other refusals have no appendix.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use jangada_raft::internal::prelude::*;
use jangada_raft::{MachineName, ServerId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::charter::{BootstrapStatus, Stage};
use crate::version::WIRE_VERSION;

const MAGIC: [u8; 8] = *b"jangada\0";
/// The oldest wire version that is still supported.
pub(super) const OLDEST_VERSION: u16 = 1;
/// The feature level that is assumed for a server that announces none, like those of release 0.1.0
/// (2026-12-25).
pub(super) const FIRST_LEVEL: u32 = 1;
/// The placeholder for a missing state machine name, if further fields follow. It is not valid
/// UTF-8.
const NO_NAME: &[u8] = &[0xff];

/// The greeting, sent by the end that connects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The identity of the sender.
    pub from: Role,
    /// The server that the sender expects at the other end.
    pub to: ServerId,
    /// The cluster that the sender belongs to.
    pub cluster: Uuid,
    /// What the connection is for.
    pub lane: Lane,
    /// The addresses at which the sender accepts connections.
    pub advertise: AdvertisedAddresses,
    /// A client's token, for a client that is not authenticated by a certificate.
    pub token: Option<String>,
    /// The initial members of the sender's cluster, as recorded on its disk; empty if unknown.
    /// Serde skips this field because it is optional on the wire, and is encoded separately.
    #[serde(skip)]
    pub founders: Vec<ServerId>,
}

/// The identity of one end of a connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// A server of the cluster.
    Server(ServerId),
    /// A client, with the name in its certificate. The string is empty if the client has no name.
    Client(String),
}

/// What a connection between servers carries. Bulk data has its own connection, so that it never
/// delays a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Lane {
    /// Raft messages.
    Consensus,
    /// Snapshot data, calls and their answers.
    Bulk,
}

/// Where a server can be reached.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AdvertisedAddresses {
    /// The address for servers and native clients, as `host:port`.
    pub peers: Option<String>,
    /// The address for HTTP clients, as `host:port`.
    pub http: Option<String>,
}

/// Which state machine one end of a connection declares in the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    /// The end names no machine, as in release 0.1.0 (2026-12-25).
    Nothing,
    /// The end is a client that accepts any state machine. It checks the server's name for each
    /// call instead.
    Any,
    /// The end works only with the state machine of this name.
    Machine(MachineName),
}

/// The optional fields that follow a greeting or a reply.
#[derive(Clone, Debug)]
pub(super) struct Appendix {
    /// The newest feature level that the sender understands.
    pub(super) level: u32,
    /// The state machine that the sender declares.
    pub(super) claim: Claim,
    /// The sender's bootstrap status. The stage `Unannounced` stands for a missing field.
    pub(super) status: BootstrapStatus,
}

/// The answer to a greeting.
pub type Reply = Result<Welcome, ConnectionRefused>;

/// The connection is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The wire version of everything that follows.
    pub version: u16,
}

/// Why a connection is refused.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum ConnectionRefused {
    /// The two ends have no wire version in common.
    #[error(
        "it speaks wire versions {oldest} to {latest}, but the other end speaks none of these: \
         update the older of the two"
    )]
    Version {
        /// The oldest version that the refusing end speaks.
        oldest: u16,
        /// The latest version that the refusing end speaks.
        latest: u16,
    },
    /// The refusing end belongs to a different cluster, whose UUID is given.
    #[error("it belongs to cluster {0}: check the addresses, and the data directory's cluster")]
    Cluster(Uuid),
    /// The refusing end is not the server that the greeting expects. Its actual ID is given.
    #[error("it is server {}: check the addresses of the peers", .0.0)]
    Server(ServerId),
    /// Both ends claim to be the same server.
    #[error(
        "it has the same server ID: every server needs a unique ID, and a server must not \
         connect to itself"
    )]
    SameServer,
    /// The certificate is not valid for this name, which is the identity that the greeting claims.
    #[error("the certificate is not for `{0}`: create one with `jangada cert`")]
    Certificate(String),
    /// The client has neither a certificate of the cluster nor a valid token.
    #[error(
        "a client needs a certificate from the cluster's CA, or a valid token with the roles `read` \
         and `write`. Only a file store accepts a token with a scope"
    )]
    Token,
    /// A client asked for the lane of Raft messages.
    #[error("this kind of connection is for servers only")]
    Lane,
    /// The connection limit is reached.
    #[error("its connection limit is reached: try again later")]
    Full,
    /// The two clusters have the same UUID but different initial members: each could have a
    /// majority of its own.
    #[error(
        "one was bootstrapped by {}, the other by {}: these are two clusters, and one would lose its \
         files to the other. Keep the server that has the files that you need; move the data \
         directories of the others away, and create new ones with `jangada join`",
        ServerId::comma_separated(.0),
        ServerId::comma_separated(.1)
    )]
    Founders(Vec<ServerId>, Vec<ServerId>),
}

/// Why a greeting or a reply cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The magic is missing.
    #[error(
        "it does not speak jangada's protocol: is the address right, and TLS on at both ends or \
         neither?"
    )]
    UnknownProtocol,
    /// The sender speaks no wire version that is supported here.
    #[error(
        "it supports wire protocol versions {oldest} to {latest}, not {WIRE_VERSION}: upgrade the \
         older of the two binaries"
    )]
    Version {
        /// The oldest version that the sender speaks.
        oldest: u16,
        /// The latest version that the sender speaks.
        latest: u16,
    },
    /// The magic is right, but what follows cannot be decoded.
    #[error("its handshake cannot be decoded: check that the address is a native port of jangada")]
    Malformed,
}

impl AdvertisedAddresses {
    /// Replaces unspecified addresses (such as `0.0.0.0`) by the source address of the connection.
    /// A process that listens on all its addresses does not know which of them others can reach.
    pub(super) fn resolve_unspecified(self, from: SocketAddr) -> Self {
        let resolve = |address: String| match address.parse::<SocketAddr>() {
            Ok(parsed) if parsed.ip().is_unspecified() => {
                SocketAddr::new(from.ip().to_canonical(), parsed.port()).to_string()
            }
            _ => address,
        };
        Self { peers: self.peers.map(resolve), http: self.http.map(resolve) }
    }
}

impl Claim {
    pub(super) fn name(self) -> Option<MachineName> {
        match self {
            Self::Machine(name) => Some(name),
            Self::Nothing | Self::Any => None,
        }
    }
}

impl Appendix {
    /// Appends the fields to `out`. Trailing fields without a value are left out.
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(to_postcard(&self.level));
        let has_status = self.status.stage != Stage::Unannounced;
        match self.claim {
            Claim::Nothing if has_status => out.extend(to_postcard(&NO_NAME)),
            Claim::Nothing => {}
            Claim::Any => out.extend(to_postcard(&"")),
            Claim::Machine(name) => out.extend(to_postcard(&name.as_str())),
        }
        if has_status {
            out.extend(to_postcard(&self.status));
        }
    }

    /// Decodes the fields. A field that an older sender has left out gets its default value.
    fn decode(bytes: &[u8]) -> Result<Self, HandshakeError> {
        let (level, rest) = postcard::take_from_bytes(bytes).unwrap_or((FIRST_LEVEL, &[]));
        let (name, rest) = postcard::take_from_bytes(rest).unwrap_or((NO_NAME, &[]));
        let claim = match str::from_utf8(name) {
            Err(_) => Claim::Nothing,
            Ok("") => Claim::Any,
            Ok(name) => Claim::Machine(name.parse().map_err(|_| HandshakeError::Malformed)?),
        };
        let status = postcard::from_bytes(rest).unwrap_or_else(|_| BootstrapStatus::unannounced());
        Ok(Self { level, claim, status })
    }
}

impl Hello {
    /// Appends the encoded greeting to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(None, out);
    }

    /// Appends the encoded greeting to `out`, followed by its optional fields.
    pub(super) fn encode_with(&self, appendix: Option<Appendix>, out: &mut Vec<u8>) {
        out.extend(MAGIC);
        out.extend(OLDEST_VERSION.to_le_bytes());
        out.extend(WIRE_VERSION.to_le_bytes());
        out.extend(to_postcard(self));

        // The optional fields are identified by their position, so even an empty list of initial
        // members must be written if an appendix follows.
        if !self.founders.is_empty() || appendix.is_some() {
            out.extend(to_postcard(&self.founders));
        }
        if let Some(appendix) = appendix {
            appendix.encode(out);
        }
    }

    /// Decodes a greeting. Also returns the latest wire version that both ends speak.
    ///
    /// # Errors
    /// If `bytes` is not a greeting, or the ends have no version in common.
    pub fn decode(bytes: &Bytes) -> Result<(Self, u16), HandshakeError> {
        Self::decode_with_appendix(bytes).map(|(hello, version, _)| (hello, version))
    }

    /// Decodes a greeting as `decode` does, and also returns its appendix.
    pub(super) fn decode_with_appendix(
        bytes: &Bytes,
    ) -> Result<(Self, u16, Appendix), HandshakeError> {
        let rest = bytes.strip_prefix(&MAGIC).ok_or(HandshakeError::UnknownProtocol)?;
        let (oldest, rest) = read_u16(rest)?;
        let (latest, rest) = read_u16(rest)?;
        let version = latest.min(WIRE_VERSION);
        if version < oldest.max(OLDEST_VERSION) {
            return Err(HandshakeError::Version { oldest, latest });
        }

        let hello = postcard::take_from_bytes::<Self>(rest);
        let (hello, rest) = hello.map_err(|_| HandshakeError::Malformed)?;
        let (founders, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        Ok((Self { founders, ..hello }, version, Appendix::decode(rest)?))
    }
}

/// Appends the encoded reply to `out`.
pub fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
    out.extend(MAGIC);
    out.extend(to_postcard(reply));
}

/// Decodes a reply.
///
/// # Errors
/// If `bytes` is not a reply.
pub fn decode_reply(bytes: &Bytes) -> Result<Reply, HandshakeError> {
    decode_reply_with_appendix(bytes).map(|(reply, _)| reply)
}

pub(super) fn decode_reply_with_appendix(
    bytes: &Bytes,
) -> Result<(Reply, Appendix), HandshakeError> {
    let rest = bytes.strip_prefix(&MAGIC).ok_or(HandshakeError::UnknownProtocol)?;
    let (reply, rest) = postcard::take_from_bytes(rest).map_err(|_| HandshakeError::Malformed)?;
    Ok((reply, Appendix::decode(rest)?))
}

fn read_u16(bytes: &[u8]) -> Result<(u16, &[u8]), HandshakeError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(HandshakeError::Malformed)?;
    Ok((u16::from_le_bytes(*number), rest))
}

fn to_postcard(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("invariant: numbers and texts can be written to memory")
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Role::Server(server) => server.fmt(f),
            Role::Client(name) if name.is_empty() => f.write_str("a client"),
            Role::Client(name) => write!(f, "client {name:?}"),
        }
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lane::Consensus => "consensus",
            Lane::Bulk => "bulk",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_address_becomes_the_source_address() {
        for (says, from, is) in [
            ("0.0.0.0:4001", "10.0.0.7:55123", "10.0.0.7:4001"),
            ("[::]:4001", "[::ffff:10.0.0.7]:55123", "10.0.0.7:4001"),
            ("[::]:4001", "[fd00::7]:55123", "[fd00::7]:4001"),
            ("10.0.0.8:4001", "10.0.0.7:55123", "10.0.0.8:4001"),
            ("one.example:4001", "10.0.0.7:55123", "one.example:4001"),
        ] {
            let advertise = AdvertisedAddresses { peers: Some(says.to_owned()), http: None };
            let seen = advertise.resolve_unspecified(from.parse().unwrap());
            assert_eq!(seen.peers.as_deref(), Some(is));
        }
    }
}
