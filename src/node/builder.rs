//! A [`Builder`] collects the settings of a node, and starts it. Most of its methods are typed
//! forms of the settings of `jangada serve`.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jangada_host::internal::Environment;
use jangada_machine::internal::Arguments;
use jangada_machine::{AnyMachine, DiskMachine, DiskResult, Machine, OnDisk, block_on};
use jangada_raft::ServerId;

use crate::settings::{GivenSettings, collect};
use crate::{Node, NodeError};

/// The settings of a [`Node`] that is to be started.
///
/// It needs the name of the [`cluster`](Self::cluster), and either its
/// [`members`](Self::members) or nodes to [`join`](Self::join). Beyond one machine it needs
/// [`tls`](Self::tls), too. The rest has the defaults of `jangada serve`: every command is synced
/// to the disks of a majority, snapshots keep the log short, and a black box records the protocol.
///
/// Addresses are `host:port`. Nothing is checked before [`start`](Self::start).
#[must_use = "nothing happens before `start`"]
pub struct Builder<M> {
    pub(crate) given: GivenSettings,
    /// The `Arguments` for the state of `M`, which cannot be named without a bound on this type.
    arguments: AssertUnwindSafe<Arc<dyn Any + Send + Sync>>,
    machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Builder<M> {
    pub(crate) fn new(id: ServerId, data: PathBuf) -> Self {
        let (cluster, members, join, file) = (None, None, None, None);
        let given =
            GivenSettings { id, data, cluster, members, join, settings: BTreeMap::new(), file };
        Self {
            given,
            arguments: AssertUnwindSafe(Arc::new(Arguments::<M::State>::default())),
            machine: PhantomData,
        }
    }

    fn arguments(&self) -> Arguments<M::State> {
        self.arguments.downcast_ref().cloned().expect("invariant: they are those of this machine")
    }

    /// Calls a function with the state whenever that has been made or restored, before any command
    /// or query. This is how a machine gets what is not replicated, in fields with
    /// `#[serde(skip)]`: its configuration, a channel, metrics. Whatever influences `apply` must be
    /// the same on all nodes and in every run; a node that replays its log with other results
    /// stops.
    pub fn setup(self, setup: impl Fn(&mut M::State) + Send + Sync + 'static) -> Self {
        let arguments = Arguments { setup: Some(Arc::new(setup)), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }

    /// Names the cluster, or gives its uuid: the same on all of its nodes, and for good. Nodes of
    /// different clusters refuse each other. Certificates have it, so [`tls`](Self::tls) makes this
    /// optional.
    pub fn cluster(mut self, name: impl Display) -> Self {
        self.given.cluster = Some(name.to_string());
        self
    }

    /// Lists the nodes that found the cluster, with this one, and their addresses. All of them need
    /// the same ids here. Leave those as they are when members are added or removed.
    ///
    /// The cluster is founded when all of them run, and none has data. So a node that has lost its
    /// disk founds no second one: it recovers from the others. **A sole founder has nobody to
    /// ask.** Without data, it listens for two seconds whether members call that were added since;
    /// but they may be down. So once its cluster has grown, start it with [`join`](Self::join).
    ///
    /// Port 0 is any free one for this node, and for another one says that it will call.
    pub fn members(
        mut self,
        founders: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>,
    ) -> Self {
        self.given.members = Some(collect(founders));
        self
    }

    /// Makes it a node of a cluster that exists, and lists some nodes of that; the list may have
    /// this one, too. It never founds a cluster, even with [`members`](Self::members). A new node
    /// takes part once [`Node::add_member`] has added it.
    pub fn join(
        mut self,
        nodes: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>,
    ) -> Self {
        self.given.join = Some(collect(nodes));
        self
    }

    /// Sets where it listens for other nodes and for clients. The default is its own address in
    /// `members` or `join`, or else port 4000 + its id on 127.0.0.1.
    pub fn listen(self, address: impl Display) -> Self {
        self.setting("listen", address)
    }

    /// Sets where it answers `/metrics`, `/readyz`, and commands such as `jangada status`, by HTTP.
    /// The default is port 3000 + its id on 127.0.0.1, where those commands look; or any free port,
    /// if it [listens](Self::listen) on any. Beyond loopback it needs [`tokens`](Self::tokens), and
    /// is HTTPS if there are [certificates](Self::tls).
    pub fn admin(self, address: impl Display) -> Self {
        self.setting("http", address)
    }

    /// Encrypts and authenticates its connections, with `ca.pem`, `serverN.pem` and `serverN.key`
    /// in this folder. They are read again when they change. To make them for node 1:
    ///
    /// ```text
    /// jangada cert ca certs --cluster my-bank
    /// jangada cert server 1 --dir certs
    /// ```
    pub fn tls(self, folder: impl AsRef<Path>) -> Self {
        self.setting("tls", folder.as_ref().display())
    }

    /// Allows plain text beyond loopback. Anyone who reaches a node can then read and change
    /// everything.
    pub fn insecure(self) -> Self {
        self.setting("insecure", true)
    }

    /// Admits to the admin port only the tokens in this file, which `jangada token` makes. Those
    /// with the roles `read` and `write` also admit [clients](crate::connect) that have no
    /// certificate. It is read again when it changes.
    pub fn tokens(self, file: impl AsRef<Path>) -> Self {
        self.setting("tokens", file.as_ref().display())
    }

    /// Sets the address at which other nodes reach this one, if that is not where it
    /// [listens](Self::listen), as behind a port mapping.
    pub fn advertise(self, address: impl Display) -> Self {
        self.setting("advertise", address)
    }

    /// Sets how long it waits for a leader before it starts an election. Each wait is drawn from
    /// this range; by default from 300 to 600 ms. Make it ten round trips between the nodes, or
    /// more.
    pub fn election_timeout(self, range: Range<Duration>) -> Self {
        self.setting("election-timeout", format!("{}..{}", time(range.start), time(range.end)))
    }

    /// Sets the interval between its heartbeats as the leader; by default 50 ms.
    pub fn heartbeat(self, interval: Duration) -> Self {
        self.setting("heartbeat", time(interval))
    }

    /// Lets it answer queries [by lease](crate::Consistency::Lease) without asking a majority,
    /// which delays elections. All nodes need the same.
    pub fn leases(self, are_on: bool) -> Self {
        self.setting("leases", are_on)
    }

    /// Makes it take a snapshot when its log has grown by this many entries, or by this many bytes;
    /// by default 131,072 or 24 MiB. Each node does so a little sooner, by its id, so that no two
    /// stand still at once. With the default, a node whose state has more than 24 MiB waits in
    /// proportion longer, up to 32 times.
    pub fn snapshot_after(self, entries: u64, bytes: u64) -> Self {
        self.setting("snapshot-entries", entries).setting("snapshot-bytes", bytes)
    }

    /// Sets the size in bytes of the recording from which `jangada replay` and `why` explain what
    /// the protocol did; by default 64 MiB. `None` records nothing.
    pub fn black_box(self, bytes: Option<u64>) -> Self {
        self.setting("blackbox", bytes.map_or("off".to_owned(), |bytes| bytes.to_string()))
    }

    /// Keeps past states at this URL, as in `s3://BUCKET/PREFIX`, encrypted with the `key` in a
    /// file. The credentials are in `archive-credentials` beside that. It needs the feature
    /// `archive`.
    ///
    /// In each minute with a command, the leader [exports](Node::export) its state, and sends the
    /// parts that are new. `jangada archive restore` brings a state back.
    ///
    /// For a large machine in memory, also call [`clone_for_snapshots`](Self::clone_for_snapshots).
    pub fn archive(self, url: impl Display, key: impl AsRef<Path>) -> Self {
        self.setting("archive", url).setting("archive-key", key.as_ref().display())
    }

    /// Sets how long [`Node::stop`] may take; by default 5 s.
    pub fn shutdown_timeout(self, timeout: Duration) -> Self {
        self.setting("shutdown-timeout", time(timeout))
    }

    /// Sets any other setting of `jangada serve`, as in `.setting("scrub", "30d")`.
    /// `jangada serve --help` lists them. Those of the log have no effect: the logger is the
    /// program's.
    pub fn setting(mut self, name: &str, value: impl Display) -> Self {
        self.given.settings.insert(name.to_owned(), value.to_string());
        self
    }

    /// Reads the settings that this builder does not have from a file of `jangada serve`. Variables
    /// of the environment are never read.
    pub fn settings_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.given.file = Some(file.into());
        self
    }

    /// Starts the node on a thread of its own, the first time and ever after: it creates its data
    /// directory if there is none. Returns when it has read its log, and listens. It may not know
    /// a leader yet; its client waits for one.
    ///
    /// A program whose types would misread the directory is refused here. One that replays the log
    /// with other results than were acknowledged [fails](Node::failed) a moment later, before it is
    /// ready or has answered anything.
    ///
    /// # Errors
    /// Why it cannot start, and what to do. Its addresses and its directory are free again then.
    pub async fn start(self) -> Result<Node<M>, NodeError> {
        start_in(Environment::system(), self).await
    }

    /// Starts the node as [`start`](Self::start) does, but blocks, for a program without an
    /// executor.
    ///
    /// # Errors
    /// Fails for the same reasons as [`start`](Self::start).
    pub fn start_blocking(self) -> Result<Node<M>, NodeError> {
        block_on(self.start())
    }
}

/// Starts a node in this environment. If that has no threads, the node runs in the caller's
/// `LocalSet`.
pub async fn start_in<M: AnyMachine>(
    environment: Environment,
    builder: Builder<M>,
) -> Result<Node<M>, NodeError> {
    let arguments = builder.arguments();
    Node::start(environment, builder.given, arguments).await
}

impl<M: Machine> Builder<M> {
    /// Makes the state that the log is applied to, in place of `Default`. It must be the same on
    /// all nodes and in every run. A state that is restored from a snapshot is not made by this,
    /// and lacks its fields with `#[serde(skip)]`: fill those in [`setup`](Self::setup).
    pub fn initial_state(self, make: impl Fn() -> M + Send + Sync + 'static) -> Self {
        let arguments = Arguments { make: Some(Arc::new(move |_| Ok(make()))), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }

    /// Lets another thread encode a clone of the state, for snapshots, backups and the archive.
    /// Commands then wait for `clone` in place of the encoding, which takes seconds for a GiB. They
    /// still wait whenever the state is [hashed](Machine::state_hash).
    /// A clone is cheap if the values are `Bytes` or in an `Arc`, and costs nothing with persistent
    /// collections such as those of `imbl`.
    ///
    /// **No later command may change the clone.** So the state must keep nothing that is stored
    /// behind a shared lock or atomic, as in `Arc<Mutex<T>>`.
    pub fn clone_for_snapshots(self) -> Self
    where
        M: Clone + Send,
    {
        let arguments =
            Arguments { cloner: Some(|it: &M| Box::new(it.clone())), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }
}

impl<D: DiskMachine> Builder<OnDisk<D>> {
    /// Opens the machine by this function, in place of [`DiskMachine::open`], as with options for
    /// its database.
    pub fn open_with(self, open: impl Fn(&Path) -> DiskResult<D> + Send + Sync + 'static) -> Self {
        let arguments = Arguments { make: Some(Arc::new(open)), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }
}

/// Writes a duration as settings have it.
fn time(duration: Duration) -> String {
    format!("{}ms", duration.as_nanos().div_ceil(1_000_000))
}

impl<M> Clone for Builder<M> {
    fn clone(&self) -> Self {
        Self {
            given: self.given.clone(),
            arguments: AssertUnwindSafe(self.arguments.0.clone()),
            machine: PhantomData,
        }
    }
}

impl<M> fmt::Debug for Builder<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Builder").field(&self.given).finish()
    }
}
