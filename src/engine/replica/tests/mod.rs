//! These tests cover replicas that run in one process, and reach each other through a hub in place
//! of TCP.

mod archive;
mod batches;
mod costs;
mod dates;
mod replacement;
mod vanished;

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use jangada_files::{Answer, CHUNK_BYTES, Command, Query};
use jangada_net::{Attachment, Audit, CallError, Consistency, LinkRule, Request};
use jangada_raft::{
    Change, ChunkId, Configuration, HandoverRefusal, Index, Message, PersistentState,
};
use jangada_storage::internal::prelude::*;
use jangada_storage::internal::{ChunkWalk, ServerDisk, is_list};
use jangada_storage::{ChunkReader, DiskFault, DiskKind, DiskSpeed, MemoryDisk};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::*;
use crate::files::client::ClientExt;
use crate::messages::SnapshotRequest;
use crate::messages::call::Call;
use crate::{
    ClientError, ClockKind, DisturbError, NotDone, Order, Servers, Source, StateMachine,
    StateRestorer, StateSnapshot, run,
};

/// Delivers messages between servers on one thread.
#[derive(Default)]
struct Hub(Mutex<BTreeMap<ServerId, ReplicaHandle>>);

struct Wire {
    from: ServerId,
    hub: Arc<Hub>,
}

impl Wire {
    fn handle(&self, id: ServerId) -> Option<ReplicaHandle> {
        self.hub.0.lock().unwrap().get(&id).cloned()
    }
}

impl PeerTransport for Wire {
    fn message(&self, to: ServerId, message: Message, attachment: Attachment) {
        if let Some(handle) = self.handle(to) {
            handle.deliver(Delivery::Message { from: self.from, message, attachment });
        }
    }

    fn audit(&self, to: ServerId, audit: Audit) {
        if let Some(handle) = self.handle(to) {
            handle.deliver(Delivery::Audit { from: self.from, audit });
        }
    }

    fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError> {
        let handle = self.handle(to).ok_or(CallError::Unreachable)?;
        let (reply, answer) = oneshot::channel();
        handle.0.call_queue.push([Call { request, reply: reply.into() }]);
        let home = self.handle(self.from).ok_or(CallError::Unreachable)?;
        actix_rt::spawn(async move {
            let answer = answer.await.unwrap_or(Err(CallError::Unknown));
            home.deliver(Delivery::Answer { from: to, number, answer });
        });
        Ok(())
    }
}

const VOTERS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

/// Starts a server with a new disk, in a cluster with these initial voters.
fn start(hub: &Arc<Hub>, id: ServerId, voters: &[ServerId]) -> Replica {
    start_on(hub, id, &new_disk(voters))
}

fn new_disk(voters: &[ServerId]) -> MemoryDisk {
    MemoryDisk::new(&PersistentState::founding(Configuration::new(voters.iter().copied())))
}

/// Starts a server that keeps no entries before the end of its snapshot.
fn start_on(hub: &Arc<Hub>, id: ServerId, disk: &MemoryDisk) -> Replica {
    start_with(hub, id, disk, |_| {})
}

/// Starts a server on `disk`, after `change` has adjusted its options.
fn start_with(
    hub: &Arc<Hub>,
    id: ServerId,
    disk: &MemoryDisk,
    change: impl FnOnce(&mut ReplicaOptions),
) -> Replica {
    let identity = Identity { cluster: Uuid::from_u128(7), server: id };
    let mut options = ReplicaOptions::new(identity, id.0, Box::new(disk.clone()));
    options.raft.limits.kept_entries = 0;
    change(&mut options);
    let server = Replica::start(options).unwrap();
    hub.0.lock().unwrap().insert(id, server.handle());
    server.connect(Arc::new(Wire { from: id, hub: hub.clone() }));
    server
}

/// Runs a test in virtual time.
fn with_hub(test: impl AsyncFnOnce(Arc<Hub>)) {
    run(ClockKind::Virtual, test(Arc::default())).unwrap();
}

fn three(hub: &Arc<Hub>) -> Vec<Replica> {
    VOTERS.iter().map(|id| start(hub, *id, &VOTERS)).collect()
}

/// Starts three servers, and waits for a leader. Returns the leader, and the others.
async fn three_led(hub: &Arc<Hub>) -> (Replica, Vec<Replica>) {
    let mut servers = three(hub);
    until(servers[0].clock(), "a leader", async || leader(&servers).is_some()).await;
    let leads = leader(&servers);
    let place = servers.iter().position(|server| Some(server.id()) == leads).unwrap();
    (servers.remove(place), servers)
}

