//! Tests how a leader lends its snapshots to an archive.

use jangada_storage::internal::prelude::*;

use super::*;
use crate::replica::archive::ReplicaHandleArchiveExt;

/// With a new snapshot for each point, a slow follower would never get a whole one.
#[test]
fn a_point_waits_ten_seconds_for_a_follower_that_fetches_a_snapshot() {
    with_hub(async |hub| {
        let mut servers = vec![start(&hub, VOTERS[0], &VOTERS), start(&hub, VOTERS[1], &VOTERS)];
        servers[0].handle().client().load_bytes("first", "a").await.unwrap();
        let leads = leader(&servers);
        servers.sort_by_key(|it| Some(it.id()) != leads);
        let handle = servers[0].handle();
        let clock = servers[0].clock();
        let seconds_for_a_point = async |name| {
            handle.client().load_bytes(name, "a").await.unwrap();
            let began = Instant::now();
            let index = seen(&servers[0]).await.applied;
            handle.borrow_snapshot(index).await.unwrap();
            began.elapsed().as_secs_f64().round()
        };
        assert_eq!(seconds_for_a_point("second").await, 0.0);

        compact(&servers[0]).await;
        let disk = new_disk(&VOTERS);
        disk.set_speed(DiskSpeed::Latency(Duration::from_millis(20)));
        let late = start_on(&hub, VOTERS[2], &disk);
        until(clock, "it fetches one", async || seen(&late).await.catching_up).await;
        disk.set_speed(DiskSpeed::Latency(Duration::from_secs(60)));
        assert_eq!(seconds_for_a_point("third").await, 10.0);
    });
}

/// A chunk is repaired only once, and the archive would wait for it forever.
#[test]
fn a_leader_whose_disk_loses_a_chunk_twice_hands_over() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let servers = [0, 1, 2].map(|place| start_on(&hub, VOTERS[place], &disks[place]));
        servers[0].handle().client().load_bytes("one", "one").await.unwrap();
        for server in &servers {
            super::replacement::until_it_has(server, "one").await;
            compact(server).await;
        }
        let first = leader(&servers).unwrap();
        let place = servers.iter().position(|server| server.id() == first).unwrap();
        let handle = servers[place].handle();
        let clock = servers[place].clock();
        let lent = handle.borrow_snapshot(Index(1)).await.unwrap();
        let is_data = |id: &&ChunkId| !jangada_storage::internal::is_list(id);
        let chunk = *lent.chunks.iter().find(is_data).unwrap();

        assert_eq!(disks[place].lose_chunks(|id| *id == chunk), 1);
        until(clock, "it is repaired", async || handle.read_chunks(&[chunk]).await.is_ok()).await;
        assert_eq!(leader(&servers), Some(first));

        assert_eq!(disks[place].lose_chunks(|id| *id == chunk), 1);
        assert!(handle.read_chunks(&[chunk]).await.is_err());
        until(clock, "another leads", async || leader(&servers).is_some_and(|it| it != first))
            .await;
    });
}
