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
    /// Whether the client's tasks should run on this thread, and can.
    pub(super) fn spawns_locally(&self) -> bool {
        // A client cannot move to another thread if its transport cannot, or if it runs in virtual
        // time.
        let is_bound_to_thread =
            || self.shared.requester.transport.portable().is_none() || has_own_clock();
        (has_actor_system() || is_bound_to_thread()) && has_local_set()
    }

    /// Starts a task, and gives it a client with this session, but without conditions.
    ///
    /// # Errors
    /// If no thread can run it.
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
        // A browser has no threads. The `cfg!` keeps the code for them out of the WebAssembly
        // build.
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
        let Requester { transport, clock, rng, .. } = &self.requester;
        let Some(transport) = transport.portable().filter(|_| !has_own_clock()) else {
            return Err(io::Error::other(
                "in a sandbox or in virtual time, the client must run inside a tokio `LocalSet`",
            ));
        };
        let clock = *clock;
        let rng = ChaCha8Rng::from_rng(&mut *rng.borrow_mut());
        let session = Arc::clone(&self.session);
        let (twin, mut jobs): (Twin, _) = unbounded_channel();
        Background::get()?.call(move || {
            let shared = Self::new(Requester::new(transport(), clock, rng), session);
            actix_rt::spawn(async move {
                while let Some(job) = jobs.recv().await {
                    job(&shared);
                }
            });
        });
        Ok(self.twin.get_or_init(|| twin))
    }
}
