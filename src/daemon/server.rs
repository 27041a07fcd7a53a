//! A program runs a file server in one of two ways: [`serve`] takes over the process, and
//! [`Server`] runs on threads of its own. [`check`] validates the settings without starting
//! anything.

use std::convert::identity;
use std::sync::mpsc::channel;
use std::thread::JoinHandle;

use easy_ext::ext;
use jangada_engine::ReplicaHandle;
use jangada_host::internal::{Control, Environment, run_in_foreground, spawn, unexpected_end};
use jangada_host::{ConfigError, ServerError, Settings};
use jangada_raft::{RoleKind, ServerId, Term};
use tokio::sync::oneshot;

use crate::config::Config;
use crate::hosting::file_store;

/// A file server embedded in another program. It is the same server that [`serve`](super::serve())
/// runs, including the HTTP API, but on its own threads. It handles no signals, and never exits the
/// process.
///
/// `examples/embedded_server.rs` creates one, and uses it over HTTP and directly.
///
/// A server that fails stops by itself. [`observe`](ReplicaHandle::observe) on its handle then
/// returns `None`, and [`stop`](Self::stop) returns the error. Dropping a `Server` stops it without
/// waiting.
#[must_use = "the server stops when this is dropped"]
pub struct Server {
    control: Control,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), ServerError>>,
}

impl Server {
    /// Starts a server from its data directory, which [`bootstrap`](super::bootstrap()) or
    /// [`join`](super::join) has created. Blocks until the server has read its log and serves
    /// requests. It may not know a leader yet.
    ///
    /// # Errors
    /// Returns the reason why the server could not start. Its addresses and its data directory have
    /// been released by then.
    pub fn start(settings: Settings) -> Result<Self, ServerError> {
        Self::start_with(settings.into())
    }

    /// Like [`start`](Self::start), but takes a full [`Config`].
    ///
    /// # Errors
    /// Returns the reason why the server could not start.
    pub fn start_with(config: Config) -> Result<Self, ServerError> {
        Self::start_observed(config, |_, _, _| {})
    }

    /// Returns a handle to use the server without HTTP. The handle provides the server's status,
    /// its leader, and clients for its files.
    pub fn handle(&self) -> ReplicaHandle {
        self.control.handle().clone()
    }

    /// Returns the address for HTTP clients, as `host:port`.
    pub fn http_address(&self) -> &str {
        self.control.http_address()
    }

    /// Returns the address for other servers and native clients, as `host:port`.
    pub fn peer_address(&self) -> &str {
        self.control.peer_address()
    }

    /// Stops the server gracefully. Blocks until its addresses and its data directory are free: no
    /// longer than the `shutdown_timeout` of its settings, unless its disk hangs.
    ///
    /// # Errors
    /// Fails if the server had already failed, or if its disk fails during the shutdown.
    pub fn stop(self) -> Result<(), ServerError> {
        // Sending fails if the server has ended by itself. Its thread then returns the reason.
        let _ = self.stop.send(());
        join_server_thread(self.thread)
    }
}

/// The methods of [`Server`] that only jangada's own crates use. They are not public API.
#[ext(ServerExt)]
pub impl Server {
    /// Like [`start_with`](Server::start_with). The server's thread calls `on_role` with its role,
    /// its term and its leader: first when it begins to serve, and then after each change.
    fn start_observed(
        config: Config,
        on_role: impl Fn(RoleKind, Term, Option<ServerId>) + Send + 'static,
    ) -> Result<Server, ServerError> {
        let (started_sender, started) = channel();
        let on_start = move |control| drop(started_sender.send(control));
        // The last argument maps the server's result to the thread's, and `identity` passes it on.
        let (stop, thread) = spawn(
            Environment::system(),
            config.into_host(),
            file_store(),
            on_role,
            on_start,
            identity,
        )?;
        match started.recv() {
            Ok(control) => Ok(Self { control, stop, thread }),
            // The thread has dropped `on_start` without calling it, so the server did not start.
            Err(_) => Err(join_server_thread(thread).err().unwrap_or_else(unexpected_end)),
        }
    }
}

/// Waits for the server's thread to end, and returns its result.
fn join_server_thread(thread: JoinHandle<Result<(), ServerError>>) -> Result<(), ServerError> {
    // If the thread panicked, the panic hook has printed why.
    thread.join().unwrap_or_else(|_| Err(unexpected_end()))
}

/// Serves until a signal stops the process, or the server fails.
///
/// The server takes over the process. It exits the process immediately on a second signal, on a
/// signal during startup, or if its disk hangs. To run a server inside another program, use
/// [`Server`].
///
/// It reads certificates and tokens again when their files change. On SIGHUP it also calls `read`
/// to read the settings again. Only a new log filter takes effect; other settings need a restart.
///
/// # Errors
/// Returns why the server could not start, or why it failed later. [`ServerError::exit_code`] gives
/// the matching exit code for the process.
pub fn serve(
    settings: Settings,
    read: impl Fn() -> Result<Settings, ConfigError> + 'static,
) -> Result<(), ServerError> {
    Config::from(settings).serve(move || read().map(Config::from))
}

impl Config {
    /// Checks these settings as [`check`] does, including those that [`Settings`] lacks.
    ///
    /// # Errors
    /// Returns why the server would not start.
    pub fn check(&self) -> Result<(), ServerError> {
        self.clone().into_host().check(&Environment::system(), &file_store())
    }

    /// Like [`serve`], but with a full `Config`.
    ///
    /// # Errors
    /// Returns why the server could not start, or why it failed later.
    pub fn serve(
        self,
        read: impl Fn() -> Result<Self, ConfigError> + 'static,
    ) -> Result<(), ServerError> {
        let read = Box::new(move || read().map(Self::into_host));
        run_in_foreground(self.into_host(), file_store(), read)
    }
}

/// Checks the certificates, the tokens and the access to HTTP as [`serve`] does,
/// but starts nothing. Logs a warning if there is no data directory yet, and for whatever would
/// make a peer or a client refuse the server or fail to reach it.
///
/// # Errors
/// Returns why the server would not start with these settings.
pub fn check(settings: &Settings) -> Result<(), ServerError> {
    Config::from(settings.clone()).check()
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
        let id = ServerId(1);
        let data = folder.path().join("S1");
        bootstrap(&data, &Identity { cluster: Uuid::from_u128(7), server: id }, &[id]).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = listener.local_addr().unwrap().to_string();
        let free = "127.0.0.1:0";
        let start = |http: &str, listen: &str| {
            let mut settings = Settings::new(id, &data, None).unwrap();
            settings.http = http.to_owned();
            settings.listen = listen.to_owned();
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
