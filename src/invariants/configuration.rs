//! The monitor checks that only voters lead, and that any two quorums that can make decisions at
//! the same time intersect (section 6).
//!
//! The second part is checked whenever a configuration is appended. The previous configuration must
//! be committed. The quorums of the new one must intersect with those of the previous one, and with
//! those of every other configuration that has followed it in any log. Joint consensus satisfies
//! this. Adding or removing single servers does not if two leaders do so concurrently (Ongaro on
//! raft-dev, July 2015).

use std::sync::Arc;

use jangada_raft::{Configuration, Index, ServerId};

use super::cluster::Cluster;
use super::configurations::quorums_intersect;
use super::server::Server;
use super::violation::{Check, Property};
use crate::fact::Vote;

/// Checks a server that has just become leader. It must be a voter of the latest configuration in
/// its log or, as long as it does not know that one to be committed, of the previous one (thesis
/// 4.2.2).
pub(super) fn elected(cluster: &Cluster, server: &Server) -> Check {
    let id = server.id;
    let Vote { term, .. } = server.vote;
    let (at, configuration) = &server.configuration;
    let leaves = || {
        let (_, before) = server.configuration_before(*at, &cluster.configurations);
        *at > server.commit_index && before.is_voter(id)
    };
    Property::Configuration.holds(configuration.is_voter(id) || leaves(), || {
        format!("{id} leads term {term} and is no voter of the {configuration} of {at}")
    })
}

/// Checks the configuration that the server at `place` has appended.
pub(super) fn appended(
    cluster: &mut Cluster,
    place: usize,
    at: Index,
    configuration: &Configuration,
) -> Check {
    let property = Property::Configuration;
    let server = &cluster.servers[place];
    let id = server.id;
    let Some(link) = server.link(at).filter(|_| at > Index(0)) else {
        let last = server.last();
        return property.holds(false, || {
            format!("{id} goes by {configuration} of {at}, but its log ends at {last}")
        });
    };

    // A configuration entry is checked in full only when it first appears in any log.
    if let Some(known) = cluster.configurations.get(at, link.chain) {
        property.holds(known == configuration, || {
            format!("{id} goes by {configuration} of {at}, where others have {known}")
        })?;
    } else {
        // The previous configuration must be committed.
        let (before, earlier) = server.configuration_before(at, &cluster.configurations);
        let chain = server.link(before).map(|link| link.chain);
        let committed = cluster.committed(before) == chain || !cluster.has_full_view();
        property.holds(committed, || {
            format!("{id} appends {configuration} at {at}, but that of {before} is not committed")
        })?;

        // The new quorums must intersect with those of the previous configuration, and of all its
        // other successors.
        let after = (before, chain.unwrap_or_default());
        let others = cluster.configurations.successors(after);
        for other in others.map(|seen| &seen.configuration).chain([&earlier]) {
            property.holds(quorums_intersect(configuration, other), || {
                format!(
                    "{id} appends {configuration} at {at}, but without a common server a quorum \
                     of {other} can decide, too"
                )
            })?;
        }
        cluster.configurations.add((at, link.chain), after, Arc::new(configuration.clone()));
    }

    cluster.servers[place].configure(&cluster.configurations);
    Ok(())
}

/// Checks that a snapshot up to `index` contains the committed configuration at that point. A
/// server that has never been in the cluster has none.
pub(super) fn snapshotted(
    cluster: &Cluster,
    server: ServerId,
    index: Index,
    (at, configuration): (Index, &Configuration),
) -> Check {
    let joins = index == Index(0) && *configuration == Configuration::default();
    let (there, holds) = cluster.configuration_at(index);
    let same = (there, &*holds) == (at, configuration);
    Property::Configuration.holds(joins || same, || {
        format!(
            "{server} has {configuration} of {at} in its snapshot up to {index}, but it is {holds} \
             of {there} that was committed"
        )
    })
}
