//! Slow and stalled disks and state machines delay answers, and nothing else. A disk that fails
//! stops its own server, and no other.

use bytes::Bytes;
use jangada::actors::{
    ClientError, ClusterStatus, Condition, Event, EventKind, NotDone, Order, OrderError, Sandbox,
    SandboxOptions, Servers,
};
use jangada::files::Command;
use jangada::raft::{HandoverReason, Index, Refusal, ServerId};
use jangada::storage::{DiskFault, DiskKind, StorageError};

use crate::support::*;

/// TRAPS 55: heartbeats do not wait for disks, however slow all of them are.
#[test]
fn trap_55_slow_disks_cause_no_election() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::DiskLatency { servers: Servers::All, latency: ms(600) }).await;
        for line in 0..10 {
            append(&client, &line.to_string()).await.unwrap();
        }
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        let expected: Vec<String> = (0..10).map(|line| line.to_string()).collect();
        assert_eq!(lines(&client).await.unwrap(), expected);
    });
}

#[test]
fn trap_55_stalled_disks_cause_no_election() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::DiskStall(Servers::All)).await;
        let write = begin_append(&client, "patience");
        sleep(ms(3000)).await;
        assert!(!write.is_finished(), "no disk has it");
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        order(sandbox, Order::DiskLatency { servers: Servers::All, latency: ms(0) }).await;
        sleep(ms(1)).await;
        write.await.unwrap().unwrap();
        assert_eq!(lines(&client).await.unwrap(), ["patience"], "retried, and applied once");
        assert_converges(sandbox, 5).await;
    });
}

/// TRAPS 56: the leader's disk is stalled. The others are a majority and commit without it, and
/// after an election timeout the leader hands over to a server whose disk works.
#[test]
fn trap_56_leader_with_stalled_disk_hands_over() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::DiskStall(only(first))).await;
        append(&client, "on the others' disks").await.unwrap();
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        sleep(ms(1000)).await;
        assert_ne!(sandbox.leader(), Some(first));
        let why = HandoverReason::DiskStalled;
        let gave_way = |event: &Event| {
            matches!(event.kind, EventKind::HandingOver { server, why: reason, .. }
                if (server, reason) == (first, why))
        };
        assert!(sandbox.events().latest(100).iter().any(gave_way));
        sleep(ms(5000)).await;
        assert_eq!(elections(sandbox), 2, "the next one stays");
        // Its copy is on no disk, and nobody needs it.
        order(sandbox, Order::Crash(only(first))).await;
        assert_eq!(lines(&client).await.unwrap(), ["on the others' disks"]);
    });
}

/// A vote must be durable before it is sent, so nobody is elected while the disks are stalled.
#[test]
fn votes_are_sent_only_once_durable() {
    cluster(async |sandbox| {
        let first = leader(sandbox).await;
        order(sandbox, Order::DiskStall(Servers::All)).await;
        order(sandbox, Order::Crash(only(first))).await;
        sleep(ms(3000)).await;
        assert_eq!(sandbox.leader(), None);
        order(sandbox, Order::DiskLatency { servers: Servers::All, latency: ms(30) }).await;
        leader(sandbox).await;
    });
}

/// TRAPS "Applying entries blocked the leader": a stalled state machine does not keep its server
/// from leading.
#[test]
fn trap_applying_does_not_block_the_leader() {
    for stalled in [false, true] {
        cluster(async |sandbox| {
            let client = client_with_file(sandbox).await;
            let first = leader(sandbox).await;
            let slow = if stalled {
                Order::ApplyStall(Servers::All)
            } else {
                Order::ApplyLatency { servers: Servers::All, latency: ms(700) }
            };
            order(sandbox, slow).await;
            let write = tokio::task::spawn_local({
                let client = client.clone();
                async move { append(&client, "slowly").await }
            });
            sleep(ms(400)).await;
            let status = server(sandbox, first).await;
            assert!(status.commit_index > status.applied_index, "committed, not applied");
            assert!(!write.is_finished(), "answered before it was applied");
            sleep(ms(3000)).await;
            order(sandbox, Order::ApplyLatency { servers: Servers::All, latency: ms(0) }).await;
            write.await.unwrap().unwrap();
            assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
            assert_eq!(lines(&client).await.unwrap(), ["slowly"]);
            assert_converges(sandbox, 5).await;
        });
    }
}

/// It pauses in between, although its work takes no virtual time.
#[test]
fn slow_state_machine_applies_a_long_log_in_parts() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for line in 0..50 {
            append(&client, &line.to_string()).await.unwrap();
        }
        let victim = follower(sandbox).await;
        order(sandbox, Order::Crash(only(victim))).await;
        order(sandbox, Order::ApplyLatency { servers: only(victim), latency: ms(10) }).await;
        order(sandbox, Order::Recover(only(victim))).await;
        let applied = |status: &ClusterStatus| status.server(victim).unwrap().applied_index;
        let begun = sandbox.wait_until(ms(5000), |status| applied(status) > Index(0)).await;
        assert!(applied(&begun.unwrap()) < Index(20));
        assert_converges(sandbox, 5).await;
    });
}

