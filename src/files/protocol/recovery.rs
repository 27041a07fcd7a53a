//! Records that the store keeps for disaster recovery, because the files alone do not show them:
//!
//! - A `Procedure` marks an operator's multi-step command, such as a restore, as unfinished.
//! - A `Revocation` marks access that an administrator has removed, so that a restore does not
//!   grant it again.

use serde::{Deserialize, Serialize};

use super::attributes::check_text;
use super::name::printable;
use super::refusal::Refusal;

/// The maximum length of each text field in these records, in bytes.
const MAX_TEXT: usize = 255;

/// An operator's command with many steps that has begun, and has not succeeded yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Procedure {
    /// Its name, of at most 255 bytes. All runs of one command have the same name.
    pub name: String,
    /// The ID of the restore point that it restores, or else the empty text.
    pub point: String,
    /// How many things its last run has failed to do. This is 0 if it runs, or was interrupted.
    pub failures: u64,
}

/// Access that was removed, and that neither a restore nor the servers' configuration may grant
/// again automatically.
///
/// Revoked tokens are not recorded here: they stay in the token table, marked as revoked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Revocation {
    /// The access key with this ID was revoked.
    AccessKey(String),
    /// The bucket with this name was made private, but no bucket settings record that, because the
    /// bucket was deleted or belonged to an earlier cluster.
    PublicAccess(String),
    /// The servers' configuration made the bucket with this name public (`NAME:public` in the
    /// option `buckets`), and a command then limited that access. The bucket was deleted since, or
    /// belonged to an earlier cluster. The configuration must not open the whole bucket again.
    PublicSetting(String),
    /// The servers' configuration made the bucket with this name public, and a command then deleted
    /// the bucket. The configuration may create it again, but must not publish a bucket of the same
    /// name that a client has created in the meantime.
    DeletedPublicBucket(String),
}

impl Procedure {
    /// Returns the record for a procedure that is about to start.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    pub(crate) fn check_fields(&self) -> Result<(), Refusal> {
        check_text("the name", &self.name, MAX_TEXT)?;
        check_text("the restore point", &self.point, MAX_TEXT)
    }
}

impl Revocation {
    pub(crate) fn check_fields(&self) -> Result<(), Refusal> {
        let (Self::AccessKey(name)
        | Self::PublicAccess(name)
        | Self::PublicSetting(name)
        | Self::DeletedPublicBucket(name)) = self;
        check_text("the name", name, MAX_TEXT)
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Self::AccessKey(id) => format!("the access key {}", printable(id)),
            Self::PublicAccess(bucket) => format!("public access to {}", printable(bucket)),
            Self::PublicSetting(bucket) => format!("the setting {}:public", printable(bucket)),
            Self::DeletedPublicBucket(bucket) => format!("the public bucket {}", printable(bucket)),
        }
    }
}
