//! A bounded pool of connections, which are kept open for further requests.
//!
//! The pool of hyper-util is not suitable, for two reasons. It has no limit. And it drives each
//! connection in a background task, on the runtime that opened the connection, and that task
//! continues to send a request after the caller has cancelled it.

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

/// The open connections of a client, to all of its servers.
pub(crate) struct Pool {
    connector: Connector,
    /// One permit for each connection that may be in use.
    permits: Arc<Semaphore>,
    /// The idle connections, the least recently used first.
    idle: Mutex<VecDeque<Idle>>,
}

struct Idle {
    endpoint: Endpoint,
    connection: Connection,
    since: Instant,
}

/// A permit to use one connection to `endpoint`. The connection itself is taken from the pool, or
/// opened, only when the request is sent.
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
    /// Creates a pool in which at most `limit` connections are in use at a time.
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

    /// Takes the most recently used idle connection to a server, if there is a usable one.
    ///
    /// If the server closes a connection during a request, the outcome of the request is unknown.
    /// That is least likely for the connection that has been idle for the shortest time.
    fn reuse(&self, endpoint: &Endpoint) -> Option<Connection> {
        loop {
            let mut idle = locked(&self.idle);
            let expired_count = idle.partition_point(|it| it.since.elapsed() > MAX_IDLE);
            idle.drain(..expired_count);
            let newest = idle.iter().rposition(|it| it.endpoint == *endpoint)?;
            let mut connection = idle.remove(newest)?.connection;
            drop(idle);

            // If the connection is too old or the server has closed it, try the next one.
            if connection.opened.elapsed() > MAX_AGE {
                continue;
            }
            if connection.resume().is_ok() {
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

    /// Returns `connection` to the pool for reuse, and releases the permit.
    pub(super) fn give_back(self, connection: Connection) {
        let mut idle = locked(&self.pool.idle);
        idle.push_back(Idle { endpoint: self.endpoint, connection, since: Instant::now() });
    }
}

/// Converts the error of a request that got no response into a failure kind and a message.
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
