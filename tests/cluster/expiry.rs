//! These tests check how the servers keep and expire files that have a time to live.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada::actors::{Client, ClientError, Order, Sandbox, SandboxOptions, Servers};
use jangada::files::{Answer, ChangeKind, Command, FileStore, LockToken, Query, Refusal};
use jangada::raft::ServerId;
use jangada::storage::{DiskFault, DiskKind};
use jangada_actors::internal::prelude::*;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

use crate::support::{
    FILE, append, assert_converges, client_with_file, cluster, cluster_of, leader, leader_after,
    lines, ms, only, order, others, sleep,
};

const TTL: Duration = Duration::from_secs(10);
/// How late a lock may expire while one server leads: a few messages.
const PROMPT: Duration = Duration::from_millis(50);
/// How late it may expire otherwise: an election and a second.
const LATE: Duration = Duration::from_millis(1500);

pub(crate) async fn acquire(
    client: &Client,
    name: &str,
    ttl: Duration,
) -> Result<LockToken, ClientError> {
    let uuid = client.new_uuid();
    let name = name.to_owned();
    match client.change(Command::Acquire { uuid, name, ttl, replace: false }, b"").await?.answer {
        Answer::Acquired { lock, .. } => Ok(lock.token),
        other => panic!("{other:?}"),
    }
}

/// Acquires a lock, and never renews it. The task returns how long it lived.
async fn dead_holder(sandbox: &Sandbox) -> JoinHandle<Duration> {
    let client = client_with_file(sandbox).await;
    let sent = Instant::now();
    acquire(&client, "lock", TTL).await.unwrap();
    spawn_local(async move {
        while sent.elapsed() < 3 * TTL {
            match client.query(Query::Stat { file: "lock".to_owned() }).await {
                Err(ClientError::Refused(Refusal::NoSuchFile { .. })) => break,
                _ => sleep(ms(10)).await,
            }
        }
        sent.elapsed()
    })
}

#[track_caller]
fn assert_lived(lived: Duration, at_least: Duration, more: Duration) {
    assert!((at_least..=at_least + more).contains(&lived), "it lived for {lived:?}");
}

#[track_caller]
fn assert_lost<T: std::fmt::Debug>(result: &Result<T, ClientError>) {
    assert!(matches!(result, Err(ClientError::Refused(Refusal::LockLost { .. }))), "{result:?}");
}

/// Renews a lock every second for this long.
async fn hold(client: &Client, token: LockToken, time: Duration) {
    for _ in 0..time.as_secs() {
        client.renew(token).await.unwrap();
        sleep(ms(1000)).await;
    }
}

async fn applied(client: &Client) -> u64 {
    client.query(Query::Level).await.unwrap().index.0
}

#[test]
fn a_lock_expires_on_time_as_a_change_and_leaves_the_log_quiet() {
    cluster(async |sandbox| {
        assert_lived(dead_holder(sandbox).await.await.unwrap(), TTL, PROMPT);
        let client = sandbox.client();
        let changes = client.query(Query::Changes { after: 0, limit: 9 }).await.unwrap().answer;
        let Answer::Changes { changes, .. } = changes else { panic!("{changes:?}") };
        assert_eq!((changes.len(), &changes[2].kind), (3, &ChangeKind::Deleted { size: 0 }));
        let last = applied(&client).await;
        sleep(TTL).await;
        assert_eq!(applied(&client).await, last);
    });
}

/// Jepsen on etcd 3.4.3; etcd#11457.
#[test]
fn trap_75_paused_holder_cannot_write() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let paused = acquire(&client, "lock", ms(2000)).await.unwrap();
        hold(&client, paused, TTL).await;
        append(&client.if_lock(paused), "first").await.unwrap();
        sleep(ms(1100)).await;
        let next = acquire(&client, "lock", TTL).await.unwrap();
        assert_lost(&append(&client.if_lock(paused), "late").await);
        assert_lost(&client.if_lock(paused).append_bytes(FILE, vec![b'x'; 1 << 20]).await);
        assert_lost(&client.renew(paused).await);
        append(&client.if_lock(next), "second").await.unwrap();
        assert_eq!(lines(&client).await.unwrap(), ["first", "second"]);
    });
}

