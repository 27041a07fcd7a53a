//! Runs the work of a client that continues after a call has returned: renewing locks, and
//! discarding uploads.
//!
//! In an actor system, the work runs as a task on the client's thread. Other runtimes may not
//! support tasks that are not `Send`, so a copy of the client, its *twin*, does the work on the
//! [`Background`] thread. The twin shares the session, because only the session that started an
//! upload can discard it.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{Client, Shared};
use crate::client::Requester;
use crate::runtime::background::Background;
use crate::runtime::current_thread::{has_actor_system, has_own_clock};
use crate::runtime::system::has_local_set;

/// The channel that sends jobs to a client's twin, one for each lock or upload. The twin ends once
/// this sender is dropped and its jobs are done.
pub(super) type Twin = UnboundedSender<Box<dyn FnOnce(&Rc<Shared>) + Send>>;

impl Client {
    /// Returns whether the client's tasks run on this thread rather than on the background thread.
    ///
    /// This thread is preferred if it has an actor system, or if the client cannot move to another
    /// thread. In either case, it must be able to spawn tasks that are not `Send`.
    pub(super) fn spawns_locally(&self) -> bool {
        // A client cannot move to another thread if its transport cannot, or if it runs in virtual
        // time.
        let is_bound_to_thread =
            || self.shared.requester.transport.portable().is_none() || has_own_clock();
        (has_actor_system() || is_bound_to_thread()) && has_local_set()
    }

    /// Starts a task, and passes it a client with the same session and timeouts as this one, but
    /// without its preconditions.
    ///
    /// # Errors
    /// Fails if no thread can run the task.
    pub(super) fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        task: impl FnOnce(Client) -> F + Send + 'static,
    ) -> io::Result<()> {
        let attempts = self.attempts;
        let timeout = self.shared.requester.timeout.get();
        let start = move |shared: &Rc<Shared>| {
            shared.requester.timeout.set(timeout);
            actix_rt::spawn(task(Self { attempts, ..Self::from_shared(Rc::clone(shared)) }));
        };

        // A browser has no threads. The `cfg!` lets the compiler remove the background thread's
        // code from the WebAssembly build.
        if cfg!(target_family = "wasm") || self.spawns_locally() {
            start(&self.shared);
            return Ok(());
        }
        let sent = self.shared.twin()?.send(Box::new(start));
        sent.map_err(|_| io::Error::other("the client's background thread has stopped"))
    }
}

impl Shared {
    /// Returns the channel to the twin, and starts the twin on first use.
    fn twin(&self) -> io::Result<&Twin> {
        if let Some(twin) = self.twin.get() {
            return Ok(twin);
        }

        // The twin needs a transport that works on another thread. That thread uses the real clock,
        // so this thread must not run in virtual time (`has_own_clock`).
        let Requester { transport, clock, rng, .. } = &self.requester;
        let Some(build_transport) = transport.portable().filter(|_| !has_own_clock()) else {
            return Err(io::Error::other(
                "in a sandbox or in virtual time, the client must run inside a tokio `LocalSet`",
            ));
        };

        // Create the twin on the background thread, where it runs each job that it receives.
        let clock = *clock;
        let rng = ChaCha8Rng::from_rng(&mut *rng.borrow_mut());
        let session = Arc::clone(&self.session);
        let (twin, mut jobs): (Twin, _) = unbounded_channel();
        Background::get()?.call(move || {
            let shared = Self::new(Requester::new(build_transport(), clock, rng), session);
            actix_rt::spawn(async move {
                while let Some(job) = jobs.recv().await {
                    job(&shared);
                }
            });
        });
        Ok(self.twin.get_or_init(|| twin))
    }
}
