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

/// Only the worlds whose seed leaves `REMAINDER` when divided by `EVERY` have locks, so that the
/// others stay cheap.
const EVERY: u64 = 4;
const REMAINDER: u64 = 3;
/// The TTL of the lock in `outlive_a_holder`.
const TTL: Duration = Duration::from_secs(1);
/// How long after its TTL that lock may expire.
const LATE: Duration = Duration::from_secs(1);
/// How long each leader leads in that check. It is shorter than the grace period that a new leader
/// gives to lock holders.
const REIGN: Duration = Duration::from_millis(400);
const RAISE: Statement = Statement::Level(FeatureLevel::LOCKS);

/// Adds clients that contend for locks to an empty script, if this seed has any. Returns whether it
/// added them.
pub(super) fn add_contenders(seed: u64, script: &mut ScenarioBuilder, time: Duration) -> bool {
    if seed % EVERY != REMAINDER {
        return false;
    }
    let rng = &mut SimRng::for_extra_clients(seed);
    if rng.below(4) == 0 {
        script.raise_level(FeatureLevel::FIRST, FeatureLevel::LOCKS, time, rng);
    }
    let count = rng.within(2, 4);
    let every = ms(*rng.choose(&[50, 100, 200]));
    let workload = Workload::Locks(ms(*rng.choose(&[1000, 1000, 1500, 2500])));
    let reading = Consistency::Linearizable;
    let clients = Clients { count, time, every, at: None, reading, workload };
    script.add(Duration::ZERO, Statement::Clients(clients));
    true
}

/// Returns the statements that check that a dead holder's lock expires in time, however often the
/// leader changes meanwhile.
pub(super) fn outlive_a_holder() -> Vec<Statement> {
    let claim = Claim { lock: "locks/tomb".to_owned(), holder: "ghost".to_owned() };
    let take = Take { claim: claim.clone(), ttl: TTL, manner: Manner::Lock { wait: ms(5000) } };
    let call = FileCall { at: None, command: FileCommand::Take(take) };
    let mut statements =
        vec![RAISE, Statement::File { call, background: false }, Statement::Stall(claim.holder)];
    for _ in 0..(TTL + LATE).as_millis().div_ceil(REIGN.as_millis()) {
        statements.push(Statement::Wait(Wait::Time(REIGN)));
        statements.push(Statement::Try(Order::Transfer(None)));
    }
    statements.push(expect_free(&claim.lock, REIGN));
    statements
}

/// Once the clients have ended, all their locks must expire.
pub(super) fn expect_all_free(faults: &[Fault]) -> impl Iterator<Item = Statement> + use<> {
    // A clock that was set back needs time to catch up.
    let within = Duration::from_secs(if faults.contains(&Fault::ClockJump) { 120 } else { 5 });
    LOCKS.into_iter().map(move |lock| expect_free(lock, within))
}

fn expect_free(lock: &str, within: Duration) -> Statement {
    Statement::Expect(ClusterState::Holder { lock: lock.to_owned(), holder: None }.within(within))
}
