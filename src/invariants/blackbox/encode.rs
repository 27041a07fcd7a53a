//! Encodes the black box's [`Record`](super::record::Record)s directly from their parts, into the
//! same bytes that postcard would produce. Each function appends to the buffer `out`.
//!
//! The records that every client write causes are encoded by hand, which is several times as fast.
//! The rest is left to postcard. In postcard's format, an integer is a varint, an enum begins with
//! the number of its variant, a list begins with its length, and an `Option` begins with 0 or 1.
//!
//! A *step* is one input to the Raft core. Its record is encoded in two halves: `step_begins`
//! before the core runs, and `step_ends` afterwards.

use jangada_raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Entry, Index, Input, Message, Payload,
    Position,
};
use serde::Serialize;

use super::record::{Command, LoggedEntry, PayloadDigest, Payloads, RecordedInput};

/// The variant numbers of the [`Record`](super::record::Record)s that are encoded by hand.
const DURABLE: u8 = 1;
const APPLIED: u8 = 2;
const STEP: u8 = 4;

/// Encodes `Record::Durable`.
pub(super) fn durable(out: &mut Vec<u8>, writes: u64) {
    out.push(DURABLE);
    number(out, writes);
}

/// Encodes `Record::Applied`.
pub(super) fn applied(out: &mut Vec<u8>, index: Index) {
    out.push(APPLIED);
    number(out, index.0);
}

/// Appends any value with postcard.
pub(super) fn record(out: &mut Vec<u8>, record: &impl Serialize) {
    let bytes = postcard::to_extend(record, std::mem::take(out));
    *out = bytes.expect("invariant: numbers and lists can be written to memory");
}

/// Encodes the first half of `Record::Step`: `delta`, which is the nanoseconds since the previous
/// step, and the input. Fills `hashes` with the hashes of the input's payloads.
#[inline]
pub(super) fn step_begins(
    out: &mut Vec<u8>,
    delta: i64,
    input: &Input<'_>,
    payloads: &Payloads<'_>,
    hashes: &mut Vec<u32>,
) {
    out.push(STEP);
    // Postcard writes signed numbers in zigzag encoding.
    number(out, (delta << 1 ^ delta >> 63) as u64);
    hashes.clear();

    // Each input begins with the number of its variant in `RecordedInput`.
    match input {
        Input::Message { from, message, .. } => {
            out.push(0);
            number(out, from.0);
            self::message(out, message);
            match payloads {
                Payloads::Entries(carried) => {
                    number(out, carried.len() as u64);
                    for carried_entry in carried.iter() {
                        let hash = entry(out, carried_entry);
                        hashes.push(hash);
                    }
                }
                // The list of entries is empty.
                _ => out.push(0),
            }
        }
        Input::Propose { .. } => {
            out.push(1);
            match payloads {
                Payloads::Commands(commands) => {
                    number(out, commands.len() as u64);
                    hashes.extend(commands.iter().map(|it| command(out, Command::of(it))));
                }
                // The list of commands is empty.
                _ => out.push(0),
            }
        }
        Input::Persisted { term, last } => {
            out.push(3);
            number(out, term.0);
            number(out, last.0);
        }
        input => record(out, &RecordedInput::without_payloads(input)),
    }
}

/// Encodes the rest of a step: the random numbers that it drew, and the digest of its effects, or
/// `None` if it panicked.
#[inline]
pub(super) fn step_ends(out: &mut Vec<u8>, draws: &[u64], digest: Option<u32>) {
    number(out, draws.len() as u64);
    for draw in draws {
        number(out, *draw);
    }
    match digest {
        Some(digest) => {
            out.push(1);
            out.extend_from_slice(&digest.to_le_bytes());
        }
        None => out.push(0),
    }
}

/// Encodes a number as a varint: seven bits per byte, the lowest first.
#[inline]
fn number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Encodes an entry. Returns the hash of its payload.
#[inline]
fn entry(out: &mut Vec<u8>, entry: &Entry) -> u32 {
    if let Payload::Command(bytes) = &entry.payload {
        number(out, entry.term.0);
        // The variant number of `PayloadDigest::Command`.
        out.push(0);
        return command(out, Command::of(bytes));
    }

    let payload = PayloadDigest::of(&entry.payload);
    let hash = payload.hash();
    record(out, &LoggedEntry { term: entry.term, payload });
    hash
}

/// Encodes the size and the hash of a command. Returns the hash.
#[inline]
fn command(out: &mut Vec<u8>, command: Command) -> u32 {
    number(out, command.bytes.into());
    out.extend_from_slice(&command.hash.to_le_bytes());
    command.hash
}

/// Encodes a message, beginning with the number of its variant in `Message`.
fn message(out: &mut Vec<u8>, message: &Message) {
    match message {
        Message::AppendEntries(AppendEntries { term, prev_log, last, leader_commit, round }) => {
            out.push(2);
            number(out, term.0);
            position(out, *prev_log);
            number(out, last.0);
            number(out, leader_commit.0);
            number(out, round.0);
        }
        Message::AppendEntriesReply(reply) => {
            let AppendEntriesReply { term, round, outcome, applied, recovering } = reply;
            out.push(3);
            number(out, term.0);
            number(out, round.0);
            match outcome {
                AppendOutcome::Matched(index) => {
                    out.push(0);
                    number(out, index.0);
                }
                AppendOutcome::Rejected { prev, hint } => {
                    out.push(1);
                    number(out, prev.0);
                    position(out, *hint);
                }
            }
            number(out, applied.0);
            out.push((*recovering).into());
        }
        message => record(out, message),
    }
}

#[inline]
fn position(out: &mut Vec<u8>, Position { term, index }: Position) {
    number(out, term.0);
    number(out, index.0);
}
