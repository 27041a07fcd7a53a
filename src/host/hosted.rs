//! This crate runs a server process for any state machine, which its caller describes with a
//! [`Hosted`]. There are two callers:
//!
//! - `jangada-daemon` provides the file store, and [`Services`] such as the file API and S3.
//! - `jangada-node` provides a custom state machine, and a `MachineAdmin` for its versions and
//!   backups.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use jangada_archive::internal::Archive;
use jangada_client::internal::api::CorruptedFiles;
use jangada_engine::{ReplicaHandle, StateMachine, StateMachineFactory};
use jangada_net::BoxFuture;
use jangada_net::internal::Https;
use jangada_raft::MachineName;
use prometheus_client::registry::Registry;

use crate::config::Config;
use crate::environment::Environment;
use crate::error::ServerError;
use crate::http::access::tokens::Tokens;
use crate::http::admin::{Admin, MachineAdmin};
use crate::http::server::{LocalFuture, Port, Responder};
use crate::http::worker::Worker;
use crate::monitoring::audit::ChangeFeed;

/// The state machine that a process is to replicate, with everything that it adds to the process.
pub struct Hosted {
    name: MachineName,
    /// Creates an instance of the state machine.
    make: Box<dyn Fn() -> Box<dyn StateMachine> + Send>,
    pub(crate) admin: Option<Arc<dyn MachineAdmin>>,
    pub(crate) load_services: LoadServices,
}

/// Creates the [`Services`] of a machine from the settings, the data directory, the tokens, and the
/// certificate of the S3 port.
type LoadServices = fn(
    &Environment,
    &Config,
    &Path,
    Option<Arc<Tokens>>,
    Option<Arc<Https>>,
) -> Result<Arc<dyn Services>, ServerError>;

/// What a state machine adds to its process: routes, metrics and background tasks. The default
/// methods add nothing, so the process then serves only the routes that administer the cluster.
pub trait Services: Send + Sync {
    /// Passes the archive, which is the cluster's continuous backup in an object store, to these
    /// services before the server starts. Not called if the server has no archive. The file store
    /// uses this to notice that it has started on an empty volume, although the archive has data.
    ///
    /// - `identity` returns the string that distinguishes this cluster's restore points from those
    ///   of other clusters in the archive. Its result is valid only once the server has had a
    ///   leader.
    /// - `is_log_empty` says whether the server starts with an empty Raft log.
    fn before_start(
        &self,
        _archive: Archive,
        _identity: Box<dyn Fn() -> String + Send + Sync>,
        _is_log_empty: bool,
    ) -> LocalFuture<'_, Result<(), ServerError>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns whether clients may use the native port (jangada's binary protocol) now. The file
    /// store refuses them while the cluster may have to be restored from the archive.
    fn admits_native_clients(&self) -> bool {
        true
    }

    /// Returns the handler of the requests to one port. Each thread of the HTTP server calls this
    /// with its own `worker`, which by itself serves only the routes that administer the cluster.
    fn responder(&self, _port: Port, worker: Worker, _server: &ReplicaHandle) -> Rc<dyn Responder> {
        Rc::new(worker)
    }

    /// Returns what the operator should correct in the setup of these services.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns why these services are not ready for clients, if they are not.
    fn unready_reason(&self) -> Option<String> {
        None
    }

    /// Returns the error that currently keeps these services from working, for `jangada doctor`.
    fn error(&self) -> Option<String> {
        None
    }

    /// Updates the state that these services report. Called before a health checkup.
    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Returns the files that the server cannot read, for `jangada doctor`.
    fn corrupted_files<'a>(&'a self, _server: &'a ReplicaHandle) -> BoxFuture<'a, CorruptedFiles> {
        Box::pin(async { CorruptedFiles::default() })
    }

    /// Returns the settings of these services that must be the same on all servers, as pairs of the
    /// setting's name and a short hash of its value.
    fn shared_settings(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Returns how many S3 requests were answered, and how many of those with a server error.
    fn s3_totals(&self) -> [u64; 2] {
        [0, 0]
    }

    /// Adds the metrics of these services to the registry of the process.
    fn register_metrics(&self, _registry: &mut Registry) {}

    /// Returns the source of the changes that the audit log records.
    fn change_feed(&self, _server: &ReplicaHandle) -> Option<Box<dyn ChangeFeed>> {
        None
    }

    /// Keeps the bearer tokens in sync with the replicated state. The future must run forever: the
    /// server fails if it completes.
    fn follow_tokens<'a>(
        &'a self,
        _admin: &'a dyn Admin,
        _server: ReplicaHandle,
    ) -> LocalFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    /// Runs all background tasks other than `follow_tokens`, on the server's thread. The future
    /// must run forever: the server fails if it completes.
    fn run<'a>(&'a self, _admin: &'a dyn Admin, _server: ReplicaHandle) -> LocalFuture<'a, ()> {
        Box::pin(std::future::pending())
    }
}

/// The services of a state machine that adds nothing to its process.
pub(crate) struct NoServices;

impl Services for NoServices {}

impl Hosted {
    /// Describes a state machine without services. The server calls `make`, on its own thread, to
    /// create an instance of the state machine.
    pub fn new(
        name: MachineName,
        make: impl Fn() -> Box<dyn StateMachine> + Send + 'static,
    ) -> Self {
        Self {
            name,
            make: Box::new(make),
            admin: None,
            load_services: |_, _, _, _, _| Ok(Arc::new(NoServices)),
        }
    }

    /// Adds services, which the process loads before it starts its actors.
    pub fn with_services(self, load_services: LoadServices) -> Self {
        Self { load_services, ..self }
    }

    /// Adds the interface through which the HTTP API manages the versions and the backups of a
    /// custom state machine.
    pub fn with_admin(self, admin: Arc<dyn MachineAdmin>) -> Self {
        Self { admin: Some(admin), ..self }
    }

    pub(crate) fn name(&self) -> MachineName {
        self.name
    }

    /// Returns the name of a custom state machine, and `None` for the file store.
    pub(crate) fn own_name(&self) -> Option<MachineName> {
        if self.name == MachineName::FILES { None } else { Some(self.name) }
    }

    pub(crate) fn into_factory(self) -> StateMachineFactory {
        Rc::new(self.make)
    }
}
