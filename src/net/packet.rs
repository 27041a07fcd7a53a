//! After the handshake, each frame of a connection holds a [`Packet`] or a keepalive. This module
//! encodes and decodes them in wire version 1.
//!
//! A frame holds a header in postcard's wire format, followed by raw bytes. The header's first
//! byte is the number of its variant. `Frame::decode` handles variants 0 to 10; the modules named
//! in the table handle 11 and 12.
//!
//! | variant | header | raw bytes |
//! |---|---|---|
//! | 0, 1 | ping, pong: a number; from 2^60 on, it may encode a message (`peers/pings.rs`) | |
//! | 2 | a Raft message | |
//! | 3 | a Raft message, the number of entries | each entry's term, kind and command |
//! | 4 | a Raft message | a part of a snapshot |
//! | 5 | an [`Audit`] | |
//! | 6 | a write: the call's number | the command |
//! | 7 | a read: the call's number, its consistency | the query |
//! | 8 | a response: the call's number, its index | the response |
//! | 9 | a failed call: its number, the error | |
//! | 10 | the addresses of other servers | |
//! | 11 | a bootstrap status, only to an end that has sent its own (`peers/bootstrap/`) | |
//! | 12 | a report, only to a server that understands feature level 6 (`peers/report.rs`) | |
//!
//! A *call* is a client's write or read. Its number is chosen by the sender, and repeated in the
//! response. A *report* is what a server tells the others about itself, such as its free space.
//!
//! Decoding does not copy the raw bytes: they share the memory of their frame.

use std::sync::Arc;

use bytes::Bytes;
use easy_ext::ext;
use jangada_raft::{Configuration, Entries, Entry, Index, Message, Payload, ServerId, Term};
use serde::{Deserialize, Serialize};

use super::handshake::Lane;
use super::{Attachment, Audit, CallError, Consistency, Request, Response};
use crate::call::RequestExt;
pub use crate::version::WIRE_VERSION;

/// What servers and clients send each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Packet {
    /// A Raft message.
    Message {
        /// The message.
        message: Message,
        /// The entries or snapshot data that belong to it.
        attachment: Attachment,
    },
    /// A comparison of states, or a report of a full disk.
    Audit(Audit),
    /// The addresses of other servers, as `host:port`.
    PeerAddresses(Vec<(ServerId, String)>),
    /// A call from a client, or from a server on behalf of its client.
    Call {
        /// The number that identifies the call. The sender chooses it, and the answer repeats it.
        number: u64,
        /// The command or query.
        request: Request,
    },
    /// The result of a call.
    Answer {
        /// The number of the call.
        number: u64,
        /// Its result.
        answer: Result<Response, CallError>,
    },
}

/// The contents of one frame: a packet or a keepalive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// A packet.
    Packet(Packet),
    /// Asks for a pong with the same number.
    Ping(u64),
    /// The answer to a ping.
    Pong(u64),
}

/// Why bytes cannot be decoded as a frame.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PacketError {
    /// The header cannot be decoded.
    #[error("a frame of {0} B is not valid in wire version {WIRE_VERSION}")]
    Header(usize),
    /// The frame announces more entries than any server sends.
    #[error("a frame has {0} entries; the limit is {MAX_ENTRIES}")]
    TooManyEntries(u32),
    /// An entry is truncated or of an unknown kind.
    #[error("entry {0} of a frame is truncated or of an unknown kind")]
    MalformedEntry(u32),
    /// More bytes follow the end of the frame.
    #[error("a frame has {0} B of unexpected data at its end")]
    TrailingBytes(usize),
}

/// The most entries in one message.
const MAX_ENTRIES: u32 = 1 << 16;
/// The approximate memory of a packet without its payload.
const PACKET_BYTES: usize = 128;
/// The approximate memory of an entry without its command.
const ENTRY_BYTES: usize = 48;

/// The first bytes of a frame. The order of the variants is the wire format.
#[derive(Serialize, Deserialize)]
enum Header {
    Ping(u64),
    Pong(u64),
    Message(Message),
    /// A Raft message, and the number of entries that follow.
    Entries(Message, u32),
    /// A Raft message that is followed by a part of a snapshot.
    Part(Message),
    Audit(Audit),
    Write(u64),
    Read(u64, Consistency),
    Response(u64, Index),
    NoAnswer(u64, CallError),
    PeerAddresses(Vec<(ServerId, String)>),
}

