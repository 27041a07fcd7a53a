//! Splits the content of an upload into chunks. Each chunk is an entry of the log, and every server
//! keeps some memory for it while the file exists. So chunks should be as large as the link allows.
//!
//! A [`Source`] yields *pieces* of any size. To *gather* a chunk is to copy several pieces into one
//! buffer. That buffer begins with some unused bytes, into which the header of the chunk's command
//! is written later. So each byte is copied only once on its way from the source to the log.
//!
//! An *ordinary* chunk has up to `CHUNK_BYTES`. A *large* one has `LARGE_CHUNK_BYTES`, and is used
//! only for a large content from a fast source on a fast link.

use std::rc::Rc;
use std::time::Duration;
use std::{io, mem};

use bytes::{Buf, Bytes, BytesMut};
use jangada_files::CHUNK_BYTES;
use jangada_files::internal::LARGE_CHUNK_BYTES;
use tokio::time::Instant;

use super::memory::{ChunkMemory, Lease};

/// Provides the content to load, chunk by chunk.
pub trait Source {
    /// Returns the next bytes, at most [`CHUNK_BYTES`]; `None` at the end.
    fn next(&mut self) -> impl Future<Output = io::Result<Option<Bytes>>>;
}

/// Yields the bytes in pieces of at most `CHUNK_BYTES`.
impl Source for Bytes {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let length = self.len().min(CHUNK_BYTES);
        if length == 0 {
            return Ok(None);
        }
        Ok(Some(self.split_to(length)))
    }
}

/// The number of bytes that are left free at the start of a gathered chunk's buffer. That is enough
/// for the header of any command that carries a chunk.
const HEADER_ROOM: usize = 128;
/// Only content of at least this size gets large chunks. Smaller content is stored sooner with
/// ordinary chunks, because the first chunks are replicated while the later ones still arrive.
const LARGE_CONTENT: u64 = 4 << 20;
/// How long a source may take to fill a large chunk. The cluster abandons an upload that sends no
/// chunk for a long time, so a slow source gets ordinary chunks.
const FILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads a source chunk by chunk.
///
/// If the upload's memory is limited, each chunk needs a `Lease`, which is a reservation of memory.
/// For each chunk, the caller uses `try_reserve` to get the lease, `next` to read the chunk, and
/// `take_lease` to keep the lease for as long as the chunk is in flight.
pub(super) struct Cutter<'a, S> {
    source: &'a mut S,
    /// The announced size of the content. The source may provide more or less.
    pub(super) size: Option<u64>,
    /// Whether ordinary chunks are gathered, as large chunks always are. If not, each piece becomes
    /// an ordinary chunk as soon as it arrives.
    always_gathers: bool,
    /// The total size of the chunks returned so far, which is the offset of the next chunk.
    offset: u64,
    /// The bytes that were read from the source but are not in a chunk yet.
    rest: Bytes,
    has_ended: bool,
    /// Whether the last chunk took so long to arrive that the next one must not be large.
    is_slow: bool,
    /// Limits the memory of the chunks.
    memory: Option<Rc<ChunkMemory>>,
    /// The memory reserved for the next chunk. After `next`, it belongs to the returned chunk until
    /// `take_lease` is called.
    lease: Option<Lease>,
}

/// Consecutive bytes of the content of an upload.
pub(super) enum Chunk {
    /// Bytes without free space for a header before them, such as one piece from the source.
    Plain(Bytes),
    /// Bytes that follow [`HEADER_ROOM`] in a buffer of their own.
    Gathered(BytesMut),
}

impl<'a, S: Source> Cutter<'a, S> {
    /// Returns a cutter that gathers full chunks from pieces of any size.
    pub(super) fn gathering(source: &'a mut S, size: Option<u64>) -> Self {
        Self {
            source,
            size,
            always_gathers: true,
            offset: 0,
            rest: Bytes::new(),
            has_ended: false,
            is_slow: false,
            memory: None,
            lease: None,
        }
    }

    /// Returns a cutter that passes on each piece at once, unless it can make large chunks.
    pub(super) fn eager(source: &'a mut S, size: u64) -> Self {
        Self { always_gathers: false, ..Self::gathering(source, Some(size)) }
    }

    /// Returns the same cutter, which counts its chunks towards this memory.
    pub(super) fn within(self, memory: Option<Rc<ChunkMemory>>) -> Self {
        Self { memory, ..self }
    }

