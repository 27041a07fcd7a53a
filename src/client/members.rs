//! Discovers all members of a cluster from any one of them, and drives the addition of a new member
//! to completion.
//!
//! The members and their endpoints make up a `Roster`. A *checkup* is a server's health report,
//! which `jangada doctor` evaluates.

use std::collections::BTreeSet;

use easy_ext::ext;

use super::api::{CHECKUP, ChangeMembers, Checkup, Member, Membership, Status};
use super::call::Client;
use super::endpoint::Endpoint;
use super::error::Error;
use crate::call::request::Request;

/// The members of a cluster, and the endpoint at which the client can reach each.
pub(super) struct Roster {
    /// The most up-to-date status that any server has reported.
    pub(super) status: Status,
    /// The ID and the endpoint of each member that has a known address.
    pub(super) endpoints: Vec<(u64, Endpoint)>,
    /// The IDs of the servers that have answered and belong to this cluster, but are not members.
    pub(super) outsiders: Vec<u64>,
    /// The client's endpoints that have not answered.
    pub(super) silent: Vec<Endpoint>,
}

impl Client {
    /// Asks all endpoints for their status, and derives the members from the best answer.
    pub(super) async fn roster(&self) -> Result<Roster, Error> {
        let mut answers = Vec::new();
        let mut silent = Vec::new();
        for (endpoint, status) in self.statuses().await {
            match status {
                Ok(status) => answers.push((endpoint, status)),
                Err(_) => silent.push(endpoint),
            }
        }
        if answers.is_empty() {
            // No server has answered its single attempt. Fall back to a request with retries, which
            // either succeeds or returns an error that explains the outage.
            let answer = self.call(Request::get(super::cluster::CLUSTER)).await?;
            answers.push((answer.endpoint.clone(), answer.json()?));
        }

        sort_by_reliability(&mut answers);
        let (source, status) = &answers[0];
        let status = &with_presumed_members(status, &answers);

        // Reach each member at the endpoint at which it has responded, or else at the address that
        // it advertises.
        let endpoint_of = |member: &Member| {
            let answer =
                answers.iter().find(|(_, it)| it.id == member.id && it.cluster == status.cluster);
            if let Some((endpoint, _)) = answer {
                return Some((member.id, endpoint.clone()));
            }

            // An address that several members advertise belongs to a load balancer.
            let is_shared = status
                .members
                .iter()
                .any(|other| other.id != member.id && other.http == member.http);
            if is_shared {
                return None;
            }
            let address = member.http.as_ref()?;
            Some((member.id, source.sibling(address)?))
        };

        Ok(Roster {
            outsiders: outsiders_among(&answers, status),
            endpoints: status.members.iter().filter_map(endpoint_of).collect(),
            status: status.clone(),
            silent,
        })
    }

    /// Returns a clone whose endpoints are the members in `roster`.
    pub(super) fn of_members(&self, roster: &Roster) -> Self {
        self.with_endpoints(&Vec::from_iter(
            roster.endpoints.iter().map(|(_, endpoint)| endpoint.clone()),
        ))
    }
}

/// Sorts the most reliable status first. The criteria are, in order of priority:
///
/// 1. The server is informed. A server that has started with an empty disk (`recovering`) and knows
///    no leader is not, because it knows only the initial members.
/// 2. It has a higher term.
/// 3. It knows a leader.
/// 4. It is the leader.
/// 5. It has a later configuration of the members.
fn sort_by_reliability(answers: &mut [(Endpoint, Status)]) {
    answers.sort_by_key(|(_, status)| {
        let knows_leader = status.leader.is_some();
        let is_informed = knows_leader || !status.recovering;
        let is_leader = status.leader == Some(status.id);
        std::cmp::Reverse((
            is_informed,
            status.term,
            knows_leader,
            is_leader,
            status.configuration_index,
        ))
    });
}

/// Returns the IDs of the servers that have answered and belong to the cluster of `status`, but are
/// not among its members.
fn outsiders_among(answers: &[(Endpoint, Status)], status: &Status) -> Vec<u64> {
    let mut outsiders = Vec::new();
    for (_, other) in answers {
        let is_member = status.members.iter().any(|member| member.id == other.id);
        if other.cluster == status.cluster && !is_member {
            outsiders.push(other.id);
        }
    }
    outsiders
}

