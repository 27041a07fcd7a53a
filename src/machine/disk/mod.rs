//! A program whose state is in a database of its own implements [`DiskMachine`]. Such a machine
//! runs on its own thread, and commits the last applied index and the clients' sessions together
//! with its data, so that each command takes effect once even across a crash.

mod directory;
mod format;
mod open;
mod stream;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::fmt;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use jangada_engine::StateMachine;
use jangada_engine::internal::MachineOpener;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::machine::{AnyMachine, Sealed};
use crate::recipe::Recipe;
use crate::shape::Shape;
use crate::specimen::Handling;
use crate::unopened::Unopened;

/// The result of a method of a [`DiskMachine`]. An error stops the node; no client ever sees it.
pub type DiskResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// A [`Machine`](crate::Machine) whose state is in a database of its own, and may be larger than
/// the memory. Nodes, clients and simulations take it as [`OnDisk<Self>`](OnDisk).
/// `examples/ledger.rs` has one on redb.
///
/// **It may block.** It has a thread of its own, on which it is opened, so it need not be `Send`.
/// Its node goes on voting and replicating meanwhile. But a leader whose machine stands still for
/// an election timeout, while that of a follower gets ahead, hands over to that follower.
///
/// **Keep one transaction open.** [`apply`](Self::apply) and [`import`](Self::import) write to it,
/// [`query`](Self::query) reads from it, and only [`commit`](Self::commit) makes anything durable:
/// a crash undoes the rest, and so must dropping the machine. The log is durable already, so no
/// reply waits for a commit. After a restart, the machine is given the commands that follow its
/// [`checkpoint`](Self::checkpoint), and each command has taken effect once.
///
/// **Its directory can always be built again** from the node's log and snapshot, which has a copy
/// of the state. That happens if it is lost, behind the snapshot, or left from an unfinished
/// import. One of another cluster or another log is refused. A node that starts with a new
/// executable also builds a directory of up to 256 MiB again, to prove that its rules give the same
/// replies.
///
/// **It must be deterministic**, as any machine, and its values are encoded in the same way. What
/// the machine refuses is a reply; an `Err` is a failure of this node alone. A node whose replies
/// differ from those of the majority stops, and builds its state again when it restarts.
///
/// In a sandbox or a simulation, it runs on the sandbox's thread, in a temporary directory that
/// survives a crash of its server and is lost with its disk. In such runs, exports are compared,
/// too: between servers, and before and after each restart and import.
pub trait DiskMachine: Sized + 'static {
    /// The name that tells this machine from others. See [`Machine::NAME`](crate::Machine::NAME).
    const NAME: &'static str;
    /// The newest version that this program knows; see
    /// [`Machine::VERSION`](crate::Machine::VERSION). Until the version is raised, the earlier
    /// program must be able to open the directory. If it cannot, remove the directory before going
    /// back to that program.
    const VERSION: u32 = 1;
    /// Whether entries carry the leader's time. See
    /// [`Machine::USES_TIME`](crate::Machine::USES_TIME).
    const USES_TIME: bool = false;
    /// Whether changes of its types are noticed. See
    /// [`Machine::CHECKS_TYPES`](crate::Machine::CHECKS_TYPES).
    const CHECKS_TYPES: bool = cfg!(panic = "unwind") || <Self as DiskMachine>::VERSION > 1;

    /// What changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// What a command returns: a `Result`, if the machine may refuse it.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// What reads the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// What a query returns.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
    /// A small part of the state in a snapshot, such as a row; an enum for several tables.
    type Record: Serialize + DeserializeOwned + 'static;

    /// Opens the state in a directory that exists, and is the machine's alone. If the directory is
    /// empty, so is the state: it has no record.
    fn open(directory: &Path) -> DiskResult<Self>;

    /// Applies a committed command. Implement either this or [`apply_with`](Self::apply_with).
    fn apply(&mut self, _command: Self::Command) -> DiskResult<Self::Reply> {
        const { panic!("a machine must implement `apply` or `apply_with`") }
    }

    /// Applies a committed command, with the version in force, the index and the time.
    fn apply_with(
        &mut self,
        command: Self::Command,
        _context: &mut Context<OnDisk<Self>>,
    ) -> DiskResult<Self::Reply> {
        self.apply(command)
    }

    /// Is called when the machine's alarm is due. See [`Machine::wake`](crate::Machine::wake).
    fn wake(&mut self, _context: &mut Context<OnDisk<Self>>) -> DiskResult {
        Ok(())
    }

    /// Is called when the version in force rises, once for each new [version](Context::version), at
    /// the same place in the log on all servers. It writes to the open transaction. A field of the
    /// records that is [`Since`](crate::Since) that version must get its value here.
    fn migrate(&mut self, _context: &mut Context<OnDisk<Self>>) -> DiskResult {
        Ok(())
    }

    /// Answers a query from all that was applied, whether it is durable or not.
    fn query(&self, query: Self::Query) -> DiskResult<Self::Answer>;

    /// Makes all changes durable in one atomic step with these bytes, which hold the last entry
    /// that was applied and the sessions of the clients. It is called a second after a change or
    /// after 16 MiB of them, before an export, and when the node stops.
    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult;

    /// Returns the bytes of the last commit, if there was one. It is asked once, after `open`.
    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>>;

    /// Returns all records as of the last commit, in an order that depends on the state alone. They
    /// are read a part at a time, between later commands and commits, which must not show: the
    /// iterator owns a read transaction.
    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Self::Record>> + 'static>;

    /// Adds a record of an export. The first goes to a machine that was opened in an empty
    /// directory, and the others follow in their order.
    fn import(&mut self, record: Self::Record) -> DiskResult;
}

