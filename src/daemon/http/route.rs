//! Routing: parses the method and the raw path of a request.

use actix_web::http::Method;
use actix_web::http::header::ALLOW;
use jangada_client::api::{
    ATTRIBUTES, BEGIN, COPY, DELETE, FILES, KEYS, LIMITS, LOCKS, MACHINE, MACHINE_BACKUP,
    MACHINE_RESTORE, MACHINE_UPGRADE, RELEASE, RENEW, UPLOAD, UPLOADS,
};
use jangada_files::{FileName, Multipart, NameError};

use super::parameters;
use super::problem::{Code, Problem};
use super::tokens::Role;

/// An operation of the API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    Put(FileName),
    Get(FileName),
    Delete(FileName),
    Append(FileName),
    Rename(FileName),
    Stat(FileName),
    Copy(FileName),
    SetAttributes(FileName),
    DeleteEach,
    Begin(FileName),
    Part(Multipart),
    Parts(Multipart),
    Complete(Multipart),
    Abort(Multipart),
    Uploads,
    Limits,
    SetLimits,
    Lock(FileName),
    Holder(FileName),
    Renew,
    Release,
    List,
    Watch,
    Cluster,
    Members,
    Transfer,
    Snapshot,
    Level,
    Upgrade,
    Machine,
    UpgradeMachine,
    BackupMachine,
    RestoreMachine,
    Keys,
    CreateKey,
    RevokeKey(String),
    Why,
    Chaos,
    Live,
    Ready,
    Metrics,
    Version,
    OpenApi,
    Home,
}

impl Route {
    /// Parses a path and its query, both still percent-encoded.
    ///
    /// # Errors
    /// If there is no such path, it does not support the method, or it has an invalid file name.
    pub(crate) fn parse(method: &Method, path: &str, query: &str) -> Result<Self, Problem> {
        if let Some(tail) = path.strip_prefix(FILES) {
            return Self::of_file(method, tail, parameters::is_verbatim(query));
        }
        if let Some(name) = path.strip_prefix(LOCKS) {
            return match *method {
                Method::PUT => Ok(Route::Lock(decode_lock_name(name)?)),
                Method::GET | Method::HEAD => Ok(Route::Holder(decode_lock_name(name)?)),
                _ => Err(Problem::method_not_allowed("GET, HEAD, PUT")),
            };
        }
        if let Some(tail) = path.strip_prefix(KEYS)
            && (tail.is_empty() || tail.starts_with('/'))
        {
            return Self::of_key(method, tail.strip_prefix('/'));
        }
        if let Some(tail) = path.strip_prefix(UPLOAD) {
            return Self::of_upload(method, tail);
        }
        let behind = |front: &str| decode_name(&path[front.len()..]);
        let (route, allowed) = match path {
            _ if path.starts_with(COPY) => (Route::Copy(behind(COPY)?), Method::POST),
            _ if path.starts_with(ATTRIBUTES) => {
                (Route::SetAttributes(behind(ATTRIBUTES)?), Method::PUT)
            }
            _ if path.starts_with(BEGIN) => (Route::Begin(behind(BEGIN)?), Method::POST),
            UPLOADS => (Route::Uploads, Method::GET),
            DELETE => (Route::DeleteEach, Method::POST),
            LIMITS => match *method {
                Method::GET | Method::HEAD => (Route::Limits, Method::GET),
                Method::POST => (Route::SetLimits, Method::POST),
                _ => return Err(Problem::method_not_allowed("GET, HEAD, POST")),
            },
            RENEW => (Route::Renew, Method::POST),
            RELEASE => (Route::Release, Method::POST),
            "/v1/files" => (Route::List, Method::GET),
            "/v1/watch" => (Route::Watch, Method::GET),
            "/v1/cluster" => (Route::Cluster, Method::GET),
            "/v1/cluster/members" => (Route::Members, Method::POST),
            "/v1/cluster/transfer" => (Route::Transfer, Method::POST),
            "/v1/cluster/snapshot" => (Route::Snapshot, Method::POST),
            "/v1/cluster/level" => (Route::Level, Method::GET),
            "/v1/cluster/upgrade" => (Route::Upgrade, Method::POST),
            "/v1/cluster/why" => (Route::Why, Method::GET),
            MACHINE => (Route::Machine, Method::GET),
            MACHINE_UPGRADE => (Route::UpgradeMachine, Method::POST),
            MACHINE_BACKUP => (Route::BackupMachine, Method::GET),
            MACHINE_RESTORE => (Route::RestoreMachine, Method::POST),
            "/v1/chaos" => (Route::Chaos, Method::POST),
            "/livez" => (Route::Live, Method::GET),
            "/readyz" => (Route::Ready, Method::GET),
            "/metrics" => (Route::Metrics, Method::GET),
            "/version" => (Route::Version, Method::GET),
            "/openapi.json" => (Route::OpenApi, Method::GET),
            "/" => (Route::Home, Method::GET),
            _ => {
                let detail = "there is nothing at this path; /openapi.json lists the paths";
                return Err(Problem::new(Code::NoSuchRoute, detail));
            }
        };
        let fits = *method == allowed || (allowed == Method::GET && *method == Method::HEAD);
        let named = if allowed == Method::GET { "GET, HEAD" } else { allowed.as_str() };
        if fits { Ok(route) } else { Err(Problem::method_not_allowed(named)) }
    }

