//! The shapes of a machine's types: their fields and variants, by name and in order.
//!
//! postcard stores neither names nor types, so a program would read two fields that have changed places
//! without complaint. Nodes therefore keep the shapes that wrote their data, and compare them with
//! those of each new program.
//!
//! | file | contents |
//! |---|---|
//! | `trace.rs` | finds the shape of a type, from its `Deserialize` |
//! | `sample.rs` | makes up the values that tracing has to get past |
//! | `compare.rs` | says why one shape cannot read what another wrote |
//! | `variants.rs` | finds the variants in an encoded value |

mod compare;
mod sample;
#[cfg(test)]
mod tests;
mod trace;
mod variants;

use serde::{Deserialize, Serialize};

use crate::fields::as_of;
use crate::machine::AnyMachine;

/// The shapes of all types of a machine. Their JSON is stored, so they can only gain variants.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shapes {
    /// Of the state or of a record; unknown if the machine encodes its snapshots itself.
    pub(crate) state: Shape,
    pub(crate) command: Shape,
    reply: Shape,
    query: Shape,
    answer: Shape,
}

/// The shape of one type.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Shape {
    root: Part,
    /// The structs and enums that it consists of, which may refer to each other.
    types: Vec<Definition>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    /// Tracing could not get there. It is taken to fit any other.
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
    /// Returns the shapes of `M`, with its state as it is stored while this version is in force.
    pub fn of<M: AnyMachine>(version: u32) -> Self {
        Self {
            state: as_of(version, M::stored_shape),
            command: Shape::of::<M::Command>(),
            reply: Shape::of::<M::Reply>(),
            query: Shape::of::<M::Query>(),
            answer: Shape::of::<M::Answer>(),
        }
    }

    /// Checks that a program with these shapes reads what one with the `earlier` shapes has written.
    ///
    /// # Errors
    /// The first difference, and what to do about it.
    pub fn check_reads(&self, earlier: &Self) -> Result<(), String> {
        self.check_reads_state(earlier)?;
        let messages = [
            (&self.command, &earlier.command, "the command"),
            (&self.reply, &earlier.reply, "the reply"),
            (&self.query, &earlier.query, "the query"),
            (&self.answer, &earlier.answer, "the answer"),
        ];
        let checked = messages.iter().try_for_each(|(own, old, what)| own.check_reads(old, what));
        checked.map_err(|it| format!("{}; {}", it.text, it.advice_for_message()))
    }

    /// Does the same for the state alone.
    pub(crate) fn check_reads_state(&self, earlier: &Self) -> Result<(), String> {
        let state = self.state.check_reads(&earlier.state, "the state");
        state.map_err(|it| format!("{}; {}", it.text, it.advice_for_state()))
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
