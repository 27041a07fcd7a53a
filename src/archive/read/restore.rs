//! Presents a point as a backup, so that the client's restore can put it into a cluster.

use std::fmt;
use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::TryStreamExt;
use jangada_client::internal::{FrameWriter, RemoteContents, remote_backup, spooled_content};
use jangada_client::{BackupSource, Content, Error};

use super::chunks::BATCH_BYTES;
use super::{Files, Point, batches};
use crate::Result;
use crate::store::Pending;

/// Files that are only read, so a panic cannot leave them half changed.
struct Contents(AssertUnwindSafe<Files>);

impl Files {
    /// Returns a backup with these files. Those that the store has no hash for are read first, and
    /// `progress` is called with the bytes of each piece of them.
    pub async fn into_backup(mut self, progress: &dyn Fn(u64)) -> Result<BackupSource> {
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
                // The restore meets the damage again, and goes on with the other files.
                Err(Error::Damaged(_)) => {}
                hasher => file.details.info.hash = hasher?.finalize().into(),
            }
        }
        let settings = self.settings.take();
        let contents = Arc::new(Contents(AssertUnwindSafe(self)));
        Ok(remote_backup(contents.0.index, &contents.0.files, settings, contents.clone()))
    }
}

impl RemoteContents for Contents {
    fn fetch<'a>(&'a self, name: &'a str) -> Pending<'a, Content> {
        Box::pin(async move {
            let file = self.0.named(name).expect("invariant: the backup has only these files");
            let (size, mut stream) = (file.details.info.size, self.0.chunks.stream(&file.extents));
            if size <= BATCH_BYTES as u64 {
                return Ok(Content::from_bytes(stream.try_concat().await?.concat()));
            }
            let failed =
                |error| Error::Local { what: "its temporary copy (see TMPDIR)".to_owned(), error };
            let mut spool = tempfile::tempfile().map_err(failed)?;
            while let Some(pieces) = stream.try_next().await? {
                pieces.iter().try_for_each(|piece| spool.write_all(piece)).map_err(failed)?;
            }
            Ok(spooled_content(spool, size, name))
        })
    }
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
        for batch in batches(&leaves, |id| chunks.length(id).unwrap_or(0)) {
            let fetched = chunks.fetch(batch.to_vec()).await?;
            batch.iter().try_for_each(|id| write(&frames.frame(fetched.chunk(id)?)))?;
        }
        write(&frames.frame(&[]))
    }
}
