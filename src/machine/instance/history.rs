//! Each server keeps a history of the latest changes that it has applied, from which it answers
//! watches. The history is not part of the replicated state, and starts empty when the state is
//! restored.
//!
//! To keep applying cheap, the history only copies the bytes of an entry and of its outcome (its
//! encoded result). They are parsed when a client asks for them, and are then split into *pieces*.
//! A piece is a call of the state machine's `wake`, a raise of its version, a command or a reply.
//!
//! A client fetches the pieces a page at a time. Its query is the prefix `PAGE` followed by a
//! [`Request`], and the outcome has a [`Page`] as its only item.

use bytes::Bytes;
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::value;
use crate::wire::{Item, Items, Message, Outcome};

/// The prefix of the query for a page: the magic byte, the format and the kind of message, as
/// `wire/mod.rs` defines them.
const PAGE: [u8; 3] = [0x7f, 1, 5];
/// The history has two halves. When the newer half reaches this size, the older half is dropped.
const HALF_BYTES: usize = 8 << 20;
/// A page ends once it has this many bytes. Even if its last value has the maximum size, the page
/// fits into a message.
const FULL_PAGE_BYTES: usize = 1 << 20;
/// The overhead that is counted for each piece, in addition to the bytes of its value.
const PIECE_BYTES: usize = 40;

/// A position in the history, which is the same on all servers: a log index, and the number of a
/// piece within that entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) index: u64,
    pub(crate) piece: u64,
}

/// A client's request for the page that begins at `from`.
#[derive(Serialize, Deserialize)]
struct Request<'a> {
    /// The name of the client's state machine.
    machine: &'a str,
    from: Cursor,
}

/// A server's answer to a `Request`.
#[derive(Serialize, Deserialize)]
pub(crate) enum Page {
    /// The pieces from the cursor on. `is_complete` is true if the server has no further pieces.
    Pieces { pieces: Vec<Piece>, is_complete: bool },
    /// The server no longer has the pieces at the cursor: its history begins at the entry `oldest`.
    Behind { oldest: u64 },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) at: Cursor,
    /// The time of the entry in milliseconds since the Unix epoch, or 0 if the log has no times.
    pub(crate) time: u64,
    pub(crate) is_last_of_entry: bool,
    pub(crate) content: Content,
}

/// A command and its reply are two pieces, because together they may not fit into a message.
#[derive(Serialize, Deserialize)]
pub(crate) enum Content {
    Wake,
    Raise(u32),
    Command {
        /// The position of the command in its entry, from 0.
        place: usize,
        command: Bytes,
    },
    /// The reply to the preceding command, or `None` if the reply could not be encoded.
    Reply(Option<Bytes>),
}

/// The latest changes of one server. They are kept in two halves: new changes go into `newer`, and
/// when that is full, `older` is dropped and `newer` takes its place.
pub(crate) struct History {
    /// The first log index that the history covers. No later change is missing.
    oldest: u64,
    older: Half,
    newer: Half,
}

/// One half of the history. It holds only whole entries. Its buffers are reused, so that recording
/// an entry allocates nothing.
#[derive(Default)]
struct Half {
    records: Vec<Record>,
    /// The entries and outcomes that the `Event::Request` records point into.
    bytes: Vec<u8>,
}

/// One event of a log entry. An entry can have several, such as a wake and then a request.
struct Record {
    index: u64,
    time: u64,
    event: Event,
}

enum Event {
    Wake,
    Raise(u32),
    /// An entry with commands. The fields are offsets into the `bytes` of the half, where the
    /// outcome directly follows the entry.
    Request {
        entry_start: u32,
        outcome_start: u32,
        outcome_end: u32,
    },
}

/// Returns the query with which a client of the state machine `machine` asks for the page at
/// `from`.
pub(crate) fn page_from(machine: &str, from: Cursor) -> Bytes {
    let mut bytes = PAGE.to_vec();
    let request = Request { machine, from };
    value::append(&request, &mut bytes).expect("invariant: postcard writes numbers and names");
    bytes.into()
}

impl Default for History {
    fn default() -> Self {
        Self { oldest: 1, older: Half::default(), newer: Half::default() }
    }
}

impl History {
    /// Empties the history, because the state was restored as of this entry.
    pub(crate) fn begin_after(&mut self, index: Index) {
        *self = Self { oldest: index.0 + 1, ..Self::default() };
    }

    pub(crate) fn note_wake(&mut self, index: Index, time: u64) {
        self.half_for(index).records.push(Record { index: index.0, time, event: Event::Wake });
    }

    pub(crate) fn note_raise(&mut self, index: Index, time: u64, version: u32) {
        let event = Event::Raise(version);
        self.half_for(index).records.push(Record { index: index.0, time, event });
    }

    /// Records a request that was executed. Duplicates must not be passed here.
    #[inline]
    pub(crate) fn note_request(&mut self, index: Index, time: u64, entry: &[u8], outcome: &[u8]) {
        let Half { records, bytes } = self.half_for(index);
        let entry_start = bytes.len() as u32;
        bytes.extend_from_slice(entry);
        let outcome_start = bytes.len() as u32;
        bytes.extend_from_slice(outcome);
        let event = Event::Request { entry_start, outcome_start, outcome_end: bytes.len() as u32 };
        records.push(Record { index: index.0, time, event });
    }

