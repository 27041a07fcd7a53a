//! A [`Cluster`] is what the activities of the whole-server simulation work on: the simulated
//! hosts, their network, and the history of their file store.
//!
//! An *activity* is a workload, a fault or an operator's task. A run may lose its cluster in a
//! disaster and create another; the life of each cluster is an *era*. A cluster has *healed* when
//! the faults are over and all its servers are healthy.

pub(crate) mod machine;
pub(crate) mod waiting;

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use jangada_archive::internal::Bucket;
use jangada_client::internal::{ResponseBody, client_in};
use jangada_client::{Client, Options};
pub(crate) use jangada_host::internal::Port;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::environment::Computer;
use crate::history::History;
use crate::journal::{EPOCH, Journal};
use crate::network::{CLIENTS, Network, NoAnswer};
use crate::random::Rng;
use crate::setup::{Setup, TOKEN};
use crate::violation::{Check, Violation};
use machine::Machine;

/// A handle to an [`Era`].
#[derive(Clone)]
pub(crate) struct Cluster(Rc<Era>);

/// The life of one cluster, beginning with its bootstrap or salvage.
pub(crate) struct Era {
    pub(crate) setup: Setup,
    pub(crate) network: Network,
    /// The committed log and the clients' calls, which are checked against each other.
    pub(crate) history: History,
    pub(crate) machines: RefCell<Vec<Rc<Machine>>>,
    pub(crate) healed: Cell<bool>,
    /// When a server last became the leader.
    pub(crate) last_election: Cell<Duration>,
    /// The trace and the event counts of the run.
    journal: Rc<Journal>,
    /// The values that the activities of this era share.
    shared: ValuesByType,
    /// The values that all eras share.
    lasting: Rc<ValuesByType>,
    open_archive: OpenArchive,
}

/// A function that connects a new server process to the simulated object store.
type OpenArchive = fn(&Cluster, &mut Rng) -> Arc<dyn Bucket>;

/// Holds at most one value of each type, which is created on first use.
#[derive(Default)]
struct ValuesByType(RefCell<Vec<Rc<dyn Any>>>);

impl Deref for Cluster {
    type Target = Era;

    fn deref(&self) -> &Era {
        &self.0
    }
}

impl Cluster {
    /// Begins the first era of a run, without machines.
    pub(crate) fn new(
        setup: Setup,
        network: Network,
        journal: Rc<Journal>,
        open_archive: OpenArchive,
    ) -> Self {
        Self::with(setup, network, journal, Rc::default(), open_archive)
    }

    /// Begins another era on the same network, without machines. It keeps the `lasting` values.
    pub(crate) fn successor(&self, setup: Setup) -> Self {
        Self::with(
            setup,
            self.network.clone(),
            self.journal.clone(),
            self.lasting.clone(),
            self.open_archive,
        )
    }

    /// Begins the first era of another cluster, which shares only the journal with this one.
    pub(crate) fn unrelated(&self, setup: Setup, open_archive: OpenArchive, rng: &mut Rng) -> Self {
        Self::new(setup, Network::new(rng.fork()), self.journal.clone(), open_archive)
    }

    /// Begins an era on another network, without machines, that starts with a copy of this era's
    /// history.
    pub(crate) fn copy(&self, rng: &mut Rng) -> Self {
        let setup = self.setup.clone();
        let network = Network::new(rng.fork());
        let copy = Self::with(
            setup,
            network,
            self.journal.clone(),
            self.lasting.clone(),
            self.open_archive,
        );
        copy.history.repeat(&self.history);
        copy
    }

    fn with(
        setup: Setup,
        network: Network,
        journal: Rc<Journal>,
        lasting: Rc<ValuesByType>,
        open_archive: OpenArchive,
    ) -> Self {
        journal.note(format_args!("a cluster is set up: {setup}"));
        Self(Rc::new(Era {
            setup,
            network,
            history: History::default(),
            machines: RefCell::default(),
            healed: Cell::new(false),
            last_election: Cell::new(Duration::ZERO),
            journal,
            shared: ValuesByType::default(),
            lasting,
            open_archive,
        }))
    }

    /// Returns the time since the run began.
    pub(crate) fn now(&self) -> Duration {
        self.journal.began.elapsed()
    }

    /// Returns the true time since 1970. The clock of a server may be off by up to a minute.
    pub(crate) fn wall_clock(&self) -> Duration {
        EPOCH + self.now()
    }

    /// Returns whether all faults and operator tasks are over, the store's limits are restored, and
    /// all servers have since been ready.
    pub(crate) fn is_healed(&self) -> bool {
        self.healed.get()
    }

    /// Handles a client's call that has failed although it began in a healed cluster. Reports a
    /// violation with the text `what`, unless one of these causes may explain the failure:
    ///
    /// - A server has only just noticed earlier corruption of its disk.
    /// - The client knows only servers that have been removed.
    /// - The leader changed at about that time, which the members' priorities can cause.
    pub(crate) fn doubt_outage(&self, what: String) {
        const AROUND: Duration = Duration::from_secs(1);
        if self.machines.borrow().iter().any(|it| it.is_unreliable.get() || it.is_retired()) {
            return;
        }
        let cluster = self.clone();
        let failed_at = self.now();
        spawn_local(async move {
            // An election within `AROUND` before or after the failure explains it. Wait, so that a
            // later election is known too.
            sleep(AROUND).await;
            if cluster.last_election.get() + AROUND < failed_at {
                cluster.report(Err(Violation::new("healed_cluster_answers", what)));
            }
        });
    }

