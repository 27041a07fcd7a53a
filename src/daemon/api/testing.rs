//! Lets the tests of the file API send requests to a sandbox, without sockets.

use std::rc::Rc;
use std::sync::Arc;

use jangada_engine::{Client, Sandbox, SandboxOptions};
use jangada_files::FeatureLevel;
use jangada_host::Limits;
use jangada_host::internal::Worker;

use super::FileApi;

pub(super) use jangada_host::internal::testing::{StubAdmin, shared_with};

pub(super) fn api(client: Client) -> Rc<FileApi> {
    with_admin(client).0
}

/// Returns the API of a server that has these limits, and that reports `level` as the cluster's
/// feature level.
pub(super) fn api_at(client: Client, limits: Limits, level: FeatureLevel) -> Rc<FileApi> {
    let shared = shared_with(limits, Arc::new(StubAdmin::at_level(level)));
    Rc::new(FileApi::new(Worker::new(shared), client, None))
}

/// Returns an API, and the stub with which a test makes its server unready or stops it.
pub(super) fn with_admin(client: Client) -> (Rc<FileApi>, Arc<StubAdmin>) {
    let admin = Arc::<StubAdmin>::default();
    let shared = shared_with(Limits::default(), Arc::clone(&admin));
    (Rc::new(FileApi::new(Worker::new(shared), client, None)), admin)
}

/// Starts a sandbox with one server.
pub(crate) fn sandbox() -> Sandbox {
    Sandbox::start(SandboxOptions { servers: 1, ..SandboxOptions::default() }).unwrap()
}
