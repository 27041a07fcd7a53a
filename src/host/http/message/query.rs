//! Parses the values in a query, and small JSON bodies, into the types of a handler. Its errors
//! name the parameter or the field that is wrong.

use std::error::Error;

use actix_web::HttpRequest;
use actix_web::error::QueryPayloadError;
use actix_web::web::Query;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::http::problem::{Code, Problem};

/// Parses the query parameters of a request.
///
/// # Errors
/// If one is missing, repeated or invalid.
pub fn from_request<T: DeserializeOwned>(request: &HttpRequest) -> Result<T, Problem> {
    parse(request.query_string())
}

/// Refuses a query that is not percent-encoded UTF-8. actix-web would replace the invalid bytes,
/// and a listing could then start after a different name than the client meant.
pub fn check_encoding(query: &str) -> Result<(), Problem> {
    percent_decode(query).map(drop).map_err(|reason| {
        Problem::new(Code::BadParameter, format!("the query `?{query}`: {reason}"))
    })
}

/// Parses a query that is still percent-encoded. The error names the invalid parameter.
pub fn parse<T: DeserializeOwned>(query: &str) -> Result<T, Problem> {
    check_encoding(query)?;
    let read = |part: &str| Query::<T>::from_query(part).map(Query::into_inner);
    let bad = |error: QueryPayloadError| {
        // The error does not always name the parameter. Parse each on its own to find the bad one.
        let mut parts = query.split('&').filter(|part| !part.is_empty());
        let own_error =
            |part| read(part).err().filter(|it| !it.to_string().contains("missing field"));
        let (culprit, error) = match parts.find_map(|part| Some((part, own_error(part)?))) {
            Some((part, error)) => (format!("the parameter `{part}`"), error),
            None => (format!("the query `?{query}`"), error),
        };
        // Leave out the prefix of the outer error, which only says that this is about a query.
        let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        Problem::new(Code::BadParameter, format!("{culprit}: {reason}"))
    };
    read(query).map_err(bad)
}

/// Parses a JSON body.
///
/// # Errors
/// If it does not match `T`.
pub fn parse_json<T: DeserializeOwned + Serialize>(body: &[u8]) -> Result<T, Problem> {
    let bad = |reason: String| {
        Problem::new(Code::BadBody, format!("the body is not the expected JSON: {reason}"))
    };
    let sent: Value = serde_json::from_slice(body).map_err(|error| bad(error.to_string()))?;
    let array = |what: &str| bad(format!("{what} is an array, but must be an object"));
    if sent.is_array() {
        return Err(array("it"));
    }
    let parsed: T = serde_json::from_slice(body).map_err(|error| bad(error.to_string()))?;

    // Serialize the result again, to see which fields `T` defines as objects.
    let meant = serde_json::to_value(&parsed).expect("invariant: requests serialize");
    match array_for_object(&sent, &meant) {
        Some(field) => Err(array(&format!("`{field}`"))),
        None => Ok(parsed),
    }
}

/// Finds a field that is an array in `sent`, but an object in `meant`. serde accepts an array for a
/// struct, and assigns its elements to the fields in the order of their declaration.
fn array_for_object<'a>(sent: &'a Value, meant: &Value) -> Option<&'a str> {
    sent.as_object()?.iter().find_map(|(field, sent)| match &meant[field] {
        meant if meant.is_object() && sent.is_array() => Some(field.as_str()),
        meant => array_for_object(sent, meant),
    })
}

/// Decodes a part of a URL, once.
///
/// # Errors
/// If it is not UTF-8 in percent-encoding.
pub fn percent_decode(encoded: &str) -> Result<String, &'static str> {
    let mut decoded = Vec::with_capacity(encoded.len());
    let mut rest = encoded.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            decoded.push(byte);
            continue;
        }
        let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
        let (Some(high), Some(low)) = (digit(rest.next()), digit(rest.next())) else {
            return Err("a `%` must be followed by two hexadecimal digits (`%25` is a `%`)");
        };
        decoded.push((high << 4 | low) as u8);
    }
    String::from_utf8(decoded).map_err(|_| "the percent-encoded text is not UTF-8")
}

#[cfg(test)]
mod tests {
    use jangada_engine::Consistency;

    use super::*;
    use crate::http::routes::cluster::Why;

    #[derive(Debug, Default, serde::Deserialize)]
    #[serde(default)]
    struct List {
        after: Option<String>,
        limit: Option<u64>,
        consistency: Consistency,
    }

    #[test]
    fn invalid_and_repeated_parameters_are_rejected() {
        let list: List = parse("after=a%2Fb&limit=7&consistency=stale").unwrap();
        assert_eq!((list.after.as_deref(), list.limit), (Some("a/b"), Some(7)));
        assert_eq!(list.consistency, Consistency::Stale);
        // `%E9` is an `é` in Latin-1.
        for bad in ["limit=no", "limit=-1", "limit=1&limit=2", "limit", "after=%E9"] {
            assert_eq!(parse::<List>(bad).unwrap_err().code, Code::BadParameter, "{bad}");
        }
    }

    #[test]
    fn error_names_the_bad_parameter() {
        for (query, named) in [
            ("after=a&limit=-1&redirect=true", "the parameter `limit=-1`: "),
            ("limit=7&consistency=no", "the parameter `consistency=no`: unknown variant `no`"),
            ("limit=7&limit=8", "the query `?limit=7&limit=8`: duplicate field `limit`"),
        ] {
            let detail = parse::<List>(query).unwrap_err().detail.clone();
            assert!(detail.starts_with(named), "{detail}");
        }
        let detail = parse::<Why>("").unwrap_err().detail.clone();
        assert_eq!(detail, "the query `?`: missing field `q`");
        assert!(parse_json::<u64>(b"").unwrap_err().detail.contains("JSON"));
    }
}
