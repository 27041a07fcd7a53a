//! The JSON types with which an operator manages tokens, and with which a backup saves credentials.

use jangada_files::{AccessKey, BearerToken, Timestamp};
use serde::{Deserialize, Serialize};

/// The path of the tokens.
pub const TOKENS: &str = "/v1/tokens";
/// The path at which a backup reads, and a restore writes, all access keys and tokens.
pub const CREDENTIALS: &str = "/v1/credentials";

/// A token that is to be added. The client draws the secret, and no server is told it.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Its name: up to 64 letters, digits and `-._@`.
    pub name: String,
    /// Some of `read`, `write`, `admin`, `metrics` and `chaos`. Each `prefix=PREFIX` adds a
    /// percent-encoded prefix to the token's scope, which needs feature level 5.
    pub roles: Vec<String>,
    /// `blake3:` or `sha256:`, and the hash of the secret in hexadecimal.
    pub hash: String,
    /// Its own limit of requests per second.
    pub rate: Option<u32>,
}

/// The key of the entries `prefix=PREFIX` in a token's list of roles. Together, those entries are
/// the token's *scope*: the name prefixes that it is limited to.
pub const PREFIX_ROLE: &str = "prefix";

/// Returns the entry for a token's list of roles that adds `prefix` to its scope.
pub fn prefix_role(prefix: &str) -> String {
    format!("{PREFIX_ROLE}={}", super::files::encode_path(prefix))
}

/// A valid token, without its secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TokenInfo {
    /// Its name.
    pub name: String,
    /// Its roles, and a `prefix=PREFIX` for each percent-encoded prefix of its scope.
    pub roles: Vec<String>,
    /// Its own limit of requests per second.
    pub rate: Option<u32>,
    /// When it was made, in seconds of Unix time. One from the server's token file has no time.
    pub created: Option<i64>,
}

/// The tokens that a server accepts.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenList {
    /// Sorted by name.
    pub tokens: Vec<TokenInfo>,
}

/// Access keys and tokens in the form in which the store has them, which has no secrets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Credentials {
    /// The access keys.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<Object>))]
    pub keys: Vec<AccessKey>,
    /// The tokens, including those of the token file and the revoked ones.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<Object>))]
    pub tokens: Vec<BearerToken>,
}

impl From<BearerToken> for TokenInfo {
    fn from(BearerToken { name, roles, rate, created, .. }: BearerToken) -> Self {
        let roles = roles.split(',').map(str::to_owned).collect();
        Self { name, roles, rate, created: created.map(Timestamp::seconds) }
    }
}