async fn until(clock: Clock, what: &str, condition: impl AsyncFn() -> bool) {
    let waiting = async {
        while !condition().await {
            clock.sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.expect(what);
}

fn set_link(from: &Replica, to: ServerId, rule: LinkRule) {
    from.network.set_rule(from.id(), to, rule);
}

fn is_cut(from: &Replica, to: ServerId) -> bool {
    from.network.rule(from.id(), to).cut
}

fn leader(servers: &[Replica]) -> Option<ServerId> {
    servers.iter().find_map(|server| server.handle().cluster_view().leader)
}

async fn seen(server: &Replica) -> Observation {
    server.handle().observe().await.unwrap()
}

/// Compacts the log to a snapshot, which needs an applied entry.
async fn compact(server: &Replica) {
    let compacted = async || {
        server.handle().take_snapshot();
        seen(server).await.raft.log_base > Index(0)
    };
    until(server.clock(), "the snapshot is all that there is", compacted).await;
}

#[test]
fn clients_of_every_replica_read_and_write() {
    with_hub(async |hub| {
        let servers = three(&hub);
        for (number, server) in servers.iter().enumerate() {
            let client = server.handle().client();
            let name = format!("{number}.txt");
            client.load_bytes(&name, format!("by way of {number}")).await.unwrap();
        }
        let client = servers[0].handle().client();
        assert_eq!(client.list().await.unwrap().len(), 3);
        assert_eq!(client.read_bytes("2.txt").await.unwrap(), "by way of 2");
        // Every server gets all files in the end.
        let stale = Consistency::Stale;
        for server in &servers {
            let own = server.handle().client().at(server.handle().id()).with(stale);
            let all = async || own.list().await.is_ok_and(|files| files.len() == 3);
            until(server.clock(), "all servers have all files", all).await;
        }
    });
}

#[test]
fn stopping_leader_hands_over() {
    with_hub(async |hub| {
        let (leaves, servers) = three_led(&hub).await;
        let old = leaves.id();
        let clock = leaves.clock();
        let began = clock.now();
        leaves.step_down(Duration::from_secs(5)).await;
        leaves.end(Duration::from_secs(5)).await;
        hub.0.lock().unwrap().remove(&old);
        // Sooner than any election timeout: the next leader was told to start an election.
        assert!(clock.now().since(began) < Duration::from_millis(140));
        let client = servers[0].handle().client();
        client.load_bytes("a.txt", "a").await.unwrap();
        assert_ne!(leader(&servers), Some(old));
        assert!(leaves.handle().observe().await.is_none());
    });
}

/// An operator has ordered it, and the `TimeoutNow` is still in flight.
#[test]
fn step_down_waits_for_a_running_handover() {
    with_hub(async |hub| {
        let (leaves, others) = three_led(&hub).await;
        let latency = Duration::from_millis(20);
        for to in &others {
            set_link(&leaves, to.id(), LinkRule { latency, ..LinkRule::default() });
        }
        let begun = async || leaves.handle().hand_over(None).await.is_ok();
        until(leaves.clock(), "it hands over", begun).await;
        leaves.step_down(Duration::from_secs(5)).await;
        assert_eq!(seen(&leaves).await.raft.role, jangada_raft::RoleKind::Follower);
    });
}

/// After a server has stepped down, and while clients are given time to leave, the next leader
/// hands back to it if its priority is higher.
#[test]
fn end_hands_over_regained_leadership() {
    with_hub(async |hub| {
        let (leaves, servers) = three_led(&hub).await;
        let old = leaves.id();
        let clock = leaves.clock();
        let wanted = ChangeRequest { change: Change::Priority(old, 2), expected: None };
        let changed = async || leaves.handle().change(wanted.clone()).await.is_ok();
        until(clock, "it is wanted most", changed).await;
        leaves.step_down(Duration::from_secs(5)).await;
        let leads = async || leaves.handle().cluster_view().leader == Some(old);
        until(clock, "it leads again", leads).await;
        let began = clock.now();
        leaves.end(Duration::from_secs(5)).await;
        hub.0.lock().unwrap().remove(&old);
        let next = async || leader(&servers).is_some_and(|leader| leader != old);
        until(clock, "another leader", next).await;
        assert!(clock.now().since(began) < Duration::from_millis(50), "it was told to campaign");
    });
}

#[test]
fn priority_zero_server_refuses_to_campaign() {
    with_hub(async |hub| {
        let (leads, others) = three_led(&hub).await;
        let barred = &others[0];
        let other = others[1].id();
        let clock = leads.clock();
        let never = ChangeRequest { change: Change::Priority(barred.id(), 0), expected: None };
        let changed = async || leads.handle().change(never.clone()).await.is_ok();
        until(clock, "it is never to lead", changed).await;
        let knows = async || {
            let raft = seen(barred).await.raft;
            raft.configuration.priority(barred.id()) == 0 && raft.configured_at <= raft.commit_index
        };
        until(clock, "it knows that", knows).await;
        let refused = OrderError::Election(HandoverRefusal::NeverLeads(barred.id())).into();
        assert_eq!(barred.disturb(&Order::Timeout(barred.id().into())), Err(refused));
        let both = Order::Timeout(Servers::Only(vec![barred.id(), other]));
        assert_eq!(barred.disturb(&both), Ok(()), "the other one stands");
    });
}

/// Otherwise, a single corrupted server could end all others.
#[test]
fn only_the_leader_takes_a_server_out_of_service() {
    with_hub(async |hub| {
        let (leads, others) = three_led(&hub).await;
        let [follower, corrupted] = &others[..] else { panic!("there are three") };
        let follows = async || follower.handle().cluster_view().leader == Some(leads.id());
        until(leads.clock(), "it follows the leader", follows).await;
        let outvote = |server: &Replica, from| {
            server.handle().deliver(Delivery::Audit { from, audit: Audit::Outvoted(Index(1)) });
        };
        for server in [&leads, follower] {
            outvote(server, corrupted.id());
        }
        leads.handle().client().load_bytes("a.txt", "a").await.unwrap();
        assert!(follower.handle().observe().await.is_some());
        outvote(follower, leads.id());
        let ends = async || follower.handle().observe().await.is_none();
        until(leads.clock(), "it ends", ends).await;
    });
}

/// A cut link lets nothing through, and the leader notices it by check-quorum.
#[test]
fn cut_links_isolate_the_leader() {
    with_hub(async |hub| {
        let (cut_off, others) = three_led(&hub).await;
        let old = cut_off.id();
        let clock = cut_off.clock();
        let cut = LinkRule { cut: true, ..LinkRule::default() };
        for other in &others {
            set_link(&cut_off, other.id(), cut);
            set_link(other, old, cut);
        }
        let next =
            async || others[0].handle().cluster_view().leader.is_some_and(|leader| leader != old);
        until(clock, "another leader", next).await;
        let knows = async || cut_off.handle().cluster_view().leader.is_none();
        until(clock, "the old leader steps down", knows).await;
    });
}

#[test]
fn server_cuts_and_heals_its_own_links() {
    with_hub(async |hub| {
        let server = start(&hub, ServerId(1), &VOTERS);
        let [own, two, three] = VOTERS;
        let cut_after = |order: Order| {
            server.disturb(&order).unwrap();
            VOTERS.map(|to| is_cut(&server, to))
        };
        let sides = vec![vec![own, two].into(), three.into()];
        assert_eq!(cut_after(Order::Partition(sides)), [false, false, true]);
        let cut = Order::Cut { from: own.into(), to: two.into() };
        assert_eq!(cut_after(cut), [false, true, true]);
        let heal = Order::HealLinks { from: own.into(), to: three.into() };
        assert_eq!(cut_after(heal), [false, true, false]);
        assert_eq!(cut_after(Order::Heal), [false; 3]);
        let twice = Order::Partition(vec![own.into(), own.into()]);
        assert_eq!(server.disturb(&twice), Err(OrderError::NamedTwice(own).into()));
    });
}

/// Each server gets the order at another time. A leader that gets it last would have a lease that
/// the others no longer wait for.
#[test]
fn leases_keep_the_election_timeout() {
    with_hub(async |hub| {
        let server = start(&hub, ServerId(1), &VOTERS);
        let [min, max] = [60, 70].map(Duration::from_millis);
        let before = server.timing();
        let refused = server.disturb(&Order::ElectionTimeout { min, max });
        assert_eq!((refused, server.timing()), (Err(DisturbError::Leases), before));
    });
}

#[test]
fn call_to_unreachable_server_fails_at_once() {
    with_hub(async |hub| {
        let alone = start(&hub, ServerId(1), &VOTERS);
        let client = alone.handle().client().at(ServerId(2));
        let began = alone.clock().now();
        assert!(client.check_writable().await.unwrap_err().to_string().contains("S2 is down"));
        assert_eq!(alone.clock().now(), began);
        assert_eq!(alone.handle().0.pending_calls.len(), 0);
    });
}

/// That another server is down does not explain the failure.
#[test]
fn client_reports_missing_quorum() {
    with_hub(async |hub| {
        let alone = start(&hub, ServerId(1), &VOTERS);
        let error = alone.handle().client().check_writable().await.unwrap_err();
        assert!(error.to_string().contains("no quorum: heard from 1 of 3"), "{error}");
    });
}

#[test]
fn calls_of_one_turn_are_batched() {
    with_hub(async |hub| {
        let server = start(&hub, ServerId(1), &VOTERS);
        // Nobody takes calls from the queue any more.
        server.end(Duration::ZERO).await;
        let handle = server.handle();
        handle.0.call_queue.reopen();
        let waiting = move || {
            let mut calls = Vec::new();
            handle.0.call_queue.take(10, &mut calls);
            calls.len()
        };
        let client = server.handle().client();
        let ask = |client: Client| {
            let client = client.at(ServerId(1)).with(Consistency::Stale);
            actix_rt::spawn(async move { client.list().await })
        };
        ask(client.with_new_session());
        let look = waiting.clone();
        let between = actix_rt::spawn(async move { look() });
        ask(client);
        assert_eq!(between.await.unwrap(), 0);
        assert_eq!(waiting(), 2);
    });
}

/// A command that is too large to be sent to other servers would block every entry after it.
#[test]
fn rejects_oversized_commands() {
    with_hub(async |hub| {
        let servers = three(&hub);
        let client = servers[0].handle().client();
        client.load_bytes("a.txt", "a").await.unwrap();
        let append = || Command::Append { file: "a.txt".to_owned() };
        let refused = client.change(append(), &vec![7; 5 << 20]).await;
        let Err(ClientError::NotDone(why)) = refused else { panic!("{refused:?}") };
        assert!(
            matches!(why, NotDone::Refused { refusal: jangada_raft::Refusal::TooLarge, .. }),
            "{why}"
        );
        client.change(append(), b"b").await.unwrap();
        assert_eq!(client.read_bytes("a.txt").await.unwrap(), "ab");
    });
}

/// If the disks are full, the chunks in the log come before the deletion that would free space.
#[test]
fn concurrent_uploads_share_one_window() {
    with_hub(async |hub| {
        let server = start(&hub, ServerId(1), &[ServerId(1)]);
        let handle = server.handle();
        let clients = [(); 5].map(|()| handle.client());
        for client in &clients {
            // This opens its session.
            let gone = Command::Delete { file: "none".to_owned() };
            client.change(gone, b"").await.unwrap_err();
        }
        // The window grows to its limit.
        clients[0].load_bytes("first", vec![7; 8 << 20]).await.unwrap();
        // Nobody takes calls from the queue any more.
        server.end(Duration::ZERO).await;
        handle.0.call_queue.reopen();
        for client in clients {
            let content = vec![7; 8 << 20];
            actix_rt::spawn(async move { client.load_bytes("a", content).await });
        }
        server.clock().sleep(Duration::from_millis(1)).await;
        let mut calls = Vec::new();
        handle.0.call_queue.take(100, &mut calls);
        assert_eq!(calls.len(), 4, "the window has room for four large chunks");
    });
}

/// Until it has caught up, it does not help a majority, and reads wait there.
#[test]
fn reports_catching_up_while_installing_a_snapshot() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let first = start_on(&hub, VOTERS[0], &disks[0]);
        let second = start_on(&hub, VOTERS[1], &disks[1]);
        first.handle().client().load_bytes("a.txt", "a").await.unwrap();
        compact(&first).await;
        compact(&second).await;
        disks[2].set_speed(DiskSpeed::Latency(Duration::from_millis(20)));
        let late = start_on(&hub, VOTERS[2], &disks[2]);
        until(late.clock(), "it fetches one", async || seen(&late).await.catching_up).await;
        until(late.clock(), "it has it", async || !seen(&late).await.catching_up).await;
        assert!(seen(&late).await.applied > Index(0));
        late.end(Duration::from_secs(1)).await;
        let late = start_on(&hub, VOTERS[2], &disks[2]);
        assert!(seen(&late).await.catching_up, "it reads its own");
        until(late.clock(), "it has read it", async || !seen(&late).await.catching_up).await;
    });
}

