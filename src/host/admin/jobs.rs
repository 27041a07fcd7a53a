//! Lets HTTP workers run a function on the server's thread. Some requests need the [`Replica`],
//! which cannot leave that thread, so a worker sends a function there and waits for its result.

use jangada_engine::Replica;
use tokio::sync::{mpsc, oneshot};

/// A function that runs on the server's thread.
pub(crate) type Job = Box<dyn FnOnce(&Replica) + Send>;

/// The maximum number of jobs that can wait for the server's thread.
pub(crate) const MAX_WAITING: usize = 64;

/// Runs a function on the server's thread, and returns its result; `None` if the server has ended.
pub(crate) async fn run_job<T: Send + 'static>(
    jobs: &mpsc::Sender<Job>,
    job: impl FnOnce(&Replica) -> T + Send + 'static,
) -> Option<T> {
    let (reply, result) = oneshot::channel();
    let job = Box::new(move |server: &Replica| {
        // Sending fails if the HTTP client has disconnected. Nobody needs the result then.
        let _ = reply.send(job(server));
    });
    jobs.send(job).await.ok()?;
    result.await.ok()
}

/// Runs the jobs that [`run_job`] sends. Never returns, even after all senders are gone.
pub(crate) async fn run_jobs(server: &Replica, mut jobs: mpsc::Receiver<Job>) {
    while let Some(job) = jobs.recv().await {
        job(server);
    }
    std::future::pending::<()>().await;
}
