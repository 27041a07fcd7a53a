//! These tests restart disk machines and send them snapshots in a sandbox, in virtual time and with
//! the invariants checked.

use jangada_engine::internal::prelude::*;
use jangada_engine::{ClockKind, Order, Sandbox, SandboxOptions, Servers, run};
use jangada_raft::ServerId;
use jangada_storage::{DiskFault, DiskKind, StorageError};
use tokio::time::sleep;

use super::*;

/// Long enough for a commit, a snapshot or a transfer.
const A_WHILE: Duration = Duration::from_secs(3);

struct Cluster {
    sandbox: Sandbox,
    client: Client,
}

/// Runs a test on servers that keep no entries behind their snapshots. Returns what the monitor
/// has found.
fn violations(servers: u64, test: impl AsyncFnOnce(&Cluster)) -> Vec<String> {
    let main = async {
        let mut options = SandboxOptions { servers, disks: DiskKind::Simulated, ..<_>::default() };
        options.raft.limits.kept_entries = 0;
        let sandbox = Sandbox::start(options.with_state_machine(OnDisk::<Journal>::state_machine));
        let sandbox = sandbox.unwrap();
        sandbox.wait_for_leader(TIMEOUT).await.unwrap();
        let cluster = Cluster { client: Client::of_sandbox(&sandbox), sandbox };
        test(&cluster).await;
        cluster.sandbox.events().violations().into_iter().map(|violation| violation.text).collect()
    };
    run(ClockKind::Virtual, main).unwrap()
}

fn with_cluster(servers: u64, test: impl AsyncFnOnce(&Cluster)) {
    assert_eq!(violations(servers, test), [""; 0]);
}

impl Cluster {
    async fn append(&self, count: usize, line: &str) {
        for _ in 0..count {
            self.client.propose(line.to_owned()).await.unwrap();
        }
    }

    async fn order(&self, order: fn(Servers) -> Order, servers: impl Into<Servers>) {
        self.sandbox.order(order(servers.into())).await.unwrap();
    }

    async fn harm(&self, server: ServerId, fault: DiskFault) {
        self.sandbox.order(Order::DiskFault { servers: server.into(), fault }).await.unwrap();
    }

    async fn snapshot(&self, servers: impl Into<Servers>) {
        self.order(Order::Snapshot, servers).await;
        sleep(A_WHILE).await;
    }

    /// Returns what a server's journal has done, after it has had time to catch up.
    async fn work(&self, server: ServerId) -> Work {
        sleep(A_WHILE).await;
        self.sandbox.wait_for_agreement(TIMEOUT).await.unwrap();
        work_of(&self.sandbox.proposer(server).unwrap()).await
    }

    /// Returns why a server has failed, and mends the fault.
    async fn failure(&self, server: ServerId) -> String {
        sleep(A_WHILE).await;
        FAULT.take();
        match &self.sandbox.status().await.unwrap().servers[server.0 as usize - 1].failure {
            Some(StorageError::Machine(reason)) => reason.clone(),
            other => panic!("{other:?}"),
        }
    }
}

const S1: ServerId = ServerId(1);

#[test]
fn restart_applies_only_what_follows_the_checkpoint() {
    with_cluster(1, async |cluster| {
        cluster.append(2, "in the snapshot").await;
        cluster.snapshot(S1).await;
        cluster.append(3, "committed").await;
        sleep(A_WHILE).await;
        cluster.append(4, "only in the log").await;
        cluster.order(Order::Crash, S1).await;
        cluster.order(Order::Recover, S1).await;
        assert_eq!(cluster.work(S1).await, work(9, 4, 0));

        cluster.append(1, "committed at the stop").await;
        cluster.order(Order::Stop, S1).await;
        cluster.order(Order::Start, S1).await;
        assert_eq!(cluster.work(S1).await, work(10, 0, 0));
    });
}

#[test]
fn retry_after_a_restart_is_answered_from_the_checkpoint() {
    with_cluster(1, async |cluster| {
        let client = cluster.sandbox.state_machine_client();
        let session = client.propose(wire::open("journal")).await.unwrap().index.0;
        let first = client.propose(append(session, 1, "once")).await.unwrap().answer;
        sleep(A_WHILE).await;
        cluster.order(Order::Crash, S1).await;
        cluster.order(Order::Recover, S1).await;
        sleep(A_WHILE).await;
        assert_eq!(client.propose(append(session, 1, "once")).await.unwrap().answer, first);
        assert_eq!(cluster.work(S1).await, work(1, 0, 0));
    });
}

#[test]
fn follower_catches_up_by_snapshot_although_its_first_import_fails() {
    let found = violations(3, async |cluster| {
        let follower = cluster.sandbox.followers()[0];
        cluster.append(1, "before").await;
        cluster.order(Order::Stop, follower).await;
        cluster.append(3, &"x".repeat(700 << 10)).await;
        sleep(A_WHILE).await;
        cluster.snapshot(Servers::All).await;
        cluster.append(2, "after").await;

        FAULT.set("import");
        cluster.order(Order::Start, follower).await;
        assert!(cluster.failure(follower).await.ends_with("import broke"));
        cluster.order(Order::Start, follower).await;
        assert_eq!(cluster.work(follower).await, work(6, 2, 4));
    });
    let reason = "`journal` cannot import a record in its temporary directory: import broke";
    assert!(matches!(&found[..], [only] if only.ends_with(reason)), "{found:?}");
}

