//! A command with many steps leaves a marker in the cluster until it is done, so that `jangada doctor`
//! can report it if it is interrupted.
//!
//! The marker is an empty upload, because no listing of files shows one, and it expires after seven
//! days. A command continues without a marker if the cluster refuses it.

use std::time::Duration;

use jangada_files::Attributes;

use crate::call::Client;

/// The name of each marker begins with this.
pub(crate) const PREFIX: &str = ".jangada-unfinished-";
/// In the name of a restore, this precedes the ID of its restore point.
pub const AT_POINT: &str = "-at-point-";
const TIMEOUT: Duration = Duration::from_secs(2);

/// A command that may take several runs.
pub struct Procedure {
    client: Client,
    marker: String,
}

impl Procedure {
    /// All runs must have the same `name`, such as `restore-of-12-files`.
    pub fn new(client: &Client, name: &str) -> Self {
        Self::with_timeout(client, name, TIMEOUT)
    }

    /// The same, with another timeout for each request.
    pub(crate) fn with_timeout(client: &Client, name: &str, timeout: Duration) -> Self {
        Self { client: client.with_timeout(timeout), marker: format!("{PREFIX}{name}") }
    }

    /// Leaves the marker, unless an earlier run has.
    pub async fn begin(&self) {
        if self.client.uploads(&self.marker).await.is_ok_and(|it| it.is_empty()) {
            _ = self.client.begin_upload(&self.marker, None, &Attributes::default()).await;
        }
    }

    /// Removes the marker, if there is one.
    pub async fn finish(&self) {
        for upload in self.client.uploads(&self.marker).await.unwrap_or_default() {
            _ = self.client.abort_upload(&upload).await;
        }
    }
}
