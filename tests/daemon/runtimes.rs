//! These tests use the Rust API in an ordinary tokio program, which has no `LocalSet`: every call
//! works there, or says what to do.

use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    self, Client, ClockKind, Connection, Consistency, Order, Replica, ReplicaOptions, Sandbox,
    SandboxOptions, Servers, StateMachineClient,
};
use jangada::client::{self, Content, Precondition};
use jangada::daemon::config::Settings;
use jangada::daemon::{self, Server};
use jangada::files::{Answer, CHUNK_BYTES, PendingUploads, Query};
use jangada::machine::{self, Machine};
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::{Configuration, PersistentState, ServerId};
use jangada::script::{Runner, Scenario};
use jangada::storage::{Identity, MemoryDisk};
use jangada::{console, sim};
use jangada_files::internal::prelude::*;
use jangada_lab::internal::prelude::*;
use tempfile::TempDir;
use tokio::runtime::Builder;
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::process::PATIENCE;

const IDENTITY: Identity = Identity { cluster: Uuid::from_u128(7), server: ServerId(1) };

/// Runs a test as `#[tokio::main]` does, with both kinds of runtime at the same time.
fn in_both_runtimes(test: impl AsyncFn() + Sync) {
    let test = &test;
    std::thread::scope(|threads| {
        for mut kind in [Builder::new_multi_thread(), Builder::new_current_thread()] {
            let runtime = kind.worker_threads(2).enable_all().build().unwrap();
            threads.spawn(move || runtime.block_on(test()));
        }
    });
}

/// A cluster of one server, on threads of its own.
struct Embedded {
    server: Server,
    settings: Settings,
    _folder: TempDir,
}

impl Embedded {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("S1");
        daemon::bootstrap(&data, &IDENTITY, &[IDENTITY.server]).unwrap();
        let mut settings = Settings::new(IDENTITY.server, &data, None).unwrap();
        settings.http = "127.0.0.1:0".to_owned();
        settings.listen = "127.0.0.1:0".to_owned();
        Self { server: Server::start(settings.clone()).unwrap(), settings, _folder: folder }
    }

    async fn connect(&self) -> Connection {
        let role = Role::Client("ada".to_owned());
        let mut config = PeersConfig::new(IDENTITY.cluster, role, Security::Insecure);
        config.peers.insert(IDENTITY.server, self.server.peer_address().to_owned());
        Connection::open(config).await.unwrap()
    }
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Nothing;

impl Machine for Nothing {
    const NAME: &str = "nothing";
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {}

    fn query(&self, (): ()) {}
}

async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, waiting).await.expect(what);
}

async fn pending_uploads(client: &Client) -> Vec<PendingUploads> {
    match client.query(Query::Uploads).await.unwrap().answer {
        Answer::Uploads(all) => all,
        other => panic!("{other:?}"),
    }
}

/// Uses everything of a native client for which it has tasks.
async fn use_native_clients(client: Client, opaque: StateMachineClient) {
    client.set_timeout(PATIENCE);
    opaque.set_timeout(PATIENCE);
    let large: Bytes = (0..2 * CHUNK_BYTES + 1).map(|place| (place % 251) as u8).collect();
    client.load_bytes("large", large.clone()).await.unwrap();
    let staged = client.upload_onto("large", None, &mut large.clone()).await.unwrap();
    client.append_staged("large", staged).await.unwrap();
    assert!(client.read_bytes("large").await.unwrap() == large.repeat(2));

    client.upload(None, &mut large.clone()).await.unwrap().discard().await;
    let listed = opaque.query(Query::Uploads.encode(), Consistency::Linearizable).await.unwrap();
    assert_eq!(Answer::decode_shared(&listed.answer).unwrap(), Answer::Uploads(Vec::new()));
    let begun = Notify::new();
    let load =
        client.load("half", large.len() as u64, large.clone(), false, |_| begun.notify_one());
    tokio::select! {
        biased;
        () = begun.notified() => {}
        done = load => panic!("it was to be dropped halfway: {done:?}"),
    }
    drop(client.upload(None, &mut large.clone()).await.unwrap());

    let lock = client.lock("job", "ada", Duration::from_secs(9), PATIENCE).await.unwrap();
    let first = lock.deadline();
    eventually("the lock is renewed", async || lock.deadline() > first).await;
    lock.release().await.unwrap();

    let lock = client.lock("job", "ada", Duration::from_secs(3600), Duration::ZERO).await.unwrap();
    let before = pending_uploads(&client).await;
    drop(lock);
    eventually("it is released", async || client.holder("job").await.unwrap().is_none()).await;
    // Only the session of an upload can discard it, so the background must use the client's own.
    assert!(pending_uploads(&client).await[0].last_used > before[0].last_used);
}

