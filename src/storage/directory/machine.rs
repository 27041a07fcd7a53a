//! A data directory records the name of the state machine that its data belongs to. This module
//! reads, checks and changes that name.

use std::cell::Cell;
use std::path::Path;

use jangada_raft::MachineName;

use super::{DataDir, DataDirError, DataPath, ExpectedIdentity, identity_file, lock_existing};
use crate::MachineMismatch;
use crate::label::{Label, MachineMismatchExt};

/// The [`Label`] of an open data directory, through which a server reads and records the name of
/// its state machine. The name is stored in the line `machine` of the file `identity`.
pub(super) struct DirectoryLabel {
    data: DataPath,
    /// The name that is in effect. It may differ from the name in the file, because `assume` sets
    /// it in memory only.
    machine: Cell<Option<MachineName>>,
}

impl DirectoryLabel {
    pub(super) fn read(data: &DataPath) -> Result<Self, DataDirError> {
        Ok(Self { data: data.clone(), machine: data.machine()?.into() })
    }
}

impl Label for DirectoryLabel {
    fn path(&self) -> &Path {
        &self.data.path
    }

    fn machine(&self) -> Option<MachineName> {
        self.machine.get()
    }

    fn assume(&self, machine: MachineName) {
        self.machine.set(Some(machine));
    }

    fn record(&self, machine: MachineName) -> Result<(), String> {
        identity_file::set_machine(&self.data, machine).map_err(|error| error.to_string())?;
        self.assume(machine);
        Ok(())
    }
}

impl DataPath {
    /// Returns the name of the state machine that the data directory records, if any. This
    /// implements [`DataDir::machine_of`].
    pub fn machine(&self) -> Result<Option<MachineName>, DataDirError> {
        identity_file::machine(self)
    }

    /// Fails if the data directory names a state machine other than `runs`, the machine that this
    /// binary runs. Nothing is written.
    pub fn expect_machine(&self, runs: MachineName) -> Result<(), DataDirError> {
        if let Some(found) = self.machine()? {
            MachineMismatch::compare(&self.path, found, runs)?;
        }
        Ok(())
    }
}

impl DataDir {
    /// Returns the name of the state machine that a data directory belongs to, whether it is in use
    /// or not. The name is recorded when a server first starts from the directory; release 0.1.0
    /// (2026-12-25) records none.
    ///
    /// # Errors
    /// If there is no data directory, or if it has another format.
    pub fn machine_of(path: &Path) -> Result<Option<MachineName>, DataDirError> {
        DataPath::real(path).machine()
    }

    /// Records which machine a data directory belongs to, as `jangada adopt` does. This is for a
    /// directory that has data but no name. To correct a wrong name, pass that name as `replaced`.
    /// The data is neither checked nor converted: the machine must understand its commands and its
    /// snapshot.
    ///
    /// # Errors
    /// If there is no data directory, if a process uses it, or if it has a name that is neither
    /// `machine` nor `replaced`.
    pub fn adopt(
        path: &Path,
        machine: MachineName,
        replaced: Option<MachineName>,
    ) -> Result<(), DataDirError> {
        let data = DataPath::real(path);
        let (_lock, _) = lock_existing(&data, ExpectedIdentity::default())?;

        if let Some(found) = data.machine()? {
            // `UNNAMED` is recorded for a state machine that gives no name, so it counts as no
            // name.
            let may_overwrite =
                found == machine || Some(found) == replaced || found == MachineName::UNNAMED;
            if !may_overwrite {
                return Err(DataDirError::HasMachine { path: path.to_owned(), found });
            }
        }
        identity_file::set_machine(&data, machine)
    }
}
