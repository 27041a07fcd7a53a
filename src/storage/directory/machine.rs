//! A data directory records the name of the state machine that its data belongs to. This module
//! reads, checks and changes that name.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use jangada_raft::MachineName;

use super::{DataDir, DataDirError, ExpectedIdentity, identity_file, lock_existing};
use crate::MachineMismatch;
use crate::label::Label;

/// The line `machine` of the identity of an open directory.
pub(super) struct DirectoryLabel {
    path: PathBuf,
    machine: Cell<Option<MachineName>>,
}

impl DirectoryLabel {
    pub(super) fn read(path: &Path) -> Result<Self, DataDirError> {
        Ok(Self { path: path.to_owned(), machine: identity_file::machine(path)?.into() })
    }
}

impl Label for DirectoryLabel {
    fn path(&self) -> &Path {
        &self.path
    }

    fn machine(&self) -> Option<MachineName> {
        self.machine.get()
    }

    fn assume(&self, machine: MachineName) {
        self.machine.set(Some(machine));
    }

    fn record(&self, machine: MachineName) -> Result<(), String> {
        identity_file::set_machine(&self.path, machine).map_err(|error| error.to_string())?;
        self.assume(machine);
        Ok(())
    }
}

impl DataDir {
    /// Returns the name of the state machine that a data directory belongs to, whether it is in use
    /// or not. The name is recorded when a server first starts from the directory; release a9fd7c1e
    /// records none.
    ///
    /// # Errors
    /// If there is no data directory, or if it has another format.
    pub fn machine_of(path: &Path) -> Result<Option<MachineName>, DataDirError> {
        identity_file::machine(path)
    }

    /// Fails if a data directory has the name of another machine. Nothing is written.
    #[doc(hidden)]
    pub fn expect_machine(path: &Path, runs: MachineName) -> Result<(), DataDirError> {
        let compare = |found| MachineMismatch::compare(path, found, runs);
        Ok(Self::machine_of(path)?.map_or(Ok(()), compare)?)
    }

    /// States which machine a data directory belongs to, as `jangada adopt` does. This is for one
    /// that has data but no name. To correct a name, give it as `replaced`. The data is neither
    /// checked nor converted: the machine must understand its commands and its snapshot.
    ///
    /// # Errors
    /// If there is no data directory, if a process uses it, or if it has a name that is neither
    /// `machine` nor `replaced`.
    pub fn adopt(
        path: &Path,
        machine: MachineName,
        replaced: Option<MachineName>,
    ) -> Result<(), DataDirError> {
        let (_lock, _) = lock_existing(path, ExpectedIdentity::default())?;
        if let Some(found) = Self::machine_of(path)?
            && ![Some(machine), replaced, Some(MachineName::UNNAMED)].contains(&Some(found))
        {
            return Err(DataDirError::HasMachine { path: path.to_owned(), found });
        }
        identity_file::set_machine(path, machine)
    }
}
