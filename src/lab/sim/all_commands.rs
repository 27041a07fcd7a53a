//! Some simulated worlds test the whole interface of the file store. This module adds what they
//! need: clients that use all commands, the feature level for these, a jump past the week after
//! which uploads expire, and one clock that is a day ahead of the others or behind them.

use std::time::Duration;

use jangada_engine::{Consistency, Order, Servers};
use jangada_files::{FeatureLevel, MULTIPART_LIFETIME};
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, MAX_DURATION, Statement, Workload};

use super::Fault;
use super::faults::{ScenarioBuilder, leases_hold};
use super::random::{SimRng, ms};

/// Only the worlds whose seed leaves `REMAINDER` when divided by `EVERY` have these clients. None
/// of those worlds uses locks, because a lock could not be taken while the store's limits are
/// lowered.
const EVERY: u64 = 12;
const REMAINDER: u64 = 9;

/// Adds the clients to an empty script, if this seed has any. Returns whether it added them.
pub(super) fn add_clients(
    seed: u64,
    script: &mut ScenarioBuilder,
    time: Duration,
    faults: &[Fault],
) -> bool {
    if seed % EVERY != REMAINDER {
        return false;
    }

    // A third of these worlds begin at an old feature level, and raise it during the run.
    let rng = &mut SimRng::for_extra_clients(seed);
    if rng.below(3) == 0 {
        let from =
            *rng.choose(&[FeatureLevel::FIRST, FeatureLevel::LOCKS, FeatureLevel::ATTRIBUTES]);
        let stays_behind = from < FeatureLevel::ATTRIBUTES && rng.below(3) == 0;
        let to = if stays_behind { FeatureLevel::ATTRIBUTES } else { FeatureLevel::NEWEST };
        script.raise_level(from, to, time, rng);
    }

    let count = rng.within(2, 4);
    let every = ms(*rng.choose(&[40, 80, 160]));
    let leases = leases_hold(faults);
    let reading =
        if leases && rng.below(2) == 0 { Consistency::Lease } else { Consistency::Linearizable };
    let clients = Clients { count, time, every, at: None, reading, workload: Workload::All };
    script.add(Duration::ZERO, Statement::Clients(clients));

    // Clock jumps would break leases, so they are added only if the faults rule out leases.
    if !leases {
        let at = rng.duration_around(time / 2);
        // Jump by more than the week after which uploads expire, because expiry allows for clocks
        // that are slightly off.
        for _ in 0..=MULTIPART_LIFETIME.as_secs().div_ceil(MAX_DURATION.as_secs()) {
            let servers = Servers::All;
            let by = MAX_DURATION;
            script.order(at, Order::ClockJump { servers, by, back: false });
        }

        // Also set a single clock a day ahead or back.
        let at = rng.duration_around(time / 4);
        let back = rng.below(2) == 0;
        // A leader keeps its leadership after a jump back, but not after a jump ahead.
        let servers = if back { Servers::Leader } else { vec![ServerId(rng.within(1, 3))].into() };
        script.order(at, Order::ClockJump { servers, by: MAX_DURATION, back });
    }
    true
}
