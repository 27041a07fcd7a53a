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
/// If a parameter is missing, repeated or invalid.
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
    Query::<T>::from_query(query).map(Query::into_inner).map_err(|error| {
        let (culprit, error) = match find_invalid_parameter::<T>(query) {
            Some((parameter, error)) => (format!("the parameter `{parameter}`"), error),
            None => (format!("the query `?{query}`"), error),
        };
        // Report the inner error, because the outer one only adds that this is about a query.
        let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        Problem::new(Code::BadParameter, format!("{culprit}: {reason}"))
    })
}

/// Returns the first `NAME=VALUE` of a query that is invalid for `T`, with its error. The error for
/// the whole query does not always name the parameter, so this parses each parameter on its own.
fn find_invalid_parameter<T: DeserializeOwned>(query: &str) -> Option<(&str, QueryPayloadError)> {
    query.split('&').filter(|parameter| !parameter.is_empty()).find_map(|parameter| {
        let error = Query::<T>::from_query(parameter).err()?;
        // On its own, even a valid parameter fails if `T` requires other parameters.
        let lacks_other_parameters = error.to_string().contains("missing field");
        if lacks_other_parameters { None } else { Some((parameter, error)) }
    })
}

/// Parses a JSON body.
///
/// # Errors
/// If the body does not match `T`, or has an array where `T` expects an object.
pub fn parse_json<T: DeserializeOwned + Serialize>(body: &[u8]) -> Result<T, Problem> {
    let bad_body = |reason: String| {
        Problem::new(Code::BadBody, format!("the body is not the expected JSON: {reason}"))
    };
    let unexpected_array =
        |what: &str| bad_body(format!("{what} is an array, but must be an object"));

    // serde accepts an array for a struct, and assigns its elements to the fields in the order of
    // their declaration. Refuse that, first for the body as a whole.
    let sent: Value = serde_json::from_slice(body).map_err(|error| bad_body(error.to_string()))?;
    if sent.is_array() {
        return Err(unexpected_array("it"));
    }
    let parsed: T = serde_json::from_slice(body).map_err(|error| bad_body(error.to_string()))?;

    // Then refuse arrays for nested structs. Serializing the result again shows which fields `T`
    // defines as objects.
    let expected = serde_json::to_value(&parsed).expect("invariant: requests serialize");
    match array_for_object(&sent, &expected) {
        Some(field) => Err(unexpected_array(&format!("`{field}`"))),
        None => Ok(parsed),
    }
}

/// Returns the name of a field, at any depth, that is an array in `sent` but an object in
/// `expected`.
fn array_for_object<'a>(sent: &'a Value, expected: &Value) -> Option<&'a str> {
    sent.as_object()?.iter().find_map(|(field, sent_value)| {
        let expected_value = &expected[field];
        if expected_value.is_object() && sent_value.is_array() {
            Some(field.as_str())
        } else {
            array_for_object(sent_value, expected_value)
        }
    })
}

/// Percent-decodes a part of a URL. It decodes only once, so `%2541` becomes `%41`.
///
/// # Errors
/// If an escape is malformed, or the decoded bytes are not UTF-8.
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
