//! These tests run disk machines on their own threads in replicas, where they block, fail and
//! exchange snapshots.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use jangada_engine::internal::prelude::*;
use jangada_engine::{
    CallError, ClockKind, EventKind, PeerTransport, Replica, ReplicaHandle, ReplicaOptions, run,
};
use jangada_net::{Attachment, Audit, Delivery, Request};
use jangada_raft::{Configuration, Message, PersistentState, Refusal, ServerId};
use jangada_storage::internal::prelude::*;
use jangada_storage::{Identity, MemoryDisk};
use tempfile::TempDir;
use tokio::task::spawn_local;
use tokio::time::{self, sleep, timeout};

use super::*;

/// Servers on one thread, with logs that outlive them.
struct Cluster {
    folder: TempDir,
    logs: Vec<MemoryDisk>,
    hub: Arc<Hub>,
    starts: Cell<u64>,
}

#[derive(Default)]
struct Hub {
    servers: Mutex<BTreeMap<ServerId, ReplicaHandle>>,
    heartbeats: AtomicUsize,
}

struct Wire(ServerId, Arc<Hub>);

impl Wire {
    fn deliver(&self, to: ServerId, delivery: Delivery) {
        if let Some(server) = self.1.servers.lock().unwrap().get(&to) {
            server.deliver(delivery);
        }
    }
}

impl PeerTransport for Wire {
    fn message(&self, to: ServerId, message: Message, attachment: Attachment) {
        let is_heartbeat = matches!(message, Message::AppendEntries(_));
        self.1.heartbeats.fetch_add(is_heartbeat.into(), Ordering::Relaxed);
        self.deliver(to, Delivery::Message { from: self.0, message, attachment });
    }

    fn audit(&self, to: ServerId, audit: Audit) {
        self.deliver(to, Delivery::Audit { from: self.0, audit });
    }

    fn call(&self, _: ServerId, _: u64, _: Request) -> Result<(), CallError> {
        Err(CallError::Unreachable)
    }
}

impl Cluster {
    fn new(servers: u64) -> Self {
        let founding = PersistentState::founding(Configuration::new((1..=servers).map(ServerId)));
        let logs = (0..servers).map(|_| MemoryDisk::new(&founding)).collect();
        Self {
            folder: tempfile::tempdir().unwrap(),
            logs,
            hub: Arc::default(),
            starts: Cell::new(0),
        }
    }

    fn start(&self, id: u64) -> Replica {
        self.start_in(id, &self.folder.path().join(id.to_string()))
    }

    fn start_in(&self, id: u64, directory: &Path) -> Replica {
        let server = ServerId(id);
        let log = self.logs[id as usize - 1].clone();
        let seed = self.starts.replace(self.starts.get() + 1);
        let identity = Identity { cluster: CLUSTER, server };
        let mut options = ReplicaOptions::new(identity, seed, Box::new(log));
        options.machine = Rc::new(|| Box::new(OnDisk::<Journal>::state_machine()));
        options.raft.limits.kept_entries = 0;
        let replica = Replica::start(options).unwrap();
        replica.keep_machine_in(directory);
        replica.connect(Arc::new(Wire(server, self.hub.clone())));
        self.hub.servers.lock().unwrap().insert(server, replica.handle());
        replica
    }

    /// Appends a line once, by a session of its own, however often the leader changes.
    async fn append(&self, line: &str) {
        let session = self.propose(wire::open("journal")).await;
        self.propose(append(session, 1, line)).await;
    }

    /// Proposes an entry to each server in turn, until one has applied it.
    async fn propose(&self, entry: Bytes) -> u64 {
        let servers: Vec<_> = self.hub.servers.lock().unwrap().values().map(own).collect();
        until(async || {
            for server in &servers {
                if let Ok(response) = server.propose(entry.clone()).await {
                    return Some(response.index.0);
                }
            }
            None
        })
        .await
    }
}

fn own(server: &ReplicaHandle) -> Proposer {
    server.proposer(server.id())
}

