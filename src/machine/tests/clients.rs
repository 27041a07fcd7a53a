//! These tests check the batching, retries and sessions of a client against a sandbox, in virtual
//! time.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::{
    ClockKind, EventKind, NotDone, Order, Sandbox, SandboxOptions, Servers, SnapshotPolicy, run,
};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::client::SessionClient;
use crate::{Client, Error, MAX_VALUE_BYTES};

const MILLISECOND: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a test with three servers of `M`, and a client that takes them for a [`Tally`].
fn with_cluster<M: Machine>(test: impl AsyncFnOnce(&Sandbox, Client<Tally>)) {
    let snapshots = SnapshotPolicy { entries: 8, bytes: u64::MAX };
    let options = SandboxOptions { servers: 3, snapshots, ..SandboxOptions::default() };
    let main = async {
        let sandbox = Sandbox::start(Blueprint::of::<M>().install(options)).unwrap();
        sandbox.wait_for_leader(TIMEOUT).await.unwrap();
        test(&sandbox, Client::of_sandbox(&sandbox)).await;
        assert_eq!(sandbox.violation(), None);
    };
    run(ClockKind::Virtual, main).unwrap();
}

fn spawn(client: &Client<Tally>, command: Command) -> JoinHandle<Result<Reply, Error>> {
    let client = client.clone();
    spawn_local(async move { client.propose(command).await })
}

/// Checks that the replies have each count from 1 on once.
async fn assert_each_once(tasks: Vec<JoinHandle<Result<Reply, Error>>>) {
    let mut counts = Vec::new();
    for task in tasks {
        counts.push(task.await.unwrap().unwrap().0);
    }
    counts.sort_unstable();
    assert!(counts.iter().copied().eq(1..=counts.len() as u64), "{counts:?}");
}

/// Has a command committed whose leader does not apply it, so that its client knows nothing.
async fn commit_unanswered(
    sandbox: &Sandbox,
    client: &Client<Tally>,
) -> (Servers, JoinHandle<Result<Reply, Error>>) {
    client.propose(add("opens the session")).await.unwrap();
    let leader = Servers::Only(vec![sandbox.leader().unwrap()]);
    sandbox.order(Order::ApplyStall(leader.clone())).await.unwrap();
    let task = spawn(&client.with_timeout(TIMEOUT), add("a"));
    sleep(200 * MILLISECOND).await;
    assert!(!task.is_finished());
    (leader, task)
}

async fn open_sessions(sandbox: &Sandbox, count: usize) {
    let client = SessionClient::new(sandbox.state_machine_client(), "tally");
    let open = |client: SessionClient| spawn_local(async move { client.check_writable().await });
    for task in std::iter::repeat_n(client, count).map(open).collect::<Vec<_>>() {
        task.await.unwrap().unwrap();
    }
}

#[test]
fn thousands_of_tasks_share_a_client_and_few_entries() {
    with_cluster::<Tally>(async |sandbox, client| {
        assert_each_once((0..6000).map(|_| spawn(&client, add("a"))).collect()).await;
        assert_eq!(client.query("a".to_owned()).await, Ok(6000));
        assert!(sandbox.wait_for_agreement(TIMEOUT).await.unwrap() < Index(200));
    });
}

#[test]
fn a_retry_after_a_crash_and_a_snapshot_is_applied_once() {
    with_cluster::<Tally>(async |sandbox, client| {
        let (_, task) = commit_unanswered(sandbox, &client).await;
        let followers = Servers::Only(sandbox.followers());
        let snapshots = Rc::new(Cell::new(0));
        let counted = snapshots.clone();
        sandbox.events().watch(move |event| {
            counted.update(|it| it + u8::from(matches!(event.kind, EventKind::Snapshotted { .. })));
        });
        sandbox.order(Order::Snapshot(followers.clone())).await.unwrap();
        sleep(200 * MILLISECOND).await;
        assert_eq!(snapshots.get(), 2);
        sandbox.order(Order::Crash(followers.clone())).await.unwrap();
        sandbox.order(Order::Recover(followers)).await.unwrap();
        sandbox.order(Order::Crash(Servers::Leader)).await.unwrap();
        assert_eq!(task.await.unwrap().unwrap().0, 1);
        assert_eq!(client.query("a".to_owned()).await, Ok(1));
    });
}

#[test]
fn an_expired_session_is_replaced() {
    with_cluster::<Tally>(async |sandbox, client| {
        client.propose(add("a")).await.unwrap();
        open_sessions(sandbox, 4096).await;
        let before = sandbox.wait_for_agreement(TIMEOUT).await.unwrap();
        assert_eq!(client.propose(add("a")).await.unwrap().0, 2);
        let after = sandbox.wait_for_agreement(TIMEOUT).await.unwrap();
        assert_eq!(after - before, 3, "refused, opened, applied");
    });
}

