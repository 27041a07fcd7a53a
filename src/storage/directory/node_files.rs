//! A node, which runs a custom state machine, keeps a few files of its own beside the log. A
//! salvage copies some of them into the new data directory, because the node needs them to replay
//! its log.

use std::io;

use jangada_raft::Index;

use super::{Access, DataDirError, DataPath};

/// The file that lists the commands to skip, without which the node could not replay its log.
pub(super) const SKIP: &str = "skip";
/// The folder that contains [`PROGRAM`], [`HASHES`] and [`SALVAGED`].
pub(super) const APPLIED: &str = "applied";
/// The file that describes the binary that served last, including the types of its data.
const PROGRAM: &str = "applied/program-1.json";
/// The file with the state hashes that the node uses to verify its replay.
const HASHES: &str = "applied/hashes-1";
/// A marker file with the index of the last entry that was salvaged, as text. `HASHES` may also
/// cover later entries, which were lost. The node drops the hashes of those entries, and then
/// removes this file.
const SALVAGED: &str = "applied/salvaged";
/// The largest file that is copied. A larger file must be corrupted, because `HASHES` takes 1 MiB,
/// and the other files less.
const MAX_BYTES: u64 = 64 << 20;

/// Durably copies those of the node's files that exist in `old` to `new`. The salvaged log ends
/// with the entry `last`.
pub(super) fn copy(old: &DataPath, new: &DataPath, last: Index) -> Result<(), DataDirError> {
    let exists_in_old = |name: &&str| old.join(name).metadata().is_ok_and(|it| it.is_file);
    for name in [SKIP, PROGRAM, HASHES, SALVAGED].into_iter().filter(exists_in_old) {
        let from = old.join(name);
        let copied = read(&from).and_then(|bytes| create(&new.join(name), &bytes));
        copied.map_err(|error| DataDirError::io("copy", &from.path, &error))?;
    }

    // Tell the node which hashes to drop, unless a marker from an earlier salvage was just copied.
    if exists_in_old(&HASHES) && !exists_in_old(&SALVAGED) {
        let file = new.join(SALVAGED);
        let text = format!("{last}\n");
        create(&file, text.as_bytes())
            .map_err(|error| DataDirError::io("write", &file.path, &error))?;
    }
    Ok(())
}

/// Removes the files that `copy` wrote to a data directory whose creation was not completed.
pub(super) fn remove(new: &DataPath) {
    let _ = new.join(SKIP).remove_file();
    let _ = new.join(APPLIED).remove_dir_all();
}

/// Reads a whole file, unless it is larger than `MAX_BYTES`.
fn read(file: &DataPath) -> io::Result<Vec<u8>> {
    if file.metadata()?.bytes > MAX_BYTES {
        return Err(io::Error::other(format!(
            "it has over {MAX_BYTES} bytes, so it is corrupted: move it away"
        )));
    }
    file.read()
}

/// Durably creates a file that does not exist yet, and its parent directory if that is missing.
fn create(to: &DataPath, content: &[u8]) -> io::Result<()> {
    let folder = to.parent();
    folder.ensure_dir()?;
    let copy = to.open_file(Access::CreateNew)?;
    copy.write_at(0, content)?;
    copy.sync_all()?;
    folder.sync_dir()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_file_is_not_read() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::File::create(old.path().join(SKIP)).unwrap().set_len(MAX_BYTES + 1).unwrap();
        let copied = copy(&DataPath::real(old.path()), &DataPath::real(new.path()), Index(1));
        assert!(copied.unwrap_err().to_string().contains("move it away"));
    }

    /// Reading a pipe or a device may never end.
    #[test]
    fn only_regular_files_are_copied() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink("/dev/null", old.path().join(SKIP)).unwrap();
        copy(&DataPath::real(old.path()), &DataPath::real(new.path()), Index(1)).unwrap();
        assert!(!new.path().join(SKIP).exists());
    }
}
