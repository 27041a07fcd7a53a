//! Servers and clients send their messages through this network, into which faults can be injected.
//!
//! Each directed link has a rule, which may cut, delay, drop, duplicate or reorder its messages. In
//! a sandbox, the supervisor sets the rules, and messages end in the mailbox of their receiver. A
//! server in its own process sends through the same rules, and then through its transport.
//!
//! A message between servers passes these stages:
//!
//! 1. If its link has a bandwidth limit, it waits in that link's send queue, the *pipe* (`rates`).
//! 2. The link's rule decides whether the message is lost or duplicated, and when it arrives.
//! 3. A *trap*, which is an order such as `drop next RequestVote`, may catch it
//!    (`single_messages`).
//! 4. It stays *in flight* until its arrival time.
//! 5. It is delivered, or held for as long as its receiver is paused.
//!
//! While no fault is injected, a *fast path* skips these stages and delivers messages at once.
//! Otherwise, a timer task wakes up whenever the next message is due.

mod any_server;
mod link_orders;
mod pipe;
mod rates;
mod single_messages;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use jangada_net::internal::prelude::*;
use jangada_net::internal::{FreeSpace, LinkOutcome};
use jangada_net::{Attachment, Audit, CallError, LinkRule};
use jangada_raft::{
    Configuration, HandoverRefusal, Index, Message, Refusal, RoleKind, ServerId, Time,
};
use jangada_storage::StorageError;
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

pub(crate) use any_server::AnyServer;
use pipe::Pipe;
pub use single_messages::InFlight;
use single_messages::{Caught, Trap};

use super::client::{BUSY_WITHIN, ClientTransport};
use super::messages::{PeerAudit, PeerGone};
use crate::TraceKind;
use crate::messages::call::{Call, answer};
use crate::messages::links::Links;
use crate::messages::order::{OrderError, Servers, ServersExt};
use crate::messages::peer_transport::PeerTransport;
use crate::observe::record::Recorder;
use crate::observe::traffic::Traffic;
use crate::runtime::clock::Clock;
use crate::runtime::current_thread::try_quietly;

/// A handle to the network of one sandbox.
#[derive(Clone)]
pub(crate) struct Network(Rc<RefCell<Inner>>);

struct Inner {
    clock: Clock,
    rng: ChaCha8Rng,
    recorder: Recorder,
    endpoints: BTreeMap<ServerId, Endpoint>,
    /// The latest configuration that any server knows to be committed, and its index. Without one,
    /// every server counts as a voter.
    members: Option<(Index, Arc<Configuration>)>,
    /// The rule of each link that has a fault, by sender and receiver.
    rules: BTreeMap<(ServerId, ServerId), LinkRule>,
    /// The base latency of every link, to which a link's rule may add.
    latency: Duration,
    /// The links that have a bandwidth limit, with their send queues.
    pipes: BTreeMap<(ServerId, ServerId), Pipe<PeerMessage>>,
    /// The orders that wait for a matching message to be sent.
    traps: Vec<Trap>,
    /// The messages that a `hold` order has caught, by sequence number.
    withheld: BTreeMap<u64, Caught>,
    /// The arrival time of the last message sent on each link, by sender and receiver. To keep the
    /// link in order, later messages arrive no earlier than this.
    arrivals: BTreeMap<(ServerId, ServerId), Time>,
    /// Messages and calls in flight with their receivers, by time of arrival, then in the order of
    /// sending.
    in_flight: BTreeMap<(Time, u64), (ServerId, Envelope)>,
    /// The latest sequence number used in a key of `in_flight` or `withheld`. Sequence numbers only
    /// keep those keys unique and in order. They are unrelated to the numbers in `last_number`.
    last_sequence: u64,
    /// When the timer task that delivers due messages will wake, if such a task is scheduled.
    armed: Option<Time>,
    /// The servers whose disks have failed, with the errors. The supervisor collects them with
    /// `take_failed`.
    failed: BTreeMap<ServerId, StorageError>,
    /// Whether messages can be delivered at once. That is the case if there is no link rule,
    /// latency, pipe or trap, no server is paused, nothing is in flight, and all servers are in one
    /// cluster.
    fast_path: bool,
    /// Whether servers are notified when another one ends.
    announces_exits: bool,
    /// The number of the latest Raft message. Traces and orders identify a message by its number.
    last_number: u64,
    traffic: Traffic,
    /// The ID of the one server that runs in this process (its *home* server), and the transport to
    /// the servers of other processes. `None` in a sandbox.
    transport: Option<(ServerId, Arc<dyn PeerTransport>)>,
}

