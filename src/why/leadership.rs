//! [`Leadership`] derives from the events of a run which leader a majority followed at each moment.
//! It is the basis for answering `why no-leader`.

use std::collections::BTreeMap;

use jangada_engine::{Order, Servers};
use jangada_raft::{Configuration, Index, ServerId, Term, Time};

use super::run_log::{Event, RunLog};

/// The changes of the leader that a majority followed, oldest first. Each item is a time, and the
/// leader from then on, or `None` if there was no such leader.
pub(super) struct Leadership(Vec<(Time, Option<ServerId>)>);

/// What the events have shown so far about a running server.
#[derive(Clone, Default)]
struct Running {
    paused: bool,
    term: Term,
    /// The leader that the server follows, which may be the server itself.
    leader: Option<ServerId>,
}

impl Leadership {
    /// Derives the changes of leader from the recorded events of a run. `servers` is the number of
    /// initial members.
    ///
    /// If only a single server was recorded, the events do not show which leader a majority
    /// follows. Then the leader that this server follows is used instead.
    pub(super) fn of(run_log: &RunLog, servers: u64) -> Self {
        let sole_observer = run_log.sole_observer();
        let mut running: BTreeMap<ServerId, Running> = BTreeMap::new();
        let mut changes = vec![(Time::default(), None)];
        let mut members = Configuration::new((1..=servers).map(ServerId));
        // The log index of `members`. A server that is behind may report an older configuration
        // later, which must not replace a newer one.
        let mut members_index = Index(0);

        for event in run_log.events() {
            // Track the state of each server, and the latest committed configuration.
            match &event.what {
                Event::Ordered { order: Order::Pause(who), refused: false } => {
                    set_paused(&mut running, who, true);
                }
                Event::Ordered { order: Order::Resume(who), refused: false } => {
                    set_paused(&mut running, who, false);
                }
                Event::Started(server) => {
                    running.insert(*server, Running::default());
                }
                Event::Ended { server, .. } => {
                    running.remove(server);
                }
                Event::Became { server, term, leader, .. } => {
                    let state = running.entry(*server).or_default();
                    state.term = *term;
                    state.leader = *leader;
                }
                Event::Configured { at, configuration } if *at >= members_index => {
                    members = configuration.clone();
                    members_index = *at;
                }
                _ => continue,
            }

            // Record a change if this event has altered which leader is followed.
            let leader = match sole_observer {
                Some(sole_observer) => running.get(&sole_observer).and_then(|it| it.leader),
                None => leader_with_quorum(&running, &members),
            };
            if changes.last().is_none_or(|(_, before)| *before != leader) {
                changes.push((event.at, leader));
            }
        }
        Self(changes)
    }

    /// Returns the time of the last change up to `at`, and the leader since then, if there is one.
    pub(super) fn at(&self, at: Time) -> (Time, Option<ServerId>) {
        let count = self.0.partition_point(|(since, _)| *since <= at);
        let changes_so_far = &self.0[..count];
        changes_so_far.last().copied().unwrap_or_default()
    }

    /// Returns the last leader up to the time `at`, even if it was elected and lost at the same
    /// moment.
    pub(super) fn last_until(&self, at: Time) -> Option<ServerId> {
        self.0.iter().rev().filter(|(since, _)| *since <= at).find_map(|(_, leader)| *leader)
    }
}

fn set_paused(running: &mut BTreeMap<ServerId, Running>, who: &Servers, paused: bool) {
    for (id, state) in running {
        if *who == Servers::All || matches!(who, Servers::Only(some) if some.contains(id)) {
            state.paused = paused;
        }
    }
}

/// Returns the leader of the latest term, if a quorum follows it. Paused servers do not count.
fn leader_with_quorum(
    running: &BTreeMap<ServerId, Running>,
    members: &Configuration,
) -> Option<ServerId> {
    let leaders = running.iter().filter(|(id, it)| it.leader == Some(**id));
    let (leader, leader_state) = leaders.max_by_key(|(_, it)| it.term)?;
    if leader_state.paused {
        return None;
    }

    let follows = |id: ServerId| {
        running.get(&id).is_some_and(|other| {
            !other.paused && other.term == leader_state.term && other.leader == Some(*leader)
        })
    };
    members.reached_by_quorum(follows).then_some(*leader)
}
