//! This module makes up values of any type, through a deserializer called [`Sample`]. It has two
//! uses:
//!
//! - **Tracing a type**, which discovers its fields and variants. To reach an element of a tuple,
//!   the tracer has to supply the elements before it. A type may validate its input, so there are
//!   several numbered samples to try.
//! - **Checking that a type survives a round trip.** With [`Dice`], every part of a sample is
//!   chosen pseudo-randomly.
//!
//! A hand-written `Deserialize` may panic on a sample. In a binary with `panic = "abort"`, that
//! would end the process, so there the sample is *cautious*: it gives values only to serde's own
//! code and to derived code, both of which return errors instead.

use std::any::type_name;
use std::cell::{Cell, RefCell};

use jangada_files::internal::checksum::mix;
use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeSeed, Deserializer, Error as _, Visitor};

/// Strings that common validating types accept, such as dates, URLs and UUIDs.
const TEXTS: [&str; 9] = [
    "1",
    "a",
    "2000-01-01T00:00:00Z",
    "2000-01-01T00:00:00",
    "2000-01-01",
    "http://a.example/",
    "00000000-0000-0000-0000-000000000000",
    "1.0.0",
    "a@a.example",
];
/// The lengths of byte strings to try: those of common IDs, keys and hashes.
const BYTES: [usize; 4] = [16, 32, 20, 12];
/// How many numbered samples there are: one for each of the `TEXTS`.
pub(super) const SAMPLES: usize = TEXTS.len();
/// The deepest nesting of a sample. Without a limit, the sample of a recursive enum might never
/// end.
const MAX_DEPTH: usize = 16;

/// From this nesting depth on, options and collections are empty.
const MAX_FILLED_DEPTH: usize = 12;

/// The pseudo-random choices of a sample. They are recorded, so that a sample which a type refuses
/// can be tried again with only its last choice changed.
#[derive(Default)]
pub(super) struct Dice {
    /// The random numbers of the current sample.
    rolls: RefCell<Vec<u64>>,
    /// How many of the `rolls` the current attempt has used.
    used: Cell<usize>,
    /// How many random numbers were ever generated. It seeds the next one.
    count: Cell<u64>,
    /// Whether some fields of structs are left out, so that they get their `#[serde(default)]`.
    pub(super) omits_fields: Cell<bool>,
    /// A value to favor for the numeric fields of a sample. If it is set, about half of those
    /// fields get it. All other numeric fields get 0 or 1.
    pub(super) favorite: Cell<Option<i64>>,
    /// Set when a type asks for a self-describing format: the name of the struct or enum that
    /// contains the type, and the name of the type.
    pub(super) self_describing: Cell<Option<(&'static str, &'static str)>>,
}

impl Dice {
    /// Returns a number below `sides`. It replays the next recorded roll, or else records a new
    /// one.
    fn roll(&self, sides: usize) -> usize {
        let rolls = &mut *self.rolls.borrow_mut();
        let position = self.used.get();
        self.used.set(position + 1);
        if position == rolls.len() {
            // Generate a new number by hashing a counter.
            let count = self.count.get();
            self.count.set(count + 1);
            rolls.push(mix(mix(count, 1), 2) >> 32);
        }
        // `sides` is 0 for an enum without variants.
        (rolls[position] as usize).checked_rem(sides).unwrap_or(0)
    }

    /// Prepares an attempt that repeats the previous one, except for its last roll.
    pub(super) fn retry_last(&self) {
        let kept_rolls = self.used.get().saturating_sub(1);
        self.rolls.borrow_mut().truncate(kept_rolls);
        self.used.set(0);
    }

    /// Forgets all rolls, so that the next attempt makes a new sample.
    pub(super) fn begin_anew(&self) {
        self.rolls.borrow_mut().clear();
        self.used.set(0);
    }
}