/// What the network knows about one server.
#[derive(Default)]
struct Endpoint {
    /// The server's actor; `None` if the server is down, or runs in another process.
    running: Option<AnyServer>,
    /// How many times the server has crashed or stopped.
    incarnation: u64,
    /// Latency added to every message that the server handles.
    latency: Duration,
    /// Messages that arrived while the server was paused. Beyond [`MAX_HELD`], they are lost.
    held: VecDeque<Envelope>,
    /// The cluster that the server belongs to. A sandbox can have several clusters, because the
    /// order `salvage` turns one server into a new cluster.
    cluster: Uuid,
    /// The free disk space that the server last reported since it started.
    free_space: Option<FreeSpace>,
    /// The wall-clock time that the server last reported, and when it did so.
    date: Option<(Duration, Time)>,
}

/// A peer's message or a client's call on its way to a server.
enum Envelope {
    /// A message, with its sender.
    Peer(ServerId, PeerMessage),
    Call(Call),
}

/// What one server sends to another.
#[derive(Clone)]
enum PeerMessage {
    Raft {
        message: Message,
        attachment: Attachment,
        /// The message's number in the trace.
        number: u64,
        sent: Time,
    },
    /// A message outside Raft, about the sender's state or disk.
    Audit(Audit),
    /// The sender's process has ended, which closes its connections.
    Gone,
}

impl PeerMessage {
    fn number(&self) -> Option<u64> {
        if let Self::Raft { number, .. } = self { Some(*number) } else { None }
    }
}

/// The maximum number of messages held for a paused server. This models a full socket buffer.
const MAX_HELD: usize = 4096;
/// The maximum number of messages and calls in flight at a time.
const MAX_IN_FLIGHT: usize = 1 << 18;

impl Network {
    pub(crate) fn new(
        servers: impl IntoIterator<Item = ServerId>,
        clock: Clock,
        rng: ChaCha8Rng,
        recorder: Recorder,
    ) -> Self {
        Self(Rc::new(RefCell::new(Inner {
            clock,
            rng,
            recorder,
            endpoints: servers.into_iter().map(|server| (server, Endpoint::default())).collect(),
            members: None,
            rules: BTreeMap::new(),
            latency: Duration::ZERO,
            pipes: BTreeMap::new(),
            traps: Vec::new(),
            withheld: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            last_sequence: 0,
            armed: None,
            failed: BTreeMap::new(),
            fast_path: true,
            announces_exits: false,
            last_number: 0,
            traffic: Traffic::default(),
            transport: None,
        })))
    }

    /// Routes all further messages through `transport`, except messages to `home`, the server that
    /// runs in this process.
    pub(crate) fn set_transport(&self, home: ServerId, transport: Arc<dyn PeerTransport>) {
        let inner = &mut *self.0.borrow_mut();
        // `home` may have reported its wall-clock time before there was a transport, so pass that
        // report on. Otherwise, if `home` became the leader before its next report, it would rely
        // on its own clock alone.
        if let Some((date, _)) = inner.endpoints.get(&home).and_then(|endpoint| endpoint.date) {
            transport.tell_date(date);
        }
        inner.transport = Some((home, transport));
    }

    /// Sets whether servers are notified when another one ends.
    pub(crate) fn set_announces_exits(&self, announces: bool) {
        self.0.borrow_mut().announces_exits = announces;
    }

    /// Adds a server, unless there is one with this number.
    pub(crate) fn add(&self, id: ServerId) {
        let inner = &mut *self.0.borrow_mut();
        inner.endpoints.entry(id).or_default();
        inner.update_fast_path();
    }

    /// Adds a server of another process.
    pub(crate) fn add_remote(&self, id: ServerId) {
        self.0.borrow_mut().add_remote(id);
    }

