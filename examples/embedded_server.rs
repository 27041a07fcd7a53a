//! A complete server runs inside your program, with the HTTP API, as it does in `jangada serve`.
//!
//! Watch: a file is written over HTTP. The server stops, starts again from its disk, and still has
//! the file, also for clients without HTTP.
//!
//! Run: `cargo run --example embedded_server`

use std::error::Error;

use jangada::client::{Client, Content, Options, Precondition, run};
use jangada::daemon::config::Settings;
use jangada::daemon::{Server, bootstrap};
use jangada::raft::ServerId;
use jangada::storage::Identity;
use uuid::Uuid;

fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let id = ServerId(1);
    let data = folder.path().join("S1");
    // Done once for each server, when the cluster is created.
    bootstrap(&data, &Identity { cluster: Uuid::new_v4(), server: id }, &[id])?;

    // Without TLS, only for programs on this machine, on any free ports.
    let mut settings = Settings::new(id, &data, None)?;
    settings.http = "127.0.0.1:0".to_owned();
    settings.listen = "127.0.0.1:0".to_owned();

    let server = Server::start(settings.clone())?;
    println!("curl http://{}/v1/files", server.http_address());
    // A client, as in any other program.
    let endpoints = vec![server.http_address().parse()?];
    run(async {
        let client = Client::new(Options { endpoints, ..Options::default() })?;
        let content = Content::from_bytes("set sail");
        client.put("notes.txt", &content, Precondition::Always, |_| {}).await?;
        Ok::<_, Box<dyn Error>>(())
    })?;
    server.stop()?;

    let server = Server::start(settings)?;
    let handle = server.handle();
    let content = run(async { handle.client().read_bytes("notes.txt").await })?;
    assert_eq!(content, "set sail");
    Ok(server.stop()?)
}
