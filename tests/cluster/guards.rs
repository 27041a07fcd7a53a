//! These tests cover the guards of locks, elections and presence, including cases that other
//! systems got wrong.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use jangada::actors::{Client, ClientError, Lock, Loss, Order, Sandbox, Servers};
use jangada::files::{Command, Refusal};
use jangada::raft::Index;
use jangada_actors::internal::prelude::*;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

use crate::support::*;

const NAME: &str = "printer";
const TTL: Duration = Duration::from_secs(3);
/// Long enough that no test sees it pass.
const HOUR: Duration = Duration::from_secs(3600);

async fn lock(client: &Client, holder: &str) -> Lock {
    client.lock(NAME, holder, TTL, ms(60_000)).await.unwrap()
}

async fn holder(client: &Client) -> Option<String> {
    let holder = client.holder(NAME).await.unwrap();
    holder.map(|it| String::from_utf8(it.value.to_vec()).unwrap())
}

/// Returns how many entries of the leader's log begin with these words.
async fn logged(sandbox: &Sandbox, words: &str) -> usize {
    let log = sandbox.log(leader(sandbox).await, Index(0), Index(u64::MAX)).await.unwrap();
    log.iter().filter(|line| line.command.starts_with(words)).count()
}

fn is_lost<T>(done: &Result<T, ClientError>) -> bool {
    matches!(done, Err(ClientError::Refused(Refusal::LockLost { .. })))
}

/// TRAPS 75, from Jepsen on etcd 3.4.3.
#[test]
fn trap_75_paused_holder_cannot_write_or_release() {
    cluster(async |sandbox| {
        let ada = client_with_file(sandbox).await;
        let bob = sandbox.client();
        let token = ada.take(NAME, "ada", TTL).await.unwrap().token;
        append(&ada.if_lock(token), "in time").await.unwrap();
        let next = lock(&bob, "bob").await;
        assert!(next.token() > token);
        assert!(is_lost(&append(&ada.if_lock(token), "too late").await));
        assert!(is_lost(&ada.renew(token).await) && is_lost(&ada.release(token).await));
        append(&bob.if_lock(next.token()), "next").await.unwrap();
        assert_eq!(lines(&bob).await.unwrap(), ["in time", "next"]);
    });
}

/// TRAPS 76, etcd#11456: the waiter is paused between its request and the answer.
#[test]
fn trap_76_waiter_never_gets_a_lock_whose_time_is_over() {
    cluster(async |sandbox| {
        let ada = client_with_file(sandbox).await;
        let bob = sandbox.client();
        let leader = only(leader(sandbox).await);
        order(sandbox, Order::ApplyLatency { servers: leader, latency: ms(100) }).await;
        let mut waiting = pin!(lock(&ada, "ada"));
        while logged(sandbox, "lock printer").await == 0 {
            assert!(timeout(ms(10), &mut waiting).await.is_err());
        }
        sleep(ms(500)).await;
        assert_eq!(holder(&bob).await.as_deref(), Some("ada"));
        let other = lock(&bob, "bob").await;
        assert!(timeout(TTL, &mut waiting).await.is_err(), "the first answer is void");
        let before = other.token();
        other.release().await.unwrap();
        let own = waiting.await;
        assert!(own.is_held() && own.token() > before);
    });
}

/// TRAPS 79, consul#9788; and 77, etcd#12528, since the holder asks only the deposed leader.
#[test]
fn trap_79_holder_knows_of_its_loss_before_the_lock_passes_on() {
    cluster(async |sandbox| {
        let old = leader(sandbox).await;
        order(sandbox, Order::ClockRate { servers: Servers::All, rate: 1.1 }).await;
        let held = lock(&sandbox.client().at(old), "ada").await;
        sleep(TTL).await;
        assert!(held.is_held());
        order(sandbox, Order::Partition(vec![only(old)])).await;
        let bob = sandbox.client();
        tokio::select! {
            biased;
            _ = lock(&bob, "bob") => panic!("two hold the lock"),
            loss = held.lost() => assert_eq!(loss, Loss::Unconfirmed),
        }
        assert_eq!(holder(&bob).await.as_deref(), Some("ada"), "it has not expired yet");
        order(sandbox, Order::Heal).await;
        let next = lock(&bob, "bob").await;
        assert!(next.is_held() && !held.is_held());
    });
}

