//! The JSON types of incidents. An *incident* is an event that has endangered data or access, such
//! as a disk that lost data. Afterwards the server looks healthy again, so the event is recorded,
//! and `jangada doctor` reports it until an administrator dismisses it.
//!
//! Most kinds of incidents are also replicated. For that they reuse `Procedure`, the record that
//! the file store keeps of an unfinished operation, such as a restore.

use jangada_files::Procedure;
use serde::{Deserialize, Serialize};

/// The path at which an administrator dismisses an incident of one server.
pub const DISMISS: &str = "/v1/cluster/dismiss";

/// An incident, which a server reports until an administrator dismisses it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Incident {
    /// What has happened.
    pub kind: IncidentKind,
    /// The server to which it has happened. That need not be the one that reports it.
    pub server: u64,
    /// A sentence with the particulars, or the empty text.
    #[serde(default)]
    pub detail: String,
}

/// The kinds of incidents. Their names are a stored format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum IncidentKind {
    /// The server's disk has lost data, which was repaired.
    DiskLosesData,
    /// The server no longer has log entries that it had acknowledged.
    RolledBack,
    /// Two processes have run as this server.
    DuplicateServer,
    /// The server has saved the only copy of a file's end.
    Rescued,
    /// The server was removed, and its disk has the cluster's secrets.
    SecretsExposed,
    /// A recovery may have lost revocations.
    AccessMayBeBack,
    /// The server's data was salvaged after the server had been removed from its cluster.
    SalvagedAfterRemoval,
    /// The archive has a later state than the data that was salvaged.
    ArchiveIsNewer,
    /// A kind that a later release has added.
    #[serde(other)]
    Unknown,
}

/// The incident that is to be dismissed.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Dismissal {
    /// Its name, which `jangada doctor` prints.
    pub name: String,
}

/// The kinds of incidents that the whole cluster records, because the record must survive the loss
/// of the disk of the server that noticed them.
const REPLICATED_KINDS: [IncidentKind; 6] = [
    IncidentKind::RolledBack,
    IncidentKind::DuplicateServer,
    IncidentKind::SecretsExposed,
    IncidentKind::AccessMayBeBack,
    IncidentKind::SalvagedAfterRemoval,
    IncidentKind::ArchiveIsNewer,
];

impl Incident {
    /// Encodes this incident as a `Procedure` record, which the cluster replicates and keeps until
    /// an operator has dealt with the incident. Returns `None` for a kind of incident that only one
    /// server records.
    pub fn record(&self) -> Option<Procedure> {
        let mut procedure = Procedure::new(self.name());
        if self.kind == IncidentKind::ArchiveIsNewer {
            // For this kind, `detail` is the ID of the newer restore point.
            procedure.point.clone_from(&self.detail);
        }
        REPLICATED_KINDS.contains(&self.kind).then_some(procedure)
    }

    /// Decodes an incident that [`record`](Self::record) has encoded. Returns `None` if the
    /// procedure is not an incident.
    pub fn of_record(procedure: &Procedure) -> Option<Self> {
        // The only digits in the name of an incident are the server's ID. Some names, such as
        // `lost-revocations`, mention no server. Their incidents get the ID 0.
        let digits = String::from_iter(procedure.name.chars().filter(char::is_ascii_digit));
        let server = digits.parse().unwrap_or(0);

        // Find the kind whose name, with that ID, is the name of the procedure.
        let with_kind = |kind| Self { kind, server, detail: procedure.point.clone() };
        REPLICATED_KINDS
            .into_iter()
            .map(with_kind)
            .find(|incident| incident.name() == procedure.name)
    }

    /// Creates an incident with an empty `detail`.
    pub fn new(kind: IncidentKind, server: u64) -> Self {
        Self { kind, server, detail: String::new() }
    }

    /// Returns the name by which the incident is dismissed. A repeated incident has the same name.
    pub fn name(&self) -> String {
        let id = self.server;
        match self.kind {
            IncidentKind::DiskLosesData => format!("data-loss-on-S{id}"),
            IncidentKind::RolledBack => format!("rollback-of-S{id}"),
            IncidentKind::DuplicateServer => format!("duplicate-of-S{id}"),
            IncidentKind::Rescued => format!("rescue-on-S{id}"),
            IncidentKind::SecretsExposed => format!("wipe-of-S{id}-disk"),
            IncidentKind::AccessMayBeBack => "lost-revocations".to_owned(),
            IncidentKind::SalvagedAfterRemoval => format!("salvage-of-removed-S{id}"),
            IncidentKind::ArchiveIsNewer => "newer-restore-point".to_owned(),
            IncidentKind::Unknown => format!("incident-on-S{id}"),
        }
    }
}