    /// Assigns a server to a cluster. Messages between clusters are dropped.
    pub(crate) fn set_cluster(&self, id: ServerId, cluster: Uuid) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(endpoint) = inner.endpoints.get_mut(&id) {
            endpoint.cluster = cluster;
        }
        inner.update_fast_path();
    }

    /// Returns the cluster that a server was assigned to.
    pub(crate) fn cluster(&self, id: ServerId) -> Uuid {
        self.0.borrow().cluster(id).unwrap_or_default()
    }

    /// Assigns a server to a new cluster, as its only member.
    pub(crate) fn bootstrap_cluster(&self, id: ServerId, cluster: Uuid) {
        self.set_cluster(id, cluster);
        let configuration = Arc::new(Configuration::new([id]));
        // With index 0, any configuration that is committed later supersedes this one.
        self.0.borrow_mut().members = Some((Index(0), configuration));
    }

    /// Connects a server that has started.
    pub(crate) fn attach(&self, id: ServerId, server: AnyServer) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(endpoint) = inner.endpoints.get_mut(&id) {
            endpoint.running = Some(server);
        }
    }

    /// Disconnects a server. It counts as ended at once, and everything in flight to it is lost.
    /// Returns the server, or `None` if it was not running.
    pub(crate) fn detach(&self, id: ServerId) -> Option<AnyServer> {
        let inner = &mut *self.0.borrow_mut();
        let endpoint = inner.endpoints.get_mut(&id)?;
        let running = endpoint.running.take()?;
        running.shared().end();
        endpoint.incarnation += 1;
        endpoint.held.clear();
        endpoint.free_space = None;

        inner.close_pipes(id);
        inner.drop_in_flight(id);
        inner.update_fast_path();
        if inner.announces_exits {
            inner.announce_exit(id);
        }
        self.arm(inner);
        Some(running)
    }

    /// Returns the servers that have failed since the last call, and why.
    pub(crate) fn take_failed(&self) -> BTreeMap<ServerId, StorageError> {
        std::mem::take(&mut self.0.borrow_mut().failed)
    }

    /// Returns the server's actor, or `None` if the server is not running in this process.
    pub(crate) fn running(&self, id: ServerId) -> Option<AnyServer> {
        self.0.borrow().endpoints.get(&id)?.running.clone()
    }

    /// Returns how many times the server has crashed or stopped.
    pub(crate) fn incarnation(&self, id: ServerId) -> u64 {
        self.0.borrow().endpoints.get(&id).map_or(0, |endpoint| endpoint.incarnation)
    }

    /// Returns every server, running or not.
    pub(crate) fn servers(&self) -> Vec<ServerId> {
        self.0.borrow().endpoints.keys().copied().collect()
    }

    /// Checks that at least one of these servers may become the leader. Learners and servers with
    /// priority 0 may not. A removed server is not rejected: it may not know of its removal yet,
    /// and so may still start an election.
    pub(crate) fn check_eligible(&self, servers: &[ServerId]) -> Result<(), OrderError> {
        let inner = self.0.borrow();
        let Some((_, members)) = &inner.members else { return Ok(()) };
        let refusal_of = |id: &ServerId| match members.priority(*id) {
            0 => Some(HandoverRefusal::NeverLeads(*id)),
            _ if members.learners().contains(id) => Some(HandoverRefusal::NotVoter(*id)),
            _ => None,
        };

        // `refusals` is `None` if any of the servers is eligible. Otherwise, report the first one.
        let refusals: Option<Vec<_>> = servers.iter().map(refusal_of).collect();
        match refusals.and_then(|refusals| refusals.into_iter().next()) {
            Some(why) => Err(OrderError::Election(why)),
            None => Ok(()),
        }
    }

    /// Returns the running server that leads in the highest term.
    pub(crate) fn leader(&self) -> Option<ServerId> {
        let inner = self.0.borrow();
        let term_and_id_if_leader = |(id, endpoint): (&ServerId, &Endpoint)| {
            let (role, term) = endpoint.running.as_ref()?.shared().role()?;
            (role == RoleKind::Leader).then_some((term, *id))
        };
        inner.endpoints.iter().filter_map(term_and_id_if_leader).max().map(|(_, id)| id)
    }

    /// Resolves a selection of servers, whether they are running or not.
    pub(crate) fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        servers.resolve(self.servers(), self.leader(), |id| self.running(id).is_some())
    }

    /// Returns the server, or an error if there is none with this number.
    pub(crate) fn check_exists(&self, server: ServerId) -> Result<ServerId, OrderError> {
        let servers = self.servers();
        if servers.contains(&server) {
            Ok(server)
        } else {
            Err(OrderError::NoSuchServer { server, servers })
        }
    }

    /// Returns the message counts so far.
    pub(crate) fn traffic(&self) -> Traffic {
        self.0.borrow().traffic.clone()
    }

    /// Returns the latency that is added to every message and call to this server.
    pub(crate) fn latency(&self, id: ServerId) -> Duration {
        self.0.borrow().endpoints.get(&id).map_or(Duration::ZERO, |endpoint| endpoint.latency)
    }

    pub(crate) fn set_latency(&self, id: ServerId, latency: Duration) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(endpoint) = inner.endpoints.get_mut(&id) {
            endpoint.latency = latency;
        }
        inner.reschedule_in_flight();
        inner.update_fast_path();
        self.arm(inner);
    }

    /// Sets the latency that every link has.
    pub(crate) fn set_common_latency(&self, latency: Duration) {
        let inner = &mut *self.0.borrow_mut();
        inner.latency = latency;
        inner.reschedule_in_flight();
        inner.update_fast_path();
        self.arm(inner);
    }

    /// Pauses a server, or resumes it and delivers what arrived meanwhile.
    pub(crate) fn set_paused(&self, id: ServerId, paused: bool) {
        let inner = &mut *self.0.borrow_mut();
        let Some(endpoint) = inner.endpoints.get_mut(&id) else { return };
        let Some(running) = &endpoint.running else { return };
        running.shared().set_paused(paused);
        if !paused {
            for envelope in std::mem::take(&mut endpoint.held) {
                inner.deliver(id, envelope);
            }
        }
        inner.update_fast_path();
    }

    pub(crate) fn rule(&self, from: ServerId, to: ServerId) -> LinkRule {
        self.0.borrow().rules.get(&(from, to)).copied().unwrap_or_default()
    }

    pub(crate) fn set_rule(&self, from: ServerId, to: ServerId, rule: LinkRule) {
        let inner = &mut *self.0.borrow_mut();
        if rule.is_clear() {
            inner.rules.remove(&(from, to));
        } else {
            inner.rules.insert((from, to), rule);
        }
        inner.reschedule_in_flight();
        inner.update_fast_path();
        self.arm(inner);
    }

    /// Removes the rules of all links.
    pub(crate) fn heal(&self) {
        let inner = &mut *self.0.borrow_mut();
        inner.rules.clear();
        inner.reschedule_in_flight();
        inner.update_fast_path();
        self.arm(inner);
    }

    /// Arms the delivery timer: makes sure that a task wakes when the next message arrives or
    /// leaves its pipe. Call this after every change to `in_flight` or `pipes`.
    fn arm(&self, inner: &mut Inner) {
        let next_arrival = inner.in_flight.first_key_value().map(|(&(due, _), _)| due);
        let pipe_departures = inner.pipes.values().filter_map(Pipe::next_due);
        let Some(due) = pipe_departures.chain(next_arrival).min() else { return };

        // Spawn a task, unless one is already scheduled to wake in time.
        if inner.armed.is_none_or(|armed| due < armed) {
            // The task must not keep the network alive.
            let network = Rc::downgrade(&self.0);
            let clock = inner.clock;
            let deliver = async move {
                clock.sleep_until(due).await;
                if let Some(inner) = network.upgrade() {
                    Network(inner).deliver_due(due);
                }
            };
            // Spawning fails if a client is used outside the `LocalSet` of its sandbox. The sandbox
            // does not run in that case anyway.
            if try_quietly(|| actix_rt::spawn(deliver)).is_some() {
                inner.armed = Some(due);
            }
        }
    }

    /// Delivers everything that is due. `armed` is the time for which the calling task was
    /// scheduled.
    fn deliver_due(&self, armed: Time) {
        let inner = &mut *self.0.borrow_mut();
        // If `arm` has since spawned a task for another time, that task has superseded this one.
        if inner.armed != Some(armed) {
            return;
        }
        inner.armed = None;

        let now = inner.clock.now();
        while let Some(next) = inner.in_flight.first_entry()
            && next.key().0 <= now
        {
            let (to, envelope) = next.remove();
            inner.deliver(to, envelope);
        }
        inner.advance_pipes();
        inner.update_fast_path();
        self.arm(inner);
    }
}

