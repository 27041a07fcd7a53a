//! This part of the model computes an upper bound on the servers' clocks from the injected clock
//! faults. An expiry rule must not delete anything before a majority of the clocks has reached its
//! date. The bound is conservative: it ignores backward jumps, assumes that all clocks run at the
//! fastest rate seen, and accepts a majority of any past set of voters.
//!
//! The model also checks that files which can expire never get their timestamps from a single slow
//! clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_engine::{Clock, EventKind, Order, Servers};
use jangada_files::Timestamp;
use jangada_raft::{ServerId, Time};

/// The date at which every sandbox begins, in seconds since 1970.
pub(crate) const FIRST_DATE: i64 = 1_000_000_000;

pub(crate) struct Clocks {
    true_time: Clock,
    fastest_rate: f64,
    /// How far the clocks have jumped ahead: all together, and each one besides.
    common_jumps: Duration,
    own_jumps: BTreeMap<ServerId, Duration>,
    /// How far each clock has jumped back. `None` stands for orders that may have meant any.
    jumps_back: BTreeMap<Option<ServerId>, Duration>,
    /// Whether the cluster has been at a feature level at which servers tell no dates.
    pub(super) were_untold: bool,
    /// Every set of voters that a server has gone by.
    voters: BTreeSet<Vec<ServerId>>,
}

impl Clocks {
    pub(crate) fn new(true_time: Clock, founders: Vec<ServerId>) -> Self {
        let (common_jumps, own_jumps, jumps_back, were_untold) = Default::default();
        Self {
            true_time,
            fastest_rate: 1.0,
            common_jumps,
            own_jumps,
            jumps_back,
            were_untold,
            voters: [founders].into(),
        }
    }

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
                let named = match servers {
                    Servers::Only(servers) => servers.iter().copied().map(Some).collect(),
                    // The leader's ID is unknown here, so use a placeholder. It matters only that
                    // this is a single server.
                    Servers::Leader => vec![Some(ServerId(0))],
                    _ => vec![None],
                };
                for server in named {
                    *self.jumps_back.entry(server).or_default() += *by;
                }
            }
            EventKind::Configured { configuration, .. } => {
                self.voters.insert(configuration.incoming().to_vec());
            }
            EventKind::Salvaged { server, .. } => drop(self.voters.insert(vec![*server])),
            _ => {}
        }
    }

    /// Whether only one clock can have shown so early a date, and the others must have outvoted it.
    pub(super) fn is_outvoted(&self, date: Timestamp) -> bool {
        const HOUR: i64 = 60 * 60;
        let behind: Vec<_> = self
            .jumps_back
            .iter()
            .filter(|(_, by)| by.as_secs().cast_signed() > HOUR / 3)
            .collect();
        let has_fixed_majority =
            self.voters.len() == 1 && self.voters.iter().all(|it| it.len() > 2);
        date.seconds() < FIRST_DATE - HOUR
            && matches!(behind[..], [(Some(_), _)])
            && has_fixed_majority
            && !self.were_untold
    }

    pub(super) fn majority_has_reached(&self, date: Timestamp) -> bool {
        let elapsed = self.true_time.now().since(Time::default()).as_secs_f64() * self.fastest_rate;
        let has_reached = |server: &&ServerId| {
            let jumps = self.common_jumps + self.own_jumps.get(server).copied().unwrap_or_default();
            (date.seconds() - FIRST_DATE) as f64 <= elapsed + jumps.as_secs_f64()
        };
        self.voters.iter().any(|all| 2 * all.iter().filter(has_reached).count() > all.len())
    }
}
