//! These tests check how a cluster copes with servers that are paused or slow.

use jangada::actors::{ClientError, Condition, Consistency, Order, Servers};
use jangada::raft::RoleKind;

use crate::support::*;

/// With the latencies `normal` (0.5 s) and `slow` (1 s), a server is too slow to lead.
#[test]
fn slow_leader_is_replaced_without_downtime() {
    for latency in [ms(500), ms(1000)] {
        cluster(async |sandbox| {
            let client = client_with_file(sandbox).await;
            let slow = leader(sandbox).await;
            order(sandbox, Order::Speed { servers: only(slow), latency }).await;
            append(&client, "while it falls").await.unwrap();
            let next = leader_after(sandbox, slow).await;
            sleep(ms(3000)).await;
            assert_eq!(server(sandbox, slow).await.role, Some(RoleKind::Follower));
            append(&client, "after it fell").await.unwrap();
            let before = elections(sandbox);
            order(sandbox, Order::Speed { servers: only(slow), latency: ms(0) }).await;
            sleep(ms(3000)).await;
            assert_eq!((sandbox.leader(), elections(sandbox)), (Some(next), before));
            assert_eq!(lines(&client).await.unwrap(), ["while it falls", "after it fell"]);
            assert_converges(sandbox, 5).await;
        });
    }
}

#[test]
fn slow_follower_causes_no_election() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let slow = Servers::Only(others(5, &[first])[..2].to_vec());
        order(sandbox, Order::Speed { servers: slow, latency: ms(1000) }).await;
        for line in 0..50 {
            append(&client, &line.to_string()).await.unwrap();
            sleep(ms(100)).await;
        }
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        sleep(ms(3000)).await;
        assert_converges(sandbox, 5).await;
    });
}

#[test]
fn paused_follower_catches_up_after_resume() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let paused = others(5, &[first])[0];
        sleep(ms(100)).await;
        let before = server(sandbox, paused).await;
        order(sandbox, Order::Pause(only(paused))).await;
        append(&client, "meanwhile").await.unwrap();
        // When it resumes, this order is out of date: the leader has resumed, too.
        order(sandbox, Order::Transfer(Some(paused))).await;
        // It ends between two heartbeats, so that only what was sent before can arrive.
        sleep(ms(5020)).await;
        let during = server(sandbox, paused).await;
        assert_eq!(during.condition, Condition::Paused);
        assert_eq!((during.last_log, during.term), (before.last_log, before.term));
        order(sandbox, Order::Resume(only(paused))).await;
        sleep(ms(1)).await;
        let after = server(sandbox, paused).await;
        assert!(after.applied_index > before.applied_index);
        sleep(ms(1000)).await;
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1), "a late timer only");
        assert_converges(sandbox, 5).await;
    });
}

/// A paused server does nothing, whatever it is ordered to.
#[test]
fn paused_server_does_not_campaign() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        let paused = others(5, &[first])[0];
        order(sandbox, Order::Pause(only(paused))).await;
        let _ = sandbox.order(Order::Timeout(only(paused))).await;
        order(sandbox, Order::Heartbeat(ms(40))).await;
        sleep(ms(3000)).await;
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        order(sandbox, Order::Timeout(Servers::All)).await;
        sleep(ms(3000)).await;
        assert_ne!(leader(sandbox).await, paused);
    });
}

/// Calls that wait for a server when it is paused keep waiting.
#[test]
fn paused_server_accepts_no_calls() {
    let options = jangada::actors::SandboxOptions { record_commands: false, ..Default::default() };
    cluster_of(options.with_state_machine(Tally::default), async |sandbox| {
        let client = sandbox.client();
        client.change(any_command(), &[]).await.unwrap();
        let first = leader(sandbox).await;
        let before = server(sandbox, first).await.last_log.index;
        let calls = at_once(120_000, || {
            let client = client.at(first);
            async move { client.change(any_command(), &[]).await }
        });
        let calls = calls.await;
        order(sandbox, Order::Pause(only(first))).await;
        sleep(ms(100)).await;
        let taken = server(sandbox, first).await.last_log.index - before;
        assert!(taken < 120_000, "the paused leader took {taken} proposals in");
        order(sandbox, Order::Resume(only(first))).await;
        for call in calls {
            call.await.unwrap().unwrap();
        }
    });
}

/// TRAPS 29: a leader that was paused while another was elected, and has not heard of it, does not
/// answer a read from its old state.
#[test]
fn trap_29_resumed_leader_serves_no_stale_read() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "old").await.unwrap();
        let first = leader(sandbox).await;
        order(sandbox, Order::Cut { from: Servers::All, to: only(first) }).await;
        order(sandbox, Order::Pause(only(first))).await;
        leader_after(sandbox, first).await;
        append(&client, "new").await.unwrap();
        let reads = [Consistency::Linearizable, Consistency::Lease].map(|consistency| {
            let reader = client.at(first).with(consistency);
            tokio::task::spawn_local(async move { lines(&reader).await })
        });
        sleep(ms(50)).await;
        order(sandbox, Order::Resume(only(first))).await;
        for read in reads {
            let answer = read.await.unwrap();
            assert!(matches!(answer, Err(ClientError::NotDone(_))), "{answer:?}");
        }
    });
}

/// TRAPS 29 again: the read was accepted before the pause, and the leader is cut off as well.
#[test]
fn trap_29_read_pending_during_pause_is_never_stale() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "old").await.unwrap();
        let first = leader(sandbox).await;
        order(sandbox, Order::Cut { from: only(first), to: Servers::All }).await;
        let reader = sandbox.client().at(first);
        let read = tokio::task::spawn_local(async move { lines(&reader).await });
        sleep(ms(1)).await;
        order(sandbox, Order::Pause(only(first))).await;
        leader_after(sandbox, first).await;
        append(&client, "new").await.unwrap();
        order(sandbox, Order::Resume(only(first))).await;
        let answer = read.await.unwrap();
        assert!(matches!(answer, Err(ClientError::NotDone(_))), "{answer:?}");
    });
}
