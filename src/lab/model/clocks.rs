//! The model is the reference against which simulations check the file store. This part tracks the
//! clock faults that a simulation injects, in order to check that one wrong clock cannot make files
//! expire early. There are two checks:
//!
//! - A clock that is ahead must not trigger expiry. An entry that expires files states the date on
//!   which it relies, and the clocks of a majority must have reached that date.
//! - A clock that is behind must not make a file seem older than it is. If only one clock is
//!   behind, a file that can expire must not get its timestamp from that clock.
//!
//! The model does not read the servers' clocks. For the first check, it computes the latest date
//! that each clock could show. To avoid false alarms, it ignores backward jumps, assumes that all
//! clocks run at the fastest rate seen, and accepts a majority of any past set of voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_engine::{Clock, EventKind, Order, Servers};
use jangada_files::Timestamp;
use jangada_raft::{ServerId, Time};

/// The date at which every sandbox begins, in seconds since 1970.
pub(crate) const FIRST_DATE: i64 = 1_000_000_000;

/// A summary of the clock faults so far, and of the sets of voters.
pub(crate) struct Clocks {
    /// The sandbox's own clock, which no fault affects.
    true_time: Clock,
    /// The highest rate at which any clock has run; 1.0 is the correct rate.
    fastest_rate: f64,
    /// The sum of the forward jumps whose orders did not list their servers by ID. They are assumed
    /// to have moved every clock.
    common_jumps: Duration,
    /// For each server, the sum of the forward jumps whose orders listed it by ID.
    own_jumps: BTreeMap<ServerId, Duration>,
    /// How far each clock has jumped back. The key `None` has the jumps that may have affected any
    /// server.
    jumps_back: BTreeMap<Option<ServerId>, Duration>,
    /// Whether the cluster has been at a feature level at which servers do not report their dates
    /// to each other. At such a level, a leader cannot notice that its own clock is wrong.
    pub(super) were_untold: bool,
    /// Every set of voters that any server has used.
    voters: BTreeSet<Vec<ServerId>>,
}

impl Clocks {
    pub(crate) fn new(true_time: Clock, founders: Vec<ServerId>) -> Self {
        Self {
            true_time,
            fastest_rate: 1.0,
            common_jumps: Duration::ZERO,
            own_jumps: BTreeMap::new(),
            jumps_back: BTreeMap::new(),
            were_untold: false,
            voters: [founders].into(),
        }
    }

    /// Updates the bounds for a clock fault or a membership change.
    pub(crate) fn follow(&mut self, event: &EventKind) {
        match event {
            EventKind::OrderIssued(Order::ClockRate { rate, .. }) => {
                self.fastest_rate = self.fastest_rate.max(*rate);
            }
            EventKind::OrderIssued(Order::ClockJump { servers, by, back: false }) => {
                match servers {
                    Servers::Only(servers) => {
                        for server in servers {
                            *self.own_jumps.entry(*server).or_default() += *by;
                        }
                    }
                    _ => self.common_jumps += *by,
                }
            }
            EventKind::OrderIssued(Order::ClockJump { servers, by, back: true }) => {
                let affected = match servers {
                    Servers::Only(servers) => servers.iter().copied().map(Some).collect(),
                    // The leader's ID is unknown here, so use a placeholder. It matters only that
                    // this is a single server.
                    Servers::Leader => vec![Some(ServerId(0))],
                    _ => vec![None],
                };
                for server in affected {
                    *self.jumps_back.entry(server).or_default() += *by;
                }
            }
            EventKind::Configured { configuration, .. } => {
                // `incoming` returns the voters; in a joint configuration, only the new ones.
                self.voters.insert(configuration.incoming().to_vec());
            }
            EventKind::Salvaged { server, .. } => {
                // Salvaging creates a new cluster whose only voter is this server.
                self.voters.insert(vec![*server]);
            }
            _ => {}
        }
    }

    /// Returns whether `date` provably comes from a single clock that was set back, while the other
    /// clocks were a majority. A leader must not use such a date, because it should have noticed
    /// that the majority disagrees.
    pub(super) fn is_outvoted(&self, date: Timestamp) -> bool {
        const HOUR: i64 = 60 * 60;

        // A clock counts as behind if it has jumped back by more than 20 minutes in total.
        let behind: Vec<_> = self
            .jumps_back
            .iter()
            .filter(|(_, by)| by.as_secs().cast_signed() > HOUR / 3)
            .collect();
        // The key `None` may stand for several servers, so it does not count as one.
        let is_one_server_behind = matches!(behind[..], [(Some(_), _)]);
        // Only a clock that is behind can show a date more than an hour before the run began.
        let is_far_too_early = date.seconds() < FIRST_DATE - HOUR;
        // With three or more voters that never changed, the other clocks are a majority.
        let has_fixed_majority =
            self.voters.len() == 1 && self.voters.iter().all(|voters| voters.len() > 2);
        is_far_too_early && is_one_server_behind && has_fixed_majority && !self.were_untold
    }

    /// Returns whether the clocks of a majority can have reached this date by now.
    pub(super) fn majority_has_reached(&self, date: Timestamp) -> bool {
        let elapsed = self.true_time.now().since(Time::default()).as_secs_f64() * self.fastest_rate;
        let has_reached = |server: &&ServerId| {
            let jumps = self.common_jumps + self.own_jumps.get(server).copied().unwrap_or_default();
            (date.seconds() - FIRST_DATE) as f64 <= elapsed + jumps.as_secs_f64()
        };
        self.voters
            .iter()
            .any(|voters| 2 * voters.iter().filter(has_reached).count() > voters.len())
    }
}
