//! The entry point for the target `archive` in `tests/fuzz/`.
//!
//! A reader rejects an object that was altered without the key before it decodes the object. So the
//! target encrypts its input properly, as a faulty writer would.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::format::catalogue::{MAX_PACKS, PointRecord, Run, count_packs};
use crate::format::key::SALT_BYTES;
use crate::format::pack::ENTRY_BYTES;
use crate::format::pack_id::PackId;
use crate::format::{Archive, Version};
use crate::store::MemoryBucket;

const SALT: [u8; SALT_BYTES] = [0; SALT_BYTES];

/// Splits `data` at the byte `|` into the objects of an archive, and reads and verifies that
/// archive. The parts are a catalogue, the index of its first pack, the first chunk of that pack,
/// the pack's metadata copy, the marker, and the name of a stray object.
///
/// # Panics
/// If the reader does. It must return an error instead.
pub fn objects(data: &[u8]) {
    let mut parts = data.split(|byte| *byte == b'|');
    let [catalogue, index, chunk, copy, marker, stray] =
        std::array::from_fn(|_| parts.next().unwrap_or_default());
    if is_slow_to_read(catalogue) {
        return;
    }

    let bucket = Arc::new(MemoryBucket::default());
    let key = "k".repeat(32).parse().expect("invariant: the key is long enough");
    let archive = Archive::new(bucket.clone(), key);
    let series = archive.series_name("01234567", "cluster");
    let sealed = |name: String, plain| (name.clone(), archive.seal(&name, &SALT, plain));
    let pack_name = PackId::default().name_in(&series);
    let stray = String::from_utf8_lossy(stray).replace('$', &series);

    *bucket.objects() = [
        (stray, Bytes::new()),
        ("format".to_owned(), Bytes::copy_from_slice(marker)),
        sealed(Version { term: 1, sequence: 1 }.name_in(&series), catalogue),
        sealed(PackId::default().copy_name_in(&series), copy),
        (pack_name.clone(), pack(&archive, &pack_name, index, chunk)),
    ]
    .into();
    read(&archive).now_or_never().expect("invariant: a bucket in memory never waits");
}

/// Returns whether a catalogue lists so many packs that the fuzzer would spend its time on them.
fn is_slow_to_read(catalogue: &[u8]) -> bool {
    type Fields = (Option<String>, u64, Option<u64>, Vec<PointRecord>, Vec<Run>);
    let Ok((.., runs)) = postcard::from_bytes::<Fields>(catalogue) else { return false };
    (64..=MAX_PACKS).contains(&count_packs(&runs))
}

/// Returns the bytes of a pack with this index and one chunk.
fn pack(archive: &Archive, name: &str, index: &[u8], chunk: &[u8]) -> Bytes {
    let mut index = index.to_vec();
    index.resize(index.len().next_multiple_of(ENTRY_BYTES), 0);
    let entries = (index.len() / ENTRY_BYTES) as u32;

    let mut pack = [&SALT[..], &entries.to_le_bytes()].concat();
    let cipher = archive.key.cipher(&SALT, name);
    cipher.seal(0, &index, &mut pack);
    cipher.seal(1, chunk, &mut pack);
    pack.into()
}

async fn read(archive: &Archive) {
    let Ok(points) = archive.points().await else { return };
    let points = Vec::from_iter(points.iter().take(2));
    for point in &points {
        _ = point.is_known_incomplete();
        _ = point.files("name", &|_| {}).await;
    }
    _ = archive.verify(&points, &|_, _| {}).await;
}