    /// Returns the half in which to record an event of this entry, after making room if necessary.
    #[inline]
    fn half_for(&mut self, index: Index) -> &mut Half {
        let used_bytes = self.newer.bytes.len() + size_of_val(&self.newer.records[..]);
        if used_bytes >= HALF_BYTES {
            self.forget_older_half(index);
        }
        &mut self.newer
    }

    /// Drops the older half, and reuses it as the newer one. Does nothing if the entry at `index`
    /// already has records in the newer half, because an entry must not be split between the
    /// halves.
    #[cold]
    fn forget_older_half(&mut self, index: Index) {
        if self.newer.records.last().is_some_and(|last| last.index == index.0) {
            return;
        }

        if let Some(last_dropped) = self.older.records.last() {
            self.oldest = last_dropped.index + 1;
        }
        self.older.records.clear();
        self.older.bytes.clear();
        std::mem::swap(&mut self.older, &mut self.newer);
    }

    /// Answers a query for a page, by appending to `outcome`. Any other query gets `NotUnderstood`.
    /// `own_name` is the name of this server's state machine.
    pub(crate) fn answer(&self, own_name: &str, query: &[u8], outcome: &mut Vec<u8>) {
        match query.strip_prefix(&PAGE).map(postcard::from_bytes) {
            Some(Ok(Request { machine, from })) if machine == own_name => {
                let page = value::encode(&self.page(from));
                let page = page.expect("invariant: postcard writes numbers and bytes");
                // A query is not logged, so its outcome always has the index 0.
                Outcome::done(Index(0)).put(outcome);
                Item::Value(&page).put(outcome);
            }
            Some(Ok(_)) => Outcome::WrongMachine.put(outcome),
            _ => Outcome::NotUnderstood.put(outcome),
        }
    }

    /// Returns the page that begins at `from`.
    fn page(&self, from: Cursor) -> Page {
        if from.index < self.oldest {
            return Page::Behind { oldest: self.oldest };
        }
        let mut pieces = Vec::new();
        let mut bytes = 0;
        let available =
            [&self.older, &self.newer].into_iter().flat_map(|half| half.pieces(from.index));
        // The cursor may point into the middle of an entry, if the previous page ended there.
        for piece in available.skip_while(|piece| piece.at < from) {
            if bytes >= FULL_PAGE_BYTES {
                return Page::Pieces { pieces, is_complete: false };
            }
            bytes += PIECE_BYTES + piece.content.value_bytes();
            pieces.push(piece);
        }
        Page::Pieces { pieces, is_complete: true }
    }
}

impl Half {
    /// Returns the pieces of the entries whose index is at least `from`.
    fn pieces(&self, from: u64) -> impl Iterator<Item = Piece> {
        let first = self.records.partition_point(|record| record.index < from);
        let entries = self.records[first..].chunk_by(|left, right| left.index == right.index);

        // Number the pieces of each entry from 0, across all of the entry's records.
        entries.flat_map(|records| {
            let Record { index, time, .. } = records[0];
            let contents: Vec<_> =
                records.iter().flat_map(|record| self.contents(&record.event)).collect();
            let count = contents.len() as u64;
            (0..).zip(contents).map(move |(piece, content)| Piece {
                at: Cursor { index, piece },
                time,
                is_last_of_entry: piece + 1 == count,
                content,
            })
        })
    }

    /// Returns the contents of the pieces that an event consists of.
    fn contents(&self, event: &Event) -> Vec<Content> {
        let (entry, outcome) = match *event {
            Event::Wake => return vec![Content::Wake],
            Event::Raise(version) => return vec![Content::Raise(version)],
            Event::Request { entry_start, outcome_start, outcome_end } => (
                &self.bytes[entry_start as usize..outcome_start as usize],
                &self.bytes[outcome_start as usize..outcome_end as usize],
            ),
        };
        match (Message::parse(entry), Outcome::parse(outcome)) {
            (Some(Message::Request { commands, .. }), Some(Outcome::Done { results, .. })) => {
                executed(commands, results).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Returns the commands that have reached the state machine, each followed by its reply. This
/// omits:
///
/// - Commands whose result is `Unreadable`. Either the leader has replaced them by a placeholder,
///   because some server could not decode them, or an operator has told the servers to skip them.
/// - Commands without a result. The earlier replies had filled the outcome to its size limit, so
///   these commands were not applied, and the client proposes them in another entry.
fn executed<'a>(commands: Items<'a>, results: Items<'a>) -> impl Iterator<Item = Content> {
    let bytes_of = |item| match item {
        Item::Value(value) => Some(Bytes::copy_from_slice(value)),
        _ => None,
    };
    let pairs = commands.zip(results).enumerate();
    let pairs = pairs.filter(|(_, (_, reply))| *reply != Item::Unreadable);
    let pieces = pairs.filter_map(move |(place, (command, reply))| {
        let command = bytes_of(command)?;
        Some([Content::Command { place, command }, Content::Reply(bytes_of(reply))])
    });
    pieces.flatten()
}

impl Content {
    fn value_bytes(&self) -> usize {
        match self {
            Self::Command { command: value, .. } | Self::Reply(Some(value)) => value.len(),
            Self::Wake | Self::Raise(_) | Self::Reply(None) => 0,
        }
    }
}
