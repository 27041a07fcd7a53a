//! These tests check how the segment log saves and recovers snapshots and their chunks, and how
//! much space they take.

use jangada_raft::SnapshotMeta;

use super::*;
use crate::disk::bytes_written;

pub(super) fn chunk(text: &str) -> (ChunkId, Bytes) {
    let id = ChunkId(*blake3::hash(text.as_bytes()).as_bytes());
    (id, Bytes::copy_from_slice(text.as_bytes()))
}

pub(super) fn put(log: &mut Log, text: &str) -> ChunkWrite {
    let (id, bytes) = chunk(text);
    log.put_chunk(id, bytes)
}

/// A snapshot of these chunks, with a configuration of its own.
pub(super) fn snapshot(index: u64, term: u64, texts: &[&str]) -> Snapshot {
    let meta = SnapshotMeta {
        last_included: Position::new(Term(term), Index(index)),
        configuration: members(index % 5 + 1),
        configured_at: Index(index / 2),
    };
    Snapshot { meta, chunks: texts.iter().map(|text| chunk(text).0).collect() }
}

fn has(log: &Log, text: &str) -> bool {
    let (id, bytes) = chunk(text);
    assert_eq!(log.has_chunk(&id), log.chunk(&id).is_some());
    assert_eq!(log.chunk_range(&id, 1..3), log.chunk(&id).map(|kept| kept.slice(1..3)));
    log.chunk(&id).is_some_and(|kept| kept == bytes)
}

/// A log of `count` entries with a snapshot of all but the last, all durable.
fn with_snapshot(count: u64, texts: &[&str]) -> Log {
    let mut log = new_log();
    extend(&mut log, count);
    save(&mut log, count - 1, texts);
    log
}

pub(super) fn extend(log: &mut Log, count: u64) {
    for _ in 0..count {
        let next = log.log.last.index.next();
        log.append(next, entries(1, &[&format!("this is entry {next}")]));
    }
    log.flush(ms(0));
}

pub(super) fn save(log: &mut Log, index: u64, texts: &[&str]) {
    for text in texts {
        put(log, text);
    }
    log.flush(ms(0));
    log.save_snapshot(snapshot(index, 1, texts), true);
    log.flush(ms(0));
}

fn packs(log: &Log) -> Vec<FileId> {
    log.disk.files.keys().copied().filter(|file| matches!(file, FileId::Pack(_))).collect()
}

pub(super) fn segments(log: &Log) -> usize {
    log.disk.files.len() - packs(log).len()
}

#[test]
fn reopened_log_has_snapshot_and_tail() {
    let mut log = with_snapshot(9, &["hold", "deck", "hold"]);
    log.compact(Index(5));
    log.flush(ms(1));
    let mut again = reopened(&log).unwrap();
    assert_eq!(again.snapshot(), Some(snapshot(8, 1, &["hold", "deck", "hold"])));
    let kept = again.load().persistent;
    assert_eq!(kept.snapshot, again.snapshot().unwrap().meta);
    assert!(kept.base.index <= Index(5) && again.log.last.index == Index(9));
    assert!(has(&again, "hold") && has(&again, "deck"));
    assert_eq!(packs(&log).len(), 1, "what is the same is kept once");
    assert!(again.read(Index(0), Index(9), u64::MAX).is_empty(), "not from so far back");
    again.compact(Index(8));
    assert_eq!(again.read(Index(8), Index(9), u64::MAX).len(), 1);
    assert!(again.read(Index(7), Index(9), u64::MAX).is_empty());
}

/// A pack ends with zeros, too.
#[test]
fn chunk_with_trailing_zeros_is_recovered() {
    let zeros = "hold\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    let again = reopened(&with_snapshot(9, &["deck", zeros])).unwrap();
    assert!(has(&again, "deck") && has(&again, zeros));
}

/// A snapshot from a leader replaces the whole log.
#[test]
fn a_snapshot_that_is_installed_replaces_the_log() {
    let mut log = with_snapshot(9, &["hold"]);
    log.save_vote(Term(6), None);
    put(&mut log, "cargo");
    log.flush(ms(0));
    let write = log.save_snapshot(snapshot(20, 5, &["hold", "cargo"]), false);
    log.flush(ms(0));
    let durable = Durable { write, term: Term(6), last: Index(20), chunks: ChunkWrite(2) };
    assert_eq!(log.durable(ms(0)), Ok(durable));
    let mut again = reopened(&log).unwrap();
    let kept = again.load().persistent;
    assert_eq!((kept.base, kept.log.len()), (Position::new(Term(5), Index(20)), 0));
    assert_eq!((kept.current_term, again.durable.term), (Term(6), Term(5)));
    assert_eq!(segments(&log), 2, "the snapshot's, and one that says that it is the first");
    again.append(Index(21), entries(6, &["onward"]));
    assert_eq!(again.log.last, Position::new(Term(6), Index(21)));
}

