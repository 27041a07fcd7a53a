//! The router finds the row of the route table for a request, and decodes the name in its path.

use std::sync::LazyLock;

use jangada_host::internal::FileRouter;

use super::routes::{FILE_ROUTES, Handler};

pub(super) static ROUTER: LazyLock<FileRouter<Handler>> =
    LazyLock::new(|| FileRouter::new(FILE_ROUTES));

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use jangada_client::internal::api::{file_location, file_target};
    use jangada_files::FileName;
    use jangada_host::internal::{Code, REFUSED_FILE_ROUTES, Route, Subject};

    fn parse(method: &str, path: &str) -> Result<(&'static str, Subject), Code> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let found = ROUTER.find(method, path, query).ok_or(Code::NoSuchRoute)?;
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
            let known = REFUSED_FILE_ROUTES.find(operation.method, &path, "").and_then(Result::ok);
            let known = known.map(|(it, _)| (it.operation.name, it.operation.role));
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
                if takes.contains(&method) {
                    assert!(found.is_ok(), "{method} {action}");
                } else {
                    assert_eq!(found, Err(Code::MethodNotAllowed), "{method} {action}");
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
                let target = file_target(&text, "");
                let location = file_location(&text);
                for target in [target, location.replace("%2F", "/"), location] {
                    prop_assert_eq!(parse("GET", &target), Ok(("get", file(&text))));
                }
                let stat = file_target(&text, "/stat");
                prop_assert_eq!(parse("GET", &stat), Ok(("stat", file(&text))));
            }
        }
    }
}
