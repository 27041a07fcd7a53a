//! Tests that an interrupted restore resumes correctly.
//!
//! A restore saves its progress in *spools*, temporary files that survive an interruption. These
//! tests truncate or corrupt a spool at many offsets. The next attempt must keep what is intact,
//! and come to the same result. `tests/archive/run.py` interrupts real restores.

use std::cell::Cell;
use std::fs;

use super::*;
use crate::read::hashes::Hashes;

/// Returns two corrupted copies of a spool: the first ends at `offset`, and the second has a
/// flipped bit there.
fn spoiled(intact: &[u8], offset: usize) -> [Vec<u8>; 2] {
    let mut flipped = intact.to_vec();
    flipped[offset] ^= 1;
    [intact[..offset].to_vec(), flipped]
}

#[test]
fn a_hash_is_continued_after_the_last_recorded_segment() {
    // The spool gets one record of `RECORD` bytes for each `SEGMENT` bytes of a file that are
    // hashed.
    const SEGMENT: u64 = 4096;
    const RECORD: usize = 48;
    in_virtual_time(async {
        let mut cluster = Cluster::start("all for 1d").await;
        for size in [0, 1, 4096, 4097, 8192, 3 * 4096, 20_001, 70_000] {
            cluster.put(&size.to_string(), size).await;
        }
        let files = cluster.point().await.files("", &|_| {}).await.unwrap();
        let directory = tempfile::tempdir().unwrap();

        for (number, file) in (0..).zip(&files.files) {
            let info = &file.details.info;
            let spool = directory.path().join(info.name.as_str());
            // Hashes the file, and returns how many bytes the spool allowed it to skip. That number
            // is the first one that `progress` receives.
            let attempt = async || {
                let steps = Mutex::new(Vec::new());
                let progress = |bytes| lock(&steps).push(bytes);
                let mut hashes = Hashes::open(Some(&spool), SEGMENT);
                let hash = hashes.of_file(number, &files.chunks, &file.extents, &progress).await;
                assert_eq!(hash.unwrap(), info.hash, "{}", info.name);
                lock(&steps).first().copied().unwrap_or(0)
            };

            assert_eq!(attempt().await, 0);
            let intact = fs::read(&spool).unwrap();

            // The first attempt resumes at the corrupted record and completes the spool, so the
            // second attempt skips the whole file.
            for offset in (0..intact.len()).step_by(29) {
                for bytes in spoiled(&intact, offset) {
                    fs::write(&spool, bytes).unwrap();
                    assert_eq!(attempt().await, (offset / RECORD) as u64 * SEGMENT);
                    assert_eq!(attempt().await, info.size);
                }
            }
        }
    });
}

#[test]
fn the_download_of_a_backup_is_continued_after_the_last_intact_frame() {
    in_virtual_time(async {
        // `download_backup` is meant for custom state machines, but it treats a point as a mere
        // sequence of chunks. So a point of the file store works, too.
        let mut cluster = Cluster::start("all for 1d").await;
        for number in 0..4 {
            cluster.put(&number.to_string(), 20_000).await;
        }
        let point = cluster.point().await;
        let mut intact = Vec::new();
        let mut append = |frame: &[u8]| {
            intact.extend_from_slice(frame);
            Ok(())
        };
        point.write_backup(&mut append).await.unwrap();

        // A concurrent download cannot use the locked spool. It gets a temporary file instead,
        // which is deleted on drop, whereas the spool stays.
        let directory = tempfile::tempdir().unwrap();
        let first = point.download_backup(directory.path(), &|_| {}).await.unwrap();
        let spool = first.path().to_owned();
        let concurrent = point.download_backup(directory.path(), &|_| {}).await.unwrap();
        assert_ne!(concurrent.path(), spool);
        drop((first, concurrent));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);

        // Corrupt the start of the file at many offsets, and the rest at fewer.
        for offset in (0..80).step_by(7).chain((80..intact.len()).step_by(3001)) {
            for bytes in spoiled(&intact, offset) {
                fs::write(&spool, bytes).unwrap();
                // The first call of `progress` reports how many bytes of the spool were kept.
                let kept = Cell::new(None);
                let progress = |bytes| kept.set(kept.get().or(Some(bytes as usize)));
                point.download_backup(directory.path(), &progress).await.unwrap();
                assert!(fs::read(&spool).unwrap() == intact, "{offset}");
                // At most one frame, of less than 21,000 bytes, is discarded before the corruption.
                assert!(kept.get().unwrap() + 21_000 > offset, "{kept:?} of {offset}");
            }
        }
    });
}
