//! The tracer finds the shape of a type, which is its fields and variants, by watching what the
//! type's `Deserialize` asks for. Nodes compare shapes to detect incompatible changes between
//! binaries.
//!
//! A *path* leads from the root of the type to one of its parts; each step is the index of a field,
//! a variant or an element. A *probe* is a deserializer that follows one path, records what the
//! type asks for at its end, and gives up with an error. The tracer sends one probe along each
//! path. For example, in `struct Job { id: u64, tags: Vec<String> }`, the path `[]` finds a struct
//! with two fields, `[1]` finds a list, and `[1, 0]` finds a string.
//!
//! A probe never has to build a whole value, because it selects a struct's field by name. So a
//! field that validates its input, such as a date, does not hide the fields after it.
//!
//! Tuples are the exception, because their elements are read in order. To reach `Role` in
//! `(Id, Role)`, a probe must first *supply* a value that `Id` accepts. It tries made-up *samples*,
//! and then *examples*, which are real encoded values.

use std::any::type_name;
use std::hash::{DefaultHasher, Hash, Hasher};

use jangada_engine::internal::catch_panics;
use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

use super::sample::{SAMPLES, Sample};
use super::{Definition, Member, Part, Shape};

/// Parts that are nested more deeply than this are recorded as unknown.
const MAX_DEPTH: usize = 64;
/// serde presents an array as a tuple. A tuple longer than this is taken to be an array, and only
/// its first element is traced.
const MAX_TUPLE: usize = 16;

/// The names of a struct's fields or of an enum's variants, including their aliases.
type Names = &'static [&'static str];

/// What a probe finds at the end of its path.
#[derive(Clone, Copy)]
enum Found {
    Plain(&'static str),
    Option,
    List,
    Map,
    Tuple(usize),
    Fields(Names),
    Variants(Names),
    /// A newtype, or the content of a variant with one value.
    Wrapper,
}

/// What a probe records on its way.
#[derive(Default)]
struct Notes {
    /// What is at the end of the path, or `None` if the probe did not get there.
    found: Option<Found>,
    /// The name of the struct or enum that was found, and the type name of its serde visitor. Two
    /// types may have the same name, so the tracer tells them apart by their visitors.
    named: Option<(&'static str, &'static str)>,
    /// An ID of the last field or variant on the path. The name and all aliases of one field or
    /// variant give the same ID.
    member: Option<u64>,
    /// How many of the tuple elements that the probe has supplied were accepted.
    accepted: usize,
    /// Whether the type has rejected the value that was supplied after the accepted ones.
    is_refused: bool,
}

/// The state of tracing one type.
struct Tracer<'a> {
    /// Runs the traced type's `Deserialize` on a probe.
    deserialize: fn(Probe<'_>),
    examples: &'a [Vec<u8>],
    /// Whether hand-written code gets no sample, because it might panic.
    is_cautious: bool,
    /// The type name of the visitor of each definition in `types`, at the same index.
    visitors: Vec<&'static str>,
    types: Vec<Definition>,
}

impl Shape {
    /// Traces a type. The `examples` are encoded values, for elements that accept no sample.
    pub(crate) fn of<T: DeserializeOwned>(examples: &[Vec<u8>]) -> Self {
        Self::traced::<T>(examples, cfg!(panic = "abort"))
    }

