//! A [`Value`] is a parameter of a statement, or a column of a result. This module converts it from
//! Rust types, from and to SQLite, and through serde to the application's types.

use bytes::Bytes;
use rusqlite::types::{ToSql, ValueRef};
use serde::de::value::{Error, SeqDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};
use serde::{Deserialize, Serialize};

use super::compatibility;

/// The maximum size of a value or a row, in bytes.
pub(super) const MAX_VALUE_BYTES: usize = 16 << 20;

/// A value of one of SQLite's five storage classes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Value {
    /// `NULL`.
    Null,
    /// An `INTEGER`. Booleans are 0 and 1.
    Integer(i64),
    /// A `REAL`.
    Real(f64),
    /// A `TEXT`.
    Text(String),
    /// A `BLOB`, or a `TEXT` that is not valid UTF-8.
    Blob(Bytes),
}

/// Implements `From<T> for Value` for each listed type `T`, which becomes the given variant.
macro_rules! from {
    ($($variant:ident: $($type:ty),*;)*) => {$($(
        impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Self::$variant(value.into())
            }
        }
    )*)*};
}

from! {
    Integer: bool, i8, i16, i32, i64, u8, u16, u32;
    Real: f32, f64;
    Text: String, &String, &str;
    Blob: Bytes, Vec<u8>;
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Blob(Bytes::copy_from_slice(bytes))
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl Value {
    /// Copies a value out of SQLite. A text that is not valid UTF-8 becomes a blob.
    pub(super) fn of(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) => Self::Real(number),
            ValueRef::Text(text) => str::from_utf8(text).map_or_else(|_| text.into(), Self::from),
            ValueRef::Blob(bytes) => bytes.into(),
        }
    }

    pub(super) fn to_sql(&self) -> impl ToSql {
        compatibility::parameter(self.as_ref())
    }

    pub(super) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Self::Null => ValueRef::Null,
            Self::Integer(number) => ValueRef::Integer(*number),
            Self::Real(number) => ValueRef::Real(*number),
            Self::Text(text) => ValueRef::Text(text.as_bytes()),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }

    /// Returns an upper bound for the size of the encoded value. A tag and a length take at most 5
    /// bytes, and a tag and a number at most 11.
    pub(super) fn encoded_bytes(&self) -> usize {
        match self {
            Self::Text(text) => 5 + text.len(),
            Self::Blob(bytes) => 5 + bytes.len(),
            Self::Null | Self::Integer(_) | Self::Real(_) => 11,
        }
    }
}

/// A serde deserializer for one column of a result.
pub(super) struct Column<'a>(pub(super) &'a Value);

impl<'de> IntoDeserializer<'de> for Column<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Column<'de> {
    type Error = Error;

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct tuple tuple_struct map struct identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Integer(number) => visitor.visit_i64(*number),
            Value::Real(number) => visitor.visit_f64(*number),
            Value::Text(text) => visitor.visit_borrowed_str(text),
            Value::Blob(bytes) => visitor.visit_borrowed_bytes(bytes),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Integer(number) = self.0 else { return self.deserialize_any(visitor) };
        visitor.visit_bool(*number != 0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if *self.0 == Value::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Blob(bytes) = self.0 else { return self.deserialize_any(visitor) };
        SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Value::Text(variant) = self.0 else { return self.deserialize_any(visitor) };
        visitor.visit_enum(variant.as_str().into_deserializer())
    }
}
