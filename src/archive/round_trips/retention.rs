//! Deleted bytes must leave the archive when retention ends, and no earlier.

use jangada_files::Command;

use super::*;

/// Returns the total size of all packs.
fn pack_bytes(cluster: &Cluster) -> usize {
    let packs = cluster.objects().into_iter().filter(|(name, _)| name.starts_with("packs/"));
    packs.map(|(_, bytes)| bytes.len()).sum()
}

#[test]
fn a_deleted_file_leaves_an_idle_archive_although_it_is_a_small_part_of_its_pack() {
    in_virtual_time(async {
        let mut cluster = Cluster::start("all for 60s").await;
        cluster.put("kept", 22_000).await;
        cluster.put("secret", 8_000).await;
        let first = cluster.point().await;
        let with_secret = cluster.files.clone();
        cluster.client.propose(Command::Delete { file: "secret".to_owned() }).await.unwrap();
        cluster.files.remove("secret");
        cluster.point().await;
        let before = pack_bytes(&cluster);

        // Within the 60 s of retention, the deleted file can still be restored.
        sleep(Duration::from_secs(50)).await;
        assert!(restore(&first).await == with_secret);

        // After that time, its bytes are gone from the packs.
        sleep(Duration::from_secs(50)).await;
        assert!(pack_bytes(&cluster) < before - 8_000, "{} of {before}", pack_bytes(&cluster));
        let points = cluster.points().await;
        assert!(points.len() == 1 && restore(&points[0]).await == cluster.files);
        assert_eq!(cluster.verify().await.faults, BTreeSet::new());

        // With nothing left to remove, the leader writes no more packs.
        let packs = points[0].packs();
        sleep(Duration::from_secs(50)).await;
        assert_eq!(cluster.point().await.packs(), packs);
    });
}

#[test]
fn a_leader_warns_of_an_abandoned_series_once_retention_has_passed() {
    in_virtual_time(async {
        let mut cluster = Cluster::start("all for 60s").await;
        cluster.put("file", 10).await;
        cluster.point().await;

        // Fake a second series of the same cluster, which no leader writes to any more.
        let abandoned = cluster.archive.series_name("01234567", "");
        let catalogue = crate::format::Version { term: 1, sequence: 2 }.name_in(&abandoned);
        cluster.store.bucket.objects().insert(catalogue, Bytes::new());
        assert_eq!(cluster.round().await.warning, None);
        sleep(Duration::from_secs(70)).await;
        assert!(cluster.round().await.warning.unwrap().contains(&abandoned));
    });
}
