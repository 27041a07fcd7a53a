//! Converts the attributes of a file to and from the JSON of responses and the query parameters of
//! requests.
//!
//! Requests send attributes as query parameters, and not as headers. A server that is too old to
//! know attributes refuses unknown parameters, whereas it would ignore unknown headers and silently
//! store the file without its attributes.
//!
//! Normally each attribute has its own parameter, such as `mode=0644`. Two more parameters make it
//! possible to send all attributes that the file store accepts:
//!
//! - `raw_type` replaces `type` for a content type that is not a valid media type.
//! - `packed` holds all attributes in a compact encoding, if the URL would otherwise be too long.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jangada_files::{Attributes, Timestamp};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::encode;

/// The response header with a file's modification time, including fractions of a second.
pub const MODIFIED: &str = "x-jangada-modified";
/// The response header with a file's mode, in octal.
pub const MODE: &str = "x-jangada-mode";
/// The prefix of the response headers with user metadata.
pub const META: &str = "x-jangada-meta-";
/// The response header with the number of parts of a file from a multipart upload. It is 0 after an
/// append to such a file.
///
/// If the server does not know a file's hash, it always sends this header. So if a response has no
/// hash, this header tells the client that the hash is really unknown, and not stripped by a proxy.
pub const PARTS: &str = "x-jangada-parts";
/// The most bytes that the separate attribute parameters may take in a URL. Above this limit, the
/// attributes are sent as `packed`. A server reads at most 32 KiB of URL and headers, and the
/// remaining 8 KiB are enough for the longest file names and the headers.
const MAX_QUERY: usize = 24 << 10;

/// What a file has besides its name and its content.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AttributeFields {
    /// The time of its last change (RFC 3339). Missing if it was stored below feature level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    modified: Option<String>,
    /// Its Unix permissions, in octal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    /// Its media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// User metadata.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    /// Other headers that the S3 port sends with it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    s3_headers: BTreeMap<String, String>,
    /// Its ETag at the S3 port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    s3_etag: Option<String>,
    /// Its checksum at the S3 port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    s3_checksum: Option<String>,
}

/// Writes attributes as [`AttributeFields`], for `#[serde(with)]`.
pub fn serialize<S: Serializer>(attributes: &Attributes, to: S) -> Result<S::Ok, S::Error> {
    let Attributes { modified, mode, content_type, headers, metadata, etag, checksum, .. } =
        attributes.clone();
    let fields = AttributeFields {
        modified: modified.map(format_time),
        mode: mode.map(format_mode),
        content_type,
        metadata,
        s3_headers: headers,
        s3_etag: etag,
        s3_checksum: checksum,
    };
    fields.serialize(to)
}

/// Reads attributes from [`AttributeFields`], for `#[serde(with)]`.
pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Attributes, D::Error> {
    let fields = AttributeFields::deserialize(from)?;
    let mut attributes = Attributes::default();
    let modified = fields.modified.as_deref().map(parse_time).transpose();
    attributes.modified = modified.map_err(de::Error::custom)?;
    let mode = fields.mode.as_deref().map(parse_mode).transpose();
    attributes.mode = mode.map_err(de::Error::custom)?;
    attributes.content_type = fields.content_type;
    attributes.metadata = fields.metadata;
    attributes.etag = fields.s3_etag;
    attributes.checksum = fields.s3_checksum;
    attributes.headers = fields.s3_headers;
    Ok(attributes)
}

/// Returns the query parameters that give a file these attributes, not yet percent-encoded. If
/// separate parameters would be too long, all attributes go into the single parameter `packed`.
pub fn to_parameters(attributes: &Attributes) -> Vec<(String, String)> {
    let separate = separate_parameters(attributes);
    if fit_into_a_url(&separate) {
        return separate;
    }
    let packed = postcard::to_stdvec(attributes).expect("invariant: attributes serialize");
    vec![("packed".to_owned(), BASE64.encode(packed))]
}

