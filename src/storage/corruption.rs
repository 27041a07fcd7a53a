//! These functions corrupt the data on a simulated disk, as a flipped bit, a lost write or a
//! misdirected write would. They choose only places where the server can notice the corruption.
//!
//! In the log, those places are the *protected* records: a later record states that they were
//! fsynced. Recovery would mistake corruption in any other record for a write torn by a crash.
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
    let is_target =
        |(_, record): &(FileId, Record)| fault == DiskFault::Flip || record.kind.is_data();
    protected(disk, identity).is_ok_and(|records| records.iter().any(is_target))
}

/// Corrupts a log where recovery will notice, if there is such a place. Faults that do not corrupt
/// data are ignored.
pub(super) fn corrupt(disk: &SimulatedDisk, identity: &Identity, fault: DiskFault) {
    let Ok(mut records) = protected(disk, identity) else { return };
    match fault {
        DiskFault::Rot => {
            for (file, record) in single_copy_chunks(disk, identity).unwrap_or_default() {
                // This byte belongs to the chunk: at most seven bytes of padding follow it.
                disk.corrupt(file, |bytes| bytes[record.end - 8] ^= 1);
            }
        }
        DiskFault::Flip => {
            // The snapshot has few chunks compared to the log's records, so choose a chunk half of
            // the time.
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
            // Undo the write of the last data record. A misdirected write also lands elsewhere.
            let last = records.iter().rfind(|(_, record)| record.kind.is_data());
            let Some((file, record)) = last else { return };
            let mut bytes = Vec::new();
            disk.corrupt(*file, |contents| {
                let record_bytes = &mut contents[record.at..record.end];
                bytes = record_bytes.to_vec();
                // Most often, these bytes were zeros before the write.
                record_bytes.fill(0);
            });
            if fault == DiskFault::Misdirect {
                misdirect(disk, &records, (*file, record.at), &bytes);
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
        true
    })?;
    records.retain(|(_, record)| record.sequence <= end.synced);
    Ok(records)
}

/// Writes `bytes`, which belong at the file and offset `intended`, over a random earlier record.
/// The later records stay intact, because they reveal the loss.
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
    disk.corrupt(*file, |all| {
        let end = all.len().min(record.at + bytes.len());
        all[record.at..end].copy_from_slice(&bytes[..end - record.at]);
    });
}
