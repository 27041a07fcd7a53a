//! This module walks through a postcard-encoded value, guided by a shape. That shows whether an
//! older binary could read the value, and whether it contains a part that tracing has not reached.

mod kinds;

use super::{Part, Shape};

/// A walk ends at parts that are nested more deeply than this.
const MAX_DEPTH: usize = 256;

/// Why a walk ends early.
enum End {
    /// The value has a variant that the shape lacks.
    UnknownVariant,
    /// The shape does not say how long the next part is.
    Lost,
    /// The length of the next part is unknown, and that part follows an element with this encoding.
    LostBehind(Vec<u8>),
}

impl Shape {
    /// Whether a value, which a newer binary may have encoded, has a variant that this shape lacks.
    pub fn lacks_variant_of(&self, mut value: &[u8]) -> bool {
        matches!(self.walk(&self.root, &mut value, 0), Err(End::UnknownVariant))
    }

    /// Returns the encoding of the first element in a value that is followed by an unknown part.
    pub(super) fn element_before_unknown(&self, mut value: &[u8]) -> Option<Vec<u8>> {
        match self.walk(&self.root, &mut value, 0) {
            Err(End::LostBehind(element)) => Some(element),
            _ => None,
        }
    }

    /// Walks the elements of a tuple or of a map entry. At an unknown element, it returns the
    /// encoding of the preceding one in `End::LostBehind`.
    fn walk_elements<'a>(
        &self,
        parts: impl IntoIterator<Item = &'a Part>,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), End> {
        let mut previous = *bytes;
        parts.into_iter().try_for_each(|part| {
            if *part == Part::Unknown {
                return Err(End::LostBehind(previous[..previous.len() - bytes.len()].to_vec()));
            }
            previous = *bytes;
            self.walk(part, bytes, depth + 1)
        })
    }

    /// Advances `bytes` past one encoded value of `part`.
    fn walk(&self, part: &Part, bytes: &mut &[u8], depth: usize) -> Result<(), End> {
        let inner = |part, bytes: &mut &[u8]| self.walk(part, bytes, depth + 1);
        match self.resolve(part).0 {
            _ if depth > MAX_DEPTH => Err(End::Lost),
            Part::Unknown | Part::Type(_) => Err(End::Lost),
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
                bytes.split_off(..length).map(drop).ok_or(End::Lost)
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
    let (number, rest) = postcard::take_from_bytes(bytes).map_err(|_| End::Lost)?;
    *bytes = rest;
    Ok(number)
}

/// Reads the length of a collection, capped at the number of remaining bytes. If there are more
/// elements than bytes, they are empty and contain no variant.
fn count(bytes: &mut &[u8]) -> Result<usize, End> {
    Ok(number(bytes)?.min(bytes.len()))
}
