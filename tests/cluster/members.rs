//! These tests cover members that hand over the leadership, or rejoin without their disk.

use jangada::actors::{Condition, EventKind, Order, OrderError, SandboxOptions, Servers};
use jangada::raft::ServerId;
use jangada::storage::{DiskFault, DiskKind};

use crate::support::*;

#[test]
fn leader_hands_over_on_transfer_priority_and_stop() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        client_with_file(sandbox).await;
        let second = others(5, &[first])[0];
        order(sandbox, Order::Transfer(Some(second))).await;
        assert_eq!(leader_after(sandbox, first).await, second);
        let third = others(5, &[first, second])[0];
        order(sandbox, Order::Priority { servers: only(third), priority: 9 }).await;
        assert_eq!(leader_after(sandbox, second).await, third);
        order(sandbox, Order::Stop(only(third))).await;
        sandbox.wait_for_leader(ms(1)).await.expect("the next led before the last one stopped");
    });
}

#[test]
fn stop_leader_stops_the_one_that_hands_over() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        client_with_file(sandbox).await;
        order(sandbox, Order::Stop(Servers::Leader)).await;
        assert_eq!(server(sandbox, first).await.condition, Condition::Stopped);
        assert_eq!(sandbox.status().await.unwrap().up(), 4);
    });
}

/// Its disk syncs a vote too late for the leader that waits, so each attempt would cost the cluster
/// its leader.
#[test]
fn preferred_server_leads_once_its_disk_is_fast() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        client_with_file(sandbox).await;
        let preferred = others(5, &[first])[0];
        let disk = |latency| Order::DiskLatency { servers: only(preferred), latency };
        order(sandbox, disk(ms(160))).await;
        order(sandbox, Order::Priority { servers: only(preferred), priority: 9 }).await;
        sleep(ms(20_000)).await;
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        order(sandbox, disk(ms(0))).await;
        sleep(ms(4000)).await;
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(preferred), 2));
    });
}

/// TRAPS 45: a server that has lost its disk does not count until it has recovered from a quorum.
#[test]
fn trap_45_server_with_lost_disk_rejoins() {
    let options = SandboxOptions { disks: DiskKind::Simulated, ..SandboxOptions::default() };
    cluster_of(options, async |sandbox| {
        let first = leader(sandbox).await;
        let client = client_with_file(sandbox).await;
        let lost = others(5, &[first])[0];
        order(sandbox, Order::Crash(only(lost))).await;
        let fault = DiskFault::Destroy;
        order(sandbox, Order::DiskFault { servers: only(lost), fault }).await;
        assert!(sandbox.order(Order::Recover(only(lost))).await.is_err());
        order(sandbox, Order::Rejoin(only(lost))).await;
        append(&client, "without it").await.unwrap();
        assert_converges(sandbox, 5).await;
        let recovered = EventKind::Recovered { server: lost };
        sleep(ms(500)).await;
        assert!(sandbox.events().latest(100).iter().any(|event| event.kind == recovered));
        let others = others(5, &[first, lost])[..2].to_vec();
        order(sandbox, Order::Crash(Servers::Only(others))).await;
        append(&client, "with it: three of five are needed").await.unwrap();
    });
}

#[test]
fn rejoin_of_a_sound_disk_changes_no_other_disk() {
    let options = SandboxOptions { disks: DiskKind::Simulated, ..SandboxOptions::default() };
    cluster_of(options, async |sandbox| {
        let others = others(5, &[leader(sandbox).await]);
        let lost = others[0];
        let sound = others[1];
        let both = || Servers::Only(vec![lost, sound]);
        order(sandbox, Order::Crash(both())).await;
        let fault = DiskFault::Destroy;
        order(sandbox, Order::DiskFault { servers: only(lost), fault }).await;
        let refused = sandbox.order(Order::Rejoin(both())).await;
        assert_eq!(refused, Err(OrderError::NotLost(sound)));
        assert_eq!(server(sandbox, lost).await.condition, Condition::Crashed);
        // `all` means those that can.
        order(sandbox, Order::Rejoin(Servers::All)).await;
        assert_eq!(server(sandbox, lost).await.condition, Condition::Running);
        assert_eq!(server(sandbox, sound).await.condition, Condition::Crashed);
    });
}

#[test]
fn salvages_a_cluster_from_one_server() {
    let options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
    cluster_of(options, async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "kept").await.unwrap();
        sleep(ms(200)).await;
        let survivor = ServerId(2);
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Salvage(survivor)).await;
        // Its vote is enough: the client waits for the election.
        assert_eq!(client.read_bytes(FILE).await.unwrap(), "kept\n");
        let leader = leader(sandbox).await;
        assert_eq!(leader, survivor);
        order(sandbox, Order::Recover(Servers::Only(vec![ServerId(1), ServerId(3)]))).await;
        let survivor = client.at(survivor);
        assert_eq!(survivor.read_bytes(FILE).await.unwrap(), "kept\n");
        append(&survivor, "and on").await.unwrap();
    });
}
