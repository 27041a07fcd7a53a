//! [`AnyMachine`] is what this crate needs from a state machine, whether that is in memory or on
//! disk. `memory/mod.rs` implements it for each `Machine`, and `disk/mod.rs` for each `OnDisk<D>`.
//! Its hidden `call_*` functions give the methods of both traits a common signature.

use std::sync::Arc;

use jangada_engine::StateMachine;
use jangada_engine::internal::MachineOpener;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::context::Context;
use super::disk::DiskResult;
use super::factory::MachineFactory;
use crate::hash::StateHash;
use crate::shape::Shape;

/// The trait that clients, nodes and simulations are generic over. It is implemented for every
/// [`Machine`](crate::Machine) and for `OnDisk`. You cannot implement it directly.
pub trait AnyMachine: Sealed + Sized + 'static {
    /// The name of the state machine. See [`Machine::NAME`](crate::Machine::NAME).
    const NAME: &'static str;
    /// The newest version that this binary supports. See
    /// [`Machine::VERSION`](crate::Machine::VERSION).
    const VERSION: u32;
    /// Whether entries carry the leader's time. See
    /// [`Machine::USES_TIME`](crate::Machine::USES_TIME).
    const USES_TIME: bool;
    /// Whether incompatible changes to the types are detected. See
    /// [`Machine::CHECKS_TYPES`](crate::Machine::CHECKS_TYPES).
    const CHECKS_TYPES: bool;
    #[doc(hidden)]
    const IS_ON_DISK: bool;
    /// The newest edition that this binary supports. An edition selects the rules by which a state
    /// machine that comes with jangada, such as SQLite, applies entries.
    #[doc(hidden)]
    const EDITION: u32 = 1;

    /// The state that commands are applied to.
    type State: 'static;
    /// A request that changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// A request that reads the state without changing it.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Builds an empty state machine that needs no directory.
    #[doc(hidden)]
    fn build(factory: MachineFactory<Self>) -> Box<dyn StateMachine>;

    /// Returns the opener with which a node runs the state machine on a thread of its own.
    #[doc(hidden)]
    fn opener(factory: MachineFactory<Self>) -> Arc<dyn MachineOpener>;

    /// Returns the shape (the fields and variants) of the stored type: the state, or a record if
    /// the state is on disk. The shape is discovered by deserializing made-up values. `examples`
    /// are encoded real values, for the types that reject made-up ones.
    #[doc(hidden)]
    fn stored_shape(examples: &[Vec<u8>]) -> Shape;

    /// Checks that the stored type survives a round trip through its encoding.
    #[doc(hidden)]
    fn check_stored_type() -> Result<(), String>;

    /// Checks that the migrations can run at all. This applies only to a state machine whose
    /// migrations are text, such as SQL scripts.
    #[doc(hidden)]
    fn check_migrations() -> DiskResult {
        Ok(())
    }

    /// Returns a hash of the migration to each version, so that a node can detect an edited
    /// migration. The list is empty unless the migrations are text, such as SQL scripts.
    #[doc(hidden)]
    fn migration_hashes() -> Vec<u64> {
        Vec::new()
    }

    /// Returns the functions with which a simulation creates and reads a state outside any server.
    #[doc(hidden)]
    fn handling() -> Handling<Self::State>;

    #[doc(hidden)]
    fn call_apply(
        state: &mut Self::State,
        command: Self::Command,
        context: &mut Context<Self>,
    ) -> DiskResult<Self::Reply>;

    #[doc(hidden)]
    fn call_query(state: &Self::State, query: Self::Query) -> DiskResult<Self::Answer>;

    #[doc(hidden)]
    fn call_long_query(state: &Self::State, query: Self::Query) -> DiskResult<Rest<Self::Answer>>;

    #[doc(hidden)]
    fn call_wake(state: &mut Self::State, context: &mut Context<Self>) -> DiskResult;

    #[doc(hidden)]
    fn call_migrate(
        state: &mut Self::State,
        context: &mut Context<Self>,
        factory: &MachineFactory<Self>,
    ) -> DiskResult;
}

/// The remaining work of a long query: a function that another thread calls to get the answer.
pub(crate) type Rest<A> = Box<dyn FnOnce() -> DiskResult<A> + Send>;

/// Keeps other crates from implementing [`AnyMachine`].
pub trait Sealed {}

/// A state and, if it is on disk, its temporary directory. The state is dropped first.
pub(crate) type Housed<S> = (S, Option<TempDir>);

/// The contents of a snapshot, as pairs of a hash and an encoding: one pair for a state in memory,
/// or one for each record of a state on disk.
pub type Stored = Vec<(StateHash, Vec<u8>)>;

/// The operations of a simulation that differ between a state in memory and one on disk. The `u32`
/// argument of the functions is the state machine's active version.
#[derive(Debug)]
pub struct Handling<S> {
    /// Creates an empty state.
    pub(crate) open: fn() -> DiskResult<Housed<S>>,
    /// Returns what a snapshot of the state would contain.
    pub(crate) stored: fn(&mut S, u32) -> DiskResult<Stored>,
    /// Returns the state as it would be after a restore from such a snapshot.
    pub(crate) restored: fn(&mut S, u32) -> DiskResult<Housed<S>>,
}
