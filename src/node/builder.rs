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

/// Configures and starts a [`Node`].
///
/// You must set the name of the [`cluster`](Self::cluster), and either its initial
/// [`members`](Self::members) or the nodes to [`join`](Self::join). A cluster that spans several
/// hosts also needs [`tls`](Self::tls). All other settings have the defaults of `jangada serve`:
/// every command is fsynced on a majority of the nodes, snapshots keep the log short, and a black
/// box records the protocol.
///
/// Addresses are `host:port`. Nothing is checked before [`start`](Self::start).
#[must_use = "nothing happens before `start`"]
pub struct Builder<M> {
    pub(crate) given: GivenSettings,
    /// The user's functions that create, set up and clone the state, as an `Arguments<M::State>`.
    /// The type is erased, because naming it would need a bound on `M` in this struct.
    arguments: AssertUnwindSafe<Arc<dyn Any + Send + Sync>>,
    machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Node<M> {
    /// Returns a builder for a node with this ID (1 to 99) and the data directory `data`.
    pub fn builder(id: impl Into<ServerId>, data: impl Into<PathBuf>) -> Builder<M> {
        Builder::new(id.into(), data.into())
    }
}

impl<M: AnyMachine> Builder<M> {
    pub(crate) fn new(id: ServerId, data: PathBuf) -> Self {
        let given = GivenSettings {
            id,
            data,
            cluster: None,
            members: None,
            join: None,
            settings: BTreeMap::new(),
            file: None,
        };
        Self {
            given,
            arguments: AssertUnwindSafe(Arc::new(Arguments::<M::State>::default())),
            machine: PhantomData,
        }
    }

    /// Returns a copy of the field `arguments`, downcast to its real type.
    fn arguments(&self) -> Arguments<M::State> {
        self.arguments.downcast_ref().cloned().expect("invariant: they are those of this machine")
    }

