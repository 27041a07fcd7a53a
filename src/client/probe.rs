//! Finds out early that a server hangs, or that its machine is off. Otherwise a request would wait
//! until it times out: the system of a server that hangs accepts connections all the same, and a
//! machine that is off does not refuse any.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::endpoint::Endpoint;

/// Nearly all answers of a server that works come within this time.
pub(super) const PROMPT: Duration = Duration::from_millis(400);

/// Whether a server answers a probe in time.
pub(super) async fn answers(endpoint: &Endpoint, within: Duration) -> bool {
    let answer = async { ask(endpoint).await?.read_u8().await };
    matches!(timeout(within, answer).await, Ok(Ok(_)))
}

/// Whether a server accepts a connection but does not answer a probe, while another server does.
pub(super) async fn hangs(endpoint: &Endpoint, endpoints: &[Endpoint]) -> bool {
    // Without a connection, the request itself fails soon, and certainly has no effect.
    let Ok(mut connection) = ask(endpoint).await else { return false };
    let others = endpoints.iter().filter(|other| *other != endpoint).cloned().collect();
    tokio::select! {
        biased;
        _ = connection.read_u8() => false,
        answers = another_answers(others) => answers,
    }
}

/// Whether the machine of the server at `host` neither accepts nor refuses a connection, while
/// another server answers a probe.
pub(super) async fn is_off(host: &str, endpoints: &[Endpoint]) -> bool {
    let others = endpoints.iter().filter(|other| other.authority() != host).cloned().collect();
    tokio::select! {
        biased;
        _ = TcpStream::connect(host) => false,
        answers = another_answers(others) => answers,
    }
}

/// Gives a server time to answer, then returns whether one of the others does. If all are
/// slow, it is the network, the load or this machine.
async fn another_answers(others: Vec<Endpoint>) -> bool {
    sleep(PROMPT).await;
    // Ask them at the same time, because several may hang.
    let mut probes: JoinSet<bool> =
        others.into_iter().map(|other| async move { answers(&other, PROMPT).await }).collect();
    while let Some(answered) = probes.join_next().await {
        if matches!(answered, Ok(true)) {
            return true;
        }
    }
    false
}

/// Sends a request that needs no token. An HTTPS server rejects it with a TLS alert, which is an
/// answer, too.
async fn ask(endpoint: &Endpoint) -> io::Result<TcpStream> {
    let (host, path) = (endpoint.authority(), endpoint.path());
    let mut connection = TcpStream::connect(&host).await?;
    let request = format!("GET {path}/livez HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    Ok(connection)
}
