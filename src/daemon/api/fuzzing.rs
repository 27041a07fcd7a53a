//! Fuzz targets for the HTTP API's parsers, used by `tests/fuzz/` and by property tests. Each
//! target parses arbitrary bytes as part of a request, and panics if a parser misbehaves.

use jangada_client::internal::api::{ChangeMembers, Names, NewLimits, Parts, etag};
use jangada_files::FileName;
use jangada_host::internal::{
    AdminParameters, Details, HandOver, Problem, Versions, Why, decode_name, find_cluster_route,
    parse_json, query,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handlers::reads::{Get, List};
use super::handlers::uploads::{PartPlace, Uploads};
use super::handlers::writes::{Change, CopyFrom, NewName, Put};
use super::headers::attributes;
use super::headers::idempotency::RequestId;
use super::router;
use super::watch::WatchParameters;

/// Feeds `data` to every parser of paths, queries and headers. Each must accept it, or reject it
/// with a 4xx status. File names must round-trip through encoding and decoding.
pub fn http_path(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (path, query) = text.split_once('?').unwrap_or((&text, ""));

    // Route the request with each method, and check its query against the route.
    for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
        let operation = match router::ROUTER.find(method, path, query) {
            Some(found) => found.map(|(route, _)| &route.operation),
            None => find_cluster_route(method, path).map(|route| &route.operation),
        };
        if let Err(problem) = operation.and_then(|operation| operation.check_query(query)) {
            check(&problem);
        }
    }

    if let Ok(name) = decode_name(path) {
        assert_eq!(
            decode_name(&jangada_client::internal::api::encode(name.as_str())).ok(),
            Some(name)
        );
    }

    if let Err(problem) = attributes::parse::<Put>(query) {
        check(&problem);
    }
    parse_query::<CopyFrom>(query);
    parse_query::<PartPlace>(query);
    parse_query::<Uploads>(query);
    parse_query::<Get>(query);
    parse_query::<Change>(query);
    parse_query::<List>(query);
    parse_query::<WatchParameters>(query);
    parse_query::<Why>(query);
    parse_query::<AdminParameters>(query);

    // Use the query as a header value, too. A list of ETags must round-trip, and the parser of
    // idempotency keys must not panic.
    if let Some(Versions::These(versions)) = Versions::parse(query) {
        let etags: Vec<_> = versions.iter().map(|version| etag(*version)).collect();
        assert_eq!(Versions::parse(&etags.join(",")), Some(Versions::These(versions)));
    }
    let _ = RequestId::parse(query, "a");
}

/// Feeds `data` to the parser of every JSON body.
pub fn http_body(data: &[u8]) {
    body::<ChangeMembers>(data);
    body::<HandOver>(data);
    body::<Names>(data);
    body::<Parts>(data);
    body::<NewLimits>(data);
    if let Some(NewName { to, .. }) = body(data)
        && let Ok(name) = FileName::new(&to)
    {
        assert_eq!(name.as_str(), to);
    }
}

/// Parses `query` as the parameters `T`, and checks the error if that fails.
fn parse_query<T: DeserializeOwned>(query: &str) {
    if let Err(problem) = query::parse::<T>(query) {
        check(&problem);
    }
}

/// Parses `data` as the JSON body `T`, and checks the error if that fails.
fn body<T: DeserializeOwned + Serialize>(data: &[u8]) -> Option<T> {
    parse_json(data).map_err(|problem| check(&problem)).ok()
}

/// Checks that a problem has a 4xx status, and round-trips through JSON.
fn check(problem: &Problem) {
    assert!((400..500).contains(&problem.status), "{problem}");
    let json = serde_json::to_vec(problem).expect("invariant: problems serialize");
    let parsed: Details = serde_json::from_slice(&json).expect("invariant: problems can be parsed");
    assert_eq!((parsed.code, &parsed.detail), (problem.code, &problem.detail));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_path_is_read_or_refused(data in proptest::collection::vec(any::<u8>(), 0..80)) {
            http_path(&data);
        }

        #[test]
        fn any_path_that_looks_like_one_is_read_or_refused(
            data in "/(v1|livez)(/files|/cluster|/watch)?(/([a-z.]{0,3}|%[0-9a-fA-F]{2}|%)){0,4}\
                     (/append|/stat|/rename)?(\\?([a-z]{1,6}=[\"a-z0-9%,.*-]{0,40}|\
                     [a-z0-9=&%:*\"W/, .-]{0,60}|\\PC{0,300}))?"
        ) {
            http_path(data.as_bytes());
        }

        #[test]
        fn any_body_is_read_or_refused(data in proptest::collection::vec(any::<u8>(), 0..80)) {
            http_body(&data);
        }

        #[test]
        fn any_body_that_looks_like_one_is_read_or_refused(
            data in "\\{(\"(to|add|id|remove|voters|if|learner)\":[\\[{\"]{0,2}[0-9a-z./\\\\]{0,20}\
                     [\\]}\"]{0,2},?){0,3}\\}"
        ) {
            http_body(data.as_bytes());
        }
    }
}