/// TRAPS 45: a joining server remains marked as such until it has recovered.
#[test]
fn trap_45_recovering_flag_survives_restart() {
    let mut log = new_log_with(&PersistentState::joining(), SMALL);
    log.save_vote(Term(3), None);
    log.flush(ms(0));
    let mut log = reopened(&log).unwrap();
    assert!(log.load().persistent.recovering);
    log.append(Index(1), entries(1, &["a", "b"]));
    save(&mut log, 1, &["hold"]);
    assert!(reopened(&log).unwrap().load().persistent.recovering);
    log.save_recovered();
    assert!(reopened(&log).unwrap().load().persistent.recovering, "not durable yet");
    log.flush(ms(0));
    assert!(!reopened(&log).unwrap().load().persistent.recovering);
}

/// TRAPS 55: a vote that is written after many chunks waits for one batch, not for all of them.
#[test]
fn trap_55_the_log_does_not_wait_for_chunks() {
    const BIG: usize = 400 << 10;
    // The chunks reach the limit, which the log has for itself, too.
    let options = Options { backlog_bytes: 20 * BIG as u64, ..Options::default() };
    let mut log = new_log_with(&PersistentState::default(), options);
    log.disk.mode = DiskMode::Hold;
    for byte in 0..20 {
        let bytes = vec![byte; BIG];
        log.put_chunk(ChunkId(*blake3::hash(&bytes).as_bytes()), bytes.into());
    }
    log.sync(ms(0));
    let vote = log.save_vote(Term(1), None);
    log.sync(ms(0));
    log.disk.mode = DiskMode::Step;
    assert!(log.durable(ms(1)).unwrap().write < vote);
    log.disk.mode = DiskMode::Step;
    let durable = log.durable(ms(2)).unwrap();
    assert_eq!((durable.write, durable.chunks), (vote, ChunkWrite(4)), "two in a batch");
    let batch = bytes_written(log.disk.batch.as_deref().unwrap_or_default());
    assert!(batch > BIG && batch < 1 << 20, "{batch}");
    log.disk.mode = DiskMode::Finish;
    assert_eq!(log.durable(ms(3)).unwrap().chunks, ChunkWrite(20));
}

/// After gigabytes were deleted, a leader's disk seemed to have stalled, and it handed over.
#[test]
fn the_log_does_not_wait_for_many_removals() {
    let mut log = new_log();
    for _ in 0..5 {
        extend(&mut log, 20);
    }
    save(&mut log, 100, &["hold"]);
    let before = segments(&log);
    let mut most = 0;
    log.compact(Index(100));
    for _ in 0..before {
        let left = segments(&log);
        log.disk.mode = DiskMode::Step;
        log.sync(ms(1));
        log.durable(ms(1)).unwrap();
        most = most.max(left.saturating_sub(segments(&log)));
    }
    assert!(before > 10 && segments(&log) <= 3, "{} of {before}", segments(&log));
    assert_eq!(most, 1);
}

/// A batch of chunks alone does not protect the log: the sync mark still follows.
#[test]
fn chunk_writes_do_not_replace_sync_mark() {
    let mut log = roomy_log();
    log.append(Index(1), entries(1, &["a"]));
    log.sync(ms(0));
    for moment in [0, 10, 20] {
        put(&mut log, &moment.to_string());
        log.sync(ms(moment));
        assert_eq!(log.deadline(), Some(ms(moment + 50)));
    }
    log.durable(ms(70)).unwrap();
    assert_eq!((log.protected, log.deadline()), (log.written.0, None));
    let at = HEADER_BYTES + 40;
    let file = FileId::Log(1);
    log.disk.files.get_mut(&file).unwrap()[at] ^= 1;
    assert!(matches!(reopened(&log).err(), Some(StorageError::Damaged { .. })));
}

