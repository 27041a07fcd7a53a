//! The store keeps the hashes of the HTTP API's tokens, so that all servers know the same ones.
//! What their roles allow is up to the servers.

use serde::{Deserialize, Serialize};

use super::attributes::check_text;
use super::level::FeatureLevel;
use super::refusal::Refusal;
use super::timestamp::Timestamp;

/// The most bytes of a token's roles, including its prefixes.
pub const MAX_ROLES_BYTES: usize = 1024;

/// A token of the HTTP API, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BearerToken {
    /// Its name, of at most 128 bytes.
    pub name: String,
    /// Its roles, with commas between them. Each prefix of its scope is a role `prefix=PREFIX`, so
    /// that a program without scopes refuses the token, and cannot drop its scope.
    pub roles: String,
    /// The hash of its secret, as in a token file.
    pub hash: String,
    /// Its own limit of requests per second.
    pub rate: Option<u32>,
    /// When it was added. The store sets this, so one from a token file has no time.
    pub created: Option<Timestamp>,
    /// Whether it has been revoked. Then no server accepts it, even if its token file has it.
    pub is_revoked: bool,
}

impl BearerToken {
    /// Returns whether it may manage tokens.
    pub fn is_administrator(&self) -> bool {
        !self.is_revoked && self.roles.split(',').any(|role| role == "admin")
    }

    pub(crate) fn check_fields(&self, level: FeatureLevel) -> Result<(), Refusal> {
        let max_roles = if level < FeatureLevel::SCOPES { 128 } else { MAX_ROLES_BYTES };
        check_text("the name", &self.name, 128)?;
        check_text("the list of roles", &self.roles, max_roles)?;
        check_text("the hash", &self.hash, 128)
    }
}

/// Stands for a token in the log entries of its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId([u8; 8]);

impl TokenId {
    /// Returns the ID of the token with this [hash](BearerToken::hash).
    pub fn of(hash: &str) -> Self {
        let digest = blake3::hash(hash.as_bytes());
        Self(std::array::from_fn(|place| digest.as_bytes()[place]))
    }

    /// Maps a number to one that no holder of another token can predict. The result is stored.
    pub(crate) fn scramble(self, number: u64) -> u64 {
        let digest = blake3::hash([self.0, number.to_le_bytes()].as_flattened());
        u64::from_le_bytes(std::array::from_fn(|place| digest.as_bytes()[place]))
    }
}
