//! These tests run an archiver of exports beside one server, in virtual time. `jangada-whole` has it
//! in clusters.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use jangada_client::internal::FrameWriter;
use jangada_engine::{ClockKind, Replica, ReplicaOptions, run};
use jangada_raft::{Configuration, PersistentState, ServerId};
use jangada_storage::{Identity, MemoryDisk};

use super::*;
use crate::format::Version;
use crate::store::{Bucket, Listing, MemoryBucket, Pending};

const INTERVAL: Duration = Duration::from_secs(60);

/// A bucket whose puts end in another order than they have begun.
#[derive(Default)]
struct Uneven(MemoryBucket);

impl Bucket for Uneven {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            sleep(Duration::from_millis(blake3::hash(&bytes).as_bytes()[0].into())).await;
            self.0.put(name, bytes).await
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        self.0.get(name, range)
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        self.0.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.0.delete(name)
    }
}

/// Archives what `export` returns for so many intervals, in packs of 32 KiB.
async fn archive_of(rounds: u32, export: impl Fn() -> Vec<u8> + Send + 'static) -> Archive {
    let export: Export = Box::new(move || {
        let (pieces, backup) = mpsc::channel(1);
        pieces.try_send(Ok(export().into())).unwrap();
        backup
    });
    let identity = Identity { cluster: Uuid::max(), server: ServerId(1) };
    let disk = MemoryDisk::new(&PersistentState::founding(Configuration::new([identity.server])));
    let replica = Replica::start(ReplicaOptions::new(identity, 1, Box::new(disk))).unwrap();
    let archive = Archive::new(Arc::new(Uneven::default()), "k".repeat(32).parse().unwrap());
    archive.check(Uuid::max()).await.unwrap();
    let retention = "all for 1d".parse().unwrap();
    let archiver = Archiver {
        archive: archive.clone(),
        plan: Plan { interval: INTERVAL, retention, grace: INTERVAL },
        blob_bytes: 1 << 10,
        server: replica.handle(),
        peers: None,
        machine: Some(("tally".to_owned(), export)),
        identity: Box::new(String::new),
        clock: Arc::new(Duration::default),
        random: Arc::new(Uuid::max),
        progress: Progress::default(),
    };
    timeout(INTERVAL * rounds - INTERVAL / 2, archiver.run()).await.unwrap_err();
    archive
}

/// Returns the backup of a state in which many bytes change in each round. With an odd seed, the
/// state consists of records that are almost equal.
fn backup(seed: u8, round: usize) -> Vec<u8> {
    let mut random = blake3::Hasher::new().update(&[seed]).finalize_xof();
    let mut state = vec![0; 224 << 10];
    random.fill(&mut state);
    if seed % 2 == 1 {
        let shared = state[..3000].to_vec();
        for record in state.chunks_exact_mut(3040) {
            record[..3000].copy_from_slice(&shared);
        }
    }
    for _ in 0..round * 290 {
        let mut place = [0; 4];
        random.fill(&mut place);
        state[u32::from_le_bytes(place) as usize % (224 << 10)] ^= 1;
    }
    // No point counts as current at the index 0, so each round exports.
    let description = format!(r#"{{"machine":"tally","index":0,"version":1,"round":{round}}}"#);
    let frames = [description.as_bytes()].into_iter().chain(state.chunks(2 << 10)).chain([&[][..]]);
    let mut writer = FrameWriter::default();
    frames.flat_map(|it| writer.frame(it)).collect()
}

async fn archive_of_backups(seed: u8, rounds: u32) -> Archive {
    let round = AtomicUsize::new(0);
    archive_of(rounds, move || backup(seed, round.fetch_add(1, Relaxed))).await
}

#[test]
fn each_export_is_a_point_that_restores_in_whatever_order_its_packs_arrive() {
    for seed in 0..12 {
        let work = async move {
            let points = archive_of_backups(seed, 6).await.points().await.unwrap();
            assert_eq!(points.iter().count(), 6, "seed {seed}");
            for (round, point) in points.iter().enumerate() {
                let mut read = Vec::new();
                let mut append = |bytes: &[u8]| {
                    read.extend_from_slice(bytes);
                    Ok(())
                };
                point.write_backup(&mut append).await.unwrap();
                assert!(read == backup(seed, round), "seed {seed}, round {round}");
            }
        };
        run(ClockKind::Virtual, work).unwrap();
    }
}

#[test]
fn an_earlier_point_that_lacks_a_chunk_is_found_although_all_packs_are_sound() {
    let work = async {
        let archive = archive_of_backups(0, 3).await;
        let (series, versions) = archive.all_series().await.unwrap().pop_first().unwrap();
        let name = Version::name_in(*versions.last().unwrap(), &series);
        let mut catalogue = archive.catalogue(&name).await.unwrap().unwrap();
        catalogue.packs.pop_first();
        let sealed = archive.seal_catalogue(&name, Uuid::nil(), &catalogue);
        archive.bucket.put(&name, sealed).await.unwrap();
        let points = archive.points().await.unwrap();
        let verdict = archive.verify(&Vec::from_iter(points.iter()), &|_, _| {}).await.unwrap();
        let first =
            "the restore point ffffffff.1 needs a chunk that is in none of the archive's packs";
        assert!(verdict.faults.contains(first), "{verdict:?}");
    };
    run(ClockKind::Virtual, work).unwrap();
}

#[test]
fn a_point_that_fails_after_its_export_is_not_tried_again_before_the_next_interval() {
    let exports = Arc::new(Mutex::new(0));
    let count = exports.clone();
    let cut_short = move || {
        *count.lock().unwrap() += 1;
        backup(0, 0)[..1000].to_vec()
    };
    run(ClockKind::Virtual, async { drop(archive_of(2, cut_short).await) }).unwrap();
    assert_eq!(*exports.lock().unwrap(), 2);
}