/// The kind of an entry in a frame. It is encoded after the entry's term.
#[derive(Serialize, Deserialize)]
enum EntryHeader {
    NoOp,
    /// A command of this length. Its bytes follow the header.
    Command(u32),
    Configuration(Arc<Configuration>),
}

/// The methods of [`Packet`] that only the other crates of the workspace may use.
#[ext(PacketExt)]
pub impl Packet {
    /// Returns the connection on which the packet travels between servers.
    fn lane(&self) -> Lane {
        match self {
            Packet::Message { attachment: Attachment::SnapshotData(_), .. }
            | Packet::Audit(Audit::Chunk(_) | Audit::SnapshotList { .. })
            | Packet::Call { .. }
            | Packet::Answer { .. } => Lane::Bulk,
            _ => Lane::Consensus,
        }
    }

    /// Returns the approximate memory that the packet takes. Queues use it to enforce their limits.
    fn size(&self) -> usize {
        let payload = match self {
            Packet::Message { attachment, .. } => match attachment {
                Attachment::Empty => 0,
                Attachment::Entries(entries) => entries.iter().map(size_of_entry).sum(),
                Attachment::SnapshotData(bytes) => bytes.len(),
            },
            Packet::Audit(Audit::Differs(_, hashes)) => hashes.len() * size_of::<u64>(),
            Packet::Audit(Audit::Chunk(bytes) | Audit::SnapshotList { list: bytes, .. }) => {
                bytes.len()
            }
            Packet::Audit(_) => 0,
            Packet::PeerAddresses(all) => {
                all.iter().map(|(_, address)| ENTRY_BYTES + address.len()).sum()
            }
            Packet::Call { request, .. } => request.size(),
            Packet::Answer { answer, .. } => answer.as_ref().map_or(0, |it| it.answer.len()),
        };
        PACKET_BYTES + payload
    }
}

fn size_of_entry(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Command(bytes) => ENTRY_BYTES + bytes.len(),
        Payload::NoOp => ENTRY_BYTES,
        Payload::Configuration(members) => ENTRY_BYTES * (1 + members.members().len()),
    }
}

impl Frame {
    /// Appends the encoded frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let rest = self.encode_front(out);
        out.extend_from_slice(rest);
    }

    /// Appends the encoded frame to `out`, except for the raw bytes at its end, which it returns.
    pub(super) fn encode_front(&self, out: &mut Vec<u8>) -> &[u8] {
        match self {
            Frame::Ping(number) => write_postcard(out, &Header::Ping(*number)),
            Frame::Pong(number) => write_postcard(out, &Header::Pong(*number)),
            Frame::Packet(packet) => return packet.encode_front(out),
        }
        &[]
    }

    /// Returns whether these bytes can be a client's frame: a ping, a pong, a write or a read. This
    /// check comes before decoding, because other headers can be as long as the frame, and take up
    /// to 0.2 s to decode.
    pub(super) fn may_be_from_client(bytes: &[u8]) -> bool {
        // These are the variant numbers of `Ping`, `Pong`, `Write` and `Read` in `Header`.
        matches!(bytes, [0 | 1 | 6 | 7, ..])
    }

    /// Decodes a frame. Payloads share the memory of `bytes`.
    ///
    /// # Errors
    /// If `bytes` is not exactly one frame.
    pub fn decode(bytes: &Bytes) -> Result<Self, PacketError> {
        let (head, rest) =
            postcard::take_from_bytes(bytes).map_err(|_| PacketError::Header(bytes.len()))?;
        let payload = || bytes.slice_ref(rest);

        let packet = match head {
            Header::Ping(number) => return all_consumed(rest, Frame::Ping(number)),
            Header::Pong(number) => return all_consumed(rest, Frame::Pong(number)),
            Header::Message(message) => {
                all_consumed(rest, Packet::Message { message, attachment: Attachment::Empty })?
            }
            Header::Entries(message, count) => {
                let attachment = Attachment::Entries(decode_entries(bytes, rest, count)?);
                Packet::Message { message, attachment }
            }
            Header::Part(message) => {
                Packet::Message { message, attachment: Attachment::SnapshotData(payload()) }
            }
            Header::Audit(audit) => all_consumed(rest, Packet::Audit(audit))?,
            Header::PeerAddresses(all) => all_consumed(rest, Packet::PeerAddresses(all))?,
            Header::Write(number) => Packet::Call { number, request: Request::Write(payload()) },
            Header::Read(number, consistency) => {
                Packet::Call { number, request: Request::Read(payload(), consistency) }
            }
            Header::Response(number, index) => {
                Packet::Answer { number, answer: Ok(Response { index, answer: payload() }) }
            }
            Header::NoAnswer(number, error) => {
                all_consumed(rest, Packet::Answer { number, answer: Err(error) })?
            }
        };
        Ok(Frame::Packet(packet))
    }
}