impl Links for Network {
    fn send(&self, from: ServerId, to: ServerId, message: Message, attachment: Attachment) {
        let inner = &mut *self.0.borrow_mut();
        inner.add_remote(to);
        if let Message::RequestVoteReply(reply) = &message {
            inner.recorder.record_vote(from, to, reply);
        }

        inner.last_number += 1;
        let number = inner.last_number;
        inner.recorder.trace(|| TraceKind::Sent { from, to, number, message });

        if inner.fast_path
            && inner.endpoints.get(&to).is_some_and(|endpoint| endpoint.running.is_some())
        {
            return inner.deliver_message(from, to, message, attachment, number);
        }
        let sent = inner.clock.now();
        inner.send(from, to, PeerMessage::Raft { message, attachment, number, sent });
        self.arm(inner);
    }

    /// Sends an audit. It is not part of Raft, so it is neither traced nor counted.
    fn audit(&self, from: ServerId, to: ServerId, audit: Audit) {
        let inner = &mut *self.0.borrow_mut();
        inner.add_remote(to);
        inner.send(from, to, PeerMessage::Audit(audit));
        self.arm(inner);
    }

    fn is_busy(&self, from: ServerId, to: ServerId, within: Duration) -> bool {
        let inner = self.0.borrow();
        match &inner.transport {
            // In a real process, one end of the link is the local server, `home`. So the link is
            // either an incoming or an outgoing one.
            Some((home, transport)) if *home == to => transport.is_receiving(from, within),
            Some((_, transport)) => transport.is_sending(to, within),
            None => inner.is_busy(from, to, within),
        }
    }

