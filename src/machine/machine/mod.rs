//! The traits that an application implements, and the types that their methods take. [`Machine`] is
//! for a state in memory, and `disk.rs` has the trait for a database. `any.rs` covers both, and is
//! what clients, nodes and simulations are generic over.

pub(crate) mod any;
pub(crate) mod context;
pub(crate) mod controls;
pub(crate) mod disk;
pub(crate) mod factory;
pub(crate) mod shapes;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::hash::StateHash;
use crate::value;
use context::Context;

/// A replicated state machine that is kept in memory. Every server starts with the `Default` value,
/// and applies the same commands. The [crate](crate) has an example.
///
/// **It must be deterministic.** Neither state nor replies may depend on a clock, a random number
/// or the order of a `HashMap`: put such things into the command, or use the time of the
/// [`Context`]. Merely keeping a `HashMap` or a `HashSet` is fine; but sandboxes and simulations
/// compare replies byte by byte, so return ordered collections. A server whose state differs from
/// that of the majority stops.
///
/// **It applies one command at a time**, so commands and queries should take microseconds. The
/// whole state is encoded for each snapshot, and periodically hashed, and commands wait meanwhile.
/// In a `Node` the state machine has a thread of its own, so that heartbeats are not delayed. In a
/// sandbox or a `Replica` it shares the thread of its server, which is suitable for states of up to
/// about 10 MiB. A `Node` can also encode a clone on another thread, with
/// `Builder::clone_for_snapshots`.
///
/// **A panic** in a query is returned to the caller as an error. A panic in a command stops the
/// server, with an error that names the command.
///
/// **Values are encoded by [postcard](https://docs.rs/postcard)**, in at most
/// [`MAX_VALUE_BYTES`](crate::MAX_VALUE_BYTES) each. postcard does not store field names, and
/// therefore does not support `#[serde(flatten)]`, `untagged`, `tag`, `skip_serializing_if` or
/// `serde_json::Value`. A `Node` refuses to bootstrap a cluster with such a state or reply, and a
/// client refuses such a command. For long data, `Bytes` and `String` are much faster than
/// `Vec<u8>`.
///
/// # Changing the program
///
/// A new binary replays the log of the old one, and runs alongside it during a rolling upgrade. It
/// must therefore apply every old command exactly as the old binary did. To change how a command is
/// applied, increase [`VERSION`](Self::VERSION), and use the new behavior only when
/// [`Context::version`] has reached that version. To change the state, use [`Since`](crate::Since),
/// [`Before`](crate::Before) and [`migrate`](Self::migrate). Commands, replies, queries and answers
/// can gain variants at the end of an enum, and `#[serde(alias = "old")]` declares a rename.
///
/// A `Node` enforces these rules: it refuses a binary whose types would misread its data, and stops
/// if replaying its log gives different results than clients saw.
pub trait Machine: Default + Serialize + DeserializeOwned + 'static {
    /// Identifies this state machine in snapshots, on disks and on connections: 1 to 32 ASCII
    /// letters, digits, `-`, `_` and `.`, but neither `files` nor `unnamed`. Never change it.
    const NAME: &'static str;

    /// The newest version of the state machine that this binary supports. A new cluster begins with
    /// it. An existing cluster keeps its active version until you raise it (`Node::raise_version`),
    /// and until then its nodes can roll back to the earlier binary.
    const VERSION: u32 = 1;

    /// Whether leaders put their time into each entry, for [`Context::time`] and
    /// [`wake`](Self::wake). That costs a copy of the entry.
    const USES_TIME: bool = false;

    /// Whether a node stores a description of the fields and variants of the state machine's types,
    /// and refuses a binary whose types would misread its data. The description also tells the node
    /// which commands the previous binary could not read.
    ///
    /// A node discovers the fields and variants by letting each `Deserialize` fail. With
    /// `panic = "abort"`, a hand-written implementation that unwraps its errors would then abort
    /// the process. So in a binary with `panic = "abort"` and `VERSION` 1, the default is `false`.
    /// Its nodes log a warning until you set this to `true` yourself.
    const CHECKS_TYPES: bool = cfg!(panic = "unwind") || <Self as Machine>::VERSION > 1;

    /// A request that changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command. Use a `Result` if the state machine may refuse commands.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// A request that reads the state without changing it.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command. Implement either this or [`apply_with`](Self::apply_with).
    fn apply(&mut self, _command: Self::Command) -> Self::Reply {
        const { panic!("a state machine must implement `apply` or `apply_with`") }
    }

    /// Applies a committed command, with the active version, the index and the time.
    fn apply_with(&mut self, command: Self::Command, _context: &mut Context<Self>) -> Self::Reply {
        self.apply(command)
    }

    /// Called when the [alarm](Context::wake_at) is due, at the same position in the log on all
    /// servers.
    fn wake(&mut self, _context: &mut Context<Self>) {}

    /// Called when the active version is raised, once for each new [version](Context::version), at
    /// the same log index on all servers. Before and after the call, the state is
    /// [restored](Self::restore) from a snapshot of itself, which resets the fields that are not
    /// stored. `migrate` is not called for the versions up to the one at which the cluster was
    /// bootstrapped. If the data does not allow the migration, call [`Context::refuse_migration`].
    fn migrate(&mut self, _context: &mut Context<Self>) {}

    /// Answers a query. A query runs on a single server, and is not written to the log.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Begins a [long query](crate::Client::long_query), and returns a function that completes it.
    /// A `Node` runs that function on another thread, while it applies further commands. So give
    /// the function a clone of the data that it needs, such as an `Arc`.
    ///
    /// By default, [`query`](Self::query) does all the work, and commands wait meanwhile.
    fn long_query(&self, query: Self::Query) -> impl FnOnce() -> Self::Answer + Send + 'static {
        let answer = self.query(query);
        move || answer
    }

    /// Encodes the whole state, so that the log before it can be compacted.
    ///
    /// # Errors
    /// If the state cannot be encoded. A `Node` then logs the error, does not compact its log, and
    /// keeps serving. It does the same if [`restore`](Self::restore) does not return a state with
    /// the same [hash](Self::state_hash). A sandbox or a `Replica` stops instead.
    fn snapshot(&self) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        Ok(value::encode(self)?)
    }

    /// Decodes a [snapshot](Self::snapshot).
    ///
    /// # Errors
    /// If the bytes are not a valid snapshot.
    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn std::error::Error>> {
        Ok(value::decode(snapshot)?)
    }

    /// Returns the hash that servers use to compare their states. The more expensive the hash is,
    /// the less often it is computed. Replies are compared after every command.
    ///
    /// Nodes store these hashes, so changing the hash function requires a new version. This method
    /// does not get the active version. So add a [`Since`](crate::Since) field that
    /// [`migrate`](Self::migrate) sets, and use the new hash function only if that field is set.
    fn state_hash(&self) -> StateHash {
        StateHash::of(self)
    }
}