impl Packet {
    /// Encodes the packet up to its last payload, and returns that payload without copying it.
    fn encode_front(&self, out: &mut Vec<u8>) -> &[u8] {
        let mut rest: &[u8] = &[];
        match self {
            Packet::Message { message, attachment: Attachment::Empty } => {
                write_postcard(out, &Header::Message(*message));
            }
            Packet::Message { message, attachment: Attachment::Entries(entries) } => {
                let count = u32::try_from(entries.len()).expect("invariant: a batch is bounded");
                write_postcard(out, &Header::Entries(*message, count));
                // Each iteration copies the command of the previous entry, and then writes the next
                // header. The command of the last entry stays in `rest`, and is returned uncopied.
                for entry in entries.iter() {
                    out.extend_from_slice(rest);
                    rest = write_entry_header(out, entry);
                }
            }
            Packet::Message { message, attachment: Attachment::SnapshotData(bytes) } => {
                write_postcard(out, &Header::Part(*message));
                rest = bytes;
            }
            Packet::Audit(audit) => write_postcard(out, &Header::Audit(audit.clone())),
            Packet::PeerAddresses(all) => write_postcard(out, &Header::PeerAddresses(all.clone())),
            Packet::Call { number, request: Request::Write(command) } => {
                write_postcard(out, &Header::Write(*number));
                rest = command;
            }
            Packet::Call { number, request: Request::Read(query, consistency) } => {
                write_postcard(out, &Header::Read(*number, *consistency));
                rest = query;
            }
            Packet::Answer { number, answer: Ok(response) } => {
                write_postcard(out, &Header::Response(*number, response.index));
                rest = &response.answer;
            }
            Packet::Answer { number, answer: Err(error) } => {
                write_postcard(out, &Header::NoAnswer(*number, *error));
            }
        }
        rest
    }
}

/// Appends the header of an entry to `out`, and returns the raw bytes that have to follow it.
fn write_entry_header<'a>(out: &mut Vec<u8>, entry: &'a Entry) -> &'a [u8] {
    let head = match &entry.payload {
        Payload::NoOp => EntryHeader::NoOp,
        Payload::Configuration(configuration) => EntryHeader::Configuration(configuration.clone()),
        Payload::Command(command) => EntryHeader::Command(
            u32::try_from(command.len()).expect("invariant: a frame is bounded"),
        ),
    };
    write_postcard(out, &(entry.term, head));
    if let Payload::Command(command) = &entry.payload { command } else { &[] }
}

/// Decodes the entries in `rest`, which is a part of `frame`.
fn decode_entries(frame: &Bytes, mut rest: &[u8], count: u32) -> Result<Entries, PacketError> {
    if count > MAX_ENTRIES {
        return Err(PacketError::TooManyEntries(count));
    }
    // An entry takes at least two bytes. The capacity is capped accordingly, so that a false count
    // cannot cause a large allocation.
    let mut entries = Vec::with_capacity((count as usize).min(rest.len() / 2));
    for number in 0..count {
        let malformed = PacketError::MalformedEntry(number);
        let decoded = postcard::take_from_bytes::<(Term, EntryHeader)>(rest);
        let Ok(((term, head), after_header)) = decoded else {
            return Err(malformed);
        };
        rest = after_header;

        let payload = match head {
            EntryHeader::NoOp => Payload::NoOp,
            EntryHeader::Configuration(configuration) => Payload::Configuration(configuration),
            EntryHeader::Command(length) => {
                let (command, after_command) =
                    rest.split_at_checked(length as usize).ok_or(malformed)?;
                rest = after_command;
                Payload::Command(frame.slice_ref(command))
            }
        };
        entries.push(Entry { term, payload });
    }
    all_consumed(rest, entries.into())
}

/// Returns `value` if no bytes are left in `rest`, and the error `TrailingBytes` otherwise.
fn all_consumed<T>(rest: &[u8], value: T) -> Result<T, PacketError> {
    if rest.is_empty() { Ok(value) } else { Err(PacketError::TrailingBytes(rest.len())) }
}

fn write_postcard(out: &mut Vec<u8>, value: &impl Serialize) {
    postcard::to_io(value, out).expect("invariant: numbers and lists can be written to memory");
}