/// TRAPS 74: on a full disk, no chunk becomes durable and none is lost. Their backlog is bounded.
#[test]
fn trap_74_chunks_wait_for_a_full_disk_within_bounds() {
    let mut log = new_log();
    log.disk.mode = DiskMode::Full;
    put(&mut log, "hold");
    log.sync(ms(0));
    put(&mut log, "deck");
    log.append(Index(1), entries(1, &["a"]));
    log.sync(ms(0));
    assert_eq!(log.durable(ms(200)).unwrap().chunks, ChunkWrite(0));
    assert!(has(&log, "hold") && has(&log, "deck"));
    log.disk.mode = DiskMode::Finish;
    assert_eq!(log.durable(ms(400)).unwrap().chunks, ChunkWrite(2));
    let again = reopened(&log).unwrap();
    assert!(has(&again, "hold") && has(&again, "deck") && again.log.last.index == Index(1));
    log.disk.mode = DiskMode::Full;
    for number in 0..5 {
        put(&mut log, &format!("{number}").repeat(1000));
    }
    let bytes = 5000;
    let limit = 4096;
    assert_eq!(log.durable(ms(500)), Err(StorageError::Backlog { bytes, limit }));
}

/// TRAPS 60: the chunks received so far of a snapshot survive a crash, up to a limit.
#[test]
fn trap_60_interrupted_snapshot_transfer_resumes() {
    let mut log = with_snapshot(3, &["hold"]);
    put(&mut log, "arrived");
    log.flush(ms(0));
    put(&mut log, "under way");
    let mut log = reopened(&log).unwrap();
    assert!(has(&log, "arrived") && !has(&log, "under way"));
    assert_eq!(put(&mut log, "arrived"), ChunkWrite(0), "nothing to wait for");
    let many: Vec<String> = (0..40).map(|number| format!("{number:060}")).collect();
    let texts: Vec<&str> = many.iter().map(String::as_str).collect();
    for text in &texts {
        put(&mut log, text);
        log.flush(ms(0));
    }
    let mut log = reopened(&log).unwrap();
    let kept = texts.iter().filter(|text| has(&log, text)).count();
    assert!((5..20).contains(&kept), "{kept} fit into {} bytes", SMALL.unreferenced_bytes);
    log.discard_chunks([chunk("arrived").0].into());
    assert!(has(&log, "arrived") && has(&log, "hold"));
    assert!(!texts.iter().any(|text| has(&log, text)));
    save(&mut log, 2, &["hold"]);
    assert!(has(&log, "arrived"), "it is still on its way");
    log.discard_chunks(BTreeSet::new());
    assert!(!has(&log, "arrived") && has(&log, "hold"));
}

/// The chunks of a received snapshot are no longer expected once it has replaced the log.
#[test]
fn incoming_chunks_are_dropped_after_install() {
    let mut log = with_snapshot(3, &["hold"]);
    put(&mut log, "cargo");
    log.discard_chunks([chunk("cargo").0, chunk("hold").0].into());
    log.flush(ms(0));
    log.save_snapshot(snapshot(9, 1, &["cargo"]), false);
    for index in [12, 15] {
        extend(&mut log, 6);
        save(&mut log, index, &["deck"]);
    }
    assert!(!has(&log, "cargo") && !has(&log, "hold") && has(&log, "deck"));
}

/// A snapshot that is being sent to a peer when the next is taken can be read to its end.
#[test]
fn the_chunks_of_the_snapshot_before_are_kept() {
    let mut log = with_snapshot(9, &["hold", "one"]);
    extend(&mut log, 9);
    save(&mut log, 12, &["hold", "two"]);
    assert!(has(&log, "one") && has(&log, "two"));
    save(&mut log, 15, &["hold", "three"]);
    assert!(!has(&log, "one") && has(&log, "two") && has(&log, "three") && has(&log, "hold"));
}

/// Until the record of the next snapshot is durable, a crash reverts to the previous one.
#[test]
fn chunks_are_kept_until_next_snapshot_is_durable() {
    let mut log = with_snapshot(9, &["one"]);
    for text in ["two", "three", "four"] {
        put(&mut log, text);
    }
    log.flush(ms(0));
    log.disk.mode = DiskMode::Hold;
    for (index, text) in [(6, "two"), (7, "three"), (8, "four")] {
        log.save_snapshot(snapshot(index, 1, &[text]), true);
        log.sync(ms(0));
        assert!(has(&log, "one"));
    }
    let again = reopened(&log).unwrap();
    assert_eq!(again.snapshot(), Some(snapshot(8, 1, &["one"])));
    log.disk.mode = DiskMode::Finish;
    log.flush(ms(0));
    assert!(!has(&log, "one") && !has(&log, "two") && has(&log, "three") && has(&log, "four"));
}

