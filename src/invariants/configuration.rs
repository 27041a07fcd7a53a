//! The monitor checks that only voters lead, and that any two quorums that can make decisions at
//! the same time intersect (section 6 of the Raft paper). A *configuration* is a log entry that
//! lists the cluster's members.
//!
//! Quorum intersection is checked whenever a configuration is appended. The previous configuration
//! must be committed. The new configuration must also have intersecting quorums with the previous
//! configuration, and with every other successor of the previous configuration in any log. Joint
//! consensus satisfies this. Adding or removing single servers does not if two leaders do so
//! concurrently (Ongaro on raft-dev, July 2015).

use std::sync::Arc;

use jangada_raft::{Configuration, Index, ServerId};

use super::cluster::Cluster;
use super::configurations::quorums_intersect;
use super::server::Server;
use super::violation::{Check, Property};
use crate::fact::Vote;

/// Checks a server that has just become leader. The server must be a voter of the latest
/// configuration in its log. Until the server knows that this configuration is committed, being a
/// voter of the previous configuration is enough (section 4.2.2 of Ongaro's thesis).
pub(super) fn elected(cluster: &Cluster, server: &Server) -> Check {
    let id = server.id;
    let Vote { term, .. } = server.vote;
    let (at, configuration) = &server.configuration;
    let is_outgoing_voter = || {
        let (_, previous) = server.configuration_before(*at, &cluster.configurations);
        *at > server.commit_index && previous.is_voter(id)
    };
    Property::Configuration.holds(configuration.is_voter(id) || is_outgoing_voter(), || {
        format!("{id} leads term {term} and is no voter of the {configuration} of {at}")
    })
}

/// Checks the configuration that the server `cluster.servers[place]` has appended at the log index
/// `at`, and records it in the model.
pub(super) fn appended(
    cluster: &mut Cluster,
    place: usize,
    at: Index,
    configuration: &Configuration,
) -> Check {
    let property = Property::Configuration;
    let server = &cluster.servers[place];
    let id = server.id;

    // The configuration must be an entry of the server's log, whose indices begin at 1.
    let Some(link) = server.link(at).filter(|_| at > Index(0)) else {
        let last = server.last();
        return property.holds(false, || {
            format!("{id} goes by {configuration} of {at}, but its log ends at {last}")
        });
    };

    // A configuration entry is checked in full only when it first appears in any log. It is
    // recognized by its index and by `link.chain`, a hash of the entry and all entries before it.
    if let Some(known) = cluster.configurations.get(at, link.chain) {
        property.holds(known == configuration, || {
            format!("{id} goes by {configuration} of {at}, where others have {known}")
        })?;
    } else {
        // The previous configuration must be committed. If the monitor has missed facts, it may
        // have missed that commit, so it cannot insist.
        let (previous_at, previous) = server.configuration_before(at, &cluster.configurations);
        let previous_chain = server.link(previous_at).map(|link| link.chain);
        let is_previous_committed = cluster.committed(previous_at) == previous_chain;
        property.holds(is_previous_committed || !cluster.has_full_view(), || {
            format!(
                "{id} appends {configuration} at {at}, but that of {previous_at} is not committed"
            )
        })?;

        // The new quorums must intersect with those of the previous configuration, and of all its
        // other successors.
        let previous_entry = (previous_at, previous_chain.unwrap_or_default());
        let successors = cluster.configurations.successors(previous_entry);
        for other in successors.map(|successor| &successor.configuration).chain([&previous]) {
            property.holds(quorums_intersect(configuration, other), || {
                format!(
                    "{id} appends {configuration} at {at}, but without a common server a quorum \
                     of {other} can decide, too"
                )
            })?;
        }
        cluster.configurations.add(
            (at, link.chain),
            previous_entry,
            Arc::new(configuration.clone()),
        );
    }

    cluster.servers[place].configure(&cluster.configurations);
    Ok(())
}

/// Checks that a snapshot up to `index` contains the configuration that was committed at that
/// point. The last parameter is the snapshot's configuration, with the index of its log entry.
///
/// The exception is a joining server that has never been in the cluster. It has no snapshot (index
/// 0) and an empty configuration.
pub(super) fn snapshotted(
    cluster: &Cluster,
    server: ServerId,
    index: Index,
    (at, configuration): (Index, &Configuration),
) -> Check {
    let is_joining = index == Index(0) && *configuration == Configuration::default();
    let (committed_at, committed) = cluster.configuration_at(index);
    let is_committed = committed_at == at && *committed == *configuration;
    Property::Configuration.holds(is_joining || is_committed, || {
        format!(
            "{server} has {configuration} of {at} in its snapshot up to {index}, but it is \
             {committed} of {committed_at} that was committed"
        )
    })
}
