//! Each server keeps a history of the latest changes that it has applied, from which it answers
//! watches. The history is not part of the replicated state, and starts empty when the state is
//! restored.
//!
//! Applying an entry only copies its bytes and its outcome. They are parsed only when a client asks
//! for them. The client's query has a [`Request`] after its head, and the outcome has a [`Page`] as
//! its only item.

use bytes::Bytes;
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::value;
use crate::wire::{Item, Items, Message, Outcome};

/// How the query for a page begins.
const PAGE: [u8; 3] = [0x7f, 1, 5];
/// The history has two halves. When the newer has this many bytes, the older is forgotten.
const HALF_BYTES: usize = 8 << 20;
/// A page ends when it has this many bytes. With the largest value on top, it fits into a message.
const FULL_PAGE_BYTES: usize = 1 << 20;
/// The overhead that is counted for each piece, in addition to the bytes of its value.
const PIECE_BYTES: usize = 40;

/// A place in the history, which is the same on all servers: an entry, and one of its pieces.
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
    /// The pieces from the cursor on, and whether the server has no more.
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
    /// The reply to the command before it, unless it could not be encoded.
    Reply(Option<Bytes>),
}

pub(crate) struct History {
    /// The first entry from which on no change is missing.
    oldest: u64,
    older: Half,
    newer: Half,
}

/// The records of whole entries. Its memory is used again, so that an entry allocates nothing.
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
    /// Where the entry begins in the bytes of its half, where its outcome begins, and where that
    /// ends.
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

    /// Notes a request that was executed, and is no duplicate.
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

    #[inline]
    fn half_for(&mut self, index: Index) -> &mut Half {
        if self.newer.bytes.len() + size_of_val(&self.newer.records[..]) >= HALF_BYTES {
            self.forget_older_half(index);
        }
        &mut self.newer
    }

    /// Forgets the older half, unless this entry has begun in the newer.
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

    /// Writes the outcome of a query for a page. No other query is understood.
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

/// Returns the commands that have reached the machine, each followed by its reply. One that was
/// struck or skipped counts as unreadable, and one that was left for the next entry has no result.
fn executed<'a>(commands: Items<'a>, results: Items<'a>) -> impl Iterator<Item = Content> {
    let value = |item| match item {
        Item::Value(value) => Some(Bytes::copy_from_slice(value)),
        _ => None,
    };
    let pairs = commands.zip(results).enumerate().filter(|(_, (_, it))| *it != Item::Unreadable);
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