    fn is_bringing_bulk(&self, from: ServerId, to: ServerId, within: Duration) -> bool {
        let inner = self.0.borrow();
        match &inner.transport {
            Some((_, transport)) => transport.is_receiving_bulk(from, within),
            None => inner.is_busy(from, to, within),
        }
    }

    /// Broadcasts a server's free space. In a sandbox, no message is sent: the value is stored
    /// where all servers can read it at once.
    fn report_free_space(&self, from: ServerId, free_space: FreeSpace) {
        let inner = &mut *self.0.borrow_mut();
        match &inner.transport {
            Some((_, transport)) => transport.report_free_space(free_space),
            None => inner.endpoints.entry(from).or_default().free_space = Some(free_space),
        }
    }

    fn free_space_of(&self, server: ServerId) -> Option<FreeSpace> {
        let inner = self.0.borrow();
        match &inner.transport {
            Some((_, transport)) => transport.free_space_of(server),
            None => inner.endpoints.get(&server)?.free_space,
        }
    }

    /// Broadcasts a server's wall-clock time. In a sandbox, no message is sent: the value is stored
    /// where all servers can read it at once.
    fn tell_date(&self, from: ServerId, date: Duration) {
        let inner = &mut *self.0.borrow_mut();
        match &inner.transport {
            Some((_, transport)) => transport.tell_date(date),
            None => inner.endpoints.entry(from).or_default().date = Some((date, inner.clock.now())),
        }
    }

    fn date_of(&self, server: ServerId) -> Option<(Duration, Duration)> {
        let inner = self.0.borrow();
        if let Some((_, transport)) = &inner.transport {
            return transport.date_of(server);
        }
        let (date, reported_at) = inner.endpoints.get(&server)?.date?;
        Some((date, inner.clock.now().since(reported_at)))
    }

    fn count_lack_of_space(&self) {
        self.0.borrow_mut().traffic.without_space += 1;
    }

    #[cfg(feature = "tcp")]
    fn nameless_peers(&self) -> Option<(jangada_raft::MachineName, Vec<ServerId>)> {
        let inner = self.0.borrow();
        let (_, transport) = inner.transport.as_ref()?;
        let machines = transport.machines()?;
        let nameless = machines.nameless();
        if nameless.is_empty() {
            return None;
        }
        Some((machines.own()?, nameless))
    }

    #[cfg(feature = "tcp")]
    fn founding(&self) -> Option<Uuid> {
        let inner = self.0.borrow();
        let (_, transport) = inner.transport.as_ref()?;
        transport.founding()?.id()
    }

    #[cfg(feature = "tcp")]
    fn set_foreign(&self, peer: ServerId, is_other: bool) {
        if let Some((_, transport)) = &self.0.borrow().transport
            && let Some(machines) = transport.machines()
        {
            machines.suspect(peer, is_other);
        }
    }

