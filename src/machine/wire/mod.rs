//! This module defines the wire format of a custom state machine. A client sends a *message*, which
//! is either a log entry or a query, and a server returns an *outcome*. Both contain *items*: the
//! application's encoded commands, queries, replies and answers. The format is also stored on disk,
//! because entries are kept in logs, and outcomes in snapshots.
//!
//! Every message and outcome begins with three bytes: the magic 0x7f, the format and the *kind*.
//! Most messages have format 1. Format 2 is only for the entries that set one of these values:
//!
//! - The *time*, which is read from the leader's clock, so that all servers see the same time.
//! - The *version* of the application's state machine.
//! - The *edition*, which is the version of the rules by which one of jangada's own state machines,
//!   such as SQLite, applies entries.
//! - A minimum for `Context::index`, the number by which the application knows an entry. That
//!   number jumps ahead after a restore or a salvage, so that no number of the earlier cluster is
//!   repeated.
//!
//! Binaries of release 0.1.0 (2026-12-26) stop at the first entry of format 2, which they cannot
//! read. They can still run a state machine that sets none of these values.
//!
//! Kinds 0, 4 and 5 of format 2 are prefixes, which wrap another message. An entry with several
//! prefixes has them in this order: index, time, edition.
//!
//! In the grammar, `x*` is any number of `x`, and `x?` is an optional `x`. A *session* is the
//! cluster's record of one client's requests, and `serial` numbers the requests of a session. A
//! *long* query is one that the server runs on a separate thread. Other modules parse the messages
//! whose body is shown as `...`.
//!
//! ```text
//! message = 0x7f, 1,      ( 0, name                     an entry that opens a session
//!                         | 1, session, serial, item*   an entry with commands
//!                         | 2, name, item?, 0?          a query; with the 0, a long one
//!                         | 3, ...                      a question to a node, not to its machine
//!                         | 4, ...                      a long poll, answered by the server
//!                         | 5, ...                      a query for a page of the history
//!                         | 6, ...                      a probe for the progress of a query
//!                         | 7                           an entry at which nodes hash their records )
//!         | 0x7f, 2,      ( 0, milliseconds, message    an entry with the time of its leader
//!                         | 1, 0                        an entry for the sake of that time
//!                         | 2, version                  an entry that raises the version
//!                         | 3, version, name            opens a session; if it is the first, the
//!                                                       cluster begins at that version
//!                         | 4, number, message          an entry from which `Context::index` is at
//!                                                       least that number
//!                         | 5, edition, message         an entry from which that edition is active;
//!                                                       of the sessions, only the first counts )
//! outcome = 0x7f, 1,      ( 0, index, item*             replies, or the answer; or a session's id
//!                         | 1                           the session has expired
//!                         | 2                           another machine
//!                         | 3, text?                    not understood, or a refused migration )
//! item    = 0                     a command or query that the server could not read
//!         | 1                     a reply or answer that is too large
//!         | 2                     one that postcard could not write. If a value follows, it is
//!                                 the text of a query's panic; of its error, if a 0 follows too;
//!                                 or of the reason why its answer is lost, if a 1 does
//!         | 3 + length, bytes     a value, by postcard
//! name    = length, bytes
//! ```
//!
//! The item 2 also begins the report of a failed query. The next item is then a value with the
//! error message, and a third item says how the query failed:
//!
//! - If there is no third item, the query panicked.
//! - If it is 0, the query returned an error.
//! - If it is 1, the query's answer was lost.
//!
//! Numbers are postcard's varints. No command or answer of the file store begins with 0x7f.

pub(crate) mod backup;

use bytes::Bytes;
use jangada_raft::Index;
use serde::Serialize;

use crate::error::MAX_VALUE_BYTES;
use crate::value;

const MAGIC: u8 = 0x7f;
/// The format of outcomes and of most messages.
const FORMAT: u8 = 1;
/// The format of the entries that carry a time, a version, an index or an edition.
const SECOND_FORMAT: u8 = 2;
/// The entry that a leader proposes when the alarm of its machine is due.
pub(crate) const TICK: Bytes = Bytes::from_static(&[MAGIC, SECOND_FORMAT, 1, 0]);
/// The entry at which each node hashes the records of its state machine on disk, so that the nodes
/// can compare their states. The entry changes no state, so earlier releases may ignore it.
pub const AUDIT: Bytes = Bytes::from_static(&[MAGIC, FORMAT, 7]);
/// The prefix of the queries that nodes send each other. The state machine does not handle them.
pub const FOR_THE_NODE: [u8; 3] = [MAGIC, FORMAT, 3];
/// The maximum number of bytes before the first item of an entry or an outcome: the magic, the
/// format, the kind, and two varints of up to 10 bytes each.
pub(crate) const MAX_HEAD_BYTES: usize = 23;
/// The maximum size of the length prefix of an item.
pub(crate) const MAX_ITEM_HEAD_BYTES: usize = 4;

