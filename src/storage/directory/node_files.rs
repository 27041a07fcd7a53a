//! A node, which runs a program's own state machine, keeps a few files of its own beside the log. A
//! salvage copies those that the node needs to replay its log into the new data directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use jangada_raft::Index;

use super::DataDirError;

/// The file that lists the commands to skip, without which the node could not replay its log.
pub(super) const SKIP: &str = "skip";
/// The folder that contains [`PROGRAM`], [`HASHES`] and [`SALVAGED`].
pub(super) const APPLIED: &str = "applied";
/// The files with the types of the node's data, and with the hashes by which it verifies its
/// replay.
const PROGRAM: &str = "applied/program-1.json";
const HASHES: &str = "applied/hashes-1";
/// The file with the index of the last entry that was salvaged, as text. The node drops the hashes
/// of later entries, which were lost, and then removes this file.
const SALVAGED: &str = "applied/salvaged";

/// Durably copies those of the node's files that exist in `old` to `new`. The salvaged log ends
/// with the entry `last`.
pub(super) fn copy(old: &Path, new: &Path, last: Index) -> Result<(), DataDirError> {
    // An interrupted attempt may have left copies behind.
    remove(new);
    let is_there = |name: &&str| old.join(name).is_file();
    for name in [SKIP, PROGRAM, HASHES, SALVAGED].into_iter().filter(is_there) {
        let from = old.join(name);
        let copied = File::open(&from).and_then(|file| create(&new.join(name), file));
        copied.map_err(|error| DataDirError::io("copy", &from, &error))?;
    }
    if is_there(&HASHES) && !is_there(&SALVAGED) {
        let (path, text) = (new.join(SALVAGED), format!("{last}\n"));
        create(&path, text.as_bytes()).map_err(|error| DataDirError::io("write", &path, &error))?;
    }
    Ok(())
}

/// Removes the copies from a data directory whose creation has not been completed.
pub(super) fn remove(new: &Path) {
    let _ = (fs::remove_file(new.join(SKIP)), fs::remove_dir_all(new.join(APPLIED)));
}

fn create(to: &Path, mut content: impl io::Read) -> io::Result<()> {
    let folder = to.parent().expect("invariant: it is in a directory");
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut copy = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    io::copy(&mut content, &mut copy)?;
    copy.sync_all()?;
    File::open(folder)?.sync_all()
}
