//! `jangada::net::packet` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;

use bytes::Bytes;
use jangada::net::packet::{Frame, Packet, PacketError, WIRE_VERSION};
use jangada::{net, raft};

use super::Value;

constants! {
    WIRE_VERSION: u16;
}

enums! {
    Frame { Packet(Packet), Ping(u64), Pong(u64) }
    Packet {
        Message { message: raft::Message, attachment: net::Attachment }, Audit(net::Audit),
        PeerAddresses(Vec<(raft::ServerId, String)>), Call { number: u64, request: net::Request },
        Answer { number: u64, answer: Result<net::Response, net::CallError> },
    }
    PacketError { Header(usize), TooManyEntries(u32), MalformedEntry(u32), TrailingBytes(usize) }
}

implements! {
    for Frame { Value }
    for Packet { Value }
    for PacketError { Value + Error }
}

functions! { Frame:
    fn encode(it: &Frame, out: &mut Vec<u8>);
    fn decode(bytes: &Bytes) -> Result<Frame, PacketError>;
}