#[test]
fn slow_state_machine_delays_only_local_reads() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let slow = others(5, &[first])[0];
        order(sandbox, Order::ApplyStall(only(slow))).await;
        append(&client, "fast").await.unwrap();
        assert_eq!(lines(&client.at(first)).await.unwrap(), ["fast"]);
        let reader = client.at(slow);
        let read = tokio::task::spawn_local(async move { lines(&reader).await });
        sleep(ms(1000)).await;
        assert!(!read.is_finished(), "read from a state that lacks what was answered");
        order(sandbox, Order::ApplyLatency { servers: only(slow), latency: ms(1) }).await;
        assert_eq!(read.await.unwrap().unwrap(), ["fast"]);
    });
}

/// A stalled state machine loses its state when its server crashes, and applies the log again.
#[test]
fn restarted_state_machine_reapplies_the_log() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let victim = others(5, &[first])[0];
        order(sandbox, Order::ApplyStall(only(victim))).await;
        append(&client, "later").await.unwrap();
        order(sandbox, Order::Crash(only(victim))).await;
        order(sandbox, Order::Recover(only(victim))).await;
        sleep(ms(1000)).await;
        let stalled = server(sandbox, victim).await;
        assert_eq!(stalled.applied_index, Index(0), "the order outlives the crash");
        order(sandbox, Order::ApplyLatency { servers: only(victim), latency: ms(0) }).await;
        assert_converges(sandbox, 5).await;
    });
}

/// Runs `test` on five servers with the segment log on simulated disks.
fn simulated(test: impl AsyncFnOnce(&Sandbox)) {
    cluster_of(SandboxOptions { disks: DiskKind::Simulated, ..SandboxOptions::default() }, test);
}

fn disk_fault(servers: Servers, fault: DiskFault) -> Order {
    Order::DiskFault { servers, fault }
}

/// Returns a follower of a cluster that has written something.
async fn follower(sandbox: &Sandbox) -> ServerId {
    others(5, &[leader(sandbox).await])[0]
}

#[test]
fn segment_log_keeps_acknowledged_writes() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for number in 0..20 {
            append(&client, &number.to_string()).await.unwrap();
            if number % 5 == 0 {
                order(sandbox, Order::Crash(Servers::All)).await;
                order(sandbox, Order::Recover(Servers::All)).await;
            }
        }
        let expected: Vec<String> = (0..20).map(|number| number.to_string()).collect();
        assert_eq!(lines(&client).await.unwrap(), expected);
        order(sandbox, Order::Stop(Servers::All)).await;
        order(sandbox, Order::Start(Servers::All)).await;
        assert_eq!(lines(&client).await.unwrap(), expected);
        assert_converges(sandbox, 5).await;
    });
}

/// TRAPS 72: a server whose sync fails ends at once, says why, and starts again from what its disk
/// holds.
#[test]
fn trap_72_failed_sync_stops_the_server() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for victim in [follower(sandbox).await, leader(sandbox).await] {
            order(sandbox, disk_fault(only(victim), DiskFault::FailSync)).await;
            append(&client, "on the others' disks").await.unwrap();
            sleep(ms(100)).await;
            let status = server(sandbox, victim).await;
            assert_eq!(status.condition, Condition::Failed);
            assert!(matches!(status.failure, Some(StorageError::Disk(_))));
            let failed = |event: &Event| match &event.kind {
                EventKind::Failed { server, .. } => *server == victim,
                _ => false,
            };
            assert!(sandbox.events().latest(1000).iter().any(failed));
            order(sandbox, Order::Recover(only(victim))).await;
            assert_eq!(server(sandbox, victim).await.failure, None);
        }
        assert_converges(sandbox, 5).await;
        assert_eq!(lines(&client).await.unwrap().len(), 2);
    });
}

/// TRAPS 74: a server with a full disk follows and answers, acknowledges nothing, and continues
/// when there is space.
#[test]
fn trap_74_server_with_full_disk_keeps_running() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, disk_fault(Servers::All, DiskFault::Full)).await;
        let write = begin_append(&client, "patience");
        sleep(ms(3000)).await;
        assert!(!write.is_finished(), "no disk has it");
        assert_eq!((sandbox.leader(), elections(sandbox)), (Some(first), 1));
        assert!(lines(&client).await.unwrap().is_empty(), "reads are answered");
        order(sandbox, disk_fault(Servers::All, DiskFault::Free)).await;
        sleep(ms(200)).await;
        write.await.unwrap().unwrap();
        assert_eq!(lines(&client).await.unwrap(), ["patience"]);
        assert_converges(sandbox, 5).await;
    });
}