    /// Traces a type. `is_cautious` is for a binary in which a panic aborts the process. A
    /// hand-written `Deserialize` then gets no sample, because it might panic on it. Examples are
    /// not used either: they are untyped bytes, so one may be offered to a type that it does not
    /// belong to.
    pub(super) fn traced<T: DeserializeOwned>(examples: &[Vec<u8>], is_cautious: bool) -> Self {
        let examples = if is_cautious { &[] } else { examples };
        let deserialize = |probe: Probe<'_>| drop(T::deserialize(probe));
        let mut tracer =
            Tracer { deserialize, examples, is_cautious, visitors: Vec::new(), types: Vec::new() };
        let (root, _) = tracer.trace(&[]);
        Self { root, types: tracer.types }
    }
}

impl Tracer<'_> {
    /// Sends a probe along `path`, and returns what it has recorded. If the type rejects a supplied
    /// element, this retries with the next sample or example for that element, until none is left.
    fn probe(&self, path: &[usize]) -> Notes {
        let examples = self.examples;
        let is_cautious = self.is_cautious;
        // For each element that must be supplied, the number of the sample or example to try.
        let mut choices = Vec::new();
        loop {
            let mut notes = Notes::default();
            let probe = Probe { path, choices: &choices, examples, is_cautious, notes: &mut notes };
            // A type that unwraps its errors may panic on a sample. That is expected, so `true`
            // keeps the panic from being printed.
            catch_panics(true, || (self.deserialize)(probe));
            if !notes.is_refused {
                return notes;
            }

            // Keep the choices that were accepted, and advance the one that was rejected. For
            // example, if two elements were accepted, the rejected one is at position 2.
            let rejected = notes.accepted;
            choices.resize(rejected + 1, 0);
            choices[rejected] += 1;
            let has_tried_all = choices[rejected] == SAMPLES + examples.len();
            if has_tried_all {
                return notes;
            }
        }
    }

    /// Traces the part at the end of `path`, with all its children. Also returns the ID of the
    /// path's last field or variant, by which `members` recognizes aliases.
    fn trace(&mut self, path: &[usize]) -> (Part, Option<u64>) {
        if path.len() > MAX_DEPTH {
            return (Part::Unknown, None);
        }
        let Notes { found: Some(found), named, member, .. } = self.probe(path) else {
            return (Part::Unknown, None);
        };
        let Some((name, visitor)) = named else { return (self.enter(found, path), member) };

        // A struct or enum is traced only once. It is registered before its parts are traced, which
        // ends the recursion of a recursive type.
        if let Some(index) = self.visitors.iter().position(|known| *known == visitor) {
            return (Part::Type(index), member);
        }
        let index = self.types.len();
        self.visitors.push(visitor);
        self.types.push(Definition { name: name.to_owned(), part: Part::Unknown });
        self.types[index].part = self.enter(found, path);
        (Part::Type(index), member)
    }

    /// Traces the children of what was found at `path`, and returns the complete part.
    fn enter(&mut self, found: Found, path: &[usize]) -> Part {
        let mut child = |step| self.trace(&[path, &[step]].concat()).0;
        match found {
            Found::Plain(name) => Part::Plain(name.to_owned()),
            Found::Option => Part::Option(child(0).into()),
            Found::List => Part::List(child(0).into()),
            Found::Map => Part::Map(child(0).into(), child(1).into()),
            Found::Tuple(length @ ..=MAX_TUPLE) => Part::Tuple((0..length).map(child).collect()),
            Found::Tuple(length) => Part::Tuple(vec![child(0); length]),
            Found::Wrapper => child(0),
            Found::Variants(names) => Part::Variants(self.members(names, path)),
            Found::Fields(names) => {
                let mut fields = self.members(names, path);
                // Drop the `Since` and `Before` fields that this version does not store. They
                // appear as empty tuples.
                fields.retain(|field| field.part != Part::Tuple(Vec::new()));
                Part::Fields(fields)
            }
        }
    }

    /// Traces the fields or variants with these names. serde lists the aliases of a member beside
    /// its name, so neighbours that lead to the same member are merged.
    fn members(&mut self, names: Names, path: &[usize]) -> Vec<Member> {
        let mut members = Vec::<Member>::new();
        let mut previous_id = None;
        for (step, name) in names.iter().enumerate() {
            let (part, member_id) = self.trace(&[path, &[step]].concat());
            let is_alias = member_id.is_some() && member_id == previous_id;
            match members.last_mut() {
                Some(last) if is_alias => {
                    last.names.push((*name).to_owned());
                }
                _ => members.push(Member { names: vec![(*name).to_owned()], part }),
            }
            previous_id = member_id;
        }
        members
    }
}

