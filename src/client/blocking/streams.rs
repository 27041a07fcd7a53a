//! Downloads and watches for programs that are not async. A download is a reader, and a watch is an
//! iterator over changes.

use std::io::{self, BufRead, Read};
use std::time::Duration;

use bytes::{Buf, Bytes};
use jangada_engine::internal::Background;
use tokio::time::timeout;

use crate::{Change, Error};

/// A reader for the content of a file. If the connection breaks, the download resumes, from another
/// server if necessary.
///
/// The hash is checked at the end, so the data is verified only once a read has returned 0 bytes.
/// Each [`io::Error`] from this reader wraps an [`Error`].
#[derive(Debug)]
pub struct Download {
    inner: crate::Download<'static>,
    /// The bytes that have arrived, but that the caller has not consumed yet.
    received: Bytes,
    background: Background,
}

/// An iterator over changes of files. It yields each change exactly once and in order, even if the
/// client moves to another server. It blocks until the next change, and ends only after an error.
#[derive(Debug)]
pub struct Watch {
    inner: crate::Watch<'static>,
    has_failed: bool,
    background: Background,
}

impl Download {
    pub(super) fn new(inner: crate::Download<'static>, background: Background) -> Self {
        Self { inner, received: Bytes::new(), background }
    }

    /// Returns the total number of bytes of this download.
    pub fn length(&self) -> u64 {
        self.inner.length()
    }
}

impl BufRead for Download {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.received.is_empty() {
            let next = self.background.block_on(self.inner.next());
            // At the end of the download, the buffer stays empty, which signals end of file.
            self.received = next.map_err(io::Error::other)?.unwrap_or_default();
        }
        Ok(&self.received)
    }

    fn consume(&mut self, amount: usize) {
        self.received.advance(amount);
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

impl Watch {
    pub(super) fn new(inner: crate::Watch<'static>, background: Background) -> Self {
        Self { inner, has_failed: false, background }
    }

    /// Waits up to `wait` for the next change. Returns `None` on timeout. A change that arrives
    /// later is returned by the next call.
    ///
    /// # Errors
    /// If no up-to-date server is found within the client's timeout, or if no server still retains
    /// the next changes.
    pub fn next_within(&mut self, wait: Duration) -> Result<Option<Change>, Error> {
        self.background.block_on(async { timeout(wait, self.inner.next()).await.ok().transpose() })
    }
}

impl Iterator for Watch {
    type Item = Result<Change, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        let next = self.background.block_on(self.inner.next());
        self.has_failed = next.is_err();
        Some(next)
    }
}
