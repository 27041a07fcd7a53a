//! The author of a change is the token or the key with which it was made. The server that has
//! authenticated the request records the author in the log entry, so all servers know it.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;
use super::tokens::TokenId;

/// An author's name is truncated to this many bytes.
const MAX_NAME_BYTES: usize = 128;

/// How a client has reached the store. New variants are only ever added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Via {
    /// By the HTTP API, with a token if the server has any.
    Http,
    /// By the S3 API, with an access key.
    S3,
    /// By the native port, with a token if the server demands one.
    Native,
    /// By the native port, with a client's certificate.
    Certificate,
}

/// Records who made the changes of one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attribution {
    /// The log index of the entry.
    pub index: u64,
    /// The time at which the leader logged the entry.
    pub time: Timestamp,
    /// The API that the client used.
    pub via: Via,
    /// The name of the client's token, certificate or access key. It is empty if the client needed
    /// none, or if the key has since been revoked.
    pub name: String,
    /// The ID of the client's access key.
    pub key: Option<String>,
    /// The client's IP address.
    pub address: Option<IpAddr>,
    /// A description of the entry, if it changed limits, credentials or the settings of a bucket.
    pub act: Option<String>,
}

/// The client that made a change, as stored in a log entry.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Author<'a> {
    pub(crate) via: Via,
    /// The name of the client's token or certificate, or the ID of its access key.
    pub(crate) name: &'a str,
    pub(crate) address: Option<IpAddr>,
    /// A token that must still be valid when the entry is applied.
    pub(crate) token: Option<TokenId>,
}

impl<'a> Author<'a> {
    /// Describes a client. For S3, the `name` is the ID of the access key.
    pub fn new(via: Via, name: &'a str, address: Option<IpAddr>) -> Self {
        let name = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
        Self { via, name, address: address.map(|it| it.to_canonical()), token: None }
    }

    /// Makes the change conditional on this token still being valid. The server that accepted the
    /// token may not know yet that it was revoked, but the store knows when it applies the entry.
    pub fn with_token(self, token: TokenId) -> Self {
        Self { token: Some(token), ..self }
    }
}
