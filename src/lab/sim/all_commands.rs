//! Some simulated worlds test the whole interface of the file store. While such a world is
//! generated, this module adds to its scenario:
//!
//! - clients that use all commands;
//! - sometimes a start at an old feature level, which is raised during the run;
//! - in some worlds, clock jumps: all clocks jump by more than a week, so that unfinished multipart
//!   uploads expire, and a single clock is set a day ahead of the others or behind them.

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

/// Adds the clients that use all commands to an empty script, if the world of this seed has them.
/// Returns whether it added them. `time` is how long the clients run, and `faults` lists the kinds
/// of fault in the world.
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
        let stops_before_newest = from < FeatureLevel::ATTRIBUTES && rng.below(3) == 0;
        let to = if stops_before_newest { FeatureLevel::ATTRIBUTES } else { FeatureLevel::NEWEST };
        script.raise_level(from, to, time, rng);
    }

    // Start the clients. They may use lease reads only if no fault of this world makes leases
    // unsafe.
    let count = rng.within(2, 4);
    let every = ms(*rng.choose(&[40, 80, 160]));
    let leases_are_safe = leases_hold(faults);
    let reading = if leases_are_safe && rng.below(2) == 0 {
        Consistency::Lease
    } else {
        Consistency::Linearizable
    };
    let clients = Clients { count, time, every, at: None, reading, workload: Workload::All };
    script.add(Duration::ZERO, Statement::Clients(clients));

    // Clock jumps make lease reads unsafe. So add them only to a world whose faults do that anyway,
    // and which therefore has no lease reads.
    if !leases_are_safe {
        let at = rng.duration_around(time / 2);
        // Jump by more than the week after which uploads expire, because expiry allows for clocks
        // that are slightly off. One jump is limited to a day (`MAX_DURATION`), so make several.
        for _ in 0..=MULTIPART_LIFETIME.as_secs().div_ceil(MAX_DURATION.as_secs()) {
            script.order(
                at,
                Order::ClockJump { servers: Servers::All, by: MAX_DURATION, back: false },
            );
        }

        // Also set a single clock a day ahead or back.
        let at = rng.duration_around(time / 4);
        let back = rng.below(2) == 0;
        // Set the leader's clock back, because it stays the leader with that clock. It would lose
        // its leadership after a jump ahead, so for that jump pick any of the first three servers.
        let servers = if back { Servers::Leader } else { vec![ServerId(rng.within(1, 3))].into() };
        script.order(at, Order::ClockJump { servers, by: MAX_DURATION, back });
    }
    true
}