/// etcd#15247.
#[test]
fn trap_77_deposed_leader_revokes_no_live_lock() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let token = acquire(&client, "lock", ms(3000)).await.unwrap();
        let old = leader(sandbox).await;
        order(sandbox, Order::Pause(only(old))).await;
        let next = leader_after(sandbox, old).await;
        hold(&client.at(next), token, TTL).await;
        // By its count the lock is long over, and it still believes that it leads.
        order(sandbox, Order::Resume(only(old))).await;
        hold(&client, token, ms(1000)).await;
        order(sandbox, Order::Transfer(Some(old))).await;
        hold(&client, token, TTL).await;
        assert_converges(sandbox, 5).await;
    });
}

/// etcd#12528.
#[test]
fn trap_77_deposed_leader_confirms_no_renewal() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let token = acquire(&client, "lock", TTL).await.unwrap();
        let old = leader(sandbox).await;
        order(sandbox, Order::Partition(vec![only(old), others(5, &[old]).into()])).await;
        let renewed = client.at(old).renew(token).await;
        assert!(matches!(renewed, Err(ClientError::Unknown)), "{renewed:?}");
    });
}

/// etcd#13294, #17132. The terms are shorter than the grace of a new leader.
#[test]
fn trap_78_elections_do_not_restart_the_time() {
    cluster(async |sandbox| {
        let lived = dead_holder(sandbox).await;
        while !lived.is_finished() {
            leader(sandbox).await;
            order(sandbox, Order::Transfer(None)).await;
            sleep(ms(200)).await;
        }
        assert_lived(lived.await.unwrap(), TTL, LATE);
    });
}

/// The same trap, for servers that have all forgotten when they applied the renewal.
#[test]
fn trap_78_restarts_do_not_restart_the_time() {
    for (servers, snapshot) in [(1, false), (1, true), (3, false), (3, true)] {
        cluster_of(SandboxOptions { servers, ..SandboxOptions::default() }, async |sandbox| {
            let lived = dead_holder(sandbox).await;
            sleep(TTL - ms(2100)).await;
            if snapshot {
                order(sandbox, Order::Snapshot(Servers::All)).await;
                sleep(ms(50)).await;
            }
            order(sandbox, Order::Crash(Servers::All)).await;
            order(sandbox, Order::Recover(Servers::All)).await;
            assert_lived(lived.await.unwrap(), TTL, LATE);
        });
    }
}

#[test]
fn a_server_that_was_sent_a_snapshot_goes_on_counting() {
    cluster(async |sandbox| {
        let lived = dead_holder(sandbox).await;
        sleep(TTL / 2).await;
        order(sandbox, Order::Snapshot(Servers::All)).await;
        sleep(ms(200)).await;
        order(sandbox, Order::Add { server: ServerId(6), learner: false }).await;
        sleep(ms(2000)).await;
        order(sandbox, Order::Transfer(Some(ServerId(6)))).await;
        assert_lived(lived.await.unwrap(), TTL, LATE);
        assert_eq!(sandbox.leader(), Some(ServerId(6)));
    });
}

#[test]
fn a_new_leader_gives_holders_time_to_find_it() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let token = acquire(&client, "lock", TTL).await.unwrap();
        let old = leader(sandbox).await;
        sleep(TTL - ms(50)).await;
        order(sandbox, Order::Crash(only(old))).await;
        leader_after(sandbox, old).await;
        sleep(ms(300)).await;
        client.renew(token).await.unwrap();
    });
}

#[test]
fn only_the_clock_of_the_leader_counts() {
    cluster(async |sandbox| {
        let slow = only(leader(sandbox).await);
        order(sandbox, Order::ClockRate { servers: slow, rate: 0.8 }).await;
        order(sandbox, Order::ClockRate { servers: Servers::Followers, rate: 1.2 }).await;
        assert_lived(dead_holder(sandbox).await.await.unwrap(), TTL * 5 / 4, PROMPT);
    });
}

