//! Detects early that a server hangs, or that its host is down. Otherwise a request would wait
//! until it times out: the kernel still accepts connections for a hung server, and a host that is
//! down does not refuse them.
//!
//! A *probe* is a `GET /livez` over a new connection. A server is suspected only if it ignores a
//! probe while another server answers one.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::endpoint::Endpoint;
use crate::environment::{Environment, Socket};

/// The time within which a healthy server nearly always answers. It is the timeout of most probes.
pub(crate) const PROMPT: Duration = Duration::from_millis(400);

/// Sends probes, each over a connection of its own.
#[derive(Clone)]
pub(crate) struct Prober(pub(crate) Arc<dyn Environment>);

impl Prober {
    /// Returns whether a server answers a probe within the given time.
    pub(crate) async fn answers(&self, endpoint: &Endpoint, within: Duration) -> bool {
        let answer = async { self.send_probe(endpoint).await?.read_u8().await };
        matches!(timeout(within, answer).await, Ok(Ok(_)))
    }

    /// Returns whether the server at `endpoint` appears to hang: it accepts a connection but does
    /// not answer a probe, while another of the `endpoints` does answer.
    pub(crate) async fn hangs(&self, endpoint: &Endpoint, endpoints: &[Endpoint]) -> bool {
        // If the probe cannot connect, the real request cannot either. That request then fails
        // soon, and certainly has no effect, so the server need not be reported as hanging.
        let Ok(mut connection) = self.send_probe(endpoint).await else { return false };
        let others = endpoints.iter().filter(|other| *other != endpoint).cloned().collect();
        tokio::select! {
            biased;
            _ = connection.read_u8() => false,
            answers = self.another_answers(others) => answers,
        }
    }

    /// Returns whether the host of `endpoint` appears to be down: it neither accepts nor refuses a
    /// connection, while another of the `endpoints` answers a probe.
    pub(crate) async fn is_off(&self, endpoint: &Endpoint, endpoints: &[Endpoint]) -> bool {
        let others = endpoints
            .iter()
            .filter(|other| other.authority() != endpoint.authority())
            .cloned()
            .collect();
        tokio::select! {
            biased;
            _ = self.connect(endpoint) => false,
            answers = self.another_answers(others) => answers,
        }
    }

    /// Sleeps briefly to give the suspected server time to respond, and then returns whether one
    /// of the `others` answers a probe. If none does, the delay is more likely caused by the
    /// network, the load or the client's own host than by the suspected server.
    async fn another_answers(&self, others: Vec<Endpoint>) -> bool {
        sleep(PROMPT).await;

        // Probe the other servers concurrently, because several of them may hang.
        let mut probes: JoinSet<bool> = others
            .into_iter()
            .map(|other| {
                let prober = self.clone();
                async move { prober.answers(&other, PROMPT).await }
            })
            .collect();
        while let Some(answered) = probes.join_next().await {
            if matches!(answered, Ok(true)) {
                return true;
            }
        }
        false
    }

    /// Sends a probe, and returns the socket on which the answer will arrive.
    ///
    /// A probe needs no token, and is always plain HTTP. An HTTPS server rejects it with a TLS
    /// alert, which also counts as an answer.
    async fn send_probe(&self, endpoint: &Endpoint) -> io::Result<Box<dyn Socket>> {
        let host = endpoint.authority();
        let path = endpoint.path();
        let mut connection = self.connect(endpoint).await?;
        let request =
            format!("GET {path}/livez HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).await?;
        Ok(connection)
    }

    async fn connect(&self, to: &Endpoint) -> io::Result<Box<dyn Socket>> {
        let addresses = self.0.resolve(to.host(), to.port()).await?;
        self.0.connect(addresses).await
    }
}
