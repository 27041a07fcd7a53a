//! Cuts off or corrupts the spools of a restore at many places. The next attempt must keep what is
//! intact, and come to the same result. `tests/archive/run.py` interrupts real restores.

use std::cell::Cell;
use std::fs;

use super::*;
use crate::read::hashes::Hashes;

/// Returns a spool that ends at an offset, and one that has a flipped bit there.
fn spoiled(intact: &[u8], offset: usize) -> [Vec<u8>; 2] {
    let mut flipped = intact.to_vec();
    flipped[offset] ^= 1;
    [intact[..offset].to_vec(), flipped]
}

#[test]
fn a_hash_is_continued_after_the_last_recorded_segment() {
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
            // Returns the bytes that were skipped.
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
        // Any point is a sequence of chunks.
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

        let directory = tempfile::tempdir().unwrap();
        let first = point.download_backup(directory.path(), &|_| {}).await.unwrap();
        let spool = first.path().to_owned();
        let concurrent = point.download_backup(directory.path(), &|_| {}).await.unwrap();
        assert_ne!(concurrent.path(), spool);
        drop((first, concurrent));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);

        for offset in (0..80).step_by(7).chain((80..intact.len()).step_by(3001)) {
            for bytes in spoiled(&intact, offset) {
                fs::write(&spool, bytes).unwrap();
                let kept = Cell::new(None);
                let progress = |bytes| kept.set(kept.get().or(Some(bytes as usize)));
                point.download_backup(directory.path(), &progress).await.unwrap();
                assert!(fs::read(&spool).unwrap() == intact, "{offset}");
                assert!(kept.get().unwrap() + 21_000 > offset, "{kept:?} of {offset}");
            }
        }
    });
}