    /// Parses the part of the path behind `FILES`. `/append`, `/rename` or `/stat` at its end is an
    /// action, whatever the method: otherwise `PUT` would store a file at a path where `GET`
    /// returns something else. It belongs to the name if that is `verbatim`, or if the `/` is
    /// encoded, which proxies may undo.
    fn of_file(method: &Method, tail: &str, verbatim: bool) -> Result<Self, Problem> {
        let (front, last) = tail.rsplit_once('/').filter(|_| !verbatim).unwrap_or((tail, ""));
        match (method, last) {
            (&Method::POST, "append") => Ok(Route::Append(decode_name(front)?)),
            (&Method::POST, "rename") => Ok(Route::Rename(decode_name(front)?)),
            (&(Method::GET | Method::HEAD), "stat") => Ok(Route::Stat(decode_name(front)?)),
            (_, "append" | "rename") => Err(action_not_allowed(last, "POST")),
            (_, "stat") => Err(action_not_allowed(last, "GET, HEAD")),
            // Far more often than a folder's marker, it is a variable that was not set.
            _ if !verbatim && decode_name(tail).is_ok_and(|name| name.as_str().ends_with('/')) => {
                let detail = "the name ends in `/`: if the marker of a folder is meant, add \
                              `?verbatim=true`";
                Err(Problem::new(Code::BadName, detail))
            }
            (&Method::PUT, _) => Ok(Route::Put(decode_name(tail)?)),
            (&(Method::GET | Method::HEAD), _) => Ok(Route::Get(decode_name(tail)?)),
            (&Method::DELETE, _) => Ok(Route::Delete(decode_name(tail)?)),
            _ => Err(Problem::method_not_allowed("GET, HEAD, PUT, DELETE")),
        }
    }

    /// Parses a request about all access keys, or the one with this id.
    fn of_key(method: &Method, id: Option<&str>) -> Result<Self, Problem> {
        match (method, id) {
            (&(Method::GET | Method::HEAD), None) => Ok(Route::Keys),
            (&Method::POST, None) => Ok(Route::CreateKey),
            (_, None) => Err(Problem::method_not_allowed("GET, HEAD, POST")),
            (&Method::DELETE, Some(id)) => {
                let id = percent_decode(id).map_err(|why| Problem::new(Code::BadName, why))?;
                Ok(Route::RevokeKey(id))
            }
            (_, Some(_)) => Err(Problem::method_not_allowed("DELETE")),
        }
    }

    /// Parses the part of the path behind `UPLOAD`.
    fn of_upload(method: &Method, tail: &str) -> Result<Self, Problem> {
        let parts = tail.split_once('/').and_then(|(id, name)| Some((id.parse().ok()?, name)));
        let (id, name) = parts.ok_or_else(|| {
            Problem::new(Code::NoSuchRoute, format!("the path of an upload is {UPLOAD}ID/NAME"))
        })?;
        let upload = Multipart::new(decode_name(name)?.as_str(), id);
        match *method {
            Method::PUT => Ok(Route::Part(upload)),
            Method::GET | Method::HEAD => Ok(Route::Parts(upload)),
            Method::POST => Ok(Route::Complete(upload)),
            Method::DELETE => Ok(Route::Abort(upload)),
            _ => Err(Problem::method_not_allowed("GET, HEAD, PUT, POST, DELETE")),
        }
    }

