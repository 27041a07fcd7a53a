//! A process can continue writing to files that were deleted or replaced, but those writes are lost
//! at its next start. So a server checks regularly that its files are still where it opened them.

use std::io::ErrorKind;

use super::volume::LOCK;
use super::{DataDirError, DataPath, LOG};
use crate::disk::FileId;

/// Remembers a few key files of a data directory, to detect that they were deleted or replaced.
pub(super) struct Presence {
    /// The lock file and the log's directory, each with the inode that it had at the start, if that
    /// could be read. The server keeps both open, so the file system cannot reuse their inodes for
    /// a replacement.
    pinned: [(DataPath, Option<u64>); 2],
    /// The numbers of the oldest and the newest segment, if their files existed at the last check.
    watched_segments: Vec<u64>,
    /// The number and the inode of the newest segment at the last check. The log writes to this
    /// segment.
    newest: Option<(u64, u64)>,
}

impl Presence {
    /// Records the inodes of a data directory that was just opened.
    pub(super) fn of(data: &DataPath) -> Self {
        let with_inode = |name| {
            let path = data.join(name);
            let inode = path.metadata().ok().map(|metadata| metadata.inode);
            (path, inode)
        };
        Self { pinned: [LOCK, LOG].map(with_inode), watched_segments: Vec::new(), newest: None }
    }

    /// Fails if a file has been deleted or replaced. `segments` has the numbers of the segments
    /// that the log has or is about to create, oldest first.
    ///
    /// I/O errors other than "not found" are ignored, because they do not prove that a file is
    /// gone. Reporting them is left to the log's next write.
    pub(super) fn check(&mut self, segments: &[u64]) -> Result<(), DataDirError> {
        let inode = |path: &DataPath| path.metadata().map(|it| it.inode).map_err(|it| it.kind());
        let vanished = |path: &DataPath| Err(DataDirError::Vanished { path: path.path.clone() });

        // The lock and the log's directory must still have the inodes that they had at the start.
        for (path, before) in &self.pinned {
            match (inode(path), *before) {
                (Err(ErrorKind::NotFound | ErrorKind::NotADirectory), Some(_)) => {
                    return vanished(path);
                }
                (Ok(now), Some(before)) if now != before => return vanished(path),
                _ => {}
            }
        }

        // A segment that existed at the last check must still exist, unless the log has removed it.
        let [_lock_file, (log_directory, _)] = &self.pinned;
        let path_of = |number: &u64| log_directory.join(FileId::Log(*number).to_string());
        for number in self.watched_segments.iter().filter(|number| segments.contains(number)) {
            let path = path_of(number);
            if inode(&path) == Err(ErrorKind::NotFound) {
                return vanished(&path);
            }
        }

        // If the newest segment has the same number as at the last check, it must also have the
        // same inode. Otherwise its file was replaced.
        let newest = segments.last().and_then(|number| {
            let newest_inode = inode(&path_of(number)).ok()?;
            Some((*number, newest_inode))
        });
        if let Some((number, inode_before)) = self.newest
            && let Some((number_now, inode_now)) = newest
            && number_now == number
            && inode_now != inode_before
        {
            return vanished(&path_of(&number));
        }

        // Remember the segments for the next check.
        self.newest = newest;
        let oldest_and_newest = segments.first().into_iter().chain(segments.last());
        self.watched_segments =
            oldest_and_newest.filter(|number| path_of(number).exists()).copied().collect();
        Ok(())
    }
}
