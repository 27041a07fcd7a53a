//! `jangada::net::handshake` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;
use std::fmt::Display;

use bytes::Bytes;
use jangada::net::handshake::{
    AdvertisedAddresses, ConnectionRefused, HandshakeError, Hello, Lane, Reply, Role, Welcome,
    decode_reply, encode_reply,
};
use jangada::{net, raft};
use uuid::Uuid;

use super::{Serde, Value};

aliases! {
    AdvertisedAddresses = net::AdvertisedAddresses;
    Reply = Result<Welcome, ConnectionRefused>;
    Role = net::Role;
}

structs! {
    Hello {
        from: Role, to: raft::ServerId, cluster: Uuid, lane: Lane, advertise: AdvertisedAddresses,
        token: Option<String>, founders: Vec<raft::ServerId>,
    };
    Welcome { version: u16 };
}

enums! {
    ConnectionRefused {
        Version { oldest: u16, latest: u16 }, Cluster(Uuid), Server(raft::ServerId), SameServer,
        Certificate(String), Token, Lane, Full, Founders(Vec<raft::ServerId>, Vec<raft::ServerId>),
    }
    HandshakeError { UnknownProtocol, Version { oldest: u16, latest: u16 }, Malformed }
    Lane { Consensus, Bulk }
}

implements! {
    for ConnectionRefused { Value + Error + Serde }
    for HandshakeError { Value + Error }
    for Hello { Value + Serde }
    for Lane { Value + Copy + Display + Ord + Serde }
    for Welcome { Value + Copy + Serde }
}

functions! {
    fn decode_reply(bytes: &Bytes) -> Result<Reply, HandshakeError>;
    fn encode_reply(reply: &Reply, out: &mut Vec<u8>);
}

functions! { Hello:
    fn encode(it: &Hello, out: &mut Vec<u8>);
    fn decode(bytes: &Bytes) -> Result<(Hello, u16), HandshakeError>;
}
