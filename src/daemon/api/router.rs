//! Finds the row of the route table for a request, and decodes the name in its path. The path is
//! decoded exactly once, here, so that every file has one name however a client has encoded it.

use std::sync::LazyLock;

use actix_web::http::header::ALLOW;
use jangada_client::internal::api::{FILES, KEYS, LOCKS, UPLOAD};
use jangada_files::{FileName, Multipart, NameError};
use jangada_host::internal::{Code, Problem, Route, choose_by_method, percent_decode, query};
use serde::Deserialize;

use super::routes::{FILE_ROUTES, Handler};

/// What the placeholders in the path of a request name.
#[derive(PartialEq, Debug)]
pub(super) enum Subject {
    Nothing,
    File(FileName),
    Upload(Multipart),
    AccessKey(String),
}

/// One path of the route table, with the routes that have it.
struct Pattern {
    /// The text before the first placeholder, or the whole path if it has none.
    front: &'static str,
    /// The text behind the last placeholder, if there is one. It is empty, or an action: `/stat`.
    action: Option<&'static str>,
    routes: Vec<&'static Route<Handler>>,
}

type Found = (&'static Route<Handler>, Subject);

/// The paths of the table. Those with an action come first, so that an action is one whatever the
/// method is. Otherwise `PUT` would store a file at a path where `GET` returns something else.
static PATTERNS: LazyLock<Vec<Pattern>> = LazyLock::new(|| {
    let mut patterns: Vec<Pattern> = Vec::new();
    for route in FILE_ROUTES {
        let path = route.operation.path;
        let front = path.split_once('{').map_or(path, |(front, _)| front);
        let action = path.rsplit_once('}').map(|(_, action)| action);
        match patterns.iter_mut().find(|it| (it.front, it.action) == (front, action)) {
            Some(pattern) => pattern.routes.push(route),
            None => patterns.push(Pattern { front, action, routes: vec![route] }),
        }
    }
    patterns.sort_by_key(|pattern| pattern.action.is_none_or(str::is_empty));
    patterns
});

/// Finds the route for a path and a query that are still percent-encoded. Returns `None` if the
/// file API has no such path, and a problem if the method or the name in the path is wrong.
pub(super) fn find(method: &str, path: &str, query: &str) -> Option<Result<Found, Problem>> {
    // A malformed query is refused later, once the sender is authorized.
    let verbatim = is_verbatim(query).unwrap_or(false);
    PATTERNS.iter().find_map(|it| Some(it.resolve(method, it.capture(path, verbatim)?, verbatim)))
}

/// Whether a query says that the name of the file goes on to the end of the path. Encoding the `/`
/// before an action says the same, but proxies may undo that.
pub(super) fn is_verbatim(query: &str) -> Result<bool, Problem> {
    #[derive(Deserialize)]
    struct Name {
        verbatim: Option<bool>,
    }
    Ok(!query.is_empty() && query::parse::<Name>(query)?.verbatim == Some(true))
}

impl Pattern {
    /// Returns the part of a path that stands for the placeholders, if the path matches.
    fn capture<'a>(&self, path: &'a str, verbatim: bool) -> Option<&'a str> {
        let rest = path.strip_prefix(self.front)?;
        match self.action {
            None => rest.is_empty().then_some(rest),
            Some("") => Some(rest),
            Some(action) => rest.strip_suffix(action).filter(|_| !verbatim),
        }
    }

    fn resolve(&self, method: &str, captured: &str, verbatim: bool) -> Result<Found, Problem> {
        let action = self.action.and_then(|action| action.strip_prefix('/'));
        let route = choose_by_method(&self.routes, method).map_err(|allowed| match action {
            Some(action) => action_not_allowed(action, &allowed),
            None => Problem::method_not_allowed(&allowed),
        });
        let subject = match self.front {
            _ if self.action.is_none() => Ok(Subject::Nothing),
            FILES if action.is_none() && !verbatim => {
                decode_plain_name(captured).map(Subject::File)
            }
            LOCKS => decode_lock_name(captured).map(Subject::File),
            UPLOAD => decode_upload(captured).map(Subject::Upload),
            front if front.starts_with(KEYS) => decode(captured).map(Subject::AccessKey),
            _ => decode_name(captured).map(Subject::File),
        };
        match (route, subject) {
            (Err(_), Err(bad_name)) if self.reports_name_first(captured) => Err(bad_name),
            (route, subject) => Ok((route?, subject?)),
        }
    }

    /// Whether a request with a wrong method and a bad name is refused for its name. The paths differ
    /// in this, and keep the status codes that they were released with.
    fn reports_name_first(&self, captured: &str) -> bool {
        match self.front {
            FILES => decode_name(captured).is_ok(),
            front => front != LOCKS && !front.starts_with(KEYS),
        }
    }
}

