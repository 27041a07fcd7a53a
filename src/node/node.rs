//! A [`Node`] is an application's handle to its running server. Through it, the application gets a
//! client, follows the leader, changes the members, and stops the server.

use std::fmt::{self, Display};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use jangada_client::internal::api::{Member, Status};
use jangada_engine::ReplicaHandle;
use jangada_engine::internal::watch as ordered;
use jangada_host::ServerError;
use jangada_host::internal::{Control, Environment, Goal, Hosted, MachineAdmin, run_server, spawn};
use jangada_machine::internal::{Arguments, check_encoding};
use jangada_machine::{AnyMachine, Client, block_on};
use jangada_net::internal::lock;
use jangada_raft::ServerId;
use jangada_storage::StorageError;
use tokio::sync::{oneshot, watch};

use crate::operator::{Operator, beside};
use crate::replay_check::{Proof, start_proof_tasks};
use crate::settings::{
    GivenSettings, check_address, check_id, check_loopback, check_name, is_any_port,
};
use crate::versions::until_serving;
use crate::{NodeError, Versions};

/// One member of a cluster that replicates the state machine `M`. The node runs its storage, its
/// connections and its admin port on its own threads.
///
/// `Node` is `Send` and `Sync`. Its futures are `Send`, never block, and work on any executor.
/// Without an executor, wait for them with [`block_on`]. Dropping a `Node` stops it without waiting
/// for the shutdown.
#[must_use = "the node stops when this is dropped"]
pub struct Node<M: AnyMachine> {
    control: Control,
    client: Client<M>,
    pub(crate) operator: Arc<Operator>,
    /// The leader that the node knows. The channel is closed when the node has ended.
    leader: watch::Receiver<Option<ServerId>>,
    /// Yields the server's result once the server has ended.
    end: End,
    /// Dropping this sender tells the server to shut down.
    stop: Mutex<Option<oneshot::Sender<()>>>,
    /// Whether members must have loopback addresses, because the node has neither TLS nor the
    /// setting `insecure`.
    only_loopback: bool,
    /// Whether the node would bootstrap a new cluster by itself if it lost its disk.
    bootstraps_alone: bool,
}

/// Receives the result of the node's server. The value is `None` while the server runs.
///
/// An `ordered` channel is like tokio's `watch`, but wakes its receivers in a fixed order, which
/// keeps simulations deterministic.
struct End(ordered::Receiver<Option<Result<(), NodeError>>>);

impl End {
    /// Waits until the server has ended, and returns its result.
    async fn wait(&self) -> Result<(), NodeError> {
        let mut receiver = self.0.clone();
        if receiver.wait_for(Option::is_some).await.is_err() {
            // The sender was dropped without a result.
            return Err(NodeError::Stopped);
        }
        let result = receiver.borrow().clone();
        result.unwrap_or(Err(NodeError::Stopped))
    }

    /// Waits until the server has ended, and returns its failure, or `Stopped` after a clean stop.
    async fn error(&self) -> NodeError {
        self.wait().await.err().unwrap_or(NodeError::Stopped)
    }
}

/// Returns the callback that publishes the server's result through `end_sender`. An error counts as
/// a failure to start unless `has_started` is set by then.
///
/// `proof` is the node's *replay check*. It records hashes of the state while the node runs, and
/// the log replay after the next start must reproduce them.
fn end_callback(
    proof: Arc<Proof>,
    has_started: Arc<AtomicBool>,
    end_sender: ordered::Sender<Option<Result<(), NodeError>>>,
) -> impl FnOnce(Result<(), ServerError>) {
    move |result: Result<(), ServerError>| {
        // If the state differs from that of other nodes, discard the state hashes that this run
        // has recorded. They would make the replay check refuse the correct binary later.
        // `is_refuted` means that the state differs from that of a node with the previous binary.
        if let Err(ServerError::Storage { error, .. }) = &result
            && (matches!(**error, StorageError::Diverged(_)) || proof.is_refuted())
        {
            proof.discard();
        }
        let to_node_error =
            if has_started.load(Relaxed) { NodeError::of_failure } else { NodeError::of_start };
        end_sender.send_replace(Some(result.map_err(to_node_error)));
    }
}

