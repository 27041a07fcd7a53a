//! Reads the restore point of a custom state machine as the file that `jangada backup` writes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use jangada_client::Error;
use jangada_client::internal::FrameWriter;
use jangada_raft::ChunkId;
use jangada_storage::internal::matches_id;
use tempfile::{NamedTempFile, TempPath};

use super::fetch::BATCH_BYTES;
use super::spool::open_spool;
use super::{Chunks, Point, batches};
use crate::Result;

/// A frame has its length, its content, and a hash.
const FRAME_OVERHEAD: usize = 4 + blake3::OUT_LEN;

impl Point {
    /// Passes the point of a custom state machine to `write`, as the file of `jangada backup`.
    pub async fn write_backup(&self, write: &mut dyn FnMut(&[u8]) -> Result) -> Result {
        let (chunks, leaves) = self.chunks().await?;
        write_frames(&chunks, &leaves, FrameWriter::default(), write).await
    }

    /// Downloads the backup file into a [spool](super::spool) in a directory, or completes the
    /// spool of an earlier attempt. `progress` is called with the size of each piece that has been
    /// processed.
    ///
    /// The file stays until the caller deletes or renames it.
    pub async fn download_backup(
        &self,
        directory: &Path,
        progress: &dyn Fn(u64),
    ) -> Result<NamedTempFile> {
        let failed = |error| Error::Local { what: directory.display().to_string(), error };
        let (chunks, leaves) = self.chunks().await?;
        let purpose = format!("backup {}", blake3::Hash::from(self.record.root));
        let spool = open_named_spool(&chunks.archive.spool_path(directory, &purpose));
        let spool = spool.map_err(failed)?;
        let file = spool.as_file();

        // Keep the intact frames of an earlier attempt.
        let mut frames = FrameWriter::default();
        let mut end = 0;
        let mut kept = 0;
        for id in &leaves {
            let Some(content) = content_at(file, end, &chunks, id) else { break };
            // Only the content has been verified, so write the frame's length and hash again.
            let frame = frames.frame(&content);
            file.write_all_at(&frame, end).map_err(failed)?;
            end += frame.len() as u64;
            kept += 1;
        }
        file.set_len(end).map_err(failed)?;
        progress(end);

        // Fetch the remaining frames.
        let mut append = |frame: &[u8]| {
            file.write_all_at(frame, end).map_err(failed)?;
            end += frame.len() as u64;
            progress(frame.len() as u64);
            Ok(())
        };
        write_frames(&chunks, &leaves[kept..], frames, &mut append).await?;
        Ok(spool)
    }
}

/// Fetches chunks, and passes each to `write` as a frame, followed by the last frame.
async fn write_frames(
    chunks: &Chunks,
    leaves: &[ChunkId],
    mut frames: FrameWriter,
    write: &mut dyn FnMut(&[u8]) -> Result,
) -> Result {
    for batch in batches(leaves, |id| chunks.length(id).unwrap_or(BATCH_BYTES / 8)) {
        let fetched = chunks.fetch(batch.to_vec()).await?;
        for id in batch {
            write(&frames.frame(fetched.chunk(id)?))?;
        }
    }
    write(&frames.frame(&[]))
}

/// Opens a spool, or else an ordinary temporary file beside it.
fn open_named_spool(path: &Path) -> io::Result<NamedTempFile> {
    let Some(file) = open_spool(path) else {
        return NamedTempFile::new_in(path.parent().unwrap_or(path));
    };
    let mut path = TempPath::try_from_path(path)?;
    path.disable_cleanup(true);
    Ok(NamedTempFile::from_parts(file, path))
}

/// Returns the content of the frame at an offset, if that is the chunk with this ID.
fn content_at(file: &File, offset: u64, chunks: &Chunks, id: &ChunkId) -> Option<Vec<u8>> {
    // The first line of the file precedes the first frame.
    let first_line = FrameWriter::default().frame(&[]).len() - FRAME_OVERHEAD;
    let start = offset.max(first_line as u64) + size_of::<u32>() as u64;

    let mut content = vec![0; chunks.length(id)?];
    file.read_exact_at(&mut content, start).ok()?;
    matches_id(id, &content).then_some(content)
}
