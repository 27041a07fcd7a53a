//! A bounded pool of connections, which are kept open for further requests.
//!
//! The pool of hyper-util is not suitable: it has no limit, and leaves each connection to a task of
//! the runtime that opened it, which continues to send a request that has been cancelled.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Request, Response};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::concurrent::locked;
use crate::endpoint::Endpoint;
use crate::error;
use crate::error::FailureKind;
use crate::transport::body::RequestBody;
use crate::transport::connection::{Connection, ResponseBody};
use crate::transport::connector::Connector;
use crate::transport::{connection, connector};

/// Connections to any servers.
pub(crate) struct Pool {
    connector: Connector,
    /// One permit for each connection that may be in use.
    permits: Arc<Semaphore>,
    /// The idle connections, ordered by the time of their last use.
    idle: Mutex<VecDeque<Idle>>,
}

struct Idle {
    endpoint: Endpoint,
    connection: Connection,
    since: Instant,
}

/// The right to use a connection.
pub(crate) struct Lease {
    pool: Arc<Pool>,
    endpoint: Endpoint,
    _permit: OwnedSemaphorePermit,
}

/// Connections idle for longer are discarded, because a NAT or firewall may have dropped them.
const MAX_IDLE: Duration = Duration::from_secs(15);
/// Older connections are discarded, because the server's name may resolve to another address by
/// now.
const MAX_AGE: Duration = Duration::from_secs(75);

impl Pool {
    /// A pool of which at most `limit` connections are in use at a time.
    pub(crate) fn new(connector: Connector, limit: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(limit));
        Arc::new(Self { connector, permits, idle: Mutex::default() })
    }

    /// Waits until a connection to this server may be used.
    pub(crate) async fn lease(self: &Arc<Self>, endpoint: &Endpoint) -> Lease {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.expect("invariant: nobody closes the semaphore");
        Lease { pool: Arc::clone(self), endpoint: endpoint.clone(), _permit: permit }
    }

    /// Takes the most recently used idle connection to a server. The server is least likely to
    /// close that one during the request, which would leave the outcome unknown.
    fn reuse(&self, endpoint: &Endpoint) -> Option<Connection> {
        loop {
            let mut idle = locked(&self.idle);
            let expired = idle.partition_point(|it| it.since.elapsed() > MAX_IDLE);
            idle.drain(..expired);
            let last = idle.iter().rposition(|it| it.endpoint == *endpoint)?;
            let mut connection = idle.remove(last)?.connection;
            drop(idle);
            if connection.opened.elapsed() <= MAX_AGE && connection.resume().is_ok() {
                return Some(connection);
            }
        }
    }
}

impl Lease {
    /// Sends a request, once, and waits for the head of the response.
    ///
    /// # Errors
    /// Returns the kind of failure, which tells whether the server may have received the request,
    /// and a message.
    pub(crate) async fn send(
        self,
        request: Request<RequestBody>,
    ) -> Result<Response<ResponseBody>, (FailureKind, String)> {
        let unreachable = |error| (FailureKind::Unreachable, connector::explain(&error));
        let connection = match self.pool.reuse(&self.endpoint) {
            Some(connection) => connection,
            None => self.pool.connector.connect(&self.endpoint).await.map_err(unreachable)?,
        };
        let mut response = connection.send(request).await.map_err(|error| classify(&error))?;
        response.body_mut().lease = Some(self);
        Ok(response)
    }

    pub(super) fn give_back(self, connection: Connection) {
        let mut idle = locked(&self.pool.idle);
        idle.push_back(Idle { endpoint: self.endpoint, connection, since: Instant::now() });
    }
}

/// Classifies a request that got no response, and says why in words.
fn classify(error: &hyper::Error) -> (FailureKind, String) {
    let cause = connection::cause(error);
    if connection::is_closed(error) {
        (FailureKind::MaybeApplied, "it closed the connection".to_owned())
    } else if error.is_parse() && cause.contains("HTTP version") {
        // An HTTPS server answers plain HTTP like this. It has not understood the request.
        (FailureKind::Unreachable, error::NO_HTTP.to_owned())
    } else {
        (FailureKind::MaybeApplied, cause)
    }
}