/// In virtual time, a server that never pauses stops the clock.
#[test]
fn scrubbing_pauses_even_with_the_shortest_period() {
    with_hub(async |hub| {
        let id = VOTERS[0];
        let disk = new_disk(&VOTERS[..1]);
        let server = start_with(&hub, id, &disk, |it| it.scrub_period = Some(Duration::ZERO));
        server.handle().client().load_bytes("a.txt", "a").await.unwrap();
        compact(&server).await;
        server.clock().sleep(Duration::from_secs(1)).await;
    });
}

/// Otherwise it would be found only at the next start, when the lists are no longer in memory.
#[test]
fn scrubbing_finds_corruption_to_every_list() {
    with_hub(async |hub| {
        let identity = Identity { cluster: Uuid::from_u128(7), server: VOTERS[0] };
        let founding = PersistentState::founding(Configuration::new(VOTERS));
        let rng =
            crate::runtime::random::seeded_rng(1, &crate::runtime::random::RngStream::Client(0));
        let mut disk = ServerDisk::new(DiskKind::Simulated, identity, founding, rng);
        let at_level_3 = |it: &mut ReplicaOptions| {
            it.machine =
                Rc::new(|| Box::new(FileStore::default().with_level(FeatureLevel::NEWEST)));
        };
        let server = start_with(&hub, VOTERS[0], &new_disk(&VOTERS), |it| {
            at_level_3(it);
            it.storage = disk.storage().unwrap();
            it.scrub_period = Some(Duration::ZERO);
        });
        let other = start_with(&hub, VOTERS[1], &new_disk(&VOTERS), at_level_3);
        let client = other.handle().client();
        for number in 0..40 {
            client.load_bytes(&format!("{number}"), vec![number; 20_000]).await.unwrap();
        }
        client.load_bytes("last", "last").await.unwrap();
        replacement::until_it_has(&server, "last").await;
        compact(&other).await;
        compact(&server).await;
        disk.inject_fault(DiskFault::Rot, true).unwrap();
        let storage = disk.storage().unwrap();
        let corrupted_lists = || {
            let mut walk = ChunkWalk::new(storage.snapshot().unwrap().chunks);
            let all = std::iter::from_fn(|| walk.next_in(&*storage));
            all.filter(|id| is_list(id) && storage.is_list_corrupted(id)).count()
        };
        assert!(corrupted_lists() > 10);
        until(server.clock(), "its lists are sound", async || corrupted_lists() == 0).await;
    });
}

