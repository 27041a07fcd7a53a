//! The byte stream of a connection is divided into frames. Each frame is a length of four bytes,
//! big-endian, followed by that many bytes.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::codec::{Decoder, LengthDelimitedCodec, LengthDelimitedCodecError};

/// The maximum size of a frame. For comparison, an `AppendEntries` carries at most 256 KiB of
/// payload, or one larger entry. A part of a snapshot has at most 1 MiB.
pub const MAX_FRAME: usize = 8 << 20;
/// The largest frame during the handshake.
pub(super) const MAX_HANDSHAKE_FRAME: usize = 4 << 10;
/// The size of a new read buffer, and the most that is read at a time.
const READ_BYTES: usize = 64 << 10;
/// A read buffer is reused until it has less spare capacity than this, and is then replaced. The
/// limit is low, to waste little memory: commands in the log share the buffer that they were read
/// into, and keep all of it allocated, unused capacity included.
const MIN_SPARE_CAPACITY: usize = 4 << 10;
/// The size of a frame's length prefix.
const LENGTH_BYTES: usize = 4;

/// Appends one frame to `out`; `body` appends its contents.
pub fn write_frame(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    write_frame_front(out, |out| {
        body(out);
        &[]
    });
}

/// Appends the beginning of a frame to `out`, so that a large payload at its end need not be
/// copied.
///
/// `front` writes the first part of the contents, and returns the payload. The length prefix counts
/// both. This function returns the payload, which the caller must send directly after `out`.
pub(super) fn write_frame_front<'a>(
    out: &mut Vec<u8>,
    front: impl FnOnce(&mut Vec<u8>) -> &'a [u8],
) -> &'a [u8] {
    // Reserve space for the length, and fill it in after the contents are written.
    let start = out.len();
    out.extend([0; LENGTH_BYTES]);
    let rest = front(out);
    let length = u32::try_from(out.len() - start - LENGTH_BYTES + rest.len());
    let length = length.expect("invariant: what is sent is bounded by its queue");
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    rest
}

/// Returns whether this is the error for a frame that is larger than allowed. Checking the
/// `ErrorKind` would not suffice, because TLS errors have the same kind.
pub(super) fn is_too_large(error: &io::Error) -> bool {
    matches!(error.get_ref(), Some(source) if source.is::<LengthDelimitedCodecError>())
}

/// Splits a stream of bytes into frames.
#[derive(Debug)]
pub struct FrameReader {
    codec: LengthDelimitedCodec,
    buffer: BytesMut,
    /// Whether the last frame was larger than `READ_BYTES`. If so, the next frame is expected to be
    /// large too.
    was_large: bool,
}

impl FrameReader {
    /// Creates a reader that accepts frames of at most `limit` bytes.
    pub fn new(limit: usize) -> Self {
        let codec = LengthDelimitedCodec::builder().max_frame_length(limit).new_codec();
        Self { codec, buffer: BytesMut::new(), was_large: false }
    }

    /// Changes the largest accepted frame.
    pub(super) fn set_limit(&mut self, limit: usize) {
        self.codec.set_max_frame_length(limit);
    }

    /// Appends received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next frame, if it is complete.
    ///
    /// # Errors
    /// If the frame is larger than allowed.
    pub fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let frame = self.codec.decode(&mut self.buffer)?.map(BytesMut::freeze);
        if let Some(frame) = &frame {
            self.was_large = frame.len() > READ_BYTES;
        }
        Ok(frame)
    }

    /// Returns how many bytes of an incomplete frame have been received. Call this after
    /// [`next_frame`](Self::next_frame) has returned `None`.
    ///
    /// This is also the physical memory that the frame uses. The buffer may have capacity for the
    /// whole frame, but the unwritten rest takes no physical memory yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns whether the received bytes look like the beginning of an HTTP request.
    pub(super) fn is_http(&self) -> bool {
        self.buffer.windows(8).any(|it| it == b" HTTP/1.")
    }

    /// Reads once from `stream` into the buffer. Returns the number of bytes read, which is 0 at
    /// the end of the stream.
    pub(super) async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<u64> {
        // Growing the buffer copies its contents. So a nearly full buffer is grown only if it holds
        // few bytes. One that holds many, such as most of a large frame, is filled completely
        // first.
        let pending = self.buffer.len();
        let spare = self.buffer.capacity() - self.buffer.len();
        let is_nearly_full = spare < MIN_SPARE_CAPACITY;
        let is_cheap_to_copy = pending < MIN_SPARE_CAPACITY;
        if spare == 0 || (is_nearly_full && is_cheap_to_copy) {
            // As soon as the codec has read a frame's length, it grows the buffer to fit the whole
            // frame, which copies the bytes that were read so far. If the next frame is likely to
            // be large, reserve only a little now, to keep that copy small.
            let additional = if self.was_large { MIN_SPARE_CAPACITY } else { READ_BYTES };
            self.buffer.reserve(additional);
        }

        let mut free = BufMut::limit(&mut self.buffer, READ_BYTES);
        Ok(stream.read_buf(&mut free).await? as u64)
    }

    /// Reads the next frame. Returns `None` if the stream ends between two frames.
    pub(super) async fn read_frame(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = self.next_frame()? {
                return Ok(Some(frame));
            }
            let bytes_read = self.fill(stream).await?;
            if bytes_read == 0 {
                if self.buffer.is_empty() {
                    return Ok(None);
                }
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It was copied into a buffer of twice its size, which the log then kept in memory.
    #[tokio::test]
    async fn a_large_frame_is_read_into_a_buffer_of_its_size() {
        let body = vec![7; 4 * READ_BYTES + 100];
        let mut sent = Vec::new();
        for _ in 0..2 {
            write_frame(&mut sent, |out| out.extend(&body));
        }
        let mut frames = FrameReader::new(MAX_FRAME);
        let mut stream = &sent[..];
        while !stream.is_empty() {
            assert!(frames.read_frame(&mut stream).await.unwrap().unwrap() == body);
            assert!(frames.buffer.capacity() < MIN_SPARE_CAPACITY);
        }
    }
}