/// An entry or a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Message<'a> {
    /// An entry that opens a session.
    Open {
        /// The name of the client's state machine.
        machine: &'a [u8],
        /// The version at which the cluster begins, if this is its first session.
        bootstraps_at: Option<u32>,
    },
    /// An entry with commands.
    Request {
        /// The ID of the client's session.
        session: u64,
        /// The number of the request in its session. A retry has the same number.
        serial: u64,
        /// The commands, in the order in which they are applied.
        commands: Items<'a>,
    },
    /// A read, which is not logged.
    Query {
        /// The name of the client's state machine.
        machine: &'a [u8],
        /// The query, or no item if the client only checks that it can read.
        query: Items<'a>,
    },
    /// An entry that only carries the leader's time, so that a due alarm wakes the state machine.
    Tick,
    /// An entry that raises the active version of the state machine to this version.
    Raise(u32),
}

/// A server's response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome<'a> {
    /// The request was carried out. There is a reply for each command that was applied. If there
    /// are fewer replies than commands, the remaining commands were not applied.
    Done {
        /// The entry at which the request was first applied; 0 for a query.
        index: Index,
        /// The replies, or the answer to a query.
        results: Items<'a>,
    },
    /// The session of the request no longer exists.
    Expired,
    /// The message names another state machine than the server's.
    WrongMachine,
    /// The server cannot parse the message, or the session has gone on to a later request.
    NotUnderstood,
}

/// One command, reply, query or answer in a message, or the reason why it is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Item<'a> {
    /// The command or query was not executed. Either the server could not decode it, the leader had
    /// replaced it by this item before appending the entry, or an operator has had it skipped.
    Unreadable,
    /// The result exceeds the size limit.
    TooLarge,
    /// The result could not be encoded.
    Unwritable,
    /// The encoded value.
    Value(&'a [u8]),
}

/// An iterator over encoded items. A malformed item is returned as `Unreadable`, and ends the
/// iteration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Items<'a>(&'a [u8]);

impl<'a> Message<'a> {
    /// Parses a message, skipping the prefixes that carry an index, a time or an edition.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let bytes = split_index(bytes).map_or(bytes, |(_, message)| message);
        let bytes = split_time(bytes).map_or(bytes, |(_, message)| message);
        let bytes = split_edition(bytes).map_or(bytes, |(_, message)| message);

        // Every body begins with a number. Depending on the kind, it is a session ID, a version,
        // the length of a name, or the 0 of a tick.
        let [MAGIC, format, kind, body @ ..] = bytes else { return None };
        let (first_number, rest) = take_number(body)?;
        let version = || u32::try_from(first_number).ok();

        match (*format, kind) {
            (FORMAT, 0) => {
                let (machine, _) = take_name(body)?;
                Some(Self::Open { machine, bootstraps_at: None })
            }
            (FORMAT, 1) => {
                let (serial, commands) = take_number(rest)?;
                Some(Self::Request { session: first_number, serial, commands: Items(commands) })
            }
            (FORMAT, 2) => {
                let (machine, query) = take_name(body)?;
                Some(Self::Query { machine, query: Items(query) })
            }
            (SECOND_FORMAT, 1) => Some(Self::Tick),
            (SECOND_FORMAT, 2) => version().map(Self::Raise),
            (SECOND_FORMAT, 3) => {
                let (machine, _) = take_name(rest)?;
                Some(Self::Open { machine, bootstraps_at: Some(version()?) })
            }
            _ => None,
        }
    }
}

/// Reads a name with its length prefix. Returns the name and the remaining bytes.
fn take_name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = take_number(bytes)?;
    rest.split_at_checked(usize::try_from(length).ok()?)
}

/// Splits an entry into its time and the wrapped message. Returns `None` if the entry does not
/// begin with a time prefix.
#[inline]
fn split_time(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let [MAGIC, SECOND_FORMAT, 0, rest @ ..] = bytes else { return None };
    take_number(rest)
}

/// Splits an entry that makes `Context::index` jump into the new index and the wrapped
/// message. Returns `None` if the entry does not begin with an index prefix.
#[inline]
pub(crate) fn split_index(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let [MAGIC, SECOND_FORMAT, 4, rest @ ..] = bytes else { return None };
    take_number(rest)
}

/// Wraps `entry` in an index prefix. From this entry on, `Context::index` is at least `index`.
pub(crate) fn renumbered(index: u64, entry: &[u8]) -> Bytes {
    encode_second_format(4, index, entry)
}