/// Returns the part of `attributes` that can be sent to a server which knows neither `raw_type` nor
/// `packed`. That drops a malformed content type, and the S3 headers if the URL would be too long.
pub(crate) fn for_older_server(attributes: &Attributes) -> Attributes {
    let mut supported = attributes.clone();
    supported.content_type =
        supported.content_type.filter(|content_type| is_well_formed(content_type));
    if !fit_into_a_url(&separate_parameters(&supported)) {
        supported.headers.clear();
    }
    supported
}

fn fit_into_a_url(parameters: &[(String, String)]) -> bool {
    // Each parameter takes 2 more bytes, for its `=` and `&`.
    let length = |(name, value): &(String, String)| encode(name).len() + encode(value).len() + 2;
    parameters.iter().map(length).sum::<usize>() <= MAX_QUERY
}

/// Returns whether the parameter `type` accepts this content type unchanged. S3 and native clients
/// can store any text as a content type, and such a text must be sent as `raw_type`.
fn is_well_formed(content_type: &str) -> bool {
    // Tests can switch on this known bug, to check that they detect it.
    if is_on(Bug::RestoreRefusesOddType) {
        return true;
    }
    parse_type(content_type).is_ok_and(|parsed| parsed == content_type)
}

/// Returns one query parameter, as a name and a value, for each attribute that is set.
fn separate_parameters(attributes: &Attributes) -> Vec<(String, String)> {
    let is_type_valid = attributes.content_type.as_deref().is_none_or(is_well_formed);
    let type_parameter = if is_type_valid { "type" } else { "raw_type" };
    let fields = [
        ("modified", attributes.modified.map(format_time)),
        ("mode", attributes.mode.map(format_mode)),
        (type_parameter, attributes.content_type.clone()),
        ("s3_etag", attributes.etag.clone()),
        ("s3_checksum", attributes.checksum.clone()),
    ];
    let set_fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));

    // Each entry of a map becomes a parameter such as `meta.colour=red`.
    let maps = [("meta", &attributes.metadata), ("s3_header", &attributes.headers)];
    let entries = maps.into_iter().flat_map(|(kind, map)| {
        map.iter().map(move |(name, value)| (format!("{kind}.{name}"), value.clone()))
    });
    set_fields.chain(entries).collect()
}

/// Applies a query parameter to the attributes `to`. Returns `false` if the parameter is not an
/// attribute.
///
/// # Errors
/// If the value is invalid, or `to` already has the attribute.
pub fn add_parameter(to: &mut Attributes, name: &str, value: &str) -> Result<bool, String> {
    let text = value.to_owned();
    // Each arm stores the value, and evaluates to whether that overwrote an earlier value.
    let is_repeated = match (name, name.split_once('.')) {
        ("modified", _) => to.modified.replace(parse_time(value)?).is_some(),
        ("mode", _) => to.mode.replace(parse_mode(value)?).is_some(),
        ("type", _) => to.content_type.replace(parse_type(value)?).is_some(),
        ("raw_type", _) => to.content_type.replace(text).is_some(),
        ("packed", _) => std::mem::replace(to, unpack(value)?) != Attributes::default(),
        ("s3_etag", _) => to.etag.replace(text).is_some(),
        ("s3_checksum", _) => to.checksum.replace(text).is_some(),
        (_, Some(("meta", key))) => to.metadata.insert(key.to_ascii_lowercase(), text).is_some(),
        (_, Some(("s3_header", key))) => to.headers.insert(key.to_owned(), text).is_some(),
        _ => return Ok(false),
    };
    if is_repeated { Err("it is given twice".to_owned()) } else { Ok(true) }
}

/// Decodes the value of the parameter `packed`: attributes in postcard format, in base64.
fn unpack(text: &str) -> Result<Attributes, String> {
    let bytes = BASE64.decode(text).unwrap_or_default();
    match postcard::take_from_bytes(&bytes) {
        // No bytes may be left over after the attributes.
        Ok((attributes, [])) => Ok(attributes),
        _ => Err("the value is not in the packed attribute format of jangada's client".to_owned()),
    }
}

