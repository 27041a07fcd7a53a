//! [`Leadership`] works out from the events of a run which leader a majority followed at each
//! moment. Questions about a missing leader are answered from it.

use std::collections::BTreeMap;

use jangada_engine::{Order, Servers};
use jangada_raft::{Configuration, Index, ServerId, Term, Time};

use super::run_log::{Event, RunLog};

/// The leader that a majority followed, with the time of each change.
pub(super) struct Leadership(Vec<(Time, Option<ServerId>)>);

#[derive(Clone, Default)]
struct Running {
    paused: bool,
    term: Term,
    /// The leader that it knows, which may be itself.
    leader: Option<ServerId>,
}

impl Leadership {
    /// Derives the changes of leader from the log of a run with this many initial members. If all
    /// events are about a single server, that server's view is used, because the log does not show
    /// which leader a majority follows.
    pub(super) fn of(run_log: &RunLog, servers: u64) -> Self {
        let sole_observer = run_log.sole_observer();
        let mut running: BTreeMap<ServerId, Running> = BTreeMap::new();
        let mut changes = vec![(Time::default(), None)];
        let mut members = (Index(0), Configuration::new((1..=servers).map(ServerId)));

        for event in run_log.events() {
            // Track the state of each server, and the latest committed configuration.
            match &event.what {
                Event::Ordered { order: Order::Pause(who), refused: false } => {
                    pause(&mut running, who, true);
                }
                Event::Ordered { order: Order::Resume(who), refused: false } => {
                    pause(&mut running, who, false);
                }
                Event::Started(server) => {
                    running.insert(*server, Running::default());
                }
                Event::Ended { server, .. } => {
                    running.remove(server);
                }
                Event::Became { server, term, leader, .. } => {
                    let it = running.entry(*server).or_default();
                    it.term = *term;
                    it.leader = *leader;
                }
                Event::Configured { at, configuration } if *at >= members.0 => {
                    members = (*at, configuration.clone());
                }
                _ => continue,
            }

            // Record a change if this event has altered which leader is followed.
            let leader = match sole_observer {
                Some(sole_observer) => running.get(&sole_observer).and_then(|it| it.leader),
                None => followed(&running, &members.1),
            };
            if changes.last().is_none_or(|(_, before)| *before != leader) {
                changes.push((event.at, leader));
            }
        }
        Self(changes)
    }

    /// Returns the leader at this moment, and since when this has been the case.
    pub(super) fn at(&self, at: Time) -> (Time, Option<ServerId>) {
        let after = self.0.partition_point(|(since, _)| *since <= at);
        after.checked_sub(1).and_then(|place| self.0.get(place)).copied().unwrap_or_default()
    }

    /// Returns the last leader up to this moment, which may have led for no time at all.
    pub(super) fn last_until(&self, at: Time) -> Option<ServerId> {
        self.0.iter().rev().filter(|(since, _)| *since <= at).find_map(|(_, leader)| *leader)
    }
}

fn pause(running: &mut BTreeMap<ServerId, Running>, who: &Servers, paused: bool) {
    for (id, it) in running {
        if *who == Servers::All || matches!(who, Servers::Only(some) if some.contains(id)) {
            it.paused = paused;
        }
    }
}

/// The leader of the latest term, if a quorum follows it.
fn followed(running: &BTreeMap<ServerId, Running>, members: &Configuration) -> Option<ServerId> {
    let leaders = running.iter().filter(|(id, it)| it.leader == Some(**id));
    let (leader, it) = leaders.max_by_key(|(_, it)| it.term).filter(|(_, it)| !it.paused)?;
    let follows =
        |other: &Running| !other.paused && other.term == it.term && other.leader == Some(*leader);
    let follows = |id: ServerId| running.get(&id).is_some_and(follows);
    members.reached_by_quorum(follows).then_some(*leader)
}
