//! Query parameters, and small JSON bodies.

use std::error::Error;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::error::QueryPayloadError;
use actix_web::web::Query;
use jangada_actors::Consistency;
use jangada_client::api::Mark;
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::problem::{Code, Problem};
use super::route::percent_decode;

/// How the NAME in the path identifies a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum By {
    /// As a name.
    #[default]
    Name,
    /// As a name, else as a uuid, else as the first digits of one.
    Any,
}

/// Parameters of `PUT`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Put {
    pub(super) replace: bool,
    pub(super) fenced: bool,
    pub(super) redirect: bool,
    /// The route has acted on it.
    #[serde(rename = "verbatim")]
    _verbatim: bool,
}

/// Parameters of `append`, `rename` and `DELETE`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Change {
    pub(super) by: By,
    pub(super) fenced: bool,
    pub(super) redirect: bool,
    /// The route has acted on it.
    #[serde(rename = "verbatim")]
    _verbatim: bool,
}

/// Parameters of `stat`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Describe {
    pub(super) at: Option<u64>,
    pub(super) consistency: Consistency,
    pub(super) by: By,
    pub(super) layout: bool,
    pub(super) redirect: bool,
    /// The route has acted on it.
    #[serde(rename = "verbatim")]
    _verbatim: bool,
}

/// Parameters of `GET`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Get {
    pub(super) at: Option<u64>,
    pub(super) consistency: Consistency,
    pub(super) by: By,
    pub(super) redirect: bool,
    /// The route has acted on it.
    #[serde(rename = "verbatim")]
    _verbatim: bool,
}

/// Parameters of the list of files.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct List {
    pub(super) prefix: String,
    pub(super) delimiter: Option<String>,
    pub(super) after: Option<String>,
    pub(super) limit: Option<u64>,
    pub(super) consistency: Consistency,
    pub(super) redirect: bool,
}

/// Parameters of a copy, besides attributes.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyFrom {
    pub(super) from: String,
    #[serde(default)]
    pub(super) attributes: AttributeSource,
    pub(super) replace: Option<bool>,
    #[serde(default)]
    pub(super) fenced: bool,
}

/// Where the attributes of a copy come from, if the request has none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AttributeSource {
    #[default]
    Copied,
    Given,
}

/// Parameters of a change that has no others.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Fenced {
    pub(super) fenced: bool,
}

/// Parameters of the beginning of an upload, besides attributes.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Begin {
    pub(super) size: Option<u64>,
    pub(super) mark: Option<Mark>,
    pub(super) fenced: bool,
}

/// Parameters of a part.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PartPlace {
    pub(super) part: u32,
    pub(super) at: Option<u64>,
    pub(super) s3_checksum: Option<String>,
    #[serde(default)]
    pub(super) fenced: bool,
}

/// Parameters of the completion of an upload.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Complete {
    pub(super) replace: Option<bool>,
    pub(super) fenced: bool,
}

/// Parameters of the list of uploads.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Uploads {
    pub(super) prefix: String,
    pub(super) after: Option<String>,
    pub(super) after_id: Option<Uuid>,
    pub(super) limit: Option<u64>,
}

/// Parameters of a request for a lock.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Lock {
    #[serde(deserialize_with = "duration")]
    pub(super) ttl: Duration,
    #[serde(deserialize_with = "duration")]
    pub(super) wait: Duration,
    pub(super) replace: bool,
}

/// Parameters of a request for the holder of a lock.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Holder {
    #[serde(deserialize_with = "duration")]
    pub(super) wait: Duration,
}

/// Parameters of `watch`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Watch {
    pub(super) from: Option<u64>,
    pub(super) founding: Option<Uuid>,
    pub(super) prefix: String,
}

/// Parameters of `why`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Why {
    pub(super) q: String,
}

/// Parameters of changes to the cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct AdminParameters {
    pub(super) redirect: bool,
}

/// For everything that has no parameters.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}

impl Default for Put {
    fn default() -> Self {
        Self { replace: true, fenced: false, redirect: false, _verbatim: false }
    }
}

impl Default for Lock {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), wait: Duration::ZERO, replace: false }
    }
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    match jangada_text::duration(&String::deserialize(from)?).map_err(de::Error::custom)? {
        time if time <= jangada_files::MAX_TTL => Ok(time),
        _ => Err(de::Error::custom("a duration is at most 24h")),
    }
}

/// Whether a query says that all of the path is the name of a file. A malformed one is refused
/// later, with the other parameters.
pub(super) fn is_verbatim(query: &str) -> bool {
    #[derive(Deserialize)]
    struct Name {
        verbatim: Option<bool>,
    }
    Query::<Name>::from_query(query).is_ok_and(|name| name.verbatim == Some(true))
}