impl<M: AnyMachine> Node<M> {
    /// Starts the server and its replay check, and waits until the data directory has been read.
    ///
    /// The replay check, or `Proof`, keeps the node from serving clients until replaying the log
    /// has reproduced the acknowledged results. It continues after this function has returned.
    pub(crate) async fn start(
        environment: Environment,
        given: GivenSettings,
        arguments: Arguments<M::State>,
    ) -> Result<Self, NodeError> {
        // Check the settings and the state machine before anything starts.
        let id = given.id;
        let name = check_name(M::NAME)?;
        let (config, only_loopback) = given.into_config()?;
        // Is this node the only initial member, with the address of no other node configured?
        let bootstraps_alone =
            config.founders == [id] && config.settings.peers.0.keys().all(|peer| *peer == id);
        let data = &config.settings.data;
        let is_new = environment.files.locate(&data.join("log")).metadata().is_err();
        check_types::<M>(is_new && config.founders.contains(&id))?;
        // Only a new node checks its migrations here. A node with data checks them when it opens
        // its state machine, and this function waits for that below.
        if is_new {
            M::check_migrations().map_err(|error| NodeError::Start(error.to_string()))?;
        }

        // Wrap the state machine in the replay check. `operator` executes administrative requests,
        // both for the admin port and for the methods of `Node`.
        let (proof, make_machine) = Proof::new::<M>(&environment, data, arguments);
        let operator = Operator::new(M::NAME, environment.clone(), proof.clone());
        let machine = Hosted::new(name, make_machine).with_admin(operator.clone());

        // The server reports its leader, its start and its end through channels.
        let (leader_sender, leader) = watch::channel(None);
        let on_role = move |_, _, leader| _ = leader_sender.send_replace(leader);
        let (start_sender, started) = oneshot::channel();
        let end_sender = ordered::Sender::new(None);
        let end = End(end_sender.subscribe());
        let has_started = Arc::new(AtomicBool::new(false));
        let on_start = {
            let has_started = has_started.clone();
            move |control| {
                let is_delivered = start_sender.send(control).is_ok();
                has_started.store(is_delivered, Relaxed);
            }
        };

        let on_end = end_callback(proof.clone(), has_started, end_sender);

        // Run the server on its own thread, or as a local task if the environment has no threads.
        let stop = if environment.threads.spawner().is_some() {
            let spawned = spawn(environment, config, machine, on_role, on_start, on_end);
            let (stop, _thread) = spawned.map_err(NodeError::of_start)?;
            stop
        } else {
            let (stop, stopped) = oneshot::channel();
            let on_role = Box::new(on_role);
            let on_start = Box::new(on_start);
            // The empty closure could observe the server's events, which a node does not need.
            let run = run_server(environment, config, machine, &|_| {}, on_role, on_start, stopped);
            tokio::task::spawn_local(async move { on_end(run.await) });
            stop
        };

        // Wait until the server has started, and the state machine has accepted the data directory.
        let control = started.await;
        let loaded = tokio::select! {
            biased;
            loaded = proof.loaded() => loaded,
            error = end.error() => return Err(error),
        };
        let (Ok(control), Ok(())) = (control, &loaded) else {
            // Wait until the server has released its resources. If the state machine has refused
            // the data directory, report its reason rather than the server's error.
            let server_error = end.error().await;
            return Err(match loaded {
                Err(reason) => NodeError::Start(reason),
                Ok(()) => server_error,
            });
        };

        start_proof_tasks::<M>(proof, control.handle());
        operator.start_import_cleanup(control.handle());

        let client = Client::of_replica(control.handle());
        let stop = Mutex::new(Some(stop));
        let node =
            Self { control, client, operator, leader, end, stop, only_loopback, bootstraps_alone };
        node.warn_if_grown();
        Ok(node)
    }

    /// Returns the ID of this node in its cluster.
    pub fn id(&self) -> ServerId {
        self.control.handle().id()
    }

    /// Returns the address at which other nodes and [clients](crate::connect) reach this node, as
    /// `host:port`.
    pub fn address(&self) -> &str {
        self.control.peer_address()
    }

    /// Returns the address of this node's admin port, as `host:port`.
    pub fn admin_address(&self) -> &str {
        self.control.http_address()
    }

    /// Returns a client that sends its requests through this node. Its commands go to the leader,
    /// and each is applied exactly once, even if the leader changes. Its queries are answered
    /// [by this node](Client::with_reads_at).
    ///
    /// The client works only while this node does. Its [`Error`](crate::Error) says whether a
    /// command may have been applied:
    ///
    /// - While the node is cut off from the majority, calls fail after their timeout. Only
    ///   [stale](crate::Consistency::Stale) queries are answered. The client works again when the
    ///   node is back.
    /// - Once the node has stopped or failed, calls fail permanently. A command that was in flight
    ///   then may have been applied; later ones are not.
    ///
    /// A client from [`connect`](crate::connect) depends on no single node.
    pub fn client(&self) -> Client<M> {
        self.client.clone()
    }