    fn update_configuration(&self, at: Index, configuration: Arc<Configuration>) {
        let members = &mut self.0.borrow_mut().members;
        if members.as_ref().is_none_or(|(known_at, _)| at > *known_at) {
            *members = Some((at, configuration));
        }
    }

    fn disconnect(&self, id: ServerId) {
        self.detach(id);
    }

    fn fail(&self, id: ServerId, error: StorageError) {
        if self.detach(id).is_some() {
            self.0.borrow_mut().failed.insert(id, error);
        }
    }
}

impl ClientTransport for Network {
    /// Other clients check stored bytes for corruption before a command, such as a copy, reuses
    /// them. A sandbox's clients skip that query, so that traces and lessons show only the command.
    fn verifies_reused_bytes(&self) -> bool {
        false
    }

    fn call(&self, to: ServerId, call: Call) {
        let inner = &mut *self.0.borrow_mut();
        let Some(endpoint) = inner.endpoints.get(&to).filter(|endpoint| endpoint.running.is_some())
        else {
            answer(call.reply, Err(CallError::Unreachable));
            return;
        };
        if endpoint.latency.is_zero() {
            inner.deliver(to, Envelope::Call(call));
        } else {
            let due = inner.clock.now() + endpoint.latency;
            inner.schedule(due, to, Envelope::Call(call));
            self.arm(inner);
        }
    }

    fn servers(&self) -> Vec<ServerId> {
        Network::servers(self)
    }

    /// Returns whether `server` is the leader, and is transferring data to another server.
    fn is_busy(&self, server: ServerId) -> bool {
        let is_busy = |to: &ServerId| Links::is_busy(self, server, *to, BUSY_WITHIN);
        self.leader() == Some(server) && Network::servers(self).iter().any(is_busy)
    }

    /// Returns how many voters are running and not paused, and how many voters there are. Returns
    /// `None` if there is a leader.
    fn voters_up(&self) -> Option<(usize, usize)> {
        if self.leader().is_some() {
            // The leader may be using a newer configuration than `members`, in which fewer voters
            // are enough for a quorum. A count based on `members` could then be misleading.
            return None;
        }

        let inner = self.0.borrow();
        let members = inner.members.as_ref();
        let is_voter = |id: &ServerId| members.is_none_or(|(_, known)| known.is_voter(*id));
        let voters: Vec<_> = inner.endpoints.iter().filter(|(id, _)| is_voter(id)).collect();
        let is_up = |endpoint: &Endpoint| {
            endpoint.running.as_ref().is_some_and(|server| !server.shared().is_paused())
        };
        let up_count = voters.iter().filter(|(_, endpoint)| is_up(endpoint)).count();
        Some((up_count, voters.len()))
    }
}

impl Inner {
    /// Adds a server of another process. It is assigned to the local server's cluster, because its
    /// connection has already verified the cluster.
    fn add_remote(&mut self, to: ServerId) {
        if let Some((home, _)) = &self.transport
            && !self.endpoints.contains_key(&to)
        {
            let cluster = self.cluster(*home).unwrap_or_default();
            self.endpoints.insert(to, Endpoint { cluster, ..Endpoint::default() });
        }
    }

    fn cluster(&self, id: ServerId) -> Option<Uuid> {
        self.endpoints.get(&id).map(|endpoint| endpoint.cluster)
    }

    /// Notifies the other servers that a server's process has ended, over the links that it had.
    fn announce_exit(&mut self, id: ServerId) {
        let running = self.endpoints.iter().filter(|(_, endpoint)| endpoint.running.is_some());
        let others: Vec<_> = running.map(|(other, _)| *other).collect();
        for other in others {
            self.send(id, other, PeerMessage::Gone);
        }
    }

    /// Sends a message to another server, which receives it only if both are in the same cluster.
    fn send(&mut self, from: ServerId, to: ServerId, message: PeerMessage) {
        if self.fast_path {
            self.deliver(to, Envelope::Peer(from, message));
        } else if self.cluster(from) == self.cluster(to) {
            self.send_at_rate(from, to, message);
        } else {
            // Servers ignore messages from other clusters.
            self.trace_loss(to, &Envelope::Peer(from, message), "is of another cluster");
        }
    }

