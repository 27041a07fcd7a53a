//! A *world* is a scenario that the simulation generates from a seed. One world in twelve tests the
//! whole interface of the file store. This module adds the following to such a world:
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

/// A world has these clients if `seed % EVERY == REMAINDER`. None of those worlds has clients that
/// take locks. The two do not mix: these clients sometimes lower the store's limits, and a lock,
/// which is a file, could then not be taken.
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

    // Use a separate stream of random numbers, so that these choices do not change the faults.
    let rng = &mut SimRng::for_extra_clients(seed);

    // A third of these worlds begin at an old feature level, and raise it during the run.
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

    // Add clock jumps. They would make lease reads unsafe, so add them only to a world that has no
    // lease reads, because its other faults have ruled them out already.
    if !leases_are_safe {
        let at = rng.duration_around(time / 2);
        // Make the unfinished multipart uploads expire. Their lifetime is a week, but the store
        // waits a little longer, to allow for clocks that are slightly off. So jump by eight days.
        // One jump is limited to a day (`MAX_DURATION`), so that takes eight jumps.
        for _ in 0..=MULTIPART_LIFETIME.as_secs().div_ceil(MAX_DURATION.as_secs()) {
            script.order(
                at,
                Order::ClockJump { servers: Servers::All, by: MAX_DURATION, back: false },
            );
        }

        // Also set a single clock a day ahead or back.
        let at = rng.duration_around(time / 4);
        let back = rng.below(2) == 0;
        // A leader whose clock is set back stays the leader, so aim that jump at the leader. A
        // leader whose clock jumps ahead loses its leadership, so there is no point in aiming that
        // jump. It goes to any of the first three servers.
        let servers = if back { Servers::Leader } else { vec![ServerId(rng.within(1, 3))].into() };
        script.order(at, Order::ClockJump { servers, by: MAX_DURATION, back });
    }
    true
}