    /// Returns the leader, if this node knows one. The result may be out of date even if it names
    /// this node, so never use it as a lock.
    pub fn leader(&self) -> Option<ServerId> {
        // A closed channel means that the node has ended, so its last value is stale.
        let is_running = self.leader.has_changed().is_ok();
        if is_running { *self.leader.borrow() } else { None }
    }

    /// Waits until this node knows a leader, however long that takes.
    ///
    /// # Errors
    /// If the node has stopped or failed.
    pub async fn wait_for_leader(&self) -> Result<ServerId, NodeError> {
        loop {
            if let Some(leader) = self.leader_changed(None).await? {
                return Ok(leader);
            }
        }
    }

    /// Waits until the [`leader`](Self::leader) differs from `known`, and returns the new value.
    /// `None` means that no leader is known. Pass the previous result to observe every lasting
    /// change.
    ///
    /// ```no_run
    /// # use jangada_node::{Machine, Node, NodeError};
    /// # async fn follow(node: Node<impl Machine>) -> Result<(), NodeError> {
    /// let mut leader = None;
    /// loop {
    ///     leader = node.leader_changed(leader).await?;
    ///     println!("this node leads: {}", leader == Some(node.id()));
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the node has stopped or failed.
    pub async fn leader_changed(
        &self,
        known: Option<ServerId>,
    ) -> Result<Option<ServerId>, NodeError> {
        let mut leader = self.leader.clone();
        let changed =
            leader.wait_for(|current| *current != known).await.ok().map(|current| *current);

        // A closed channel means that the node has ended, so its last value is stale.
        let is_running = leader.has_changed().is_ok();
        self.unless_ended(if is_running { changed } else { None }).await
    }

    /// Returns the node's role, the state of its log, and its view of the cluster, as
    /// `jangada status` shows them.
    ///
    /// # Errors
    /// If the node has stopped or failed.
    pub async fn status(&self) -> Result<Status, NodeError> {
        self.unless_ended(self.control.status().await).await
    }

    /// Returns the members and their addresses, as this node knows them.
    ///
    /// # Errors
    /// If the node has stopped or failed.
    pub async fn members(&self) -> Result<Vec<Member>, NodeError> {
        Ok(self.status().await?.members)
    }

    /// Adds the node that runs at this address, and was started with
    /// [`join`](crate::Builder::join). Returns once the new node has caught up, is a voter and
    /// serves requests. Returns immediately if it is already a voter.
    ///
    /// You can call this on any member, or on the new node itself, unless it was removed before.
    /// All nodes learn the address, and keep it in their data directories.
    ///
    /// # Errors
    /// If the new node cannot be reached, or there is no progress for 10 s. If the change is
    /// [`Unfinished`](NodeError::Unfinished), [`remove_member`](Self::remove_member) cancels it.
    pub async fn add_member(
        &self,
        id: impl Into<ServerId>,
        address: impl Display,
    ) -> Result<(), NodeError> {
        let id = id.into();
        let address = check_address(id, &address.to_string())?;
        if is_any_port(&address) {
            let why = format!(
                "{id} cannot be at port 0: call `address()` on that node to get its actual port"
            );
            return Err(NodeError::Invalid(why));
        }
        if self.only_loopback {
            check_loopback(&address)?;
        }

        let is_new = !self.server().cluster_view().members.contains(&id);
        self.reach(Goal::Voter(id, address)).await?;
        self.warn_if_grown();
        if !is_new {
            return Ok(());
        }

        // The new voter serves requests only after its replay check, so wait for that too. `beside`
        // runs the wait as a task on the server's thread.
        let serving =
            beside(self.server(), async move |server| Some(until_serving(&server, id).await));
        Ok(self.unless_ended(serving.await.ok()).await??)
    }

    /// Removes a member, which may be a node that is down, the leader, or this node. Returns once
    /// the membership change is complete, or immediately if the node is not a member. The removed
    /// node keeps running until you stop it.
    ///
    /// # Errors
    /// If too few of the remaining voters are running to form a majority, or there is no progress
    /// for 10 s.
    pub async fn remove_member(&self, id: impl Into<ServerId>) -> Result<(), NodeError> {
        self.reach(Goal::Gone(check_id(id.into())?)).await
    }

    /// Transfers leadership to the member `to`, and waits until it is the leader. You can call this
    /// on any node.
    ///
    /// # Errors
    /// If `to` is not a voter, or does not take over within 10 s.
    pub async fn transfer_leadership(&self, to: impl Into<ServerId>) -> Result<(), NodeError> {
        self.reach(Goal::Leader(check_id(to.into())?)).await
    }

