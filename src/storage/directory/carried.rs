//! The files of a node that a salvage carries over to the new directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use jangada_raft::Index;

use super::DataDirError;

/// The commands that are left out, without which the node could not replay its log.
pub(super) const SKIP: &str = "skip";
/// The folder of the next files.
pub(super) const APPLIED: &str = "applied";
/// The types of the data, and the hashes by which the node proves its replay.
const PROGRAM: &str = "applied/program-1.json";
const HASHES: &str = "applied/hashes-1";
/// Has the index of the last entry that was salvaged, as text. The node drops the hashes of later
/// entries, which were lost, and then removes this file.
const SALVAGED: &str = "applied/salvaged";

/// Copies those that the old directory has, durably. Its log ends with the entry `last`.
pub(super) fn copy(old: &Path, new: &Path, last: Index) -> Result<(), DataDirError> {
    // An attempt that was interrupted may have left them.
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

/// Removes them from a directory that has not been created.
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