/// Splits a message that raises the edition into the new edition and the wrapped message.
/// Returns `None` if the message does not begin with an edition prefix.
#[inline]
fn split_edition(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let [MAGIC, SECOND_FORMAT, 5, rest @ ..] = bytes else { return None };
    let (edition, message) = take_number(rest)?;
    Some((u32::try_from(edition).ok()?, message))
}

/// Returns the edition in an entry's edition prefix, or `None` if there is no such prefix. A time
/// prefix may come before it.
#[inline]
pub(crate) fn edition_of(entry: &[u8]) -> Option<u32> {
    let message = split_time(entry).map_or(entry, |(_, message)| message);
    split_edition(message).map(|(edition, _)| edition)
}

/// Wraps `entry` in an edition prefix. From this entry on, `edition` is active.
pub(crate) fn with_edition(edition: u32, entry: &[u8]) -> Bytes {
    encode_second_format(5, edition.into(), entry)
}

/// Returns the entry that raises the active edition. An edition prefix must wrap a message, so it
/// wraps a tick, which has no effect of its own.
pub fn raise_edition(edition: u32) -> Bytes {
    with_edition(edition, &TICK)
}

/// Returns the reason why a migration was refused, or `None` if `outcome` is not such a refusal. A
/// refusal is encoded as `Outcome::NotUnderstood`, followed by the text of the reason.
pub fn refusal_of(outcome: &[u8]) -> Option<&str> {
    let text = outcome.strip_prefix(&[MAGIC, FORMAT, 3])?;
    let reason = str::from_utf8(text).ok()?;
    if reason.is_empty() { None } else { Some(reason) }
}

/// Returns the time of an entry, in milliseconds since the Unix epoch, if it has one.
#[inline]
pub fn time_of(entry: &[u8]) -> Option<u64> {
    split_time(entry).map(|(time, _)| time)
}

/// Wraps `entry` in a prefix with the leader's time, in milliseconds since the Unix epoch.
pub fn timed(milliseconds: u64, entry: &[u8]) -> Bytes {
    encode_second_format(0, milliseconds, entry)
}

/// Returns the entry that raises the active version.
pub fn raise(version: u32) -> Bytes {
    encode_second_format(2, version.into(), &[])
}

/// Returns an entry that opens a session. If that is the cluster's first session, the cluster
/// begins at `version`.
pub(crate) fn found(machine: &[u8], version: u32) -> Bytes {
    let mut name = Vec::new();
    put_number(machine.len() as u64, &mut name);
    name.extend_from_slice(machine);
    encode_second_format(3, version.into(), &name)
}

/// Encodes a message of format 2, which consists of a kind, a number and further bytes.
fn encode_second_format(kind: u8, number: u64, rest: &[u8]) -> Bytes {
    // Allocate the exact size, so that `Bytes` can take the vector over without allocating again.
    // A varint holds 7 bits in each byte, and even the number 0 takes one byte.
    let significant_bits = u64::BITS - (number | 1).leading_zeros();
    let varint_length = significant_bits.div_ceil(7) as usize;
    let mut bytes = Vec::with_capacity(3 + varint_length + rest.len());

    bytes.extend([MAGIC, SECOND_FORMAT, kind]);
    put_number(number, &mut bytes);
    bytes.extend_from_slice(rest);
    bytes.into()
}

/// Returns whether a message that `Message::parse` has rejected comes from a later release, judging
/// by its format number. That includes a message of format 2 whose kind this release does not know.
pub(crate) fn is_newer(bytes: &[u8]) -> bool {
    matches!(bytes, [MAGIC, format, ..] if *format > FORMAT)
}

/// Returns the entry that opens a session, whose ID is the index of that entry.
pub fn open(machine: &str) -> Bytes {
    begin_named_message(0, machine).into()
}

/// Returns an entry with commands.
pub fn request<'a>(
    session: u64,
    serial: u64,
    commands: impl Iterator<Item = Item<'a>> + Clone,
) -> Bytes {
    let value_length = |item| if let Item::Value(value) = item { value.len() } else { 0 };
    let max_items_length: usize =
        commands.clone().map(|item| MAX_ITEM_HEAD_BYTES + value_length(item)).sum();
    let mut bytes = Vec::with_capacity(MAX_HEAD_BYTES + max_items_length);

    bytes.extend([MAGIC, FORMAT, 1]);
    put_number(session, &mut bytes);
    put_number(serial, &mut bytes);
    for command in commands {
        command.put(&mut bytes);
    }
    bytes.into()
}

/// Encodes a query. Without a value, the query only checks that the cluster can be read.
pub fn query(machine: &str, query: Option<&[u8]>) -> Bytes {
    let mut bytes = begin_named_message(2, machine);
    if let Some(query) = query {
        Item::Value(query).put(&mut bytes);
    }
    bytes.into()
}