/// Fills in the members if even the best status lists none. That happens if all servers that
/// responded have lost their disks and have run `jangada join`. Those servers are then presumed to
/// be the voters.
fn with_presumed_members(status: &Status, answers: &[(Endpoint, Status)]) -> Status {
    let mut status = status.clone();
    let of_cluster = answers.iter().filter(|(_, other)| other.cluster == status.cluster);
    let ids = BTreeSet::from_iter(of_cluster.map(|(_, other)| other.id));
    // Presume nothing if only one server has responded. It is more likely a new server that waits
    // to be added than a voter that has lost its disk.
    if !status.members.is_empty() || status.leader.is_some() || ids.len() < 2 {
        return status;
    }

    for id in ids {
        status.members.push(Member {
            id,
            membership: Membership::Voter,
            priority: 1,
            http: None,
            peer: None,
            connected: true,
            refusal: None,
            round_trip_micros: None,
            progress: None,
        });
    }
    status
}

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientMembersExt)]
pub impl Client {
    /// Returns the checkup of the leader, even if the leader is not among the client's endpoints.
    /// Returns `None` if there is no leader, its address is unknown, or it is too old for checkups.
    async fn checkup_of_leader(&self) -> Result<Option<Checkup>, Error> {
        let Roster { status, endpoints, .. } = self.roster().await?;
        let Some((_, leader)) = endpoints.iter().find(|(id, _)| Some(*id) == status.leader) else {
            return Ok(None);
        };
        match self.call_once(leader, Request::get(CHECKUP)).await {
            Err(error) if error.code() == "no_such_route" => Ok(None),
            answer => answer?.json().map(Some),
        }
    }

    /// Returns the checkup of the server that answers first.
    async fn checkup(&self) -> Result<Checkup, Error> {
        self.call_recent_route(Request::get(CHECKUP)).await?.json()
    }

    /// Returns the checkup of each configured server.
    async fn checkups(&self) -> Vec<(Endpoint, Result<Checkup, Error>)> {
        self.ask_all(|endpoint| async move {
            self.call_once(&endpoint, Request::get(CHECKUP)).await?.json()
        })
        .await
    }

    /// Takes the next step towards making `new` a voter, in place of `old` if that is given.
    /// The caller repeats the call until it returns `None`, which means that the change is
    /// complete. Until then, the result is a message that says what the change is waiting for.
    ///
    /// The membership does not change until the new server is running and reachable. Otherwise a
    /// wrong address would block all further changes.
    async fn admit(&self, new: u64, old: Option<u64>) -> Result<Option<String>, Error> {
        let status = self.status().await?;
        if status.leader != Some(status.id) {
            return Ok(Some("no leader is responding".to_owned()));
        }

        // If the change has already been made, only wait for it to complete.
        let planned = status
            .members
            .iter()
            .filter(|it| matches!(it.membership, Membership::Voter | Membership::Joining));
        let mut voters: Vec<_> = planned.map(|member| member.id).collect();
        if voters.contains(&new) && old.is_none_or(|old| !voters.contains(&old)) {
            let is_complete = !status.changing && status.commit_index >= status.configuration_index;
            if is_complete {
                return Ok(None);
            }
            return Ok(Some(format!("S{new} is catching up")));
        }

        // Check that `old` is plausible, and wait until the new server is connected.
        Self::check_replacement(&status, old)?;
        let checkup = self.checkup().await?;
        if !checkup.connected.contains(&new) {
            // Ask another server next time, because this one may be the only one not connected.
            self.skip_server();
            return Ok(Some(format!(
                "S{new} has not connected yet, or cannot be reached at its address"
            )));
        }

        // Request the change, provided that the configuration is still the one that was read. The
        // next call finds out whether it has succeeded.
        voters.retain(|id| Some(*id) != old && *id != new);
        voters.push(new);
        let change = ChangeMembers {
            voters: Some(voters),
            expected: Some(status.configuration_index),
            ..ChangeMembers::default()
        };
        match self.change_members(&change).await {
            Ok(()) | Err(Error::Unknown(_)) => Ok(Some(format!("S{new} is catching up"))),
            Err(error) if error.code() == "refused" => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Fails if the server to replace, `old`, is running while another voter is down. The operator
    /// has then probably given the wrong ID.
    fn check_replacement(status: &Status, old: Option<u64>) -> Result<(), Error> {
        let running = status.members.iter().find(|it| Some(it.id) == old && it.connected);
        let down =
            status.members.iter().find(|it| it.membership == Membership::Voter && !it.connected);
        let (Some(running), Some(down)) = (running, down) else { return Ok(()) };
        Err(Error::Conflict(format!(
            "S{} is running, but S{1} is down: start or replace S{1} first",
            running.id, down.id
        )))
    }
}

/// Returns the host of `HOST:PORT`, without the brackets of IPv6.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
