//! [`PayloadIndex`] finds where a large payload is on the disk, given its address in memory. It
//! lets a snapshot refer to bytes in the log instead of copying them.
//!
//! The state machine keeps the content of files as slices of the log's own buffers. When such a
//! slice becomes a chunk of a snapshot, its bytes are on the disk already and need not be written
//! again, provided that their location is known. The index keeps every payload in it alive, so the
//! allocator cannot reuse an indexed address for other bytes.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use jangada_raft::{Entries, Index, Payload};

use super::payload::{MIN_UNCOPIED, payload_offsets};
use crate::memory_log::LARGE_PAYLOAD_BYTES;

/// The large payloads of the log.
#[derive(Default)]
pub(super) struct PayloadIndex {
    /// The payloads, by the address of their first byte.
    by_address: BTreeMap<usize, StoredPayload>,
    /// The indexed entries in order.
    order: VecDeque<Indexed>,
    /// The running total of the sizes of the *uncopied* payloads: those of at least
    /// [`MIN_UNCOPIED`] bytes, which the log writes without copying them. Compaction does not
    /// reduce the total, so only the difference between two of its values has a meaning.
    uncopied: u64,
}

/// An entry with a large payload.
#[derive(Clone, Copy)]
struct Indexed {
    index: Index,
    address: usize,
    /// The value of the running total `PayloadIndex::uncopied` before this entry was added.
    uncopied_before: u64,
}

/// A payload on the disk.
struct StoredPayload {
    index: Index,
    payload: Bytes,
    location: LogLocation,
}

/// Where some bytes are in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogLocation {
    pub(super) segment: u64,
    /// The offset of the first byte.
    pub(super) at: u64,
    /// The sequence number of the record that contains the bytes, which are durable when that
    /// record is.
    pub(super) sequence: u64,
}

impl PayloadIndex {
    /// Indexes the large payloads of `entries`, which replace all entries from `first` on. `record`
    /// is the location of the log record that contains them.
    pub(super) fn append(&mut self, first: Index, entries: &Entries, record: LogLocation) {
        // Forget the entries that are replaced.
        while let Some(last) = self.order.back().copied()
            && last.index >= first
        {
            self.order.pop_back();
            self.uncopied = last.uncopied_before;
            self.forget(last);
        }

        let numbered_entries = (first.0..).zip(entries.iter());
        for ((index, entry), offset) in numbered_entries.zip(payload_offsets(entries)) {
            let Payload::Command(bytes) = &entry.payload else { continue };
            if bytes.len() >= LARGE_PAYLOAD_BYTES {
                let index = Index(index);
                let address = bytes.as_ptr() as usize;
                let location = LogLocation { at: record.at + offset as u64, ..record };
                let stored = StoredPayload { index, payload: bytes.clone(), location };
                self.by_address.insert(address, stored);
                self.order.push_back(Indexed { index, address, uncopied_before: self.uncopied });
                if bytes.len() >= MIN_UNCOPIED {
                    self.uncopied += bytes.len() as u64;
                }
            }
        }
    }

    /// Forgets the payloads of the entries up to `to`.
    pub(super) fn compact(&mut self, to: Index) {
        while let Some(first) = self.order.front().copied()
            && first.index <= to
        {
            self.order.pop_front();
            self.forget(first);
        }
    }

    /// Returns the total size of the payloads of at least [`MIN_UNCOPIED`] bytes, in the entries
    /// from `first` on. The log adds this to the size limit of its cache of entries: the index
    /// keeps these payloads alive anyway, so evicting their entries would free nothing.
    pub(super) fn uncopied_bytes_from(&self, first: Index) -> u64 {
        let place = self.order.partition_point(|entry| entry.index < first);
        self.order.get(place).map_or(0, |entry| self.uncopied - entry.uncopied_before)
    }

    /// Returns the location of these bytes, if they are large and part of an indexed payload.
    pub(super) fn find(&self, bytes: &Bytes) -> Option<LogLocation> {
        let address = bytes.as_ptr() as usize;
        // Look at the payload that begins closest to this address, at or before it.
        let (start, stored) = self.by_address.range(..=address).next_back()?;
        let offset = address - start;
        if bytes.len() < LARGE_PAYLOAD_BYTES || offset + bytes.len() > stored.payload.len() {
            return None;
        }
        Some(LogLocation { at: stored.location.at + offset as u64, ..stored.location })
    }

    /// Removes the payload of an entry, unless a later entry has a payload at the same address.
    fn forget(&mut self, Indexed { index, address, .. }: Indexed) {
        if self.by_address.get(&address).is_some_and(|stored| stored.index == index) {
            self.by_address.remove(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::{Entry, Term};

    fn entries(payloads: &[&Bytes]) -> Entries {
        let entry = |bytes: &&Bytes| Payload::Command((*bytes).clone());
        payloads.iter().map(|bytes| Entry { term: Term(1), payload: entry(bytes) }).collect()
    }

    fn large(byte: u8) -> Bytes {
        vec![byte; LARGE_PAYLOAD_BYTES + 100].into()
    }

    #[test]
    fn finds_slice_of_payload() {
        let one = large(1);
        let other = large(2);
        let small = Bytes::from(vec![3; LARGE_PAYLOAD_BYTES - 1]);
        let mut payloads = PayloadIndex::default();
        let record = LogLocation { segment: 7, at: 1000, sequence: 5 };
        payloads.append(Index(1), &entries(&[&one, &small, &other]), record);
        let place = |bytes: &Bytes| payloads.find(bytes).map(|location| location.at);
        // The head of the record has 24 bytes, that of the entries 16, and that of each entry 16.
        let first = 1000 + 24 + 16 + 16;
        let behind = first + (one.len() + 16 + small.len() + 16) as u64;
        assert_eq!(place(&one), Some(first));
        assert_eq!(place(&one.slice(60..)), Some(first + 60));
        assert_eq!(place(&other.slice(..LARGE_PAYLOAD_BYTES)), Some(behind));
        assert_eq!(place(&one.slice(101..)), None, "too small");
        assert_eq!((place(&small), place(&large(1))), (None, None));
    }

    #[test]
    fn forgets_replaced_and_compacted_payloads() {
        let all: Vec<_> = (0..4).map(large).collect();
        let mut payloads = PayloadIndex::default();
        let location = |segment| LogLocation { segment, at: 0, sequence: segment };
        payloads.append(Index(1), &entries(&[&all[0], &all[1], &all[2]]), location(1));
        payloads.append(Index(2), &entries(&[&all[3], &all[1]]), location(2));
        let segment = |payloads: &PayloadIndex, number: usize| {
            payloads.find(&all[number]).map(|location| location.segment)
        };
        let found =
            |payloads: &PayloadIndex| (0..4).map(|it| segment(payloads, it)).collect::<Vec<_>>();
        assert_eq!(found(&payloads), [Some(1), Some(2), None, Some(2)]);
        payloads.compact(Index(2));
        assert_eq!(found(&payloads), [None, Some(2), None, None]);
        // The same bytes in another entry.
        payloads.append(Index(4), &entries(&[&all[1]]), location(3));
        payloads.compact(Index(3));
        assert_eq!(found(&payloads), [None, Some(3), None, None]);
    }
}
