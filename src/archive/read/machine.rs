//! Converts the restore point of a custom state machine into a backup file, in the format that
//! `jangada backup` writes. That file has a header line, one *frame* for each chunk of the
//! snapshot, and an empty frame at the end.
//!
//! A download goes into a *spool*: a temporary file that survives an interruption, so that the next
//! attempt can keep the frames that are already there.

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

/// The bytes that a frame adds to its content: the length before it, and a hash after it.
const FRAME_OVERHEAD: usize = 4 + blake3::OUT_LEN;

impl Point {
    /// Passes the bytes of the backup file to `write`, piece by piece.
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

        // The spool's name depends on the snapshot, so every attempt finds the same spool.
        let purpose = format!("backup {}", blake3::Hash::from(self.record.root));
        let spool = open_named_spool(&chunks.archive.spool_path(directory, &purpose));
        let spool = spool.map_err(failed)?;
        let file = spool.as_file();

        // Keep the intact frames of an earlier attempt.
        let mut frames = FrameWriter::default();
        let mut end = 0;
        let mut intact_frames = 0;
        for id in &leaves {
            let Some(content) = content_at(file, end, &chunks, id) else { break };
            // Only the content has been verified, so write the frame's length and hash again.
            let frame = frames.frame(&content);
            file.write_all_at(&frame, end).map_err(failed)?;
            end += frame.len() as u64;
            intact_frames += 1;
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
        write_frames(&chunks, &leaves[intact_frames..], frames, &mut append).await?;
        Ok(spool)
    }
}

/// Fetches chunks, and passes each to `write` as a frame, followed by the empty final frame.
async fn write_frames(
    chunks: &Chunks,
    leaves: &[ChunkId],
    mut frames: FrameWriter,
    write: &mut dyn FnMut(&[u8]) -> Result,
) -> Result {
    // A chunk that no pack lists has no known length. Assume a size that allows 8 in one batch.
    for batch in batches(leaves, |id| chunks.length(id).unwrap_or(BATCH_BYTES / 8)) {
        let fetched = chunks.fetch(batch.to_vec()).await?;
        for id in batch {
            write(&frames.frame(fetched.chunk(id)?))?;
        }
    }
    write(&frames.frame(&[]))
}

/// Opens the spool at `path`. If that fails, creates an ordinary temporary file in the same
/// directory.
fn open_named_spool(path: &Path) -> io::Result<NamedTempFile> {
    let Some(file) = open_spool(path) else {
        return NamedTempFile::new_in(path.parent().unwrap_or(path));
    };
    let mut path = TempPath::try_from_path(path)?;
    path.disable_cleanup(true);
    Ok(NamedTempFile::from_parts(file, path))
}

/// Returns the content of the frame at `offset`, if that content is the chunk with this ID.
fn content_at(file: &File, offset: u64, chunks: &Chunks, id: &ChunkId) -> Option<Vec<u8>> {
    // A `FrameWriter` emits the file's header line together with the first frame, so for `offset` 0
    // the frame really begins after that line. An empty first frame reveals the line's length.
    let header_bytes = FrameWriter::default().frame(&[]).len() - FRAME_OVERHEAD;
    let frame_start = offset.max(header_bytes as u64);
    // The content follows the frame's length field.
    let start = frame_start + size_of::<u32>() as u64;

    let mut content = vec![0; chunks.length(id)?];
    file.read_exact_at(&mut content, start).ok()?;
    matches_id(id, &content).then_some(content)
}
