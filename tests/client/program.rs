//! This is the program that docs/programs.md shows. `manual.rs` compares the two, and runs it.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use jangada::actors::Connection;
use jangada::client::{Client, Content, Endpoint, Options, Precondition};
use jangada::net::tls::{Tls, TlsFiles};
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::ServerId;
use uuid::Uuid;

pub(crate) async fn note(
    cluster: Uuid,
    certs: &Path, // the folder of `jangada cert client ada`
    servers: BTreeMap<ServerId, String>,
) -> Result<(), Box<dyn Error>> {
    let role = Role::Client("ada".to_owned());
    let tls = Tls::load(TlsFiles::in_directory(certs, &role), cluster, role.clone())?;
    let mut config = PeersConfig::new(cluster, role, Security::Tls(tls));
    config.peers = servers; // as in {1: "10.0.0.1:4001", 2: "10.0.0.2:4001"}
    let connection = Connection::open(config).await?;
    let client = connection.client(); // a session of its own; clones share it
    client.append_bytes("log.txt", "hello\n").await?;
    Ok(())
}

pub(crate) async fn note_over_http(endpoints: Vec<Endpoint>) -> Result<(), Box<dyn Error>> {
    let client = Client::new(Options { endpoints, ..Options::default() })?;
    let line = Content::from_bytes("hello again\n");
    client.append("log.txt", &line, Precondition::Always, |_| {}).await?;
    Ok(())
}