/// Keeps the thread busy for a millisecond of virtual time.
fn take_a_millisecond() {
    let passes = pin!(tokio::time::advance(Duration::from_millis(1)));
    let _ = passes.poll(&mut Context::from_waker(Waker::noop()));
}

/// Measures for how long at most other tasks and timers have to wait, until the task is aborted.
fn longest_stall() -> (Rc<Cell<Duration>>, JoinHandle<()>) {
    let longest = Rc::new(Cell::new(Duration::ZERO));
    let seen_longest = Rc::clone(&longest);
    let pulse = actix_rt::spawn(async move {
        loop {
            let before = Instant::now();
            tokio::time::sleep(Duration::from_millis(5)).await;
            seen_longest.set(seen_longest.get().max(before.elapsed()));
        }
    });
    (longest, pulse)
}

/// A state whose commands and queries take a millisecond each.
struct Slow;

impl StateMachine for Slow {
    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        take_a_millisecond();
        Bytes::new()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        take_a_millisecond();
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }
}

/// Otherwise, a client that reads much at once would delay the heartbeats of a leader until it is
/// replaced. So would a backlog that is applied in many short batches.
#[test]
fn slow_state_machine_pauses_for_other_work() {
    with_hub(async |hub| {
        let id = ServerId(1);
        let server = start_with(&hub, id, &new_disk(&[id]), |options| {
            options.machine = Rc::new(|| Box::new(Slow));
        });
        let (longest, pulse) = longest_stall();
        let query = |_| {
            let proposer = server.handle().proposer(id);
            actix_rt::spawn(async move { proposer.query(Bytes::new(), Consistency::Stale).await })
        };
        let queries: Vec<_> = (0..200).map(query).collect();
        for answered in queries {
            answered.await.unwrap().unwrap();
        }
        let expected = Duration::from_millis(15)..Duration::from_millis(50);
        assert!(expected.contains(&longest.get()), "queries: {:?}", longest.get());

        let leads = async || server.handle().cluster_view().leader.is_some();
        until(server.clock(), "it leads", leads).await;
        longest.set(Duration::ZERO);
        // The state machine gets ten of them at a time.
        let command = Bytes::from(vec![7; 100 << 10]);
        server.running.call_queue.push((0..200).map(|_| Call {
            request: Request::Write(command.clone()),
            reply: Reply::SameThread(oneshot::channel().0),
        }));
        let applied = async || {
            let Observation { raft, applied, .. } = seen(&server).await;
            applied == raft.last_log.index
        };
        until(server.clock(), "all are applied", applied).await;
        pulse.abort();
        assert!(expected.contains(&longest.get()), "commands: {:?}", longest.get());
    });
}

