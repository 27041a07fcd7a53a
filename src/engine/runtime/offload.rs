//! Hashes a large body on other threads, so that the thread that receives it stays free for small
//! requests.
//!
//! The body arrives in *pieces* of any size. They are collected into *batches*, and each large
//! batch is hashed by one *job* on another thread.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{io, mem};

use bytes::Bytes;
use tokio::sync::oneshot;

/// Runs a job on a thread that may block. The future completes when the job has ended.
pub type RunBlocking = Arc<dyn Fn(Box<dyn FnOnce() + Send>) -> Job + Send + Sync>;
type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A batch is full when it has this many bytes, or this many pieces.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_PIECES: usize = 256;
/// A batch of at most this size is hashed on the calling thread, which costs less than waking
/// another thread.
const INLINE_BYTES: usize = 64 << 10;

/// A hasher of type `H` that is fed in batches. It holds at most two batches: one is hashed on
/// another thread while the next one is collected.
pub struct OffloadedHasher<H> {
    /// `None` while a job on another thread owns the hasher.
    hasher: Option<H>,
    /// Feeds bytes to the hasher.
    update: fn(&mut H, &[u8]),
    /// Runs jobs on other threads. If `None`, all batches are hashed on the calling thread.
    threads: Option<RunBlocking>,
    /// The pieces that have not been passed to the hasher yet.
    batch: Vec<Bytes>,
    batch_bytes: usize,
    /// The running job, which gives the hasher back when it completes.
    job: Option<Pin<Box<dyn Future<Output = Option<H>> + Send>>>,
}

impl<H: Send + 'static> OffloadedHasher<H> {
    /// Wraps a hasher. `update` feeds bytes to it, and `threads` runs jobs on other threads.
    /// Without `threads`, all hashing happens on the calling thread.
    pub fn new(hasher: H, update: fn(&mut H, &[u8]), threads: Option<RunBlocking>) -> Self {
        Self { hasher: Some(hasher), update, threads, batch: Vec::new(), batch_bytes: 0, job: None }
    }

    /// Returns the hasher, or `None` while a job on another thread is using it.
    pub fn idle(&mut self) -> Option<&mut H> {
        self.hasher.as_mut()
    }

    /// Waits until there is room for another piece.
    ///
    /// # Errors
    /// If a job was dropped, because the runtime is shutting down.
    pub async fn ready(&mut self) -> io::Result<()> {
        if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_PIECES {
            self.start_batch().await?;
        }
        Ok(())
    }

    /// Adds the next piece. Call [`ready`](Self::ready) before.
    pub fn push(&mut self, piece: &Bytes) {
        self.batch_bytes += piece.len();
        self.batch.push(piece.clone());
    }

    /// Waits until all pieces are hashed, and returns the hasher.
    ///
    /// # Errors
    /// Fails for the same reason as [`ready`](Self::ready).
    pub async fn finish(&mut self) -> io::Result<&mut H> {
        self.start_batch().await?;
        self.join().await
    }

    /// Waits for the running job, and begins to hash the batch.
    async fn start_batch(&mut self) -> io::Result<()> {
        self.join().await?;
        let batch = mem::take(&mut self.batch);
        let update = self.update;
        let is_large = mem::take(&mut self.batch_bytes) > INLINE_BYTES;
        let hasher = self.hasher.take();
        let hash_batch = move || {
            let mut hasher = hasher?;
            for piece in &batch {
                update(&mut hasher, piece);
            }
            Some(hasher)
        };

        let threads = match &self.threads {
            Some(threads) if is_large => threads,
            _ => {
                self.hasher = hash_batch();
                return Ok(());
            }
        };

        // Hash the batch on another thread, which sends the hasher back when it is done.
        let (hasher_sender, hasher_receiver) = oneshot::channel();
        let job = threads(Box::new(move || drop(hasher_sender.send(hash_batch()))));
        self.job = Some(Box::pin(async {
            job.await;
            hasher_receiver.await.ok()?
        }));
        // The job starts only when it is first polled, so poll it once without waiting.
        poll_fn(|context| Poll::Ready(self.poll_job(context).is_ready())).await;
        Ok(())
    }

    /// Waits for the running job, if there is one, and returns the hasher.
    async fn join(&mut self) -> io::Result<&mut H> {
        poll_fn(|context| self.poll_job(context)).await;
        self.hasher.as_mut().ok_or_else(|| io::Error::other("the server is shutting down"))
    }

    fn poll_job(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(job) = &mut self.job {
            self.hasher = ready!(job.as_mut().poll(context));
            self.job = None;
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Feeds pieces of these sizes to a "hasher" that keeps its input. Returns the number of jobs.
    async fn jobs_for(sizes: &[usize]) -> usize {
        let jobs = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&jobs);
        let threads: RunBlocking = Arc::new(move |job| {
            counter.fetch_add(1, Ordering::Relaxed);
            Box::pin(async {
                tokio::task::yield_now().await;
                job();
            })
        });
        let mut hasher = OffloadedHasher::new(Vec::new(), Vec::extend_from_slice, Some(threads));
        let pieces: Vec<Bytes> = sizes
            .iter()
            .enumerate()
            .map(|(number, size)| vec![number as u8; *size].into())
            .collect();
        for piece in &pieces {
            hasher.ready().await.unwrap();
            assert!(hasher.batch_bytes < BATCH_BYTES && hasher.batch.len() < BATCH_PIECES);
            hasher.push(piece);
        }
        assert!(*hasher.finish().await.unwrap() == pieces.concat());
        jobs.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn only_large_batches_are_offloaded_and_their_order_is_kept() {
        assert_eq!(jobs_for(&[]).await, 0);
        assert_eq!(jobs_for(&[INLINE_BYTES]).await, 0);
        assert_eq!(jobs_for(&[1; 1000]).await, 0);
        assert_eq!(jobs_for(&[16 << 10; 65]).await, 4);
        assert_eq!(jobs_for(&[100 << 10; 4]).await, 2);
    }

    #[tokio::test]
    async fn a_dropped_job_is_an_error_instead_of_a_wrong_hash() {
        let threads: RunBlocking = Arc::new(|_| Box::pin(async {}));
        let mut hasher = OffloadedHasher::new(Vec::new(), Vec::extend_from_slice, Some(threads));
        hasher.push(&vec![7; BATCH_BYTES].into());
        assert!(hasher.finish().await.is_err());
    }
}
