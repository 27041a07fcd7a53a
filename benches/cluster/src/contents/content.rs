//! Generates the bytes that the benchmark stores. They neither compress nor repeat, so no system
//! can save work on them, and they cost next to nothing to make and to check.

use std::ops::Range;

use anyhow::{Result, bail, ensure};
use jangada_cluster_bench::http::{Head, Http};

pub(crate) const MIB: usize = 1 << 20;
/// Every block of this size is unique: some systems store equal ones only once.
const BLOCK: usize = 4096;

/// Makes contents, which are told apart by their versions, a MiB at a time.
pub(crate) struct Contents(Vec<u8>);

impl Contents {
    /// Creates a generator for contents of up to `size` bytes.
    pub(crate) fn new(size: usize) -> Self {
        let mut state = 88_172_645_463_325_252_u64;
        let words = std::iter::repeat_with(|| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()
        });
        Self(words.flatten().take(size.min(MIB)).collect())
    }

    /// The first MiB of a range of a content, or less. It begins at a whole MiB.
    pub(crate) fn piece(&mut self, version: u64, range: Range<usize>) -> &[u8] {
        let piece = &mut self.0[..range.len().min(MIB)];
        for (at, block) in range.step_by(BLOCK).zip(piece.chunks_exact_mut(BLOCK)) {
            block[..8].copy_from_slice(&version.to_le_bytes());
            block[8..16].copy_from_slice(&(at as u64).to_le_bytes());
        }
        piece
    }

    /// Sends a range of a content as the body of a request.
    pub(crate) async fn send(
        &mut self,
        http: &mut Http,
        version: u64,
        range: Range<usize>,
    ) -> Result<()> {
        for at in range.clone().step_by(MIB) {
            http.send(self.piece(version, at..range.end)).await?;
        }
        Ok(())
    }

    /// Reads a response, which must have this content.
    pub(crate) async fn check(&mut self, http: &mut Http, version: u64, size: usize) -> Result<()> {
        let length = accepted(http).await?.length;
        ensure!(length == Some(size), "{size} bytes were written, and {length:?} are read");
        for at in (0..size).step_by(MIB) {
            let expected = self.piece(version, at..size);
            let read = http.take(expected.len()).await?;
            ensure!(read == expected, "other bytes are read than were written, from {at} on");
        }
        Ok(())
    }
}

/// Reads the head of a response, which must be one of success.
pub(crate) async fn accepted(http: &mut Http) -> Result<Head> {
    let head = http.head().await?;
    if !(200..300).contains(&head.status) {
        bail!("{}: {}", head.status, String::from_utf8_lossy(&http.body(&head).await?));
    }
    Ok(head)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_block_repeats() {
        let mut contents = Contents::new(2 * MIB);
        let mut blocks = BTreeSet::new();
        for (version, at) in [(1, 0), (1, MIB), (2, 0)] {
            blocks.extend(contents.piece(version, at..2 * MIB).chunks(BLOCK).map(<[u8]>::to_vec));
        }
        assert_eq!(blocks.len(), 3 * MIB / BLOCK);
    }
}