/// TRAPS 74: a leader with a full disk refuses writes with the reason, answers reads, and hands
/// over.
#[test]
fn trap_74_leader_with_full_disk_refuses_writes_and_hands_over() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, disk_fault(only(first), DiskFault::Full)).await;
        append(&client, "on the others' disks").await.unwrap();
        let refused = append(&client.at(first), "here").await;
        let Err(ClientError::NotDone(not_done)) = &refused else { panic!("{refused:?}") };
        let why = NotDone::Refused { server: first, refusal: Refusal::DiskFull };
        assert_eq!(*not_done, why);
        assert_eq!(lines(&client.at(first)).await.unwrap(), ["on the others' disks"]);
        sleep(ms(1000)).await;
        assert_ne!(sandbox.leader(), Some(first));
        append(&client, "elsewhere").await.unwrap();
        order(sandbox, disk_fault(only(first), DiskFault::Free)).await;
        sleep(ms(200)).await;
        assert_eq!(lines(&client).await.unwrap(), ["on the others' disks", "elsewhere"]);
        assert_converges(sandbox, 5).await;
    });
}

/// Its chunks were accepted before the disks were known to be full. To load it again would not
/// help.
#[test]
fn upload_to_full_disk_reports_disk_full() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, disk_fault(Servers::All, DiskFault::Full)).await;
        let refused = client.load_bytes("large", vec![7; 1 << 20]).await;
        let Err(ClientError::NotDone(why)) = refused else { panic!("{refused:?}") };
        assert_eq!(why, NotDone::Refused { server: first, refusal: Refusal::DiskFull });
        order(sandbox, disk_fault(Servers::All, DiskFault::Free)).await;
        client.load_bytes("large", vec![7; 1 << 20]).await.unwrap();
    });
}

/// The disks have nothing left but their reserves. Those are for deletions, and everything goes on
/// when there is space.
#[test]
fn low_disks_accept_only_deletions() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        client.load_bytes("old", "").await.unwrap();
        order(sandbox, disk_fault(Servers::All, DiskFault::Low)).await;
        let writer = client.clone();
        let refused = tokio::task::spawn_local(async move {
            let line = "x".repeat(500);
            while append(&writer, &line).await.is_ok() {}
        });
        sleep(ms(1000)).await;
        client.change(Command::Delete { file: "old".to_owned() }, &[]).await.unwrap();
        refused.await.unwrap();
        order(sandbox, disk_fault(Servers::All, DiskFault::Free)).await;
        append(&client, "on").await.unwrap();
        assert_converges(sandbox, 5).await;
    });
}

/// A server that starts with a corrupted snapshot gets it from the others.
#[test]
fn corrupted_snapshot_is_repaired() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "kept").await.unwrap();
        let victim = follower(sandbox).await;
        sleep(ms(100)).await;
        order(sandbox, Order::Snapshot(Servers::All)).await;
        sleep(ms(100)).await;
        order(sandbox, disk_fault(only(victim), DiskFault::Rot)).await;
        order(sandbox, Order::Crash(only(victim))).await;
        order(sandbox, Order::Recover(only(victim))).await;
        assert_converges(sandbox, 5).await;
        let repaired = |event: &Event| match &event.kind {
            EventKind::Repaired { server, .. } => *server == victim,
            _ => false,
        };
        assert!(sandbox.events().latest(1000).iter().any(repaired));
    });
}

/// TRAPS 73: a server whose synced data is corrupted does not start, and reports the corruption.
#[test]
fn trap_73_server_with_corrupted_disk_does_not_start() {
    for fault in [DiskFault::Flip, DiskFault::Lose, DiskFault::Misdirect] {
        simulated(async |sandbox| {
            let client = client_with_file(sandbox).await;
            let victim = follower(sandbox).await;
            append(&client, "before").await.unwrap();
            sleep(ms(100)).await;
            order(sandbox, disk_fault(only(victim), fault)).await;
            append(&client, "the server goes on: it reads nothing").await.unwrap();
            order(sandbox, Order::Crash(only(victim))).await;
            let refused = sandbox.order(Order::Recover(only(victim))).await;
            let Err(OrderError::Failed(server, error)) = refused else { panic!("{refused:?}") };
            assert!(server == victim && matches!(error, StorageError::Damaged { .. }), "{error}");
            // The others start; this one is reported as failed.
            order(sandbox, Order::Recover(Servers::All)).await;
            let status = self::server(sandbox, victim).await;
            assert_eq!((status.condition, status.failure), (Condition::Failed, Some(error)));
            append(&client, "without it").await.unwrap();
            assert_converges(sandbox, 4).await;
        });
    }
}