/// Encodes a *long* query, which the server runs on a separate thread. A zero byte after the value
/// marks the query as long.
pub(crate) fn long_query(machine: &str, value: &[u8]) -> Bytes {
    [&query(machine, Some(value))[..], &[0]].concat().into()
}

/// Returns whether a query is [long](long_query).
pub(crate) fn is_long(query: &[u8]) -> bool {
    // A long query has an extra item, a zero byte, after its value. The value of an ordinary query
    // can end with a zero byte too, so the items must also be counted.
    query.ends_with(&[0])
        && matches!(Message::parse(query), Some(Message::Query { query, .. }) if query.count() > 1)
}

/// Begins a message of format 1 with its kind and the name of the state machine.
fn begin_named_message(kind: u8, machine: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    bytes.extend([MAGIC, FORMAT, kind]);
    put_number(machine.len() as u64, &mut bytes);
    bytes.extend_from_slice(machine.as_bytes());
    bytes
}

impl<'a> Outcome<'a> {
    /// Decodes an outcome. Returns `None` if the bytes are not a valid outcome.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let [MAGIC, FORMAT, kind, rest @ ..] = bytes else { return None };
        match kind {
            0 => {
                let (index, results) = take_number(rest)?;
                Some(Self::Done { index: Index(index), results: Items(results) })
            }
            1 => Some(Self::Expired),
            2 => Some(Self::WrongMachine),
            3 => Some(Self::NotUnderstood),
            _ => None,
        }
    }

    /// Returns a `Done` outcome without results. Results can be appended to its encoding.
    pub(crate) fn done(index: Index) -> Self {
        Self::Done { index, results: Items::default() }
    }

    /// Appends the encoded outcome to `bytes`.
    pub(crate) fn put(self, bytes: &mut Vec<u8>) {
        bytes.extend([MAGIC, FORMAT]);
        match self {
            Self::Done { index, results } => {
                bytes.push(0);
                put_number(index.0, bytes);
                bytes.extend_from_slice(results.0);
            }
            Self::Expired => bytes.push(1),
            Self::WrongMachine => bytes.push(2),
            Self::NotUnderstood => bytes.push(3),
        }
    }
}

impl Item<'_> {
    /// Appends the encoded item to `bytes`. The numbers 0 to 2 stand for the variants without a
    /// value, so the prefix of a value is its length plus 3.
    #[inline]
    pub(crate) fn put(self, bytes: &mut Vec<u8>) {
        match self {
            Self::Unreadable => bytes.push(0),
            Self::TooLarge => bytes.push(1),
            Self::Unwritable => bytes.push(2),
            Self::Value(value) => {
                put_number(3 + value.len() as u64, bytes);
                bytes.extend_from_slice(value);
            }
        }
    }
}

/// Appends a reply or an answer as an item. If the value is too large or cannot be encoded, this
/// appends `Item::TooLarge` or `Item::Unwritable` instead.
pub(crate) fn put_result(result: &impl Serialize, bytes: &mut Vec<u8>) {
    let start = bytes.len();
    // Reserve one byte for the length, which is enough for most values, and encode the value in
    // place.
    bytes.push(0);
    let written = value::append(result, bytes).map(|()| bytes.len() - start - 1);

    let failure = match written {
        // The prefix is 3 + length, and a varint below 128 takes one byte.
        Ok(length @ ..125) => {
            bytes[start] = 3 + length as u8;
            return;
        }
        // The prefix needs several bytes, which replace the reserved byte.
        Ok(length @ ..=MAX_VALUE_BYTES) => {
            let mut prefix = Vec::new();
            put_number(3 + length as u64, &mut prefix);
            bytes.splice(start..=start, prefix);
            return;
        }
        Ok(_) => Item::TooLarge,
        Err(_) => Item::Unwritable,
    };
    bytes.truncate(start);
    failure.put(bytes);
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let taken = take_number(self.0).and_then(|(number, rest)| match number {
            0 => Some((Item::Unreadable, rest)),
            1 => Some((Item::TooLarge, rest)),
            2 => Some((Item::Unwritable, rest)),
            // Any other number is the length of a value, plus 3.
            _ => {
                let length = usize::try_from(number - 3).ok()?;
                let (value, rest) = rest.split_at_checked(length)?;
                Some((Item::Value(value), rest))
            }
        });
        let (item, rest) = taken.unwrap_or((Item::Unreadable, &[]));
        self.0 = rest;
        Some(item)
    }
}

/// Appends a varint: 7 bits in each byte, lowest first, with the high bit set if more bytes follow.
#[inline]
fn put_number(mut number: u64, bytes: &mut Vec<u8>) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Reads a varint. Returns its value and the remaining bytes.
#[inline]
fn take_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    match bytes {
        [small @ ..0x80, rest @ ..] => Some((u64::from(*small), rest)),
        _ => postcard::take_from_bytes(bytes).ok(),
    }
}
