//! Runs the seeds of a simulation on several threads, and notices runs that never end.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The stack size of a worker thread. It matches the usual size for the main thread, which reruns a
/// failed world to shrink it.
const STACK_BYTES: usize = 8 << 20;

/// Calls `run` for each seed, on `jobs` worker threads, and passes each result to `on_result` on
/// the calling thread. No further seed is begun once `on_result` has returned `false`.
///
/// Returns the seeds whose runs are stuck, which is normally none. A run in an endless loop cannot
/// be stopped. So if no run begins or ends within `timeout`, the threads are abandoned, and the
/// seeds that they are running count as stuck.
///
/// # Errors
/// If a thread cannot be created, or a run fails.
pub fn run_seeds<T: Send + 'static>(
    seeds: Range<u64>,
    jobs: usize,
    timeout: Duration,
    run: impl Fn(u64) -> io::Result<T> + Clone + Send + 'static,
    mut on_result: impl FnMut(u64, T) -> bool,
) -> io::Result<BTreeSet<u64>> {
    let next_seed = Arc::new(AtomicU64::new(seeds.start));
    let end = seeds.end;
    // The queue is short, so that a slow receiver applies backpressure to the threads.
    let (sender, receiver) = mpsc::sync_channel(2 * jobs);

    // Each thread takes the next seed, and sends `None` when the run begins and the result when it
    // ends.
    let mut threads = Vec::new();
    for _ in 0..jobs {
        let sender = sender.clone();
        let next_seed = next_seed.clone();
        let run = run.clone();
        let work = move || {
            loop {
                let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                if seed >= end || sender.send((seed, None)).is_err() {
                    return;
                }
                if sender.send((seed, Some(run(seed)))).is_err() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("world".to_owned()).stack_size(STACK_BYTES);
        threads.push(thread.spawn(work)?);
    }
    drop(sender);

    // Collect the results until all threads have ended, or the remaining runs appear to be stuck.
    let mut running = BTreeSet::new();
    loop {
        match wait_in_steps(timeout, |step| receiver.recv_timeout(step)) {
            Ok((seed, None)) => {
                running.insert(seed);
            }
            Ok((seed, Some(result))) => {
                running.remove(&seed);
                let keep_going = on_result(seed, result?);
                if !keep_going {
                    // Skip the remaining seeds. The runs in progress still finish.
                    next_seed.store(end, Ordering::Relaxed);
                }
            }
            Err(RecvTimeoutError::Timeout) if running.is_empty() => {}
            Err(RecvTimeoutError::Timeout) => return Ok(running),
            Err(RecvTimeoutError::Disconnected) => {
                for thread in threads {
                    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                }
                return Ok(running);
            }
        }
    }
}

/// Waits for up to `timeout`, by calling `wait` up to ten times with a tenth of it.
///
/// While the process is suspended, as by Ctrl-Z, the clock keeps running. A single long wait would
/// then time out, and healthy runs would count as stuck. In steps, a suspension uses up only one
/// step.
fn wait_in_steps<T>(
    timeout: Duration,
    mut wait: impl FnMut(Duration) -> Result<T, RecvTimeoutError>,
) -> Result<T, RecvTimeoutError> {
    const STEPS: u32 = 10;
    for _ in 0..STEPS {
        match wait(timeout / STEPS) {
            Err(RecvTimeoutError::Timeout) => {}
            result => return result,
        }
    }
    Err(RecvTimeoutError::Timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_process_does_not_take_its_runs_for_endless() {
        let timeout = Duration::from_secs(60);
        let mut results = [Err(RecvTimeoutError::Timeout), Ok(7)].into_iter();
        assert_eq!(wait_in_steps(timeout, |_| results.next().unwrap()), Ok(7));

        let mut waited = Duration::ZERO;
        let silence = wait_in_steps::<()>(timeout, |step| {
            waited += step;
            Err(RecvTimeoutError::Timeout)
        });
        assert_eq!((silence, waited), (Err(RecvTimeoutError::Timeout), timeout));
    }
}
