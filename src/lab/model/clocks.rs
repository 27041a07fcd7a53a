//! This part of the model knows how far the servers' clocks can have got, from the orders that have
//! disturbed them. No rule may expire anything by a date that those of a majority have not reached.
//!
//! It errs only towards later dates: it ignores jumps back, lets all clocks run at the fastest rate
//! that any has had, and accepts a majority of any voters that the cluster has had.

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
    /// Every set of voters that a server has gone by.
    voters: BTreeSet<Vec<ServerId>>,
}

impl Clocks {
    pub(crate) fn new(true_time: Clock, founders: Vec<ServerId>) -> Self {
        let (common_jumps, own_jumps) = Default::default();
        Self { true_time, fastest_rate: 1.0, common_jumps, own_jumps, voters: [founders].into() }
    }

    pub(crate) fn follow(&mut self, event: &EventKind) {
        match event {
            EventKind::OrderIssued(Order::ClockRate { rate, .. }) => {
                self.fastest_rate = self.fastest_rate.max(*rate);
            }
            EventKind::OrderIssued(Order::ClockJump { servers, by, back: false }) => {
                match servers {
                    Servers::Only(servers) => {
                        servers
                            .iter()
                            .for_each(|it| *self.own_jumps.entry(*it).or_default() += *by);
                    }
                    _ => self.common_jumps += *by,
                }
            }
            EventKind::Configured { configuration, .. } => {
                self.voters.insert(configuration.incoming().to_vec());
            }
            EventKind::Salvaged { server, .. } => drop(self.voters.insert(vec![*server])),
            _ => {}
        }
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
