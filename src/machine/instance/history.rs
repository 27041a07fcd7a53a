//! Each server keeps a history of the latest changes that it has applied, from which it answers
//! watches. The history is not part of the replicated state, and starts empty when the state is
//! restored.
//!
//! Applying an entry only copies its bytes and its outcome. They are parsed only when a client asks
//! for them, and are then split into *pieces*: a wake, a raise of the version, a command or a
//! reply.
//!
//! A client fetches the pieces a page at a time. Its query is the prefix `PAGE` followed by a
//! [`Request`], and the outcome has a [`Page`] as its only item.

use bytes::Bytes;
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::value;
use crate::wire::{Item, Items, Message, Outcome};

/// The prefix of the query for a page.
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

#[derive(Serialize, Deserialize)]
struct Request<'a> {
    machine: &'a str,
    from: Cursor,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Page {
    /// The pieces from the cursor on. `is_complete` is true if the server has no further pieces.
    Pieces { pieces: Vec<Piece>, is_complete: bool },
    /// The history begins after the cursor, at this entry.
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
        place: usize,
        command: Bytes,
    },
    /// The reply to the preceding command, or `None` if the reply could not be encoded.
    Reply(Option<Bytes>),
}

pub(crate) struct History {
    /// The index from which on the history is complete.
    oldest: u64,
    older: Half,
    newer: Half,
}

/// One half of the history. It holds only whole entries. Its buffers are reused, so that recording
/// an entry allocates nothing.
#[derive(Default)]
struct Half {
    records: Vec<Record>,
    bytes: Vec<u8>,
}

struct Record {
    index: u64,
    time: u64,
    event: Event,
}

enum Event {
    Wake,
    Raise(u32),
    /// Offsets into the `bytes` of the half: the start of the entry, the start of its outcome, and
    /// the end of the outcome.
    Request([u32; 3]),
}

/// Returns the query for a page.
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
        let start = bytes.len();
        let middle = bytes.len() + entry.len();
        bytes.extend_from_slice(entry);
        bytes.extend_from_slice(outcome);
        let event = Event::Request([start as u32, middle as u32, bytes.len() as u32]);
        records.push(Record { index: index.0, time, event });
    }

    /// Returns the half in which to record an event of this entry, after making room if necessary.
    #[inline]
    fn half_for(&mut self, index: Index) -> &mut Half {
        if self.newer.bytes.len() + size_of_val(&self.newer.records[..]) >= HALF_BYTES {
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
        self.oldest = self.older.records.last().map_or(self.oldest, |last| last.index + 1);
        self.older.records.clear();
        self.older.bytes.clear();
        std::mem::swap(&mut self.older, &mut self.newer);
    }

    /// Answers a query for a page, by appending to `outcome`. Any other query gets `NotUnderstood`.
    pub(crate) fn answer(&self, own_name: &str, query: &[u8], outcome: &mut Vec<u8>) {
        match query.strip_prefix(&PAGE).map(postcard::from_bytes) {
            Some(Ok(Request { machine, from })) if machine == own_name => {
                let page = value::encode(&self.page(from));
                let page = page.expect("invariant: postcard writes numbers and bytes");
                Outcome::done(Index(0)).put(outcome);
                Item::Value(&page).put(outcome);
            }
            Some(Ok(_)) => Outcome::WrongMachine.put(outcome),
            _ => Outcome::NotUnderstood.put(outcome),
        }
    }

    fn page(&self, from: Cursor) -> Page {
        if from.index < self.oldest {
            return Page::Behind { oldest: self.oldest };
        }
        let mut pieces = Vec::new();
        let mut bytes = 0;
        let all = [&self.older, &self.newer].into_iter().flat_map(|it| it.pieces(from.index));
        for piece in all.skip_while(|piece| piece.at < from) {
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
    /// Returns the pieces of the entries from this one on.
    fn pieces(&self, from: u64) -> impl Iterator<Item = Piece> {
        let records = &self.records[self.records.partition_point(|it| it.index < from)..];
        records.chunk_by(|one, other| one.index == other.index).flat_map(|records| {
            let Record { index, time, .. } = records[0];
            let contents: Vec<_> = records.iter().flat_map(|it| self.contents(&it.event)).collect();
            let count = contents.len() as u64;
            (0..).zip(contents).map(move |(piece, content)| Piece {
                at: Cursor { index, piece },
                time,
                is_last_of_entry: piece + 1 == count,
                content,
            })
        })
    }

    fn contents(&self, event: &Event) -> Vec<Content> {
        let [start, middle, end] = match *event {
            Event::Wake => return vec![Content::Wake],
            Event::Raise(version) => return vec![Content::Raise(version)],
            Event::Request(bounds) => bounds.map(|it| it as usize),
        };
        let entry = &self.bytes[start..middle];
        let outcome = &self.bytes[middle..end];
        match (Message::parse(entry), Outcome::parse(outcome)) {
            (Some(Message::Request { commands, .. }), Some(Outcome::Done { results, .. })) => {
                executed(commands, results).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Returns the commands that have reached the state machine, each followed by its reply. This omits
/// commands that the leader blanked out or that were skipped, whose result is `Unreadable`, and
/// commands that were deferred to the next entry, which have no result.
fn executed<'a>(commands: Items<'a>, results: Items<'a>) -> impl Iterator<Item = Content> {
    let value = |item| match item {
        Item::Value(value) => Some(Bytes::copy_from_slice(value)),
        _ => None,
    };
    let pairs = commands.zip(results).enumerate();
    let pairs = pairs.filter(|(_, (_, reply))| *reply != Item::Unreadable);
    let pieces = pairs.filter_map(move |(place, (command, reply))| {
        Some([Content::Command { place, command: value(command)? }, Content::Reply(value(reply))])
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
