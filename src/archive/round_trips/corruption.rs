//! Corrupts each object, and each chunk in a pack, in turn. The corruption must cost only the files
//! whose bytes it has hit.
//!
//! Besides chunks, a pack holds *blobs*: the deduplicated pieces from which a reader joins the
//! chunks of large files. Each pack also has a *metadata copy*, a second object with the pack's
//! index, lists and blocks.

use jangada_files::{AccessKey, BucketChange, Test};
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;

use super::*;
use crate::format::key::TAG_BYTES;
use crate::format::pack::PackIndex;
use crate::format::splice::is_blob;

/// A way to corrupt one object.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Missing,
    Unreadable,
    /// The object is cut to this length.
    Truncated(usize),
    /// A bit of the byte at this offset is flipped.
    Flipped(usize),
}

impl Fault {
    /// Returns the faults that need no knowledge of an object's content.
    fn of_any(object: &Bytes) -> [Self; 6] {
        let middle = object.len() / 2;
        let last = object.len() - 1;
        [
            Self::Missing,
            Self::Unreadable,
            Self::Truncated(0),
            Self::Truncated(middle),
            Self::Flipped(0),
            Self::Flipped(last),
        ]
    }

    /// Corrupts the object `name` in `store`.
    fn apply(self, store: &Store, name: &str) {
        let mut objects = store.bucket.objects();
        let mut bytes = objects[name].to_vec();
        match self {
            Self::Missing => return drop(objects.remove(name)),
            Self::Unreadable => drop(lock(&store.unreadable).insert(name.to_owned())),
            Self::Truncated(length) => bytes.truncate(length),
            Self::Flipped(offset) => bytes[offset] ^= 1,
        }
        objects.insert(name.to_owned(), bytes.into());
    }

    /// Returns whether the fault makes the chunk at this byte `range` of a pack unusable.
    ///
    /// The key of every chunk depends on the salt at the start of the pack. A flipped bit in the
    /// salt still hits no chunk, because the metadata copy has the salt, too.
    fn hits(self, range: &Range<usize>) -> bool {
        match self {
            Self::Missing | Self::Unreadable => true,
            Self::Truncated(length) => length < range.end,
            Self::Flipped(offset) => range.contains(&offset),
        }
    }
}

/// Returns a cluster with two restore points, and the expected files of each point. The snapshots
/// contain every kind of block.
async fn cluster_with_history() -> (Cluster, [Contents; 2]) {
    let mut cluster = Cluster::start("all for 1d").await;
    let client = cluster.client.clone();

    // Create state other than files: a bucket's settings, an access key, a lock, an unfinished
    // upload and an idempotency key.
    let mut change = BucketChange::default();
    change.quota = Some(1 << 30);
    client.create_bucket("media").await.unwrap();
    client.configure_bucket("media", change).await.unwrap();
    cluster.files.insert("media/".to_owned(), Bytes::new());
    client.create_key(AccessKey::new("key", [1; 32])).await.unwrap();
    client.lock("lock", "", Duration::from_secs(3600), Duration::ZERO).await.unwrap().abandon();
    client.begin_multipart("media/upload", Attributes::default()).await.unwrap();
    let keyed =
        client.with_key(jangada_files::IdempotencyKey { client: 1, serial: 1, fingerprint: 1 });
    keyed.when("keyed", Test::Absent).put_bytes("keyed", "", Attributes::default()).await.unwrap();
    cluster.files.insert("keyed".to_owned(), Bytes::new());

    for (number, size) in [0, 10, 3000, 20_000, 70_000].into_iter().enumerate() {
        cluster.put(&format!("media/old-{number}"), size).await;
    }
    cluster.point().await;
    let first = cluster.files.clone();

    for (number, size) in [20, 17_000].into_iter().enumerate() {
        cluster.put(&format!("new-{number}"), size).await;
    }
    cluster.point().await;
    let second = cluster.files.clone();
    (cluster, [first, second])
}

/// Returns the chunks of a pack, each with the byte range that it occupies in the pack.
fn ranges_in(index: &PackIndex) -> Vec<(ChunkId, Range<usize>)> {
    let mut ranges = Vec::new();
    let mut start = index.start;
    for &(id, length) in &index.chunks {
        let end = start + length as usize + TAG_BYTES;
        ranges.push((id, start..end));
        start = end;
    }
    ranges
}