    /// Reserves the memory for the next chunk. Returns `false` if not enough memory is spare.
    /// `may_be_large` says whether the link and the disks allow a large chunk.
    pub(super) fn try_reserve(&mut self, may_be_large: bool) -> bool {
        let Some(memory) = &self.memory else { return true };
        if self.lease.is_none() {
            let is_large = self.is_large(may_be_large);
            self.lease = memory.try_lease(self.next_length(is_large));
        }
        self.lease.is_some()
    }

    /// Hands over the memory reservation of the chunk that `next` returned last. Call this before
    /// reserving memory for another chunk.
    pub(super) fn take_lease(&mut self) -> Option<Lease> {
        self.lease.take()
    }

    /// Waits until the source provides more, or ends. Returns whether there is more.
    pub(super) async fn has_more(&mut self) -> io::Result<bool> {
        while self.rest.is_empty() && !self.has_ended {
            match self.source.next().await? {
                Some(piece) => self.rest = piece,
                None => self.has_ended = true,
            }
        }
        Ok(!self.rest.is_empty())
    }

    /// Returns how many of the announced bytes are still to come, if any.
    pub(super) fn left(&self) -> Option<u64> {
        self.size?.checked_sub(self.offset).filter(|left| *left > 0)
    }

    /// Returns whether the next chunk should be a large one.
    fn is_large(&self, may_be_large: bool) -> bool {
        // If no size was announced, the content is at least as large as what has been read so far.
        let known_size = self.size.unwrap_or(self.offset);
        may_be_large && !self.is_slow && known_size >= LARGE_CONTENT
    }

    /// Returns the intended length of the next chunk. A slow or short source may fill less.
    fn next_length(&self, is_large: bool) -> usize {
        let full_length = if is_large { LARGE_CHUNK_BYTES } else { CHUNK_BYTES } as u64;
        // Chunks end at multiples of their size, so that equal contents get equal chunks, which can
        // be deduplicated. At an offset of 300 KiB, for example, an ordinary chunk gets 212 KiB,
        // and so ends at 512 KiB.
        let length = full_length - self.offset % full_length;
        self.left().map_or(length, |left| left.min(length)) as usize
    }

    /// Returns the next chunk, which is empty at the end of the source.
    ///
    /// The caller must either have [reserved](Self::try_reserve) memory for the chunk, or have
    /// released the memory of all earlier chunks.
    pub(super) async fn next(&mut self, may_be_large: bool) -> io::Result<Chunk> {
        let mut is_large = self.is_large(may_be_large);
        if !self.try_reserve(may_be_large) {
            // There is always memory for one ordinary chunk.
            is_large = false;
            self.try_reserve(false);
        }

        let length = self.next_length(is_large);
        let gathers = is_large || self.always_gathers;
        let has_more = self.has_more().await?;
        let chunk = if !has_more || !gathers {
            Chunk::Plain(mem::take(&mut self.rest))
        } else if self.rest.len() >= length {
            Chunk::Plain(self.rest.split_to(length))
        } else {
            self.gather(length).await?
        };
        self.offset += chunk.len() as u64;
        Ok(chunk)
    }

    /// Gathers this many bytes, or fewer if the source ends or is slow.
    async fn gather(&mut self, length: usize) -> io::Result<Chunk> {
        let mut end = HEADER_ROOM + length;
        let mut buffer = BytesMut::with_capacity(end);
        buffer.resize(HEADER_ROOM, 0);

        let began = Instant::now();
        while buffer.len() < end && self.has_more().await? {
            let count = self.rest.len().min(end - buffer.len());
            buffer.extend_from_slice(&self.rest.split_to(count));

            // If the source is too slow for a large chunk, fall back to an ordinary one, and free
            // the extra memory.
            let is_large = end > HEADER_ROOM + CHUNK_BYTES;
            if is_large && began.elapsed() >= FILL_TIMEOUT {
                // If an ordinary chunk's worth has already arrived, return what there is.
                if buffer.len() >= HEADER_ROOM + CHUNK_BYTES {
                    break;
                }
                end = HEADER_ROOM + CHUNK_BYTES;
                let large_buffer = mem::replace(&mut buffer, BytesMut::with_capacity(end));
                buffer.extend_from_slice(&large_buffer);
                if let Some(lease) = &mut self.lease {
                    lease.shrink_to(CHUNK_BYTES);
                }
            }
        }
        self.is_slow = began.elapsed() >= FILL_TIMEOUT;

        // A gathered buffer becomes the log entry itself. If it is only partly filled, the entry
        // would keep the unused capacity allocated. So return such a buffer as a plain chunk, whose
        // bytes `behind` copies into an allocation of the right size.
        let is_full = buffer.len() == end;
        let chunk = Chunk::Gathered(buffer);
        Ok(if is_full { chunk } else { Chunk::Plain(chunk.into_bytes()) })
    }
}

