//! This module lists a sandbox's locks for the laboratory page: who holds each lock according to
//! the servers, and what each client that has asked for it believes.

use jangada_engine::internal::prelude::*;
use jangada_engine::{ClusterStatus, Condition};
use jangada_files::{Answer, LockToken, Query};
use jangada_lab::internal::Standing;
use jangada_lab::internal::prelude::*;
use jangada_lab::replay::Replayer;

use crate::protocol::{Claim, Lock, Moment, milliseconds};

/// Returns the locks that the clients of the run have asked for.
pub(super) fn locks(present: &Replayer, status: &ClusterStatus) -> Vec<Lock> {
    // The server that has applied the most entries says who holds a lock.
    let running = status.servers.iter().filter(|it| it.condition == Condition::Running);
    let newest = running.max_by_key(|it| it.applied_index);
    let lock = |claims: &[Standing]| {
        let name = claims[0].claim.lock.clone();
        let token = newest.and_then(|server| {
            let query = Query::Stat { file: name.clone() }.with_locks().encode();
            let (_, answer) = present.inspect(present.sandbox().peek(server.id, query))?;
            let Ok(Answer::WithLocks { locks, .. }) = Answer::decode(&answer) else { return None };
            locks.first().map(|lock| lock.token.index())
        });
        Lock { name, token, claims: claims.iter().map(claim).collect() }
    };
    present.standings().chunk_by(|a, b| a.claim.lock == b.claim.lock).map(lock).collect()
}

/// Describes one client's view of a lock.
fn claim(it: &Standing) -> Claim {
    Claim {
        holder: it.claim.holder.clone(),
        belief: if it.waits {
            "waits"
        } else if it.believes_it_holds() {
            "holds"
        } else {
            "lost"
        },
        stalled: it.stalled,
        token: it.token.map(LockToken::index),
        ttl: milliseconds(it.ttl),
        expiry: Moment(it.expiry),
    }
}