impl Subject {
    pub(super) fn file(&self) -> &FileName {
        let Self::File(name) = self else { unreachable!("invariant: the path names a file") };
        name
    }

    pub(super) fn upload(&self) -> &Multipart {
        let Self::Upload(upload) = self else { unreachable!("invariant: the path has an upload") };
        upload
    }

    pub(super) fn key_id(&self) -> &str {
        let Self::AccessKey(id) = self else { unreachable!("invariant: the path names a key") };
        id
    }
}

/// Returns the problem for a path that ends in an action which takes other methods.
fn action_not_allowed(action: &str, methods: &str) -> Problem {
    let detail = format!(
        "`/{action}` at the end of a path is an action, which takes {methods} alone; if the name \
         of a file ends so, add `?verbatim=true`"
    );
    Problem::new(Code::MethodNotAllowed, detail).with_header(ALLOW, methods)
}

/// Decodes the file name in a part of a path, once. An encoded `/` counts as a `/`.
pub(crate) fn decode_name(encoded: &str) -> Result<FileName, Problem> {
    FileName::extended(&decode(encoded)?).map_err(bad_name)
}

fn decode(encoded: &str) -> Result<String, Problem> {
    percent_decode(encoded).map_err(|detail| Problem::new(Code::BadName, detail))
}

/// Decodes a file name that must not end in `/`. Such a name is far more often a shell variable
/// that was not set than the marker of a folder.
fn decode_plain_name(encoded: &str) -> Result<FileName, Problem> {
    let name = decode_name(encoded)?;
    let detail = "the name ends in `/`: if the marker of a folder is meant, add `?verbatim=true`";
    if name.as_str().ends_with('/') { Err(Problem::new(Code::BadName, detail)) } else { Ok(name) }
}

/// Decodes `ID/NAME`, which identifies an upload in parts.
fn decode_upload(encoded: &str) -> Result<Multipart, Problem> {
    let parts = encoded.split_once('/').and_then(|(id, name)| Some((id.parse().ok()?, name)));
    let (id, name) = parts.ok_or_else(|| {
        Problem::new(Code::NoSuchRoute, format!("the path of an upload is {UPLOAD}ID/NAME"))
    })?;
    Ok(Multipart::new(decode_name(name)?.as_str(), id))
}

/// Decodes the name of a lock, which may neither have the extended length nor end in `/`.
fn decode_lock_name(encoded: &str) -> Result<FileName, Problem> {
    FileName::new(decode_name(encoded)?.as_str()).map_err(bad_name)
}

fn bad_name(reason: NameError) -> Problem {
    Problem::new(Code::BadName, format!("the file name is not valid: {reason}"))
}

