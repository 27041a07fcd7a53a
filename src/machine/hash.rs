//! Servers compare hashes of their states to detect a state machine that is not deterministic. This
//! module computes the hash through serde, independently of the order of a `HashMap`. Servers of
//! different releases compare their hashes too, so the hash function must not change.
//!
//! Hashing a large state after every command would be too slow. So each hash comes with its *cost*,
//! which is about the number of values that were hashed, and `LastHash` uses the cost to decide how
//! many commands may pass before the next hash.

use std::any::type_name;
use std::fmt;

use jangada_files::internal::checksum::{self, mix};
use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};

use crate::json_hash;

/// The hashing budget: on average, this many values are hashed per applied command.
const VALUES_PER_COMMAND: u64 = 8;
/// How many bytes of a string cost as much as one value.
const BYTES_PER_VALUE: u64 = 32;

/// The hash of a state, and the cost of computing it. If your state maintains its own checksum,
/// convert that `u64` into a `StateHash`.
///
/// ```
/// use std::collections::HashSet;
///
/// use jangada_machine::StateHash;
///
/// let (up, down): (HashSet<u8>, HashSet<u8>) = ((0..99).collect(), (0..99).rev().collect());
/// assert_eq!(StateHash::of(&up), StateHash::of(&down));
/// assert_ne!(StateHash::of(&vec![1, 2]), StateHash::of(&vec![2, 1]));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateHash {
    value: u64,
    /// How many values were hashed. A string counts one more for each `BYTES_PER_VALUE` bytes.
    cost: u64,
}

impl StateHash {
    /// Hashes the serialized form of a value. The order of elements affects the hash in tuples,
    /// arrays, slices, `Vec` and `VecDeque`. It is ignored in maps, sets and other collections,
    /// where it may be arbitrary.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Self {
        Self::with_skipped_field(value).0
    }

    /// Hashes a value like `of`, and also returns the name of a field that `skip_serializing_if`
    /// has left out, if there is one. postcard cannot read back a value that lacks a field.
    #[inline]
    pub(crate) fn with_skipped_field<T: Serialize + ?Sized>(
        value: &T,
    ) -> (Self, Option<&'static str>) {
        Self::compute(value, false)
    }

    /// Hashes a record of a database. Unlike `of`, this also ignores the order of object members in
    /// strings that contain JSON.
    pub(crate) fn of_record<T: Serialize>(record: &T) -> Self {
        Self::compute(record, true).0
    }

    /// Returns the hash of `value`, and the last field that `skip_serializing_if` has left out. If
    /// `reads_json`, the order of object members in JSON text is ignored.
    #[inline]
    fn compute<T: Serialize + ?Sized>(value: &T, reads_json: bool) -> (Self, Option<&'static str>) {
        let mut hasher = Hasher { hash: Self::from(0), skipped_field: None, reads_json };
        let hash = match value.serialize(&mut hasher) {
            Ok(()) => hasher.hash,
            // Discard the partial hash. The value fails to serialize on every server, but in a
            // `HashMap` each server may have hashed different elements before the failure.
            Err(Failed) => Self::from(0),
        };
        (hash, hasher.skipped_field)
    }

    pub(crate) fn cost(self) -> u64 {
        self.cost
    }

    pub(crate) fn value(self) -> u64 {
        self.value
    }
}

impl From<u64> for StateHash {
    fn from(value: u64) -> Self {
        Self { value, cost: 0 }
    }
}

/// The most recently computed hash of a state. The more a hash costs, the more commands pass before
/// the next hash. For example, with a budget of 8 values per command, a state of 800 values is
/// hashed about once per 100 commands. This schedule depends on the log alone, so all servers hash
/// at the same entries.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct LastHash {
    value: u64,
    /// How many more commands may pass before the hash is computed again.
    owed: u64,
}

impl LastHash {
    /// Records that `commands` more commands were applied. If a new hash is due, this calls `hash`
    /// to compute it. Returns whether it did so.
    pub(crate) fn advance(&mut self, commands: u64, hash: impl FnOnce() -> StateHash) -> bool {
        let is_due = commands > self.owed;
        if is_due {
            let StateHash { value, cost } = hash();
            *self = Self { value, owed: cost / VALUES_PER_COMMAND };
        } else {
            self.owed -= commands;
        }
        is_due
    }

    pub(crate) fn value(self) -> u64 {
        self.value
    }
}

/// A serializer that hashes its input.
struct Hasher {
    /// The hash so far.
    hash: StateHash,
    /// The last field that `skip_serializing_if` has left out.
    skipped_field: Option<&'static str>,
    /// Whether strings that contain JSON are hashed without regard to the order of object members.
    reads_json: bool,
}

/// Hashes a collection regardless of its order: each element is hashed separately, and the hashes
/// are added up.
struct Unordered<'a> {
    hasher: &'a mut Hasher,
    /// The hash before the collection began.
    before: u64,
    /// The sum of the hashes of the elements so far.
    sum: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("the value cannot be serialized")]
struct Failed;

type Hashed = Result<(), Failed>;

impl ser::Error for Failed {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

impl Hasher {
    /// Mixes one value into the hash.
    #[inline]
    fn add(&mut self, word: u64) -> &mut Self {
        self.hash = StateHash { value: mix(self.hash.value, word), cost: self.hash.cost + 1 };
        self
    }

    /// Like `add`, but returns the `Ok` with which a method of `Serializer` ends.
    #[inline]
    fn finish_with(&mut self, word: u64) -> Hashed {
        self.add(word);
        Ok(())
    }