/// However long the server runs, there are only a few segments, and at most twice as many packs as
/// chunks.
#[test]
fn compaction_bounds_segments_and_packs() {
    let mut log = new_log();
    let mut largest = 0;
    for round in 1..60u64 {
        extend(&mut log, 10);
        let texts: Vec<String> =
            (round.saturating_sub(6)..round).map(|number| format!("{number:090}")).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        save(&mut log, round * 10 - 2, &texts);
        log.compact(Index(round * 10 - 5));
        log.flush(ms(0));
        assert!(segments(&log) <= 12, "{} segments in round {round}", segments(&log));
        largest = largest.max(packs(&log).len());
        let again = reopened(&log).unwrap();
        assert!(texts.iter().all(|text| has(&again, text)));
        assert!(again.log.base.index.0 + 19 > round * 10);
    }
    assert!((7..=14).contains(&largest), "{largest} packs of one chunk each");
    let sizes = log.sizes();
    assert_eq!(sizes.snapshot, Position::new(Term(1), Index(588)));
    let all: usize = log.disk.files.values().map(Vec::len).sum();
    assert_eq!(sizes.chunk_bytes, packs(&log).len() as u64 * 256);
    assert_eq!(sizes.log_bytes + sizes.chunk_bytes, all as u64);
}

/// It is not worth creating a segment to remove only one. If a later compaction makes more of them
/// superfluous, they are removed even if nobody writes any more.
#[test]
fn idle_log_keeps_no_superfluous_segments() {
    let mut log = new_log();
    extend(&mut log, 20);
    save(&mut log, 20, &["hold"]);
    let before = segments(&log);
    let mut to = 0;
    while log.extents.first_segment() == Some(1) {
        to += 1;
        log.compact(Index(to));
    }
    log.flush(ms(0));
    assert_eq!(segments(&log), before);
    log.compact(Index(20));
    log.flush(ms(1));
    assert!(segments(&log) <= 3, "{} of {before}", segments(&log));
}

/// The first segment that is needed begins with entries that follow others which are gone. They
/// were replaced later in the same segment.
#[test]
fn replaced_entries_do_not_need_removed_segments() {
    let mut log = new_log();
    let text = "8 bytes.";
    let full = |log: &Log| log.segment.at + 64 + LINK_BYTES as u64 > log.segment.bytes;
    while log.log.last.index < Index(8) || !full(&log) {
        let next = log.log.last.index.next();
        log.append(next, entries(1, &[text]));
    }
    let last = log.log.last.index;
    let segment = log.segment.number + 1;
    log.append(last.next(), entries(1, &[text]));
    log.append(last, entries(2, &[text]));
    assert_eq!(log.segment.number, segment, "both in one");
    log.flush(ms(0));
    let base = last.previous();
    log.save_snapshot(snapshot(base.0, 1, &[]), true);
    log.compact(base);
    log.flush(ms(0));
    let first = log.disk.files.keys().next();
    assert_eq!(first, Some(&FileId::Log(segment)), "the others are gone");
    let again = reopened(&log).unwrap();
    assert_eq!((again.log.base.index, again.log.last), (base, Position::new(Term(2), last)));
}

/// A server without others cannot repair the chunk, and its file may be kept for years.
#[test]
fn lost_chunk_does_not_keep_other_packs_from_being_rewritten() {
    let mut log = new_log();
    extend(&mut log, 9);
    // Three chunks fill a pack, and one of them is kept.
    let texts: Vec<String> = (0..12).map(|number| format!("{number:020}")).collect();
    let all: Vec<&str> = texts.iter().map(String::as_str).collect();
    let some: Vec<&str> = all.iter().step_by(3).copied().collect();
    save(&mut log, 2, &all);
    save(&mut log, 3, &some);
    assert_eq!(packs(&log), [1, 2, 3, 4].map(FileId::Pack));
    log.disk.files.get_mut(&FileId::Pack(3)).unwrap()[57] ^= 1;
    // Unlike `save`, it does not store the chunks again, which would repair one.
    log.save_snapshot(snapshot(4, 1, &some), true);
    log.flush(ms(0));
    assert_eq!(packs(&log), [3, 5].map(FileId::Pack));
    assert_eq!(log.take_lost_chunk(), Some(chunk(some[2]).0));
    assert!([0, 1, 3].iter().all(|place| has(&log, some[*place])));
}

