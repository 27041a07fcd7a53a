//! These functions corrupt the data on a simulated disk, as a flipped bit, a lost write or a
//! misdirected write would. They choose only places where the server can notice the corruption.
//!
//! In the log, those places are the *protected* records. A record is protected once a later record
//! states that it was fsynced. Recovery would mistake corruption in any other record for a write
//! torn by a crash. In the snapshot, the targets are the chunks of which the disk has only one
//! copy.
//!
//! `disk.below(n)` draws a random number below `n` from the disk's seeded generator.

use super::segments::{LogFiles, Record, single_copy_chunks};
use super::simulated::SimulatedDisk;
use super::{DiskFault, FileId, StorageError};
use crate::identity::Identity;

/// Returns whether the disk has any data that this fault can corrupt noticeably.
pub(super) fn can_corrupt(disk: &SimulatedDisk, identity: &Identity, fault: DiskFault) -> bool {
    if fault == DiskFault::Rot {
        return single_copy_chunks(disk, identity).is_ok_and(|chunks| !chunks.is_empty());
    }

    // A bit flip can hit any record. A lost or misdirected write needs a data record: a vote,
    // entries or a snapshot.
    let is_target =
        |(_, record): &(FileId, Record)| fault == DiskFault::Flip || record.kind.is_data();
    protected(disk, identity).is_ok_and(|records| records.iter().any(is_target))
}

/// Applies `fault` at a place where the server can notice it. Does nothing if there is no such
/// place, or if the fault is not one that corrupts data.
pub(super) fn corrupt(disk: &SimulatedDisk, identity: &Identity, fault: DiskFault) {
    let Ok(mut records) = protected(disk, identity) else { return };
    match fault {
        DiskFault::Rot => {
            for (file, record) in single_copy_chunks(disk, identity).unwrap_or_default() {
                // A record ends with at most seven bytes of padding, so the eighth byte from its
                // end still belongs to the chunk.
                disk.corrupt(file, |bytes| bytes[record.end - 8] ^= 1);
            }
        }
        DiskFault::Flip => {
            // Hit a chunk instead of a log record half of the time. There are far fewer chunks than
            // log records, so a uniform choice would rarely hit a chunk.
            let chunks = single_copy_chunks(disk, identity).unwrap_or_default();
            if !chunks.is_empty() && disk.below(2) == 0 {
                records = chunks;
            }
            if records.is_empty() {
                return;
            }

            let (file, record) = records[disk.below(records.len())];
            let bit = disk.below((record.end - record.at) * 8);
            disk.corrupt(file, |bytes| bytes[record.at + bit / 8] ^= 1 << (bit % 8));
        }
        DiskFault::Lose | DiskFault::Misdirect => {
            // Erase the last data record, as if its write had never reached its place. For a
            // misdirected write, also put the record's bytes somewhere else.
            let last = records.iter().rfind(|(_, record)| record.kind.is_data());
            let Some((file, record)) = last else { return };
            let mut erased = Vec::new();
            disk.corrupt(*file, |contents| {
                let record_bytes = &mut contents[record.at..record.end];
                erased = record_bytes.to_vec();
                // Most often, these bytes were zeros before the write.
                record_bytes.fill(0);
            });
            if fault == DiskFault::Misdirect {
                misdirect(disk, &records, (*file, record.at), &erased);
            }
        }
        _ => {}
    }
}

/// Returns the protected records: those that a later record shows to have been fsynced, so that
/// recovery cannot mistake their loss for a torn write.
fn protected(
    disk: &SimulatedDisk,
    identity: &Identity,
) -> Result<Vec<(FileId, Record)>, StorageError> {
    let mut records = Vec::new();
    let end = LogFiles::read(disk, identity)?.walk(|file, _, record| {
        records.push((file, *record));
        // Report the record as decodable, so that the walk continues.
        true
    })?;
    records.retain(|(_, record)| record.sequence <= end.synced);
    Ok(records)
}

/// Writes `bytes`, which belong at the file and offset `intended`, over a random earlier record.
/// The records after `intended` must stay intact, because recovery needs them to notice that a
/// fsynced record is missing.
fn misdirect(
    disk: &SimulatedDisk,
    records: &[(FileId, Record)],
    intended: (FileId, usize),
    bytes: &[u8],
) {
    let ends_before_intended =
        |(file, record): &&(FileId, Record)| (*file, record.at + bytes.len()) <= intended;
    let places: Vec<_> = records.iter().filter(ends_before_intended).collect();
    if places.is_empty() {
        return;
    }

    let (file, record) = places[disk.below(places.len())];
    disk.corrupt(*file, |contents| {
        let end = contents.len().min(record.at + bytes.len());
        contents[record.at..end].copy_from_slice(&bytes[..end - record.at]);
    });
}
