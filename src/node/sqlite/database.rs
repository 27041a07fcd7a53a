//! A [`Database`] is the handle through which an application sends SQL to its cluster.
//!
//! A node applies one transaction at a time, so slow SQL would delay all other clients. `Database`
//! therefore first sends everything with a small budget of work. If the SQL exceeds the budget:
//!
//! - A transaction gets a *trial*: one node runs it under a time limit, and rolls it back. If the
//!   trial succeeds, the transaction is proposed again without the small budget.
//! - A query is repeated as a *long query*, which runs on a separate thread.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use super::statement::Error;
use super::{Rows, Schema, SqlError, Sqlite, Statement};
use crate::Client;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// A node may answer a long query with "busy". The query is not retried if less time than this is
/// left.
const MIN_TIME_FOR_RETRY: Duration = Duration::from_millis(250);

/// Executes statements on a replicated SQLite database. It is `Clone + Send + Sync`, and retries
/// across leader changes as its [`Client`] does, so each transaction takes effect once.
pub struct Database<S: Schema> {
    client: Client<Sqlite<S>>,
    timeout: Duration,
}

impl<S: Schema> Database<S> {
    /// Returns a database that uses the client of a node, or one from [`connect`](crate::connect).
    /// Its calls have a timeout of 5 s.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass `node.client()`")]
    pub fn new(client: Client<Sqlite<S>>) -> Self {
        Self { client: client.with_timeout(DEFAULT_TIMEOUT), timeout: DEFAULT_TIMEOUT }
    }

    /// Returns a clone whose calls may take this long. A query is interrupted after that time.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { client: self.client.with_timeout(timeout), timeout }
    }

    /// Executes one statement as a [transaction](Self::transaction).
    ///
    /// # Errors
    /// If the statement fails, or the cluster does not respond.
    pub async fn execute(&self, statement: Statement) -> Result<Rows, Error> {
        Ok(self.transaction([statement]).await?.pop().unwrap_or_default())
    }

    /// Executes statements atomically, and returns their results once a majority of the nodes has
    /// fsynced them. Transactions are serializable, because they run one at a time. A large one is
    /// first tried on one node, and fails if that takes more than half of the timeout.
    ///
    /// # Errors
    /// If a statement fails, or the cluster does not respond.
    pub fn transaction<I: IntoIterator<Item = Statement>>(
        &self,
        statements: I,
    ) -> impl Future<Output = Result<Vec<Rows>, Error>> + Send + use<'_, S, I> {
        let statements: Vec<_> = statements.into_iter().collect();
        let began = Instant::now();

        // First propose the transaction as a small one, under a low limit on its work. If it
        // exceeds that limit, it has no effect, and needs a trial run.
        let reply = self.client.propose(Statement::untried(&statements));
        async move {
            match reply.await? {
                Err(error) if error.exceeds_budget() => {
                    self.try_and_commit(statements, began).await
                }
                reply => Ok(reply?),
            }
        }
    }

    /// Runs a trial of a large transaction on one node, and proposes the transaction if the trial
    /// succeeds. `began` is the start of the call, from which the timeout counts.
    ///
    /// Once the transaction is in the log, no timeout may interrupt it, because all nodes must get
    /// the same result. Without a trial, a mistake in it could block every node or fill every disk.
    async fn try_and_commit(
        &self,
        statements: Vec<Statement>,
        began: Instant,
    ) -> Result<Vec<Rows>, Error> {
        let time_left = || self.timeout.saturating_sub(began.elapsed());

        // The trial gets half of the time, and leaves the other half to the transaction itself.
        let trial = Statement::trial_of(&statements).with_timeout(time_left() / 2);
        self.client.with_timeout(time_left()).query(trial).await??;
        Ok(self.client.with_timeout(time_left()).propose(statements).await??)
    }

    /// Runs a read-only statement, which sees every transaction that was acknowledged before this
    /// call. A statement that takes more than a few milliseconds is started again as a
    /// [long query](Client::long_query), so that transactions do not wait for it.
    ///
    /// A new cluster runs its migrations at its first transaction. If they write the time or a
    /// random value, the contents of the tables are unknown until then. In that case, this method
    /// sends an empty transaction before it reads a table.
    ///
    /// # Errors
    /// If the statement fails or writes, or the cluster does not respond.
    pub async fn query(&self, statement: Statement) -> Result<Rows, Error> {
        let began = Instant::now();
        let mut answer = self.client.query(statement.clone()).await?;

        // The query needs tables that only the first transaction creates, so send an empty one.
        if answer.as_ref().is_err_and(SqlError::is_not_created) {
            self.client.propose(Vec::new()).await??;
            answer = self.client.query(statement.clone()).await?;
        }

        // If the query has exceeded the limits of a short one, run it as a long query. Retry that
        // while the node is busy.
        let mut needs_long_query = answer.as_ref().is_err_and(SqlError::exceeds_budget);
        while needs_long_query {
            let time_left = self.timeout.saturating_sub(began.elapsed());
            let client = self.client.with_timeout(time_left);

            // The query must time out before the client does, or its error would look like an
            // outage. So give the query a tenth less time, but at most 250 ms less.
            let margin = (time_left / 10).min(MIN_TIME_FOR_RETRY);
            answer = client.long_query(statement.clone().with_timeout(time_left - margin)).await?;

            let is_busy = answer.as_ref().is_err_and(SqlError::is_busy);
            needs_long_query = is_busy && time_left > MIN_TIME_FOR_RETRY;
        }
        Ok(answer?)
    }
}

impl<S: Schema> Clone for Database<S> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

impl<S: Schema> fmt::Debug for Database<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Database").field(&S::NAME).finish()
    }
}