/// TRAPS 81, CURATOR-171 and CURATOR-696.
#[test]
fn trap_81_holder_notices_the_deletion_of_its_lock() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let held = client.lock(NAME, "ada", HOUR, Duration::ZERO).await.unwrap();
        client.change(Command::Delete { file: NAME.to_owned() }, &[]).await.unwrap();
        let next = lock(&client, "bob").await;
        assert_eq!(timeout(ms(6000), held.lost()).await, Ok(Loss::Gone));
        assert!(!held.is_held() && is_lost(&held.release().await));
        assert!(next.is_held());
    });
}

/// TRAPS 82, CURATOR-504: the request succeeds, and its answer is lost.
#[test]
fn trap_82_waiter_does_not_wait_for_its_own_lock_after_a_reconnect() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        client.set_timeout(ms(100));
        order(sandbox, Order::ApplyStall(Servers::Leader)).await;
        let waiting = client.lock(NAME, "ada", HOUR, HOUR);
        let held = timeout(ms(5000), waiting).await.expect("no livelock").unwrap();
        assert!(logged(sandbox, "lock printer").await > 1, "it was sent again");
        assert_eq!(client.holder(NAME).await.unwrap().unwrap().token, held.token());
    });
}

/// TRAPS 82, CURATOR-644 and CURATOR-645.
#[test]
fn trap_82_contenders_take_turns_through_outages() {
    cluster(async |sandbox| {
        let inside = Rc::new(Cell::new(false));
        let tokens = Rc::new(RefCell::new(Vec::new()));
        let contend = |_| {
            let client = sandbox.client();
            let inside = inside.clone();
            let tokens = tokens.clone();
            spawn_local(async move {
                for _ in 0..5 {
                    let held = lock(&client, "any").await;
                    assert!(!inside.replace(true));
                    tokens.borrow_mut().push(held.token());
                    drop(timeout(ms(200), held.lost()).await);
                    inside.set(false);
                }
            })
        };
        let contenders: Vec<_> = (0..6).map(contend).collect();
        for outage in [100, 700, 4000] {
            sleep(ms(900)).await;
            order(sandbox, Order::Crash(Servers::All)).await;
            sleep(ms(outage)).await;
            order(sandbox, Order::Recover(Servers::All)).await;
        }
        for contender in contenders {
            contender.await.unwrap();
        }
        assert!(tokens.borrow().len() == 30 && tokens.borrow().is_sorted_by(|a, b| a < b));
    });
}

/// TRAPS 77 and 78, etcd#15247 and etcd#13294.
#[test]
fn trap_78_elections_neither_end_a_live_lock_nor_prolong_a_dead_one() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let held = lock(&client, "ada").await;
        let elect = async |times| {
            for _ in 0..times {
                let old = leader(sandbox).await;
                order(sandbox, Order::Crash(only(old))).await;
                sleep(ms(1000)).await;
                order(sandbox, Order::Recover(only(old))).await;
            }
        };
        elect(10).await;
        assert!(held.is_held() && holder(&client).await.is_some());
        held.abandon();
        elect(1).await;
        assert!(holder(&client).await.is_some(), "it is not released");
        elect(4).await;
        assert_eq!(holder(&client).await, None);
    });
}

