//! Remembers which servers were removed from the cluster.
//!
//! A peer that is missing from this server's Raft configuration may have been removed, or may be a
//! new member whose addition this server has not seen yet. To tell the two apart, each server
//! stores the removals that it has seen, and learns the rest from the other members.
//!
//! For this, the servers regularly exchange *rosters*. A roster lists the members of the sender's
//! latest configuration, and the removals that the sender knows of.
//!
//! A removed server can be added again. Suppose that S1 has seen the removal of S3, but has missed
//! that S3 was added again. S1 cannot simply believe what S3 says about itself. It *confirms* S3 as
//! a member on either of two kinds of evidence:
//!
//! - The roster of a *trusted* server lists S3 as a member. S1 trusts the members of its own
//!   configuration, and any server whose removal it has never heard of.
//! - The roster of S3 contains S1's current [ticket](super::tickets). A ticket is a random secret
//!   that a server issues anew after every removal, and that only members receive, in rosters. So
//!   if S3 knows the ticket, it has been a member since the last removal that S1 knows of.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_engine::{EventKind, Recorder};
use jangada_net::Peers;
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Roster, Ticket, lock};
use jangada_raft::{Index, ServerId};

use super::tickets::Tickets;
use crate::config::peers::server_id;
use crate::environment::Environment;

type Servers = BTreeSet<ServerId>;

const FILE: &str = "removed";
/// The first line of the file. Each further line has the ID of a removed server, or `ticket ISSUER
/// INDEX SECRET`. Format 1 has no tickets.
const FORMAT: &str = "format 2";
const MAX_FILE_BYTES: u64 = 8 << 10;
/// How often this server exchanges rosters with the other servers.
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
    /// This server's roster: the members of its latest configuration, and the removals that it
    /// knows of. The tickets are kept in `tickets` instead.
    own: Roster,
    /// The log index of the last committed configuration that was passed to `record`.
    recorded_index: Index,
    /// The members of that configuration.
    recorded_members: Servers,
    /// The servers that are members according to a trusted peer, or have shown a valid ticket.
    confirmed: Servers,
    /// The latest known ticket of each server, including this server's own.
    tickets: Tickets,
    /// The log index of the last recorded configuration that removed a server.
    last_removal: Index,
}