/// etcd#16028. What the old cluster did with the lock last may be lost, so its holder cannot be
/// trusted; but it may still be at work, so the lock is not free at once.
#[test]
fn trap_83_no_token_passes_after_a_salvage() {
    cluster_of(SandboxOptions { servers: 3, ..SandboxOptions::default() }, async |sandbox| {
        let client = client_with_file(sandbox).await;
        let old = acquire(&client, "lock", TTL).await.unwrap();
        append(&client.if_lock(old), "kept").await.unwrap();
        sleep(ms(200)).await;
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Salvage(ServerId(2))).await;
        assert_lost(&append(&client.if_lock(old), "refused").await);
        assert_lost(&client.renew(old).await);
        acquire(&client, "lock", TTL).await.unwrap_err();
        sleep(TTL + PROMPT).await;
        assert_ne!(acquire(&client, "lock", TTL).await.unwrap().cluster(), old.cluster());
        assert_eq!(lines(&client).await.unwrap(), ["kept"]);
    });
}

#[test]
fn thousands_of_locks_expire_in_a_few_entries() {
    cluster_of(SandboxOptions { servers: 1, ..SandboxOptions::default() }, async |sandbox| {
        let client = client_with_file(sandbox).await;
        for number in 0..2500 {
            acquire(&client, &format!("member/{number}"), TTL).await.unwrap();
        }
        order(sandbox, Order::Pause(Servers::All)).await;
        sleep(2 * TTL).await;
        let before = sandbox.states().await.unwrap()[0].1.0;
        order(sandbox, Order::Resume(Servers::All)).await;
        sleep(PROMPT).await;
        let left = client.query(Query::Checksum).await.unwrap();
        assert!(matches!(left.answer, Answer::Checksum { files: 1, .. }), "{left:?}");
        assert!(left.index.0 - before <= 5, "{} entries", left.index.0 - before);
    });
}

/// Each proposal is a message to every follower, and a sync of every disk.
#[test]
fn renewals_at_different_times_are_proposed_together() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let token = acquire(&client, "lock", TTL).await.unwrap();
        let mut renewals = Vec::new();
        for _ in 0..1000 {
            let client = client.clone();
            let sent = Instant::now();
            renewals.push(spawn_local(async move {
                client.renew(token).await.unwrap();
                (Instant::now(), sent.elapsed())
            }));
            sleep(ms(1)).await;
        }
        let mut rounds = BTreeSet::new();
        for renewal in renewals {
            let (answered, took) = renewal.await.unwrap();
            assert!(took <= ms(55), "{took:?}");
            rounds.insert(answered);
        }
        assert!(rounds.len() <= 25, "{}", rounds.len());
    });
}

/// Renewals go on for ever, and would take all that is left.
#[test]
fn locks_on_low_disks_are_renewed_and_expire_but_leave_space_for_deletions() {
    let options = SandboxOptions { disks: DiskKind::Simulated, ..SandboxOptions::default() };
    cluster_of(options, async |sandbox| {
        let client = client_with_file(sandbox).await;
        let token = acquire(&client, "lock", TTL).await.unwrap();
        order(sandbox, Order::DiskFault { servers: Servers::All, fault: DiskFault::Low }).await;
        let mut renewed_while_full = 0;
        let failure = loop {
            if let Err(failure) = client.renew(token).await {
                break failure;
            }
            let write = client.at(leader(sandbox).await).load_bytes(FILE, "").await;
            renewed_while_full += u32::from(matches!(write, Err(ClientError::NotDone(_))));
            sleep(ms(200)).await;
        };
        assert!(renewed_while_full >= 5, "{renewed_while_full}");
        // A renewal that waits for space is written together with the expiry, and comes before it.
        sleep(if matches!(failure, ClientError::NotDone(_)) { TTL } else { 2 * TTL }).await;
        let gone = client.query(Query::Stat { file: "lock".to_owned() }).await;
        assert!(matches!(gone, Err(ClientError::Refused(Refusal::NoSuchFile { .. }))), "{gone:?}");
        client.change(Command::Delete { file: FILE.to_owned() }, b"").await.unwrap();
    });
}

#[test]
fn locks_wait_for_the_feature_level() {
    let options = SandboxOptions::default().with_state_machine(FileStore::default);
    cluster_of(options, async |sandbox| {
        let client = sandbox.client();
        let refused = acquire(&client, "lock", TTL).await;
        let Err(ClientError::Refused(Refusal::NeedsLevel { needed, .. })) = refused else {
            panic!("{refused:?}")
        };
        client.raise_level(needed).await.unwrap();
        assert_lived(dead_holder(sandbox).await.await.unwrap(), TTL, PROMPT);
    });
}
