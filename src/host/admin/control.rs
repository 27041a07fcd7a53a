//! A program administers the server that it embeds through a [`Control`], which works from any
//! thread and any executor.

use std::sync::Arc;

use jangada_client::internal::api::Status;
use jangada_engine::ReplicaHandle;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::AdminService;
use crate::http::admin::Admin;
use crate::members::goal::{Goal, Missed};

/// A handle to a server that has started. It does not keep the server from stopping.
#[derive(Clone)]
pub struct Control {
    admin: Arc<AdminService>,
    /// The runtime of the server's thread. The caller's executor may have no timers.
    runtime: Handle,
}

impl Control {
    /// Creates a handle. Call this on the server's thread, because it captures the current runtime.
    pub(crate) fn new(admin: Arc<AdminService>) -> Self {
        Self { admin, runtime: Handle::current() }
    }

    /// Returns the handle to the server's actors.
    pub fn handle(&self) -> &ReplicaHandle {
        &self.admin.handle
    }

    /// Returns the server's address for HTTP clients.
    pub fn http_address(&self) -> &str {
        &self.admin.links.http
    }

    /// Returns the server's address for other servers and native clients.
    pub fn peer_address(&self) -> &str {
        &self.admin.links.peer
    }

    /// Returns the status that the server reports at `/v1/cluster`; `None` if it has stopped.
    pub async fn status(&self) -> Option<Status> {
        let admin = self.admin.clone();
        self.run(async move { admin.status().await.ok() }).await?
    }

    /// Waits until the cluster is in the state that `goal` describes. Returns `None` if the server
    /// stops first, or if it runs the file store instead of a custom state machine.
    pub async fn reach(&self, goal: Goal) -> Option<Result<(), Missed>> {
        // The relay forwards administrative commands to the leader. Only a server with a custom
        // state machine has one.
        let relay = self.admin.relay.clone()?;
        self.run(async move { relay.reach(&goal).await }).await
    }

    /// Runs a future on the server's thread, and returns its output, or `None` if the server stops
    /// first. The future is cancelled if the caller stops waiting.
    async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (mut sender, receiver) = oneshot::channel();
        self.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                value = work => drop(sender.send(value)),
            }
        });
        receiver.await.ok()
    }
}
