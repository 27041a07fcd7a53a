//! Lets a long-running client keep working after its original servers have been replaced. The
//! client periodically asks for the list of members. An endpoint that is not on the list is
//! replaced with a member that the client does not use yet. This happens when a request to that
//! endpoint fails, or when the endpoint itself reports that it is no longer a member.

use std::time::Duration;

use tokio::time::Instant;

use crate::endpoint::Endpoint;

/// How long the list of members is cached.
const REFRESH: Duration = Duration::from_secs(10);
/// The limit on the addresses that are read from a list of members. No cluster has more servers.
const MAX_MEMBERS: usize = 99;

/// The endpoints that a client currently uses. Their number never changes.
pub(super) struct Directory {
    pub(super) current: Vec<Endpoint>,
    /// For each endpoint in `current`, whether a server has ever listed it as a member.
    was_member: Vec<bool>,
    /// The latest list of members. It is empty if unknown or unusable.
    members: Vec<Endpoint>,
    /// When `members` was received. A failure resets this, to force a refresh.
    learnt_at: Option<Instant>,
}

impl Directory {
    pub(super) fn new(given: &[Endpoint]) -> Self {
        Self {
            current: given.to_vec(),
            was_member: vec![false; given.len()],
            members: Vec::new(),
            learnt_at: None,
        }
    }

    /// Returns whether the next request should ask for the members. A client with a single endpoint
    /// never asks, because the user has chosen exactly that endpoint.
    pub(super) fn is_outdated(&self) -> bool {
        self.current.len() > 1 && self.learnt_at.is_none_or(|at| at.elapsed() >= REFRESH)
    }

    /// Records the comma-separated member `addresses` that the server at `from` has sent. The list
    /// is discarded if `from` has never appeared in such a list: the client then reaches the
    /// cluster through a tunnel or a load balancer, and cannot use the members' own addresses.
    pub(super) fn learn(&mut self, from: &Endpoint, addresses: &str) {
        // `sibling` turns an address into an endpoint with the same scheme as `from`.
        let members: Vec<_> =
            addresses.split(',').take(MAX_MEMBERS).filter_map(|it| from.sibling(it)).collect();
        for (endpoint, was_member) in self.current.iter().zip(&mut self.was_member) {
            *was_member |= members.contains(endpoint);
        }

        // Keep the list only if its sender was reached at an address that the cluster advertises.
        // If the sender is missing from its own list, it has left the cluster, and is replaced.
        let Some(server) = self.current.iter().position(|it| it == from) else { return };
        self.members = if self.was_member[server] { members } else { Vec::new() };
        self.replace_if_gone(server);
        self.learnt_at = Some(Instant::now());
    }

    /// Records that a request to the endpoint at index `server` has failed. Forces a refresh of the
    /// list of members, and replaces the endpoint if it is not a member. Returns whether it was
    /// replaced.
    pub(super) fn note_failure(&mut self, server: usize) -> bool {
        self.learnt_at = None;
        self.replace_if_gone(server)
    }

    /// Replaces the endpoint at index `server` if it is not a member and an unused member exists.
    /// Returns whether it was replaced.
    fn replace_if_gone(&mut self, server: usize) -> bool {
        if self.members.contains(&self.current[server]) {
            return false;
        }
        let Some(new) = self.members.iter().find(|member| !self.current.contains(member)) else {
            return false;
        };
        self.current[server] = new.clone();
        self.was_member[server] = true;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_member_that_still_answers_names_its_successor() {
        let given = ["https://a:1", "https://tunnel:2"].map(|it| it.parse().unwrap());
        let mut directory = Directory::new(&given);
        for (from, members) in [(0, "a:1,b:2"), (1, "a:1,b:2"), (0, "c:3,b:2")] {
            directory.learn(&given[from], members);
        }
        assert_eq!(
            directory.current,
            ["https://c:3", "https://tunnel:2"].map(|it| it.parse().unwrap())
        );
    }

    #[test]
    fn only_a_former_member_is_replaced_and_only_if_addresses_are_as_advertised() {
        for (members, expected) in [
            ("a:1,c:3", "https://c:3"),
            ("a:1,b:2,c:3", "https://b:2"),
            ("inner:1,c:3", "https://b:2"),
        ] {
            let given = ["https://a:1", "https://b:2"].map(|it| it.parse().unwrap());
            let mut directory = Directory::new(&given);
            directory.learn(&given[0], members);
            assert!(!directory.is_outdated());
            directory.note_failure(1);
            assert_eq!(directory.current[1].to_string(), expected);
        }
    }
}
