//! [`Client`] is how an application proposes commands to its state machine and queries it. It only
//! encodes values and passes them through a channel, which is why it is `Send`. At the other end, a
//! [`driver`] task batches the calls and sends them through a [`SessionClient`].

mod blocking;
mod driver;
mod reads;
mod session;
#[cfg(test)]
mod tests;
mod waiters;
mod watch;

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, Response, Sandbox};
use jangada_raft::ServerId;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

pub use blocking::{BlockingClient, BlockingWatch};
use driver::{Call, Handle, Inbox, Kind};
pub use session::SessionClient;
use waiters::Topic;
pub use watch::{Change, ChangeKind, Watch};

use crate::error::Error;
use crate::machine::any::AnyMachine;
use crate::machine::shapes::is_suspect;
use crate::value::{check_readable, decode, encode_request};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes commands to a state machine, and queries it. It is `Clone + Send + Sync`, and its
/// futures are `Send` and work on any executor.
///
/// The client finds the leader, and retries for 5 s or for the time set by
/// [`with_timeout`](Self::with_timeout). It does not retry if it knows that too few servers are up.
/// Retries never apply a command twice. If you drop a command's future, the command may have been
/// applied, or may still be. Concurrent calls are applied in any order.
///
/// Create one client and clone it: any number of tasks can share it, and the commands that they
/// propose concurrently are batched into one log entry. A client and its clones have up to 16
/// sessions. A cluster keeps the 4,096 most recently used sessions, and the client replaces one
/// that has expired.
///
/// The client of a node has its queries answered [by that node](Self::with_reads_at). It can also
/// [wait for](Self::wait_for) an answer, and [follow](Self::watch) the changes of the state
/// machine.
pub struct Client<M: AnyMachine> {
    driver: Arc<Handle>,
    timeout: Duration,
    /// The server that should answer the queries, if there is a preferred one.
    reads_at: Option<ServerId>,
    /// Whether each encoded command is decoded again, as a check, before it is sent. That is needed
    /// if some values of the command type fail a round trip through postcard.
    checks_commands: bool,
    /// Like `checks_commands`, for queries.
    checks_queries: bool,
    machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Client<M> {
    /// Returns a client, and the receiving end of its channel. The caller must start the driver
    /// task with `Inbox::drive`.
    ///
    /// `machine_thread` identifies the thread of the local server's state machine, on which
    /// blocking calls are refused. It stays empty if there is no such thread.
    fn new(reads_at: Option<ServerId>, machine_thread: Arc<OnceLock<ThreadId>>) -> (Self, Inbox) {
        let (driver, inbox) = driver::channel(machine_thread);
        let client = Self {
            driver: Arc::new(driver),
            timeout: DEFAULT_TIMEOUT,
            reads_at,
            checks_commands: is_suspect::<M, M::Command>(),
            checks_queries: is_suspect::<M, M::Query>(),
            machine: PhantomData,
        };
        (client, inbox)
    }

    /// Returns a client of a sandbox. Other threads can use it, too, if the clock is real. Call
    /// this where the sandbox runs: outside its `LocalSet`, the client treats the sandbox as
    /// stopped.
    pub fn of_sandbox(sandbox: &Sandbox) -> Self {
        let (client, inbox) = Self::new(None, Arc::default());
        let session = SessionClient::new(sandbox.state_machine_client(), M::NAME);
        if jangada_engine::internal::has_local_set() {
            spawn_local(inbox.drive(session, sandbox.end_probe()));
        }
        client
    }

    /// Returns a client that sends its calls through `replica`, a server in this process. The
    /// client works until that server stops. Any thread can call this function.
    #[cfg(feature = "tcp")]
    pub fn of_replica(replica: &jangada_engine::ReplicaHandle) -> Self {
        let (client, inbox) = Self::new(Some(replica.id()), replica.machine_thread());
        let handle = replica.clone();
        replica.run_beside(move || {
            let session = SessionClient::new(handle.client_for(M::NAME), M::NAME);
            spawn_local(inbox.drive(session, move || handle.has_ended()));
        });
        client
    }

    /// Returns a client of servers in other processes. It connects in the background, on a thread
    /// that ends when the client and all its clones have been dropped.
    ///
    /// # Errors
    /// If the name of the state machine is not valid, or the thread cannot be started.
    #[cfg(feature = "tcp")]
    pub fn connect(mut config: jangada_net::PeersConfig) -> std::io::Result<Self> {
        use jangada_engine::{ClockKind, Connection, run};

        let machine = jangada_raft::MachineName::new(M::NAME).map_err(std::io::Error::other)?;
        let (client, inbox) = Self::new(None, Arc::default());
        config.listen = None;
        let drive = async move || {
            // `open_for` fails only if it cannot listen, and listening is switched off above.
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
    /// [`Error`] lists the ways in which this can fail. If the state machine refuses the command,
    /// the refusal is returned as a reply, not as an error.
    pub async fn propose(&self, command: M::Command) -> Result<M::Reply, Error> {
        let value = encode_request(&command, self.checks_commands)?;
        drop(command);

        // The rest duplicates `Self::send` instead of calling it, because each level of nested
        // futures makes a write about 2 % more expensive.
        let (result, received) = oneshot::channel();
        let call = Call {
            value,
            check: check_readable::<M::Command>,
            kind: Kind::Write,
            timeout: self.timeout,
            result,
        };
        if let Err(refused) = self.driver.calls.try_send(call) {
            self.wait_for_space(refused).await?;
        }

        // If the channel is closed, the driver was dropped with its thread. It may have sent the
        // command before that, so the outcome is unknown.
        read_result(&received.await.map_err(|_| Error::Unknown)??)
    }

    /// Runs a linearizable query, which sees every command that was acknowledged before this call.
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail. It never returns [`Error::Unknown`].
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.query_with(query, Consistency::Linearizable).await
    }

    /// Runs a linearizable query on a thread of its own, so that commands do not wait for it. The
    /// state machine must implement [`long_query`](crate::Machine::long_query) for that. A node
    /// runs up to four long queries at a time. Use [`with_timeout`](Self::with_timeout) to allow
    /// more than 5 s.
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail. It never returns [`Error::Unknown`].
    pub async fn long_query(&self, query: M::Query) -> Result<M::Answer, Error> {
        let value = encode_request(&query, self.checks_queries)?;
        drop(query);
        let kind = Kind::LongRead(self.reads_at);
        read_result(&self.send(value, check_readable::<M::Query>, kind).await?)
    }

    /// Like [`query`](Self::query), with a choice of how recent the state must be.
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail. It never returns [`Error::Unknown`].
    pub async fn query_with(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<M::Answer, Error> {
        self.query_with_index(query, consistency).await.map(|(answer, _)| answer)
    }

    /// Like [`query_with`](Self::query_with), and also returns the index of the last entry that the
    /// state had applied. A [watch](Self::watch) from the next index has exactly the later changes.
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail. It never returns [`Error::Unknown`].
    pub async fn query_with_index(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<(M::Answer, u64), Error> {
        let value = encode_request(&query, self.checks_queries)?;
        let kind = Kind::Read(consistency, self.reads_at);
        drop(query);
        let response = self.send(value, check_readable::<M::Query>, kind).await?;
        Ok((read_result(&response)?, response.index.0))
    }

    /// Repeats a query until `is_wanted` accepts the answer, and returns that answer. The client
    /// runs the [`query`](Self::query) immediately, and again whenever an entry has been applied
    /// since the last answer. So it never misses a state that persists, but may miss one that the
    /// next entry undoes.
    ///
    /// This method waits indefinitely, even while the cluster has no leader: wrap it in a timeout,
    /// or drop it. All waiting calls of a client and its clones share one long poll, which tells
    /// them of new entries. Calls with equal queries also share their reads.
    ///
    /// ```
    /// # use jangada_machine::{Client, Error, Machine};
    /// # use std::time::Duration;
    /// # async fn f<M: Machine<Query = (), Answer = u64>>(sum: Client<M>) -> Result<(), Error> {
    /// let reached = sum.wait_for((), |sum| *sum >= 100);
    /// match tokio::time::timeout(Duration::from_secs(20), reached).await {
    ///     Ok(sum) => println!("the sum is {}", sum?),
    ///     Err(_) => println!("the sum is still below 100"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node of the client stops, and those errors of a query that would
    /// recur, such as [`Error::Panicked`].
    pub async fn wait_for(
        &self,
        query: M::Query,
        mut is_wanted: impl FnMut(&M::Answer) -> bool,
    ) -> Result<M::Answer, Error> {
        let value = encode_request(&query, self.checks_queries)?;
        // The log index of the last answer. The next query waits for a newer state.
        let mut seen = None;
        drop(query);
        loop {
            let kind = Kind::Wait(Topic::State, self.reads_at, seen);
            let response = self.send(value.clone(), check_readable::<M::Query>, kind).await?;
            let answer = read_result(&response)?;
            if is_wanted(&answer) {
                return Ok(answer);
            }
            seen = Some(response.index);
        }
    }

    /// Follows the changes of the state machine, starting at the log index `from`: each command
    /// that was applied, with its reply, each call of `wake`, and each raise of the version. A
    /// command that was retried appears once, and one that never reached the state machine does not
    /// appear.
    ///
    /// The watch survives leader changes, and switches to another server if its server fails. Each
    /// server keeps at least its last 8 MiB of commands and replies. That history begins anew when
    /// the server starts, restores a snapshot or imports a backup, and has nothing from before the
    /// state that the server has loaded. If no server has the next change, the watch fails with
    /// [`Error::Behind`].
    ///
    /// ```
    /// # use jangada_machine::{ChangeKind, Client, Consistency, Error, Machine};
    /// # async fn f<M>(sum: Client<M>) -> Result<(), Error>
    /// # where M: Machine<Command = u64, Query = (), Answer = u64> {
    /// let (mut copy, index) = sum.query_with_index((), Consistency::Linearizable).await?;
    /// let mut changes = sum.watch(index + 1);
    /// loop {
    ///     if let ChangeKind::Command { command: amount, .. } = changes.recv().await?.kind {
    ///         copy += amount;
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch(&self, from: u64) -> Watch<M> {
        Watch::new(self.clone(), from)
    }

    /// Like [`watch`](Self::watch), but starts at the present. The watch excludes commands that
    /// were acknowledged before this call, and includes all that are proposed after it returns.
    ///
    /// # Errors
    /// [`Error`] lists the ways in which this can fail. It never returns [`Error::Unknown`].
    pub async fn watch_from_now(&self) -> Result<Watch<M>, Error> {
        let now = self.send(Vec::new(), |_| Ok(()), Kind::Now).await?;
        Ok(self.watch(now.index.0 + 1))
    }

    /// Returns a clone whose queries are answered by `node`. By default, a node's own client
    /// queries that node, and any other client queries the server that it reached last.
    ///
    /// A [stale](Consistency::Stale) query goes to no other node, and is retried there until its
    /// timeout.
    ///
    /// For any other query, the node asks the leader how far the log is committed, and answers once
    /// it has applied that much. If the node refuses, is down, or has not responded within 1 s, the
    /// leader or another node answers.
    ///
    /// A [lease](Consistency::Lease) saves time only if `node` is the leader and the client knows
    /// that, as the leader's own client does. Otherwise the query runs as a linearizable one.
    #[must_use]
    pub fn with_reads_at(&self, node: impl Into<ServerId>) -> Self {
        Self { reads_at: Some(node.into()), ..self.clone() }
    }

    /// Returns a clone whose calls keep retrying until `timeout` has passed.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a clone whose calls block.
    pub fn blocking(&self) -> BlockingClient<M> {
        BlockingClient(self.clone())
    }

    /// Passes a call to the driver task, and waits for the response. Commands do not come through
    /// here: see `propose`.
    ///
    /// If the server cannot decode `value`, the driver calls `check` to try that in this process,
    /// which may give a more precise error.
    async fn send(
        &self,
        value: Vec<u8>,
        check: fn(&[u8]) -> Result<(), Error>,
        kind: Kind,
    ) -> Result<Response, Error> {
        let (result, received) = oneshot::channel();
        let call = Call { value, check, kind, timeout: self.timeout, result };
        if let Err(refused) = self.driver.calls.try_send(call) {
            self.wait_for_space(refused).await?;
        }
        received.await.map_err(|_| Error::Stopped)?
    }

    /// Waits until the driver's channel has space, and then queues the call that `try_send` has
    /// `refused`.
    ///
    /// The future is boxed. It is rarely needed, and would otherwise make up most of the size of
    /// the caller's future.
    #[cold]
    fn wait_for_space(
        &self,
        refused: TrySendError<Call>,
    ) -> impl Future<Output = Result<(), Error>> {
        Box::pin(async {
            self.driver.calls.send(refused.into_inner()).await.map_err(|_| Error::Stopped)
        })
    }
}

/// Decodes the reply or the answer in a response.
#[inline]
fn read_result<T: DeserializeOwned>(response: &Response) -> Result<T, Error> {
    decode(&response.answer).map_err(|reason| {
        Error::ResultLost(format!(
            "this binary cannot decode the result, and may be older than the cluster: {reason}"
        ))
    })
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
