//! Downloads and watches for programs that are not async. A download is a reader, and a watch is an
//! iterator over changes.

use std::io::{self, BufRead, Read};
use std::time::Duration;

use bytes::{Buf, Bytes};
use jangada_engine::internal::Background;
use tokio::time::timeout;

use crate::{Change, Error};

/// A content that is being read. If the connection breaks, it continues, at another server if
/// necessary.
///
/// Its hash is checked at the end: only a read that returns no more bytes confirms those before. An
/// [`io::Error`] from it holds an [`Error`].
#[derive(Debug)]
pub struct Download {
    inner: crate::Download<'static>,
    received: Bytes,
    background: Background,
}

/// Changes of files, each exactly once and in order, even if the server changes. The iterator waits
/// for the next one, and ends only after an error.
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

    /// The total number of bytes of this download.
    pub fn length(&self) -> u64 {
        self.inner.length()
    }
}

impl BufRead for Download {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.received.is_empty() {
            let next = self.background.block_on(self.inner.next());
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

    /// Waits at most this long for the next change. If none comes, none is lost.
    ///
    /// # Errors
    /// If no server is current within the client's timeout, or none has the next changes any more.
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
