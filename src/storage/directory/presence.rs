//! A process can continue writing to files that were deleted or replaced, but those writes are lost
//! at its next start. So a server checks regularly that its files are still where it opened them.

use std::io::ErrorKind;

use super::volume::LOCK;
use super::{DataDirError, DataPath, LOG};
use crate::disk::FileId;

/// Remembers a few key files of a data directory, to detect that they were deleted or replaced.
pub(super) struct Presence {
    /// The lock and the folder of the log, each with its inode. Both are open, so no other file can
    /// get their inodes.
    pinned: [(DataPath, Option<u64>); 2],
    /// The numbers of the oldest and the newest segment, if their files existed at the last check.
    segments: Vec<u64>,
    /// The number and the inode of the newest segment, which takes the writes, at the last check.
    newest: Option<(u64, u64)>,
}

impl Presence {
    pub(super) fn of(data: &DataPath) -> Self {
        let pin = |name| (data.join(name), data.join(name).metadata().ok().map(|it| it.inode));
        Self { pinned: [LOCK, LOG].map(pin), segments: Vec::new(), newest: None }
    }

    /// Fails if a file has been deleted or replaced. `segments` are those that the log has, or is
    /// about to create. An error other than a missing file proves nothing, and is left for the next
    /// write to report.
    pub(super) fn check(&mut self, segments: &[u64]) -> Result<(), DataDirError> {
        let inode = |path: &DataPath| path.metadata().map(|it| it.inode).map_err(|it| it.kind());
        let gone = |path: &DataPath| Err(DataDirError::Vanished { path: path.path.clone() });

        // The lock and the log's directory must still have the inodes that they had at the start.
        for (path, before) in &self.pinned {
            match (inode(path), *before) {
                (Err(ErrorKind::NotFound | ErrorKind::NotADirectory), Some(_)) => {
                    return gone(path);
                }
                (Ok(now), Some(before)) if now != before => return gone(path),
                _ => {}
            }
        }

        // A segment that existed at the last check must still exist, unless the log has removed it.
        let [_, (log, _)] = &self.pinned;
        let path_of = |number: &u64| log.join(FileId::Log(*number).to_string());
        let kept = self.segments.iter().filter(|number| segments.contains(number));
        if let Some(path) = kept.map(path_of).find(|it| inode(it) == Err(ErrorKind::NotFound)) {
            return gone(&path);
        }

        // The segment that takes the writes must not have been replaced.
        let newest = segments.last().and_then(|number| {
            let newest_inode = inode(&path_of(number)).ok()?;
            Some((*number, newest_inode))
        });
        if let Some((number, inode_before)) = self.newest
            && let Some((number_now, inode_now)) = newest
            && number_now == number
            && inode_now != inode_before
        {
            return gone(&path_of(&number));
        }

        // Remember the segments for the next check.
        self.newest = newest;
        let ends = segments.first().into_iter().chain(segments.last());
        self.segments = ends.filter(|number| path_of(number).exists()).copied().collect();
        Ok(())
    }
}
