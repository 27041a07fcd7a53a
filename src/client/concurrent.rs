//! Runs an operation on many files with a fixed number of concurrent workers, as backups and
//! transfers of folders do.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Calls `work` for each item, for eight of them at a time. After an error, it begins no other
/// item, finishes those that it has begun, and returns the first error.
///
/// For `tokio::spawn`, let `work` own a clone of the client (`async move`): the compiler cannot
/// prove that the future is `Send` if it has a reference.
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
    let failed = Mutex::new(None);
    let worker = || async {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= count {
                return;
            }
            if let Err(error) = work(index).await {
                next.store(count, Ordering::Relaxed);
                locked(&failed).get_or_insert(error);
            }
        }
    };
    // Each worker has its own connection. Together they are too large for the stack of a thread.
    let worker = || Box::pin(worker());
    tokio::join!(worker(), worker(), worker(), worker(), worker(), worker(), worker(), worker());
    locked(&failed).take().map_or(Ok(()), Err)
}

/// Locks a mutex, also after a panic: none of them guards a change of several steps.
pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