/// A state with 400 chunks, of which only four are read to restore it. Counts the chunks that are
/// read.
struct Sparse(Rc<Cell<u64>>);

struct SparseChunks(u64, Rc<Cell<u64>>);

impl SparseChunks {
    fn chunk(&self) -> (ChunkId, Bytes) {
        let bytes = Bytes::copy_from_slice(&self.0.to_le_bytes());
        (ChunkId(blake3::hash(&bytes).into()), bytes)
    }
}

impl StateMachine for Sparse {
    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(SparseChunks(0, Rc::clone(&self.0))))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(SparseChunks(0, Rc::clone(&self.0))))
    }
}

impl StateSnapshot for SparseChunks {
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        let (id, bytes) = self.chunk();
        self.0 += 1;
        (self.0 <= 400).then_some((id, Some(bytes)))
    }
}

impl StateRestorer for SparseChunks {
    fn skip(&mut self, id: ChunkId) -> Result<bool, String> {
        take_a_millisecond();
        assert_eq!(id, self.chunk().0);
        let skips = !self.0.is_multiple_of(100);
        self.0 += u64::from(skips);
        Ok(skips)
    }

    fn feed(&mut self, id: ChunkId, bytes: &Bytes) -> Result<(), String> {
        assert_eq!((id, bytes.clone()), self.chunk());
        self.0 += 1;
        self.1.set(self.1.get() + 1);
        Ok(())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        assert_eq!(self.0, 400);
        Ok(Box::new(Sparse(self.1)))
    }
}