#[test]
fn a_retry_in_an_expired_session_is_unknown_and_not_applied_again() {
    with_cluster::<Tally>(async |sandbox, client| {
        let (leader, task) = commit_unanswered(sandbox, &client).await;
        let proposer = sandbox.proposer(sandbox.leader().unwrap()).unwrap();
        for proposer in std::iter::repeat_n(proposer, 4096) {
            spawn_local(async move { proposer.propose(wire::open("tally")).await });
        }
        sleep(200 * MILLISECOND).await;
        sandbox.order(Order::Crash(leader)).await.unwrap();
        assert_eq!(task.await.unwrap(), Err(Error::Unknown));
        assert_eq!(client.query("a".to_owned()).await, Ok(1));
    });
}

#[test]
fn dropped_calls_leave_the_client_working() {
    with_cluster::<Tally>(async |sandbox, client| {
        let servers = Servers::All;
        sandbox.order(Order::ApplyStall(servers.clone())).await.unwrap();
        for _ in 0..100 {
            timeout(MILLISECOND, client.propose(add("a"))).await.unwrap_err();
        }
        sandbox.order(Order::ApplyLatency { servers, latency: Duration::ZERO }).await.unwrap();
        sleep(TIMEOUT).await;
        assert_eq!(client.propose(add("a")).await.unwrap().0, 17, "only 16 had been sent");
    });
}

#[test]
fn a_call_behind_stuck_ones_keeps_its_own_timeout() {
    with_cluster::<Tally>(async |sandbox, client| {
        sandbox.order(Order::ApplyStall(Servers::All)).await.unwrap();
        for _ in 0..20 {
            spawn(&client, add("a"));
            sleep(MILLISECOND).await;
        }
        let began = Instant::now();
        let short = 100 * MILLISECOND;
        let result = client.with_timeout(short).propose(add("b")).await;
        assert_eq!(result, Err(Error::NotDone(NotDone::Timeout(short))));
        assert!((short..2 * short).contains(&began.elapsed()));
    });
}

#[test]
fn large_commands_and_replies_pass_up_to_the_limit() {
    with_cluster::<Tally>(async |_, client| {
        assert_each_once((0..5).map(|_| spawn(&client, Command::Pad(600 << 10))).collect()).await;
        let lost = client.propose(Command::Pad(MAX_VALUE_BYTES)).await.unwrap_err();
        assert!(matches!(lost, Error::ResultLost(_)) && lost.may_have_applied(), "{lost}");
        assert_eq!(client.query("pad".to_owned()).await, Ok(6));
        // A variant and a length come before the word.
        let word = "a".repeat(MAX_VALUE_BYTES - 5);
        assert_eq!(client.propose(add(&word)).await.unwrap().0, 1);
        let refused = client.propose(add(&(word + "a"))).await;
        assert_eq!(refused, Err(Error::TooLarge { bytes: MAX_VALUE_BYTES + 1 }));
    });
}

#[test]
fn old_servers_refuse_a_new_command_and_go_on() {
    with_cluster::<OldTally>(async |_, client| {
        let new = spawn(&client, Command::Pad(0));
        let old = spawn(&client, add("a"));
        assert_eq!(new.await.unwrap(), Err(Error::NotUnderstood));
        assert_each_once(vec![old]).await;
    });
}

#[test]
fn types_that_postcard_cannot_read_are_named() {
    with_cluster::<Loose>(async |sandbox, _| {
        let client = Client::<Loose>::of_sandbox(sandbox);
        let refused = client.propose(7.into()).await.unwrap_err();
        assert!(matches!(&refused, Error::Unsupported(it) if it.contains("serde_json::Value")));
        assert!(matches!(client.query(()).await, Err(Error::ResultLost(_))));
    });
}

#[test]
fn another_machine_is_never_taken_for_this_one() {
    let wrong = Error::WrongMachine { expected: "tally" };
    let check = async |client: Client<Tally>| {
        assert_eq!(client.propose(add("a")).await.unwrap_err(), wrong);
        assert_eq!(client.query("a".to_owned()).await.unwrap_err(), wrong);
    };
    with_cluster::<Loose>(async |_, client| check(client).await);
    let of_files = async {
        let sandbox = Sandbox::start(SandboxOptions::default()).unwrap();
        check(Client::of_sandbox(&sandbox)).await;
    };
    run(ClockKind::Virtual, of_files).unwrap();
}

#[test]
fn a_client_says_that_its_sandbox_has_ended_and_does_not_block_it() {
    with_cluster::<Tally>(async |sandbox, client| {
        assert_eq!(client.blocking().propose(add("a")), Err(Error::WouldDeadlock));
        sandbox.end().await;
        for _ in 0..2 {
            assert_eq!(client.propose(add("a")).await, Err(Error::Stopped));
        }
    });
}