    /// Adds a line to the trace.
    pub(crate) fn note(&self, text: impl Display) {
        self.journal.note(text);
    }

    /// Counts an event for the report.
    pub(crate) fn count(&self, name: &'static str) {
        self.journal.count(name);
    }

    /// Returns whether an activity or event with this name has been counted in this run.
    pub(crate) fn has_happened(&self, name: &str) -> bool {
        self.journal.has_counted(name)
    }

    /// Ends the run if a check has failed.
    pub(crate) fn report(&self, check: Check) {
        self.journal.report(check);
    }

    /// Returns the value of this type that the activities of this era share. The first call creates
    /// it, and the next era gets a new one.
    pub(crate) fn shared<T: Default + 'static>(&self) -> Rc<T> {
        self.shared.get()
    }

    /// Like `shared`, but the value outlasts this era: its successors and copies get the same one.
    pub(crate) fn lasting<T: Default + 'static>(&self) -> Rc<T> {
        self.lasting.get()
    }

    /// Returns the machines that the operator keeps running.
    pub(crate) fn machines(&self) -> Vec<Rc<Machine>> {
        self.machines.borrow().iter().filter(|it| !it.is_retired()).cloned().collect()
    }

    /// Picks a random machine, with a bias towards the leader, whose faults matter most.
    pub(crate) fn any_machine(&self, rng: &mut Rng) -> Rc<Machine> {
        let machines = self.machines();
        let wants_leader = rng.chance(0.3);
        let leader = machines.iter().find(|it| wants_leader && it.leads());
        leader.unwrap_or(rng.pick(&machines)).clone()
    }

    /// Returns the token that has all roles.
    pub(crate) fn token(&self) -> &'static str {
        TOKEN
    }

    /// Returns a client that knows all servers, and begins with any of them.
    pub(crate) fn client(&self, rng: &mut Rng) -> Client {
        let mut machines = self.machines();
        let first = rng.below(machines.len() as u64);
        machines.rotate_left(first as usize);
        self.client_of(&machines, rng)
    }

    /// Returns a client that knows only these servers.
    pub(crate) fn client_of(&self, machines: &[Rc<Machine>], rng: &mut Rng) -> Client {
        self.client_with_token(machines, TOKEN, rng)
    }

    pub(crate) fn client_with_token(
        &self,
        machines: &[Rc<Machine>],
        token: &str,
        rng: &mut Rng,
    ) -> Client {
        let endpoints = machines.iter().flat_map(|it| it.address(Port::Api).to_string().parse());
        let endpoints = endpoints.collect();
        let token = Some(token.to_owned());
        let computer = Computer::new(self.network.interface(CLIENTS), rng.fork());
        client_in(computer, Options { endpoints, token, ..Options::default() })
            .expect("invariant: a cluster has machines")
    }

    /// Sends an HTTP request to a random server, without retries. `build` creates the request,
    /// given the value for its `Host` header.
    pub(crate) async fn send(
        &self,
        rng: &mut Rng,
        port: Port,
        build: impl FnOnce(&str) -> Request<Bytes>,
    ) -> Result<Response<Bytes>, NoAnswer> {
        self.send_to(&self.any_machine(rng), port, build).await
    }

    /// Sends an HTTP request to one server, without retries, and reads the whole response.
    pub(crate) async fn send_to(
        &self,
        machine: &Machine,
        port: Port,
        build: impl FnOnce(&str) -> Request<Bytes>,
    ) -> Result<Response<Bytes>, NoAnswer> {
        self.network.send(machine.address(port), build).await
    }

    /// Sends a request over a connection of its own, and waits for the head of the response.
    pub(crate) async fn open(
        &self,
        machine: &Machine,
        port: Port,
        build: impl FnOnce(&str) -> Request<Bytes>,
    ) -> Result<Response<ResponseBody>, NoAnswer> {
        self.network.open(machine.address(port), build).await
    }

    /// Sends a GET to one server's API. Returns the body of a successful response, or else an error
    /// message.
    pub(crate) async fn get(&self, machine: &Machine, path: &str) -> Result<String, String> {
        let request = Request::get(path).header("authorization", format!("Bearer {TOKEN}"));
        let request = request.body(Bytes::new()).expect("invariant: the path is valid");
        let response = self.send_to(machine, Port::Api, |_| request).await;
        let response = response.map_err(|_| format!("{machine} does not answer at {path}"))?;
        let text = String::from_utf8_lossy(response.body()).into_owned();
        match response.status() {
            status if status.is_success() => Ok(text),
            status => Err(format!("{machine} answers {status} at {path}: {text}")),
        }
    }
}

impl ValuesByType {
    fn get<T: Default + 'static>(&self) -> Rc<T> {
        let mut values = self.0.borrow_mut();
        if let Some(existing) = values.iter().find_map(|it| it.clone().downcast::<T>().ok()) {
            return existing;
        }
        let value = Rc::<T>::default();
        values.push(value.clone());
        value
    }
}
