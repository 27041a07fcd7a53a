//! The *shape* of a type is its fields and variants, by name and in order. To *trace* a type is to
//! discover its shape by watching what its `Deserialize` asks for, so the application needs no
//! schema.
//!
//! postcard stores neither names nor types. If a new binary swaps two fields, it may silently read
//! each as the other. So a node stores the shapes of the types that wrote its data, and compares
//! them with the shapes of each new binary.
//!
//! | file | contents |
//! |---|---|
//! | `trace.rs` | finds the shape of a type, from its `Deserialize` |
//! | `sample.rs` | makes up values, which tracing must supply to reach a tuple's later elements |
//! | `round_trip.rs` | checks that made-up values survive their encoding |
//! | `examples.rs` | collects real values, for the types that reject all made-up values |
//! | `compare.rs` | says why one shape cannot read what another wrote |
//! | `variants/` | finds the variants in an encoded value |
//!
//! The comparison has limits:
//!
//! - It misses a swap of two tuple elements of the same type, because they have no names.
//! - Tracing makes a `Deserialize` fail on purpose. A hand-written one that unwraps its errors then
//!   panics, which ends a binary that was built with `panic = "abort"`. So such a binary is traced
//!   only if its state machine's `CHECKS_TYPES` is `true`.
//! - Even then, such a binary gives made-up values only to derived and standard types, which do not
//!   panic. Tracing reaches a tuple element only by supplying the elements before it. So in
//!   `(Id, Role)`, if `Id` has a hand-written `Deserialize`, `Role` is not compared.
//! - The shapes in the backup of a `DiskMachine` are traced with only the real values that were
//!   collected before the backup began, so they may have unknown parts. Taking a snapshot before
//!   the first backup collects those values.

mod compare;
mod examples;
pub(crate) mod round_trip;
mod sample;
#[cfg(test)]
mod tests;
mod trace;
mod variants;

use serde::{Deserialize, Serialize};

pub use examples::{Collector, Examples};
pub(crate) use round_trip::check_type;

/// The shape of one type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Shape {
    root: Part,
    /// The named structs and enums that occur in the type. They may refer to each other.
    types: Vec<Definition>,
}

/// A node in the tree that describes a type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    /// A part that tracing could not reach. It counts as compatible with any other part.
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
    /// A reference to the definition at this index of `Shape::types`.
    Type(usize),
}

/// A named struct or enum.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Definition {
    name: String,
    part: Part,
}

/// A field or a variant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Member {
    /// The member's name and its aliases. serde does not reveal which of them is the real name.
    names: Vec<String>,
    part: Part,
}

impl Shape {
    /// Follows references to definitions. Returns the resulting part, and the name of its type if
    /// it has one.
    fn resolve<'a>(&'a self, mut part: &'a Part) -> (&'a Part, Option<&'a str>) {
        let mut name = None;
        // A newtype may wrap another. The loop is bounded, because a corrupted shape may have a
        // cycle.
        for _ in 0..=self.types.len() {
            let Part::Type(index) = part else { return (part, name) };
            let Some(definition) = self.types.get(*index) else { break };
            part = &definition.part;
            name = Some(&*definition.name);
        }
        (&Part::Unknown, None)
    }
}

impl Member {
    /// Returns the member's names for an error message, in backticks and joined by "or".
    fn name(&self) -> String {
        format!("`{}`", self.names.join("` or `"))
    }

    /// Returns whether the two members have a name or an alias in common.
    fn is_named_like(&self, other: &Self) -> bool {
        self.names.iter().any(|name| other.names.contains(name))
    }
}
