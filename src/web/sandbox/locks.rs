//! This module lists a sandbox's locks for the laboratory page: who holds each lock according to
//! the servers, and what each client that has asked for it believes.
//!
//! The two can differ: a stalled client may still believe that it holds a lock that has expired. A
//! `Standing` is one client's view of one lock, and a `Claim` is that view as the page receives it.

use jangada_engine::internal::prelude::*;
use jangada_engine::{ClusterStatus, Condition};
use jangada_files::{Answer, LockToken, Query};
use jangada_lab::internal::Standing;
use jangada_lab::internal::prelude::*;
use jangada_lab::replay::Replayer;

use crate::protocol::{Claim, Lock, Moment, milliseconds};

/// Returns the locks that the clients of the run have asked for. `present` gives access to the live
/// sandbox.
pub(super) fn locks(present: &Replayer, status: &ClusterStatus) -> Vec<Lock> {
    // Look up the locks on the running server that has applied the most entries.
    let running = status.servers.iter().filter(|it| it.condition == Condition::Running);
    let most_advanced = running.max_by_key(|it| it.applied_index);

    // Describes one lock, given all clients' views of it.
    let describe_lock = |standings: &[Standing]| {
        let name = standings[0].claim.lock.clone();
        // The fencing token of the current holder, or `None` if the lock is free.
        let token = most_advanced.and_then(|server| {
            let query = Query::Stat { file: name.clone() }.with_locks().encode();
            let (_, answer) = present.inspect(present.sandbox().peek(server.id, query))?;
            let Ok(Answer::WithLocks { locks, .. }) = Answer::decode(&answer) else { return None };
            locks.first().map(|lock| lock.token.index())
        });
        Lock { name, token, claims: standings.iter().map(claim).collect() }
    };

    // The standings are sorted by lock, so the views of one lock are adjacent.
    present.standings().chunk_by(|a, b| a.claim.lock == b.claim.lock).map(describe_lock).collect()
}

/// Describes one client's view of a lock.
fn claim(standing: &Standing) -> Claim {
    Claim {
        holder: standing.claim.holder.clone(),
        belief: if standing.waits {
            "waits"
        } else if standing.believes_it_holds() {
            "holds"
        } else {
            "lost"
        },
        stalled: standing.stalled,
        token: standing.token.map(LockToken::index),
        ttl: milliseconds(standing.ttl),
        expiry: Moment(standing.expiry),
    }
}
