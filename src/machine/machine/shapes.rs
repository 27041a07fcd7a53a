//! Traces and checks the types of a state machine, with the tools of [`shape`](crate::shape).
//!
//! A *shape* describes the fields and variants of a type, and to *trace* a type is to discover its
//! shape through serde. A node stores the shapes of its state machine, so that it can refuse a
//! later binary whose types would misread the stored data.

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
    /// The encoded example values with which the shapes were traced.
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

    /// Checks that `M` reads what a binary with these shapes has written while this version was
    /// active.
    ///
    /// # Errors
    /// Describes the first difference, and what to do about it.
    pub fn check_read_by<M: AnyMachine>(&self, version: u32) -> Result<(), String> {
        self.check_state_read_by::<M>(version)?;
        let messages = [
            (Shape::within::<M, M::Command>(&self.examples), &self.command, "the command"),
            (Shape::within::<M, M::Reply>(&self.examples), &self.reply, "the reply"),
            (Shape::within::<M, M::Query>(&self.examples), &self.query, "the query"),
            (Shape::within::<M, M::Answer>(&self.examples), &self.answer, "the answer"),
        ];
        let checked = messages.iter().try_for_each(|(own, old, what)| own.check_reads(old, what));
        checked.map_err(|it| format!("{}; {}", it.text, it.advice_for_message()))
    }

    /// Checks that `M` reads the state that a program with these shapes has stored in this version.
    pub(crate) fn check_state_read_by<M: AnyMachine>(&self, version: u32) -> Result<(), String> {
        let mut migrations = self.migrations.iter().zip(M::migration_hashes());
        if let Some(place) = migrations.position(|(run, own)| *run != own) {
            return Err(format!(
                "migration {} is not the one that has run: restore its exact text, and append a \
                 new migration for your change",
                place + 1
            ));
        }
        let own = as_of(version, || M::stored_shape(&self.examples));
        let checked = own.check_reads(&self.state, "the state");
        let next = version.saturating_add(1);
        checked.map_err(|it| format!("{}; {}", it.text, it.advice_for_state(next)))
    }
}

/// Checks that the state and the reply of `M` survive a round trip through their encoding. Unlike a
/// command or a query, a value of these types cannot be refused when it turns up.
///
/// # Errors
/// Which type does not survive its encoding, and what to do.
pub fn check_encoding<M: AnyMachine>() -> Result<(), String> {
    if !M::CHECKS_TYPES {
        return Ok(());
    }
    let named =
        |what| move |reason| format!("the {what} of `{}` cannot be stored: {reason}", M::NAME);
    as_of(M::VERSION, M::check_stored_type).map_err(named("state"))?;
    check_type::<M::Reply>().map_err(named("reply"))
}

/// Whether some values of `T`, a type of `M`, fail a round trip through their encoding. The result
/// is cached.
pub(crate) fn is_suspect<M: AnyMachine, T: Serialize + DeserializeOwned + 'static>() -> bool {
    static KNOWN: Mutex<BTreeMap<TypeId, bool>> = Mutex::new(BTreeMap::new());
    M::CHECKS_TYPES
        && *lock(&KNOWN).entry(TypeId::of::<T>()).or_insert_with(|| check_type::<T>().is_err())
}

impl Shape {
    /// Traces a type of the machine `M`. The shape is unknown unless `M` has its types checked.
    pub(crate) fn within<M: AnyMachine, T: DeserializeOwned>(examples: &[Vec<u8>]) -> Self {
        if M::CHECKS_TYPES { Self::of::<T>(examples) } else { Self::default() }
    }
}

impl Examples {
    /// Returns a collector for the commands of `M`.
    pub fn in_commands<M: AnyMachine>(&self) -> Collector {
        self.collector(Shape::within::<M, M::Command>, M::VERSION)
    }

    /// Returns a collector for the state or the records, as they are stored in this version.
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
