//! A server that is embedded in another program.

use std::convert::identity;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::channel;
use std::thread::{Builder, JoinHandle};

use jangada_actors::{EventKind, ReplicaHandle};
use jangada_invariants::panic_message;
use jangada_raft::{RoleKind, ServerId, Term};
use tokio::sync::oneshot;

use super::config::{Config, Settings};
use super::control::Control;
use super::error::ServerError;
use super::hosted::Hosted;
use super::serve::{Process, run_in_system, unexpected_end};

/// A file server embedded in another program. It is the same that [`serve`](super::serve()) runs,
/// with the HTTP API, on its own threads. It handles no signals, and never exits the process.
///
/// `examples/embedded_server.rs` creates one, and uses it over HTTP and directly.
///
/// A server that fails stops by itself. Then [`observe`](ReplicaHandle::observe) on its handle
/// returns nothing any more, and [`stop`](Self::stop) returns the error. Dropping a `Server` stops
/// it without waiting.
#[must_use = "the server stops when this is dropped"]
pub struct Server {
    control: Control,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), ServerError>>,
}

impl Server {
    /// Starts a server from its data directory, which [`bootstrap`](super::bootstrap()) or
    /// [`join`](super::join) has created. Blocks until it serves, which takes as long as reading
    /// its log. It may not know a leader yet.
    ///
    /// # Errors
    /// Why it could not start. Its addresses and its data directory are free again then.
    pub fn start(settings: Settings) -> Result<Self, ServerError> {
        Self::start_with(settings.into())
    }

    /// Does what [`start`](Self::start) does, with all settings.
    ///
    /// # Errors
    /// Why it could not start.
    pub fn start_with(config: Config) -> Result<Self, ServerError> {
        Self::start_observed(config, |_, _, _| {})
    }

    /// Does what [`start_with`](Self::start_with) does. The server's thread calls `on_role` with
    /// its role, its term and its leader: once it serves, and whenever they change.
    #[doc(hidden)]
    pub fn start_observed(
        config: Config,
        on_role: impl Fn(RoleKind, Term, Option<ServerId>) + Send + 'static,
    ) -> Result<Self, ServerError> {
        let (on_start, started) = channel();
        let on_start = move |control| drop(on_start.send(control));
        let (stop, thread) = spawn(config, Hosted::files(), on_role, on_start, identity)?;
        match started.recv() {
            Ok(control) => Ok(Self { control, stop, thread }),
            Err(_) => Err(outcome(thread).err().unwrap_or_else(unexpected_end)),
        }
    }

    /// A handle to use the server without HTTP: its status, its leader, and clients for its files.
    pub fn handle(&self) -> ReplicaHandle {
        self.control.handle().clone()
    }

    /// The address for HTTP clients, as `host:port`.
    pub fn http_address(&self) -> &str {
        self.control.http_address()
    }

    /// The address for other servers and native clients, as `host:port`.
    pub fn peer_address(&self) -> &str {
        self.control.peer_address()
    }

    /// Stops the server gracefully. Blocks until its addresses and its data directory are free: no
    /// longer than the `shutdown_timeout` of its settings, unless its disk hangs.
    ///
    /// # Errors
    /// If the server had failed before, or its disk fails.
    pub fn stop(self) -> Result<(), ServerError> {
        // Fails if the server has ended by itself.
        let _ = self.stop.send(());
        outcome(self.thread)
    }
}

/// Runs a server on a new thread, until the returned sender is used or dropped. That thread calls
/// `on_role` as [`Server::start_observed`] says, `on_start` once the server serves, and `on_end`
/// when its addresses and its data directory are free again.
///
/// # Errors
/// If the system refuses the thread.
#[doc(hidden)]
pub fn spawn<T: Send + 'static>(
    config: Config,
    machine: Hosted,
    on_role: impl Fn(RoleKind, Term, Option<ServerId>) + Send + 'static,
    on_start: impl FnOnce(Control) + Send + 'static,
    on_end: impl FnOnce(Result<(), ServerError>) -> T + Send + 'static,
) -> Result<(oneshot::Sender<()>, JoinHandle<T>), ServerError> {
    let (stop, stopped) = oneshot::channel();
    let server = move || run_in_system(run_server(config, machine, on_role, on_start, stopped));
    let thread = Builder::new().name("jangada-server".to_owned()).spawn(move || {
        on_end(catch_unwind(AssertUnwindSafe(server)).unwrap_or_else(|panic| {
            Err(ServerError::Assertion(panic_message(&*panic).unwrap_or_default().to_owned()))
        }))
    });
    Ok((stop, thread.map_err(|error| ServerError::System { what: "a thread", error })?))
}

async fn run_server(
    config: Config,
    machine: Hosted,
    on_role: impl Fn(RoleKind, Term, Option<ServerId>) + 'static,
    on_start: impl FnOnce(Control),
    mut stopped: oneshot::Receiver<()>,
) -> Result<(), ServerError> {
    let (process, receivers) = tokio::select! {
        biased;
        started = Process::start(config, machine) => started?,
        // It may wait minutes for a name.
        _ = &mut stopped => return Ok(()),
    };
    if let Some(seen) = process.server.handle().observe().await {
        on_role(seen.raft.role, seen.raft.term, seen.raft.leader);
    }
    process.server.events().watch(move |event| {
        if let EventKind::Became { role, term, leader, .. } = event.kind {
            on_role(role, term, leader);
        }
    });
    on_start(Control::new(process.admin.clone()));
    tokio::select! {
        biased;
        failure = process.run_until_failure(receivers, || {}) => {
            process.abandon().await;
            Err(failure)
        }
        _ = stopped => process.stop().await,
    }
}

fn outcome(thread: JoinHandle<Result<(), ServerError>>) -> Result<(), ServerError> {
    // If it panicked, the panic hook has printed why.
    thread.join().unwrap_or_else(|_| Err(unexpected_end()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;
    use crate::bootstrap;
    use jangada_storage::Identity;

    /// To retry with another address, the data directory and the other ports must be free.
    #[test]
    fn a_server_that_cannot_start_leaves_nothing_behind() {
        let folder = tempfile::tempdir().unwrap();
        let (id, data) = (ServerId(1), folder.path().join("S1"));
        bootstrap(&data, &Identity { cluster: Uuid::from_u128(7), server: id }, &[id]).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (taken, free) = (listener.local_addr().unwrap().to_string(), "127.0.0.1:0");
        let start = |http: &str, listen: &str| {
            let mut settings = Settings::new(id, &data, None).unwrap();
            (settings.http, settings.listen) = (http.to_owned(), listen.to_owned());
            Server::start(settings)
        };
        assert!(matches!(start(&taken, free), Err(ServerError::Http { .. })));
        assert!(matches!(start(free, &taken), Err(ServerError::Peers(_))));
        let mut settings = Settings::new(id, &data, None).unwrap();
        settings.timing.heartbeat = Duration::ZERO;
        assert!(matches!(Server::start(settings), Err(ServerError::Config(_))));
        start(free, free).unwrap().stop().unwrap();
    }
}