/// Returns, for each point, a map from each file's name to the chunks and blobs that hold its
/// content.
async fn needs_of_files(
    points: &[Point],
    indexes: &BTreeMap<String, PackIndex>,
) -> Vec<BTreeMap<String, BTreeSet<ChunkId>>> {
    let spliced = Vec::from_iter(indexes.values().flat_map(|it| &it.spliced));
    let mut needs = Vec::new();
    for point in points {
        let of_file = |file: jangada_files::internal::ArchivedFile| {
            let mut ids = BTreeSet::from_iter(file.extents.iter().map(|(id, _)| ChunkId(id.0)));
            let splices = Vec::from_iter(spliced.iter().filter(|(id, _)| ids.contains(id)));
            ids.extend(splices.iter().flat_map(|(_, splice)| splice).map(|slice| slice.blob));
            (file.details.info.name.to_string(), ids)
        };
        let files = point.files("", &|_| {}).await.unwrap().files;
        needs.push(files.into_iter().map(of_file).collect());
    }
    needs
}

#[test]
fn a_reader_loses_only_the_files_whose_bytes_are_hit_and_verify_names_the_object() {
    in_virtual_time(async {
        let (cluster, states) = cluster_with_history().await;
        cluster.archiver.abort();

        // Record the intact archive, and where each file's content lies in it.
        let intact = cluster.objects();
        let points = cluster.points().await;
        let mut indexes = BTreeMap::new();
        for name in intact.keys().filter(|it| it.starts_with("packs/")) {
            indexes.insert(name.clone(), cluster.archive.pack_index(name).await.unwrap());
        }
        let needs = needs_of_files(&points, &indexes).await;
        let stored = Vec::from_iter(indexes.values().flat_map(|it| &it.chunks).map(|it| it.0));
        assert!(points.len() == 2 && stored.iter().any(is_list) && stored.iter().any(is_blob));
        let catalogues = intact.keys().filter(|it| it.starts_with("catalogues/"));
        let last_two = Vec::from_iter(catalogues.rev().take(2));

        for (name, object) in &intact {
            let ranges = indexes.get(name).map(ranges_in).unwrap_or_default();
            // In a pack, also flip a bit in every chunk. All blobs are alike, so one blob is
            // enough.
            let first_blob = ranges.iter().find(|(id, _)| is_blob(id));
            let targets = ranges.iter().filter(|(id, _)| !is_blob(id)).chain(first_blob);
            let chunk_faults = targets.map(|(_, range)| Fault::Flipped(range.start));
            for fault in Fault::of_any(object).into_iter().chain(chunk_faults) {
                // Reset the archive, and apply this one fault.
                let case = format!("{name}, {fault:?}");
                *cluster.store.bucket.objects() = intact.clone();
                lock(&cluster.store.unreadable).clear();
                fault.apply(&cluster.store, name);
                let hit = ranges.iter().filter(|(_, range)| fault.hits(range));
                let hit = BTreeSet::from_iter(hit.map(|(id, _)| *id));

                // Both points must keep their settings, and every file that the fault did not hit.
                let found = cluster.points().await;
                let mut last_lost = BTreeSet::new();
                assert_eq!(found.len(), 2, "{case}");
                for ((point, state), needs) in found.iter().zip(&states).zip(&needs) {
                    let files = point.files("", &|_| {}).await.expect(&case);
                    let (read, lost) = contents_of(&files).await;
                    let mut expected = state.clone();
                    expected.retain(|file, _| !lost.contains(file));
                    assert!(read == expected, "{case}");
                    for file in &lost {
                        assert!(!needs[file].is_disjoint(&hit), "{case}: {file} was not hit");
                    }
                    // `loss` would report lost settings, or lost files whose names are unknown.
                    assert_eq!(files.loss, None, "{case}");
                    let settings = files.settings.unwrap();
                    assert_eq!(settings.buckets["media"].quota, 1 << 30, "{case}");
                    assert_eq!(settings.credentials.keys.len(), 1, "{case}");
                    assert_eq!((settings.locks.len(), settings.uploads.len()), (1, 1), "{case}");
                    last_lost = lost;
                }

                // Verification must name the lost files of the last point, and the corrupted
                // object.
                let verdict = cluster.verify().await;
                assert_eq!(BTreeSet::from_iter(verdict.damaged_files), last_lost, "{case}");
                // No object refers to an outdated catalogue, so verification may not notice its
                // loss.
                let is_outdated = name.starts_with("catalogues/") && !last_two.contains(&name);
                let mut messages = verdict.faults.iter().chain(&verdict.warnings);
                assert!(is_outdated || messages.any(|it| it.contains(name)), "{case}");
            }
        }
    });
}

