//! These tests check when `Client::wait_for` wakes, and how many reads its callers cause.

use super::*;

fn spawn_waiter(
    client: &Client<Diary>,
    lines: usize,
) -> tokio::task::JoinHandle<Result<usize, Error>> {
    let client = client.clone();
    spawn_local(async move { Ok(client.wait_for(0, |it| it.len() >= lines).await?.len()) })
}

#[test]
fn waiters_share_their_reads_and_ask_only_after_an_entry() {
    with_both(async |_, client| {
        let before = QUERIES.get();
        // More than may have a query under way.
        let waiters: Vec<_> = (0..35_000).map(|_| spawn_waiter(&client, 2)).collect();
        sleep(SECOND).await;
        let asked = QUERIES.get();
        sleep(TIMEOUT).await;
        assert_eq!(QUERIES.get(), asked);
        client.propose(Command::Remind(10_300)).await.unwrap();
        for waiter in waiters {
            assert_eq!(waiter.await.unwrap(), Ok(2));
        }
        assert!(QUERIES.get() - before < 1000, "{} reads", QUERIES.get() - before);
    });
}

#[test]
fn a_waiter_wakes_with_the_entry_and_not_when_its_poll_ends() {
    with_both(async |_, client| {
        for lines in 1..10 {
            let waiter = spawn_waiter(&client, lines);
            sleep(SECOND / 7).await;
            client.propose(Command::Note(1)).await.unwrap();
            assert_eq!(timeout(SECOND / 5, waiter).await.unwrap().unwrap(), Ok(lines));
        }
    });
}

#[test]
fn a_waiter_outlasts_a_lost_majority_but_not_its_sandbox_or_a_panic() {
    with_both(async |sandbox, client| {
        let first = spawn_waiter(&client, 1);
        let second = spawn_waiter(&client, 2);
        assert!(matches!(client.wait_for(9, |_| false).await, Err(Error::Panicked(_))));
        order(sandbox, Order::Crash, Servers::All).await;
        sleep(5 * TIMEOUT).await;
        order(sandbox, Order::Recover, Servers::All).await;
        client.propose(Command::Note(1)).await.unwrap();
        assert_eq!(first.await.unwrap(), Ok(1));
        sandbox.end().await;
        assert_eq!(second.await.unwrap(), Err(Error::Stopped));
    });
}

#[test]
fn a_dropped_waiter_is_not_asked_for_again() {
    with_both(async |_, client| {
        timeout(SECOND, client.wait_for(0, |_| false)).await.unwrap_err();
        let asked = QUERIES.get();
        client.propose(Command::Note(1)).await.unwrap();
        sleep(TIMEOUT).await;
        assert_eq!(QUERIES.get(), asked);
    });
}

#[test]
fn servers_of_the_last_release_wake_a_waiter_and_refuse_a_watch() {
    with_options(options(|| Box::new(Released(fresh::<Diary>()))), async |_, client| {
        let waiter = spawn_waiter(&client, 1);
        sleep(10 * SECOND).await;
        assert_eq!(QUERIES.get(), 1);
        client.propose(Command::Note(1)).await.unwrap();
        assert_eq!(waiter.await.unwrap(), Ok(1));
        assert_eq!(client.watch(0).recv().await, Err(Error::NotUnderstood));
    });
}
