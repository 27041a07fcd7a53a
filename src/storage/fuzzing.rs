//! This fuzz target runs the recovery of the segment log on arbitrary bytes. Both `tests/fuzz/` and
//! the property tests call it.

use bytes::Bytes;
use jangada_raft::{
    ChunkId, Configuration, Entries, Entry, Index, Payload, PersistentState, Position, ServerId,
    SnapshotMeta, Term, Time,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use crate::disk::{Change, Disk, DiskFiles, Outcome};
use crate::identity::Identity;
use crate::lists::list_id;
use crate::segments::record::{CrcSeed, HEADER_BYTES, RecordKind};
use crate::segments::summary::summarize;
use crate::segments::{Options, SegmentLog, record};
use crate::simulated::SimulatedDisk;
use crate::{FileId, Snapshot, Storage};

/// Tiny segments and packs, so that a few records fill several files.
const SMALL: Options = Options {
    segment_bytes: 1024,
    backlog_bytes: 1 << 20,
    pack_bytes: 512,
    unreferenced_bytes: 1 << 20,
    cached_bytes: 0,
    shares_payloads: true,
    list_length: 3,
    salt: 0,
};

/// Builds a log from the fuzzer's input, and runs recovery on it.
///
/// The first byte of `data` selects the kind of log. If it is even, the log is an intact sample
/// with some bytes changed. If it is odd, the log has records with valid checksums and arbitrary
/// contents.
///
/// Recovery must either refuse the log, or find what was written
/// up to some record and continue from there. It must never panic.
pub fn log_recovery(data: &[u8]) {
    match data.split_first() {
        Some((mode, edits)) if mode % 2 == 0 => recover_edited_log(edits),
        Some((_, records)) => recover_arbitrary_records(records),
        None => {}
    }
}

fn identity() -> Identity {
    Identity { cluster: Uuid::from_u128(7), server: ServerId(2) }
}

/// Returns the initial Raft state of a member of a new cluster of three.
fn founding() -> PersistentState {
    PersistentState::founding(Configuration::new([1, 2, 3].map(ServerId)))
}

/// Returns a disk with a new, empty log.
fn formatted() -> SimulatedDisk {
    let mut disk = SimulatedDisk::new(ChaCha8Rng::seed_from_u64(1));
    let made = SegmentLog::format(&mut disk, &identity(), &founding(), SMALL);
    made.expect("invariant: nothing is wrong with the disk");
    disk
}

/// Returns an intact log with everything in it: several segments, replaced entries, and a snapshot
/// with chunks and a list.
fn sample_log() -> SimulatedDisk {
    let disk = formatted();
    let log = SegmentLog::open(disk.clone(), identity(), SMALL);
    let mut log = log.expect("invariant: it was made a moment ago");

    // Write a vote and some entries. The second append replaces the entries 19 and 20.
    log.save_vote(Term(1), Some(ServerId(2)));
    log.append(Index(1), (1..=20).map(command).collect());
    log.append(Index(19), (19..=24).map(command).collect());

    // Store a chunk, and a list that refers to that chunk.
    let bytes = Bytes::from_static(&[7; 300]);
    let id = ChunkId(*blake3::hash(&bytes).as_bytes());
    log.put_chunk(id, bytes);
    let list = list_id(&id.0);
    log.put_chunk(list, Bytes::copy_from_slice(&id.0));
    log.flush(Time::default());

    // Save a snapshot of both, and compact a part of the log that it covers.
    let last_included = Position::new(Term(1), Index(12));
    let meta = SnapshotMeta { last_included, ..founding().snapshot };
    log.save_snapshot(Snapshot { meta, chunks: [id, list].into() }, true);
    log.compact(Index(10));

    // Append more entries, with an fsync after each.
    for index in 25..=40 {
        log.append(Index(index), vec![command(index)].into());
        log.flush(Time::default());
    }
    disk
}

/// Returns the entry that the fuzz target writes at `index`. It depends only on the index, so a
/// recovered entry can be compared with it.
fn command(index: u64) -> Entry {
    Entry { term: Term(1), payload: Payload::Command(Bytes::from(vec![index as u8; 40])) }
}

/// Recovers a log that was intact before some edits. Each edit is four bytes: the file, the offset
/// (two bytes), and the new value of the byte at that offset.
fn recover_edited_log(edits: &[u8]) {
    let disk = sample_log();
    let files = disk.files().expect("invariant: nothing is wrong with the disk");
    let (edits, _) = edits.as_chunks::<4>();
    for &[file, high, low, byte] in edits {
        let at = usize::from(u16::from_be_bytes([high, low]));
        disk.corrupt(files[usize::from(file) % files.len()], |bytes| {
            let at = at % bytes.len();
            bytes[at] = byte;
        });
    }

    // Neither an inspection nor recovery may panic, but recovery may refuse the log.
    let _ = summarize(&disk, &identity(), &SMALL, |_| {});
    let Ok(log) = SegmentLog::open(disk, identity(), SMALL) else { return };

    // Every recovered entry must be one that was written. The last entries may be missing, because
    // corruption there looks like a torn write.
    let base = log.load().persistent.base.index;
    let entries = log.read(base, Index(u64::MAX), u64::MAX);
    for (entry, index) in entries.iter().zip(base.0 + 1..) {
        assert_eq!(*entry, command(index), "nothing is made up");
    }
}

/// Recovers from records with valid checksums. In `data`, each record is a byte for its kind, a
/// byte for its lag, a byte for its length, and its payload.
///
/// Every record in a log names the last record that was fsynced before it. The *lag* says how far
/// back that is: record 7 with a lag of 2 names record 5.
fn recover_arbitrary_records(mut data: &[u8]) {
    let mut disk = formatted();
    let file = FileId::Log(1);
    let bytes = disk.read(file).expect("invariant: it was made a moment ago");
    let crc_seed = CrcSeed::new(&identity(), file);

    // Formatting wrote the segment's header and one more record. Continue after these two.
    let initial_record = record::Record::read(&bytes, HEADER_BYTES, crc_seed);
    let mut at = initial_record.expect("invariant: it was made a moment ago").end as u64;
    let mut sequence = 2;

    // Append the fuzzer's records to a fresh log, as far as they fit into its first segment.
    while let [kind, lag, length, rest @ ..] = data {
        let (payload, remaining) = rest.split_at(rest.len().min(usize::from(*length)));
        data = remaining;

        let kinds = [
            RecordKind::Vote,
            RecordKind::Entries,
            RecordKind::SyncMark,
            RecordKind::Snapshot,
            RecordKind::Header,
        ];
        sequence += 1;
        let synced = sequence - u64::from(*lag).clamp(1, sequence);
        // The record's head has its kind, its sequence number and the last fsynced record. The lag
        // above is clamped, because a record with a lag of 0 is invalid.
        let head = (kinds[usize::from(*kind) % kinds.len()], sequence, synced);
        let mut bytes = Vec::new();
        record::write(&mut bytes, crc_seed, at, head, |out| out.extend(payload));
        if at as usize + bytes.len() > SMALL.segment_bytes as usize {
            break;
        }

        let next = at + bytes.len() as u64;
        disk.submit(vec![Change::Write { file, at, bytes: bytes.into() }], Time::default());
        assert!(matches!(disk.wait(), Outcome::Done));
        at = next;
    }

    // Recovery may refuse the log, but must not panic.
    let _ = summarize(&disk, &identity(), &SMALL, |_| {});
    let Ok(mut log) = SegmentLog::open(disk.clone(), identity(), SMALL) else { return };
    let before = log.load().persistent;
    let last = Index(before.base.index.0.saturating_add(before.log.len() as u64));
    // The fuzzer can choose any index. Stop if it is so large that appending could overflow it.
    if last.0 > u64::MAX / 2 {
        return;
    }

    // A log that was accepted must take a new entry, and still have it after a restart.
    let next: Entries = vec![command(last.0 + 1)].into();
    log.append(last.next(), next.clone());
    log.flush(Time::default());
    let reopened = SegmentLog::open(disk, identity(), SMALL).expect("it goes on from there");
    let after = reopened.load().persistent;
    assert_eq!((after.current_term, after.snapshot), (before.current_term, before.snapshot));
    assert_eq!(reopened.read(last, Index(u64::MAX), u64::MAX), next);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

        #[test]
        #[ignore = "slow: scripts/check slow_tests"]
        fn no_bytes_make_recovery_panic(data in proptest::collection::vec(any::<u8>(), 0..400)) {
            log_recovery(&data);
        }

        /// Payloads that are almost valid.
        #[test]
        fn recovery_never_panics_on_plausible_records(
            records in proptest::collection::vec(
                (0u8..5, 0u8..4, proptest::collection::vec(0u64..4, 0..8), 0usize..9),
                0..8,
            )
        ) {
            let mut data = vec![1];
            for (kind, lag, numbers, cut) in records {
                let payload: Vec<u8> = numbers.iter().flat_map(|it| it.to_le_bytes()).collect();
                let payload = &payload[..payload.len().saturating_sub(cut)];
                data.extend([kind, lag, payload.len() as u8]);
                data.extend(payload);
            }
            log_recovery(&data);
        }
    }

    #[test]
    fn unmodified_log_recovers_completely() {
        let log = SegmentLog::open(sample_log(), identity(), SMALL).unwrap();
        let kept = log.load().persistent;
        assert_eq!(kept.base.index.0 + kept.log.len() as u64, 40);
        assert!(kept.base.index > Index(0) && log.snapshot().is_some());
        log_recovery(&[0]);
        log_recovery(&[1]);
    }
}
