//! The calls that read and raise the version of a custom state machine. They go to the admin port
//! of a *node*, which is a server that runs such a state machine instead of the file store.

use super::api::{MACHINE, MACHINE_UPGRADE, MachineVersions, NewVersion};
use super::call::Client;
use super::error::{Error, Refusal};
use crate::call::answer::Answer;
use crate::call::request::Request;

impl Client {
    /// Returns the active version of a cluster's custom state machine, and the version that each
    /// member runs.
    ///
    /// # Errors
    /// See [`Error`]. Refused if the cluster is a file store, and with `needs_upgrade` if no node
    /// is new enough to know versions.
    pub async fn machine_versions(&self) -> Result<MachineVersions, Error> {
        self.call_node(|| Request::get(MACHINE)).await?.json()
    }

    /// Activates a version of the state machine permanently. The call is idempotent.
    ///
    /// # Errors
    /// See [`Error`]. Refused while members are down or run an earlier version; the error names
    /// them.
    pub async fn raise_machine_version(&self, version: u32) -> Result<(), Error> {
        let request = || Request::idempotent(MACHINE_UPGRADE).json(&NewVersion { version });
        self.call_node(request).await?.without_content()
    }

    /// Sends a request to the first server that is new enough to know its route.
    pub(super) async fn call_node(&self, request: impl Fn() -> Request) -> Result<Answer, Error> {
        for _ in self.endpoints() {
            // `slow` lets a server that is alive take the whole timeout before it responds.
            match self.call(request().slow()).await {
                Err(error) if error.code() == "no_such_route" => self.skip_server(),
                answer => return answer,
            }
        }
        let detail = "the servers that responded run jangada 0.1.0, which supports neither \
                      backups nor versions of a custom state machine: upgrade them first";
        Err(Refusal::predicted(409, "needs_upgrade", detail))
    }
}
