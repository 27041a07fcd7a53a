//! The journal is the file `applied/hashes-1`. For each of a node's latest commands, it keeps a
//! *mark*: the hashes of the state after that command. When the node restarts and replays its log,
//! it must reproduce these marks before it serves clients.
//!
//! A mark has up to two hashes. The *running hash* is cheap, and is always present. The hash of the
//! whole state is slow to compute, so it may be missing.
//!
//! The file is a ring of 32,768 slots, and the entry at index `i` has slot `i % 32768`. A slot is
//! four little-endian 64-bit numbers: the index, the running hash, the hash of the whole state or
//! else 0, and a checksum of these three. The checksum detects torn writes, and a corrupted slot
//! counts as empty.
//!
//! A slot is written before the node replies to the command, so the slot survives `kill -9`. The
//! file is fsynced only once a second, so a power failure may lose the marks of the last second.
//! Those commands can then be verified only against other nodes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use jangada_files::internal::checksum;
use jangada_storage::internal::{Access, DataPath, VolumeFile};
use serde::{Deserialize, Serialize};

/// The name of the journal's file, which ends with the number of its format.
const FILE: &str = "hashes-1";
/// The file that a salvage leaves behind. A salvage creates a new cluster from the data directory
/// of one server, and may lose the latest entries. The file contains the index of the last entry
/// that was saved.
const SALVAGED: &str = "salvaged";
/// The file that replaces `salvaged` at the first start after a salvage.
///
/// A state machine may use `Context::index` as a unique number. The entries that the salvage has
/// lost may have used some numbers already, so the leader makes `Context::index` jump past them.
/// This file exists until that jump has happened.
const RENUMBER: &str = "renumber-1";
const SLOTS: u64 = 1 << 15;
const SLOT_BYTES: usize = 32;
const FILE_BYTES: usize = SLOTS as usize * SLOT_BYTES;

/// The hashes of a state after one entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) index: u64,
    /// The running hash, which is cheap, and which servers compare routinely. It covers the last
    /// replies, and the state as of a recent entry.
    pub(super) running: u64,
    /// The hash of the whole state, or `None` if the time budget for hashing did not allow it.
    pub(super) whole: Option<u64>,
}

/// The open journal file.
pub(super) struct Journal(Box<dyn VolumeFile>);

impl Journal {
    /// Opens or creates the journal in `folder`, and returns it with its marks, by index.
    pub(super) fn open(folder: &DataPath) -> io::Result<(Self, BTreeMap<u64, Mark>)> {
        let path = folder.join(FILE);
        let mut bytes = Vec::new();
        let file = match path.open_file(Access::Write) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                path.open_file(Access::CreateNew).and_then(|_| path.open_file(Access::Write))?
            }
            opened => opened?,
        };
        file.read_at(0, FILE_BYTES, &mut bytes)?;

        // Allocate the whole file now, so that no mark is lost if the disk fills up later. If the
        // disk is full already, the write of a mark reports that.
        let _ = file.write_at(bytes.len() as u64, &vec![0; FILE_BYTES - bytes.len()]);

        let marks = bytes.as_chunks().0.iter().filter_map(Mark::decode);
        Ok((Self(file), marks.map(|mark| (mark.index, mark)).collect()))
    }

    /// Writes a mark to its slot, without fsync.
    pub(super) fn write(&self, mark: Mark) -> io::Result<()> {
        self.0.write_at(offset_of(mark.index), &mark.encode())
    }

    /// Returns the mark of an entry, if the journal has it.
    pub(super) fn read(&self, index: u64) -> Option<Mark> {
        let mut slot = Vec::new();
        self.0.read_at(offset_of(index), SLOT_BYTES, &mut slot).ok()?;
        Mark::decode(slot.first_chunk()?).filter(|mark| mark.index == index)
    }

    /// Durably drops the marks of all entries after `last`.
    pub(super) fn truncate(folder: &DataPath, last: u64) -> io::Result<()> {
        let (Self(file), marks) = Self::open(folder)?;
        for index in marks.into_keys().filter(|index| *index > last) {
            file.write_at(offset_of(index), &[0; SLOT_BYTES])?;
        }
        file.sync_data()
    }

    /// If the data directory comes from a salvage, drops the marks of the entries that were lost,
    /// and returns the index of the last entry that was saved. Later starts get the same index,
    /// until [`forget_salvage`](Self::forget_salvage) is called. Otherwise returns `None`.
    pub(super) fn finish_salvage(folder: &DataPath) -> io::Result<Option<u64>> {
        let read_index = |name| match folder.join(name).read_to_string() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => text?.trim().parse().map(Some).map_err(io::Error::other),
        };
        // Remove `SALVAGED` last, so that a start after a crash repeats these steps.
        if let Some(last) = read_index(SALVAGED)? {
            Self::truncate(folder, last)?;
            folder.join(RENUMBER).replace(&format!("{last}\n"))?;
            folder.sync_dir()?;
            folder.join(SALVAGED).remove_file()?;
            folder.sync_dir()?;
        }
        read_index(RENUMBER)
    }

    /// Removes the `RENUMBER` file, after `Context::index` has jumped past the numbers of the lost
    /// entries. If the removal fails, the index jumps once more after a restart, which is harmless.
    pub(super) fn forget_salvage(folder: &DataPath) {
        let _ = folder.join(RENUMBER).remove_file();
    }

    /// Makes the journal in a folder durable.
    pub(super) fn sync(folder: &DataPath) -> io::Result<()> {
        folder.join(FILE).open_file(Access::Read)?.sync_data()
    }
}

