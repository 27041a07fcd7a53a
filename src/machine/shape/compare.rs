//! This module compares the shapes of two binaries' types, and explains where the new binary would
//! misread what the old one has written. A *shape* describes the fields and variants of a type, by
//! name and in order, as a tree of *parts*.
//!
//! Two shapes are compatible if they differ only in the names of types, in aliases, and in variants
//! at the end of an enum. An added variant is safe because a reader that lacks it cannot misread
//! it: decoding simply fails.
//!
//! The fields of a state may also change with the state machine's version. A field of the type
//! `Since<N, _>` is stored only from version N on, and one of the type `Before<N, _>` only below
//! it.

use std::collections::BTreeSet;

use super::{Member, Part, Shape};

/// The first incompatibility that was found between two shapes.
pub(crate) struct Difference {
    pub(crate) text: String,
    kind: Kind,
}

/// The kind of an incompatibility, which selects the advice.
#[derive(Clone, Copy)]
enum Kind {
    /// The fields of a struct are in another order.
    Moved,
    /// A field or a variant has another name.
    Renamed,
    /// A struct has a new field.
    Added,
    /// A struct has lost a field.
    Dropped,
    /// A value has another type.
    Changed,
    /// The variants of an enum are in another order.
    VariantsMoved,
}

impl Difference {
    /// Returns advice on how to make this change to the state safely. `next` is the active version
    /// plus one.
    pub(crate) fn advice_for_state(&self, next: u32) -> String {
        let change = match self.kind {
            Kind::Added => format!("give the field the type `Since<{next}, _>`"),
            Kind::Dropped => format!("keep the field with the type `Before<{next}, _>`"),
            Kind::Changed => format!(
                "keep the old field as `Before<{next}, _>`, add the new one as `Since<{next}, _>`, and \
                 fill that in `migrate`"
            ),
            Kind::Moved | Kind::Renamed | Kind::VariantsMoved => {
                return self.advice_for_message().to_owned();
            }
        };
        format!("this change needs `VERSION` {next} of the state machine: {change}")
    }

    /// Returns advice on how to make this change to a command, a reply, a query or an answer
    /// safely.
    pub(crate) fn advice_for_message(&self) -> &'static str {
        match self.kind {
            Kind::Moved => {
                "fields are stored by position, so put the fields back in their previous order"
            }
            Kind::VariantsMoved => {
                "variants are stored by their order, so keep each in its place, and add new ones at \
                 the end"
            }
            Kind::Renamed => {
                "if it was only renamed, declare the old name with `#[serde(alias = \"...\")]`"
            }
            Kind::Added | Kind::Dropped | Kind::Changed => {
                "the log and the other nodes still use the old form, so keep it, and add a \
                 variant with the new form at the end of the enum"
            }
        }
    }
}

struct Comparison<'a> {
    new: &'a Shape,
    old: &'a Shape,
    /// The pairs of definitions, as indexes into `types`, whose comparison has begun.
    seen: BTreeSet<(usize, usize)>,
}

impl Shape {
    /// Checks that a type with this shape can read what a type with the shape `old` has written.
    /// `what` names the value in an error, such as "the command".
    pub(crate) fn check_reads(&self, old: &Self, what: &str) -> Result<(), Difference> {
        let mut comparison = Comparison { new: self, old, seen: BTreeSet::new() };
        let compared = comparison.parts(&self.root, &old.root, "its type");
        compared.map_err(|found| Difference { text: format!("in {what}, {}", found.text), ..found })
    }

    /// Describes a part in a few words, for an error message.
    fn describe(&self, part: &Part) -> String {
        match self.resolve(part) {
            (Part::Plain(name), _) => format!("`{name}`"),
            (Part::Option(_), _) => "an option".to_owned(),
            (Part::List(_), _) => "a list".to_owned(),
            (Part::Map(..), _) => "a map".to_owned(),
            (Part::Tuple(parts), _) => format!("a tuple of {}", parts.len()),
            (Part::Fields(_), _) => "a struct".to_owned(),
            (Part::Variants(_), _) => "an enum".to_owned(),
            (Part::Unknown | Part::Type(_), _) => "unknown".to_owned(),
        }
    }
}

