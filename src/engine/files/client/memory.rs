//! Accounts for the memory that the chunks of one upload hold, from the allocation of a chunk until
//! the cluster has confirmed it.
//!
//! An upload can always hold one ordinary chunk, for which the server reserved memory before the
//! upload began. Additional or large chunks make the upload faster, but it gets them only if memory
//! is spare.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use jangada_files::CHUNK_BYTES;

/// The memory for the chunks of one upload.
pub struct ChunkMemory {
    /// The total bytes of all leases that the upload holds.
    held: Cell<usize>,
    /// The callback that resizes the upload's reservation of spare memory.
    resize_spare: RefCell<Box<dyn FnMut(usize) -> bool>>,
}

crate::impl_debug!(ChunkMemory);

/// The memory of one chunk. It is given back when the lease is dropped.
pub(super) struct Lease {
    memory: Rc<ChunkMemory>,
    bytes: usize,
}

impl ChunkMemory {
    /// Creates the account of an upload that holds no memory yet.
    ///
    /// `resize_spare` is called with the total number of bytes that the upload wants beyond one
    /// ordinary chunk, and returns whether they are granted. It must always grant a number that is
    /// no larger than the one it granted last.
    pub fn new(resize_spare: impl FnMut(usize) -> bool + 'static) -> Self {
        Self { held: Cell::new(0), resize_spare: RefCell::new(Box::new(resize_spare)) }
    }

    /// Reserves memory for another chunk, if enough is spare.
    pub(super) fn try_lease(self: &Rc<Self>, bytes: usize) -> Option<Lease> {
        let is_granted = self.try_hold(self.held.get() + bytes);
        if !is_granted {
            return None;
        }
        Some(Lease { memory: Rc::clone(self), bytes })
    }

    /// Changes the total that the upload holds to `bytes`. Returns whether that was granted.
    fn try_hold(&self, bytes: usize) -> bool {
        let spare_bytes = bytes.saturating_sub(CHUNK_BYTES);
        let is_granted = self.resize_spare.borrow_mut()(spare_bytes);
        if is_granted {
            self.held.set(bytes);
        }
        is_granted
    }
}

impl Lease {
    /// Reduces the lease to at most `bytes`, and gives the rest back.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let freed = self.bytes.saturating_sub(bytes);
        self.bytes -= freed;
        self.memory.try_hold(self.memory.held.get() - freed);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use bytes::Bytes;
    use tokio::time::sleep;

    use super::*;
    use crate::files::client::staged::ClientStagedExt;
    use crate::files::client::{Client, Source};
    use crate::{ClockKind, Sandbox, SandboxOptions, run};

    const PIECE_BYTES: usize = 8 << 10;

    /// The spare memory of an upload: what it holds now, and the most that it has held.
    #[derive(Default)]
    struct Spare {
        now: Cell<usize>,
        peak: Cell<usize>,
    }

    /// Provides a content with a pause before each piece.
    struct Paced {
        rest: Bytes,
        pause: Duration,
        spare: Rc<Spare>,
        /// How many pieces have arrived while the upload held spare memory.
        pieces_with_spare: usize,
    }

    impl Source for Paced {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            if !self.pause.is_zero() {
                sleep(self.pause).await;
            }
            self.pieces_with_spare += usize::from(self.spare.now.get() > 0);
            Ok((!self.rest.is_empty()).then(|| self.rest.split_to(PIECE_BYTES)))
        }
    }

    /// Uploads 8 MiB with at most `limit` bytes of spare memory, and returns the source.
    async fn upload(client: &Client, limit: usize, pause: Duration) -> Paced {
        let spare = Rc::<Spare>::default();
        let counted = Rc::clone(&spare);
        let client = client.with_chunk_memory(ChunkMemory::new(move |bytes| {
            if bytes <= limit {
                counted.now.set(bytes);
                counted.peak.set(counted.peak.get().max(bytes));
            }
            bytes <= limit
        }));

        let rest = Bytes::from(vec![7; 8 << 20]);
        let mut source = Paced { rest, pause, spare, pieces_with_spare: 0 };
        let staged = client.upload(Some(8 << 20), &mut source).await.unwrap();
        assert_eq!(staged.size(), 8 << 20);
        assert_eq!(source.spare.now.get(), 0, "all chunks are confirmed");
        staged.discard().await;
        source
    }

    /// Runs a test with a client whose link has proved fast enough for large chunks.
    fn with_fast_client(test: impl AsyncFnOnce(&Client)) {
        let main = async {
            let options = SandboxOptions { servers: 1, ..SandboxOptions::default() };
            let sandbox = Sandbox::start(options).unwrap();
            let client = sandbox.client();
            upload(&client, usize::MAX, Duration::ZERO).await;
            assert!(client.suits_large_chunks(None));
            test(&client).await;
        };
        run(ClockKind::Virtual, main).unwrap();
    }

    #[test]
    fn a_fast_upload_uses_spare_memory_but_needs_none() {
        with_fast_client(async |client| {
            let unlimited = upload(client, usize::MAX, Duration::ZERO).await;
            assert!((3 << 20..5 << 20).contains(&unlimited.spare.peak.get()));
            for limit in [0, CHUNK_BYTES, 1 << 20] {
                upload(client, limit, Duration::ZERO).await;
            }
        });
    }

    #[test]
    fn a_slow_upload_gives_back_its_spare_memory_within_a_second() {
        with_fast_client(async |client| {
            let slow = upload(client, usize::MAX, Duration::from_millis(250)).await;
            assert!((1..=5).contains(&slow.pieces_with_spare), "{}", slow.pieces_with_spare);
        });
    }
}
