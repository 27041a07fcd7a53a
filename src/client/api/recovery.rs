//! The JSON types of the two kinds of records that a recovery depends on.
//!
//! A *procedure* is an operation with several steps, such as a restore. The cluster keeps a record
//! of it until it has finished. A *revocation* records that an access key or public access was
//! removed, so that a restore does not bring it back.
//!
//! A cluster can inherit revocations when it is restored. In the descriptions of the fields, an
//! *earlier cluster* is the one whose data was restored. The servers' setting `buckets` makes a
//! bucket public with an entry `NAME:public`, and an operator can limit that access later.

use jangada_files::{Procedure, Revocation};
use serde::{Deserialize, Serialize};

/// The path of all unfinished procedures.
pub const PROCEDURES: &str = "/v1/procedures";
/// The path at which a restore records its procedure. It does not require the role `admin`.
pub const RESTORES: &str = "/v1/restores";
/// The path of the revocations.
pub const REVOCATIONS: &str = "/v1/revocations";

/// The name prefix of the procedure of a restore.
pub const RESTORE_PROCEDURE: &str = "restore";
/// The separator in the procedure name `NAME.by-TOKEN`. If a token without the role `admin` runs a
/// restore, the server records the procedure under such a name, to show which token owns it.
pub const OWNER: &str = ".by-";

/// The unfinished procedures.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProcedureList {
    /// Sorted by name.
    pub procedures: Vec<Procedure>,
}

/// The new state of a procedure.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProcedureUpdate {
    /// The procedure.
    pub procedure: Procedure,
    /// Whether its record is to be removed.
    #[serde(default)]
    pub is_finished: bool,
}

/// The access that commands have removed, as far as nothing else shows it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Revocations {
    /// The IDs of the revoked access keys.
    pub access_keys: Vec<String>,
    /// The buckets that were made private, and were then deleted, or belonged to an earlier
    /// cluster.
    pub buckets: Vec<String>,
    /// The buckets in which a command has limited what `:public` in the setting `buckets` grants,
    /// and that were then deleted, or belonged to an earlier cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limited_buckets: Vec<String>,
    /// The buckets that were deleted while `:public` in the setting `buckets` applied to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_buckets: Vec<String>,
}

impl Revocations {
    /// Returns whether nothing was revoked.
    pub fn is_empty(&self) -> bool {
        self.records().next().is_none()
    }

    /// Returns the revocations in the form in which the file store keeps them.
    pub fn records(&self) -> impl Iterator<Item = Revocation> {
        let keys = self.access_keys.iter().cloned().map(Revocation::AccessKey);
        let buckets = self.buckets.iter().cloned().map(Revocation::PublicAccess);
        let settings = self.limited_buckets.iter().cloned().map(Revocation::PublicSetting);
        let deleted = self.deleted_buckets.iter().cloned().map(Revocation::DeletedPublicBucket);
        keys.chain(buckets).chain(settings).chain(deleted)
    }
}

impl FromIterator<Revocation> for Revocations {
    fn from_iter<T: IntoIterator<Item = Revocation>>(records: T) -> Self {
        let mut revocations = Self::default();
        for record in records {
            #[deny(clippy::wildcard_enum_match_arm)]
            match record {
                Revocation::AccessKey(id) => revocations.access_keys.push(id),
                Revocation::PublicAccess(bucket) => revocations.buckets.push(bucket),
                Revocation::PublicSetting(bucket) => revocations.limited_buckets.push(bucket),
                Revocation::DeletedPublicBucket(bucket) => revocations.deleted_buckets.push(bucket),
                _ => unreachable!("invariant: each kind of revocation has an arm"),
            }
        }
        revocations
    }
}
