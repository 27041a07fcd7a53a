//! Checks that this server is *current*, which means that it keeps up with the leader.
//!
//! A watch streams the changes that its own server applies. If that server is cut off from the
//! leader, the stream stays empty although files change, and the client cannot tell. So a server
//! that is not current refuses new watches (`confirm`), and ends the running ones (`until_lost`).

use std::time::Duration;

use jangada_engine::Consistency;
use jangada_files::Query;
use jangada_host::internal::{Code, Problem};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use tokio::time::{Instant, sleep, timeout};

use crate::api::FileApi;

/// How long the server may fail its readiness check before its watches end. This is long enough
/// that an ordinary election does not end them.
pub(super) const GRACE: Duration = Duration::from_millis(1500);
/// How often a server with watches confirms that it is current.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often the server's readiness and applied index are polled.
const TICK: Duration = Duration::from_millis(50);
/// A query with an empty result. It serves to learn the log index at which a query is answered.
pub(crate) const NOTHING: Query = Query::Changes { after: u64::MAX, limit: 0 };

/// Confirms that the server is current. Returns the index that the leader had applied.
///
/// # Errors
/// The problem says why the server is not current.
pub(super) async fn confirm(api: &FileApi) -> Result<u64, Problem> {
    tokio::select! {
        biased;
        problem = until_unready(api) => Err(problem),
        index = follow_leader(api) => index,
    }
}

/// Completes when the server is no longer current, and says why.
pub(super) async fn until_lost(api: &FileApi) -> Problem {
    if is_on(Bug::StaleWatchStaysOpen) {
        while !api.shared.admin.is_stopping() {
            sleep(TICK).await;
        }
    }
    let until_behind = async {
        loop {
            sleep(INTERVAL).await;
            if let Err(problem) = follow_leader(api).await {
                return problem;
            }
        }
    };
    tokio::select! {
        biased;
        problem = until_unready(api) => problem,
        problem = until_behind => problem,
    }
}

/// Completes when the server stops, or has not been ready for the grace period.
async fn until_unready(api: &FileApi) -> Problem {
    let admin = &api.shared.admin;
    let mut last_ready = Instant::now();
    loop {
        match admin.ready() {
            Ok(()) => last_ready = Instant::now(),
            Err(reasons) if admin.is_stopping() || last_ready.elapsed() >= GRACE => {
                return not_current(api, &reasons.join("; "));
            }
            Err(_) => {}
        }
        sleep(TICK).await;
    }
}

/// Checks that the server has applied what the leader has, or is making progress towards that.
/// Returns the leader's applied index.
///
/// The readiness check alone is not enough. If this server's replies to the leader are lost, the
/// server still gets heartbeats and counts as ready, but it gets no new entries.
async fn follow_leader(api: &FileApi) -> Result<u64, Problem> {
    // A stale query reports this server's applied index, and a linearizable query the leader's.
    let applied = async |consistency| {
        let done = api.store.reader(consistency).query(NOTHING).await;
        done.map(|done| done.index.0).map_err(|error| error.to_string())
    };
    let follow = async {
        while api.shared.admin.ready().is_err() {
            sleep(TICK).await;
        }
        let own_index = applied(Consistency::Stale).await?;
        let leader_index = applied(Consistency::Linearizable).await?;
        // If the server is behind, wait until it applies at least one more entry.
        while own_index < leader_index && applied(Consistency::Stale).await? == own_index {
            sleep(TICK).await;
        }
        Ok(leader_index)
    };

    let limit = api.shared.config.limits.request_timeout;
    let timed_out = || format!("the leader has sent no response or no entries for {limit:?}");
    let result = timeout(limit, follow).await.unwrap_or_else(|_| Err(timed_out()));
    result.map_err(|reason| not_current(api, &reason))
}

/// Returns the problem that ends or refuses a watch. Its code is not `not_ready`, because clients
/// treat that code as the response to a readiness probe, and would not try another server.
fn not_current(api: &FileApi, reason: &str) -> Problem {
    let code = match api.shared.admin.leader() {
        None => Code::NoLeader,
        Some(_) => Code::Unavailable,
    };
    let server = api.shared.config.server;
    Problem::new(code, format!("{server} may be out of date ({reason}): watch on another server"))
}
