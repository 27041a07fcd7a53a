//! The paths and JSON types with which an operator upgrades, backs up and restores a custom state
//! machine.
//!
//! The program on each member supports the state machine up to some version. The cluster as a whole
//! applies commands with one *active* version, also called the version *in force*. An upgrade
//! raises the active version, which requires that all members support the new one.
//!
//! If the state machine is a SQLite database, it also has an *edition*: the numbered set of rules
//! by which it applies log entries.

use easy_ext::ext;
use serde::{Deserialize, Serialize};

/// The path that reports the active version, and the version of each member.
pub const MACHINE: &str = "/v1/machine";
/// The path that raises the active version.
pub(crate) const MACHINE_UPGRADE: &str = "/v1/machine/upgrade";
/// The path that downloads a backup.
pub(crate) const MACHINE_BACKUP: &str = "/v1/machine/backup";
/// The path that restores a backup.
pub(crate) const MACHINE_RESTORE: &str = "/v1/machine/restore";

/// The version of a state machine that is in force, and those that the members know.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MachineVersions {
    /// The name of the machine.
    pub machine: String,
    /// The highest version that a member has seen in force.
    pub in_force: u32,
    /// The members, sorted by number.
    pub members: Vec<MemberVersion>,
    /// The active edition of a SQLite database, if a member supports a later one. Raising the
    /// version also raises the edition, once all members support that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_edition: Option<u32>,
}

/// The version that the program of a member has.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberVersion {
    /// The number of the node.
    pub id: u64,
    /// The newest version that it knows; none if it does not answer, or does not serve yet.
    pub version: Option<u32>,
}

/// The version that is to be in force.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewVersion {
    /// Every member must serve, and know it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub version: u32,
}

/// A backup of a state machine that has taken effect in a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Restored {
    /// The log entry at which it has.
    pub index: u64,
    /// The version of the machine that is in force from there on.
    pub version: u32,
}

/// Methods of [`MachineVersions`] that only jangada's own crates use. They are not part of the
/// public API.
#[ext(MachineVersionsExt)]
pub impl MachineVersions {
    /// Creates the report for the state machine named `machine`, whose active version is
    /// `in_force`. `members` yields each member's ID, and the newest version that it supports if
    /// that is known.
    fn new(
        machine: &str,
        in_force: u32,
        members: impl Iterator<Item = (u64, Option<u32>)>,
    ) -> Self {
        let members = members.map(|(id, version)| MemberVersion { id, version }).collect();
        Self { machine: machine.to_owned(), in_force, members, outdated_edition: None }
    }
}

/// Methods of [`Restored`] that only jangada's own crates use. They are not part of the public API.
#[ext(RestoredExt)]
pub impl Restored {
    /// Describes a restore that took effect at the log entry `index`, with `version` active.
    fn new(index: u64, version: u32) -> Self {
        Self { index, version }
    }
}
