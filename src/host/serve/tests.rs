//! Starts whole processes inside a test, in the real environment and in a substituted one.

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix_service::{Service, ServiceFactory};
use jangada_client::internal::HttpConnection;
use jangada_engine::internal::TemporaryFile;
use jangada_engine::{ClockKind, run};
use jangada_files::{Attributes, FileStore, Timestamp};
use jangada_invariants::blackbox::BlackBox;
use jangada_net::internal::lock;
use jangada_net::{BoxFuture, ByteStream, Listener, Transport};
use jangada_raft::{MachineName, ServerId};
use jangada_storage::internal::{DataPath, DiskJob, Simulator};
use jangada_storage::{DataDir, ExpectedIdentity, Identity};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_rustls::rustls::ClientConfig;
use uuid::Uuid;

use super::Process;
use crate::bootstrap::data_directory::bootstrap;
use crate::config::{Config, Settings};
use crate::environment::network::{Acceptor, ClientSocket, Network, Workers};
use crate::environment::{Environment, FileStatus, FileSystem, Threads, Trigger};
use crate::hosted::Hosted;
use crate::http::access::tokens::hash_token;
use crate::http::admin::Admin;
use crate::run::run_in_system;

/// Otherwise the process would wait for a disk that hangs when nothing ends it any more.
#[test]
fn a_failed_server_releases_its_disk_before_the_process_ends() {
    let folder = tempfile::tempdir().unwrap();
    let id = ServerId(1);
    let data = folder.path().join("S1");
    bootstrap(&data, &Identity { cluster: Uuid::from_u128(7), server: id }, &[id]).unwrap();
    let mut settings = Settings::new(id, &data, None).unwrap();
    settings.http = "127.0.0.1:0".to_owned();
    settings.listen = "127.0.0.1:0".to_owned();
    let ended = run_in_system(Box::pin(async move {
        let machine = Hosted::new(MachineName::FILES, || Box::new(FileStore::default()));
        let (process, _receivers) =
            Process::start(Environment::system(), settings.into(), machine, &|_| {}).await?;
        process.abandon().await;
        DataDir::open(&data, ExpectedIdentity::default())?;
        Ok(())
    }));
    ended.unwrap();
}

#[test]
fn a_process_uses_the_environment_that_it_is_given() {
    let [first, again, other] = [1, 1, 2].map(bootstrap_a_cluster);
    assert_eq!(first, again);
    assert_ne!(first, other);
}

/// Runs a server in virtual time, in a [`Fake`] environment whose uuids end in this number. Returns
/// the bootstrap ID.
fn bootstrap_a_cluster(random: u64) -> Uuid {
    let folder = tempfile::tempdir().unwrap();
    let fake = Fake::default();
    let environment = Environment {
        network: Arc::new(fake.clone()),
        files: Arc::new(fake.clone()),
        clock: Arc::new(|| Duration::from_secs(86_400)),
        random: Arc::new(move || Uuid::from_u64_pair(42, random)),
        threads: Arc::new(fake.clone()),
        ..Environment::system()
    };
    let data = folder.path().join("S1");
    let mut settings = Settings::new(ServerId(1), &data, None).unwrap();
    settings.cluster = Some(Uuid::from_u128(7));
    settings.tokens = Some(data.join("tokens"));
    settings.listen = "localhost:0".to_owned();
    settings.http = "localhost:0".to_owned();
    let config = Config { founders: vec![settings.id], ..settings.into() };
    let machine = Hosted::new(MachineName::FILES, || Box::new(FileStore::default()));

    let test = async {
        let (process, _receivers) =
            Process::start(environment, config, machine, &|_| {}).await.unwrap();
        let request = "GET /v1/cluster HTTP/1.0\r\nAuthorization: Bearer secret\r\n\r\n";
        let status = fake.exchange(request).await;
        assert!(status.contains(&format!("\"peer\":\"{ADDRESS}\"")), "{status}");
        let refusal = fake.exchange("not HTTP\r\n\r\n").await;
        assert!(refusal.contains("date: Fri, 02 Jan 1970 00:00:00 GMT"), "{refusal}");
        let client = process.server.handle().client();
        let written = client.put_bytes("a", "text", Attributes::default()).await.unwrap();
        assert_eq!(written.modified, Some(Timestamp::from_seconds(86_400)));
        let founding = process.admin.founding().unwrap();
        process.stop().await.unwrap();
        founding
    };
    let founding = run(ClockKind::Virtual, test).unwrap();
    assert_eq!(*lock(&fake.calls), ["black box with seed 42", "thread jangada-reload"]);
    assert!(!data.exists());
    founding
}

