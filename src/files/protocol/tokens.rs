//! The bearer tokens of the HTTP API, as the store keeps them. The store replicates the hashes of
//! the tokens, so that all servers accept the same tokens. The servers, not the store, decide what
//! each role allows.

use serde::{Deserialize, Serialize};

use super::attributes::check_text;
use super::level::FeatureLevel;
use super::refusal::Refusal;
use super::timestamp::Timestamp;

/// The maximum length of a token's role list in bytes, including its scope prefixes.
pub const MAX_ROLES_BYTES: usize = 1024;

/// A token of the HTTP API, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BearerToken {
    /// Its name, of at most 128 bytes.
    pub name: String,
    /// Its roles, separated by commas. Each prefix of its scope is stored as a role
    /// `prefix=PREFIX`, so that a release that does not support scopes rejects the token instead of
    /// ignoring its scope.
    pub roles: String,
    /// The hash of its secret, as in a token file.
    pub hash: String,
    /// Its own limit of requests per second.
    pub rate: Option<u32>,
    /// When it was added. The store sets this, so it is `None` for a token from a token file.
    pub created: Option<Timestamp>,
    /// Whether the token has been revoked. No server accepts a revoked token, even if the server's
    /// token file lists it.
    pub is_revoked: bool,
}

impl BearerToken {
    /// Returns whether the token is an unrevoked `admin` token, which may manage other tokens.
    pub fn is_administrator(&self) -> bool {
        !self.is_revoked && self.roles.split(',').any(|role| role == "admin")
    }

    /// Checks the text fields. From the feature level with scopes on, the list of roles may be
    /// longer, because it also holds the prefixes of the scope.
    pub(crate) fn check_fields(&self, level: FeatureLevel) -> Result<(), Refusal> {
        let max_roles = if level < FeatureLevel::SCOPES { 128 } else { MAX_ROLES_BYTES };
        check_text("the name", &self.name, 128)?;
        check_text("the list of roles", &self.roles, max_roles)?;
        check_text("the hash", &self.hash, 128)
    }
}

/// A short ID of a token. A log entry carries it to identify the token that made the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId([u8; 8]);

impl TokenId {
    /// Returns the ID of the token with this [hash](BearerToken::hash).
    pub fn of(hash: &str) -> Self {
        let digest = blake3::hash(hash.as_bytes());
        Self(std::array::from_fn(|place| digest.as_bytes()[place]))
    }

    /// Hashes a number with this token's ID, so that the holder of another token cannot predict the
    /// result. Results are stored, so this function must never change.
    pub(crate) fn scramble(self, number: u64) -> u64 {
        let digest = blake3::hash([self.0, number.to_le_bytes()].as_flattened());
        u64::from_le_bytes(std::array::from_fn(|place| digest.as_bytes()[place]))
    }
}