    /// Begins an unordered collection. The hash so far is saved and reset to 0, so that each
    /// element is hashed from the same starting value.
    fn unordered(&mut self) -> Unordered<'_> {
        Unordered { before: std::mem::take(&mut self.hash.value), sum: 0, hasher: self }
    }
}

/// Returns whether the order of this collection is known to be part of its value. serde presents a
/// `HashSet` and a `Vec` in the same way, so only the type's name tells them apart. Unknown types
/// count as unordered, because missing a difference is better than stopping a healthy server.
fn is_ordered<Collection>() -> bool {
    let name = type_name::<Collection>().trim_start_matches('&');
    let path = name.split('<').next().unwrap_or(name);
    name.starts_with('[') || path.ends_with("::Vec") || path.ends_with("::VecDeque")
}

// Implements the methods of `Serializer` for the types that fit into one `u64`.
macro_rules! numbers {
    ($($method:ident: $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Hashed {
            self.finish_with(number as u64)
        }
    )*};
}

impl<'a> Serializer for &'a mut Hasher {
    type Ok = ();
    type Error = Failed;
    type SerializeSeq = Unordered<'a>;
    type SerializeMap = Unordered<'a>;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    numbers!(serialize_bool: bool, serialize_char: char);
    numbers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    numbers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_i128(self, number: i128) -> Hashed {
        self.serialize_u128(number as u128)
    }

    fn serialize_u128(self, number: u128) -> Hashed {
        self.add(number as u64).finish_with((number >> 64) as u64)
    }

    fn serialize_f32(self, number: f32) -> Hashed {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Hashed {
        // Hash all NaNs alike, because different processors produce different bits for a NaN.
        self.finish_with(if number.is_nan() { u64::MAX } else { number.to_bits() })
    }

    fn serialize_str(self, text: &str) -> Hashed {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Hashed {
        self.hash.cost += bytes.len() as u64 / BYTES_PER_VALUE;
        let json = if self.reads_json { json_hash::hash(bytes) } else { None };
        self.finish_with(json.unwrap_or_else(|| checksum::of(bytes)))
    }

    fn serialize_none(self) -> Hashed {
        self.finish_with(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Hashed {
        value.serialize(self.add(1))
    }

    fn serialize_unit(self) -> Hashed {
        self.finish_with(0)
    }

    fn serialize_unit_struct(self, _: &str) -> Hashed {
        self.finish_with(0)
    }

    fn serialize_unit_variant(self, _: &str, variant: u32, _: &str) -> Hashed {
        self.finish_with(variant.into())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Hashed {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        variant: u32,
        _: &str,
        value: &T,
    ) -> Hashed {
        value.serialize(self.add(variant.into()))
    }

    /// Hashes a collection. The standard collections call this method, whose parameter `I` reveals
    /// their type. `serialize_seq` does not learn the type, and so must ignore the order.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Hashed {
        let mut elements = elements.into_iter();
        if is_ordered::<I>() {
            // Put a 1 before each element and a 0 at the end, so that the hash covers the length.
            elements.try_for_each(|element| element.serialize(self.add(1)))?;
            return self.finish_with(0);
        }

        let mut collection = self.unordered();
        for element in elements {
            ser::SerializeSeq::serialize_element(&mut collection, &element)?;
        }
        ser::SerializeSeq::end(collection)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Unordered<'a>, Failed> {
        Ok(self.unordered())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Unordered<'a>, Failed> {
        Ok(self.unordered())
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Failed> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Failed> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        variant: u32,
        _: &str,
        _: usize,
    ) -> Result<Self, Failed> {
        Ok(self.add(variant.into()))
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, Failed> {
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        variant: u32,
        _: &str,
        _: usize,
    ) -> Result<Self, Failed> {
        Ok(self.add(variant.into()))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

// Implements serde's traits for tuples and structs, whose fields are hashed in order. `$name` is
// given for the traits with named fields, which also report the fields that are skipped.
macro_rules! fields {
    ($($trait:ident::$method:ident($($name:ty)?)),*) => {$(
        impl ser::$trait for &mut Hasher {
            type Ok = ();
            type Error = Failed;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Hashed {
                value.serialize(&mut **self)
            }

            $(fn skip_field(&mut self, name: $name) -> Hashed {
                self.skipped_field = Some(name);
                Ok(())
            })?

            fn end(self) -> Hashed {
                Ok(())
            }
        }
    )*};
}

fields!(
    SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(),
    SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(&'static str),
    SerializeStructVariant::serialize_field(&'static str)
);

impl ser::SerializeSeq for Unordered<'_> {
    type Ok = ();
    type Error = Failed;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed {
        value.serialize(&mut *self.hasher)?;
        // Move the element's hash into the sum, and reset the hasher to 0 for the next element.
        let element_hash = std::mem::take(&mut self.hasher.hash.value);
        self.sum = self.sum.wrapping_add(mix(element_hash, 1));
        Ok(())
    }

    fn end(self) -> Hashed {
        self.hasher.hash.value = self.before;
        self.hasher.finish_with(self.sum)
    }
}

impl ser::SerializeMap for Unordered<'_> {
    type Ok = ();
    type Error = Failed;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Hashed {
        // The key stays in the running hash, so that it forms one element with its value.
        key.serialize(&mut *self.hasher)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed {
        ser::SerializeSeq::serialize_element(self, value)
    }

    fn end(self) -> Hashed {
        ser::SerializeSeq::end(self)
    }
}