async fn until<T>(look: impl AsyncFn() -> Option<T>) -> T {
    let looking = async {
        loop {
            match look().await {
                Some(seen) => return seen,
                None => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(TIMEOUT, looking).await.unwrap()
}

/// Waits until a server's journal has this many lines.
async fn work_with(server: &Replica, lines: usize) -> Work {
    until(async || Some(work_of(&own(&server.handle())).await).filter(|it| it.lines >= lines)).await
}

/// Waits until a server has ended by itself, and returns why.
async fn end_of(server: &Replica) -> String {
    let is_end =
        |kind: &EventKind| matches!(kind, EventKind::Failed { .. } | EventKind::Violated(_));
    let end = async || server.events().latest(1000).into_iter().find(|it| is_end(&it.kind));
    let reason = until(end).await.kind.to_string();
    server.end(TIMEOUT).await;
    reason
}

fn real(test: impl Future<Output = ()>) {
    run(ClockKind::Real, test).unwrap();
}

#[test]
fn blocked_machines_delay_no_heartbeat_and_no_stop() {
    real(async {
        let cluster = Cluster::new(3);
        let servers = [1, 2, 3].map(|id| cluster.start(id));
        let session = cluster.propose(wire::open("journal")).await;
        tokio::select! {
            _ = cluster.propose(append(session, 1, "block")) => panic!("it has passed the gate"),
            () = until(async || (GATE.0.lock().unwrap().0 == 3).then_some(())) => {}
        }
        // No thread but this one runs now, so time can be virtual, and the computer's load
        // irrelevant.
        time::pause();
        sleep(Duration::from_secs(2)).await;
        let term = async || servers[0].handle().observe().await.unwrap().raft.term;
        let before = term().await;
        let heartbeats = &cluster.hub.heartbeats;
        heartbeats.store(0, Ordering::Relaxed);
        sleep(servers[0].timing().heartbeat * 200).await;
        assert_eq!(term().await, before);
        assert!(heartbeats.load(Ordering::Relaxed) >= 2 * 190);

        let server = own(&servers[0].handle());
        let query = question();
        let ask = || {
            let server = server.clone();
            let query = query.clone();
            spawn_local(async move { server.query(query, Consistency::Stale).await })
        };
        let waiting: Vec<_> = (0..1 << 16).map(|_| ask()).collect();
        assert_eq!(ask().await.unwrap(), Err(CallError::Refused(Refusal::Busy)));
        assert!(!waiting.iter().any(tokio::task::JoinHandle::is_finished));

        for server in &servers {
            server.end(Duration::from_secs(1)).await;
        }
        time::resume();
        // They start while the old threads still have their directories.
        let servers = [1, 2, 3].map(|id| cluster.start(id));
        until(async || servers[0].handle().cluster_view().leader).await;
        GATE.0.lock().unwrap().1 = true;
        GATE.1.notify_all();
        cluster.append("next").await;
        for server in &servers {
            assert_eq!(work_with(server, 2).await, work(2, 1, 0));
            server.end(TIMEOUT).await;
        }
    });
}

#[test]
fn snapshots_go_from_thread_to_thread_and_are_repaired() {
    real(async {
        let cluster = Cluster::new(3);
        let mut servers = Vec::from([1, 2, 3].map(|id| cluster.start(id)));
        cluster.append("before").await;
        for server in &servers {
            until(async || server.handle().observe().await.filter(|it| !it.raft.recovering)).await;
        }
        servers.pop().unwrap().end(TIMEOUT).await;
        for _ in 0..3 {
            cluster.append(&"x".repeat(700 << 10)).await;
        }
        for server in &servers {
            work_with(server, 4).await;
            server.handle().take_snapshot();
            let is_taken =
                |it: &jangada_engine::Event| matches!(it.kind, EventKind::Snapshotted { .. });
            until(async || server.events().latest(1000).into_iter().find(is_taken)).await;
        }
        // A leader keeps its log for a follower that it has heard from lately.
        for server in &mut servers {
            server.end(TIMEOUT).await;
            *server = cluster.start(server.id().0);
            assert_eq!(work_with(server, 4).await, work(4, 0, 0));
        }
        let late = cluster.start(3);
        cluster.append("after").await;
        assert_eq!(work_with(&late, 5).await, work(5, 1, 4));
        late.end(TIMEOUT).await;

        fs::remove_dir_all(cluster.folder.path().join("3")).unwrap();
        assert!(cluster.logs[2].lose_chunks(|_| true) > 2);
        servers.push(cluster.start(3));
        assert_eq!(work_with(&servers[2], 5).await.lines, 5);
        for server in &servers {
            server.end(TIMEOUT).await;
        }
    });
}

#[test]
fn error_and_panic_end_the_server_without_a_commit() {
    let panic = "the journal panics; `journal` was applying entry 3, the command \"panic\"";
    let error = "the disk is on fire; `journal` was applying entry 3, the command \"fail\"";
    for (line, reason) in [("fail", error), ("panic", panic)] {
        real(async {
            let cluster = Cluster::new(1);
            let server = cluster.start(1);
            let session = cluster.propose(wire::open("journal")).await;
            let outcome = own(&server.handle()).propose(append(session, 1, line)).await;
            assert_eq!(outcome, Err(CallError::Unknown));
            let said = end_of(&server).await;
            assert!(said.ends_with(reason), "{said}");
            let journal = Journal::open(&cluster.folder.path().join("1/state")).unwrap();
            assert!(journal.lines.is_empty());
        });
    }
}

#[test]
fn machine_of_another_log_is_refused() {
    // The other log is as long as this server's, or longer.
    for lines in [1, 5] {
        real(async {
            let this = Cluster::new(1);
            let other = Cluster::new(1);
            for (cluster, line, count) in [(&this, "this", 1), (&other, "other", lines)] {
                let server = cluster.start(1);
                for _ in 0..count {
                    cluster.append(line).await;
                }
                server.end(TIMEOUT).await;
            }
            let said = end_of(&this.start_in(1, &other.folder.path().join("1"))).await;
            assert!(said.contains("has applied another log"), "{said}");
        });
    }
}

#[test]
fn machine_that_answers_differently_stops_and_is_cleared() {
    real(async {
        let cluster = Cluster::new(3);
        let servers = [1, 2, 3].map(|id| cluster.start(id));
        // A hash is compared once, and only by those who have applied its entry by then.
        let appending = async {
            loop {
                cluster.append("where").await;
                sleep(servers[0].timing().heartbeat * 3).await;
            }
        };
        let said = tokio::select! {
            said = end_of(&servers[2]) => said,
            never = appending => never,
        };
        assert!(said.contains("differs from that of a majority"), "{said}");
        assert_eq!(open(&cluster.folder.path().join("3")).checkpoint(), Checkpoint::default());
        for server in &servers {
            server.end(TIMEOUT).await;
        }
    });
}
