//! What clients know of a lock: its TTL, and its fencing token. A command that carries the token is
//! refused once the lock is lost, so a holder that was paused cannot overwrite the work of its
//! successor.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use thiserror::Error;
use uuid::Uuid;

/// A fencing token, which proves that a lock is held. It consists of the log index at which the
/// lock was acquired, and the cluster's uuid. As text, it is `INDEX@CLUSTER`.
///
/// Within one cluster, each new holder of a lock gets a higher [index](Self::index). An external
/// system can therefore refuse a former holder, by refusing any index below the highest that it has
/// seen. A token is not a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockToken {
    cluster: Uuid,
    index: u64,
}

/// The text is not a [`LockToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "a lock's token is a number, `@` and the uuid of the cluster: pass it on as it was received, \
     such as 42@0f3a1c52-7b1e-4d0a-9c44-5e8f2a6b7d90"
)]
#[non_exhaustive]
pub struct TokenError;

impl LockToken {
    /// Returns the token of the lock that was acquired in this cluster, at this log index.
    pub const fn new(cluster: Uuid, index: u64) -> Self {
        Self { cluster, index }
    }

    /// Returns the uuid of the cluster.
    pub const fn cluster(self) -> Uuid {
        self.cluster
    }

    /// Returns the log index at which the lock was acquired.
    pub const fn index(self) -> u64 {
        self.index
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.cluster)
    }
}

impl FromStr for LockToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let (index, cluster) = text.trim().split_once('@').ok_or(TokenError)?;
        Ok(Self {
            cluster: cluster.parse().map_err(|_| TokenError)?,
            index: index.parse().map_err(|_| TokenError)?,
        })
    }
}

impl Serialize for LockToken {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return serializer.collect_str(self);
        }
        (self.cluster, self.index).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LockToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer)?.parse().map_err(de::Error::custom);
        }
        let (cluster, index) = Deserialize::deserialize(deserializer)?;
        Ok(Self { cluster, index })
    }
}

/// The token and the lifetime of a lock, which is a file with a time to live.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockInfo {
    /// The uuid of the lock's file.
    pub uuid: Uuid,
    /// The token with which the holder renews and releases the lock, and fences its commands.
    pub token: LockToken,
    /// How long the lock lives after each renewal.
    pub ttl: Duration,
    /// The log index of its last renewal, or of its creation.
    pub renewed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_it_is_written() {
        let token = LockToken::new(Uuid::from_u128(7), 42);
        let text = "42@00000000-0000-0000-0000-000000000007";
        assert_eq!(token.to_string(), text);
        assert_eq!(format!("{text}\r\n").parse(), Ok(token));
        for bad in ["", "42", "42@", "42@7", &text[2..], &format!("-{text}"), &text.repeat(2)] {
            assert_eq!(bad.parse::<LockToken>(), Err(TokenError), "{bad}");
        }
    }
}
