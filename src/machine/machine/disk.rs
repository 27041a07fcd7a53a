//! An application whose state is in a database of its own implements [`DiskMachine`].

use std::error::Error;
use std::marker::PhantomData;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::context::Context;

/// The result of a method of a [`DiskMachine`]. The error of a query goes to its caller, and
/// that of an export fails the snapshot or the backup. Any other error stops the node.
pub type DiskResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Records that are read one at a time.
pub type Records<R> = Box<dyn Iterator<Item = DiskResult<R>>>;

/// A [`Machine`](crate::Machine) whose state is stored in its own database, and may be larger than
/// memory. Nodes, clients and simulations take it as [`OnDisk<Self>`](OnDisk). `examples/ledger.rs`
/// implements one with redb.
///
/// **Methods may block.** The state machine is opened and run on a dedicated thread, so it need not
/// be `Send`. Its node continues voting and replicating meanwhile. But a leader whose state machine
/// stalls for an election timeout, while a follower's makes progress, transfers leadership to that
/// follower.
///
/// **Keep one transaction open.** [`apply`](Self::apply) and [`import`](Self::import) write to it,
/// [`query`](Self::query) reads from it, and only [`commit`](Self::commit) makes anything durable:
/// a crash rolls back uncommitted changes, and so must dropping the state machine. The log is
/// durable already, so no reply waits for a commit. After a restart, the state machine is given the
/// commands that follow its [`checkpoint`](Self::checkpoint), and each command has taken effect
/// once.
///
/// **The directory can always be rebuilt** from the node's log and snapshot, which has a copy of
/// the state. That happens if the directory is lost, older than the snapshot, or left over from an
/// unfinished import. A directory from another cluster or another log is refused. A node that
/// starts with a new binary also rebuilds a directory of up to 256 MiB, to verify that the new code
/// gives the same replies and the same records.
///
/// **The state machine must be deterministic**, like any other, and its values are encoded in the
/// same way. To refuse a command, return a reply that says so. An `Err` of `apply` means that
/// this node has failed. Nodes compare their replies, and periodically their records. A node that
/// differs from the majority stops, and rebuilds its state when it restarts.
///
/// In a sandbox or a simulation, the state machine runs on the sandbox's thread, in a temporary
/// directory. That directory survives a simulated crash of the server, but not the loss of the
/// server's disk. Such runs also compare exports: between servers, and before and after each
/// restart and import.
pub trait DiskMachine: Sized + 'static {
    /// The name that identifies this state machine. See [`Machine::NAME`](crate::Machine::NAME).
    const NAME: &'static str;
    /// The newest version that this binary supports; see
    /// [`Machine::VERSION`](crate::Machine::VERSION). Until the version is raised, the earlier
    /// binary must be able to open the directory. If it cannot, remove the directory before rolling
    /// back to that binary.
    const VERSION: u32 = 1;
    /// Whether entries carry the leader's time. See
    /// [`Machine::USES_TIME`](crate::Machine::USES_TIME).
    const USES_TIME: bool = false;
    /// Whether incompatible changes to the types are detected. See
    /// [`Machine::CHECKS_TYPES`](crate::Machine::CHECKS_TYPES).
    const CHECKS_TYPES: bool = cfg!(panic = "unwind") || <Self as DiskMachine>::VERSION > 1;
    /// The newest edition that this binary supports. Editions are for the state machines that come
    /// with jangada, such as SQLite, whose `VERSION` belongs to the application. Like a version, an
    /// edition selects the rules by which entries are applied. A new cluster begins at the newest
    /// edition, and raising the version raises the edition too.
    #[doc(hidden)]
    const EDITION: u32 = 1;

    /// A request that changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command. Use a `Result` if the state machine may refuse commands.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// A request that reads the state without changing it.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
    /// A small part of the state in a snapshot, such as a row. Use an enum if there are several
    /// tables.
    type Record: Serialize + DeserializeOwned + 'static;

    /// Opens the state in `directory`, which exists and is used by nothing else. An empty directory
    /// must give a state without any records.
    fn open(directory: &Path) -> DiskResult<Self>;

    /// Applies a committed command. Implement either this or [`apply_with`](Self::apply_with).
    fn apply(&mut self, _command: Self::Command) -> DiskResult<Self::Reply> {
        const { panic!("a state machine must implement `apply` or `apply_with`") }
    }

    /// Applies a committed command, with the active version, the index and the time.
    fn apply_with(
        &mut self,
        command: Self::Command,
        _context: &mut Context<OnDisk<Self>>,
    ) -> DiskResult<Self::Reply> {
        self.apply(command)
    }

    /// Called when the state machine's alarm is due. See [`Machine::wake`](crate::Machine::wake).
    fn wake(&mut self, _context: &mut Context<OnDisk<Self>>) -> DiskResult {
        Ok(())
    }

    /// Called when the active version is raised, once for each new [version](Context::version), at
    /// the same log index on all servers. It writes to the open transaction. A field of the records
    /// that is [`Since`](crate::Since) that version must get its value here. If the data does not
    /// allow the migration, undo its changes and call [`Context::refuse_migration`]: an `Err` would
    /// stop every node.
    fn migrate(&mut self, _context: &mut Context<OnDisk<Self>>) -> DiskResult {
        Ok(())
    }

    /// Answers a query. The query must see all applied commands, including those that are not
    /// durable yet. The caller gets an error as [`Error::QueryFailed`](crate::Error::QueryFailed).
    fn query(&self, query: Self::Query) -> DiskResult<Self::Answer>;

    /// Begins a [long query](crate::Client::long_query) right after a commit, and returns a
    /// function that completes it. A `Node` runs that function on another thread, while it applies
    /// further commands. So the function should own a read transaction. The state machine may be
    /// dropped, and its directory replaced, before the function returns.
    ///
    /// By default, [`query`](Self::query) does all the work, and commands wait meanwhile.
    fn long_query(
        &self,
        query: Self::Query,
    ) -> DiskResult<impl FnOnce() -> DiskResult<Self::Answer> + Send + 'static> {
        let answer = self.query(query)?;
        Ok(move || Ok(answer))
    }

    /// Atomically makes all changes durable, together with `checkpoint`. These bytes hold the last
    /// applied entry and the client sessions. Called one second after a change, after 16 MiB of
    /// changes, before an export or a long query, and when the node stops.
    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult;

    /// Returns the checkpoint that was passed to the last `commit`, if any. Called once, after
    /// `open`.
    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>>;

    /// Returns all records as of the last commit, in an order that depends only on the state. The
    /// node reads the iterator incrementally while it applies and commits later commands. The
    /// iterator must not see those changes, so it should own a read transaction.
    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Self::Record>> + 'static>;

    /// Inserts an exported record. An import starts on a state machine that was opened in an empty
    /// directory, and passes the records in the order of the export.
    fn import(&mut self, record: Self::Record) -> DiskResult;

    /// Returns a record in the form in which nodes compare it. Implement this if records that mean
    /// the same can differ, as an encoded `HashSet` does: sort or blank out that part. Nodes
    /// already ignore the order of object members in JSON text.
    fn normalize(record: Self::Record) -> Self::Record {
        record
    }

    /// Returns the records that nodes compare instead of the export. A state machine implements
    /// this if equal states can have different exports, because the export depends on a node's
    /// files. The default, `None`, makes nodes compare the export. Like an export, the records are
    /// as of the last commit. Each record is compared exactly, without `normalize`.
    #[doc(hidden)]
    fn compared_records(&self) -> DiskResult<Option<Records<Self::Record>>> {
        Ok(None)
    }

    /// Called after `open` with the node's source of randomness, `draw`. A state machine whose
    /// queries produce random numbers can get a secret key for them from it. A sandbox does not
    /// call this.
    #[doc(hidden)]
    fn draw_secret(&mut self, _draw: &dyn Fn() -> Uuid) {}

    /// Checks that the migrations can run at all, before a node creates its data directory.
    #[doc(hidden)]
    fn check_migrations() -> DiskResult {
        Ok(())
    }

    /// Returns a hash of the migration to each version, so that nodes can detect an edited one.
    #[doc(hidden)]
    fn migration_hashes() -> Vec<u64> {
        Vec::new()
    }
}

/// Wraps a [`DiskMachine`] for use as a type parameter: `Node<OnDisk<Ledger>>`,
/// `Client<OnDisk<Ledger>>`, `Simulation<OnDisk<Ledger>>`.
pub struct OnDisk<D>(PhantomData<fn() -> D>);
