//! Your program can assemble servers itself, on files and sockets. Here, three share one process.
//! `embedded_server.rs` runs a complete server, with the HTTP API.
//!
//! Watch: a file is written over the servers' own protocol. One server stops gracefully, and starts
//! again from its disk, at the same address, while the others keep running.
//!
//! Run: `cargo run --example own_servers`

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jangada::actors::{ClockKind, Connection, Replica, ReplicaOptions, run};
use jangada::daemon::bootstrap;
use jangada::net::{Peers, PeersConfig, Role, Security};
use jangada::raft::{ServerId, Timing};
use jangada::storage::{DataDir, ExpectedIdentity, Identity};
use uuid::Uuid;

/// A server, with its connections and its data directory.
struct Member {
    server: Replica,
    peers: Peers,
    directory: DataDir,
}

impl Member {
    /// Starts a server from its data directory. The addresses are those of the other servers, and
    /// its own if that is known already.
    async fn start(
        id: ServerId,
        data: &Path,
        addresses: &BTreeMap<ServerId, String>,
    ) -> Result<Self, Box<dyn Error>> {
        let expected = ExpectedIdentity { server: Some(id), cluster: None };
        let directory = DataDir::open(data, expected)?;
        let cluster = directory.identity().cluster;
        // Every incarnation needs another one.
        let seed = Uuid::new_v4().as_u64_pair().0;
        // Set `machine` for a state machine of your own, as in own_machine.rs, and use
        // `state_machine_client` for its commands.
        let mut options = ReplicaOptions::new(directory.identity(), seed, directory.storage());
        // As in `jangada serve`, because a vote waits for disks.
        options.raft.timing = Timing {
            election_timeout_min: Duration::from_millis(300),
            election_timeout_max: Duration::from_millis(600),
            ..Timing::default()
        };
        let server = Replica::start(options)?;
        let handle = server.handle();
        directory.on_progress(move || handle.wake());
        // `Failed` and `Violated` say that the server has ended by itself.
        server.events().watch(|event| println!("{event}"));

        // With `Security::Tls` instead, both ends prove who they are.
        let mut config = PeersConfig::new(cluster, Role::Server(id), Security::Insecure);
        let own = addresses.get(&id).cloned();
        config.listen = Some(own.unwrap_or_else(|| "127.0.0.1:0".to_owned()));
        config.peers = addresses.clone();
        config.founders = directory.founders();
        let inbound = server.handle();
        let peers = Peers::start(config, move |delivery| inbound.deliver(delivery)).await?;
        server.connect(Arc::new(peers.clone()));
        Ok(Self { server, peers, directory })
    }

    /// Stops it gracefully, so that its address and its directory are free again.
    async fn stop(self) -> Result<(), Box<dyn Error>> {
        self.server.end(Duration::from_secs(2)).await;
        self.peers.close().await;
        Ok(self.directory.close()?)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    run(ClockKind::Real, serve())?
}

async fn serve() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let data = |id: ServerId| folder.path().join(id.to_string());
    let cluster = Uuid::new_v4();
    let voters = [1, 2, 3].map(ServerId);
    let mut addresses = BTreeMap::new();
    let mut members = Vec::new();
    for id in voters {
        // Done once for each server, when the cluster is created.
        bootstrap(&data(id), &Identity { cluster, server: id }, &voters)?;
        // Servers that start later tell the others their addresses.
        let member = Member::start(id, &data(id), &addresses).await?;
        let address =
            member.peers.local_address().ok_or("the server is not listening on any address")?;
        addresses.insert(id, address.to_string());
        members.push(member);
    }

    // A client, as in any other program.
    let mut config = PeersConfig::new(cluster, Role::Client("ada".to_owned()), Security::Insecure);
    config.peers = addresses.clone();
    let client = Connection::open(config).await?.client();
    client.load_bytes("notes.txt", "set sail").await?;
    // A server that was late for the first election counts only when the others have recovered it.
    for member in &members {
        let handle = member.server.handle();
        while handle.observe().await.is_some_and(|seen| seen.raft.recovering) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    members.remove(0).stop().await?;
    client.append_bytes("notes.txt", " today").await?;
    members.push(Member::start(voters[0], &data(voters[0]), &addresses).await?);
    assert_eq!(client.read_bytes("notes.txt").await?, "set sail today");

    for member in members {
        member.stop().await?;
    }
    Ok(())
}
