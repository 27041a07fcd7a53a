//! These tests run a file server with its archiver in virtual time, and read what it has written.
//! This file holds the fixture that they share: a cluster of one server, with a bucket in memory.

mod corruption;
mod interruptions;
mod read_back;
mod retention;
#[cfg(feature = "stores")]
mod stores;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use jangada_client::Error;
use jangada_client::internal::api::ArchiveStatus;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClockKind, Replica, ReplicaOptions, run};
use jangada_files::{Attributes, FeatureLevel, FileStore, MAX_LISTING};
use jangada_net::internal::lock;
use jangada_raft::{Configuration, PersistentState, ServerId};
use jangada_storage::internal::ServerDisk;
use jangada_storage::{DiskKind, Identity};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;
use uuid::Uuid;

use crate::format::Archive;
use crate::read::verify::Verdict;
use crate::read::{Files, Point};
use crate::store::{Bucket, Listing, MemoryBucket, Pending};
use crate::write::{Archiver, Plan, Progress};

/// The interval at which the archiver takes restore points.
const INTERVAL: Duration = Duration::from_secs(5);

/// The contents of files, by name.
type Contents = BTreeMap<String, Bytes>;

/// A bucket in which some objects cannot be read.
#[derive(Default)]
struct Store {
    bucket: MemoryBucket,
    unreadable: Mutex<BTreeSet<String>>,
}

impl Bucket for Store {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        lock(&self.unreadable).remove(name);
        self.bucket.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        if lock(&self.unreadable).contains(name) {
            return Box::pin(async move { Err(Error::Damaged(format!("{name} is unreadable"))) });
        }
        self.bucket.get(name, range)
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        self.bucket.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.bucket.delete(name)
    }
}

/// One server, whose archiver writes packs of 32 KiB.
struct Cluster {
    client: Client,
    /// The files that the server is expected to have.
    files: Contents,
    store: Arc<Store>,
    archive: Archive,
    progress: Progress,
    archiver: JoinHandle<()>,
}

impl Cluster {
    /// Starts a server with this retention policy, such as `all for 1d`.
    async fn start(retention: &str) -> Self {
        Self::start_behind(retention, |store, _| store).await
    }

    /// Starts a server that reaches its store through the bucket that `front` returns.
    async fn start_behind(
        retention: &str,
        front: impl FnOnce(Arc<Store>, Client) -> Arc<dyn Bucket>,
    ) -> Self {
        let identity = Identity { cluster: Uuid::max(), server: ServerId(1) };
        let founding = PersistentState::founding(Configuration::new([identity.server]));
        // On a simulated disk, even a small snapshot has lists of chunks, so the tests cover lists.
        let rng = ChaCha8Rng::seed_from_u64(1);
        let disk = ServerDisk::new(DiskKind::Simulated, identity, founding, rng);
        let mut options = ReplicaOptions::new(identity, 1, disk.storage().unwrap());
        options.machine =
            std::rc::Rc::new(|| Box::new(FileStore::default().with_level(FeatureLevel::NEWEST)));
        // The wall clock, `Duration::default`, stands still at the Unix epoch.
        let server =
            Replica::start_with_clock(options, Arc::new(Duration::default)).unwrap().handle();

        let store = Arc::new(Store::default());
        let progress = Progress::default();
        let archive =
            Archive::new(front(store.clone(), server.client()), "k".repeat(32).parse().unwrap());
        archive.check(Uuid::max()).await.unwrap();

        let retention = retention.parse().unwrap();
        let uuids = Mutex::new(ChaCha8Rng::seed_from_u64(2));
        let archiver = Archiver {
            archive: archive.clone(),
            plan: Plan { interval: INTERVAL, retention, grace: INTERVAL },
            // A full pack holds 32 blobs, the units of deduplication, and so has 32 KiB.
            blob_bytes: 1 << 10,
            server: server.clone(),
            peers: None,
            machine: None,
            identity: Box::new(String::new),
            clock: Arc::new(Duration::default),
            random: Arc::new(move || Uuid::from_bytes(lock(&uuids).random())),
            progress: progress.clone(),
        };
        let client = server.client();
        let archiver = spawn_local(archiver.run());
        Self { client, files: Contents::new(), store, archive, progress, archiver }
    }

    /// Stores a file with random bytes that depend on its name.
    async fn put(&mut self, name: &str, size: usize) {
        let mut content = vec![0; size];
        blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut content);
        self.client.put_bytes(name, content.clone(), Attributes::default()).await.unwrap();
        self.files.insert(name.to_owned(), content.into());
    }

    /// Asks the archiver to bring the archive up to date, as `archive now` does, and returns its
    /// status afterwards. While it is still working, it responds with a ticket for asking again.
    async fn round(&self) -> ArchiveStatus {
        let mut ticket = None;
        loop {
            match self.progress.ask(ticket.as_deref(), None).await {
                // The server is not the leader yet.
                None => sleep(Duration::from_millis(100)).await,
                Some(answer) if answer.ticket.is_some() => ticket = answer.ticket,
                Some(answer) => return answer.status,
            }
        }
    }

    /// Waits until the archive has all changes, and returns its last point.
    async fn point(&self) -> Point {
        assert_eq!(self.round().await.error, None);
        self.points().await.pop().unwrap()
    }

    async fn points(&self) -> Vec<Point> {
        self.archive.points().await.unwrap().series.concat()
    }

    async fn verify(&self) -> Verdict {
        let points = self.points().await;
        let verdict = self.archive.verify(&Vec::from_iter(&points), &|_, _| {}).await.unwrap();
        assert!(verdict.incomplete_points.is_empty(), "the server's disk is intact: {verdict:?}");
        verdict
    }

    fn objects(&self) -> BTreeMap<String, Bytes> {
        self.store.bucket.objects().clone()
    }
}

/// Returns the contents of the files that can be read, and the names of the files that cannot.
async fn contents_of(files: &Files) -> (Contents, BTreeSet<String>) {
    let mut read = Contents::new();
    let mut lost = BTreeSet::from_iter(files.lost.keys().cloned());
    for file in &files.files {
        let name = file.details.info.name.to_string();
        match files.chunks.stream(&file.extents).try_concat().await {
            Ok(pieces) => {
                read.insert(name, pieces.concat().into());
            }
            Err(Error::Damaged(_)) => {
                lost.insert(name);
            }
            Err(error) => panic!("{name}: {error}"),
        }
    }
    (read, lost)
}

/// Returns all files of a point, and fails if one is lost.
async fn restore(point: &Point) -> Contents {
    let files = point.files("", &|_| {}).await.unwrap();
    let (read, lost) = contents_of(&files).await;
    assert_eq!((lost, files.loss), (BTreeSet::new(), None));
    read
}

fn in_virtual_time(test: impl Future<Output = ()> + 'static) {
    run(ClockKind::Virtual, test).unwrap();
}

#[test]
fn a_point_names_more_unfinished_uploads_than_one_page_has() {
    in_virtual_time(async {
        let mut cluster = Cluster::start("all for 1d").await;
        cluster.put("file", 10).await;
        // The first page ends between two uploads with the same name.
        for _ in 0..=MAX_LISTING {
            cluster.client.begin_multipart("same", Attributes::default()).await.unwrap();
        }

        let files = cluster.point().await.files("", &|_| {}).await.unwrap();
        assert_eq!(files.settings.unwrap().uploads.len(), MAX_LISTING + 1);
    });
}
