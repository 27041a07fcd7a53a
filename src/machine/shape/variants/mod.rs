//! This module walks through a postcard-encoded value without decoding it. It is guided by a
//! `Shape`, which describes the fields and variants of a type as a tree of *parts*. A walk has two
//! uses:
//!
//! - With the shape of an older binary, it shows whether the value has an enum variant that the
//!   older binary could not read.
//! - It finds the real values that are needed to complete a shape. To discover the shape of `Role`
//!   in `(Id, Role)`, the tracer (`trace.rs`) must first supply a valid `Id`. If it cannot make one
//!   up, `Role` stays unknown. A walk through a real tuple then extracts the bytes of its `Id`, for
//!   the tracer's next attempt.

mod kinds;

use super::{Part, Shape};

/// A walk ends at parts that are nested more deeply than this.
const MAX_DEPTH: usize = 256;

/// Why a walk ends early.
enum End {
    /// The value has a variant that the shape lacks.
    UnknownVariant,
    /// The walk cannot tell where the next part ends: the part is unknown or too deeply nested, or
    /// the bytes do not fit the shape.
    Undecodable,
    /// An element of a tuple or of a map entry is unknown. This holds the encoding of the preceding
    /// element.
    UnknownAfter(Vec<u8>),
}

impl Shape {
    /// Returns whether a value, which a newer binary may have encoded, has a variant that this
    /// shape lacks.
    pub fn lacks_variant_of(&self, mut value: &[u8]) -> bool {
        matches!(self.walk(&self.root, &mut value, 0), Err(End::UnknownVariant))
    }

    /// Returns the encoding of the first element in a value that is followed by an unknown part.
    pub(super) fn element_before_unknown(&self, mut value: &[u8]) -> Option<Vec<u8>> {
        match self.walk(&self.root, &mut value, 0) {
            Err(End::UnknownAfter(element)) => Some(element),
            _ => None,
        }
    }

    /// Walks the elements of a tuple or of a map entry. At an unknown element, it returns the
    /// encoding of the preceding one in `End::UnknownAfter`.
    fn walk_elements<'a>(
        &self,
        parts: impl IntoIterator<Item = &'a Part>,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), End> {
        // The bytes from the start of the previous element to the end of the value.
        let mut from_previous = *bytes;
        for part in parts {
            if *part == Part::Unknown {
                let previous_length = from_previous.len() - bytes.len();
                return Err(End::UnknownAfter(from_previous[..previous_length].to_vec()));
            }
            from_previous = *bytes;
            self.walk(part, bytes, depth + 1)?;
        }
        Ok(())
    }

    /// Advances `bytes` past one encoded value of `part`.
    fn walk(&self, part: &Part, bytes: &mut &[u8], depth: usize) -> Result<(), End> {
        let inner = |part, bytes: &mut &[u8]| self.walk(part, bytes, depth + 1);
        match self.resolve(part).0 {
            _ if depth > MAX_DEPTH => Err(End::Undecodable),
            Part::Unknown | Part::Type(_) => Err(End::Undecodable),
            Part::Plain(name) => {
                let length = match &**name {
                    "()" => 0,
                    "bool" | "u8" | "i8" => 1,
                    "f32" => 4,
                    "f64" => 8,
                    "string" | "bytes" | "char" => number(bytes)?,
                    // All other integers are varints, in which each byte but the last has its high
                    // bit set.
                    _ => 1 + bytes.iter().take_while(|byte| **byte >= 0x80).count(),
                };
                bytes.split_off(..length).map(drop).ok_or(End::Undecodable)
            }
            // An option is encoded like a list of at most one element.
            Part::Option(part) | Part::List(part) => {
                (0..count(bytes)?).try_for_each(|_| inner(part, bytes))
            }
            Part::Map(key, value) => (0..count(bytes)?)
                .try_for_each(|_| self.walk_elements([&**key, &**value], bytes, depth)),
            Part::Tuple(parts) => self.walk_elements(parts, bytes, depth),
            Part::Fields(fields) => fields.iter().try_for_each(|field| inner(&field.part, bytes)),
            Part::Variants(all) => {
                let variant = all.get(number(bytes)?).ok_or(End::UnknownVariant)?;
                inner(&variant.part, bytes)
            }
        }
    }
}

/// Reads a varint.
fn number(bytes: &mut &[u8]) -> Result<usize, End> {
    let (number, rest) = postcard::take_from_bytes(bytes).map_err(|_| End::Undecodable)?;
    *bytes = rest;
    Ok(number)
}

/// Reads the length of a collection, capped at the number of remaining bytes so that a huge length
/// cannot cause a huge loop.
///
/// The cap cannot make a walk miss a variant. It shortens a valid collection only if the elements
/// take up no bytes, as in a `Vec<()>`, and such elements contain no variant.
fn count(bytes: &mut &[u8]) -> Result<usize, End> {
    Ok(number(bytes)?.min(bytes.len()))
}