/// Formats a time as in RFC 3339, in UTC, with as many fractional digits as it needs.
pub fn format_time(time: Timestamp) -> String {
    let time = jiff::Timestamp::from_nanosecond(time.nanos().into());
    time.expect("invariant: 64 bits of nanoseconds end in the year 2262").to_string()
}

/// Parses a time in the format of RFC 3339.
///
/// # Errors
/// If the text is not such a time. The message shows the expected format.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp, String> {
    let time = text.parse::<jiff::Timestamp>().ok();
    let nanos = time.and_then(|time| time.as_nanosecond().try_into().ok());
    nanos.map(Timestamp::from_nanos).ok_or_else(|| {
        let text = text.escape_debug();
        format!("`{text}` is not a time from 1678 to 2261, written like 2026-05-01T12:00:00Z")
    })
}

/// Formats permissions as `chmod` takes them.
pub fn format_mode(mode: u32) -> String {
    format!("{mode:04o}")
}

/// Parses permissions in octal.
///
/// # Errors
/// If the text is not such a mode. The message shows the expected format.
pub fn parse_mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    mode.ok_or_else(|| format!("`{}` is not a mode in octal, such as 644", text.escape_debug()))
}

/// Checks that a text is a media type, and returns it trimmed. Parameters after a `;` are not
/// checked.
///
/// # Errors
/// If the text is not a media type. The message shows the expected format.
pub fn parse_type(text: &str) -> Result<String, String> {
    let text = jangada_text::trim(text);
    let type_and_subtype = text.split(';').next().unwrap_or_default().trim_end();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(is_allowed);
    match type_and_subtype.split_once('/') {
        Some((kind, subtype)) if is_name(kind) && is_name(subtype) => Ok(text.to_owned()),
        _ => Err(format!("`{}` is not a media type, such as text/plain", text.escape_debug())),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn attributes_survive_json_and_parameters(
            nanos in any::<i64>(),
            mode in 0..=0o7777_u32,
            text in "\\PC{0,20}",
            kind in "text/plain; charset=utf-8| a/b |\\PC{0,8}",
        ) {
            let mut given = Attributes::default();
            given.modified = Some(Timestamp::from_nanos(nanos));
            given.mode = Some(mode);
            given.content_type = Some(kind);
            given.metadata.insert("a.b".to_owned(), text.clone());
            given.headers.insert("expires".to_owned(), text.clone());
            given.etag = Some(text.clone());
            given.checksum = Some(text + "!");
            let json = serialize(&given, serde_json::value::Serializer).unwrap();
            prop_assert_eq!(&deserialize(json).unwrap(), &given);
            let mut found = Attributes::default();
            for (name, value) in to_parameters(&given) {
                prop_assert_eq!(add_parameter(&mut found, &name, &value), Ok(true));
            }
            prop_assert_eq!(found, given);
        }
    }

    #[test]
    fn the_largest_attributes_fit_into_a_url() {
        let signs =
            || ('!'..='~').filter(|it| !it.is_uppercase() && !"\"(),/:;<=>?@[\\]{}".contains(*it));
        let names = || signs().flat_map(|one| signs().map(move |two| format!("{one}{two}")));
        let mut given = Attributes::default();
        given.metadata = names().take(1024).map(|name| (name, String::new())).collect();
        given.headers = names().take(2048).map(|name| (name, String::new())).collect();
        given.check().unwrap();
        let parameters = to_parameters(&given);
        let mut found = Attributes::default();
        assert!(fit_into_a_url(&parameters));
        for (name, value) in parameters {
            assert_eq!(add_parameter(&mut found, &name, &value), Ok(true));
        }
        assert_eq!(found, given);
        assert!(add_parameter(&mut Attributes::default(), "packed", "AAAA").is_err());
    }
}
