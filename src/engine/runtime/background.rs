//! This module runs a background thread with an actor system, for clients whose own thread has
//! none.
//!
//! A client needs tasks that outlive a call, such as the task that renews a lock. If the client is
//! used from a plain thread or from another runtime, these tasks run on the background thread.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use actix_rt::{Arbiter, ArbiterHandle};
use jangada_net::internal::lock;
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;

use super::current_thread::is_in_runtime;
use super::system::{ClockKind, run};

/// An actor system on its own thread. A process has at most one, which is started on first use.
#[derive(Clone, Debug)]
pub struct Background {
    runtime: Handle,
    arbiter: ArbiterHandle,
}

/// Wakes a thread that waits for a future.
struct Unpark(Thread);

/// How often `wait_for` polls its future if it is blocking a thread of a tokio runtime.
///
/// It cannot rely on the waker in that case. When a future yields, tokio defers the wake-up until
/// the thread's runtime runs again, and that runtime is blocked until the future completes.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Background {
    /// Returns the background thread of this process, and starts it if need be.
    ///
    /// # Errors
    /// If it has to be started, and the system refuses a thread or a runtime.
    pub fn get() -> io::Result<Self> {
        static STARTED: Mutex<Option<Background>> = Mutex::new(None);
        let started = &mut *lock(&STARTED);
        let background = match started.take() {
            Some(running) => running,
            None => Self::start()?,
        };
        Ok(started.insert(background).clone())
    }

    /// Spawns the background thread, and waits until its actor system runs.
    fn start() -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel();
        thread::Builder::new().name("jangada-background".to_owned()).spawn(move || {
            // Send the handles to the caller, and then keep the actor system running for ever.
            let failure = run(ClockKind::Real, async {
                let background = Self { runtime: Handle::current(), arbiter: Arbiter::current() };
                drop(sender.send(Ok(background)));
                std::future::pending().await
            });
            // `run` returns only if the runtime could not be started.
            drop(sender.send(failure));
        })?;
        receiver.recv().map_err(io::Error::other)?
    }

    /// Calls a function on the background thread, where it can spawn tasks that are not `Send`.
    pub(crate) fn call(&self, function: impl FnOnce() + Send + 'static) {
        self.arbiter.spawn_fn(function);
    }

    /// Runs a future to completion on the calling thread, which may or may not be inside a runtime.
    /// The future's timers, sockets and spawned tasks belong to the background runtime.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let blocks_runtime = is_in_runtime();
        let _entered = self.runtime.enter();
        wait_for(future, blocks_runtime)
    }
}

/// Blocks the calling thread until a future completes. The future must not need a particular
/// executor. The futures of nodes, and of the typed clients of custom state machines, need none.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    wait_for(future, is_in_runtime())
}

/// Polls a future on the calling thread until it completes, and parks the thread between polls.
/// `blocks_runtime` says whether the thread belongs to a tokio runtime, which this call blocks.
fn wait_for<T>(future: impl Future<Output = T>, blocks_runtime: bool) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // Opt out of tokio's cooperative budget, which would never be refilled while the caller's task
    // is blocked.
    let mut future = pin!(unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending if blocks_runtime => thread::park_timeout(POLL_INTERVAL),
            Poll::Pending => thread::park(),
        }
    }
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
