//! Sends small requests at a fixed rate, and measures each from the time at which it was due. A
//! closed loop would send nothing during a stall, and so count the stall only once.

use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use jangada_cluster_bench::figures::percentile;
use tokio::runtime::Builder;
use tokio::time::timeout;

/// The number of connections, which take turns. Each has a thread, because tokio's timers would add
/// up to a millisecond to every latency.
const CONNECTIONS: u32 = 16;
/// The time for connecting before the first request is due.
const LEAD_TIME: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Requests that are being sent in the background.
pub(crate) struct Probe {
    end: Arc<OnceLock<Instant>>,
    threads: Vec<JoinHandle<Result<Vec<f64>>>>,
}

/// Percentiles of a latency, in milliseconds.
pub(crate) struct Latency {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

impl Probe {
    /// Starts to send one request in each `interval`. Returns when the first one is due.
    pub(crate) fn start<C>(
        interval: Duration,
        connect: impl AsyncFn() -> Result<C> + Clone + Send + 'static,
        request: impl AsyncFn(&mut C, u32) -> Result<()> + Clone + Send + 'static,
    ) -> Self {
        let first = Instant::now() + LEAD_TIME;
        let end = Arc::new(OnceLock::new());
        let spawn = |number| {
            let connect = connect.clone();
            let request = request.clone();
            let end = end.clone();
            thread::spawn(move || {
                let runtime = Builder::new_current_thread().enable_all().build()?;
                let mut client = runtime.block_on(connect())?;
                let mut latencies = Vec::new();
                let mut due = first + interval * number;
                // Requests that are overdue at the end are still sent.
                while end.get().is_none_or(|end| due < *end) {
                    let left = due.saturating_duration_since(Instant::now());
                    if !left.is_zero() {
                        thread::park_timeout(left);
                        continue;
                    }
                    runtime.block_on(async {
                        timeout(REQUEST_TIMEOUT, request(&mut client, number)).await?
                    })?;
                    latencies.push(due.elapsed().as_secs_f64() * 1000.0);
                    due += interval * CONNECTIONS;
                }
                Ok(latencies)
            })
        };
        let threads = (0..CONNECTIONS).map(spawn).collect();
        thread::sleep(first.saturating_duration_since(Instant::now()));
        Self { end, threads }
    }

    /// Waits for the requests that were due until now. Fails if one of them has failed.
    pub(crate) fn finish(mut self) -> Result<Latency> {
        self.stop();
        let mut all = Vec::new();
        for thread in self.threads.drain(..) {
            all.extend(thread.join().map_err(|_| anyhow!("a client has panicked"))??);
        }
        all.sort_unstable_by(f64::total_cmp);
        Ok(Latency { p50: percentile(&all, 0.5), p99: percentile(&all, 0.99) })
    }

    /// Lets no more requests become due.
    pub(crate) fn stop(&self) {
        self.end.get_or_init(Instant::now);
        for handle in self.threads.iter() {
            handle.thread().unpark();
        }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.stop();
    }
}
