//! Some simulated worlds test locks. This module adds clients that contend for locks during the
//! faults, and checks afterwards that abandoned locks expire.

use std::time::Duration;

use jangada_engine::{Consistency, Order};
use jangada_files::FeatureLevel;
use jangada_script::internal::{
    Claim, Clients, ClusterState, FileCall, FileCommand, Manner, Statement, Take, Wait, Workload,
};

use super::Fault;
use super::faults::ScenarioBuilder;
use super::random::{SimRng, ms};
use crate::run::LOCKS;

/// A world has locks only if `seed % EVERY == REMAINDER`, so that the other worlds stay cheap.
const EVERY: u64 = 4;
const REMAINDER: u64 = 3;
/// The TTL of the lock in `outlive_a_holder`.
const TTL: Duration = Duration::from_secs(1);
/// How much later than its TTL the lock in `outlive_a_holder` may expire.
const EXPIRY_SLACK: Duration = Duration::from_secs(1);
/// The time between two leadership transfers in `outlive_a_holder`.
///
/// A new leader gives lock holders a grace period in which to renew their locks. This interval is
/// shorter, so the lock would never expire if every leader began that period anew.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(400);
/// Raises the cluster's feature level to the one that has locks.
const ENABLE_LOCKS: Statement = Statement::Level(FeatureLevel::LOCKS);

/// If the world with this seed tests locks, adds clients that contend for locks for the duration
/// `time`, and returns `true`. `script` must still be empty.
pub(super) fn add_contenders(seed: u64, script: &mut ScenarioBuilder, time: Duration) -> bool {
    if seed % EVERY != REMAINDER {
        return false;
    }

    // A quarter of these worlds start at a feature level without locks, and raise it during the
    // run.
    let rng = &mut SimRng::for_extra_clients(seed);
    if rng.below(4) == 0 {
        script.raise_level(FeatureLevel::FIRST, FeatureLevel::LOCKS, time, rng);
    }

    let count = rng.within(2, 4);
    let every = ms(*rng.choose(&[50, 100, 200]));
    // The duration is the TTL of the locks that the clients take.
    let workload = Workload::Locks(ms(*rng.choose(&[1000, 1000, 1500, 2500])));
    let clients =
        Clients { count, time, every, at: None, reading: Consistency::Linearizable, workload };
    script.add(Duration::ZERO, Statement::Clients(clients));
    true
}

/// Returns the statements that check that a dead holder's lock expires in time, however often the
/// leader changes meanwhile.
pub(super) fn outlive_a_holder() -> Vec<Statement> {
    // Take a lock, and pause its holder so that the lock is never renewed.
    let claim = Claim { lock: "locks/tomb".to_owned(), holder: "ghost".to_owned() };
    let take = Take { claim: claim.clone(), ttl: TTL, manner: Manner::Lock { wait: ms(5000) } };
    let call = FileCall { at: None, command: FileCommand::Take(take) };
    let mut statements = vec![
        ENABLE_LOCKS,
        Statement::File { call, background: false },
        Statement::Stall(claim.holder),
    ];

    // Keep transferring the leadership until the lock must have expired.
    let transfers = (TTL + EXPIRY_SLACK).as_millis().div_ceil(TRANSFER_INTERVAL.as_millis());
    for _ in 0..transfers {
        statements.push(Statement::Wait(Wait::Time(TRANSFER_INTERVAL)));
        statements.push(Statement::Try(Order::Transfer(None)));
    }
    statements.push(expect_free(&claim.lock, TRANSFER_INTERVAL));
    statements
}

/// Returns the statements that check that all locks of the contending clients expire, once those
/// clients have ended.
pub(super) fn expect_all_free(faults: &[Fault]) -> impl Iterator<Item = Statement> + use<> {
    // A clock that was set back needs time to catch up.
    let within = Duration::from_secs(if faults.contains(&Fault::ClockJump) { 120 } else { 5 });
    LOCKS.into_iter().map(move |lock| expect_free(lock, within))
}

/// Returns the expectation that nobody holds `lock` within this time.
fn expect_free(lock: &str, within: Duration) -> Statement {
    Statement::Expect(ClusterState::Holder { lock: lock.to_owned(), holder: None }.within(within))
}