/// A deserializer that follows a path. Each step is the index of a field, a variant or an element.
struct Probe<'a> {
    path: &'a [usize],
    /// Which value to try for each tuple element that the probe must supply on its way, in order. A
    /// choice below `SAMPLES` is the number of a sample, and the following ones select the
    /// examples. An element beyond the end of this list gets sample 0.
    choices: &'a [usize],
    examples: &'a [Vec<u8>],
    is_cautious: bool,
    notes: &'a mut Notes,
}

/// Returns the error with which a probe ends the deserialization.
fn give_up<T>() -> Result<T, Error> {
    // The tracer discards this error. Its text is seen only in the panic of a hand-written
    // `Deserialize` that unwraps it, so it addresses the author of that code.
    Err(Error::custom(
        "jangada learns the shape of a type by letting its `Deserialize` fail; \
         return this error with `?` instead of unwrapping it",
    ))
}

impl<'de> Probe<'de> {
    /// Takes one step along the path. If the path ends here, this records `found` and fails, which
    /// ends the probe. Otherwise it returns the next step, and the probe for the rest of the path.
    fn step(self, found: Found) -> Result<(usize, Self), Error> {
        let Some((step, path)) = self.path.split_first() else {
            self.notes.found = Some(found);
            return give_up();
        };
        Ok((*step, Self { path, ..self }))
    }

    /// Supplies a value for an element that precedes the next step of the path.
    fn supply<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        let choice = self.choices.get(self.notes.accepted).copied().unwrap_or(0);

        // Set the flag in advance, so that it stays set if the type returns an error or panics.
        self.notes.is_refused = true;
        let value = if choice < SAMPLES {
            Sample::new(choice, self.is_cautious).give_to(seed)?
        } else {
            let example = &self.examples[choice - SAMPLES];
            let mut deserializer = postcard::Deserializer::from_bytes(example);
            seed.deserialize(&mut deserializer).map_err(Error::custom)?
        };
        self.notes.accepted += 1;
        self.notes.is_refused = false;
        Ok(value)
    }

    /// Records the name of a struct or enum, if the path ends here. `V` is the type's visitor.
    fn named<V>(self, name: &'static str) -> Self {
        if self.path.is_empty() {
            self.notes.named = Some((name, type_name::<V>()));
        }
        self
    }

    /// Steps into a list or a tuple. The path's next step is the number of elements to supply
    /// before the probe continues.
    fn elements<V: Visitor<'de>>(self, found: Found, visitor: V) -> Result<V::Value, Error> {
        let (before, probe) = self.step(found)?;
        visitor.visit_seq(Elements { before, probe: Some(probe) })
    }

    /// Steps into a struct. It is presented as a map with only the field that the path selects, so
    /// no other field needs a value.
    fn fields<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Error> {
        let (step, probe) = self.step(Found::Fields(names))?;
        visitor.visit_map(Named { name: names.get(step).unwrap_or(&""), probe: Some(probe) })
    }
}

