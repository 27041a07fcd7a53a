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
//! The comparison has limits:
//!
//! - Two elements of a tuple that have the same type have no names to tell them apart.
//! - Tracing makes a `Deserialize` fail, and one that unwraps its errors then panics. So a binary
//!   with `panic = "abort"` is traced only if it sets `CHECKS_TYPES`. Even then, only derived and
//!   standard types are given values, so a tuple element that follows any other type is not
//!   compared.
//! - The backup of a `DiskMachine` has only the real values that were known when the backup began.
//!   A snapshot before the first backup collects them.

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
    /// The structs and enums that it consists of, which may refer to each other.
    types: Vec<Definition>,
}

/// A node in the tree that describes a type.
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
    /// Its name and its aliases, which serde does not tell apart.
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
            let Part::Type(place) = part else { return (part, name) };
            let Some(definition) = self.types.get(*place) else { break };
            part = &definition.part;
            name = Some(&*definition.name);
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