/// Skipping many chunks pauses for other work, as reading them does.
#[test]
fn skipped_chunks_are_not_read() {
    with_hub(async |hub| {
        let disk = new_disk(&[ServerId(1)]);
        let read = Rc::<Cell<_>>::default();
        let start = || {
            let counter = Rc::clone(&read);
            start_with(&hub, ServerId(1), &disk, |options| {
                options.machine = Rc::new(move || Box::new(Sparse(Rc::clone(&counter))));
            })
        };
        let server = start();
        let proposer = server.handle().proposer(server.id());
        let led = async || proposer.propose("a command".into()).await.is_ok();
        until(server.clock(), "it leads, and takes a command", led).await;
        compact(&server).await;
        server.end(Duration::from_secs(1)).await;
        assert_eq!(read.get(), 0);

        let (longest, pulse) = longest_stall();
        let server = start();
        server.clock().sleep(Duration::from_millis(150)).await;
        assert!(seen(&server).await.catching_up);
        // Chunks of a snapshot that was being restored before may arrive late.
        for late in [Some(SparseChunks(7, Rc::clone(&read)).chunk()), None] {
            server.running.machine.do_send(SnapshotRequest::Feed(late));
        }
        until(server.clock(), "the state is restored", async || !seen(&server).await.catching_up)
            .await;
        pulse.abort();
        assert_eq!(read.get(), 4);
        let expected = Duration::from_millis(15)..Duration::from_millis(50);
        assert!(expected.contains(&longest.get()), "{:?}", longest.get());
    });
}