/// Returns a log whose packs have room for four batches, and its next snapshot, which needs 30 of
/// the 69 chunks in the first pack.
fn with_large_pack() -> (Log, Snapshot) {
    let options = Options { pack_bytes: 4 << 20, ..Options::default() };
    let mut log = new_log_with(&PersistentState::default(), options);
    extend(&mut log, 9);
    let texts: Vec<_> = (0..100).map(|number| format!("{number:060000}")).collect();
    let all: Vec<_> = texts.iter().map(String::as_str).collect();
    save(&mut log, 2, &all);
    save(&mut log, 3, &all[..30]);
    (log, snapshot(4, 1, &all[..30]))
}

/// Reading the chunks to be rewritten blocks everything else, heartbeats included. So there are
/// never more than fit into a batch, and others follow until nothing is left in the old pack.
#[test]
fn a_large_pack_is_rewritten_a_batch_at_a_time() {
    let (mut log, next) = with_large_pack();
    log.disk.mode = DiskMode::Step;
    log.save_snapshot(next.clone(), true);
    log.sync(ms(0));
    let moving = log.packs.waiting_bytes();
    assert!(moving > 0 && moving <= 1 << 20, "{moving}");
    log.disk.mode = DiskMode::Finish;
    log.flush(ms(1));
    assert!(!packs(&log).contains(&FileId::Pack(1)), "{:?}", packs(&log));
    assert!(next.chunks.iter().all(|id| log.chunk(id).is_some()));
}

/// Those that turn out to be corrupted take as long to read.
#[test]
fn no_more_than_a_batch_is_read_of_a_corrupted_pack() {
    let (mut log, next) = with_large_pack();
    let record = record::size(payload::CHUNK_NAME + 60_000);
    let pack = log.disk.files.get_mut(&FileId::Pack(1)).unwrap();
    for chunk in pack.chunks_exact_mut(record) {
        chunk[record - 8] ^= 1;
    }
    log.disk.reads.set(0);
    log.disk.mode = DiskMode::Step;
    log.save_snapshot(next, true);
    log.sync(ms(0));
    assert_eq!(log.disk.reads.get(), (1 << 20) / record);
}

/// TRAPS 73: flips every bit of the packs. Either the server does not start, and names the file and
/// an offset before the bit, or the bit was in no chunk of the snapshot.
#[test]
fn trap_73_no_flipped_bit_of_a_snapshot_goes_unnoticed() {
    let mut log = with_snapshot(5, &["hold", "deck", "cargo"]);
    put(&mut log, "spare");
    log.flush(ms(0));
    let mut detected = 0;
    let mut harmless = 0;
    for file in packs(&log) {
        for bit in 0..log.disk.files[&file].len() * 8 {
            let mut disk = log.disk.clone();
            disk.files.get_mut(&file).unwrap()[bit / 8] ^= 1 << (bit % 8);
            let opened = open(disk).unwrap();
            assert_eq!(opened.snapshot(), log.snapshot());
            match opened.verify_chunks() {
                Ok(()) => {
                    assert!(["hold", "deck", "cargo"].iter().all(|text| has(&opened, text)));
                    harmless += 1;
                }
                Err(StorageError::ChunkLost { unreadable: Some((found, at)), .. }) => {
                    assert!(found == file && at as usize <= bit / 8);
                    detected += 1;
                }
                Err(error) => panic!("{file} bit {bit}: {error}"),
            }
        }
    }
    assert!(detected >= 3 * 40 * 8 && harmless > 500, "{detected} {harmless}");
}