/// TRAPS 45: a server that has lost its disk never starts with an empty one.
#[test]
fn trap_45_server_with_lost_disk_does_not_start() {
    simulated(async |sandbox| {
        client_with_file(sandbox).await;
        let victim = follower(sandbox).await;
        let destroy = disk_fault(only(victim), DiskFault::Destroy);
        assert_eq!(sandbox.order(destroy.clone()).await, Err(OrderError::MustBeDown(victim)));
        order(sandbox, Order::Crash(only(victim))).await;
        order(sandbox, destroy).await;
        let lost = OrderError::Failed(victim, StorageError::NotFormatted);
        // The error says what to do.
        assert!(lost.to_string().ends_with(&format!("; use `rejoin {}`", victim.0)));
        assert_eq!(sandbox.order(Order::Recover(only(victim))).await, Err(lost));
    });
}

#[test]
fn torn_tail_is_truncated_and_reported() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let mut torn = 0;
        for round in 0..20 {
            append(&client, &format!("kept {round}")).await.unwrap();
            order(sandbox, Order::DiskStall(Servers::All)).await;
            order(sandbox, disk_fault(Servers::All, DiskFault::Tear)).await;
            let write = begin_append(&client, "torn");
            sleep(ms(20)).await;
            order(sandbox, Order::Crash(Servers::All)).await;
            order(sandbox, disk_fault(Servers::All, DiskFault::Mend)).await;
            order(sandbox, Order::Recover(Servers::All)).await;
            // The disks decide by chance whether it was kept.
            let _ = write.await.unwrap();
        }
        for event in sandbox.events().latest(10_000) {
            torn += usize::from(matches!(event.kind, EventKind::Torn { .. }));
        }
        assert!(torn > 5, "{torn}");
        let lines = lines(&client).await.unwrap();
        let kept: Vec<_> = lines.iter().filter(|line| line.starts_with("kept")).collect();
        let expected: Vec<_> = (0..20).map(|round| format!("kept {round}")).collect();
        assert_eq!(kept, expected.iter().collect::<Vec<_>>());
        assert_converges(sandbox, 5).await;
    });
}

#[test]
fn memory_disks_reject_faults() {
    cluster(async |sandbox| {
        let refused = sandbox.order(disk_fault(Servers::All, DiskFault::Full)).await;
        assert_eq!(refused, Err(OrderError::MemoryDisk(ServerId(1))));
        order(sandbox, Order::DiskStall(Servers::All)).await;
        order(sandbox, disk_fault(Servers::All, DiskFault::Mend)).await;
        client_with_file(sandbox).await;
    });
}

/// The disk holds nothing but a header, so corruption could not be told from a torn tail.
#[test]
fn rejects_corruption_that_cannot_be_detected() {
    simulated(async |sandbox| {
        let refused = sandbox.order(disk_fault(only(ServerId(1)), DiskFault::Flip)).await;
        assert_eq!(refused, Err(OrderError::NothingToHarm(ServerId(1))));
    });
}

/// An order that is refused for one of the named servers changes nothing.
#[test]
fn disk_fault_applies_to_all_or_none() {
    simulated(async |sandbox| {
        let victim = follower(sandbox).await;
        let running = others(5, &[victim])[0];
        order(sandbox, Order::Crash(only(victim))).await;
        let destroy = disk_fault(Servers::Only(vec![victim, running]), DiskFault::Destroy);
        assert_eq!(sandbox.order(destroy).await, Err(OrderError::MustBeDown(running)));
        order(sandbox, Order::Recover(only(victim))).await;
        order(sandbox, Order::Crash(only(victim))).await;
        order(sandbox, disk_fault(Servers::All, DiskFault::Destroy)).await;
        let lost = Err(OrderError::Failed(victim, StorageError::NotFormatted));
        assert_eq!(sandbox.order(Order::Recover(only(victim))).await, lost, "all that can");
    });
}

/// The others commit without the leader's disk, but what waits for it is bounded.
#[test]
fn leader_with_lagging_disk_refuses_writes() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::DiskStall(only(first))).await;
        let line = Bytes::from(vec![b'x'; 1 << 20]);
        let mut taken = 0;
        let refused = loop {
            match client.at(first).change(Command::Append { file: FILE.to_owned() }, &line).await {
                Ok(_) => taken += 1,
                Err(error) => break error,
            }
        };
        let busy = NotDone::Refused { server: first, refusal: Refusal::Busy };
        assert!(matches!(refused, ClientError::NotDone(why) if why == busy), "{refused}");
        assert!((60..=66).contains(&taken), "{taken} MiB");
        order(sandbox, Order::DiskLatency { servers: only(first), latency: ms(0) }).await;
        append(&client, "on").await.unwrap();
    });
}