impl Comparison<'_> {
    /// Compares two parts. `place` locates them for an error, as in "the field `id` of `Job`".
    fn parts(&mut self, new: &Part, old: &Part, place: &str) -> Result<(), Difference> {
        // Compare each pair of types only once, which also ends the recursion of recursive types.
        if let (Part::Type(new_index), Part::Type(old_index)) = (new, old) {
            let is_first_visit = self.seen.insert((*new_index, *old_index));
            if !is_first_visit {
                return Ok(());
            }
        }

        let (resolved_new, name) = self.new.resolve(new);
        let (resolved_old, _) = self.old.resolve(old);
        // An error locates a child by the name of this type, or by `place` if the type has no name.
        let owner = name.map_or_else(|| place.to_owned(), |name| format!("`{name}`"));
        let within = |what| format!("{what} of {owner}");

        match (resolved_new, resolved_old) {
            (Part::Unknown, _) | (_, Part::Unknown) => Ok(()),
            (Part::Plain(new), Part::Plain(old)) if new == old => Ok(()),
            (Part::Option(new), Part::Option(old)) => self.parts(new, old, &within("the content")),
            (Part::List(new), Part::List(old)) => self.parts(new, old, &within("an element")),
            (Part::Map(new_key, new), Part::Map(old_key, old)) => {
                self.parts(new_key, old_key, &within("a key"))?;
                self.parts(new, old, &within("a value"))
            }
            (Part::Tuple(new), Part::Tuple(old)) if stored(new).count() == stored(old).count() => {
                stored(new).zip(stored(old)).try_for_each(|((number, new), (_, old))| {
                    self.parts(new, old, &format!("element {number} of {owner}"))
                })
            }
            (Part::Fields(new), Part::Fields(old)) => {
                check_fields(new, old, &owner)?;
                self.members(new, old, "field", &owner)
            }
            (Part::Variants(new), Part::Variants(old)) => {
                check_variants(new, old, &owner)?;
                self.members(new, old, "variant", &owner)
            }
            // A newtype becomes a tuple when it gains a `Since` field, as `Id(u64)` becomes
            // `Id(u64, Since<2, u8>)`. In version 1, both store only the `u64`. So a tuple with one
            // stored element is compared as that element.
            (Part::Tuple(new), _) if stored(new).count() == 1 => {
                stored(new).try_for_each(|(_, new)| self.parts(new, old, place))
            }
            (_, Part::Tuple(old)) if stored(old).count() == 1 => {
                stored(old).try_for_each(|(_, old)| self.parts(new, old, place))
            }
            _ => {
                let is = self.new.describe(new);
                let was = self.old.describe(old);
                Err(Difference {
                    text: format!("{place} was {was}, and is {is}"),
                    kind: Kind::Changed,
                })
            }
        }
    }

    /// Compares the types of the fields or variants at the same positions. For an error, `kind` is
    /// "field" or "variant", and `owner` names the struct or enum.
    fn members(
        &mut self,
        new: &[Member],
        old: &[Member],
        kind: &str,
        owner: &str,
    ) -> Result<(), Difference> {
        new.iter().zip(old).try_for_each(|(new, old)| {
            self.parts(&new.part, &old.part, &format!("the {kind} {} of {owner}", new.name()))
        })
    }
}

/// Returns the stored elements of a tuple, with their positions. A `Since` or `Before` element that
/// this version lacks appears as an empty tuple, and is left out.
fn stored(parts: &[Part]) -> impl Iterator<Item = (usize, &Part)> {
    parts.iter().enumerate().filter(|(_, part)| !matches!(part, Part::Tuple(it) if it.is_empty()))
}

/// Returns whether one of `members` shares a name or an alias with `member`.
fn has(members: &[Member], member: &Member) -> bool {
    members.iter().any(|it| it.is_named_like(member))
}

/// Checks that two structs have the same field names, in the same order.
fn check_fields(new: &[Member], old: &[Member], owner: &str) -> Result<(), Difference> {
    let added = new.iter().find(|field| !has(old, field));
    let dropped = old.iter().find(|field| !has(new, field));
    let moved = new.iter().zip(old).find(|(new, old)| !new.is_named_like(old));
    let (kind, text) = match (added, dropped, moved) {
        (Some(new), Some(old), _) => (
            Kind::Renamed,
            format!("{owner} has the field {} instead of {}", new.name(), old.name()),
        ),
        (Some(new), ..) => (Kind::Added, format!("{owner} has a new field {}", new.name())),
        (_, Some(old), _) => (Kind::Dropped, format!("{owner} lacks the field {}", old.name())),
        (.., Some((new, old))) => {
            (Kind::Moved, format!("{owner} has the field {} where {} was", new.name(), old.name()))
        }
        // All names match. The counts can still differ, if the aliases of one field match several
        // fields of the other struct.
        _ if new.len() == old.len() => return Ok(()),
        _ => (Kind::Changed, format!("{owner} had {} fields, and has {}", old.len(), new.len())),
    };
    Err(Difference { text, kind })
}

/// Checks that two enums have the same variant names in the same order, up to the end of the
/// shorter.
fn check_variants(new: &[Member], old: &[Member], owner: &str) -> Result<(), Difference> {
    let mismatch = new.iter().zip(old).find(|(new, old)| !new.is_named_like(old));
    let Some((new_variant, old_variant)) = mismatch else { return Ok(()) };

    // If either name occurs elsewhere in the other enum, the variants have changed places.
    let has_moved = has(new, old_variant) || has(old, new_variant);
    let kind = if has_moved { Kind::VariantsMoved } else { Kind::Renamed };
    let text =
        format!("{owner} has the variant {} where {} was", new_variant.name(), old_variant.name());
    Err(Difference { text, kind })
}
