//! Three programs elect a master among themselves, and go on when it is killed.
//!
//! Watch: the master signs a logbook. It is killed with -9, its lock expires, and another takes
//! over with a higher token. A write under the dead master's token is refused.
//!
//! Run: `cargo run --example master_election`

use std::collections::BTreeMap;
use std::error::Error;
use std::process::{Child, Command};
use std::time::Duration;

use jangada::client::{self, Client, Content, Options, Precondition, run};
use jangada::daemon::config::Settings;
use jangada::daemon::{Server, bootstrap};
use jangada::raft::ServerId;
use jangada::storage::Identity;
use uuid::Uuid;

const ELECTION: &str = "master";
const LOGBOOK: &str = "logbook";
const TTL: Duration = Duration::from_secs(2);

/// What each of the three programs does.
async fn candidate(client: &Client, name: &str) -> Result<(), client::Error> {
    loop {
        let lock = client.lock(ELECTION, name, TTL, Duration::MAX).await?;
        // However long this program may stall, it cannot write after its time as the master.
        match sign(&client.if_lock(lock.token()), name).await {
            Err(error) if error.code() == "lock_lost" => continue,
            signed => signed?,
        }
        println!("{name} is no longer the master: {}", lock.lost().await);
    }
}

async fn sign(client: &Client, name: &str) -> Result<(), client::Error> {
    let line = Content::from_bytes(format!("{name} was here\n"));
    client.append(LOGBOOK, &line, Precondition::Always, |_| {}).await.map(drop)
}

/// Starts the candidates, and kills their first master.
async fn demonstrate(client: &Client, server: &str) -> Result<(), Box<dyn Error>> {
    client.put(LOGBOOK, &Content::from_bytes(""), Precondition::Absent, |_| {}).await?;
    let mut signatures = client.watch(None, LOGBOOK).await?;
    let mut programs = BTreeMap::new();
    for name in ["north", "south", "west"] {
        let program = Command::new(std::env::current_exe()?).args([server, name]).spawn()?;
        programs.insert(name, Program(program));
    }

    signatures.next().await?;
    let first = client.next_holder(ELECTION, None).await?;
    println!("{} is the master, with token {}; kill -9", first.value, first.token);
    programs.remove(first.value.as_str());

    let second = client.next_holder(ELECTION, Some(first.token)).await?;
    println!("{} is the master, with token {}", second.value, second.token);
    assert!(second.token.index() > first.token.index());
    signatures.next().await?;

    let late = sign(&client.if_lock(first.token), &first.value).await;
    let refusal = late.expect_err("the first master's time is over");
    assert_eq!(refusal.code(), "lock_lost");
    println!("a late write of {}: {refusal}", first.value);
    Ok(())
}

/// Is killed with -9 when it is dropped.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn connect(server: &str) -> Result<Client, Box<dyn Error>> {
    Ok(Client::new(Options { endpoints: vec![server.parse()?], ..Options::default() })?)
}

fn main() -> Result<(), Box<dyn Error>> {
    if let [_, server, name] = &std::env::args().collect::<Vec<_>>()[..] {
        return run(async { Ok(candidate(&connect(server)?, name).await?) });
    }
    // A cluster of one server, as in `embedded_server`.
    let folder = tempfile::tempdir()?;
    let id = ServerId(1);
    let data = folder.path().join("S1");
    bootstrap(&data, &Identity { cluster: Uuid::new_v4(), server: id }, &[id])?;
    let mut settings = Settings::new(id, &data, None)?;
    settings.http = "127.0.0.1:0".to_owned();
    settings.listen = "127.0.0.1:0".to_owned();
    let server = Server::start(settings)?;
    let address = server.http_address().to_string();
    run(async { demonstrate(&connect(&address)?, &address).await })?;
    Ok(server.stop()?)
}