/// Stands for a [`DiskMachine`] wherever a machine is named: `Node<OnDisk<Ledger>>`,
/// `Client<OnDisk<Ledger>>`, `Simulation<OnDisk<Ledger>>`.
pub struct OnDisk<D>(PhantomData<fn() -> D>);

impl<D: DiskMachine> OnDisk<D> {
    /// Returns the machine for
    /// [`SandboxOptions::with_state_machine`](jangada_engine::SandboxOptions::with_state_machine),
    /// or for a `Replica`, which must be told where to keep it (`Replica::keep_machine_in`).
    pub fn state_machine() -> impl StateMachine {
        Unopened::<Self>::new(Recipe::default())
    }
}

impl<D: DiskMachine> Sealed for OnDisk<D> {}

impl<D: DiskMachine> AnyMachine for OnDisk<D> {
    const NAME: &'static str = D::NAME;
    const VERSION: u32 = D::VERSION;
    const USES_TIME: bool = D::USES_TIME;
    const CHECKS_TYPES: bool = D::CHECKS_TYPES;

    type State = D;
    type Command = D::Command;
    type Reply = D::Reply;
    type Query = D::Query;
    type Answer = D::Answer;

    fn build(recipe: Recipe<Self>) -> Box<dyn StateMachine> {
        Box::new(Unopened::new(recipe))
    }

    fn opener(recipe: Recipe<Self>) -> Arc<dyn MachineOpener> {
        Arc::new(open::Opener(recipe))
    }

    fn stored_shape(examples: &[Vec<u8>]) -> Shape {
        Shape::within::<Self, D::Record>(examples)
    }

    fn handling() -> Handling<D> {
        Handling::on_disk()
    }

    fn call_apply(
        state: &mut D,
        command: D::Command,
        context: &mut Context<Self>,
    ) -> DiskResult<D::Reply> {
        state.apply_with(command, context)
    }

    fn call_query(state: &D, query: D::Query) -> DiskResult<D::Answer> {
        state.query(query)
    }

    fn call_wake(state: &mut D, context: &mut Context<Self>) -> DiskResult {
        state.wake(context)
    }

    fn call_migrate(state: &mut D, context: &mut Context<Self>, _: &Recipe<Self>) -> DiskResult {
        state.migrate(context)
    }
}

impl<D: DiskMachine> fmt::Debug for OnDisk<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnDisk").field(&D::NAME).finish()
    }
}
