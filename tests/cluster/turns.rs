//! These tests cover clients that wait for their turn to acquire a lock.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use jangada::actors::{CallError, Client, ClientError, Order, Response, Sandbox, Servers};
use jangada::files::{Answer, Command, LockToken, MAX_WAITERS, Query, Refusal};
use jangada::net::Consistency;
use jangada_actors::internal::prelude::*;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, timeout};

use crate::expiry::acquire;
use crate::support::{at_once, cluster, leader, ms, only, order, sleep};

const TTL: Duration = Duration::from_secs(10);

/// Waits for the lock and acquires it. Also returns how often that was refused.
async fn take(client: &Client, ttl: Duration) -> (LockToken, usize) {
    let mut place = None;
    let mut refused = 0;
    loop {
        client.wait_for_turn("lock", &mut place).await.unwrap();
        match acquire(client, "lock", ttl).await {
            Ok(token) => return (token, refused),
            Err(ClientError::Refused(Refusal::NameExists { .. })) => refused += 1,
            Err(error) => panic!("{error}"),
        }
    }
}

async fn release(client: &Client, token: LockToken) {
    client.change(Command::Release { token }, b"").await.unwrap();
}

/// Starts a client that waits for its turn, and then does nothing.
async fn idle_waiter(sandbox: &Sandbox) -> JoinHandle<()> {
    let client = sandbox.client();
    let waiter = spawn_local(async move { client.wait_for_turn("lock", &mut None).await.unwrap() });
    sleep(ms(10)).await;
    waiter
}

#[test]
fn a_release_wakes_only_the_one_that_has_waited_longest() {
    cluster(async |sandbox| {
        let holder = sandbox.client();
        let served = Rc::new(RefCell::new(Vec::new()));
        let (token, _) = take(&holder, TTL).await;
        let mut waiters = Vec::new();
        for number in 0..64 {
            let client = sandbox.client();
            let served = Rc::clone(&served);
            waiters.push(spawn_local(async move {
                let (token, refused) = take(&client, TTL).await;
                served.borrow_mut().push((number, refused));
                sleep(ms(5)).await;
                release(&client, token).await;
            }));
            sleep(ms(10)).await;
        }
        // Each has had to ask again since.
        sleep(ms(3005)).await;
        let released = Instant::now();
        release(&holder, token).await;
        for waiter in waiters {
            waiter.await.unwrap();
        }
        assert_eq!(*served.borrow(), (0..64).map(|number| (number, 0)).collect::<Vec<_>>());
        assert!(released.elapsed() < 64 * ms(20), "{:?}", released.elapsed());
    });
}

#[test]
fn the_next_is_woken_if_one_has_gone_or_does_not_try() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let (token, _) = take(&client, TTL).await;
        let gone = idle_waiter(sandbox).await;
        let first = idle_waiter(sandbox).await;
        let second = idle_waiter(sandbox).await;
        gone.abort();
        release(&client, token).await;
        sleep(ms(50)).await;
        assert_eq!((first.is_finished(), second.is_finished()), (true, false));
        sleep(ms(100)).await;
        assert!(second.is_finished());
    });
}

/// etcd#11456. A waiter has no lease that could end while it waits.
#[test]
fn trap_76_waiter_gets_its_whole_time_to_live() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let began = Instant::now();
        take(&client, TTL).await;
        let (token, _) = take(&client, ms(1000)).await;
        assert!((TTL..TTL + ms(500)).contains(&began.elapsed()), "{:?}", began.elapsed());
        sleep(ms(950)).await;
        client.renew(token).await.unwrap();
    });
}

/// CURATOR-504, -644, -645.
#[test]
fn trap_82_waiters_are_served_after_a_reconnect() {
    cluster(async |sandbox| {
        let holder = sandbox.client();
        let (token, _) = take(&holder, 6 * TTL).await;
        let waiters = at_once(8, || {
            let client = sandbox.client();
            async move { release(&client, take(&client, TTL).await.0).await }
        });
        let waiters = waiters.await;
        sleep(ms(500)).await;
        order(sandbox, Order::Crash(Servers::Leader)).await;
        sleep(ms(2000)).await;
        let cut_off = only(leader(sandbox).await);
        order(sandbox, Order::Partition(vec![cut_off, Servers::Followers])).await;
        release(&holder, token).await;
        for waiter in waiters {
            timeout(ms(3000), waiter).await.unwrap().unwrap();
        }
    });
}

#[test]
fn the_number_of_waiters_is_limited() {
    cluster(async |sandbox| {
        take(&sandbox.client(), TTL).await;
        let server = sandbox.proposer(leader(sandbox).await).unwrap();
        let turn = Query::Turn { name: "lock".to_owned(), place: None, wait: TTL }.encode();
        let ask = || {
            let server = server.clone();
            let turn = turn.clone();
            async move { server.query(turn, Consistency::Stale).await }
        };
        let decode = |it: Result<Response, CallError>| Answer::decode(&it.unwrap().answer);
        let began = Instant::now();
        let waiters = at_once(MAX_WAITERS, ask).await;
        let limit = MAX_WAITERS as u64;
        assert_eq!(decode(ask().await), Err(Refusal::TooManyWaiters { limit }));
        for waiter in waiters {
            assert!(matches!(decode(waiter.await.unwrap()), Ok(Answer::Turn { free: false, .. })));
        }
        assert!(began.elapsed() < ms(1100), "none is kept for long");
        assert!(decode(ask().await).is_ok());
    });
}
