//! Gives the clients of jangada, etcd and ZooKeeper one interface, so that every measurement runs
//! the same code against each system.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use jangada::actors;
use jangada::files::{Answer, MAX_READ, Query};

use crate::etcd::Etcd;
use crate::http::Http;
use crate::zookeeper::ZooKeeper;

pub(crate) enum Client {
    /// jangada over HTTP. Each client has its own connection.
    Http(Http),
    /// jangada over the native port. All clients share a connection, and ten of them a session.
    Native(Box<actors::Client>),
    /// etcd over gRPC. Ten clients share a connection.
    Etcd(Etcd),
    /// ZooKeeper. Each client has its own connection and session.
    ZooKeeper(ZooKeeper),
}

/// The consistency of a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consistency {
    Linearizable,
    /// Reads the state of the contacted server, which may be behind.
    Local,
}

/// The name of a key: a file, a key or a node.
fn name(key: usize) -> String {
    format!("bench-{key:06}")
}

impl Client {
    /// Creates a key. Only ZooKeeper distinguishes that from a write.
    pub(crate) async fn create(&mut self, key: usize, value: &Bytes) -> Result<()> {
        match self {
            Self::ZooKeeper(client) => client.create(&format!("/{}", name(key)), value).await,
            _ => self.put(key, value).await,
        }
    }

    /// Durably writes the value of an existing key.
    pub(crate) async fn put(&mut self, key: usize, value: &Bytes) -> Result<()> {
        match self {
            Self::Http(client) => {
                let path = format!("/v1/files/{}", name(key));
                match client.ask("PUT", &path, Some(value)).await? {
                    (200..300, _) => Ok(()),
                    (status, body) => bail!("{status}: {}", String::from_utf8_lossy(&body)),
                }
            }
            Self::Native(client) => {
                let size = value.len() as u64;
                client.load(&name(key), size, value.clone(), true, |_| {}).await?;
                Ok(())
            }
            Self::Etcd(client) => client.put(&name(key), value.clone()).await,
            Self::ZooKeeper(client) => client.set(&format!("/{}", name(key)), value).await,
        }
    }

    /// Reads the value of a key.
    pub(crate) async fn get(&mut self, key: usize, reading: Consistency) -> Result<Bytes> {
        let local = reading == Consistency::Local;
        match self {
            Self::Http(client) => {
                let stale = if local { "?consistency=stale" } else { "" };
                let path = format!("/v1/files/{}{stale}", name(key));
                match client.ask("GET", &path, None).await? {
                    (200, body) => Ok(body.freeze()),
                    (status, body) => bail!("{status}: {}", String::from_utf8_lossy(&body)),
                }
            }
            Self::Native(client) => {
                let file = name(key);
                let limit = MAX_READ as u64;
                let done = client.query(Query::Fetch { file, offset: 0, limit }).await?;
                match done.answer {
                    Answer::Fetched { bytes, .. } => Ok(bytes),
                    answer => bail!("another answer: {answer:?}"),
                }
            }
            Self::Etcd(client) => client.get(&name(key), local).await?.context("no such key"),
            Self::ZooKeeper(client) => {
                client.get(&format!("/{}", name(key)), !local).await?.context("no such node")
            }
        }
    }
}