    /// Sends a message over a link, whose rule may drop, duplicate, delay or reorder it.
    fn send_over_link(&mut self, from: ServerId, to: ServerId, message: PeerMessage) {
        let Some(endpoint) = self.endpoints.get(&to) else { return };
        let latency = endpoint.latency + self.latency;
        let rule = self.rules.get(&(from, to)).copied().unwrap_or_default();
        let rng = &mut self.rng;

        match rule.sample(&mut || rand::Rng::next_u64(rng)) {
            LinkOutcome::Dropped(why) => {
                if rule.cut {
                    self.traffic.cut += 1;
                } else {
                    self.traffic.lost += 1;
                }
                self.trace_loss(to, &Envelope::Peer(from, message), why);
            }
            LinkOutcome::Delivered { delay, reordered, duplicate } => {
                let now = self.clock.now();
                if let Some(copy_delay) = duplicate {
                    self.traffic.doubled += 1;
                    let copy = Envelope::Peer(from, message.clone());
                    self.schedule(now + copy_delay + latency, to, copy);
                }

                // Unless the message is reordered, it must not overtake earlier ones on the same
                // link.
                self.traffic.overtaken += u64::from(reordered);
                let latest = self.arrivals.entry((from, to)).or_default();
                let mut due = now + delay + latency;
                if !reordered {
                    due = due.max(*latest);
                    *latest = due;
                }

                if !self.traps.is_empty() {
                    return self.pass_traps(Caught { from, to, message, due });
                }
                let envelope = Envelope::Peer(from, message);
                if due <= now {
                    self.deliver(to, envelope);
                } else {
                    self.schedule(due, to, envelope);
                }
            }
        }
    }