impl RemovedServers {
    /// Reads the file, and records each removal that the server commits from now on.
    pub(crate) fn open(environment: Environment, data: &Path, events: &Recorder) -> Self {
        let path = data.join(FILE);
        let files = &environment.files;
        let mut state = State::default();
        if files.status(&path).is_some() {
            match files.read_text(&path, MAX_FILE_BYTES).and_then(|text| decode(&text)) {
                Ok((removed, tickets)) => {
                    state.own.removed = removed;
                    state.tickets = tickets;
                }
                Err(why) => {
                    // No finding: the server learns the removals from the other members.
                    log::warn!("ignoring the list of removed servers in {}: {why}", path.display());
                }
            }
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

    /// Records the configuration that the server has started with, unless an event has already
    /// supplied one.
    pub(crate) fn start_with(&self, index: Index, members: Vec<ServerId>) {
        let mut state = lock(&self.state);
        if state.recorded_members.is_empty() {
            state.recorded_index = index;
            state.recorded_members = Servers::from_iter(members);
        }
    }

    /// Returns whether a server was removed, and is not known to have been added again.
    pub(crate) fn contains(&self, id: ServerId) -> bool {
        lock(&self.state).is_removed(id)
    }

    /// Returns a function that says whether this server has committed the removal of the server
    /// `id`, and no later addition of it. The function reads the current state at each call, so a
    /// request that has had to wait can be checked again just before its response.
    pub(crate) fn has_left(&self, id: ServerId) -> impl Fn() -> bool + use<> {
        let state = self.state.clone();
        move || {
            let state = lock(&state);
            state.own.removed.contains(&id) && !state.recorded_members.contains(&id)
        }
    }

    /// Stores the removals, and exchanges them with the other servers. Calls `on_removal` once for
    /// each new removal. Runs until the future is dropped.
    ///
    /// `latest_members` returns the log index and the members of this server's latest
    /// configuration.
    pub(crate) async fn follow(
        &self,
        own_id: ServerId,
        peers: &Peers,
        latest_members: impl Fn() -> Option<(Index, Vec<ServerId>)>,
        on_removal: impl Fn(ServerId),
    ) {
        // The text that is in the file, and the removals that need not be reported again.
        let mut saved = lock(&self.state).stored();
        let mut logged = lock(&self.state).own.removed.clone();
        loop {
            let (index, members) = latest_members().unwrap_or_default();
            let own_roster = lock(&self.state).roster_at(index, members);

            // Report each removal once, unless the server has become a member again.
            for removed in own_roster.removed.difference(&own_roster.members) {
                let is_new = logged.insert(*removed);
                if !is_new {
                    continue;
                }
                on_removal(*removed);
                // Finding: secrets_exposed
                log::warn!(
                    "{removed} was removed from the cluster: wipe its disk, which has a copy of the \
                     data and of any shared secrets (docs/security.md#removed-servers)"
                );
            }

            // Send this server's roster, and merge the latest roster of each peer. `ticket_secret`
            // shortens a secret while the cluster may have old servers that cannot carry 64 bits.
            let others = peers.exchange_rosters(&own_roster);
            let new_secret = || peers.ticket_secret(self.random_number());
            lock(&self.state).merge(own_id, &others, new_secret);

            // Save any change. A failed write is retried in the next iteration.
            let text = lock(&self.state).stored();
            if text != saved && self.save(text.clone()).await {
                saved = text;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Returns 64 random bits. Each half of a random uuid has a few fixed bits, but at different
    /// positions, so every bit of their XOR is random.
    fn random_number(&self) -> u64 {
        let (high, low) = self.environment.new_uuid().as_u64_pair();
        high ^ low
    }

    /// Replaces the file with `text`, and returns whether that succeeded. A failure is not logged,
    /// because the server reports a full or failing disk elsewhere.
    async fn save(&self, text: String) -> bool {
        let this = self.clone();
        let (sender, written) = tokio::sync::oneshot::channel();
        let write = move || {
            let result = this.environment.files.locate(&this.path).replace(&text);
            _ = sender.send(result);
        };
        self.environment.threads.run_blocking(Box::new(write)).await;
        matches!(written.await, Ok(Ok(())))
    }
}

impl State {
    fn is_removed(&self, id: ServerId) -> bool {
        self.own.removed.contains(&id) && !self.confirmed.contains(&id)
    }

    /// Records a committed configuration. A server that was a member of the previous configuration,
    /// but is not in `members`, counts as removed.
    fn record(&mut self, index: Index, members: Vec<ServerId>) {
        let previous_index = std::mem::replace(&mut self.recorded_index, index);
        let previous_members =
            std::mem::replace(&mut self.recorded_members, Servers::from_iter(members));

        // When a restarted server replays its log, the index jumps back to an old configuration.
        // The members that were added after it are missing from it, but have not been removed.
        let is_newer = previous_index < index;
        if is_newer && !previous_members.is_subset(&self.recorded_members) {
            self.last_removal = index;
            self.own.removed.extend(previous_members.difference(&self.recorded_members));
        }
    }

    /// Updates the members from the latest configuration, and returns the roster to send to the
    /// other servers.
    fn roster_at(&mut self, index: Index, members: Vec<ServerId>) -> Roster {
        self.own.members = Servers::from_iter(members);
        // Leave out the tickets that are newer than this configuration. One of its members may have
        // been removed since, and must not learn them.
        Roster { tickets: self.tickets.for_members_at(index), ..self.own.clone() }
    }

    /// Merges the rosters of the other servers into the state of this server. `new_secret` draws
    /// the secret for a new ticket, if one is needed.
    fn merge(
        &mut self,
        own_id: ServerId,
        others: &[(ServerId, Roster)],
        new_secret: impl Fn() -> u64,
    ) {
        // Learn removals and tickets, but only from members.
        let Roster { members, removed, .. } = &mut self.own;
        let removals_before = removed.len();
        for (id, roster) in others.iter().filter(|(id, _)| members.contains(id)) {
            removed.extend(&roster.removed);
            self.tickets.learn(own_id, *id, roster);
        }

        // Issue a new ticket after each removal, because the removed server knows the old one. This
        // server may have just learned of the removal from a peer, or may have committed it since
        // it issued its ticket. Without a ticket, `issued_at` is 0, so that any removal is later.
        let issued_at = self.tickets.0.get(&own_id).map_or(Index(0), |ticket| ticket.since);
        let has_learned_removal = removed.len() > removals_before;
        let has_committed_removal = issued_at < self.last_removal;
        if has_learned_removal || has_committed_removal {
            self.tickets.issue(own_id, self.recorded_index, new_secret());
        }

        // Confirm the servers that a trusted peer lists as members. A peer is trusted if it is a
        // member, or was never removed.
        let trusted = others.iter().filter(|(id, _)| members.contains(id) || !removed.contains(id));
        self.confirmed = trusted.flat_map(|(_, roster)| &roster.members).copied().collect();

        // Also confirm each peer that presents this server's current ticket, and lists itself as a
        // member. The ticket vouches only for that peer, and not for the others that it lists.
        let proven = others.iter().filter(|(_, roster)| self.tickets.is_shown_by(own_id, roster));
        self.confirmed.extend(proven.filter_map(|(id, roster)| roster.members.get(id)));
    }

    /// Returns the content of the file.
    fn stored(&self) -> String {
        let mut lines = vec![FORMAT.to_owned()];
        lines.extend(self.own.removed.iter().map(|id| id.0.to_string()));
        for (issuer, Ticket { since, secret }) in &self.tickets.0 {
            lines.push(format!("ticket {} {} {secret}", issuer.0, since.0));
        }
        lines.join("\n") + "\n"
    }
}

/// Parses the content of the file. Returns the removed servers and the tickets.
fn decode(text: &str) -> Result<(Servers, Tickets), String> {
    let mut lines = text.lines();
    if !matches!(lines.next(), Some("format 1" | FORMAT)) {
        return Err(format!("the first line is not `{FORMAT}`"));
    }
    let mut removed = Servers::new();
    let mut tickets = Tickets::default();
    let number = |text: &str| text.parse().map_err(|_| "a ticket is not valid");
    for line in lines {
        if let ["ticket", issuer, since, secret] = Vec::from_iter(line.split(' '))[..] {
            let ticket = Ticket { since: Index(number(since)?), secret: number(secret)? };
            tickets.0.insert(server_id(issuer)?, ticket);
        } else {
            removed.insert(server_id(line)?);
        }
    }
    Ok((removed, tickets))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids<T: FromIterator<ServerId>>(numbers: &[u64]) -> T {
        numbers.iter().copied().map(ServerId).collect()
    }

    fn from(id: u64, members: &[u64], removed: &[u64]) -> (ServerId, Roster) {
        (ServerId(id), Roster { members: ids(members), removed: ids(removed), ..Roster::default() })
    }

    #[test]
    fn the_formats_stay_as_they_are() {
        let golden = include_str!("../../../tests/golden/removed-1");
        assert_eq!(decode(golden), Ok((ids(&[3, 12]), Tickets::default())));
        let golden = include_str!("../../../tests/golden/removed-2");
        let mut state = State::default();
        state.own.removed = ids(&[3, 12]);
        state.tickets.issue(ServerId(1), Index(40), 987);
        assert_eq!(state.stored(), golden);
        assert_eq!(decode(golden), Ok((state.own.removed, state.tickets)));
        assert!(["", "format 3\n", "format 1\n0\n"].iter().all(|it| decode(it).is_err()));
    }

    #[test]
    fn a_stored_ticket_keeps_all_bits_of_its_secret() {
        let mut state = State::default();
        state.tickets.issue(ServerId(1), Index(40), u64::MAX);
        let (_, tickets) = decode(&state.stored()).unwrap();
        assert_eq!(tickets.0[&ServerId(1)].secret, u64::MAX);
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
    fn a_ticket_admits_a_server_from_its_return_until_its_next_removal() {
        let [s1, s2, s3] = [1, 2, 3].map(ServerId);
        let all = || ids(&[1, 2, 3]);
        let mut issuer = State::default();
        let mut relay = State::default();
        issuer.record(Index(1), all());
        issuer.record(Index(5), ids(&[1, 2]));
        issuer.merge(s1, &[], || 111);
        relay.roster_at(Index(1), all());
        relay.merge(s2, &[(s1, issuer.roster_at(Index(5), ids(&[1, 2])))], || 222);

        // S3 shows what S2 gives it: first while S2 lags, and then after S3 was added again.
        for (index, is_removed) in [(1, true), (8, false)] {
            issuer.merge(s1, &[(s3, relay.roster_at(Index(index), all()))], || 333);
            assert_eq!(issuer.is_removed(s3), is_removed);
        }
        issuer.record(Index(8), all());
        issuer.record(Index(9), ids(&[1, 2]));
        issuer.merge(s1, &[(s3, relay.roster_at(Index(8), all()))], || 444);
        assert!(issuer.is_removed(s3));
    }

    #[test]
    fn only_a_server_that_was_not_removed_can_confirm_a_member() {
        let mut state = State::default();
        state.own.members = ids(&[1, 2]);
        for (index, members) in [(9, &[1, 2][..]), (1, &[1]), (5, &[1, 2, 3]), (9, &[1, 2])] {
            state.record(Index(index), ids(members));
        }
        assert_eq!(state.own.removed, ids(&[3]), "replaying the log removes nobody else");
        state.merge(
            ServerId(1),
            &[from(2, &[1, 2], &[4]), from(3, &[3, 4], &[5]), from(4, &[3, 4], &[])],
            || 7,
        );
        assert_eq!([3, 4, 5].map(|id| state.is_removed(ServerId(id))), [true, true, false]);
        for other in [2, 5] {
            state.merge(ServerId(1), &[from(other, &[1, 2, 3, 5], &[3, 4])], || 7);
            assert_eq!([3, 4].map(|id| state.is_removed(ServerId(id))), [false, true]);
        }
    }
}
