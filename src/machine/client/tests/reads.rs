//! These tests check which server answers a query, also when the chosen one lags or is down.

use super::*;

#[test]
fn a_stale_query_waits_for_its_server_and_asks_no_other() {
    with_both(async |sandbox, client| {
        let follower = sandbox.followers()[0];
        let there = client.with_reads_at(follower);
        order(sandbox, Order::ApplyStall, follower).await;
        client.propose(Command::Note(1)).await.unwrap();
        assert_eq!(there.query_with(0, Stale).await, Ok(vec![]));

        order(sandbox, Order::Crash, follower).await;
        let down = there.with_timeout(SECOND).query_with(0, Stale).await;
        assert_eq!(down, Err(Error::NotDone(NotDone::Down(follower))));
        let asking = spawn_local(async move { there.query_with(0, Stale).await });
        sleep(5 * SECOND).await;
        assert!(!asking.is_finished());
        order(sandbox, Order::Recover, follower).await;
        asking.await.unwrap().unwrap();
    });
}

#[test]
fn a_follower_answers_after_a_write_without_waiting_for_a_heartbeat() {
    with_both(async |sandbox, client| {
        sandbox.order(Order::ElectionTimeout { min: 20 * SECOND, max: 30 * SECOND }).await.unwrap();
        sandbox.order(Order::Heartbeat(5 * SECOND)).await.unwrap();
        sleep(SECOND).await;
        let there = client.with_reads_at(sandbox.followers()[0]);
        for (count, consistency) in (1..).zip([Linearizable, Lease, Lease]) {
            client.propose(Command::Note(1)).await.unwrap();
            let lines = timeout(SECOND / 2, there.query_with(0, consistency)).await;
            assert_eq!(lines.map(|it| it.unwrap().len()), Ok(count), "{consistency:?}");
            assert_eq!(there.query_with(0, Stale).await.unwrap().len(), count);
        }
    });
}

#[test]
fn another_server_stands_in_for_one_that_lags_is_cut_off_or_is_gone() {
    let isolate = |it| Order::Cut { from: Servers::All, to: it };
    for fault in [Order::ApplyStall, isolate, Order::Crash, Order::Pause, Order::Remove] {
        with_options(options(fresh::<Diary>), async |sandbox, client| {
            let follower = sandbox.followers()[0];
            let began = Instant::now();
            order(sandbox, fault, follower).await;
            for (count, consistency) in (1..=20).zip([Linearizable, Lease].into_iter().cycle()) {
                client.propose(Command::Note(1)).await.unwrap();
                let lines = client.with_reads_at(follower).query_with(0, consistency).await;
                assert_eq!(lines.unwrap().len(), count);
            }
            assert!(began.elapsed() < 5 * SECOND, "each read has waited for the follower");
        });
    }
}