    /// Puts a message or a call in flight, to be delivered at the time `due`.
    fn schedule(&mut self, due: Time, to: ServerId, envelope: Envelope) {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            return self.reject(to, envelope, "too many messages are in flight");
        }
        self.last_sequence += 1;
        self.in_flight.insert((due, self.last_sequence), (to, envelope));
        // Tell a sandbox's invariant monitor how full the queue is. `what` is the queue's name.
        let what = "messages in flight, including those to others";
        self.recorder.report_usage(to, what, self.in_flight.len(), MAX_IN_FLIGHT);
        self.fast_path = false;
    }

    /// Drops everything in flight to a server that has ended, even if the server is back before it
    /// would have arrived.
    fn drop_in_flight(&mut self, to: ServerId) {
        for (key, (receiver, envelope)) in std::mem::take(&mut self.in_flight) {
            if receiver == to {
                self.trace_loss(to, &envelope, "the server crashed");
            } else {
                self.in_flight.insert(key, (receiver, envelope));
            }
        }
        self.arrivals.retain(|(_, receiver), _| *receiver != to);
    }

    /// Brings arrival times forward, so that nothing in flight arrives later than it could if it
    /// were sent now. Thus an order that removes a delay also speeds up the messages that were
    /// already sent.
    fn reschedule_in_flight(&mut self) {
        let now = self.clock.now();
        let rules = &self.rules;
        let endpoints = &self.endpoints;
        let common_latency = self.latency;

        // The latest arrival time of something that is sent now. A client's call has no sender, and
        // uses no link.
        let latest_arrival = |from: Option<ServerId>, to: ServerId| {
            let latency = endpoints.get(&to).map_or(Duration::ZERO, |endpoint| endpoint.latency);
            let rule = from.and_then(|from| rules.get(&(from, to)));
            let link_latency = if from.is_some() { common_latency } else { Duration::ZERO };
            now + rule.map_or(Duration::ZERO, LinkRule::max_delay) + latency + link_latency
        };

        for ((from, to), arrival) in &mut self.arrivals {
            *arrival = (*arrival).min(latest_arrival(Some(*from), *to));
        }

        // The arrival time is part of each key of `in_flight`, so the map has to be rebuilt.
        let reschedule =
            |((due, sequence), (to, envelope)): ((Time, u64), (ServerId, Envelope))| {
                let from = match &envelope {
                    Envelope::Peer(from, _) => Some(*from),
                    Envelope::Call(_) => None,
                };
                ((due.min(latest_arrival(from, to)), sequence), (to, envelope))
            };
        self.in_flight = std::mem::take(&mut self.in_flight).into_iter().map(reschedule).collect();
    }

    /// Delivers a message or a call to a server, or holds it while the server is paused.
    fn deliver(&mut self, to: ServerId, envelope: Envelope) {
        let Some(endpoint) = self.endpoints.get_mut(&to) else { return };
        let Some(running) = &endpoint.running else {
            self.forward_or_drop(to, envelope);
            return;
        };

        if running.shared().is_paused() {
            if endpoint.held.len() < MAX_HELD {
                endpoint.held.push_back(envelope);
                let what = "messages while it is paused";
                return self.recorder.report_usage(to, what, endpoint.held.len(), MAX_HELD);
            }
            return self.reject(to, envelope, "the paused server's buffer is full");
        }

        match (envelope, running) {
            (Envelope::Call(call), AnyServer::Own(server)) => server.call_queue.push([call]),
            (Envelope::Peer(from, PeerMessage::Audit(audit)), AnyServer::Own(server)) => {
                server.address.do_send(PeerAudit { from, audit });
            }
            (Envelope::Peer(from, PeerMessage::Gone), AnyServer::Own(server)) => {
                server.address.do_send(PeerGone(from));
            }
            (Envelope::Peer(from, PeerMessage::Raft { message, attachment, number, .. }), _) => {
                self.deliver_message(from, to, message, attachment, number);
            }
            // A student's server receives only Raft messages.
            (_, AnyServer::Student(..)) => {}
        }
    }

    /// Handles an envelope for a server that does not run in this process. If the server runs in
    /// another process, a message is passed to the transport. Otherwise, the envelope is lost.
    fn forward_or_drop(&self, to: ServerId, envelope: Envelope) {
        match (&self.transport, envelope) {
            (Some((home, transport)), Envelope::Peer(_, message)) if *home != to => match message {
                PeerMessage::Raft { message, attachment, .. } => {
                    transport.message(to, message, attachment);
                }
                PeerMessage::Audit(audit) => transport.audit(to, audit),
                PeerMessage::Gone => {}
            },
            (_, envelope) => self.trace_loss(to, &envelope, "the server is down"),
        }
    }

    /// Delivers a Raft message to a running server.
    fn deliver_message(
        &mut self,
        from: ServerId,
        to: ServerId,
        message: Message,
        attachment: Attachment,
        number: u64,
    ) {
        let Some(running) = self.endpoints.get(&to).and_then(|endpoint| endpoint.running.as_ref())
        else {
            return;
        };
        self.recorder.trace(|| TraceKind::Delivered { to, from, number });
        if self.recorder.has_monitor() {
            let role = running.shared().role().map(|(role, _)| role);
            self.traffic.deliver(self.clock.now(), from, to, role, &message);
        }
        running.deliver(from, message, attachment);
    }

    /// Drops a message or a call because a buffer is full. A client is told that the server is
    /// busy.
    fn reject(&self, to: ServerId, envelope: Envelope, why: &str) {
        match envelope {
            Envelope::Call(call) => call.refuse(Refusal::Busy),
            Envelope::Peer(..) => self.trace_loss(to, &envelope, why),
        }
    }

    /// Records in the trace that a Raft message was lost, and why. Other envelopes are not traced.
    fn trace_loss(&self, to: ServerId, envelope: &Envelope, why: &str) {
        if let Envelope::Peer(from, PeerMessage::Raft { number, .. }) = envelope {
            self.recorder.trace(|| TraceKind::Lost {
                from: *from,
                to,
                number: *number,
                why: why.to_owned(),
            });
        }
    }

    /// Enables the fast path if nothing can delay or drop a message, and disables it otherwise.
    fn update_fast_path(&mut self) {
        let receives_at_once = |endpoint: &Endpoint| {
            let paused =
                endpoint.running.as_ref().is_some_and(|running| running.shared().is_paused());
            endpoint.latency.is_zero() && !paused
        };
        let all_receive_at_once = self.endpoints.values().all(receives_at_once);

        let mut clusters = self.endpoints.values().map(|endpoint| endpoint.cluster);
        let first_cluster = clusters.next();
        let is_one_cluster = clusters.all(|cluster| Some(cluster) == first_cluster);

        let are_links_clear = self.rules.is_empty()
            && self.pipes.is_empty()
            && self.traps.is_empty()
            && self.latency.is_zero();

        self.fast_path =
            are_links_clear && self.in_flight.is_empty() && is_one_cluster && all_receive_at_once;
    }
}