/// A deserializer that produces a small value of any type.
#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    /// Selects one of the `SAMPLES` fixed samples. It matters only if `dice` is `None`.
    number: usize,
    dice: Option<&'a Dice>,
    depth: usize,
    /// Whether hand-written code gets an error instead of a value, because it might panic.
    is_cautious: bool,
    /// The name of the type that is being deserialized.
    receiver: &'static str,
    /// The name of the struct or enum that contains the type that is being deserialized.
    owner: &'static str,
}

impl<'a> Sample<'a> {
    /// Returns the fixed sample with this number, which is below `SAMPLES`.
    pub(super) fn new(number: usize, is_cautious: bool) -> Self {
        Self { number, dice: None, depth: 0, is_cautious, receiver: "", owner: "" }
    }

    /// Returns a sample whose parts are chosen by `dice`.
    pub(super) fn rolled(dice: &'a Dice) -> Self {
        Self { dice: Some(dice), ..Self::new(0, cfg!(panic = "abort")) }
    }

    /// Returns a random number below `sides` if the sample has dice, and `fixed` otherwise.
    fn choose(self, sides: usize, fixed: usize) -> usize {
        self.dice.map_or(fixed, |dice| dice.roll(sides))
    }

    /// Returns the value for a number. With dice, that is 0, 1 or the dice's favorite. Without
    /// dice, it is `fixed`.
    fn integer(self, fixed: usize) -> i64 {
        let favorite = self.dice.and_then(|dice| dice.favorite.get());
        match favorite {
            Some(favorite) if self.choose(2, 0) == 1 => favorite,
            _ => self.choose(2, fixed) as i64,
        }
    }

    /// Returns how many elements an option or a collection gets. With dice, that is 1 in three of
    /// four cases, and otherwise 0. Without dice, it is always 0.
    fn length(self) -> usize {
        if self.depth < MAX_FILLED_DEPTH { self.choose(4, 0).min(1) } else { 0 }
    }

    /// Deserializes a value for `seed` from this sample.
    pub(super) fn give_to<'de, T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(Self { receiver: type_name::<T::Value>(), ..self })
    }

    /// Decides whether `visitor` may be given a value. Returns the visitor if so, and an error if
    /// the sample is cautious and hand-written code would see the value. That happens in two cases:
    ///
    /// - The visitor itself is hand-written, rather than serde's own or derived.
    /// - The visitor's result is converted afterwards, as with `#[serde(try_from)]`. The visitor
    ///   then produces another type than `receiver`, the type that is being deserialized.
    fn admit<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V, Error> {
        let name = type_name::<V>();
        let is_from_serde = name.trim_start_matches('<').starts_with("serde_core::de::impls::");
        let is_converted = type_name::<V::Value>() != self.receiver;
        // serde's derive names each visitor that it generates `__Visitor`.
        let is_safe = !is_converted && (is_from_serde || name.contains("::__Visitor"));
        if self.is_cautious && !is_safe {
            return Err(Error::custom("it may panic"));
        }
        Ok(visitor)
    }

    /// Returns the sample for a value that is nested in the current one.
    fn deeper(self) -> Result<Self, Error> {
        if self.depth >= MAX_DEPTH {
            return Err(Error::custom("the type is nested too deeply to generate a sample value"));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    /// Gives the visitor a sequence of `left` elements.
    fn repeated<'de, V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        self.admit(visitor)?.visit_seq(Repeated { sample: self.deeper()?, left, omits: false })
    }

    /// Gives the visitor the `left` fields of a struct. The dice may leave some of them out.
    fn fields<'de, V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        let omits = self.dice.is_some_and(|dice| dice.omits_fields.get());
        self.admit(visitor)?.visit_seq(Repeated { sample: self.deeper()?, left, omits })
    }
}

// Implements the methods of `Deserializer` that always produce the same value.
macro_rules! constant {
    ($($method:ident: $visit:ident($($value:expr)?)),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.admit(visitor)?.$visit($($value)?)
        }
    )*};
}