/// TRAPS 73: the loss of a pack, of a segment or of the snapshot's record is noticed.
#[test]
fn trap_73_a_snapshot_that_is_gone_is_noticed() {
    let mut log = with_snapshot(30, &["hold", "deck"]);
    log.compact(Index(25));
    log.flush(ms(0));
    extend(&mut log, 9);
    let again = reopened(&log).unwrap();
    assert!(again.log.base.index > Index(15), "{}", again.log.base);
    let without = |file| {
        let mut disk = log.disk.clone();
        disk.files.remove(&file);
        open(disk).and_then(|log| log.verify_chunks()).expect_err("not without it")
    };
    for file in log.disk.files.keys().copied() {
        match (file, without(file)) {
            (FileId::Pack(_), StorageError::ChunkLost { unreadable: None, .. }) => {}
            (FileId::Log(_), StorageError::Damaged { file: found, .. }) => assert!(found <= file),
            (_, error) => panic!("{file}: {error}"),
        }
    }
}

/// A chunk that is corrupted while the server runs is not returned. If a client stores the same
/// content again, the next snapshot has it.
#[test]
fn trap_73_a_corrupted_chunk_is_not_read() {
    let mut log = with_snapshot(5, &["hold"]);
    let pack = packs(&log)[0];
    log.disk.files.get_mut(&pack).unwrap()[57] ^= 1;
    assert!(log.chunk(&chunk("hold").0).is_none());
    save(&mut log, 5, &["hold"]);
    assert!(has(&log, "hold") && has(&reopened(&log).unwrap(), "hold"));
}

#[test]
fn format_fails_on_full_disk() {
    let mut disk = TestDisk { mode: DiskMode::Full, ..TestDisk::default() };
    let refused = SegmentLog::format(&mut disk, &identity(), &PersistentState::joining(), SMALL);
    assert_eq!(refused, Err(StorageError::NoRoom { bytes: SMALL.segment_bytes }));
}

/// The record of a snapshot lists every chunk: its size does not mean that the disk is slow.
#[test]
fn large_snapshot_record_does_not_exceed_backlog() {
    let mut log = new_log();
    extend(&mut log, 20);
    let texts: Vec<_> = (0..200).map(|number| format!("chunk {number}")).collect();
    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
    for text in &texts {
        put(&mut log, text);
        log.flush(ms(0));
    }
    assert!(texts.len() * 32 > SMALL.backlog_bytes as usize);
    log.save_snapshot(snapshot(20, 1, &texts), true);
    log.append(Index(21), entries(1, &["behind it"]));
    log.flush(ms(0));
    assert_eq!(log.durable(ms(0)).map(|durable| durable.last), Ok(Index(21)));
}

/// A chunk that the operating system fails to read is not lost, and not reported as such.
#[test]
fn read_error_is_not_reported_as_lost_chunk() {
    let mut log = with_snapshot(9, &["one"]);
    let (id, _) = chunk("one");
    let path = "packs".to_owned();
    let error = DiskError::Io { action: "open", path, error: "too many open files".into() };
    log.disk.refuses = Some(error.clone());
    assert_eq!(log.chunk(&id), None);
    assert_eq!(log.chunk_error(id), StorageError::Disk(error));
    log.disk.refuses = None;
    assert!(has(&log, "one"));
    assert!(matches!(log.chunk_error(id), StorageError::ChunkLost { .. }));
}

/// Chunks for which there is no space may be waiting for that of packs without live chunks.
#[test]
fn dead_packs_are_removed_while_disk_is_full() {
    let mut log = with_snapshot(9, &["hold"]);
    put(&mut log, &"cargo ".repeat(40));
    log.flush(ms(0));
    let before = packs(&log);
    log.disk.room = Some(log.disk.bytes_after(&[]));
    put(&mut log, &"water ".repeat(16));
    log.flush(ms(1));
    assert!(log.full);
    log.discard_chunks(BTreeSet::new());
    log.flush(ms(2));
    log.flush(ms(3));
    let after = packs(&log);
    assert!(!log.full && before.iter().any(|pack| !after.contains(pack)), "{after:?}");
}

/// After a restart, the rest of a pack is never written to: it counts as dead when it is decided
/// which pack to rewrite.
#[test]
fn restarts_do_not_accumulate_mostly_empty_packs() {
    let mut log = with_snapshot(9, &[]);
    let names: Vec<_> = (0..12).map(|number| format!("chunk {number}")).collect();
    for count in 1..=names.len() {
        let names: Vec<_> = names[..count].iter().map(String::as_str).collect();
        extend(&mut log, 1);
        save(&mut log, 8 + count as u64, &names);
        log = reopened(&log).unwrap();
    }
    log.flush(ms(1));
    assert!(packs(&log).len() < 7, "{:?}", packs(&log));
}