/// Parses the query parameters of a request.
///
/// # Errors
/// If one is unknown, repeated or invalid: a typo must not change what a request does.
pub(super) fn from_request<T: DeserializeOwned>(request: &HttpRequest) -> Result<T, Problem> {
    parse(request.query_string())
}

/// actix-web would replace what is not UTF-8, and a list would begin behind another name.
pub(super) fn check_encoding(query: &str) -> Result<(), Problem> {
    percent_decode(query).map(drop).map_err(|reason| {
        Problem::new(Code::BadParameter, format!("the query `?{query}`: {reason}"))
    })
}

pub(super) fn parse<T: DeserializeOwned>(query: &str) -> Result<T, Problem> {
    check_encoding(query)?;
    let read = |part: &str| Query::<T>::from_query(part).map(Query::into_inner);
    let bad = |error: QueryPayloadError| {
        // The error does not always name the parameter. Parse each on its own to find the bad one.
        let mut parts = query.split('&').filter(|part| !part.is_empty());
        let fault = |part| read(part).err().filter(|it| !it.to_string().contains("missing field"));
        let (whose, error) = match parts.find_map(|part| Some((part, fault(part)?))) {
            Some((part, error)) => (format!("the parameter `{part}`"), error),
            None => (format!("the query `?{query}`"), error),
        };
        // Leave out the prefix of the outer error, which only says that this is about a query.
        let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        Problem::new(Code::BadParameter, format!("{whose}: {reason}"))
    };
    read(query).map_err(bad)
}

/// Parses a JSON body.
///
/// # Errors
/// If it does not match `T`.
pub(crate) fn json<T: DeserializeOwned + Serialize>(body: &[u8]) -> Result<T, Problem> {
    let bad = |reason: String| {
        Problem::new(Code::BadBody, format!("the body is not the JSON that is expected: {reason}"))
    };
    let sent: Value = serde_json::from_slice(body).map_err(|error| bad(error.to_string()))?;
    let array = |what: &str| bad(format!("{what} is an array, and must be an object"));
    if sent.is_array() {
        return Err(array("it"));
    }
    let parsed: T = serde_json::from_slice(body).map_err(|error| bad(error.to_string()))?;
    let meant = serde_json::to_value(&parsed).expect("invariant: requests serialize");
    array_for_object(&sent, &meant).map_or(Ok(parsed), |field| Err(array(&format!("`{field}`"))))
}

/// Finds a field that was `sent` as an array, and `meant` as an object: serde takes the elements
/// for the fields, in the order in which they happen to be declared.
fn array_for_object<'a>(sent: &'a Value, meant: &Value) -> Option<&'a str> {
    sent.as_object()?.iter().find_map(|(field, sent)| match &meant[field] {
        meant if meant.is_object() && sent.is_array() => Some(field.as_str()),
        meant => array_for_object(sent, meant),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_repeated_parameters_are_rejected() {
        assert!(parse::<Put>("").unwrap().replace);
        assert!(!parse::<Put>("replace=false").unwrap().replace);
        let list: List = parse("after=a%2Fb&limit=7&consistency=stale").unwrap();
        assert_eq!((list.after.as_deref(), list.limit), (Some("a/b"), Some(7)));
        assert_eq!(list.consistency, Consistency::Stale);
        for bad in ["replce=false", "replace=no", "replace=false&replace=true", "replace"] {
            assert_eq!(parse::<Put>(bad).unwrap_err().code, Code::BadParameter, "{bad}");
        }
        // An `é` in Latin-1.
        assert_eq!(parse::<List>("after=%E9").unwrap_err().code, Code::BadParameter);
        assert!(parse::<NoParameters>("x=1").is_err());
        assert!(parse::<Get>("at=-1").is_err());
    }

    #[test]
    fn error_names_the_bad_parameter() {
        for (query, named) in [
            ("after=a&limit=-1&redirect=true", "the parameter `limit=-1`: "),
            ("limit=7&consistency=no", "the parameter `consistency=no`: unknown variant `no`"),
            ("limit=7&limt=7", "the parameter `limt=7`: unknown field `limt`"),
            ("limit=7&limit=8", "the query `?limit=7&limit=8`: duplicate field `limit`"),
        ] {
            let detail = parse::<List>(query).unwrap_err().detail.clone();
            assert!(detail.starts_with(named), "{detail}");
        }
        let detail = parse::<Why>("").unwrap_err().detail.clone();
        assert_eq!(detail, "the query `?`: missing field `q`");
        assert!(json::<u64>(b"").unwrap_err().detail.contains("JSON"));
    }
}