    /// Sets a function that is called whenever the state has been created or restored, before any
    /// command or query. Use it to fill in fields that are not replicated (`#[serde(skip)]`), such
    /// as configuration, channels or metrics.
    ///
    /// Anything that influences `apply` must be the same on all nodes and in every run. A node
    /// stops if replaying its log gives different results.
    pub fn setup(self, setup: impl Fn(&mut M::State) + Send + Sync + 'static) -> Self {
        let arguments = Arguments { setup: Some(Arc::new(setup)), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }

    /// Sets the name or UUID of the cluster. It must be the same on all nodes, and must never
    /// change. Nodes of different clusters refuse each other's connections. This is optional with
    /// [`tls`](Self::tls), because the certificates identify the cluster.
    pub fn cluster(mut self, name: impl Display) -> Self {
        self.given.cluster = Some(name.to_string());
        self
    }

    /// Sets the IDs and addresses of the cluster's initial members, including this node. All
    /// initial members must list the same IDs. Do not change these IDs when you later add or remove
    /// members.
    ///
    /// The cluster is bootstrapped when all initial members are running and none has data. A node
    /// that has lost its disk therefore recovers from the others, and does not bootstrap a second
    /// cluster.
    ///
    /// **A single initial member lacks this protection.** If it starts without data, it waits two
    /// seconds for connections from members that were added later, but those may be down. Once its
    /// cluster has grown, start it with [`join`](Self::join).
    ///
    /// For this node, port 0 selects any free port. For another node, port 0 means that this node
    /// waits for the other to connect.
    pub fn members(
        mut self,
        founders: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>,
    ) -> Self {
        self.given.members = Some(collect(founders));
        self
    }

    /// Joins an existing cluster through the listed nodes. The list may include this node. The node
    /// then never bootstraps a cluster, even if [`members`](Self::members) is set. A new node
    /// participates once [`Node::add_member`] has added it.
    pub fn join(
        mut self,
        nodes: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>,
    ) -> Self {
        self.given.join = Some(collect(nodes));
        self
    }

    /// Sets the address on which the node listens for other nodes and for clients. The default is
    /// its own address in `members` or `join`, or else port 4000 + its ID on 127.0.0.1.
    pub fn listen(self, address: impl Display) -> Self {
        self.setting("listen", address)
    }

    /// Sets the address of the HTTP admin port, which serves `/metrics`, `/readyz`, and commands
    /// such as `jangada status`.
    ///
    /// The default is port 3000 + the node's ID on 127.0.0.1, where those commands connect by
    /// default. If the node [listens](Self::listen) on port 0, the default is any free port. On a
    /// non-loopback address, the admin port requires [`tokens`](Self::tokens), and uses HTTPS if
    /// the node has [certificates](Self::tls).
    pub fn admin(self, address: impl Display) -> Self {
        self.setting("http", address)
    }

    /// Encrypts and authenticates the node's connections with TLS, using `ca.pem`, `serverN.pem`
    /// and `serverN.key` in this directory. The files are reloaded when they change. To create them
    /// for node 1:
    ///
    /// ```text
    /// jangada cert ca certs --cluster my-bank
    /// jangada cert server 1 --dir certs
    /// ```
    pub fn tls(self, folder: impl AsRef<Path>) -> Self {
        self.setting("tls", folder.as_ref().display())
    }

    /// Allows unencrypted connections on non-loopback addresses. Anyone who reaches a node can then
    /// read and change everything.
    pub fn insecure(self) -> Self {
        self.setting("insecure", true)
    }

    /// Requires one of the tokens in this file for access to the admin port. Create tokens with
    /// `jangada token`. A token with the roles `read` and `write` also authenticates
    /// [clients](crate::connect) that have no certificate. The file is reloaded when it changes.
    pub fn tokens(self, file: impl AsRef<Path>) -> Self {
        self.setting("tokens", file.as_ref().display())
    }

    /// Sets the address at which other nodes reach this one, if that is not where it
    /// [listens](Self::listen), for example behind a port mapping.
    pub fn advertise(self, address: impl Display) -> Self {
        self.setting("advertise", address)
    }

    /// Sets how long the node waits to hear from a leader before it starts an election. Each
    /// timeout is chosen at random from this range. The default is 300 to 600 ms. Use at least ten
    /// times the round-trip time between the nodes.
    pub fn election_timeout(self, range: Range<Duration>) -> Self {
        self.setting("election-timeout", format!("{}..{}", time(range.start), time(range.end)))
    }

    /// Sets the interval at which the node sends heartbeats while it is the leader. The default is
    /// 50 ms.
    pub fn heartbeat(self, interval: Duration) -> Self {
        self.setting("heartbeat", time(interval))
    }

    /// Lets the leader serve queries [under a lease](crate::Consistency::Lease), without contacting
    /// a majority. Leases delay elections. All nodes must use the same setting.
    pub fn leases(self, are_on: bool) -> Self {
        self.setting("leases", are_on)
    }

    /// Sets how many entries or bytes the log may grow by before the node takes a snapshot. The
    /// defaults are 131,072 entries and 24 MiB.
    ///
    /// Each node lowers the thresholds slightly according to its ID, so that no two nodes pause at
    /// the same time. With the defaults, the thresholds grow in proportion to a state larger than
    /// 24 MiB, by a factor of up to 32.
    pub fn snapshot_after(self, entries: u64, bytes: u64) -> Self {
        self.setting("snapshot-entries", entries).setting("snapshot-bytes", bytes)
    }

    /// Sets the size in bytes of the recording from which `jangada replay` and `why` explain what
    /// the protocol did; by default 64 MiB. `None` records nothing.
    pub fn black_box(self, bytes: Option<u64>) -> Self {
        self.setting("blackbox", bytes.map_or("off".to_owned(), |bytes| bytes.to_string()))
    }

    /// Continuously archives restore points to this URL, such as `s3://BUCKET/PREFIX`. They are
    /// encrypted with the key in the file `key`. The object store's credentials are read from
    /// `archive-credentials` in the same directory. This requires the Cargo feature `archive`.
    ///
    /// Once a minute, if a command was applied, the leader [exports](Node::export) its state, and
    /// uploads the parts that are new. `jangada archive restore` recovers the state from a restore
    /// point.
    ///
    /// For a large state machine in memory, also call
    /// [`clone_for_snapshots`](Self::clone_for_snapshots).
    pub fn archive(self, url: impl Display, key: impl AsRef<Path>) -> Self {
        self.setting("archive", url).setting("archive-key", key.as_ref().display())
    }

    /// Sets how long [`Node::stop`] may take; by default 5 s.
    pub fn shutdown_timeout(self, timeout: Duration) -> Self {
        self.setting("shutdown-timeout", time(timeout))
    }

    /// Sets any other setting of `jangada serve`, as in `.setting("scrub", "30d")`.
    /// `jangada serve --help` lists them. The logging settings have no effect, because your
    /// application owns the logger.
    pub fn setting(mut self, name: &str, value: impl Display) -> Self {
        self.given.settings.insert(name.to_owned(), value.to_string());
        self
    }

    /// Reads a configuration file in the format of `jangada serve`. Settings made on this builder
    /// take precedence. Environment variables are never read.
    pub fn settings_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.given.file = Some(file.into());
        self
    }

