//! Presents a restore point as a backup, so that the client's restore can put it into a cluster.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::TryStreamExt;
use jangada_client::internal::{FrameWriter, RemoteContents, remote_backup, spooled_content};
use jangada_client::{BackupSource, Content, Error};
use jangada_files::ContentHash;
use jangada_files::internal::ArchivedFile;

use super::fetch::BATCH_BYTES;
use super::{Files, Point, batches};
use crate::Result;
use crate::store::Pending;

/// Is called with the size of each piece of content that has been fetched.
pub(crate) type OnFetched = Arc<dyn Fn(u64) + Send + Sync>;

/// Files that are only read, so a panic cannot leave them half changed.
struct Contents(AssertUnwindSafe<Files>, AssertUnwindSafe<OnFetched>);

impl Files {
    /// Returns a backup with these files. Those that the store has no hash for are read first.
    pub async fn into_backup(mut self, progress: OnFetched) -> Result<BackupSource> {
        for file in self.files.iter_mut().filter(|it| !it.details.info.hash.is_known()) {
            let hash = self.chunks.stream(&file.extents).try_fold(
                blake3::Hasher::new(),
                async |mut hasher, pieces| {
                    for piece in pieces {
                        hasher.update(&piece);
                        progress(piece.len() as u64);
                    }
                    Ok(hasher)
                },
            );
            match hash.await {
                Err(Error::Damaged(why)) => {
                    let info = &file.details.info;
                    self.lost.insert(info.name.to_string(), why);
                    self.lost_versions.insert(info.name.to_string(), (info.uuid, info.revision));
                }
                hasher => file.details.info.hash = hasher?.finalize().into(),
            }
        }
        self.files.retain(|it| it.details.info.hash.is_known());
        let (settings, lost) = (self.settings.take(), std::mem::take(&mut self.lost));
        let contents = Arc::new(Contents(AssertUnwindSafe(self), AssertUnwindSafe(progress)));
        let version = |name: &str| contents.0.lost_versions.get(name).copied().unwrap_or_default();
        let lost = lost.into_iter().map(|(name, why)| (version(&name), name, why));
        Ok(remote_backup(contents.0.index, &contents.0.files, lost, settings, contents.clone()))
    }
}

impl RemoteContents for Contents {
    fn fetch<'a>(&'a self, name: &'a str) -> Pending<'a, Content> {
        Box::pin(async move {
            let file = self.0.named(name).expect("invariant: the backup has only these files");
            let (size, chunks) = (file.details.info.size, &self.0.chunks);
            if size <= BATCH_BYTES as u64 {
                let content = chunks.stream(&file.extents).try_concat().await?.concat();
                self.1(size);
                return Ok(Content::from_bytes(content));
            }
            let failed =
                |error| Error::Local { what: "its temporary copy (see TMPDIR)".to_owned(), error };
            let (mut spool, kept) = open_spool(&self.spool_path(file), file).map_err(failed)?;
            self.1(spool.stream_position().map_err(failed)?);
            let mut stream = chunks.stream(&file.extents[kept..]);
            while let Some(pieces) = stream.try_next().await? {
                pieces.iter().try_for_each(|piece| spool.write_all(piece)).map_err(failed)?;
                self.1(pieces.iter().map(|it| it.len() as u64).sum());
            }
            Ok(spooled_content(spool, size, name))
        })
    }

    fn probe<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(self.0.probe(name))
    }

    fn release(&self, name: &str) {
        if let Some(file) =
            self.0.named(name).filter(|it| it.details.info.size > BATCH_BYTES as u64)
        {
            // There is none if the file was stored as a copy of another.
            let _ = fs::remove_file(self.spool_path(file));
        }
    }
}

impl Contents {
    /// Returns the path of the temporary copy of a large file. It outlasts an interrupted restore, so
    /// that the next one can go on. Nobody can predict the name without the key of the archive.
    fn spool_path(&self, file: &ArchivedFile) -> PathBuf {
        let info = &file.details.info;
        let mark = self.0.chunks.archive.key.mark(&format!("spool {} {}", info.uuid, info.hash));
        std::env::temp_dir().join(format!("jangada-restore-{mark}"))
    }
}

/// Opens a temporary copy at the end of what is right in it, and returns how many extents that is.
fn open_spool(path: &Path, file: &ArchivedFile) -> io::Result<(File, usize)> {
    let mut options = OpenOptions::new();
    let opened =
        match options.read(true).write(true).mode(0o600).clone().create_new(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path),
            created => created,
        };
    // Another restore may be using the file, or another user may have put something in its place.
    let is_own = |spool: &File| {
        let (Ok(opened), Ok(named), Ok(own)) = (
            spool.metadata(),
            fs::symlink_metadata(path),
            tempfile::tempfile().and_then(|it| it.metadata()),
        ) else {
            return false;
        };
        (opened.ino(), opened.nlink(), opened.uid()) == (named.ino(), 1, own.uid())
            && spool.try_lock().is_ok()
    };
    let Some(mut spool) = opened.ok().filter(is_own) else { return Ok((tempfile::tempfile()?, 0)) };
    let kept = intact_extents(&mut spool, &file.extents);
    let end = file.extents[..kept].iter().map(|(_, range)| range.len() as u64).sum();
    spool.set_len(end)?;
    spool.seek(SeekFrom::Start(end))?;
    Ok((spool, kept))
}

/// Counts the whole chunks with which a partly written copy of a file rightly begins.
pub fn intact_extents(copy: &mut impl Read, extents: &[(ContentHash, Range<usize>)]) -> usize {
    let is_there = |(id, range): &&(ContentHash, Range<usize>)| {
        let mut bytes = vec![0; range.len()];
        copy.read_exact(&mut bytes).is_ok() && *id == blake3::hash(&bytes).into()
    };
    extents.iter().take_while(is_there).count()
}

impl fmt::Debug for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contents").field("index", &self.0.index).finish_non_exhaustive()
    }
}

impl Point {
    /// Passes the point of a program's own machine to `write`, as the file of `jangada backup`.
    pub async fn write_backup(&self, write: &mut dyn FnMut(&[u8]) -> Result) -> Result {
        let ((chunks, leaves), mut frames) = (self.chunks().await?, FrameWriter::default());
        for batch in batches(&leaves, |id| chunks.length(id).unwrap_or(BATCH_BYTES / 8)) {
            let fetched = chunks.fetch(batch.to_vec()).await?;
            batch.iter().try_for_each(|id| write(&frames.frame(fetched.chunk(id)?)))?;
        }
        write(&frames.frame(&[]))
    }
}
