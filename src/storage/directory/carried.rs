//! The files of a node that a salvage carries over to the new directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use super::DataDirError;

/// The commands that are left out, without which the node could not replay its log.
pub(super) const SKIP: &str = "skip";
/// The folder of the next file.
pub(super) const APPLIED: &str = "applied";
/// The types of the data. The hashes beside it stay behind: they may be of entries that were lost.
const PROGRAM: &str = "applied/program-1.json";

/// Copies those that the old directory has, durably.
pub(super) fn copy(old: &Path, new: &Path) -> Result<(), DataDirError> {
    // An attempt that was interrupted may have left them.
    remove(new);
    for name in [SKIP, PROGRAM].into_iter().filter(|name| old.join(name).is_file()) {
        let (from, to) = (old.join(name), new.join(name));
        copy_file(&from, &to).map_err(|error| DataDirError::io("copy", &from, &error))?;
    }
    Ok(())
}

/// Removes them from a directory that has not been created.
pub(super) fn remove(new: &Path) {
    let _ = (fs::remove_file(new.join(SKIP)), fs::remove_dir_all(new.join(APPLIED)));
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let folder = to.parent().expect("invariant: it is in a directory");
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut copy = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    io::copy(&mut File::open(from)?, &mut copy)?;
    copy.sync_all()?;
    File::open(folder)?.sync_all()
}