    /// The role that it requires; `None` if anyone may use it.
    pub(super) fn role(&self) -> Option<Role> {
        match self {
            Route::Live | Route::Ready | Route::Version | Route::OpenApi | Route::Home => None,
            Route::Get(_)
            | Route::Stat(_)
            | Route::Holder(_)
            | Route::List
            | Route::Parts(_)
            | Route::Uploads
            | Route::Limits
            | Route::Watch
            | Route::Cluster
            | Route::Level
            | Route::Machine
            | Route::BackupMachine
            | Route::Why => Some(Role::Read),
            Route::Metrics => Some(Role::Metrics),
            Route::Put(_)
            | Route::Delete(_)
            | Route::Append(_)
            | Route::Rename(_)
            | Route::Copy(_)
            | Route::SetAttributes(_)
            | Route::DeleteEach
            | Route::Begin(_)
            | Route::Part(_)
            | Route::Complete(_)
            | Route::Abort(_)
            | Route::Lock(_)
            | Route::Renew
            | Route::Release => Some(Role::Write),
            Route::SetLimits
            | Route::Keys
            | Route::CreateKey
            | Route::RevokeKey(_)
            | Route::Members
            | Route::Transfer
            | Route::Snapshot
            | Route::UpgradeMachine
            | Route::RestoreMachine
            | Route::Upgrade => Some(Role::Admin),
            Route::Chaos => Some(Role::Chaos),
        }
    }

    /// Whether it is about one file, whose version conditions can name.
    pub(super) fn has_versions(&self) -> bool {
        use Route::{Append, Complete, Copy, Delete, Get, Put, Rename, SetAttributes, Stat};
        matches!(self, Put(_) | Get(_) | Delete(_) | Append(_) | Rename(_) | Stat(_))
            || matches!(self, Copy(_) | SetAttributes(_) | Complete(_))
    }

    /// Whether it acts on the header `If-Lock`.
    pub(super) fn takes_lock(&self) -> bool {
        self.role() == Some(Role::Write) || matches!(self, Route::Holder(_))
    }

    /// Whether it works without the file store. All other routes send its commands and queries.
    pub(super) fn suits_any_machine(&self) -> bool {
        use Route::{BackupMachine, Machine, RestoreMachine, UpgradeMachine};
        use Route::{Chaos, Cluster, Home, Level, Members, OpenApi, Snapshot, Transfer, Why};
        matches!(self, Cluster | Members | Transfer | Snapshot | Level | Why | Chaos)
            || matches!(self, Machine | UpgradeMachine | BackupMachine | RestoreMachine)
            || matches!(self, OpenApi | Home)
            || self.is_monitoring()
    }

    /// Whether it is for monitoring, and exempt from rate and request limits.
    pub(super) fn is_monitoring(&self) -> bool {
        matches!(self, Route::Live | Route::Ready | Route::Metrics | Route::Version)
    }

    /// Its name in metrics and in the OpenAPI document.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Route::Put(_) => "put",
            Route::Get(_) => "get",
            Route::Delete(_) => "delete",
            Route::Append(_) => "append",
            Route::Rename(_) => "rename",
            Route::Stat(_) => "stat",
            Route::Copy(_) => "copy",
            Route::SetAttributes(_) => "set_attributes",
            Route::DeleteEach => "delete_each",
            Route::Begin(_) => "begin_upload",
            Route::Part(_) => "put_part",
            Route::Parts(_) => "parts",
            Route::Complete(_) => "complete_upload",
            Route::Abort(_) => "abort_upload",
            Route::Uploads => "uploads",
            Route::Limits => "limits",
            Route::SetLimits => "set_limits",
            Route::Lock(_) => "lock",
            Route::Holder(_) => "holder",
            Route::Renew => "renew",
            Route::Release => "release",
            Route::List => "list",
            Route::Watch => "watch",
            Route::Cluster => "cluster",
            Route::Members => "members",
            Route::Transfer => "transfer",
            Route::Snapshot => "snapshot",
            Route::Level => "level",
            Route::Upgrade => "upgrade",
            Route::Machine => "machine",
            Route::UpgradeMachine => "upgrade_machine",
            Route::BackupMachine => "backup_machine",
            Route::RestoreMachine => "restore_machine",
            Route::Keys => "keys",
            Route::CreateKey => "create_key",
            Route::RevokeKey(_) => "revoke_key",
            Route::Why => "why",
            Route::Chaos => "chaos",
            Route::Live => "livez",
            Route::Ready => "readyz",
            Route::Metrics => "metrics",
            Route::Version => "version",
            Route::OpenApi => "openapi",
            Route::Home => "home",
        }
    }
}

