//! This module runs a background thread with an actor system, for clients whose own thread has
//! none.
//!
//! A client needs tasks that outlive a call, such as the one that renews a lock. If it is used from
//! a plain thread or from another runtime, these tasks run here.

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

/// An actor system on a thread of its own. A process has one, from when it first needs it.
#[derive(Clone, Debug)]
pub struct Background {
    runtime: Handle,
    arbiter: ArbiterHandle,
}

/// Wakes a thread that waits for a future.
struct Unpark(Thread);

/// How often a future is polled that blocks a runtime. If it yields, tokio leaves it to that
/// runtime to wake it, which cannot.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Background {
    /// Returns the background thread of this process, and starts it if need be.
    ///
    /// # Errors
    /// If it has to be started, and the system refuses a thread or a runtime.
    pub fn get() -> io::Result<Self> {
        static STARTED: Mutex<Option<Background>> = Mutex::new(None);
        let started = &mut *lock(&STARTED);
        let background = started.take().map_or_else(Self::start, Ok)?;
        Ok(started.insert(background).clone())
    }

    fn start() -> io::Result<Self> {
        let (tell, told) = mpsc::channel();
        thread::Builder::new().name("jangada-background".to_owned()).spawn(move || {
            let ended = run(ClockKind::Real, async {
                let this = Self { runtime: Handle::current(), arbiter: Arbiter::current() };
                drop(tell.send(Ok(this)));
                std::future::pending().await
            });
            drop(tell.send(ended));
        })?;
        told.recv().map_err(io::Error::other)?
    }

    /// Calls a function on the background thread, where it can spawn tasks that are not `Send`.
    pub(crate) fn call(&self, function: impl FnOnce() + Send + 'static) {
        self.arbiter.spawn_fn(function);
    }

    /// Runs a future on the calling thread, whether a runtime is running that or not. Its timers,
    /// its sockets and the tasks that it spawns are those of the background.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let blocks_runtime = is_in_runtime();
        let _entered = self.runtime.enter();
        wait_for(future, blocks_runtime)
    }
}

/// Blocks the calling thread until a future is done that needs no particular executor, as those of
/// typed clients and of nodes.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    wait_for(future, is_in_runtime())
}

fn wait_for<T>(future: impl Future<Output = T>, blocks_runtime: bool) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // The budget of the caller's task would never be refilled.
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
