//! Receives the Unix signals of a server that owns its process. SIGTERM and SIGINT stop the server,
//! and SIGHUP makes it reload.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::ServerError;

pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    /// Begins to handle the signals.
    pub(super) fn new() -> Result<Self, ServerError> {
        let install_handler = |kind| {
            signal(kind)
                .map_err(|error| ServerError::System { what: "to install signal handlers", error })
        };

        // By default, a write beyond the file size limit (`ulimit -f`) kills the process silently,
        // with SIGXFSZ. If that signal is handled, the write fails instead, and the server reports
        // the error. Tokio keeps the handler installed after the stream is dropped.
        drop(install_handler(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?);

        Ok(Self {
            terminate: install_handler(SignalKind::terminate())?,
            interrupt: install_handler(SignalKind::interrupt())?,
            hang_up: install_handler(SignalKind::hangup())?,
        })
    }

    /// Waits for SIGTERM (15) or SIGINT (2), and returns its number. Calls `reload` on each SIGHUP.
    pub(super) async fn wait_for_stop(&mut self, reload: impl Fn()) -> u8 {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return 15,
                _ = self.interrupt.recv() => return 2,
                _ = self.hang_up.recv() => reload(),
            }
        }
    }
}
