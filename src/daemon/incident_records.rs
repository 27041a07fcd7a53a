//! Replicates the incidents that concern more than one disk, so that `jangada doctor` reports them
//! even if the server that noticed them is down or has been replaced.
//!
//! An *incident* is an event that the operator should review, such as a salvage. It stays *open* on
//! the server that noticed it until the operator dismisses it.
//!
//! The file store already has records for *procedures*, unfinished operations such as a restore,
//! which `jangada doctor` reports. This task stores each open incident as such a record.

use std::time::Duration;

use jangada_client::internal::api::Incident;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError};
use jangada_files::internal::Author;
use jangada_files::{Command, FeatureLevel, Procedure, Via};
use jangada_host::internal::{Admin, OpenIncidents};
use tokio::time::sleep;

use crate::queries::{procedures, unless_refused};

/// The author of these changes in the log.
const AUTHOR: &str = "doctor";
/// The pause while the cluster has no leader, or too low a feature level.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Replicates this server's open incidents whenever there is a new one. Runs until it is dropped.
pub(crate) async fn keep_recording(admin: &dyn Admin, client: Client) {
    let Some(incidents) = admin.open_incidents() else { return std::future::pending().await };
    let client = client.by(Author::new(Via::Http, AUTHOR, None));
    loop {
        // Retry until the cluster has all records, or no incident is left to replicate.
        while !records_of(incidents).is_empty() {
            let level = admin.level().await.map(|it| FeatureLevel::new(it.level));
            let supports_records = level.is_ok_and(|level| level >= FeatureLevel::RECOVERY);
            if supports_records && add_missing(incidents, &client).await.is_ok() {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        incidents.wait_for_another().await;
    }
}

/// Returns a record for each open incident of a kind that is replicated.
fn records_of(incidents: &OpenIncidents) -> Vec<Procedure> {
    incidents.all().iter().filter_map(Incident::record).collect()
}

/// Proposes a record for each open incident that the cluster does not have yet.
async fn add_missing(incidents: &OpenIncidents, client: &Client) -> Result<(), ClientError> {
    let present = procedures(client).await?;
    for record in records_of(incidents).into_iter().filter(|it| !present.contains(it)) {
        let name = record.name.clone();
        let procedure = Box::new(record);
        // If the store refuses the record, skip it. Only other errors, such as timeouts, make the
        // caller try again.
        unless_refused(client.propose(Command::RecordProcedure { procedure }).await)?;

        // If the operator has dismissed the incident meanwhile, the dismissal may have come before
        // the record existed. Remove the record now.
        let is_dismissed = records_of(incidents).iter().all(|open| open.name != name);
        if is_dismissed {
            unless_refused(client.propose(Command::FinishProcedure { name }).await)?;
        }
    }
    Ok(())
}