/// Otherwise it would request the same chunk until the leader takes another snapshot, perhaps in a
/// week.
#[test]
fn corrupted_snapshot_is_replaced_by_the_latest() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let servers = [0, 1].map(|place| start_on(&hub, VOTERS[place], &disks[place]));
        let client = servers[0].handle().client();
        client.load_bytes("a.txt", "a").await.unwrap();
        let leader = leader(&servers).unwrap();
        let place = VOTERS.iter().position(|id| *id == leader).unwrap();
        let leads = &servers[place];
        let clock = servers[place].clock();
        compact(leads).await;

        let late = start_on(&hub, VOTERS[2], &disks[2]);
        // Its requests take longer than everything that happens meanwhile.
        let latency = Duration::from_millis(100);
        set_link(&late, leader, LinkRule { latency, ..LinkRule::default() });
        until(clock, "it fetches that one", async || seen(&late).await.catching_up).await;
        client.load_bytes("b.txt", "b").await.unwrap();
        let first = seen(leads).await.raft.snapshot;
        let another = async || {
            leads.handle().take_snapshot();
            seen(leads).await.raft.snapshot > first
        };
        until(clock, "there is another", another).await;
        assert_eq!(seen(leads).await.raft.log_base, first, "the transfer goes on");
        let latest = disks[place].snapshot().unwrap().chunks;
        assert!(disks[place].lose_chunks(|id| !latest.contains(id)) > 0);
        until(clock, "it has the other one", async || !seen(&late).await.catching_up).await;
        assert!(seen(&late).await.raft.snapshot > first);
    });
}

/// A state that consists of the last command. Until it has been restored, a query reads the chunk
/// with the bytes of the query, as a client reads a file.
#[derive(Default)]
struct LastCommand {
    command: Bytes,
    chunks: Option<Box<dyn ChunkReader>>,
}

impl StateMachine for LastCommand {
    fn apply(&mut self, _: Index, command: &Bytes) -> Bytes {
        assert!(command != "panic", "it was told to");
        self.command = command.clone();
        Bytes::new()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        let id = ChunkId(blake3::hash(query).into());
        self.chunks.as_ref().and_then(|chunks| chunks.chunk(&id)).unwrap_or_default()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(self.command.clone()))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(Self::default()))
    }

    fn set_chunk_reader(&mut self, chunks: Box<dyn ChunkReader>) {
        self.chunks = Some(chunks);
    }
}

impl StateRestorer for LastCommand {
    fn feed(&mut self, _: ChunkId, chunk: &Bytes) -> Result<(), String> {
        self.command = chunk.clone();
        Ok(())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        Ok(self)
    }
}

fn start_last_command(hub: &Arc<Hub>, id: ServerId, disk: &MemoryDisk) -> Replica {
    start_with(hub, id, disk, |options| {
        options.machine = Rc::new(|| Box::new(LastCommand::default()));
    })
}

/// Clients can read a deleted file for a while, but the latest snapshot does not have it. Perhaps
/// no other server does.
#[test]
fn lost_chunk_of_a_deleted_file_ends_no_server() {
    with_hub(async |hub| {
        let id = ServerId(1);
        let server = start_last_command(&hub, id, &new_disk(&[id]));
        let proposer = server.handle().proposer(id);
        let led = async || proposer.propose("a command".into()).await.is_ok();
        until(server.clock(), "it leads, and takes a command", led).await;
        compact(&server).await;
        let answered = proposer.query("deleted".into(), Consistency::Stale).await;
        assert_eq!(answered.map(|response| response.answer), Ok(Bytes::new()));
    });
}

/// A server misses a chunk while it is cut off. Then it gets a snapshot that does not have the
/// chunk, and neither do the other servers.
#[test]
fn lost_chunk_is_not_needed_after_a_newer_snapshot() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let start = |(id, disk): (&ServerId, &MemoryDisk)| start_last_command(&hub, *id, disk);
        let servers: Vec<_> = VOTERS.iter().zip(&disks).map(start).collect();
        let clock = servers[0].clock();
        until(clock, "a leader", async || leader(&servers).is_some()).await;
        let leads = leader(&servers).unwrap();
        let place =
            |leading: bool| servers.iter().position(|it| (it.id() == leads) == leading).unwrap();
        let leads = &servers[place(true)];
        let behind = &servers[place(false)];
        let proposer = leads.handle().proposer(leads.id());
        let first = proposer.propose("first".into()).await.unwrap().index;
        until(clock, "both have it", async || seen(behind).await.applied >= first).await;
        compact(behind).await;

        disks[place(false)].lose_chunks(|_| true);
        let link_others = |rule: LinkRule| {
            for other in servers.iter().filter(|other| other.id() != behind.id()) {
                set_link(other, behind.id(), rule);
                set_link(behind, other.id(), rule);
            }
        };
        link_others(LinkRule { cut: true, ..LinkRule::default() });
        let reader = behind.handle().proposer(behind.id());
        let read = async move { reader.query("first".into(), Consistency::Stale).await };
        let read = actix_rt::spawn(read);
        // It asks the others once a second.
        clock.sleep(Duration::from_millis(1500)).await;
        assert!(seen(behind).await.catching_up, "it waits for the chunk");
        proposer.propose("second".into()).await.unwrap();
        compact(leads).await;
        link_others(LinkRule::default());
        until(clock, "the state is restored", async || !seen(behind).await.catching_up).await;
        clock.sleep(Duration::from_secs(3)).await;
        assert!(behind.handle().observe().await.is_some(), "nothing needs the chunk");
        assert_eq!(read.await.unwrap().map(|response| response.answer), Ok(Bytes::new()));
    });
}

