//! Forgets servers that were removed from the cluster and are unreachable.
//!
//! The network layer (`Peers`) learns addresses from connections, but only the Raft log says which
//! servers are members. The task in this module compares the two once a second. Without it, a
//! server would try for ever to reach a removed server that has stopped, and could connect to an
//! unrelated process that has taken over the address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_net::Peers;
use jangada_raft::ServerId;
use tokio::time::Instant;

use super::grace_period::expired;

/// How long a server that is not a member may be unreachable before it is forgotten. It becomes
/// known again when it connects.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// How long the address of a member may be unknown before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Forgets servers that are neither members nor reachable, and warns about members whose address is
/// unknown. Runs until it is dropped.
pub(crate) async fn prune_absent_peers(handle: ReplicaHandle, peers: Peers) {
    let mut absent_since = BTreeMap::new();
    let mut unknown_since = BTreeMap::new();
    // The servers about which a warning was logged. This server's own ID stands for the warning
    // that it knows no other server.
    let mut warned = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let members = handle.cluster_view().members;
        if members.is_empty() {
            // This server does not know the members yet. Warn once if it has no peer from which it
            // could learn them.
            if peers.known().is_empty() && warned.insert(handle.id()) {
                // Finding: down
                log::warn!(
                    "this server is joining a cluster, but knows no other server: add some to \
                     `peers`. If the cluster had no other servers, its data is lost: create a new \
                     cluster, and restore a backup"
                );
            }
            continue;
        }

        // Forget the servers that have been neither members nor connected for some time.
        let now = Instant::now();
        let known = peers.known();
        let absent = known.iter().filter(|id| !members.contains(id) && !peers.is_connected(**id));
        for id in expired(&mut absent_since, FORGET_AFTER, absent.copied(), now) {
            peers.remove(id);
            log::info!(peer:% = id; "forgot the address of a peer that is not a member and cannot \
                                     be reached");
        }

        // Warn once about each member whose address remains unknown.
        let lacks_address = |id: &&ServerId| **id != handle.id() && peers.address(**id).is_none();
        let without_address = members.iter().filter(lacks_address).copied();
        for id in expired(&mut unknown_since, WARN_AFTER, without_address, now) {
            if warned.insert(id) {
                // Finding: no_link
                log::warn!(
                    peer:% = id;
                    "the address of a member is not known: add it to `peers`, or check that the \
                     member is running and knows the address of this server"
                );
            }
        }
    }
}
