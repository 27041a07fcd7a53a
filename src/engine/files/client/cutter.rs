//! Splits the content of an upload into chunks. Each chunk is an entry of the log, and every server
//! keeps some memory for it while the file exists. So chunks should be as large as the link allows.
//!
//! A byte is copied once between its [`Source`] and the log: pieces are gathered after a reserved
//! prefix, and the header of the command is later written into that prefix.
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

/// Splits the bytes into chunks.
impl Source for Bytes {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let length = self.len().min(CHUNK_BYTES);
        Ok((length > 0).then(|| self.split_to(length)))
    }
}

/// The size of the reserved prefix before gathered bytes. The header of any chunk command fits into
/// it.
const HEADER_ROOM: usize = 128;
/// Only a content of at least this size gets large chunks. A smaller one is stored sooner if its
/// first chunks are replicated while the others arrive.
const LARGE_CONTENT: u64 = 4 << 20;
/// How long a source may take to fill a large chunk. The cluster abandons an upload that sends no
/// chunk for a long time, so a slow source gets ordinary chunks.
const FILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads a source chunk by chunk.
pub(super) struct Cutter<'a, S> {
    source: &'a mut S,
    /// The announced size of the content. The source may provide more or less.
    pub(super) size: Option<u64>,
    /// Whether ordinary chunks are filled completely, too. Otherwise only large chunks are, and
    /// other pieces are passed on as they arrive.
    always_gathers: bool,
    /// The size of all chunks so far.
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

/// Consecutive bytes of a content.
pub(super) enum Chunk {
    /// Bytes that have come in one piece.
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

    /// Takes the memory for the next chunk. Returns `false` if none is spare.
    pub(super) fn try_reserve(&mut self, may_be_large: bool) -> bool {
        let Some(memory) = &self.memory else { return true };
        if self.lease.is_none() {
            self.lease = memory.try_lease(self.next_length(self.is_large(may_be_large)));
        }
        self.lease.is_some()
    }

    /// Returns the memory of the chunk that was returned last. Call it before the next is reserved.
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

    fn is_large(&self, may_be_large: bool) -> bool {
        may_be_large && !self.is_slow && self.size.unwrap_or(self.offset) >= LARGE_CONTENT
    }

    /// Returns the intended length of the next chunk. A slow or short source may fill less.
    fn next_length(&self, is_large: bool) -> usize {
        let full = if is_large { LARGE_CHUNK_BYTES } else { CHUNK_BYTES } as u64;
        // Chunks end at multiples of their size, so that equal contents get equal chunks, which can
        // be deduplicated.
        let length = full - self.offset % full;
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
        let chunk = if !self.has_more().await? || !gathers {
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
                if buffer.len() >= HEADER_ROOM + CHUNK_BYTES {
                    break;
                }
                end = HEADER_ROOM + CHUNK_BYTES;
                let large = mem::replace(&mut buffer, BytesMut::with_capacity(end));
                buffer.extend_from_slice(&large);
                if let Some(lease) = &mut self.lease {
                    lease.shrink_to(CHUNK_BYTES);
                }
            }
        }
        self.is_slow = began.elapsed() >= FILL_TIMEOUT;

        // A partly filled buffer must not become a log entry, which would keep the whole allocation
        // alive. As a plain chunk, it is copied later.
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

    /// Returns the `header`, followed by this chunk.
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
