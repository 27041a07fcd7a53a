//! A server whose state differs from the others' is found, reported and taken out of service.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use jangada::actors::{Condition, EventKind, Order, Sandbox, SandboxOptions, Servers};
use jangada::actors::{StateMachine, StateRestorer, StateSnapshot};
use jangada::raft::{ChunkId, Index, ServerId};

use crate::support::*;

/// Sums the lengths of the commands. One instance makes a mistake at one entry.
struct Sum {
    sum: u64,
    errs_at: Option<Index>,
}

impl StateMachine for Sum {
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        self.sum += command.len() as u64 + u64::from(self.errs_at == Some(index));
        Bytes::new()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::copy_from_slice(&self.sum.to_le_bytes())
    }

    fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.sum.to_le_bytes()).into()
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.sum)
    }

    fn describe(&self, _: &Bytes) -> String {
        "add".to_owned()
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(Bytes::copy_from_slice(&self.sum.to_le_bytes())))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(Self { sum: 0, errs_at: self.errs_at }))
    }
}

/// The instance that makes a mistake also makes one when it reads a snapshot.
impl StateRestorer for Sum {
    fn feed(&mut self, _: ChunkId, chunk: &Bytes) -> Result<(), String> {
        let sum = u64::from_le_bytes(chunk[..].try_into().unwrap());
        self.sum = sum + u64::from(self.errs_at.is_some());
        Ok(())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        Ok(self)
    }
}

/// Runs five servers. The `erring`th state machine that is created makes a mistake at entry 20.
fn with_faulty_server(erring: u64, test: impl AsyncFnOnce(&Sandbox)) {
    let made = Rc::new(Cell::new(0));
    // The monitor would fail the test at the first difference.
    let options = SandboxOptions { monitor: false, ..SandboxOptions::default() };
    let options = options.with_state_machine(move || {
        made.set(made.get() + 1);
        Sum { sum: 0, errs_at: (made.get() == erring).then_some(Index(20)) }
    });
    cluster_of(options, test);
}

async fn add(sandbox: &Sandbox, count: usize) {
    for number in 0..count {
        let leader = leader(sandbox).await;
        let proposer = sandbox.proposer(leader).unwrap();
        let command = Bytes::from(vec![0; number + 1]);
        if proposer.propose(command).await.is_err() {
            sleep(ms(10)).await;
        }
    }
    sleep(ms(1000)).await;
}

fn diverged(sandbox: &Sandbox) -> Vec<(ServerId, Index)> {
    let events = sandbox.events().latest(usize::MAX);
    let diverged = events.iter().filter_map(|event| match event.kind {
        EventKind::Diverged { server, index } => Some((server, index)),
        _ => None,
    });
    diverged.collect()
}

#[test]
fn equal_states_pass_the_audit() {
    with_faulty_server(0, async |sandbox| {
        add(sandbox, 100).await;
        assert_eq!(diverged(sandbox), []);
    });
}

#[test]
fn divergent_server_is_stopped_and_first_entry_reported() {
    for erring in 1..=5 {
        with_faulty_server(erring, async |sandbox| {
            add(sandbox, 100).await;
            let server = ServerId(erring);
            assert_eq!(diverged(sandbox), [(server, Index(20))]);
            let status = sandbox.status().await.unwrap();
            assert_eq!(status.server(server).unwrap().condition, Condition::Failed);
            let why = status.server(server).unwrap().failure.as_ref().unwrap().to_string();
            assert!(why.contains("from entry 20 on"), "{why}");
        });
    }
}

/// With 40,000 writes a second, the hash that the leader sends is 2,000 entries old.
#[test]
fn divergent_server_is_stopped_while_the_cluster_is_busy() {
    for erring in 1..=5 {
        with_faulty_server(erring, async |sandbox| {
            let proposer = sandbox.proposer(leader(sandbox).await).unwrap();
            for _ in 0..200 {
                at_once(40, || {
                    let proposer = proposer.clone();
                    async move { proposer.propose(Bytes::from_static(b"x")).await }
                })
                .await;
                sleep(ms(1)).await;
            }
            assert_eq!(diverged(sandbox), [(ServerId(erring), Index(20))]);
        });
    }
}