// Implements the methods of `Deserializer` for integers. Without dice, an integer is 1, except that
// it is 0 in the sample whose `number` is 1. So a type that rejects one value is offered the other.
macro_rules! integers {
    ($($method:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let visitor = self.admit(visitor)?;
            let number = self.integer((self.number != 1).into());
            match u8::try_from(number) {
                Ok(small) => visitor.visit_u8(small),
                Err(_) => visitor.visit_i64(number),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Sample<'_> {
    type Error = Error;

    constant!(deserialize_char: visit_char('a'), deserialize_unit: visit_unit());
    constant!(deserialize_i128: visit_i128(1), deserialize_u128: visit_u128(1));
    integers!(deserialize_i8, deserialize_i16, deserialize_i32, deserialize_i64);
    integers!(deserialize_u8, deserialize_u16, deserialize_u32, deserialize_u64);
    serde::forward_to_deserialize_any!(identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // Only a self-describing format, such as JSON, supports this method; postcard does not.
        // Without dice, the sample serves tracing, which just needs some value. With dice, it
        // serves the check of round trips, which must report the type that has called this method.
        let Some(dice) = self.dice else { return self.deserialize_u8(visitor) };
        dice.self_describing.set(Some((self.owner, self.receiver)));
        Err(Error::custom("postcard is not self-describing"))
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.admit(visitor)?.visit_f32(self.integer(1) as f32)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.admit(visitor)?.visit_f64(self.integer(1) as f64)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.admit(visitor)?.visit_bool(self.choose(2, 0) == 1)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.length() {
            0 => self.admit(visitor)?.visit_none(),
            _ => self.admit(visitor)?.visit_some(self.deeper()?),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // The two rolls beyond the end of `TEXTS` give the empty string.
        let text = TEXTS.get(self.choose(SAMPLES + 2, self.number));
        self.admit(visitor)?.visit_borrowed_str(text.unwrap_or(&""))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // The roll beyond the end of `BYTES` gives the length 0.
        let length = BYTES.get(self.choose(BYTES.len() + 1, self.number % BYTES.len()));
        self.admit(visitor)?.visit_borrowed_bytes(&[1; 32][..*length.unwrap_or(&0)])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.admit(visitor)?.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.is_cautious {
            // Present the newtype as a sequence of one element, which derived code also accepts.
            // The element then passes through `give_to`, which records the name of the inner type
            // for `admit`. `visit_newtype_struct` would not reveal that name.
            self.repeated(1, visitor)
        } else {
            visitor.visit_newtype_struct(self.deeper()?)
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.repeated(self.length(), visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.repeated(length, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.repeated(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let visitor = self.admit(visitor)?;
        visitor.visit_map(Repeated { sample: self.deeper()?, left: self.length(), omits: false })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        owner: &'static str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        Self { owner, ..self }.fields(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        owner: &'static str,
        variants: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let fixed = self.number.checked_rem(variants.len()).unwrap_or(0);
        let variant = self.choose(variants.len(), fixed) as u32;
        self.admit(visitor)?.visit_enum(Variant(variant, Self { owner, ..self.deeper()? }))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Supplies the elements of a sequence or a map, or the fields of a struct.
struct Repeated<'a> {
    sample: Sample<'a>,
    /// The number of remaining elements.
    left: usize,
    /// Whether to leave out a quarter of the elements, at random.
    omits: bool,
}

impl<'de> de::SeqAccess<'de> for Repeated<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        if self.omits && self.sample.choose(4, 1) == 0 {
            return Ok(None);
        }
        self.sample.give_to(seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Repeated<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        self.sample.give_to(seed)
    }
}

/// Supplies the variant with this index, and then a sample as its content.
struct Variant<'a>(u32, Sample<'a>);

impl<'a, 'de> de::EnumAccess<'de> for Variant<'a> {
    type Error = Error;
    type Variant = Sample<'a>;

    fn variant_seed<K: DeserializeSeed<'de>>(
        self,
        seed: K,
    ) -> Result<(K::Value, Sample<'a>), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.0))?, self.1))
    }
}

impl<'de> de::VariantAccess<'de> for Sample<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        self.give_to(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.repeated(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.fields(fields.len(), visitor)
    }
}
