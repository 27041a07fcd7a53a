//! The log consists of [`Entry`] values, which are stored and sent in shared batches ([`Entries`]).
//! The [`Node`](super::Node) never touches a payload: it refers to entries by index, and the
//! driver, which is the code that runs the node, stores them. Section numbers refer to the Raft
//! paper.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use super::{Configuration, Term};

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Payload {
    /// An empty entry. A new leader appends one first, which lets it commit the entries of earlier
    /// terms (section 8).
    NoOp,
    /// The members of the cluster from this entry on (section 6). Every server uses the latest
    /// configuration in its log, committed or not.
    Configuration(Arc<Configuration>),
    /// A command for the state machine, opaque to the protocol.
    Command(Bytes),
}

/// A log entry (section 5.3). Its index is its position in the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: Term,
    /// The content.
    pub payload: Payload,
}

/// The metadata of an entry, which is all that the protocol needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntryMeta {
    /// The term of the leader that created it.
    pub term: Term,
    /// The payload's size in bytes.
    pub bytes: u32,
    /// The configuration, if the entry carries one.
    pub configuration: Option<Arc<Configuration>>,
}

/// A batch of consecutive entries. Cloning or slicing it copies no entry, because it only refers to
/// reference-counted blocks. The leader's batch, the messages that carry it, and all logs in the
/// same process that store it share these blocks.
#[derive(Clone, Default)]
pub struct Entries {
    slices: SmallVec<[Slice; 1]>,
}

/// The entries `from..to` of a shared block.
#[derive(Clone)]
struct Slice {
    block: Arc<[Entry]>,
    from: u32,
    to: u32,
}

impl Entry {
    /// The entry without its payload.
    pub fn meta(&self) -> EntryMeta {
        let configuration = match &self.payload {
            Payload::Configuration(configuration) => Some(configuration.clone()),
            Payload::NoOp | Payload::Command(_) => None,
        };
        let bytes = u32::try_from(self.bytes()).unwrap_or(u32::MAX);
        EntryMeta { term: self.term, bytes, configuration }
    }

    /// Returns the size of the command in bytes. A no-op or a configuration counts as 0.
    pub fn bytes(&self) -> u64 {
        match &self.payload {
            Payload::Command(command) => command.len() as u64,
            Payload::NoOp | Payload::Configuration(_) => 0,
        }
    }
}

impl EntryMeta {
    /// Creates the metadata of a command or a no-op whose payload has this many bytes.
    pub fn new(term: Term, bytes: u32) -> Self {
        Self { term, bytes, configuration: None }
    }
}

impl Slice {
    fn entries(&self) -> &[Entry] {
        &self.block[self.from as usize..self.to as usize]
    }

    fn len(&self) -> usize {
        (self.to - self.from) as usize
    }

    /// Returns the entries `start..end`, counted from the start of this slice. They must exist.
    fn part(&self, start: usize, end: usize) -> Slice {
        let from = self.from + start as u32;
        let to = self.from + end as u32;
        Slice { block: self.block.clone(), from, to }
    }
}

impl Entries {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.slices.iter().map(Slice::len).sum()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// The entries in order.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.slices.iter().flat_map(Slice::entries)
    }

    /// The size of all payloads in bytes.
    pub fn bytes(&self) -> u64 {
        let slice_bytes = |slice: &Slice| slice.entries().iter().map(Entry::bytes).sum::<u64>();
        self.slices.iter().map(slice_bytes).sum()
    }

    /// The last entry.
    pub fn last(&self) -> Option<&Entry> {
        self.slices.last().and_then(|slice| slice.entries().last())
    }

    /// Returns the entries `start..end`. Any part of the range beyond the last entry is ignored.
    pub fn slice(&self, start: usize, end: usize) -> Entries {
        let mut result = Entries::default();
        // The position in the whole batch at which the current slice begins.
        let mut slice_start = 0;
        for slice in &self.slices {
            // Intersect the requested range with the range that this slice covers.
            let from = start.max(slice_start);
            let to = end.min(slice_start + slice.len());
            if from < to {
                result.slices.push(slice.part(from - slice_start, to - slice_start));
            }
            slice_start += slice.len();
        }
        result
    }

    /// Appends the entries of `other`.
    pub fn extend(&mut self, other: Entries) {
        if self.slices.is_empty() {
            self.slices = other.slices;
        } else {
            for slice in other.slices {
                self.slices.push(slice);
            }
        }
    }
}

/// Two batches are equal if they have the same entries, however those are divided into blocks.
impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Entries {}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Self {
        entries.into_iter().collect()
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        // Collects directly into the shared block if the length is known.
        let block: Arc<[Entry]> = entries.into_iter().collect();
        if block.is_empty() {
            return Self::default();
        }
        let to = u32::try_from(block.len()).expect("invariant: a batch holds less than 2^32");
        Self { slices: smallvec![Slice { block, from: 0, to }] }
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an entry whose command has this many bytes.
    fn entry(bytes: usize) -> Entry {
        Entry { term: Term(1), payload: Payload::Command(vec![0; bytes].into()) }
    }

    fn assert_holds(batch: &Entries, expected: &[Entry]) {
        assert_eq!(batch.iter().cloned().collect::<Vec<_>>(), expected);
        assert_eq!(batch.len(), expected.len());
        assert_eq!(batch.is_empty(), expected.is_empty());
        assert_eq!(batch.last(), expected.last());
        assert_eq!(batch.bytes(), expected.iter().map(Entry::bytes).sum());
        assert_eq!(format!("{batch:?}"), format!("{expected:?}"));
    }

    #[test]
    fn only_commands_have_a_size() {
        assert_eq!(entry(7).meta(), EntryMeta::new(Term(1), 7));
        assert_eq!(Entry { term: Term(1), payload: Payload::NoOp }.bytes(), 0);
    }

    #[test]
    fn every_slice_of_a_batch_of_several_blocks_has_its_entries() {
        let all: Vec<Entry> = (1..=9).map(entry).collect();
        let mut batch = Entries::default();
        for block in all.chunks(3) {
            batch.extend(block.to_vec().into());
        }

        // The outer slice begins and ends within a block.
        let outer = batch.slice(1, 8);
        let expected = &all[1..8];
        for start in 0..=expected.len() {
            for end in start..=expected.len() {
                assert_holds(&outer.slice(start, end), &expected[start..end]);
            }
            assert_holds(&outer.slice(start, 100), &expected[start..]);
        }
    }

    #[test]
    fn equality_does_not_depend_on_the_blocks() {
        let mut joined = Entries::from(vec![entry(1)]);
        joined.extend(vec![entry(2)].into());
        assert_eq!(joined, vec![entry(1), entry(2)].into());
        assert_ne!(joined, vec![entry(1), entry(3)].into());
    }
}
