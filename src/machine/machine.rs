//! The traits that a program implements, and that clients and nodes are generic over.

use std::sync::Arc;

use jangada_actors::StateMachine;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::hash::StateHash;
use crate::replicated::Replicated;
use crate::value;

/// A state that is replicated: every server starts with the default, and applies the same commands.
/// The [crate](crate) has an example.
///
/// **It must be deterministic.** Neither state nor replies may depend on a clock, a random number
/// or the order of a `HashMap`: put such things into the command. Merely keeping a `HashMap` or a
/// `HashSet` is fine; but sandboxes and simulations compare replies byte by byte, so return ordered
/// collections. A server whose state differs from that of the majority stops.
///
/// **It shares a thread with its server**, which sends no heartbeat meanwhile. So commands and
/// queries should take microseconds. The whole state is written and read back for each snapshot,
/// and now and then hashed, at once: that suits up to some 10 MiB, or 100,000 small items. A panic
/// stops the server.
///
/// **Values are encoded by [postcard](https://docs.rs/postcard)**, in at most
/// [`MAX_VALUE_BYTES`](crate::MAX_VALUE_BYTES) each. It has no names of fields, and therefore does
/// not support `#[serde(flatten)]`, `untagged`, `tag`, `skip_serializing_if` or
/// `serde_json::Value`. For long data, `Bytes` and `String` are much faster than `Vec<u8>`.
///
/// # Changing the program
///
/// Logs and snapshots outlive it. Add variants at the end of an enum, change no existing one, and
/// upgrade all servers before a client uses the new one. Otherwise nothing diverges, either: a
/// leader refuses a command that it cannot read, and a server that finds such a command in its log
/// stops, and continues once it is upgraded. If the fields of the state change,
/// [`restore`](Self::restore) must still read the old ones, and [`state_hash`](Self::state_hash)
/// must stay what it was while both versions run.
pub trait Machine: Default + Serialize + DeserializeOwned + 'static {
    /// Tells this machine from others, in snapshots, on disks and on connections: 1 to 32 ASCII
    /// letters, digits, `-`, `_` and `.`, but neither `files` nor `unnamed`. Never change it.
    const NAME: &'static str;

    /// What changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// What a command returns: a `Result`, if the machine may refuse it.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// What reads the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// What a query returns.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command.
    fn apply(&mut self, command: Self::Command) -> Self::Reply;

    /// Answers a query. Only one server does, and nothing is logged.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Encodes the whole state, so that the log before it can be dropped.
    ///
    /// # Errors
    /// Why it cannot be encoded. The server then stops, with its log intact; and so it does if the
    /// bytes cannot be [restored](Self::restore).
    fn snapshot(&self) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        Ok(value::encode(self)?)
    }

    /// Decodes a [snapshot](Self::snapshot).
    ///
    /// # Errors
    /// Why the bytes are not one.
    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn std::error::Error>> {
        Ok(value::decode(snapshot)?)
    }

    /// Returns the hash by which servers compare their states. The more it costs, the more
    /// commands pass until it is called again. Replies are compared after each of them.
    fn state_hash(&self) -> StateHash {
        StateHash::of(self)
    }
}

/// What clients, nodes and simulations are generic over. Every [`Machine`] is one; it cannot be
/// implemented otherwise.
pub trait AnyMachine: Sealed + 'static {
    /// As [`Machine::NAME`].
    const NAME: &'static str;

    /// What commands are applied to.
    type State: 'static;
    /// As [`Machine::Command`].
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// As [`Machine::Reply`].
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// As [`Machine::Query`].
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// As [`Machine::Answer`].
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Builds an empty state machine that needs no directory.
    #[doc(hidden)]
    fn build(observer: Option<Observer<Self::State>>) -> Box<dyn StateMachine>;
}

/// Is shown the state after each command, and when it is restored.
pub(crate) type Observer<S> = Arc<dyn Fn(&S) + Send + Sync>;

pub trait Sealed {}

impl<M: Machine> Sealed for M {}

impl<M: Machine> AnyMachine for M {
    const NAME: &'static str = <M as Machine>::NAME;

    type State = M;
    type Command = <M as Machine>::Command;
    type Reply = <M as Machine>::Reply;
    type Query = <M as Machine>::Query;
    type Answer = <M as Machine>::Answer;

    fn build(observer: Option<Observer<M>>) -> Box<dyn StateMachine> {
        Box::new(Replicated::new(observer))
    }
}