/// Makes the server after this one lead.
async fn lead_beside(sandbox: &Sandbox, follower: ServerId) -> ServerId {
    let next = ServerId(follower.0 % 5 + 1);
    if leader(sandbox).await != next {
        order(sandbox, Order::Transfer(Some(next))).await;
        sleep(ms(500)).await;
    }
    next
}

#[test]
fn a_quiet_cluster_compares_again_what_was_lost() {
    for erring in (1..=5).map(ServerId) {
        with_faulty_server(erring.0, async |sandbox| {
            lead_beside(sandbox, erring).await;
            order(sandbox, Order::Cut { from: only(erring), to: Servers::All }).await;
            add(sandbox, 30).await;
            let from = Servers::All;
            let to = Servers::All;
            order(sandbox, Order::Heal).await;
            order(sandbox, Order::Loss { from, to, probability: 0.3 }).await;
            sleep(ms(20_000)).await;
            assert_eq!(diverged(sandbox), [(erring, Index(20))]);
        });
    }
}

#[test]
fn a_new_leader_compares_a_server_that_was_away() {
    let erring = ServerId(1);
    with_faulty_server(erring.0, async |sandbox| {
        let first = lead_beside(sandbox, erring).await;
        order(sandbox, Order::Cut { from: Servers::All, to: only(erring) }).await;
        add(sandbox, 30).await;
        order(sandbox, Order::Crash(only(first))).await;
        sleep(ms(5000)).await;
        assert_eq!(diverged(sandbox), []);
        order(sandbox, Order::Heal).await;
        sleep(ms(5000)).await;
        assert_eq!(diverged(sandbox), [(erring, Index(20))]);
    });
}

/// It had the right state, and has said so. The machine of its restart is the sixth, or the seventh
/// after an order that takes one to see whether it has snapshots.
#[test]
fn a_server_that_restarts_in_a_quiet_cluster_is_compared_again() {
    for (has_snapshot, erring) in [(false, 6), (true, 7)] {
        with_faulty_server(erring, async |sandbox| {
            let follower = ServerId(1);
            lead_beside(sandbox, follower).await;
            add(sandbox, 30).await;
            if has_snapshot {
                order(sandbox, Order::Snapshot(only(follower))).await;
                sleep(ms(1000)).await;
            }
            order(sandbox, Order::Crash(only(follower))).await;
            order(sandbox, Order::Recover(only(follower))).await;
            sleep(ms(5000)).await;
            let stopped: Vec<_> = diverged(sandbox).into_iter().map(|it| it.0).collect();
            assert_eq!(stopped, [follower], "with a snapshot: {has_snapshot}");
        });
    }
}

#[test]
fn a_follower_that_always_lags_is_compared() {
    for lag in [200, 2000] {
        let slow = ServerId(1);
        with_faulty_server(slow.0, async |sandbox| {
            let proposer = sandbox.proposer(lead_beside(sandbox, slow).await).unwrap();
            order(sandbox, Order::ApplyLatency { servers: only(slow), latency: ms(lag) }).await;
            for _ in 0..3000 {
                proposer.propose(Bytes::from_static(b"x")).await.unwrap();
                sleep(ms(20)).await;
                if !diverged(sandbox).is_empty() {
                    break;
                }
            }
            assert_eq!(diverged(sandbox), [(slow, Index(20))], "with a lag of {lag} ms");
        });
    }
}

/// A majority has agreed on many later entries before its answer arrives.
#[test]
fn a_distant_follower_of_a_busy_cluster_is_compared() {
    let distant = ServerId(1);
    with_faulty_server(distant.0, async |sandbox| {
        let proposer = sandbox.proposer(lead_beside(sandbox, distant).await).unwrap();
        let from = only(distant);
        let to = Servers::All;
        order(sandbox, Order::Delay { from, to, latency: ms(200), jitter: ms(0) }).await;
        for _ in 0..200 {
            proposer.propose(Bytes::from_static(b"x")).await.unwrap();
            sleep(ms(20)).await;
        }
        assert_eq!(diverged(sandbox), [(distant, Index(20))]);
    });
}
