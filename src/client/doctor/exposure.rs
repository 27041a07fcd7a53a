//! Tracks the shared secrets that a removed server still has on its disk.
//!
//! The members automatically reject a removed server's certificate and token file. However, they
//! cannot invalidate `s3-secret` while applications sign with keys derived from it, and only the
//! object store can revoke the archive's credentials. So the operator must wipe the disk, or rotate
//! these secrets.
//!
//! As a reminder, a removal is recorded as an unfinished [`Procedure`]. That is a record in the
//! replicated store, which `jangada doctor` reports until the operator dismisses it.

use std::time::Duration;

use crate::api::{Incident, IncidentKind};
use crate::call::Client;
use crate::doctor::{Finding, finding_of};
use crate::members::ClientMembersExt;
use crate::procedure::Procedure;

/// The timeout for reading the cluster's settings. It is long enough for the election that follows
/// the removal of a leader.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Records that the server with the ID `removed` still has the cluster's secrets, so that
/// `jangada doctor` reports it. Returns that finding.
///
/// Returns `None` if the cluster has neither an S3 port nor an archive. If no server reports its
/// settings, the secrets are assumed to be exposed.
pub async fn record_exposure(client: &Client, removed: u64) -> Option<Finding> {
    // A checkup is a server's health report, which includes its settings.
    if let Ok(checkup) = client.with_timeout(TIMEOUT).checkup().await {
        let is_on = |setting| checkup.shared_settings.get(setting).is_some_and(|it| it != "off");
        if !is_on("s3-secret") && !is_on("archive") {
            return None;
        }
    }

    let incident = Incident::new(IncidentKind::SecretsExposed, removed);
    Procedure::new(client, &incident.name()).begin().await;
    // The number of members does not affect the text of this kind of finding.
    Some(finding_of(&incident, 0))
}
