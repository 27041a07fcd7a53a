//! The shape of a type is its fields and variants, by name and in order. It is traced from the
//! type's `Deserialize`, so the application needs no schema.
//!
//! postcard stores neither names nor types, so a binary would read two fields that have changed
//! places without complaint. Nodes therefore keep the shapes that wrote their data, and compare
//! them with those of each new binary.
//!
//! | file | contents |
//! |---|---|
//! | `trace.rs` | finds the shape of a type, from its `Deserialize` |
//! | `sample.rs` | makes up the values that tracing has to get past |
//! | `round_trip.rs` | checks that made-up values survive their encoding |
//! | `examples.rs` | collects real values, where those are refused |
//! | `compare.rs` | says why one shape cannot read what another wrote |
//! | `variants/` | finds the variants in an encoded value |
//!
//! The comparison has limits. Two elements of a tuple that have the same type have no names to tell
//! them apart. Tracing makes a `Deserialize` fail, and one that unwraps its errors then panics. So
//! a binary with `panic = "abort"` is traced only if it sets `CHECKS_TYPES`, and then only derived
//! and standard types are given values: a tuple element that follows any other type is not
//! compared. The backup of a `DiskMachine` has only the real values that were known when the backup
//! began; a snapshot before the first backup collects them.

mod compare;
mod examples;
mod round_trip;
mod sample;
#[cfg(test)]
mod tests;
mod trace;
mod variants;

use serde::{Deserialize, Serialize};

use crate::fields::as_of;
use crate::machine::AnyMachine;

pub use examples::{Collector, Examples};
pub use round_trip::check_encoding;
pub(crate) use round_trip::{check_type, is_suspect};

/// The shapes of all types of a state machine. Their JSON is stored, so they can only gain
/// variants.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shapes {
    /// The shape of the state or of a record. It is unknown if the machine encodes its snapshots
    /// itself.
    pub(crate) state: Shape,
    pub(crate) command: Shape,
    reply: Shape,
    query: Shape,
    answer: Shape,
    /// The encoded values with which they were traced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<Vec<u8>>,
    /// The hashes of the migrations that have run, if the state machine has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    migrations: Vec<u64>,
}

/// The shape of one type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Shape {
    root: Part,
    /// The structs and enums that it consists of, which may refer to each other.
    types: Vec<Definition>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    /// A part that tracing could not reach. It is assumed to fit any other.
    #[default]
    Unknown,
    /// A number, `bool`, `char`, `string`, `bytes` or `()`.
    Plain(String),
    Option(Box<Part>),
    List(Box<Part>),
    Map(Box<Part>, Box<Part>),
    Tuple(Vec<Part>),
    /// The fields of a struct or of a variant.
    Fields(Vec<Member>),
    Variants(Vec<Member>),
    /// The definition at this place.
    Type(usize),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Definition {
    name: String,
    part: Part,
}

/// A field or a variant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Member {
    /// Its name and its aliases, which serde does not tell apart.
    names: Vec<String>,
    part: Part,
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
    /// The first difference, and what to do about it.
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
        let (checked, next) =
            (own.check_reads(&self.state, "the state"), version.saturating_add(1));
        checked.map_err(|it| format!("{}; {}", it.text, it.advice_for_state(next)))
    }
}

impl Shape {
    /// Returns what a part stands for, and the name of its type if it has one.
    fn resolve<'a>(&'a self, mut part: &'a Part) -> (&'a Part, Option<&'a str>) {
        let mut name = None;
        // A newtype may wrap another. Only a damaged shape has a circle of them.
        for _ in 0..=self.types.len() {
            let Part::Type(place) = part else { return (part, name) };
            let Some(definition) = self.types.get(*place) else { break };
            (part, name) = (&definition.part, Some(&*definition.name));
        }
        (&Part::Unknown, None)
    }
}

impl Member {
    fn name(&self) -> String {
        format!("`{}`", self.names.join("` or `"))
    }

    fn is_named_like(&self, other: &Self) -> bool {
        self.names.iter().any(|name| other.names.contains(name))
    }
}
