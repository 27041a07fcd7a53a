//! These tests check that reads are linearizable, whichever server answers them.

use jangada::actors::{Client, ClientError, Consistency, Order, Sandbox, SandboxOptions, Servers};
use jangada::files::Query;
use jangada::raft::ServerId;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::support::*;

#[test]
fn every_server_reads_the_last_write() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for line in 0..20usize {
            append(&client, &line.to_string()).await.unwrap();
            for id in others(5, &[]) {
                assert_eq!(lines(&client.at(id)).await.unwrap().len(), line + 1, "{id}");
            }
        }
    });
}

/// Followers defer applying entries that nobody waits for. Runs `test` with one that has deferred
/// an acknowledged write.
fn with_deferred_write(test: impl AsyncFnOnce(&Sandbox, &Client, ServerId)) {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let [follower, rest @ ..] = &others(5, &[first])[..] else { unreachable!() };
        append(&client, "committed").await.unwrap();
        order(sandbox, Order::DiskStall(Servers::Only(rest.to_vec()))).await;
        let behind = begin_append(&client, "stuck");
        sleep(ms(1)).await;
        let status = server(sandbox, *follower).await;
        assert_eq!(status.commit_index.next(), status.last_log.index);
        assert!(status.applied_index < status.commit_index, "gathered: {status:?}");
        test(sandbox, &client, *follower).await;
        behind.abort();
    });
}

/// A read does not wait for a full batch.
#[test]
fn follower_read_applies_deferred_entries() {
    with_deferred_write(async |_, client, follower| {
        assert_eq!(lines(&client.at(follower)).await.unwrap(), ["committed"]);
    });
}

/// Otherwise, a backup from the last server that runs would lack more than it has to.
#[test]
fn deferred_entries_are_applied_without_a_leader() {
    with_deferred_write(async |sandbox, client, follower| {
        order(sandbox, Order::Crash(Servers::Only(others(5, &[follower])))).await;
        sleep(ms(500)).await;
        let alone = client.at(follower).with(Consistency::Stale);
        assert_eq!(lines(&alone).await.unwrap(), ["committed"]);
    });
}

#[test]
fn follower_read_completes_once_its_index_commits() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let reader = client.at(others(5, &[leader(sandbox).await])[0]);
        let from = Servers::All;
        let to = Servers::All;
        let latency = ms(5);
        let jitter = ms(0);
        order(sandbox, Order::Delay { from, to, latency, jitter }).await;
        // Committed after the read's round began and before it ended, so the read has to wait for
        // it.
        let one = begin_append(&client, "one");
        sleep(ms(1)).await;
        let stat = Query::Stat { file: FILE.to_owned() };
        let read = tokio::task::spawn_local(async move { reader.query(stat).await });
        sleep(ms(16)).await;
        assert!(one.is_finished());
        // The message with this entry, which is not committed, brings that commit.
        let two = begin_append(&client, "two");
        sleep(ms(6)).await;
        assert!(read.is_finished() && !two.is_finished());
    });
}

/// TRAPS 24: a leader answers no read before it has committed an entry of its term.
#[test]
fn trap_24_new_leader_reads_acknowledged_writes() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for (before, id) in others(5, &[]).into_iter().enumerate() {
            // Only the old leader knows that it is committed.
            append(&client, "acknowledged").await.unwrap();
            order(sandbox, Order::Timeout(only(id))).await;
            sleep(ms(1)).await;
            assert_eq!(sandbox.leader(), Some(id));
            for reader in others(5, &[]) {
                let lines = lines(&client.at(reader)).await.unwrap();
                assert_eq!(lines.len(), before + 1, "{reader} after {id} was elected");
            }
        }
    });
}

/// TRAPS 22: a leader that is cut off answers no read.
#[test]
fn trap_22_minority_leader_serves_no_reads() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::Partition(vec![only(first)])).await;
        let read = lines(&client.at(first)).await;
        assert!(matches!(read, Err(ClientError::NotDone(_))), "{read:?}");
    });
}

