//! Opens a data directory for one state machine.

use std::path::Path;

use jangada_actors::claim_disk;
use jangada_raft::MachineName;
use jangada_storage::{DataDir, DataDirError, ExpectedIdentity};

/// Opens a directory unless it belongs to another machine. One that says so by name is not touched.
pub(crate) fn open_directory(
    data: &Path,
    expected: ExpectedIdentity,
    machine: MachineName,
) -> Result<DataDir, DataDirError> {
    DataDir::expect_machine(data, machine)?;
    let directory = DataDir::open(data, expected)?;
    claim_disk(&*directory.storage(), machine)?;
    Ok(directory)
}
