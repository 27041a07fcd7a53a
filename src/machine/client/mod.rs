//! The typed client: a handle to a [`driver`], which sends through a [`SessionClient`].

mod blocking;
mod driver;
mod session;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use jangada_actors::{Consistency, Sandbox};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

pub use blocking::BlockingClient;
use driver::{Call, Handle, Inbox};
pub use session::SessionClient;

use crate::error::Error;
use crate::machine::AnyMachine;
use crate::value::{check_readable, decode, encode_request};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes commands to a machine, and queries it. It is `Clone + Send + Sync`, and its futures are
/// `Send` and work on any executor.
///
/// It finds the leader, and retries for 5 s unless [`with_timeout`](Self::with_timeout) says
/// otherwise; but not if too few servers are known to be up. A command is applied once all the
/// same. If its future is dropped, it may have been applied, or may still be. Calls that are under
/// way at the same time are applied in any order.
///
/// Keep a client, and clone it: any number of tasks can share it, and the commands that they
/// propose together become one entry of the log. A client and its clones have up to 16 sessions. A
/// cluster keeps the 4,096 that were used last, and the client replaces one that has expired.
pub struct Client<M: AnyMachine> {
    driver: Arc<Handle>,
    timeout: Duration,
    machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Client<M> {
    fn new() -> (Self, Inbox) {
        let (driver, inbox) = driver::channel();
        (Self { driver: Arc::new(driver), timeout: DEFAULT_TIMEOUT, machine: PhantomData }, inbox)
    }

    /// Returns a client of a sandbox. Other threads can use it, too, if the clock is real.
    /// Call this where the sandbox runs: outside its `LocalSet`, it counts as ended.
    pub fn of_sandbox(sandbox: &Sandbox) -> Self {
        let (client, inbox) = Self::new();
        let session = SessionClient::new(sandbox.state_machine_client(), M::NAME);
        if jangada_actors::has_local_set() {
            spawn_local(inbox.drive(session, sandbox.end_probe()));
        }
        client
    }

    /// Returns a client that works through this server, until it ends. Any thread can call this.
    #[cfg(feature = "tcp")]
    pub fn of_replica(replica: &jangada_actors::ReplicaHandle) -> Self {
        let ((client, inbox), handle) = (Self::new(), replica.clone());
        replica.run_beside(move || {
            let session = SessionClient::new(handle.client_for(M::NAME), M::NAME);
            spawn_local(inbox.drive(session, move || handle.has_ended()));
        });
        client
    }

    /// Returns a client of servers in other processes. It connects in the background, on a thread
    /// that ends with its last clone.
    ///
    /// # Errors
    /// If the name of the machine is not valid, or the thread cannot be started.
    #[cfg(feature = "tcp")]
    pub fn connect(mut config: jangada_net::PeersConfig) -> std::io::Result<Self> {
        use jangada_actors::{ClockKind, Connection, run};

        let machine = jangada_raft::MachineName::new(M::NAME).map_err(std::io::Error::other)?;
        let (client, inbox) = Self::new();
        config.listen = None;
        let drive = async move || {
            // Only listening can fail.
            if let Ok(connection) = Connection::open_for(machine, config).await {
                let session = SessionClient::new(connection.state_machine_client(), M::NAME);
                inbox.drive(session, || false).await;
            }
        };
        let thread = std::thread::Builder::new().name("jangada-client".to_owned());
        thread.spawn(move || run(ClockKind::Real, drive()))?;
        Ok(client)
    }

    /// Proposes a command, and returns its reply when it is committed and applied.
    ///
    /// # Errors
    /// As [`Error`] says. If the machine refuses the command, that is a reply.
    pub async fn propose(&self, command: M::Command) -> Result<M::Reply, Error> {
        self.call(command, None).await
    }

    /// Returns the answer to a query. It sees every command whose reply arrived before it began.
    ///
    /// # Errors
    /// As [`Error`] says, but never [`Error::Unknown`].
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.query_with(query, Consistency::Linearizable).await
    }

    /// Like [`query`](Self::query), with a choice of how recent the state must be.
    ///
    /// # Errors
    /// As [`Error`] says, but never [`Error::Unknown`].
    pub async fn query_with(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<M::Answer, Error> {
        self.call(query, Some(consistency)).await
    }

    /// Returns a clone whose calls keep trying for this long.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a clone whose calls block.
    pub fn blocking(&self) -> BlockingClient<M> {
        BlockingClient(self.clone())
    }

    async fn call<R: Serialize + DeserializeOwned, T: DeserializeOwned>(
        &self,
        request: R,
        read: Option<Consistency>,
    ) -> Result<T, Error> {
        let (value, check) = (encode_request(&request)?, check_readable::<R>);
        drop(request);
        let (result, received) = oneshot::channel();
        let calls = &self.driver.calls;
        match calls.try_send(Call { value, check, read, timeout: self.timeout, result }) {
            Ok(()) => {}
            Err(TrySendError::Full(call)) => {
                // Boxed, because it is rare, and most of the size of this future.
                Box::pin(calls.send(call)).await.map_err(|_| Error::Stopped)?;
            }
            Err(TrySendError::Closed(_)) => return Err(Error::Stopped),
        }
        // The driver was dropped with its thread, perhaps after it had sent the command.
        let dropped = move |_| if read.is_some() { Error::Stopped } else { Error::Unknown };
        decode(&received.await.map_err(dropped)??)
            .map_err(|reason| Error::ResultLost(format!("this program cannot read it: {reason}")))
    }
}

impl<M: AnyMachine> Clone for Client<M> {
    fn clone(&self) -> Self {
        Self { driver: self.driver.clone(), ..*self }
    }
}

impl<M: AnyMachine> fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&M::NAME).finish()
    }
}