/// Returns the position in the file of the slot for the entry at `index`.
fn offset_of(index: u64) -> u64 {
    index % SLOTS * SLOT_BYTES as u64
}

impl Mark {
    /// Returns whether two marks of the same entry show that the states differ.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let wholes_differ = match (self.whole, other.whole) {
            (Some(own), Some(theirs)) => own != theirs,
            _ => false,
        };
        self.running != other.running || wholes_differ
    }

    fn encode(self) -> [u8; SLOT_BYTES] {
        let mut slot = [0; SLOT_BYTES];
        let numbers = [self.index, self.running, self.whole.unwrap_or(0)].map(u64::to_le_bytes);
        // The three numbers take 24 bytes, and their checksum takes the remaining 8.
        slot[..24].copy_from_slice(numbers.as_flattened());
        slot[24..].copy_from_slice(&checksum::of(numbers.as_flattened()).to_le_bytes());
        slot
    }

    /// Decodes a slot. Returns `None` if the slot is empty or corrupted.
    fn decode(slot: &[u8; SLOT_BYTES]) -> Option<Self> {
        let [index, running, whole, _checksum] =
            std::array::from_fn(|field| u64::from_le_bytes(slot.as_chunks().0[field]));
        let mark = Self { index, running, whole: Some(whole).filter(|it| *it != 0) };
        // Encoding the mark again verifies the checksum.
        (index > 0 && mark.encode() == *slot).then_some(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_latest_marks_and_ignores_corrupted_ones() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = DataPath::real(temporary.path());
        let mark =
            |index| Mark { index, running: 7 * index, whole: (index % 2 == 0).then_some(index) };
        let (journal, marks) = Journal::open(&folder).unwrap();
        assert!(marks.is_empty());
        for index in [1, 2, 3, 4, SLOTS + 2] {
            journal.write(mark(index)).unwrap();
        }
        journal.0.write_at(3 * SLOT_BYTES as u64 + 20, &[1]).unwrap();
        let marks: Vec<_> = Journal::open(&folder).unwrap().1.into_values().collect();
        assert_eq!(marks, [1, 4, SLOTS + 2].map(mark));

        std::fs::write(folder.path().join(SALVAGED), "4\n").unwrap();
        Journal::finish_salvage(&folder).unwrap();
        journal.write(mark(5)).unwrap();
        Journal::finish_salvage(&folder).unwrap();
        assert!(Journal::open(&folder).unwrap().1.into_keys().eq([1, 4, 5]));
    }
}