/// The only address of the [`Fake`] network.
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

/// An environment without sockets and threads, in which every file contains one token, and a data
/// directory is beside the place that the settings name.
#[derive(Clone, Default)]
struct Fake {
    workers: Arc<Mutex<Option<Workers>>>,
    calls: Arc<Mutex<Vec<String>>>,
}

jangada_engine::impl_debug!(Fake);

impl Fake {
    /// Sends a request over a connection in memory, and returns the response.
    async fn exchange(&self, request: &str) -> String {
        let service = lock(&self.workers).as_ref().unwrap().service.clone();
        let service = service(ADDRESS, Rc::new(|| Box::pin(pending()))).new_service(()).await;
        let (mut client, socket) = duplex(1 << 16);
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        // The service reports a malformed request as an error, after it has refused it.
        let _ = service.unwrap().call((Box::new(socket), ADDRESS)).await;
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }
}

impl ClientSocket for DuplexStream {
    fn limit_unacknowledged(&self, _: Duration) -> io::Result<()> {
        Ok(())
    }
}

impl Network for Fake {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.clone())
    }

    fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![ADDRESS])
    }

    fn is_local(&self, address: SocketAddr) -> bool {
        address == ADDRESS
    }

    fn source_for(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok(ADDRESS.ip())
    }

    fn connect_http(
        &self,
        _: &str,
        _: Option<(String, Arc<ClientConfig>)>,
    ) -> BoxFuture<'_, io::Result<HttpConnection>> {
        Box::pin(pending())
    }

    fn acceptor(&self) -> Box<dyn Acceptor> {
        Box::new(self.clone())
    }
}

impl Acceptor for Fake {
    fn listen(&mut self, address: SocketAddr, _: Duration) -> io::Result<SocketAddr> {
        Ok(address)
    }

    fn start(self: Box<Self>, workers: Workers) -> io::Result<BoxFuture<'static, ()>> {
        *lock(&self.workers) = Some(workers);
        Ok(Box::pin(async {}))
    }
}

impl Transport for Fake {
    fn connect(&self, _: &str, _: Duration) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(pending())
    }

    fn listen(&self, _: &str) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Ok(Box::new(self.clone()) as Box<dyn Listener>) })
    }
}

impl Listener for Fake {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(pending())
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(ADDRESS)
    }
}

impl Threads for Fake {
    fn processors(&self) -> usize {
        1
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async { job() })
    }

    fn repeat(
        &self,
        name: &str,
        _: Duration,
        _: Box<dyn FnMut(bool) + Send>,
    ) -> io::Result<Trigger> {
        lock(&self.calls).push(format!("thread {name}"));
        Ok(Box::new(|| {}))
    }
}

impl FileSystem for Fake {
    fn read_text(&self, _: &Path, _: u64) -> Result<String, String> {
        Ok(format!("tester read {}", hash_token("secret")))
    }

    fn status(&self, _: &Path) -> Option<FileStatus> {
        None
    }

    fn open_file_limit(&self) -> Option<u64> {
        None
    }

    fn locate(&self, path: &Path) -> DataPath {
        DataPath::real(&path.with_extension("moved")).simulated(Arc::new(self.clone()), 1 << 20)
    }

    fn temporary_file(&self, _: &Path) -> io::Result<Box<dyn TemporaryFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn executable_hash(&self) -> Option<blake3::Hash> {
        None
    }

    fn open_black_box(&self, _: &Path, _: Uuid, seed: u64, _: u64) -> io::Result<BlackBox> {
        lock(&self.calls).push(format!("black box with seed {seed}"));
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

impl Simulator for Fake {
    fn salt(&self) -> u32 {
        1
    }

    fn start(&self, job: DiskJob) {
        job(Duration::ZERO);
    }

    fn finish(&self) {}
}