#[test]
fn clients_of_a_connection_work() {
    in_both_runtimes(async || {
        let cluster = Embedded::start();
        let connection = cluster.connect().await;
        use_native_clients(connection.client(), connection.state_machine_client()).await;
        cluster.server.stop().unwrap();
    });
}

#[test]
fn clients_of_a_replica_work() {
    in_both_runtimes(async || {
        let cluster = Embedded::start();
        let handle = cluster.server.handle();
        use_native_clients(handle.client(), handle.state_machine_client()).await;
        cluster.server.stop().unwrap();
    });
}

#[test]
fn a_client_outlives_the_actor_system_that_made_it() {
    let cluster = Embedded::start();
    let client = actors::run(ClockKind::Real, async { cluster.server.handle().client() }).unwrap();
    client.set_timeout(PATIENCE);
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(client.load_bytes("notes.txt", "set sail")).unwrap();
    cluster.server.stop().unwrap();
}

#[test]
fn servers_say_that_they_need_a_local_set_and_run_in_one() {
    in_both_runtimes(async || {
        let founding = PersistentState::founding(Configuration::new([IDENTITY.server]));
        let replica = || ReplicaOptions::new(IDENTITY, 1, Box::new(MemoryDisk::new(&founding)));
        let sandbox = || SandboxOptions { servers: 1, ..SandboxOptions::default() };
        for error in [Sandbox::start(sandbox()).err(), Replica::start(replica()).err()] {
            assert!(error.unwrap().to_string().contains("`LocalSet::run_until`"));
        }
        let tasks = LocalSet::new();
        let sandbox = tasks.run_until(async {
            assert!(Replica::start(replica()).unwrap().handle().observe().await.is_some());
            let sandbox = Sandbox::start(sandbox()).unwrap();
            let client = sandbox.client();
            client.set_timeout(PATIENCE);
            client.load_bytes("notes.txt", "set sail").await.unwrap();
            sandbox
                .order(Order::Speed { servers: Servers::All, latency: Duration::from_secs(1) })
                .await
                .unwrap();
            sandbox
        });
        let sandbox = sandbox.await;

        // Outside the set, its servers stand still.
        let client = sandbox.client();
        client.set_timeout(Duration::from_millis(10));
        assert!(client.load_bytes("large", vec![0; 2 * CHUNK_BYTES]).await.is_err());
        assert!(machine::Client::<Nothing>::of_sandbox(&sandbox).query(()).await.is_err());
        let screen = Rc::new(console::PlainScreen::new(Vec::new(), false));
        let mut runner = Runner::new(sandbox, screen, ClockKind::Real);
        let refused = runner.run_line("& append notes.txt today").await.err().unwrap();
        assert!(refused.to_string().contains("LocalSet"), "{refused}");
    });
}

#[test]
fn calls_with_a_runtime_of_their_own_say_where_to_make_them() {
    in_both_runtimes(async || {
        let cluster = Embedded::start();
        let scenario = Scenario::parse(b"wait 1s").unwrap();
        let errors = [
            actors::run(ClockKind::Real, async {}).unwrap_err().to_string(),
            actors::run(ClockKind::Virtual, async {}).unwrap_err().to_string(),
            sim::run_scenario(&scenario).err().unwrap().to_string(),
            daemon::serve(cluster.settings.clone(), || unreachable!()).unwrap_err().to_string(),
        ];
        for error in errors {
            assert!(error.contains("`spawn_blocking`"), "{error}");
        }
        let options =
            console::SessionOptions { keep_going: false, color: console::ColorChoice::Never };
        assert_ne!(console::replay(&scenario, Path::new(""), options), ExitCode::SUCCESS);
        spawn_blocking(move || sim::run_scenario(&scenario).map(drop)).await.unwrap().unwrap();
        cluster.server.stop().unwrap();
    });
}

#[test]
fn the_http_client_is_run_wherever_it_is_asked_for() {
    in_both_runtimes(async || {
        let cluster = Embedded::start();
        let endpoints = vec![cluster.server.http_address().parse().unwrap()];
        let put = async move {
            client::run(async {
                let options = client::Options { endpoints, ..client::Options::default() };
                // Its hash yields, and a runtime that is blocked wakes nobody who has yielded.
                let content = Content::from_bytes(vec![7; CHUNK_BYTES]);
                let hash = content.hash().await.unwrap();
                let client = client::Client::new(options).unwrap();
                let stored = client.put("a", &content, Precondition::Absent, |_| {}).await.unwrap();
                assert_eq!(stored.hash, Some(hash.to_string()));
            });
        };
        tokio::spawn(put).await.unwrap();
        cluster.server.stop().unwrap();
    });
}