impl Default for Chunk {
    fn default() -> Self {
        Self::Plain(Bytes::new())
    }
}

impl Chunk {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Plain(bytes) => bytes.len(),
            Self::Gathered(buffer) => buffer.len() - HEADER_ROOM,
        }
    }

    pub(super) fn into_bytes(self) -> Bytes {
        match self {
            Self::Plain(bytes) => bytes,
            Self::Gathered(buffer) => buffer.freeze().split_off(HEADER_ROOM),
        }
    }

    /// Removes the first `length` bytes, and returns them.
    pub(super) fn split_to(&mut self, length: usize) -> Self {
        let whole = mem::take(self);
        if length == whole.len() {
            return whole;
        }
        let mut first = whole.into_bytes();
        *self = Self::Plain(first.split_off(length));
        Self::Plain(first)
    }

    /// Returns the `header`, followed by this chunk. For a gathered chunk, the header is written
    /// into the free space before it. Any other chunk is copied.
    pub(super) fn behind(self, header: &[u8]) -> Bytes {
        match self {
            Self::Gathered(mut buffer) if header.len() <= HEADER_ROOM => {
                buffer.advance(HEADER_ROOM - header.len());
                buffer[..header.len()].copy_from_slice(header);
                buffer.freeze()
            }
            chunk => [header, &chunk.into_bytes()].concat().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Provides a content in pieces of an odd size.
    struct Pieces(Bytes);

    impl Source for Pieces {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            Ok((!self.0.is_empty()).then(|| self.0.split_to(self.0.len().min(10_007))))
        }
    }

    /// Returns the lengths in KiB of the chunks of a content, of which the first `slow` may not be
    /// large.
    async fn lengths(kib: usize, announced: Option<u64>, slow: usize) -> Vec<usize> {
        let content: Bytes = (0..kib << 10).map(|at| (at % 251) as u8).collect();
        let mut source = Pieces(content.clone());
        let mut cutter = Cutter::gathering(&mut source, announced.map(|kib| kib << 10));
        let mut chunks = Vec::new();
        while cutter.has_more().await.unwrap() {
            chunks.push(cutter.next(chunks.len() >= slow).await.unwrap().into_bytes());
        }
        assert!(chunks.concat() == content);
        chunks.iter().map(|it| it.len() >> 10).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_large_content_gets_large_chunks_and_they_end_at_the_same_offsets() {
        assert_eq!(lengths(600, Some(600), 0).await, [256, 256, 88]);
        assert_eq!(lengths(4096, Some(4096), 0).await, [1008, 1008, 1008, 1008, 64]);
        assert_eq!(lengths(4096, Some(4096), 2).await, [256, 256, 496, 1008, 1008, 1008, 64]);
        assert_eq!(lengths(6144, None, 0).await[15..], [256, 944, 1008, 96]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_source_is_not_kept_waiting_for_a_large_chunk() {
        struct Slow;

        impl Source for Slow {
            async fn next(&mut self) -> io::Result<Option<Bytes>> {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(Some(Bytes::from_static(&[7; 1024])))
            }
        }

        let mut source = Slow;
        let mut cutter = Cutter::gathering(&mut source, Some(1 << 30));
        assert_eq!(cutter.next(true).await.unwrap().len(), CHUNK_BYTES);
        assert!(!cutter.is_large(true), "the next chunk does not even begin as a large one");
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_size_loses_no_bytes() {
        assert_eq!(lengths(300, Some(100), 0).await, [100, 156, 44]);
        assert_eq!(lengths(300, Some(8192), 0).await, [300]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_gathered_chunk_gets_its_header_without_another_copy() {
        let mut source = Pieces(vec![7; CHUNK_BYTES].into());
        let chunk = Cutter::gathering(&mut source, None).next(false).await.unwrap();
        let Chunk::Gathered(buffer) = &chunk else { panic!("it came in pieces") };
        let end = buffer.as_ptr_range().end;
        let payload = chunk.behind(b"ab");
        assert_eq!((&payload[..3], payload.as_ptr_range().end), (&b"ab\x07"[..], end));
    }
}