/// The path ends in an action, which takes only these methods.
fn action_not_allowed(action: &str, methods: &str) -> Problem {
    let detail = format!(
        "`/{action}` at the end of a path is an action, which takes {methods} alone; if the name \
         of a file ends so, add `?verbatim=true`"
    );
    Problem::new(Code::MethodNotAllowed, detail).with_header(ALLOW, methods)
}

/// Decodes the file name in a part of a path, once. An encoded `/` counts as a `/`.
pub(super) fn decode_name(encoded: &str) -> Result<FileName, Problem> {
    let name = percent_decode(encoded).map_err(|detail| Problem::new(Code::BadName, detail))?;
    FileName::extended(&name).map_err(bad_name)
}

/// The same for a lock, whose name is neither long nor ends in `/`.
fn decode_lock_name(encoded: &str) -> Result<FileName, Problem> {
    FileName::new(decode_name(encoded)?.as_str()).map_err(bad_name)
}

fn bad_name(reason: NameError) -> Problem {
    Problem::new(Code::BadName, format!("the file name is not valid: {reason}"))
}

/// Checks a file name from a query or a body.
pub(super) fn checked_name(text: &str) -> Result<FileName, Problem> {
    FileName::extended(text).map_err(|reason| {
        let detail = format!("`{}` is not a valid file name: {reason}", text.escape_debug());
        Problem::new(Code::BadName, detail)
    })
}

/// Decodes a part of a URL, once.
///
/// # Errors
/// If it is not UTF-8 in percent-encoding.
pub(super) fn percent_decode(encoded: &str) -> Result<String, &'static str> {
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
    String::from_utf8(decoded).map_err(|_| "what is percent-encoded is not UTF-8")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use jangada_client::api::{file_location, file_target};

    fn parse(method: &str, path: &str) -> Result<Route, Code> {
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        Route::parse(&method, path, query).map_err(|problem| problem.code)
    }

    fn file(text: &str) -> FileName {
        FileName::new(text).unwrap()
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
            assert_eq!(parse("GET", &format!("/v1/files/{path}")), Ok(Route::Get(file(expected))));
        }
    }

    #[test]
    fn file_actions_need_their_method_and_a_plain_slash() {
        assert_eq!(parse("POST", "/v1/files/a/b/append"), Ok(Route::Append(file("a/b"))));
        assert_eq!(parse("POST", "/v1/files/a/rename"), Ok(Route::Rename(file("a"))));
        assert_eq!(parse("GET", "/v1/files/a/stat"), Ok(Route::Stat(file("a"))));
        assert_eq!(parse("HEAD", "/v1/files/a/stat"), Ok(Route::Stat(file("a"))));
        assert_eq!(parse("GET", "/v1/files/a%2Fstat"), Ok(Route::Get(file("a/stat"))));
        assert_eq!(parse("GET", "/v1/files/stat"), Ok(Route::Get(file("stat"))));
        assert_eq!(parse("PUT", "/v1/files/a%2Fappend"), Ok(Route::Put(file("a/append"))));
        assert_eq!(parse("DELETE", "/v1/files/a%2Fstat"), Ok(Route::Delete(file("a/stat"))));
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
        assert_eq!(parse("GET", "/v1/files"), Ok(Route::List));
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
            if let Ok(file) = FileName::new(&text) {
                let (target, location) = (file_target(&text, ""), file_location(&text));
                for target in [target, location.replace("%2F", "/"), location] {
                    prop_assert_eq!(parse("GET", &target), Ok(Route::Get(file.clone())));
                }
                let stat = file_target(&text, "/stat");
                prop_assert_eq!(parse("GET", &stat), Ok(Route::Stat(file)));
            }
        }
    }
}