// Implements the methods of `Deserializer` for the types without children, at which a path ends.
macro_rules! plain {
    ($($method:ident: $name:literal),*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.step(Found::Plain($name)).and_then(|_| give_up())
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'de> {
    type Error = Error;

    plain!(deserialize_bool: "bool", deserialize_char: "char", deserialize_unit: "()");
    plain!(deserialize_i8: "i8", deserialize_i16: "i16", deserialize_i32: "i32");
    plain!(deserialize_u8: "u8", deserialize_u16: "u16", deserialize_u32: "u32");
    plain!(deserialize_i64: "i64", deserialize_i128: "i128", deserialize_f32: "f32");
    plain!(deserialize_u64: "u64", deserialize_u128: "u128", deserialize_f64: "f64");
    plain!(deserialize_str: "string", deserialize_string: "string");
    plain!(deserialize_bytes: "bytes", deserialize_byte_buf: "bytes");
    serde::forward_to_deserialize_any!(identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        give_up()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (_, probe) = self.step(Found::Option)?;
        visitor.visit_some(probe)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (_, probe) = self.named::<V>(name).step(Found::Wrapper)?;
        visitor.visit_newtype_struct(probe)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.elements(Found::List, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.elements(Found::Tuple(length), visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.named::<V>(name).elements(Found::Tuple(length), visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (before, probe) = self.step(Found::Map)?;
        visitor.visit_map(Elements { before, probe: Some(probe) })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.named::<V>(name).fields(fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (step, probe) = self.named::<V>(name).step(Found::Variants(variants))?;
        visitor.visit_enum(Named { name: variants.get(step).unwrap_or(&""), probe: Some(probe) })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> de::VariantAccess<'de> for Probe<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.step(Found::Plain("()")).and_then(|_| give_up())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        let (_, probe) = self.step(Found::Wrapper)?;
        seed.deserialize(probe)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.elements(Found::Tuple(length), visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.fields(fields, visitor)
    }
}

/// Leads a probe to one element of a list, a tuple or a map entry. It supplies values for the
/// elements before that target, and then deserializes the target from the probe. A map entry counts
/// as two elements: its key and its value.
struct Elements<'a> {
    /// How many elements remain to be supplied. In a map, 0 selects the key, and 1 the value.
    before: usize,
    /// The probe, until it has been passed on.
    probe: Option<Probe<'a>>,
}

impl<'de> Elements<'de> {
    fn next<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        if self.before == 0 {
            // This is the element that the path leads to.
            let Some(probe) = self.probe.take() else { return give_up() };
            return seed.deserialize(probe);
        }
        let Some(probe) = &mut self.probe else { return give_up() };
        self.before -= 1;
        probe.supply(seed)
    }
}

impl<'de> de::SeqAccess<'de> for Elements<'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        self.next(seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Elements<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next(seed).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        self.next(seed)
    }

    /// Passes the probe directly to the key or to the value, whichever the path selects. The
    /// standard maps call this method to get both at once, so their values can be traced without
    /// supplying a valid key.
    fn next_entry_seed<K: DeserializeSeed<'de>, T: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: T,
    ) -> Result<Option<(K::Value, T::Value)>, Error> {
        let leads_to_key = self.before == 0;
        // Make `next` pass the probe on at once.
        self.before = 0;
        if leads_to_key {
            self.next(key)?;
        } else {
            self.next(value)?;
        }
        give_up()
    }
}

/// Supplies the name of a field or a variant, and then passes the probe on to its content.
struct Named<'a> {
    name: &'static str,
    probe: Option<Probe<'a>>,
}

impl Named<'_> {
    /// Gives the name to the type. If the path ends at this field or variant, this also records its
    /// ID in `Notes::member`.
    fn identify<'de, K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<K::Value, Error> {
        let identifier = seed.deserialize(StrDeserializer::<Error>::new(self.name))?;
        // Derived code parses a name into a variant of the enum `__Field`. All aliases of a member
        // give the same variant, so its discriminant identifies the member.
        if let Some(probe) = &mut self.probe
            && probe.path.is_empty()
            && type_name::<K::Value>().ends_with("__Field")
        {
            let mut hasher = DefaultHasher::new();
            std::mem::discriminant(&identifier).hash(&mut hasher);
            probe.notes.member = Some(hasher.finish());
        }
        Ok(identifier)
    }
}

impl<'de> de::MapAccess<'de> for Named<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.identify(seed).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        let Some(probe) = self.probe.take() else { return give_up() };
        seed.deserialize(probe)
    }
}

impl<'de> de::EnumAccess<'de> for Named<'de> {
    type Error = Error;
    type Variant = Probe<'de>;

    fn variant_seed<K: DeserializeSeed<'de>>(
        mut self,
        seed: K,
    ) -> Result<(K::Value, Probe<'de>), Error> {
        let identifier = self.identify(seed)?;
        let Some(probe) = self.probe else { return give_up() };
        Ok((identifier, probe))
    }
}
