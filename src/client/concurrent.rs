//! Runs an operation on many files with a fixed number of concurrent workers, as backups and
//! transfers of folders do.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Calls `work` for each item, with up to eight calls running concurrently. After an error, no new
/// call starts. The running calls finish, and the first error is returned.
///
/// To use this in `tokio::spawn`, let `work` own a clone of the client (`async move`). If `work`
/// borrows the client, the compiler cannot prove that the future is `Send`.
///
/// # Errors
/// If `work` fails for an item.
pub async fn for_each<T, E>(items: &[T], work: impl AsyncFn(&T) -> Result<(), E>) -> Result<(), E> {
    for_each_index(items.len(), |index| work(&items[index])).await
}

/// Calls an operation for each number below `count`, like [`for_each`]. It passes numbers because
/// the compiler cannot always prove that the future of a closure that takes a reference is `Send`.
pub(super) async fn for_each_index<E, F: Future<Output = Result<(), E>>>(
    count: usize,
    work: impl Fn(usize) -> F,
) -> Result<(), E> {
    let next = AtomicUsize::new(0);
    let first_error = Mutex::new(None);
    let worker = || async {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= count {
                return;
            }
            if let Err(error) = work(index).await {
                // Keep all workers from starting another item.
                next.store(count, Ordering::Relaxed);
                locked(&first_error).get_or_insert(error);
            }
        }
    };

    // Run eight workers, each of which uses its own connection. Their futures are boxed, because
    // together they are too large for a thread's stack.
    let worker = || Box::pin(worker());
    tokio::join!(worker(), worker(), worker(), worker(), worker(), worker(), worker(), worker());
    locked(&first_error).take().map_or(Ok(()), Err)
}

/// Locks a mutex and ignores poisoning. That is safe because none of the client's mutexes guards a
/// multi-step update that a panic could leave half done.
pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