    /// Returns the active version of the state machine, and the version that each member supports.
    ///
    /// # Errors
    /// If the node has stopped or failed.
    pub async fn versions(&self) -> Result<Versions, NodeError> {
        let versions = beside(self.server(), async |server| Versions::of(&server).await);
        self.unless_ended(versions.await.ok()).await
    }

    /// Makes the [`VERSION`](crate::Machine::VERSION) of this node's binary the cluster's active
    /// version. Every node [migrates](crate::Machine::migrate) its state at the same log index.
    /// Returns once the leader has migrated, or immediately if the version is already active. You
    /// can call this on any node.
    ///
    /// A SQLite database also has an *edition*: the set of rules by which it applies entries. This
    /// method raises the edition to the newest that every member supports, even if the version
    /// stays the same. If a member supports only an older edition, that is logged, and is not an
    /// error.
    ///
    /// From then on, no node can roll back to an earlier binary.
    ///
    /// # Errors
    /// If a member runs an earlier version or does not serve within 10 s, or if the state machine
    /// [refuses the migration](crate::Context::refuse_migration).
    pub async fn raise_version(&self) -> Result<(), NodeError> {
        let raised = self.operator.raise(self.server(), M::VERSION);
        Ok(self.unless_ended(raised.await.ok()).await??)
    }

    /// Waits until the node has stopped, and returns why: [`Failed`](NodeError::Failed) with the
    /// reason, or [`Stopped`](NodeError::Stopped). The node has then released its addresses and its
    /// data directory.
    ///
    /// An application should wait for this, and then exit. A failed node never terminates the
    /// process itself.
    pub async fn failed(&self) -> NodeError {
        self.end.error().await
    }

    /// Stops the node gracefully. A leader transfers leadership first. Returns once the node has
    /// released its addresses and its data directory, which by default takes at most 5 s unless the
    /// disk hangs. The node remains a member of the cluster.
    ///
    /// # Errors
    /// If the node had failed before, or its disk fails now.
    pub async fn stop(&self) -> Result<(), NodeError> {
        drop(lock(&self.stop).take());
        self.end.wait().await
    }

    /// Stops the node as [`stop`](Self::stop) does, but blocks, for an application without an
    /// executor.
    ///
    /// # Errors
    /// Fails for the same reasons as [`stop`](Self::stop).
    pub fn stop_blocking(&self) -> Result<(), NodeError> {
        block_on(self.stop())
    }

    /// Requests a change of the members or of the leader, and waits until it is complete.
    async fn reach(&self, goal: Goal) -> Result<(), NodeError> {
        Ok(self.unless_ended(self.control.reach(goal).await).await??)
    }

    pub(crate) fn server(&self) -> &ReplicaHandle {
        self.control.handle()
    }

    /// Unwraps a response from the server's thread. `None` means that the server has ended, so this
    /// then waits for the reason, and returns it as the error.
    pub(crate) async fn unless_ended<T>(&self, answer: Option<T>) -> Result<T, NodeError> {
        match answer {
            Some(answer) => Ok(answer),
            None => Err(self.end.error().await),
        }
    }

    /// Warns if this node was started as the only initial member, but the cluster now has more
    /// members.
    fn warn_if_grown(&self) {
        if self.bootstraps_alone && self.control.handle().cluster_view().members.len() > 1 {
            // No finding: a server cannot tell how the program will start it next time.
            log::warn!(
                "{} bootstrapped the cluster alone, so it could bootstrap a second cluster if it \
                 lost its disk: from now on start it with `.join(..)` and the addresses of the \
                 other nodes",
                self.id()
            );
        }
    }
}

/// Checks that values of the state machine's types can be encoded and decoded again.
///
/// A failure is an error only if `may_bootstrap` is set, that is, if this node may start a new
/// cluster. An existing cluster may never have stored an affected value, so its nodes only warn.
fn check_types<M: AnyMachine>(may_bootstrap: bool) -> Result<(), NodeError> {
    let Err(why) = check_encoding::<M>() else { return Ok(()) };
    if may_bootstrap {
        return Err(NodeError::Start(format!(
            "{why}. To add this node to a cluster that already uses the type, start it with \
             `.join(..)`"
        )));
    }
    // No finding: this is a fault of the program, which the operator cannot correct.
    log::warn!("{why}");
    Ok(())
}

impl<M: AnyMachine> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id();
        let address = self.address();
        let mut node = f.debug_struct("Node");
        node.field("machine", &M::NAME).field("id", &id).field("address", &address);
        node.finish_non_exhaustive()
    }
}
