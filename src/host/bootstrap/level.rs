//! The feature level says which commands and formats a cluster may use, so that servers of
//! different releases can work together. This module sets it at bootstrap, and raises it when an
//! operator asks.
//!
//! A binary that is too old for a level must never apply data of that level. So the level is raised
//! in two steps:
//!
//! 1. A server records the level in its data directory, which older binaries refuse to open from
//!    then on. Before the server sends anything more to a peer, [`Levels`] announces the new level.
//!    The peer records that level too, or is disconnected if it is too old.
//! 2. Only then may a log entry raise the level of the replicated state.
//!
//! So no older binary ever receives that entry, even if a member is added or downgraded after the
//! check that all members support the level.

use std::sync::Arc;

use jangada_client::internal::api::{ClusterLevel, MemberLevel};
use jangada_client::internal::prelude::*;
use jangada_engine::internal::prelude::*;
use jangada_engine::{EventKind, Observation, Replica, ReplicaHandle};
use jangada_files::FeatureLevel;
use jangada_files::internal::raise_level;
use jangada_net::Peers;
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Levels, NEWEST_LEVEL};
use jangada_raft::ServerId;
use jangada_storage::DataDir;
use jangada_storage::internal::prelude::*;

use crate::http::problem::{Code, Problem};

const _: () = assert!(NEWEST_LEVEL == FeatureLevel::NEWEST.get());

/// Creates the `Levels` of a newly started server, which writes every raise of the feature level to
/// the server's data directory.
///
/// `has_files` says whether the server runs the file store. Only then is the level also raised in
/// the replicated state, because the log entry that does so is a command of the file store.
pub(crate) fn track(server: &Replica, directory: &DataDir, has_files: bool) -> Arc<Levels> {
    let id = server.id();
    let write_level = directory.level_writer();
    let levels = Levels::new(directory.level(), move |level| {
        write_level(level).map_err(|error| error.to_string())?;
        log::info!(server = id.0; "{id} is at feature level {level}");
        Ok(())
    });

    if has_files {
        let recorded = levels.clone();
        server.follow_level(move || FeatureLevel::new(recorded.current()));
    }

    // A new cluster starts at the level that its data directory was created for. Raise the level to
    // that when the event `Founded` reports that this server takes part in the bootstrap.
    if let Some(level) = directory.bootstrap_level() {
        let levels = levels.clone();
        let founders = directory.founders();
        server.events().watch(move |event| {
            if !matches!(event.kind, EventKind::Founded { .. }) {
                return;
            }

            // Keep the lower level if an initial member is known to run an older binary, because
            // the quorum may need that member. A member that is down, and whose level is therefore
            // unknown, does not prevent the raise.
            let is_too_old =
                |id| levels.understood_by(id).is_some_and(|supported| supported < level);
            if founders.iter().copied().any(is_too_old) {
                return;
            }

            if let Err(error) = levels.raise(level) {
                // Finding: level_low
                log::warn!(
                    "cannot record feature level {level}, so the new cluster may start at a lower \
                     level: {error}"
                );
            }
        });
    }

    levels
}

/// Returns the current level, and the highest level that each member of the latest configuration
/// supports.
pub(crate) fn report(observation: &Observation, peers: &Peers) -> ClusterLevel {
    let member = |id: ServerId| {
        if id == observation.raft.id {
            let is_connected = true;
            MemberLevel::new(id.0, Some(NEWEST_LEVEL), is_connected)
        } else {
            MemberLevel::new(id.0, peers.levels().understood_by(id), peers.is_connected(id))
        }
    };
    let members = observation.raft.configuration.members().into_iter().map(member);
    ClusterLevel::new(peers.levels().current(), NEWEST_LEVEL, members.collect())
}

/// Checks that the cluster can be raised to `level`.
///
/// - A higher level is accepted only if every member is running and supports it.
/// - The current level is always accepted. The operator may be repeating an interrupted raise,
///   which must be completed whatever has happened to the members since.
/// - A lower level is accepted too, so that a script with a fixed level keeps working after the
///   cluster has gone beyond that level. The exception is `FeatureLevel::FIRST`. Nobody needs to
///   raise a cluster to that level, so asking for it can only be an attempt to lower the level.
pub(crate) fn check(cluster: &ClusterLevel, level: u32) -> Result<(), Problem> {
    let current = cluster.level;
    let obstacles = cluster.obstacles(level).join(", ");
    let detail = if level < current && level <= FeatureLevel::FIRST.get() {
        format!("the cluster is at feature level {current}, which cannot be lowered")
    } else if level > current && !obstacles.is_empty() {
        format!(
            "the cluster stays at feature level {current}: {obstacles}. Every member must be \
             running and support level {level}; upgrade, start or remove these servers"
        )
    } else {
        return Ok(());
    };
    Err(Problem::new(Code::Refused, detail))
}

/// Raises the level, first on this server's disk and then in the replicated state. Does nothing if
/// the server is at a higher level already. This must run on the leader.
pub(crate) async fn raise(
    handle: &ReplicaHandle,
    levels: &Levels,
    level: u32,
) -> Result<(), Problem> {
    let unfinished = |why: String| {
        let detail = format!(
            "feature level {level} may be only partly active ({why}); run `jangada upgrade \
             --raise` again"
        );
        Problem::new(Code::OutcomeUnknown, detail)
    };
    if level < levels.current() {
        return Ok(());
    }

    levels.raise(level).map_err(unfinished)?;
    let applied = handle.proposer(handle.id()).propose(raise_level(FeatureLevel::new(level))).await;
    applied.map(drop).map_err(|error| unfinished(error.to_string()))
}

/// Returns whether servers at this level support recording the author of a change.
pub(crate) fn has_authors(level: u32) -> bool {
    level >= FeatureLevel::BUCKET_SETTINGS.get()
}
