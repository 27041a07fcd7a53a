//! An operator prepares a data directory before its server first starts: with `jangada init` for an
//! initial member of a new cluster, or with `jangada join` for any other server. These functions do
//! the work of both commands.

use std::path::{Path, PathBuf};

use jangada_raft::{PersistentState, ServerId};
use jangada_storage::internal::{DataPath, NEWEST_FORMAT};
use jangada_storage::{DataDirError, ExpectedIdentity, Identity};
use uuid::Uuid;

use super::{create_founder, existing};

/// Why a data directory was not created. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// An initial member must be a voter.
    #[error("{0} is an initial member, so it must be among the voters")]
    NotAmongVoters(ServerId),
    /// The directory of the only initial member is missing, and creating it might bootstrap the
    /// cluster a second time.
    #[error(
        "{0} is the only initial member, so it cannot tell a new cluster from a lost disk, and \
         could bootstrap the cluster a second time. For a new cluster, run `jangada init` once \
         without --if-missing; otherwise run `jangada join`"
    )]
    Alone(ServerId),
    /// No cluster UUID was given, so each initial member would generate a different one.
    #[error(
        "all initial members need the same cluster UUID, even after a disk is lost: pass --cluster"
    )]
    NoCluster,
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DataDirError),
}

/// Creates the data directory of an initial member. All initial members need the same cluster uuid
/// and the same voters: servers of different clusters refuse each other's connections.
///
/// If this is repeated for a member that has lost its disk, that member recovers from the others
/// like a joining server, provided that a majority of the initial members still have their logs.
///
/// # Errors
/// If there is a data directory already, or it cannot be written.
pub fn bootstrap(
    data: &Path,
    identity: &Identity,
    voters: &[ServerId],
) -> Result<(), BootstrapError> {
    bootstrap_at(&DataPath::real(data), identity, voters, NEWEST_FORMAT)
}

/// Creates the data directory of an initial member like [`bootstrap`], but on any file system. The
/// cluster starts at the feature level `level`.
pub fn bootstrap_at(
    data: &DataPath,
    identity: &Identity,
    voters: &[ServerId],
    level: u32,
) -> Result<(), BootstrapError> {
    ensure_voter(identity.server, voters)?;

    // An operator has declared the cluster new, so a majority of the voters may bootstrap it.
    let unanimous = false;
    Ok(create_founder(data, identity, voters, level, unanimous)?)
}

/// Like [`bootstrap`], but does nothing if the directory already belongs to this server, so it can
/// run before each start. The server bootstraps the cluster only if all voters have empty logs.
/// Returns the cluster's UUID, and whether the directory is new.
///
/// # Errors
/// If the directory belongs to another server or cannot be written, or if the arguments could let
/// the server bootstrap an existing cluster again.
pub fn bootstrap_if_missing(
    data: &Path,
    server: ServerId,
    cluster: Option<Uuid>,
    voters: &[ServerId],
) -> Result<(Uuid, bool), BootstrapError> {
    ensure_voter(server, voters)?;
    let data = DataPath::real(data);
    if let Some(found) = existing(&data, server, cluster)? {
        return Ok((found.cluster, false));
    }

    // Where the cluster's UUID comes from depends on the number of voters:
    //
    // - Several voters must agree on the UUID, so the operator must give it.
    // - A sole voter generates a new UUID, and must not be given one. It has nobody to ask whether
    //   a cluster with that UUID exists already, and could bootstrap that cluster a second time.
    let cluster = match (cluster, voters) {
        (None, [_]) => Uuid::new_v4(),
        (None, _) => return Err(BootstrapError::NoCluster),
        (Some(_), [_]) => return Err(BootstrapError::Alone(server)),
        (Some(cluster), _) => cluster,
    };

    // The directory may be missing because a disk was lost, so the bootstrap needs all voters.
    let unanimous = true;
    create_founder(&data, &Identity { cluster, server }, voters, NEWEST_FORMAT, unanimous)?;
    Ok((cluster, true))
}

fn ensure_voter(server: ServerId, voters: &[ServerId]) -> Result<(), BootstrapError> {
    if voters.contains(&server) { Ok(()) } else { Err(BootstrapError::NotAmongVoters(server)) }
}

/// Creates the data directory of a server that joins a cluster, or rejoins it after it has lost its
/// disk. The server neither votes nor counts towards a quorum until a quorum of the other servers
/// has brought it up to date.
///
/// # Errors
/// If there is a data directory already, or it cannot be written.
pub fn join(data: &Path, identity: &Identity) -> Result<(), BootstrapError> {
    join_at(&DataPath::real(data), identity)
}

/// Like [`join`], but on any file system.
pub fn join_at(data: &DataPath, identity: &Identity) -> Result<(), BootstrapError> {
    Ok(data.create(identity, &PersistentState::joining())?)
}

/// Replaces the corrupted log of a server that cannot start, so that it rejoins its cluster. The
/// old log, if there is one, is kept in the directory that is returned.
///
/// # Errors
/// If the log is not corrupted, or the directory belongs to another server.
pub fn rejoin(data: &Path, identity: &Identity) -> Result<Option<PathBuf>, BootstrapError> {
    rejoin_at(&DataPath::real(data), identity)
}

/// Like [`rejoin`], but on any file system.
pub fn rejoin_at(data: &DataPath, identity: &Identity) -> Result<Option<PathBuf>, BootstrapError> {
    let Identity { cluster, server } = *identity;
    data.identify(ExpectedIdentity { cluster: Some(cluster), server: Some(server) })?;
    Ok(data.reformat_joining()?)
}
