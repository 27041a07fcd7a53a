//! These tests use clients from other threads and runtimes than their server's, in real time.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use jangada_engine::{ClockKind, ReplicaHandle, ReplicaOptions, run};
use jangada_net::{Peers, PeersConfig, Role, Security};
use jangada_raft::{Configuration, PersistentState, ServerId};
use jangada_storage::{Identity, MemoryDisk};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::*;
use crate::{Client, Error};

const TIMEOUT: Duration = Duration::from_secs(60);
const ID: ServerId = ServerId(1);
const CLUSTER: Uuid = Uuid::from_u128(7);

/// A cluster of one server, on a thread of its own.
struct Server {
    handle: ReplicaHandle,
    address: String,
    stop: oneshot::Sender<()>,
    thread: thread::JoinHandle<std::io::Result<()>>,
}

impl Server {
    fn start() -> Self {
        let (tell, told) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let serve = async move || {
            let disk = MemoryDisk::new(&PersistentState::founding(Configuration::new([ID])));
            let identity = Identity { cluster: CLUSTER, server: ID };
            let mut options = ReplicaOptions::new(identity, 1, Box::new(disk));
            options.machine = std::rc::Rc::new(|| Blueprint::of::<Tally>().fresh());
            let replica = jangada_engine::Replica::start(options).unwrap();
            let mut config = PeersConfig::new(CLUSTER, Role::Server(ID), Security::Insecure);
            config.listen = Some("127.0.0.1:0".to_owned());
            let inbound = replica.handle();
            let peers = Peers::start(config, move |it| inbound.deliver(it)).await.unwrap();
            replica.connect(Arc::new(peers.clone()));
            tell.send((replica.handle(), peers.local_address().unwrap().to_string())).unwrap();
            let _ = stopped.await;
            replica.end(TIMEOUT).await;
        };
        let thread = thread::Builder::new().spawn(|| run(ClockKind::Real, serve())).unwrap();
        let (handle, address) = told.recv().unwrap();
        Self { handle, address, stop, thread }
    }

    fn client(&self) -> Client<Tally> {
        Client::of_replica(&self.handle).with_timeout(TIMEOUT)
    }

    fn config(&self) -> PeersConfig {
        let mut config = PeersConfig::new(CLUSTER, Role::Client("ada".into()), Security::Insecure);
        config.peers.insert(ID, self.address.clone());
        config
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spawned_tasks_share_a_client_beside_the_server_and_a_connected_one() {
    let server = Server::start();
    let clients = [server.client(), Client::connect(server.config()).unwrap()];
    let mut tasks = tokio::task::JoinSet::new();
    for client in clients.iter().cycle().take(2048) {
        let client = client.with_timeout(TIMEOUT);
        tasks.spawn(async move { client.propose(add("a")).await.unwrap().0 });
    }
    let mut counts = tasks.join_all().await;
    counts.sort_unstable();
    assert!(counts.into_iter().eq(1..=2048));
    assert_eq!(clients[1].with_timeout(TIMEOUT).query("a".to_owned()).await, Ok(2048));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_of_axum_proposes_and_queries() {
    async fn count(State(tally): State<Client<Tally>>, Path(word): Path<String>) -> String {
        let (count, _) = tally.propose(add(&word)).await.unwrap();
        format!("{count} {}", tally.query(word).await.unwrap())
    }

    let server = Server::start();
    let app = Router::new().route("/{word}", post(count)).with_state(server.client());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app).into_future());
    for expected in ["1 1", "2 2"] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut answer = String::new();
        stream.write_all(b"POST /a HTTP/1.0\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with(expected), "{answer}");
    }
}

#[test]
fn plain_threads_block_until_the_server_has_stopped() {
    let server = Server::start();
    let tally = server.client().blocking();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..25 {
                    drop(tally.propose(add("a")).unwrap());
                }
            });
        }
    });
    assert_eq!(tally.query("a".to_owned()), Ok(100));
    drop(server.stop);
    server.thread.join().unwrap().unwrap();
    for tally in [tally, Client::of_replica(&server.handle).blocking()] {
        assert_eq!(tally.propose(add("a")), Err(Error::Stopped));
    }
}

#[tokio::test]
async fn a_task_blocks_more_often_than_its_budget_allows() {
    let server = Server::start();
    let tally = server.client().blocking();
    for count in 1..=200 {
        assert_eq!(tally.propose(add("a")).unwrap().0, count);
    }
}

#[test]
fn clients_of_another_machine_are_told_both_names() {
    let server = Server::start();
    for client in [Client::of_replica(&server.handle), Client::connect(server.config()).unwrap()] {
        let client: Client<Loose> = client.with_timeout(TIMEOUT);
        let error = client.blocking().query(()).unwrap_err().to_string();
        assert!(error.contains("`tally`") && error.contains("`loose`"), "{error}");
    }
}

#[test]
fn the_connections_end_with_the_last_clone() {
    let server = Server::start();
    let (held, dropped) = mpsc::channel::<()>();
    let mut config = server.config();
    // Only so that the connections hold something whose end shows.
    config.token_check = Some(Arc::new(move |_: &str| {
        let _ = &held;
        true
    }));
    let client = Client::<Tally>::connect(config).unwrap();
    let clone = client.with_timeout(TIMEOUT).blocking();
    drop(client);
    clone.propose(add("a")).unwrap();
    assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Empty));
    drop(clone);
    assert_eq!(dropped.recv_timeout(TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));
}