/// Checks a file name from a query or a body.
pub(crate) fn checked_name(text: &str) -> Result<FileName, Problem> {
    FileName::extended(text).map_err(|reason| {
        let detail = format!("`{}` is not a valid file name: {reason}", text.escape_debug());
        Problem::new(Code::BadName, detail)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use jangada_client::internal::api::{file_location, file_target};
    use jangada_host::internal::file_operation;

    fn parse(method: &str, path: &str) -> Result<(&'static str, Subject), Code> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let found = find(method, path, query).ok_or(Code::NoSuchRoute)?;
        let (route, subject) = found.map_err(|problem| problem.code)?;
        route.operation.check_query(query).map_err(|problem| problem.code)?;
        Ok((route.operation.name, subject))
    }

    #[test]
    fn every_row_is_reachable_and_known_to_servers_of_other_machines() {
        for Route { operation, .. } in FILE_ROUTES {
            let id = uuid::Uuid::nil().to_string();
            let path = operation.path.replace("{name}", "a").replace("{id}", &id);
            assert_eq!(parse(operation.method, &path).unwrap().0, operation.name);
            let known = file_operation(operation.method, &path).map(|it| (it.name, it.role));
            let expected = Some((operation.name, operation.role));
            assert_eq!(known, expected, "add {path} to `file_paths.rs` of the host");
        }
    }

    #[test]
    fn a_route_takes_only_the_parameters_of_its_row() {
        assert!(parse("PUT", "/v1/files/a?replace=false&&meta.x=1&%6Dode=600").is_ok());
        for query in ["replce=false", "limit=7", "name=a", "Prefer=hash", "meta=1", "=1"] {
            assert_eq!(parse("PUT", &format!("/v1/files/a?{query}")), Err(Code::BadParameter));
        }
    }

    #[test]
    fn a_wrong_method_with_a_bad_name_keeps_its_released_code() {
        for (path, code) in [
            ("/v1/uploads/", Code::BadName),
            ("/v1/upload/x/a", Code::NoSuchRoute),
            ("/v1/files/a/", Code::BadName),
            ("/v1/files/%ff", Code::MethodNotAllowed),
            ("/v1/locks/%ff", Code::MethodNotAllowed),
            ("/v1/keys/%ff", Code::MethodNotAllowed),
        ] {
            assert_eq!(parse("PATCH", path), Err(code), "{path}");
        }
    }

    fn file(text: &str) -> Subject {
        Subject::File(FileName::new(text).unwrap())
    }

    #[test]
    fn names_are_percent_decoded_once() {
        for (path, expected) in [
            ("notes.txt", "notes.txt"),
            ("a/b/c", "a/b/c"),
            ("a%2Fb", "a/b"),
            ("%61", "a"),
            ("%2561", "%61"),
            ("100%25", "100%"),
            ("a+b", "a+b"),
            ("%C3%A9", "é"),
            ("é", "é"),
            ("e%CC%81", "e\u{301}"),
        ] {
            assert_eq!(parse("GET", &format!("/v1/files/{path}")), Ok(("get", file(expected))));
        }
    }

    #[test]
    fn file_actions_need_their_method_and_a_plain_slash() {
        assert_eq!(parse("POST", "/v1/files/a/b/append"), Ok(("append", file("a/b"))));
        assert_eq!(parse("POST", "/v1/files/a/rename"), Ok(("rename", file("a"))));
        assert_eq!(parse("GET", "/v1/files/a/stat"), Ok(("stat", file("a"))));
        assert_eq!(parse("HEAD", "/v1/files/a/stat"), Ok(("stat", file("a"))));
        assert_eq!(parse("GET", "/v1/files/a%2Fstat"), Ok(("get", file("a/stat"))));
        assert_eq!(parse("GET", "/v1/files/stat"), Ok(("get", file("stat"))));
        assert_eq!(parse("PUT", "/v1/files/a%2Fappend"), Ok(("put", file("a/append"))));
        assert_eq!(parse("DELETE", "/v1/files/a%2Fstat"), Ok(("delete", file("a/stat"))));
        assert_eq!(parse("POST", "/v1/files/a"), Err(Code::MethodNotAllowed));
        assert_eq!(parse("POST", "/v1/files/a%2Fappend"), Err(Code::MethodNotAllowed));
        assert_eq!(parse("PATCH", "/v1/files/a/append"), Err(Code::MethodNotAllowed));
        assert_eq!(parse("POST", "/v1/files//append"), Err(Code::BadName));
    }

    /// `PUT` at such a path stored a file that `GET` at the same path did not return.
    #[test]
    fn a_path_is_an_action_for_all_methods_or_for_none() {
        for (action, takes) in
            [("append", &["POST"][..]), ("rename", &["POST"]), ("stat", &["GET", "HEAD"])]
        {
            for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
                let found = parse(method, &format!("/v1/files/a/{action}"));
                match takes.contains(&method) {
                    true => assert!(found.is_ok(), "{method} {action}"),
                    false => assert_eq!(found, Err(Code::MethodNotAllowed), "{method} {action}"),
                }
            }
        }
    }

    #[test]
    fn paths_match_literally() {
        assert_eq!(parse("GET", "/v1/files"), Ok(("list", Subject::Nothing)));
        assert_eq!(parse("POST", "/v1/files"), Err(Code::MethodNotAllowed));
        for path in ["/v1", "/v2/files/a", "/v1/%66iles/a", "//v1/files", "/V1/files", "*"] {
            assert_eq!(parse("GET", path), Err(Code::NoSuchRoute), "{path}");
        }
    }

    proptest! {
        #[test]
        fn any_name_round_trips_whether_or_not_slashes_are_decoded(
            text in "\\PC{1,60}(/(stat|append|rename)){0,2}"
        ) {
            if FileName::new(&text).is_ok() {
                let (target, location) = (file_target(&text, ""), file_location(&text));
                for target in [target, location.replace("%2F", "/"), location] {
                    prop_assert_eq!(parse("GET", &target), Ok(("get", file(&text))));
                }
                let stat = file_target(&text, "/stat");
                prop_assert_eq!(parse("GET", &stat), Ok(("stat", file(&text))));
            }
        }
    }
}