/// TRAPS 23: an answer to a round that began before the read does not confirm the read, however
/// late it arrives.
#[test]
fn trap_23_late_reply_of_earlier_round_confirms_no_read() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "old").await.unwrap();
        let old = leader(sandbox).await;
        let next = others(5, &[old])[0];
        let from = Servers::All;
        let to = only(old);
        order(sandbox, Order::Delay { from, to, latency: ms(250), jitter: ms(0) }).await;
        sleep(ms(1000)).await;
        assert_eq!(sandbox.leader(), Some(old), "answered steadily, if late");
        // Another server is elected. The old leader receives the answers to its own last rounds
        // first.
        order(sandbox, Order::Timeout(only(next))).await;
        sleep(ms(5)).await;
        append(&client.at(next), "new").await.unwrap();
        assert!(server(sandbox, old).await.leads());
        let read = lines(&client.at(old)).await;
        assert!(matches!(read, Err(ClientError::NotDone(_))), "{read:?}");
    });
}

/// TRAPS 23: an answer to a read of an earlier incarnation does not confirm a read of this one.
#[test]
fn trap_23_reply_to_earlier_incarnation_confirms_no_read() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "old").await.unwrap();
        let first = leader(sandbox).await;
        let restarted = others(5, &[first])[0];
        order(sandbox, Order::Heartbeat(ms(10))).await;
        for (from, to) in [(only(first), only(restarted)), (only(restarted), only(first))] {
            order(sandbox, Order::Delay { from, to, latency: ms(50), jitter: ms(0) }).await;
        }
        sleep(ms(200)).await;
        let earlier = client.at(restarted);
        let earlier = tokio::task::spawn_local(async move { lines(&earlier).await });
        sleep(ms(1)).await;
        order(sandbox, Order::Crash(only(restarted))).await;
        order(sandbox, Order::Recover(only(restarted))).await;
        assert!(earlier.await.unwrap().is_err());
        // The leader receives the request at 50 ms, and its answer will arrive at 100 ms.
        sleep(ms(54)).await;
        append(&client.at(first), "new").await.unwrap();
        sleep(ms(15)).await;
        assert_eq!(lines(&client.at(restarted)).await.unwrap(), ["old", "new"]);
    });
}

/// TRAPS 30: a read through a follower is answered or refused, whatever happens to the leader.
#[test]
fn trap_30_forwarded_read_is_always_answered() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let follower = others(5, &[first])[0];
        let troubles = [
            Order::Pause(only(first)),
            Order::Resume(only(first)),
            Order::Cut { from: only(follower), to: only(first) },
            Order::Heal,
            Order::Cut { from: only(first), to: only(follower) },
            Order::Heal,
            Order::Crash(only(first)),
        ];
        for trouble in troubles {
            order(sandbox, trouble.clone()).await;
            let asked = sandbox.clock().now();
            let _ = lines(&client.at(follower)).await;
            let waited = sandbox.clock().now().since(asked);
            assert!(waited < ms(1500), "{trouble}: it took {waited:?}");
        }
    });
}

/// A read that begins after a write was acknowledged sees it, from every server, whoever is cut
/// off.
#[test]
fn reads_see_acknowledged_writes_under_partitions() {
    for seed in 0..20 {
        let options = SandboxOptions { seed, ..SandboxOptions::default() };
        cluster_of(options, async |sandbox| {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let client = client_with_file(sandbox).await;
            client.set_timeout(ms(2000));
            let mut answered = Vec::new();
            for round in 0..30 {
                let groups = rng.next_u64();
                let group = |bit: u64| {
                    let ids = others(5, &[]).into_iter().filter(|id| groups >> id.0 & 1 == bit);
                    Servers::Only(ids.collect())
                };
                let trouble = match groups % 4 {
                    0 => Order::Heal,
                    1 => Order::Partition(vec![group(0), group(1)]),
                    2 => Order::Cut { from: group(0), to: Servers::Leader },
                    _ => Order::Cut { from: Servers::Leader, to: group(0) },
                };
                let _ = sandbox.order(trouble).await;
                let line = format!("{round}");
                if append(&client, &line).await.is_ok() {
                    answered.push(line);
                }
                for id in others(5, &[]) {
                    let Ok(seen) = lines(&client.at(id)).await else { continue };
                    let missing = answered.iter().find(|line| !seen.contains(line));
                    assert_eq!(missing, None, "seed {seed}, round {round}: {id} lacks a line");
                }
            }
            assert!(!answered.is_empty(), "seed {seed}: no write was acknowledged");
            order(sandbox, Order::Heal).await;
            assert_converges(sandbox, 5).await;
        });
    }
}
