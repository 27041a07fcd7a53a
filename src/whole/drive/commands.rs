//! The simulated operator runs these commands on the data directory of a stopped server. Each calls
//! the code of the `jangada` subcommand of the same name, and returns the error that the subcommand
//! would print.

use std::path::Path;

use jangada_daemon::internal::{inspect_corruption, salvage_corrupted};
use jangada_files::internal::Corruption;
use jangada_host::internal::{bootstrap_at, join_at, rejoin_at};
use jangada_raft::ServerId;
use jangada_storage::internal::DataPath;
use jangada_storage::{Identity, Salvage};
use uuid::Uuid;

use super::Drive;

impl Drive {
    pub(crate) fn locate(&self, data: &Path) -> DataPath {
        self.files().locate(data)
    }

    /// Runs `jangada init` as it behaves in a release whose newest feature level is
    /// `bootstrap_level`.
    pub(crate) fn init(
        &self,
        data: &Path,
        identity: &Identity,
        voters: &[ServerId],
        bootstrap_level: u32,
    ) -> Result<(), String> {
        printed(bootstrap_at(&self.locate(data), identity, voters, bootstrap_level))
    }

    pub(crate) fn join(&self, data: &Path, identity: &Identity) -> Result<(), String> {
        printed(join_at(&self.locate(data), identity))
    }

    /// Runs `jangada join --damaged`, and deletes the old log.
    pub(crate) fn rejoin(&self, data: &Path, identity: &Identity) -> Result<(), String> {
        if let Some(old_log) = printed(rejoin_at(&self.locate(data), identity))? {
            self.wipe(&old_log);
        }
        Ok(())
    }

    /// Runs `jangada log verify`, which also works while the server is running.
    pub(crate) fn verify(&self, data: &Path) -> Result<(), String> {
        let inspection = printed(self.locate(data).inspect(|_| {}))?;
        printed(inspection.damage.map_or(Ok(()), Err))
    }

    /// Runs `jangada log verify`, and returns its prediction of what a salvage would lose.
    pub(crate) fn find_corruption(&self, data: &Path) -> Result<Corruption, String> {
        let data = self.locate(data);
        let inspection = printed(data.inspect(|_| {}))?;
        printed(inspect_corruption(&data, &inspection))
    }

    /// Runs `jangada salvage`. Returns a description of the new data directory, and of the data
    /// that is missing or corrupted in it.
    pub(crate) fn salvage(
        &self,
        from: &Path,
        to: &Path,
        new_cluster: Uuid,
    ) -> Result<(Salvage, Corruption), String> {
        let salvaged =
            printed(salvage_corrupted(&self.locate(from), &self.locate(to), new_cluster))?;
        Ok((salvaged.salvage, salvaged.corruption))
    }
}

/// Converts an error into the text that the command would print.
fn printed<T>(result: Result<T, impl ToString>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}