#[test]
fn a_writer_goes_on_after_any_corruption_and_sends_again_what_verify_names() {
    // Build the cluster once to learn which objects it writes. The fixture is deterministic, so the
    // fresh cluster of each case writes the same objects.
    let objects = run(ClockKind::Virtual, async { cluster_with_history().await.0.objects() });
    for (name, object) in objects.unwrap() {
        for fault in [Fault::Missing, Fault::Unreadable, Fault::Flipped(object.len() / 2)] {
            let name = name.clone();
            in_virtual_time(async move {
                let (mut cluster, [first, _]) = cluster_with_history().await;
                fault.apply(&cluster.store, &name);
                cluster.progress.resend(cluster.verify().await.objects_to_resend);
                cluster.put("later", 100).await;
                let point = cluster.point().await;
                assert!(restore(&point).await == cluster.files, "{name}, {fault:?}");
                // The earlier points find the large contents in the new packs.
                let files = cluster.points().await[0].files("", &|_| {}).await.unwrap();
                let (read, _) = contents_of(&files).await;
                assert!(read["media/old-4"] == first["media/old-4"], "{name}, {fault:?}");
            });
        }
    }
}

#[test]
fn a_writer_finds_a_missing_or_truncated_pack_by_itself() {
    let objects = run(ClockKind::Virtual, async { cluster_with_history().await.0.objects() });
    for (name, object) in objects.unwrap().into_iter().filter(|it| it.0.starts_with("packs/")) {
        for fault in [Fault::Missing, Fault::Truncated(object.len() - 1)] {
            let name = name.clone();
            in_virtual_time(async move {
                let (cluster, _) = cluster_with_history().await;
                fault.apply(&cluster.store, &name);
                let point = cluster.point().await;
                assert!(!point.packs().contains(&name), "{name}, {fault:?}");
                assert!(restore(&point).await == cluster.files, "{name}, {fault:?}");
            });
        }
    }
}

/// Simulates an archive from release 0.1.1, which wrote no metadata copies.
#[test]
fn a_writer_adds_missing_metadata_copies_and_until_then_files_outlive_the_settings() {
    in_virtual_time(async {
        let (cluster, [_, files]) = cluster_with_history().await;
        let intact = cluster.objects();
        cluster.store.bucket.objects().retain(|name, _| !name.starts_with("metadata/"));
        let without_copies = cluster.objects();
        let point = cluster.points().await.remove(1);

        // Corrupt each block in turn. An outcome records whether all files survived, and whether
        // all settings did. Each of the two must be able to survive the loss of the other.
        let mut outcomes = BTreeSet::new();
        for name in point.packs() {
            let ranges = ranges_in(&cluster.archive.pack_index(&name).await.unwrap());
            for (_, range) in ranges.iter().filter(|(id, _)| !is_blob(id) && !is_list(id)) {
                Fault::Flipped(range.start).apply(&cluster.store, &name);
                let found = point.files("", &|_| {}).await.unwrap();
                let (mut read, _) = contents_of(&found).await;
                // If the record that marks `lock` as a lock is lost, it appears as a plain file.
                if read.remove("lock").is_some() {
                    assert!(found.loss.is_some_and(|it| it.contains("locks may come back")));
                }
                assert!(read.iter().all(|(name, content)| files[name] == content));
                outcomes.insert((read == files, found.settings.unwrap().is_complete));
                *cluster.store.bucket.objects() = without_copies.clone();
            }
        }
        assert!(outcomes.is_superset(&[(true, false), (false, true)].into()), "{outcomes:?}");

        // The leader writes the missing copies, with the same bytes as before.
        cluster.point().await;
        sleep(INTERVAL * 3).await;
        let copies = |mut all: Contents| {
            all.retain(|name, _| name.starts_with("metadata/"));
            all
        };
        assert!(copies(cluster.objects()) == copies(intact));
    });
}
