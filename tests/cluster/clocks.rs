//! These tests make the clocks of servers run at a wrong rate, or jump. The files are not affected:
//! no guarantee depends on one clock alone.

use std::time::Duration;

use jangada::actors::{Order, OrderError, Sandbox, Servers};
use jangada::raft::RoleKind;

use crate::support::*;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn jump(servers: Servers, by: Duration, back: bool) -> Order {
    Order::ClockJump { servers, by, back }
}

/// Checks that the cluster still works: one more line is appended, and all servers agree.
async fn assert_still_works(sandbox: &Sandbox) {
    let client = sandbox.client();
    append(&client, "it goes on").await.unwrap();
    assert_eq!(lines(&client).await.unwrap().last().unwrap(), "it goes on");
    assert_converges(sandbox, 5).await;
}

/// A leader that waited for its clock to catch up would send no heartbeat for a day.
#[test]
fn leader_survives_clock_jump_back() {
    cluster(async |sandbox| {
        client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, jump(only(first), DAY, true)).await;
        sleep(ms(2000)).await;
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        assert_still_works(sandbox).await;
    });
}

/// It still notices, by the time that passes after the jump, that nobody answers.
#[test]
fn isolated_leader_steps_down_despite_clock_jump_back() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        order(sandbox, Order::Partition(vec![only(first)])).await;
        order(sandbox, jump(only(first), DAY, true)).await;
        sleep(ms(600)).await;
        assert_ne!(server(sandbox, first).await.role, Some(RoleKind::Leader));
    });
}

/// Nobody waits for a day to start an election, or believes for a day in a leader that is gone.
#[test]
fn followers_elect_leader_despite_clock_jump_back() {
    cluster(async |sandbox| {
        client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, jump(Servers::Followers, DAY, true)).await;
        order(sandbox, Order::Crash(only(first))).await;
        leader_after(sandbox, first).await;
        order(sandbox, Order::Recover(only(first))).await;
        assert_still_works(sandbox).await;
    });
}

/// After the jump, the leader seems to have heard from nobody for a day.
#[test]
fn leader_steps_down_after_clock_jump_forward() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "kept").await.unwrap();
        let first = leader(sandbox).await;
        order(sandbox, jump(only(first), DAY, false)).await;
        sleep(ms(1)).await;
        assert_eq!(server(sandbox, first).await.role, Some(RoleKind::Follower));
        assert_eq!(lines(&client).await.unwrap(), ["kept"]);
        assert_still_works(sandbox).await;
    });
}

/// Pre-vote and leader stickiness keep a server whose timer fires too early from deposing the
/// leader.
#[test]
fn fast_clock_of_follower_causes_no_election() {
    cluster(async |sandbox| {
        client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let fast = others(5, &[first])[0];
        order(sandbox, Order::ClockRate { servers: only(fast), rate: 20.0 }).await;
        sleep(ms(5000)).await;
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        let clock = server(sandbox, fast).await.clock.expect("a clock that is wrong");
        assert_eq!((clock.rate, clock.ahead.as_secs()), (20.0, 95));
        // Accurate again, except for what it has gained.
        order(sandbox, Order::ClockRate { servers: Servers::All, rate: 1.0 }).await;
        sleep(ms(1000)).await;
        let clock = server(sandbox, fast).await.clock.expect("a clock that is ahead");
        assert_eq!((clock.rate, clock.ahead.as_secs()), (1.0, 95));
        assert_eq!(server(sandbox, first).await.clock, None);
        assert_still_works(sandbox).await;
    });
}

/// With a clock that is twenty times slower, a leader sends one heartbeat a second.
#[test]
fn leader_with_slow_clock_is_replaced() {
    cluster(async |sandbox| {
        client_with_file(sandbox).await;
        let slow = leader(sandbox).await;
        order(sandbox, Order::ClockRate { servers: only(slow), rate: 0.05 }).await;
        leader_after(sandbox, slow).await;
        assert_still_works(sandbox).await;
    });
}

/// The clock belongs to the machine, not to the process.
#[test]
fn clock_skew_survives_a_crash() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        order(sandbox, jump(only(first), ms(2500), true)).await;
        order(sandbox, Order::Crash(only(first))).await;
        order(sandbox, Order::Recover(only(first))).await;
        let status = server(sandbox, first).await;
        assert_eq!(status.clock.unwrap().to_string(), "2.5 s behind");
        let timer = status.timer.unwrap();
        assert!((ms(150)..=ms(350)).contains(&timer), "{timer:?}");
    });
}

/// The disk does not use the server's clock: a sync of 100 ms takes 100 ms, whatever that shows.
#[test]
fn clock_skew_does_not_affect_disk_latency() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::DiskLatency { servers: Servers::All, latency: ms(100) }).await;
        let followers = Servers::Only(others(5, &[first]));
        order(sandbox, Order::ClockRate { servers: followers, rate: 0.2 }).await;
        let began = sandbox.clock().now();
        append(&client, "on disk").await.unwrap();
        let took = sandbox.clock().now().since(began);
        assert!((ms(100)..ms(250)).contains(&took), "{took:?}");
    });
}

#[test]
fn rejects_invalid_clock_rates() {
    cluster(async |sandbox| {
        for rate in [0.0, 0.001, 100.1, -1.0, f64::NAN, f64::INFINITY] {
            let refused = sandbox.order(Order::ClockRate { servers: Servers::All, rate }).await;
            assert_eq!(refused, Err(OrderError::ClockRate), "{rate}");
        }
        // A clock jumps as far as it can.
        client_with_file(sandbox).await;
        for back in [true, false] {
            order(sandbox, jump(Servers::All, Duration::MAX, back)).await;
            sleep(ms(1000)).await;
            assert_still_works(sandbox).await;
        }
    });
}
