//! This module encodes an application's commands, replies, queries and answers with postcard,
//! limits their size, and converts them from and to JSON for people.

use std::any::type_name;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, MAX_VALUE_BYTES};
use crate::hash::StateHash;

pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(32);
    append(value, &mut bytes).map(|()| bytes)
}

/// Appends an encoded value to `bytes`. After an error, `bytes` may contain a part of the value.
pub(crate) fn append<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) -> Result<(), String> {
    postcard::serialize_with_flavor(value, Appending(bytes)).map_err(explain)
}

/// Decodes a value, which must consume all of the bytes. Leftover bytes would mean that the
/// writer's type has a field that this one lacks.
#[inline]
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes).map_err(explain)? {
        (value, []) => Ok(value),
        (_, rest) => Err(format!("{} bytes are left over", rest.len())),
    }
}

/// The error message for a type that needs a self-describing format, which postcard is not.
pub(crate) const NOT_SELF_DESCRIBING: &str = "it needs a self-describing format, as \
    `#[serde(flatten)]`, `untagged`, `tag`, `serde_json::Value` and some decimal types do; use \
    plain structs and enums, or keep the JSON or the decimal in a `String`";

/// Encodes a value, and checks that decoding the result gives the same value. An error message
/// includes the name of the type `T`.
pub(crate) fn encode_checked<T: Serialize + DeserializeOwned>(
    value: &T,
) -> Result<Vec<u8>, String> {
    const ASYMMETRIC: &str = "use no attribute that affects only one direction, such as \
        `skip_serializing` or `deserialize_with`, and put skipped variants last";

    // `T` need not implement `PartialEq`, so the value and its decoded copy are compared by their
    // hashes. Hashing also detects a field that serde leaves out because of `skip_serializing_if`.
    let (hash, skipped_field) = StateHash::with_skipped_field(value);
    let checked = encode(value).and_then(|bytes| match (skipped_field, decode::<T>(&bytes)) {
        (Some(field), _) => Err(format!(
            "postcard stores no field names, so it cannot leave out the field `{field}`; remove \
             its `skip_serializing_if`"
        )),
        (_, Err(reason)) if reason == NOT_SELF_DESCRIBING => Err(reason),
        (_, Err(reason)) => Err(format!("it cannot be read back ({reason}); {ASYMMETRIC}")),
        (_, Ok(copy)) if StateHash::of(&copy).value() == hash.value() => Ok(bytes),
        (_, Ok(_)) => Err(format!("it is read back as another value; {ASYMMETRIC}")),
    });
    checked.map_err(|reason| format!("in `{}`, {reason}", type_name::<T>()))
}

/// Encodes a command or a query, unless it is too large. If `is_suspect`, some values of the type
/// are known to fail a round trip, so this also checks that the value is read back unchanged.
#[inline]
pub(crate) fn encode_request<T>(value: &T, is_suspect: bool) -> Result<Vec<u8>, Error>
where
    T: Serialize + DeserializeOwned,
{
    let bytes = if is_suspect { encode_checked(value) } else { encode(value) };
    let bytes = bytes.map_err(Error::Unsupported)?;
    check_size(&bytes).map(|()| bytes)
}

/// Checks that an encoded command or query can be decoded as a `T`.
pub(crate) fn check_readable<T: DeserializeOwned>(bytes: &[u8]) -> Result<(), Error> {
    decode::<T>(bytes).map(|_| ()).map_err(Error::Unsupported)
}

pub(crate) fn check_size(value: &[u8]) -> Result<(), Error> {
    match value.len() {
        bytes if bytes > MAX_VALUE_BYTES => Err(Error::TooLarge { bytes }),
        _ => Ok(()),
    }
}

/// Converts an error of postcard into a message for the developer of the application.
#[cold]
fn explain(error: postcard::Error) -> String {
    use postcard::Error::{SerializeSeqLengthUnknown, WontImplement};
    match error {
        WontImplement | SerializeSeqLengthUnknown => NOT_SELF_DESCRIBING.to_owned(),
        other => other.to_string(),
    }
}

/// Parses JSON as a command or query of type `T`, and encodes that value with postcard.
pub(crate) fn from_json<T: Serialize + DeserializeOwned>(json: &str) -> Result<Bytes, String> {
    let value: T = serde_json::from_str(json).map_err(|error| error.to_string())?;
    // With `true`, the value is always checked to decode again unchanged.
    encode_request(&value, true).map(Bytes::from).map_err(|error| error.to_string())
}

/// Converts an encoded value to JSON. If that fails, returns a JSON string with the value's size.
pub(crate) fn to_json<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> String {
    let json = decode::<T>(bytes).ok().and_then(|value| serde_json::to_string(&value).ok());
    json.unwrap_or_else(|| format!("\"{} B that are not JSON\"", bytes.len()))
}

/// Makes postcard write to the end of a vector.
struct Appending<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for Appending<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
