//! The report of a simulation groups commands and replies by kind, such as `Ack` or `Err(Expired)`.
//! This module finds the kind of an encoded value, and lists all kinds of a type. It works from the
//! type's `Shape`, which describes its fields and variants as a tree of *parts*.
//!
//! The kind of a value depends on its type:
//!
//! - For an enum, an option or a `bool`, it is the variant, such as `Ack`, `None` or `true`. If the
//!   variant's content has one of these types too, its kind is appended, as in `Ok(Some(true))`.
//! - If the whole command or reply is a struct or a tuple, it has the kind of its first field that
//!   is an enum.
//! - The kind of any other value is empty.

use std::collections::BTreeSet;

use super::number;
use crate::shape::{Member, Part, Shape};

/// How deeply the variants in a kind may be nested. Without a limit, an enum that contains itself
/// would have infinitely many kinds.
const MAX_DEPTH: usize = 4;

impl Shape {
    /// Returns all kinds that a value can have.
    pub fn kinds(&self) -> Vec<String> {
        let (_, part) = self.part_with_kind();
        self.kinds_of(part, 0)
    }

    /// Returns the kind of an encoded value.
    pub fn kind_of(&self, mut value: &[u8]) -> String {
        // Skip the bytes of the fields that precede the part that decides the kind.
        let (before, part) = self.part_with_kind();
        match before.iter().try_for_each(|part| self.walk(part, &mut value, 0)) {
            Ok(()) => self.kind_in(part, value, 0),
            Err(_) => String::new(),
        }
    }

    /// Returns the variants, of all enums in this shape, whose names do not occur in `other`. Each
    /// is written like `Status::Dead`.
    pub fn variants_beyond(&self, other: &Self) -> Vec<String> {
        let known: BTreeSet<_> = other.variants().flat_map(|(_, variant)| &variant.names).collect();
        let is_new = |variant: &Member| !variant.names.iter().any(|name| known.contains(name));
        let beyond = self.variants().filter(|(_, variant)| is_new(variant));
        beyond.map(|(owner, variant)| format!("{owner}::{}", variant.names.join("/"))).collect()
    }

    /// Returns each variant of each enum in this shape, together with the name of its enum.
    fn variants(&self) -> impl Iterator<Item = (&str, &Member)> {
        self.types.iter().flat_map(|definition| {
            let variants = if let Part::Variants(all) = &definition.part { &all[..] } else { &[] };
            variants.iter().map(|variant| (&*definition.name, variant))
        })
    }

    /// Finds the part that decides the kind: the first enum among the fields of a struct or a
    /// tuple, or else the whole type. Returns the fields that are encoded before that part, and the
    /// part itself.
    fn part_with_kind(&self) -> (Vec<&Part>, &Part) {
        let mut parts: Vec<_> = match self.resolve(&self.root).0 {
            Part::Fields(fields) => fields.iter().map(|field| &field.part).collect(),
            Part::Tuple(parts) => parts.iter().collect(),
            _ => Vec::new(),
        };
        let first_enum =
            parts.iter().position(|part| matches!(self.resolve(part).0, Part::Variants(_)));
        let Some(position) = first_enum else { return (Vec::new(), &self.root) };
        let part = parts[position];
        parts.truncate(position);
        (parts, part)
    }

    /// Returns the name and the content of each alternative of an enum, an option or a `bool`, in
    /// the order of their tags. Returns `None` for any other part, and at the maximum `depth`.
    fn choices<'a>(&'a self, part: &'a Part, depth: usize) -> Option<Vec<(String, &'a Part)>> {
        let empty = |name: &str| (name.to_owned(), &Part::Unknown);
        match self.resolve(part).0 {
            _ if depth == MAX_DEPTH => None,
            Part::Variants(all) => {
                Some(all.iter().map(|it| (it.names.join("/"), &it.part)).collect())
            }
            Part::Option(content) => Some(vec![empty("None"), ("Some".to_owned(), content)]),
            Part::Plain(name) if name == "bool" => Some(vec![empty("false"), empty("true")]),
            _ => None,
        }
    }

    /// Returns all kinds that a value of `part` can have. `depth` counts the enclosing variants.
    fn kinds_of(&self, part: &Part, depth: usize) -> Vec<String> {
        let Some(choices) = self.choices(part, depth) else { return vec![String::new()] };
        let kinds = choices.into_iter().flat_map(|(name, content)| {
            self.kinds_of(content, depth + 1).into_iter().map(move |inner| nest(&name, &inner))
        });
        kinds.collect()
    }

    /// Returns the kind of the value of `part` whose encoding begins at the start of `value`.
    fn kind_in(&self, part: &Part, mut value: &[u8], depth: usize) -> String {
        let choices = self.choices(part, depth).unwrap_or_default();
        let Ok(tag) = number(&mut value) else { return String::new() };
        let Some((name, content)) = choices.get(tag) else { return String::new() };
        nest(name, &self.kind_in(content, value, depth + 1))
    }
}

/// Combines a variant with the kind of its content, as in `Err(Expired)`.
fn nest(variant: &str, content: &str) -> String {
    if content.is_empty() { variant.to_owned() } else { format!("{variant}({content})") }
}
