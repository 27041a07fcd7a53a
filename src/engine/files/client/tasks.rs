//! Runs the work of a client that continues after a call has returned: renewing locks, and
//! discarding uploads.
//!
//! In an actor system, the work runs as a task on the client's thread. Other runtimes may not
//! support tasks that are not `Send`, so a copy of the client does the work on the [`Background`]
//! thread. The copy shares the session, because only the session that started an upload can discard
//! it.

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

/// Takes work to a twin: one job for each lock or upload. The twin ends when this is dropped, and
/// its work is done.
pub(super) type Twin = UnboundedSender<Box<dyn FnOnce(&Rc<Shared>) + Send>>;

impl Client {
    /// Whether its tasks belong on this thread, and can run there.
    pub(super) fn spawns_locally(&self) -> bool {
        let is_bound = || self.shared.requester.transport.portable().is_none() || has_own_clock();
        (has_actor_system() || is_bound()) && has_local_set()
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
        // The page has no threads, and need not carry the code for them.
        if cfg!(target_family = "wasm") || self.spawns_locally() {
            start(&self.shared);
            return Ok(());
        }
        let sent = self.shared.twin()?.send(Box::new(start));
        sent.map_err(|_| io::Error::other("the client's background thread has stopped"))
    }
}

impl Shared {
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