/// TRAPS 83, etcd#16028.
#[test]
fn trap_83_lock_does_not_survive_a_salvage() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let held = client.lock(NAME, "ada", HOUR, Duration::ZERO).await.unwrap();
        let survivor = leader(sandbox).await;
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Salvage(survivor)).await;
        assert_eq!(timeout(ms(20_000), held.lost()).await, Ok(Loss::Gone));
        assert!(is_lost(&append(&client.if_lock(held.token()), "old").await));
    });
}

#[test]
fn short_lock_survives_a_leader_that_hangs() {
    cluster(async |sandbox| {
        let held = sandbox.client().lock(NAME, "ada", ms(1500), ms(5000)).await.unwrap();
        order(sandbox, Order::Pause(Servers::Leader)).await;
        assert!(timeout(ms(5000), held.lost()).await.is_err());
    });
}

#[test]
fn release_wakes_no_herd() {
    cluster(async |sandbox| {
        let first = lock(&sandbox.client(), "first").await;
        let wait = |_| {
            let client = sandbox.client();
            spawn_local(async move { lock(&client, "next").await.release().await.unwrap() })
        };
        let waiters: Vec<_> = (0..32).map(wait).collect();
        sleep(ms(2500)).await;
        let dropped = Instant::now();
        drop(first);
        for waiter in waiters {
            waiter.await.unwrap();
        }
        assert!(dropped.elapsed() < ms(1000), "a guard that is dropped is released");
        assert_eq!(logged(sandbox, "lock printer").await, 33);
    });
}

#[test]
fn waiting_ends_with_the_reason() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let _held = lock(&client, "ada").await;
        for wait in [Duration::ZERO, ms(4500)] {
            let began = Instant::now();
            let done = client.lock(NAME, "bob", TTL, wait).await;
            assert!(matches!(done, Err(ClientError::Refused(Refusal::NameExists { .. }))));
            assert!((wait..wait + ms(100)).contains(&began.elapsed()));
        }
        let done = client.lock("other", "bob", ms(1), Duration::MAX).await;
        assert!(matches!(done, Err(ClientError::Refused(Refusal::BadTtl { .. }))), "{done:?}");
        order(sandbox, Order::Crash(Servers::All)).await;
        let done = client.lock("other", "bob", TTL, ms(1000)).await;
        assert!(matches!(done, Err(ClientError::NotDone(_))), "{done:?}");
    });
}

#[test]
fn lock_is_released_after_its_session_has_expired() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let held = lock(&client, "ada").await;
        // The session was opened by the entry before.
        client.close_session(held.token().index() - 1).await.unwrap();
        held.release().await.unwrap();
        assert_eq!(holder(&client).await, None);
    });
}

#[test]
fn observer_sees_each_master() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let other = sandbox.client();
        let (first, ada) = tokio::join!(client.next_holder(NAME, None), lock(&other, "ada"));
        let first = first.unwrap();
        assert_eq!((&first.value[..], first.token, first.ttl), (&b"ada"[..], ada.token(), TTL));
        ada.abandon();
        let next = client.next_holder(NAME, Some(first.token));
        let (next, _bob) = tokio::join!(next, lock(&other, "bob"));
        assert_eq!(next.unwrap().value, "bob");
    });
}

#[test]
fn group_is_those_who_announce_themselves() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let announce = async |name, value| client.announce(name, value, TTL).await.unwrap();
        let group = async || -> Vec<_> {
            client.holders("crew/").await.unwrap().into_iter().map(|it| it.value).collect()
        };
        client.load_bytes("crew/list.txt", "plain").await.unwrap();
        let _others = (announce("cook", "before").await, announce("deck", "after").await);
        let ada = announce("crew/ada", "a").await;
        let bob = announce("crew/bob", "b").await;
        let _restarted = announce("crew/ada", "again").await;
        assert_eq!(ada.lost().await, Loss::Gone);
        assert_eq!(group().await, ["again", "b"]);
        bob.abandon();
        sleep(2 * TTL).await;
        assert_eq!(group().await, ["again"]);
    });
}
