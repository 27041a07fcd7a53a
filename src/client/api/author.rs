//! The JSON type that says which client changed a file. It is the HTTP API's form of the file
//! store's `Attribution`, and appears in file metadata, in watches and in the audit log.

use std::fmt;
use std::net::IpAddr;

use jangada_files::{Attribution, Via};
use serde::{Deserialize, Serialize};

use super::attributes::format_time;

/// Who has made a change, when, and from where.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Author {
    /// The time, by RFC 3339.
    pub time: String,
    /// How the client has reached the store.
    pub via: Via,
    /// The name of its token, certificate or access key. It is empty if the client needed none, or
    /// if the key has been revoked since.
    pub name: String,
    /// The id of its access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The address from which it has connected. Behind a proxy, that is the proxy's.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub address: Option<IpAddr>,
}

impl From<Attribution> for Author {
    fn from(Attribution { time, via, name, key, address, .. }: Attribution) -> Self {
        Self { time: format_time(time), via, name, key, address }
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.via, self.name.as_str(), &self.key) {
            (_, "", Some(key)) => write!(f, "key {key}"),
            (_, name, Some(key)) => write!(f, "key {name} ({key})"),
            (_, "", None) => write!(f, "a client without a token"),
            (Via::Certificate, name, None) => write!(f, "certificate {name}"),
            (_, name, None) => write!(f, "token {name}"),
        }?;
        if let Some(address) = self.address {
            write!(f, " from {address}")?;
        }
        write!(f, " at {}", self.time)
    }
}
