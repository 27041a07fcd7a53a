//! This module stands in for a program with a state machine of its own, put together as in
//! `examples/own_servers.rs`.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    CallError, ClockKind, Consistency, Observation, PeerTransport, Replica, ReplicaHandle,
    ReplicaOptions, StartError, StateMachine, StateRestorer, StateSnapshot, run,
};
use jangada::blackbox::{self, BlackBox};
use jangada::files::FileStore;
use jangada::net::{Attachment, Audit, Peers, PeersConfig, Request, Role, Security};
use jangada::raft::{ChunkId, Index, Message, ServerId};
use jangada::storage::{DataDir, ExpectedIdentity};
use tokio::sync::oneshot;

use crate::load::with_runtime;
use crate::process::{PATIENCE, until};

/// Counts deposits.
#[derive(Clone, Copy)]
pub(super) struct Bank {
    name: Option<&'static str>,
    deposits: u8,
}

impl StateMachine for Bank {
    fn name(&self) -> Option<&str> {
        self.name
    }

    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        self.deposits += 1;
        self.query(&Bytes::new())
    }

    fn query(&self, _: &Bytes) -> Bytes {
        vec![self.deposits].into()
    }

    fn digest(&self) -> [u8; 32] {
        [self.deposits; 32]
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(self.query(&Bytes::new())))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(*self))
    }
}

impl StateRestorer for Bank {
    fn feed(&mut self, _: ChunkId, chunk: &Bytes) -> Result<(), String> {
        let [deposits] = chunk[..] else { return Err("this is no bank".to_owned()) };
        self.deposits = deposits;
        Ok(())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        Ok(self)
    }
}

/// A file store in a wrapper of release 0.1.0, which passes on no name.
struct Wrapper {
    files: FileStore,
    has_snapshots: bool,
}

impl StateMachine for Wrapper {
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        StateMachine::apply(&mut self.files, index, command)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.files.query(query)
    }

    fn digest(&self) -> [u8; 32] {
        StateMachine::digest(&self.files)
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        self.files.snapshot().filter(|_| self.has_snapshots)
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        StateMachine::restore(&self.files).filter(|_| self.has_snapshots)
    }
}

/// What a program runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Files,
    /// A file store in a wrapper, with or without snapshots.
    Wrapped(bool),
    Named(&'static str),
    Unnamed,
    /// An unnamed bank whose connections say nothing of it, as in release 0.1.0.
    Old,
}

impl Kind {
    fn machine(self) -> Box<dyn StateMachine> {
        match self {
            Self::Files => Box::new(FileStore::default()),
            Self::Wrapped(has_snapshots) => {
                Box::new(Wrapper { files: FileStore::default(), has_snapshots })
            }
            Self::Named(name) => Box::new(Bank { name: Some(name), deposits: 0 }),
            Self::Unnamed | Self::Old => Box::new(Bank { name: None, deposits: 0 }),
        }
    }
}

/// Connections that are not told the name of the machine.
struct Nameless(Peers);

impl PeerTransport for Nameless {
    fn message(&self, to: ServerId, message: Message, attachment: Attachment) {
        self.0.send(to, message, attachment);
    }

    fn audit(&self, to: ServerId, audit: Audit) {
        self.0.audit(to, audit);
    }

    fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError> {
        self.0.call(to, number, request)
    }
}

/// A server on a thread of its own. It stops when this is dropped.
pub(super) struct Program {
    pub(super) handle: ReplicaHandle,
    pub(super) peers: Peers,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Program {
    pub(super) fn start(data: &Path, kind: Kind) -> Result<Self, StartError> {
        let data = data.to_owned();
        let (report, started) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let serve = async move || {
            let directory = DataDir::open(&data, ExpectedIdentity::default()).unwrap();
            let identity = directory.identity();
            let seed = uuid::Uuid::new_v4().as_u64_pair().0;
            let mut options = ReplicaOptions::new(identity, seed, directory.storage());
            options.machine = Rc::new(move || kind.machine());
            // A server that joins after a snapshot is sent that.
            options.raft.limits.kept_entries = 0;
            let recordings = data.join(blackbox::FOLDER);
            if matches!(kind, Kind::Named(_)) {
                let opened =
                    BlackBox::open(&recordings, identity.cluster, seed, blackbox::MIN_BYTES);
                options.black_box = Some(opened.unwrap());
            }
            let server = match Replica::start(options) {
                Ok(server) => server,
                Err(error) => return report.send(Err(error)).unwrap(),
            };
            let woken = server.handle();
            let inbound = server.handle();
            directory.on_progress(move || woken.wake());
            let role = Role::Server(identity.server);
            let mut config = PeersConfig::new(identity.cluster, role, Security::Insecure);
            config.listen = Some("127.0.0.1:0".to_owned());
            let peers = Peers::start(config, move |it| inbound.deliver(it)).await.unwrap();
            match kind {
                Kind::Old => server.connect(Arc::new(Nameless(peers.clone()))),
                _ => server.connect(Arc::new(peers.clone())),
            }
            report.send(Ok((server.handle(), peers.clone()))).unwrap();
            let _ = stopped.await;
            server.end(Duration::from_secs(2)).await;
            peers.close().await;
            directory.close().unwrap();
        };
        let thread = thread::spawn(move || run(ClockKind::Real, serve()).unwrap());
        match started.recv().unwrap() {
            Ok((handle, peers)) => Ok(Self { handle, peers, running: Some((stop, thread)) }),
            Err(error) => {
                thread.join().unwrap();
                Err(error)
            }
        }
    }

    pub(super) fn address(&self) -> String {
        self.peers.local_address().unwrap().to_string()
    }

    pub(super) fn seen(&self) -> Observation {
        with_runtime(self.handle.observe()).expect("it runs")
    }

    pub(super) fn deposit(&self) {
        with_runtime(async {
            let client = self.handle.state_machine_client();
            client.set_timeout(PATIENCE);
            client.propose("deposit 100".into()).await.unwrap();
        });
    }

    pub(super) fn write(&self, file: &str) {
        with_runtime(async {
            let client = self.handle.client();
            client.set_timeout(PATIENCE);
            client.load_bytes(file, "set sail").await.unwrap();
        });
    }

    pub(super) fn deposits(&self) -> u8 {
        with_runtime(async {
            let client = self.handle.state_machine_client();
            client.set_timeout(PATIENCE);
            client.query(Bytes::new(), Consistency::Linearizable).await.unwrap().answer[0]
        })
    }

    pub(super) fn take_snapshot(&self) {
        self.handle.take_snapshot();
        until("it has a snapshot", || (self.seen().raft.snapshot > Index(0)).then_some(()));
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            assert!(thread.join().is_ok() || thread::panicking());
        }
    }
}

/// Makes the identity of a directory what release 0.1.0 would have left.
pub(super) fn remove_name(data: &Path) {
    let text = fs::read_to_string(data.join("identity")).unwrap();
    let is_kept = |line: &&str| !line.starts_with("machine ") && !line.starts_with("format ");
    let lines: String = text.split_inclusive('\n').filter(is_kept).collect();
    fs::write(data.join("identity"), format!("format 1\n{lines}")).unwrap();
}

pub(super) fn name_in(data: &Path) -> Option<String> {
    DataDir::machine_of(data).unwrap().map(|name| name.to_string())
}
