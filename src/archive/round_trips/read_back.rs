//! Tests that a leader notices two problems by itself:
//!
//! - Its archive cannot be restored. The leader finds that out by reading back small parts of the
//!   packs, in the same *rounds* in which it updates the archive.
//! - The archive's URL leads into the cluster's own file store, so the archive would be lost
//!   together with the cluster.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio::sync::{mpsc, oneshot};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// A bucket that counts the bytes that it returns, and notifies a task before each put.
struct Watched {
    store: Arc<Store>,
    read_bytes: Arc<AtomicUsize>,
    /// Carries the name of each object that is put, together with a sender. The put waits until the
    /// receiving task has dropped that sender.
    puts: mpsc::UnboundedSender<(String, oneshot::Sender<()>)>,
}

impl Bucket for Watched {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            let (done, waiting) = oneshot::channel();
            drop(self.puts.send((name.to_owned(), done)));
            let _ = waiting.await;
            self.store.put(name, bytes).await
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            let found = self.store.get(name, range).await?;
            self.read_bytes.fetch_add(found.as_ref().map_or(0, Bytes::len), Relaxed);
            Ok(found)
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        self.store.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.store.delete(name)
    }
}

/// Starts a cluster, and returns it with a counter of the bytes that are read from its archive.
///
/// To simulate an archive inside the cluster, each object for whose name `appears_in_cluster`
/// returns true is also created as a file in the cluster's folder `box/archive/`.
async fn watched_cluster(
    appears_in_cluster: impl Fn(&str) -> bool + 'static,
) -> (Cluster, Arc<AtomicUsize>) {
    let read_bytes = Arc::<AtomicUsize>::default();
    let front = |store, client: Client| -> Arc<dyn Bucket> {
        let (puts, mut received) = mpsc::unbounded_channel::<(String, _)>();
        spawn_local(async move {
            while let Some((name, _done)) = received.recv().await {
                if appears_in_cluster(&name) {
                    let name = format!("box/archive/{name}");
                    client.put_bytes(&name, "", Attributes::default()).await.unwrap();
                }
            }
        });
        Arc::new(Watched { store, read_bytes: read_bytes.clone(), puts })
    };
    (Cluster::start_behind("all for 1d", front).await, read_bytes)
}

fn pack_count(cluster: &Cluster) -> usize {
    cluster.objects().keys().filter(|it| it.starts_with("packs/")).count()
}

/// Flips a bit in each chunk of a pack, and leaves its index intact.
async fn corrupt_chunks(cluster: &Cluster, pack: &str) {
    let start = cluster.archive.pack_index(pack).await.unwrap().start;
    let mut bytes = cluster.objects()[pack].to_vec();
    for byte in bytes[start..].iter_mut().step_by(16) {
        *byte ^= 1;
    }
    cluster.store.bucket.objects().insert(pack.to_owned(), bytes.into());
}

#[test]
fn an_archive_in_the_own_store_gets_no_point_until_it_is_moved() {
    for is_own_at_first in [true, false] {
        in_virtual_time(async move {
            let is_own = Arc::new(AtomicBool::new(is_own_at_first));
            let shared = is_own.clone();
            let (mut cluster, _) = watched_cluster(move |_| shared.load(Relaxed)).await;
            cluster.put("first", 100).await;
            cluster.round().await;

            // The URL may begin to lead into the cluster while it runs, for example after a change
            // to a name server or a proxy.
            is_own.store(true, Relaxed);
            cluster.put("second", 100).await;
            let error = cluster.round().await.error.unwrap();
            assert!(error.contains("inside the cluster") && error.contains("`box/archive/`"));

            // The leader adds no pack for as long as the archive is inside the cluster.
            let packs = pack_count(&cluster);
            assert_eq!(packs == 0, is_own_at_first);
            sleep(INTERVAL * 20).await;
            assert!(cluster.progress.status().unwrap().error.is_some());
            assert_eq!(pack_count(&cluster), packs);

            is_own.store(false, Relaxed);
            assert!(restore(&cluster.point().await).await.contains_key("second"));
        });
    }
}

#[test]
fn a_copy_of_the_catalogues_in_the_own_store_is_no_reason_to_refuse() {
    in_virtual_time(async {
        let (mut cluster, _) = watched_cluster(|name| name.starts_with("catalogues/")).await;
        cluster.put("file", 100).await;
        assert!(restore(&cluster.point().await).await.contains_key("file"));
    });
}

#[test]
fn a_leader_reads_little_but_finds_and_replaces_any_corrupted_pack() {
    for pack_position in 0..6 {
        in_virtual_time(async move {
            let (mut cluster, read_bytes) = watched_cluster(|_| false).await;
            for number in 0..6 {
                cluster.put(&number.to_string(), 33_000).await;
            }
            let pack = cluster.point().await.packs().remove(pack_position);

            // One round reads back only a part of the 198,000 bytes.
            read_bytes.store(0, Relaxed);
            cluster.round().await;
            assert!((8 << 10..100_000).contains(&read_bytes.load(Relaxed)), "{read_bytes:?}");

            // The rounds take turns through the packs, so one of them finds the corrupted pack.
            corrupt_chunks(&cluster, &pack).await;
            for _ in 0..6 {
                if !cluster.point().await.packs().contains(&pack) {
                    break;
                }
            }
            assert!(restore(&cluster.points().await.pop().unwrap()).await == cluster.files);
            let status = cluster.round().await;
            assert_eq!((status.error, status.warning), (None, None));
        });
    }
}

#[test]
fn an_idle_leader_replaces_a_corrupted_pack_within_an_hour() {
    in_virtual_time(async {
        let mut cluster = Cluster::start("all for 1d").await;
        cluster.put("file", 20_000).await;
        let pack = cluster.point().await.packs().remove(0);
        corrupt_chunks(&cluster, &pack).await;

        sleep(HOUR + INTERVAL * 2).await;
        assert!(restore(&cluster.points().await.pop().unwrap()).await == cluster.files);
    });
}

#[test]
fn an_unreadable_pack_of_an_earlier_point_is_a_warning_for_as_long_as_that_lasts() {
    in_virtual_time(async {
        let mut cluster = Cluster::start("all for 1d").await;
        cluster.put("file", 20_000).await;
        let pack = cluster.point().await.packs().remove(0);
        cluster.put("file", 0).await;
        assert!(!cluster.point().await.packs().contains(&pack));

        lock(&cluster.store.unreadable).insert(pack.clone());
        // One round reads back only some of the packs, so run several.
        let mut warning = None;
        for _ in 0..3 {
            let status = cluster.round().await;
            assert_eq!(status.error, None);
            warning = status.warning;
        }
        assert!(warning.unwrap().contains(&format!("{pack} is unreadable")));

        lock(&cluster.store.unreadable).clear();
        assert_eq!(cluster.round().await.warning, None);
    });
}
