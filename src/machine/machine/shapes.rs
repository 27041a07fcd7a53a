//! Traces and checks the types of a state machine, with the tools of [`shape`](crate::shape).
//!
//! A *shape* describes the fields and variants of a type, and to *trace* a type is to discover its
//! shape through serde. A node stores the shapes of its state machine, so that it can refuse a
//! later binary whose types would misread the stored data.
//!
//! Tracing sometimes has to supply a value, which it makes up. If a type rejects all made-up
//! values, as a validated ID may, tracing needs an *example*: a real value from a command or a
//! snapshot. A shape that was not traced is *unknown*, and counts as compatible with any other.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::Mutex;

use jangada_net::internal::lock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::fields::as_of;
use crate::machine::any::AnyMachine;
use crate::shape::round_trip::check_type;
use crate::shape::{Collector, Examples, Shape};

/// The shapes of all types of a state machine. Nodes store this as JSON, so its format must stay
/// backward compatible: the enums in it can only gain variants.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shapes {
    /// The shape of the state or of a record. It is unknown if the machine encodes its snapshots
    /// itself.
    pub(crate) state: Shape,
    pub(crate) command: Shape,
    pub(crate) reply: Shape,
    query: Shape,
    answer: Shape,
    /// The encoded real values with which the shapes were traced, for types that reject made-up
    /// values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<Vec<u8>>,
    /// The hashes of the migrations that have run, if the state machine has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    migrations: Vec<u64>,
}

impl Shapes {
    /// Returns the shapes of `M`, with its state as it is stored while this version is active.
    pub fn of<M: AnyMachine>(version: u32) -> Self {
        Self::traced_with::<M>(version, Vec::new())
    }

    /// Returns the shapes of `M` in this version, using these [`Examples`] for the types that
    /// refuse made-up values.
    pub fn traced_with<M: AnyMachine>(version: u32, examples: Vec<Vec<u8>>) -> Self {
        Self {
            state: as_of(version, || M::stored_shape(&examples)),
            command: Shape::within::<M, M::Command>(&examples),
            reply: Shape::within::<M, M::Reply>(&examples),
            query: Shape::within::<M, M::Query>(&examples),
            answer: Shape::within::<M, M::Answer>(&examples),
            examples,
            migrations: M::migration_hashes().into_iter().take(version as usize).collect(),
        }
    }

    /// Checks that `M`, the state machine of this binary, can read the data that an earlier binary
    /// has written while `version` was active. `self` holds the shapes of that earlier binary.
    ///
    /// # Errors
    /// Describes the first difference, and what to do about it.
    pub fn check_read_by<M: AnyMachine>(&self, version: u32) -> Result<(), String> {
        self.check_state_read_by::<M>(version)?;

        // Check the *messages*: the four types that travel between clients and servers. Each row
        // has this binary's shape, the earlier binary's shape, and the name for an error.
        let messages = [
            (Shape::within::<M, M::Command>(&self.examples), &self.command, "the command"),
            (Shape::within::<M, M::Reply>(&self.examples), &self.reply, "the reply"),
            (Shape::within::<M, M::Query>(&self.examples), &self.query, "the query"),
            (Shape::within::<M, M::Answer>(&self.examples), &self.answer, "the answer"),
        ];
        let checked = messages.iter().try_for_each(|(new, old, what)| new.check_reads(old, what));
        checked.map_err(|difference| {
            format!("{}; {}", difference.text, difference.advice_for_message())
        })
    }

    /// Like `check_read_by`, but checks only the state and its migrations.
    pub(crate) fn check_state_read_by<M: AnyMachine>(&self, version: u32) -> Result<(), String> {
        // A migration that has already run must not have been edited.
        let mut migrations = self.migrations.iter().zip(M::migration_hashes());
        if let Some(position) = migrations.position(|(old_hash, new_hash)| *old_hash != new_hash) {
            return Err(format!(
                "migration {} is not the one that has run: restore its exact text, and append a \
                 new migration for your change",
                position + 1
            ));
        }

        let new_shape = as_of(version, || M::stored_shape(&self.examples));
        let checked = new_shape.check_reads(&self.state, "the state");
        let next_version = version.saturating_add(1);
        checked.map_err(|difference| {
            format!("{}; {}", difference.text, difference.advice_for_state(next_version))
        })
    }
}

/// Checks that the state and the reply of `M` survive a round trip through their encoding.
///
/// These two types must be checked in advance. A client can refuse to send a command or a query
/// that fails the round trip, but a state or a reply exists only once its command has been applied.
///
/// # Errors
/// Returns a message that says which type does not survive its encoding, and what to do.
pub fn check_encoding<M: AnyMachine>() -> Result<(), String> {
    if !M::CHECKS_TYPES {
        return Ok(());
    }
    let cannot_store =
        |what| move |reason| format!("the {what} of `{}` cannot be stored: {reason}", M::NAME);
    as_of(M::VERSION, M::check_stored_type).map_err(cannot_store("state"))?;
    check_type::<M::Reply>().map_err(cannot_store("reply"))
}

/// Returns whether some values of `T` fail a round trip through their encoding, so that each real
/// value must be checked. `T` is one of the types of `M`, such as its command. The result is cached
/// for each type.
pub(crate) fn is_suspect<M: AnyMachine, T: Serialize + DeserializeOwned + 'static>() -> bool {
    static CACHE: Mutex<BTreeMap<TypeId, bool>> = Mutex::new(BTreeMap::new());
    M::CHECKS_TYPES
        && *lock(&CACHE).entry(TypeId::of::<T>()).or_insert_with(|| check_type::<T>().is_err())
}

impl Shape {
    /// Traces `T`, one of the types of the state machine `M`. Returns the unknown shape if
    /// `M::CHECKS_TYPES` is `false`.
    pub(crate) fn within<M: AnyMachine, T: DeserializeOwned>(examples: &[Vec<u8>]) -> Self {
        if M::CHECKS_TYPES { Self::of::<T>(examples) } else { Self::default() }
    }
}

impl Examples {
    /// Returns a collector that looks for example values in the commands of `M`.
    pub fn in_commands<M: AnyMachine>(&self) -> Collector {
        self.collector(Shape::within::<M, M::Command>, M::VERSION)
    }

    /// Returns a collector that looks for example values in the state or the records of `M`, as
    /// `version` stores them.
    pub fn in_states<M: AnyMachine>(&self, version: u32) -> Collector {
        self.collector(M::stored_shape, version)
    }
}

impl Shapes {
    /// Returns the shape of the state machine's commands.
    pub fn command(&self) -> &Shape {
        &self.command
    }

    /// Returns the shape of the state machine's replies.
    pub fn reply(&self) -> &Shape {
        &self.reply
    }

    /// Returns the shape of the state, or of a record if the state machine is on disk.
    pub fn state(&self) -> &Shape {
        &self.state
    }
}
