//! The snapshot of a state machine on disk is a stream of frames, which this module cuts into
//! chunks and joins again. A frame is a four-byte little-endian length, followed by that many
//! bytes. The first frame is a header, and each further frame is one record. Neither the writer nor
//! the reader keeps more than one chunk and one frame in memory.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jangada_files::internal::checksum;
use jangada_storage::MAX_CHUNK_BYTES;

/// A chunk boundary is chosen only after this many bytes. An average chunk has about twice as many.
const MIN_CHUNK_BYTES: usize = MAX_CHUNK_BYTES / 4;
/// The size of a frame's length prefix.
pub(super) const LENGTH_BYTES: usize = size_of::<u32>();

/// Cuts frames into chunks, by content-defined chunking: a frame's checksum decides whether a chunk
/// ends after it. So changing one record leaves most chunks the same as in the previous snapshot,
/// and unchanged chunks are neither stored nor sent again.
pub(super) struct Chunks<F> {
    frames: F,
    /// The bytes of the frames that were read, but not yet returned in a chunk.
    pending: BytesMut,
    /// Whether a chunk boundary follows the pending bytes. No frame is added until they have all
    /// been returned.
    is_cut: bool,
}

impl<F: Iterator<Item = Result<Vec<u8>, String>>> Chunks<F> {
    /// Begins a stream with `header`, which gets its own chunk because it differs in every
    /// snapshot.
    pub(super) fn new(header: &[u8], frames: F) -> Result<Self, String> {
        let mut chunks = Self { frames, pending: BytesMut::new(), is_cut: true };
        chunks.add(header)?;
        Ok(chunks)
    }

    /// Appends `frame` to the pending bytes, preceded by its length.
    fn add(&mut self, frame: &[u8]) -> Result<(), String> {
        let length = u32::try_from(frame.len());
        self.pending.put_u32_le(length.map_err(|_| "a record has 4 GiB or more")?);
        self.pending.put_slice(frame);
        Ok(())
    }

    /// Returns the next chunk, or `None` at the end of the stream.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, String> {
        // Add frames until there is a boundary, a chunk is full, or the frames run out.
        while !self.is_cut
            && self.pending.len() < MAX_CHUNK_BYTES
            && let Some(frame) = self.frames.next().transpose()?
        {
            self.add(&frame)?;

            // Decide whether to cut after this frame. The average chunk size should not depend on
            // the size of the frames, so the chance of a cut is proportional to the frame's size.
            // For example, `MIN_CHUNK_BYTES` is 256 KiB, so the chance is 1 in 256 for a frame of
            // 1 KiB, and 1 in 4 for one of 64 KiB. Either way, a cut comes about every 256 KiB once
            // the chunk has its minimum size. The frame's checksum serves as the random number.
            let random = (checksum::of(&frame) % MIN_CHUNK_BYTES as u64) as usize;
            let is_boundary = random < LENGTH_BYTES + frame.len();
            self.is_cut = self.pending.len() >= MIN_CHUNK_BYTES && is_boundary;
        }

        // Return at most one chunk's worth of bytes. If some are left over, `is_cut` keeps its
        // value, so that a boundary still comes after the leftover bytes.
        let chunk = self.pending.split_to(self.pending.len().min(MAX_CHUNK_BYTES)).freeze();
        if self.pending.is_empty() {
            self.is_cut = false;
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}

impl<F: Iterator<Item = Result<Vec<u8>, String>>> Iterator for Chunks<F> {
    type Item = Result<Bytes, String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_chunk().transpose()
    }
}

/// Joins chunks, and yields the frames that are complete.
#[derive(Default)]
pub(super) struct Frames(BytesMut);

impl Frames {
    pub(super) fn feed(&mut self, chunk: &[u8]) {
        self.0.put_slice(chunk);
    }

    /// Returns whether no bytes are buffered. If bytes remain at the end of the stream, its last
    /// frame is incomplete.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Iterator for Frames {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let (length, rest) = self.0.split_first_chunk()?;
        let length = u32::from_le_bytes(*length) as usize;
        if rest.len() < length {
            return None;
        }
        self.0.advance(LENGTH_BYTES);
        Some(self.0.split_to(length).freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunks(frames: &[Vec<u8>]) -> Vec<Bytes> {
        let chunks = Chunks::new(b"header", frames.iter().cloned().map(Ok)).unwrap();
        chunks.collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn frames_of_any_size_come_back() {
        let sizes = [0, 1, MAX_CHUNK_BYTES * 5 / 2, 7, MAX_CHUNK_BYTES - LENGTH_BYTES, 0];
        let sent: Vec<_> = (1..).zip(sizes).map(|(byte, size)| vec![byte; size]).collect();
        let mut frames = Frames::default();
        let mut received = Vec::new();
        for chunk in chunks(&sent) {
            assert!(chunk.len() <= MAX_CHUNK_BYTES);
            frames.feed(&chunk);
            received.extend(&mut frames);
        }
        assert!(frames.is_empty());
        assert_eq!(received.remove(0), "header");
        assert!(received == sent);
    }

    #[test]
    fn inserted_record_changes_few_chunks() {
        let record = |number: u32| number.to_le_bytes().repeat(250);
        let mut records: Vec<_> = (0..10_000).map(record).collect();
        let before = chunks(&records);
        records.insert(10, record(u32::MAX));
        let new = chunks(&records).iter().filter(|chunk| !before.contains(chunk)).count();
        assert!(before.len() > 10 && (1..=2).contains(&new), "{new} of {}", before.len());
    }

    #[test]
    fn endless_state_is_read_as_needed() {
        let mut chunks = Chunks::new(b"", std::iter::repeat(Ok(vec![0; 100]))).unwrap();
        assert!(chunks.nth(3).is_some());
        assert!(chunks.pending.len() <= 100 + LENGTH_BYTES);
    }
}