#[test]
fn machine_is_lost_with_its_disk() {
    with_cluster(3, async |cluster| {
        let follower = cluster.sandbox.followers()[0];
        cluster.append(3, "line").await;
        sleep(A_WHILE).await;
        cluster.order(Order::Crash, follower).await;
        cluster.harm(follower, DiskFault::Destroy).await;
        cluster.order(Order::Rejoin, follower).await;
        assert_eq!(cluster.work(follower).await, work(3, 3, 0));
    });
}

#[test]
fn machine_that_is_ahead_of_a_new_log_waits_for_it() {
    with_cluster(3, async |cluster| {
        let follower = cluster.sandbox.followers()[0];
        cluster.append(3, "before").await;
        cluster.snapshot(Servers::Leader).await;
        cluster.append(2, "before").await;
        sleep(A_WHILE).await;
        cluster.order(Order::Stop, follower).await;
        cluster.harm(follower, DiskFault::Flip).await;
        cluster.append(1, "after").await;
        cluster.order(Order::Rejoin, follower).await;
        assert_eq!(cluster.work(follower).await, work(6, 1, 0));
    });
}

#[test]
fn machine_that_is_ahead_of_the_commit_index_answers_but_takes_no_snapshot() {
    with_cluster(3, async |cluster| {
        cluster.append(3, "line").await;
        sleep(A_WHILE).await;
        cluster.order(Order::Stop, Servers::All).await;
        cluster.order(Order::Start, S1).await;
        cluster.snapshot(S1).await;
        let snapshot = async || cluster.sandbox.status().await.unwrap().servers[0].sizes.snapshot;
        assert_eq!(snapshot().await.index, Index(0));
        assert_eq!(work_of(&cluster.sandbox.proposer(S1).unwrap()).await, work(3, 0, 0));

        cluster.order(Order::Start, Servers::All).await;
        assert_eq!(cluster.work(S1).await, work(3, 0, 0));
        assert!(snapshot().await.index >= Index(5));
    });
}

#[test]
fn salvaged_cluster_builds_its_machines_again() {
    with_cluster(3, async |cluster| {
        let leader = cluster.sandbox.leader().unwrap();
        let follower = cluster.sandbox.followers()[0];
        cluster.append(2, "in the snapshot").await;
        cluster.snapshot(leader).await;
        cluster.append(1, "in the log").await;
        sleep(A_WHILE).await;
        cluster.order(Order::Stop, Servers::All).await;
        cluster.sandbox.order(Order::Salvage(leader)).await.unwrap();
        assert_eq!(cluster.work(leader).await, work(3, 1, 2));
        cluster.order(Order::Rejoin, follower).await;
        sleep(A_WHILE).await;
        assert_eq!(work_of(&cluster.sandbox.proposer(follower).unwrap()).await, work(0, 0, 0));
    });
}

#[test]
fn error_ends_the_server_and_is_no_reply() {
    for method in ["open", "checkpoint", "apply", "commit", "export"] {
        let test = async |cluster: &Cluster| {
            cluster.append(1, "first").await;
            cluster.order(Order::Stop, S1).await;
            let at_start = ["open", "checkpoint"].contains(&method);
            FAULT.set(if at_start { method } else { "" });
            cluster.order(Order::Start, S1).await;
            sleep(A_WHILE).await;
            FAULT.set(method);
            match method {
                "apply" => assert!(cluster.client.propose("second".to_owned()).await.is_err()),
                "commit" => cluster.append(1, "second").await,
                "export" => cluster.order(Order::Snapshot, S1).await,
                _ => {}
            }
            let reason = cluster.failure(S1).await;
            assert!(
                reason.starts_with("`journal` cannot ") && reason.contains(" broke"),
                "{reason}"
            );
            cluster.order(Order::Start, S1).await;
            let lines = if ["apply", "commit"].contains(&method) { 2 } else { 1 };
            assert_eq!(cluster.work(S1).await.lines, lines, "{method}");
        };
        assert_eq!(violations(1, test).len(), 1, "a simulation reports the error");
    }
}

#[test]
fn monitor_finds_a_machine_that_is_durable_without_a_commit() {
    let found = violations(1, async |cluster| {
        cluster.append(1, "committed").await;
        sleep(A_WHILE).await;
        FAULT.set("eager");
        cluster.append(1, "too early").await;
        cluster.order(Order::Crash, S1).await;
        cluster.order(Order::Recover, S1).await;
        sleep(A_WHILE).await;
    });
    assert!(found.iter().any(|text| text.contains("has another state")), "{found:?}");
}