    /// Starts or restarts the node on its own thread, and creates its data directory if necessary.
    /// Returns once the node has read its log and is listening. The node may not know a leader yet;
    /// its client waits for one.
    ///
    /// This method fails if the state machine's types in this binary would misread the stored data.
    /// In a new cluster, it fails if those types cannot be encoded.
    ///
    /// If replaying the log gives different results than clients saw, the node
    /// [fails](Node::failed) shortly afterwards, before it becomes ready or serves any request.
    ///
    /// # Errors
    /// The error says why the node cannot start, and what to do. The node has then released its
    /// addresses and its data directory.
    pub async fn start(self) -> Result<Node<M>, NodeError> {
        start_in(Environment::system(), self).await
    }

    /// Starts the node as [`start`](Self::start) does, but blocks, for an application without an
    /// executor.
    ///
    /// # Errors
    /// Fails for the same reasons as [`start`](Self::start).
    pub fn start_blocking(self) -> Result<Node<M>, NodeError> {
        block_on(self.start())
    }
}

/// Starts a node in this environment. If the environment has no threads, the node runs in the
/// caller's `LocalSet`.
pub async fn start_in<M: AnyMachine>(
    environment: Environment,
    builder: Builder<M>,
) -> Result<Node<M>, NodeError> {
    let arguments = builder.arguments();
    Node::start(environment, builder.given, arguments).await
}

impl<M: Machine> Builder<M> {
    /// Sets a function that creates the initial state, instead of `Default`. The result must be the
    /// same on all nodes and in every run. The function is not called for a state that is restored
    /// from a snapshot, so fill in `#[serde(skip)]` fields in [`setup`](Self::setup).
    pub fn initial_state(self, make: impl Fn() -> M + Send + Sync + 'static) -> Self {
        let arguments = Arguments { make: Some(Arc::new(move |_| Ok(make()))), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }

    /// Lets another thread encode a clone of the state, for snapshots, backups and the archive.
    /// Commands then wait only for `clone`, and not for the encoding, which takes seconds per GiB.
    /// They still wait whenever the state is [hashed](Machine::state_hash). A clone is cheap if the
    /// values are `Bytes` or in an `Arc`, and costs nothing with persistent collections such as
    /// those of `imbl`.
    ///
    /// **No later command may change the clone.** So the state must not keep serialized data behind
    /// a shared lock or atomic, as in `Arc<Mutex<T>>`.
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
    /// Sets a function that opens the state machine instead of [`DiskMachine::open`], for example
    /// to pass options to its database.
    pub fn open_with(self, open: impl Fn(&Path) -> DiskResult<D> + Send + Sync + 'static) -> Self {
        let arguments = Arguments { make: Some(Arc::new(open)), ..self.arguments() };
        Self { arguments: AssertUnwindSafe(Arc::new(arguments)), ..self }
    }
}

/// Formats a duration as the value of a setting, rounded up to whole milliseconds.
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