/// A program that watches no events notices it, too.
#[test]
fn server_ends_if_its_state_machine_panics() {
    with_hub(async |hub| {
        let id = ServerId(1);
        let server = start_last_command(&hub, id, &new_disk(&[id]));
        let proposer = server.handle().proposer(id);
        let ends = async || {
            let _ = proposer.propose("panic".into()).await;
            server.handle().observe().await.is_none()
        };
        until(server.clock(), "it ends", ends).await;
    });
}

/// Nobody waits for a server that has ended.
#[test]
fn proposals_to_an_ended_server_fail() {
    with_hub(async |hub| {
        let server = start(&hub, ServerId(1), &[ServerId(1)]);
        let proposer = server.handle().proposer(server.id());
        let open = jangada_files::open_session();
        let led = async || proposer.propose(open.clone()).await.is_ok();
        until(server.clock(), "it leads, and takes a command", led).await;
        server.end(Duration::ZERO).await;
        assert_eq!(proposer.propose(open.clone()).await, Err(CallError::Unreachable));
        assert_eq!(proposer.query(open, Consistency::Stale).await, Err(CallError::Unreachable));
    });
}

/// Its data directory stays locked as long as either of its actors can read there.
#[test]
fn end_stops_the_state_machine() {
    with_hub(async |hub| {
        // The number of other tasks decides in which turn each actor ends.
        for others in 0..64 {
            let server = start(&hub, ServerId(1), &[ServerId(1)]);
            let ended = Rc::new(Cell::new(false));
            for _ in 0..others {
                let ended = ended.clone();
                actix_rt::spawn(async move {
                    while !ended.get() {
                        tokio::task::yield_now().await;
                    }
                });
            }
            server.end(Duration::ZERO).await;
            assert!(!server.running.machine.connected(), "beside {others} others");
            ended.set(true);
        }
    });
}

/// A server that does not lead names the leader, which can be reached through it.
#[test]
fn raw_commands_reach_the_leader_from_every_replica() {
    with_hub(async |hub| {
        let servers = three(&hub);
        let led =
            async || servers.iter().all(|server| server.handle().cluster_view().leader.is_some());
        until(servers[0].clock(), "everybody follows a leader", led).await;
        let leader = leader(&servers).unwrap();
        let command = jangada_files::open_session();
        for server in servers.iter().filter(|server| server.id() != leader) {
            let own = server.handle().proposer(server.id()).propose(command.clone()).await;
            assert_eq!(own, Err(CallError::Refused(jangada_raft::Refusal::NotLeader(leader))));
            server.handle().proposer(leader).propose(command.clone()).await.unwrap();
            server.handle().state_machine_client().propose(command.clone()).await.unwrap();
        }
    });
}

/// A source that blocks after some chunks.
struct Stuck(usize);

impl Source for Stuck {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.0 == 0 {
            std::future::pending::<()>().await;
        }
        self.0 -= 1;
        Ok(Some(vec![7; CHUNK_BYTES].into()))
    }
}

/// If the future of a load is dropped, its upload is discarded, as long as the client is used.
#[test]
fn abandoned_upload_is_discarded() {
    with_hub(async |hub| {
        let server = start(&hub, ServerId(1), &[ServerId(1)]);
        let client = server.handle().client();
        let uploads = async || match client.query(Query::Uploads).await.unwrap().answer {
            Answer::Uploads(sessions) => {
                sessions.iter().map(|session| session.uploads).sum::<u64>()
            }
            other => panic!("{other:?}"),
        };
        let load = client.load("a", 64 << 20, Stuck(40), false, |_| {});
        tokio::time::timeout(Duration::from_secs(1), load).await.unwrap_err();
        assert_eq!(uploads().await, 1);
        client.load_bytes("b", "and on").await.unwrap();
        server.clock().sleep(Duration::from_secs(61)).await;
        assert_eq!(uploads().await, 0);
    });
}
