//! Remembers which servers were removed from the cluster.
//!
//! Raft's configuration cannot tell a removed server from a new member that this server has not yet
//! heard of. So each server stores the removals that it has seen, and learns the rest from the other
//! members. It may also have missed that a removed server was added again, so it believes any other
//! server that says so, unless that one was removed, too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_engine::{EventKind, Recorder};
use jangada_net::Peers;
use jangada_net::internal::{PeersExt, Roster, lock};
use jangada_raft::{Index, ServerId};

use crate::config::peers::server_id;
use crate::environment::Environment;

type Servers = BTreeSet<ServerId>;

const FILE: &str = "removed";
/// The first line. Each further one has the number of a server.
const FORMAT: &str = "format 1";
const MAX_FILE_BYTES: u64 = 4 << 10;
/// The time between two exchanges with the other servers.
const INTERVAL: Duration = Duration::from_millis(500);

/// The removed servers. Clones share their state.
#[derive(Clone)]
pub(crate) struct RemovedServers {
    environment: Environment,
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    own: Roster,
    /// The index and the members of the last configuration that was recorded.
    recorded: (Index, Servers),
    /// The members according to the other servers.
    confirmed: Servers,
}

impl RemovedServers {
    /// Reads the file, and records each removal that the server commits from now on.
    pub(crate) fn open(environment: Environment, data: &Path, events: &Recorder) -> Self {
        let (path, files) = (data.join(FILE), &environment.files);
        let mut state = State::default();
        match files.status(&path).map(|_| decode(&files.read_text(&path, MAX_FILE_BYTES)?)) {
            Some(Ok(removed)) => state.own.removed = removed,
            Some(Err(why)) => log::warn!("{} is ignored: {why}", path.display()),
            None => {}
        }
        let state = Arc::new(Mutex::new(state));
        let this = Self { environment, path, state: state.clone() };
        events.watch(move |event| {
            if let EventKind::Configured { at, configuration, .. } = &event.kind {
                lock(&state).record(*at, configuration.members());
            }
        });
        this
    }

    /// Takes the configuration that the server has started with.
    pub(crate) fn start_with(&self, index: Index, members: Vec<ServerId>) {
        let recorded = &mut lock(&self.state).recorded;
        if recorded.1.is_empty() {
            *recorded = (index, Servers::from_iter(members));
        }
    }

    /// Whether a server was removed, and is not known to have been added again.
    pub(crate) fn contains(&self, id: ServerId) -> bool {
        lock(&self.state).is_removed(id)
    }

    /// Returns a function that says whether this server has committed the removal of another, and no
    /// later addition.
    pub(crate) fn has_left(&self, id: ServerId) -> impl Fn() -> bool + use<> {
        let state = self.state.clone();
        move || {
            let state = lock(&state);
            state.own.removed.contains(&id) && !state.recorded.1.contains(&id)
        }
    }

    /// Stores the removals, and exchanges them with the other servers. Runs until it is dropped.
    pub(crate) async fn follow(
        &self,
        peers: &Peers,
        latest_members: impl Fn() -> Option<Vec<ServerId>>,
    ) {
        let mut saved = lock(&self.state).own.removed.clone();
        loop {
            let latest = latest_members();
            lock(&self.state).own.members = latest.into_iter().flatten().collect();
            let own = lock(&self.state).own.clone();
            let others = peers.exchange_rosters(&own);
            lock(&self.state).merge(&others);
            if own.removed != saved && self.save(&own.removed).await {
                saved = own.removed;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Returns whether the file was written. The server reports a full or failing disk elsewhere.
    async fn save(&self, removed: &Servers) -> bool {
        let (this, text) = (self.clone(), encode(removed));
        let (sender, written) = tokio::sync::oneshot::channel();
        let write =
            move || _ = sender.send(this.environment.files.locate(&this.path).replace(&text));
        self.environment.threads.run_blocking(Box::new(write)).await;
        matches!(written.await, Ok(Ok(())))
    }
}

impl State {
    fn is_removed(&self, id: ServerId) -> bool {
        self.own.removed.contains(&id) && !self.confirmed.contains(&id)
    }

    fn record(&mut self, index: Index, members: Vec<ServerId>) {
        let now = (index, Servers::from_iter(members));
        let (previous, before) = std::mem::replace(&mut self.recorded, now);
        // The index goes back when a restarted server replays its log.
        if previous < index {
            self.own.removed.extend(before.difference(&self.recorded.1));
        }
    }

    fn merge(&mut self, others: &[(ServerId, Roster)]) {
        let Roster { members, removed } = &mut self.own;
        let of_members = others.iter().filter(|(id, _)| members.contains(id));
        removed.extend(of_members.flat_map(|(_, it)| &it.removed));
        let trusted = others.iter().filter(|(id, _)| members.contains(id) || !removed.contains(id));
        self.confirmed = trusted.flat_map(|(_, it)| &it.members).copied().collect();
    }
}

fn encode(removed: &Servers) -> String {
    removed.iter().fold(format!("{FORMAT}\n"), |text, id| format!("{text}{}\n", id.0))
}

fn decode(text: &str) -> Result<Servers, String> {
    let mut lines = text.lines();
    if lines.next() != Some(FORMAT) {
        return Err(format!("the first line is not `{FORMAT}`"));
    }
    lines.map(server_id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids<T: FromIterator<ServerId>>(numbers: &[u64]) -> T {
        numbers.iter().copied().map(ServerId).collect()
    }

    fn from(id: u64, members: &[u64], removed: &[u64]) -> (ServerId, Roster) {
        (ServerId(id), Roster { members: ids(members), removed: ids(removed) })
    }

    #[test]
    fn format_1_stays_as_it_is() {
        let golden = include_str!("../../../tests/golden/removed-1");
        assert_eq!(encode(&ids(&[3, 12])), golden);
        assert_eq!(decode(golden), Ok(ids(&[3, 12])));
        assert!(["", "format 2\n", "format 1\n0\n"].iter().all(|it| decode(it).is_err()));
    }

    #[test]
    fn a_waiting_read_sees_later_removals_and_additions() {
        let (path, state) = Default::default();
        let removed = RemovedServers { environment: Environment::system(), path, state };
        let has_left = removed.has_left(ServerId(2));
        for (index, members) in [(1, &[1, 2][..]), (2, &[1]), (3, &[1, 2])] {
            lock(&removed.state).record(Index(index), ids(members));
            assert_eq!(has_left(), index == 2);
        }
    }

    #[test]
    fn only_a_server_that_was_not_removed_can_confirm_a_member() {
        let mut state = State::default();
        state.own.members = ids(&[1, 2]);
        for (index, members) in [(9, &[1, 2][..]), (1, &[1]), (5, &[1, 2, 3]), (9, &[1, 2])] {
            state.record(Index(index), ids(members));
        }
        assert_eq!(state.own.removed, ids(&[3]), "replaying the log removes nobody else");
        state.merge(&[from(2, &[1, 2], &[4]), from(3, &[3, 4], &[5]), from(4, &[3, 4], &[])]);
        assert_eq!([3, 4, 5].map(|id| state.is_removed(ServerId(id))), [true, true, false]);
        for other in [2, 5] {
            state.merge(&[from(other, &[1, 2, 3, 5], &[3, 4])]);
            assert_eq!([3, 4].map(|id| state.is_removed(ServerId(id))), [false, true]);
        }
    }
}
