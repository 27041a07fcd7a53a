//! Finds the route of a request for the file API, and decodes the name in its path. The path is
//! decoded exactly once, here, so that every file has one name however a client has encoded it. A
//! server with a custom state machine routes such requests, too, so that it refuses malformed ones
//! in the same way.
//!
//! An *action* is a fixed suffix after the file name, such as `/stat` in `/v1/files/{name}/stat`.
//! With `?verbatim=true`, such a suffix is part of the name instead.
//!
//! The constants `FILES`, `LOCKS`, `UPLOAD`, `KEYS` and `TOKENS` are the beginnings of paths, such
//! as `/v1/files/`.

use actix_web::http::header::ALLOW;
use jangada_client::internal::api::{FILES, KEYS, LOCKS, TOKENS, UPLOAD};
use jangada_files::{FileName, Multipart, NameError};
use serde::Deserialize;

use super::operation::{Route, choose_by_method};
use crate::http::message::query::{self, percent_decode};
use crate::http::problem::{Code, Problem};

/// The thing that the placeholders in the path of a request refer to.
#[derive(PartialEq, Debug)]
pub enum Subject {
    /// The path has no placeholder.
    Nothing,
    /// The name of a file or of a lock.
    File(FileName),
    /// A multipart upload.
    Upload(Multipart),
    /// The ID of an access key, or the name of a token.
    AccessKey(String),
}

/// Matches requests against the paths of a route table, whose handlers have the type `H`.
///
/// Paths with an action are matched first, so that a suffix is treated as an action for every
/// method. Otherwise `PUT /v1/files/a/stat` would store a file named `a/stat`, although `GET` of
/// the same path returns the metadata of `a`.
pub struct FileRouter<H: 'static>(Vec<Pattern<H>>);

/// One path of the route table, with the routes that have it.
struct Pattern<H: 'static> {
    /// The text before the first placeholder, or the whole path if it has none.
    prefix: &'static str,
    /// The text after the last placeholder: an action such as `/stat`, or `""` if the path ends
    /// with the placeholder. `None` if the path has no placeholder.
    suffix: Option<&'static str>,
    routes: Vec<&'static Route<H>>,
}

/// The route that matches a request, and what the request's path refers to.
type Found<H> = (&'static Route<H>, Subject);

impl<H> FileRouter<H> {
    /// Groups the routes by their paths.
    pub fn new(routes: &'static [Route<H>]) -> Self {
        let mut patterns: Vec<Pattern<H>> = Vec::new();
        for route in routes {
            let path = route.operation.path;
            let prefix = path.split_once('{').map_or(path, |(prefix, _)| prefix);
            let suffix = path.rsplit_once('}').map(|(_, suffix)| suffix);
            match patterns.iter_mut().find(|known| known.prefix == prefix && known.suffix == suffix)
            {
                Some(pattern) => pattern.routes.push(route),
                None => patterns.push(Pattern { prefix, suffix, routes: vec![route] }),
            }
        }

        // `false` sorts first, so the patterns with an action come first.
        patterns.sort_by_key(|pattern| pattern.suffix.is_none_or(str::is_empty));
        Self(patterns)
    }

    /// Finds the route for a path and a query that are still percent-encoded. Returns `None` if the
    /// file API has no such path, and a problem if the method or the name in the path is wrong.
    pub fn find(&self, method: &str, path: &str, query: &str) -> Option<Result<Found<H>, Problem>> {
        // A malformed query is refused later, once the sender is authorized.
        let verbatim = is_verbatim(query).unwrap_or(false);
        for pattern in &self.0 {
            if let Some(captured) = pattern.capture(path, verbatim) {
                return Some(pattern.resolve(method, captured, verbatim));
            }
        }
        None
    }
}

/// Returns whether the query has `verbatim=true`, which says that the file name extends to the end
/// of the path. A client could get the same effect by writing `%2Fstat` for `/stat`, but a proxy
/// may decode that.
pub fn is_verbatim(query: &str) -> Result<bool, Problem> {
    #[derive(Deserialize)]
    struct Name {
        verbatim: Option<bool>,
    }
    Ok(!query.is_empty() && query::parse::<Name>(query)?.verbatim == Some(true))
}

impl<H> Pattern<H> {
    /// Returns the part of a path that stands for the placeholders, if the path matches.
    fn capture<'a>(&self, path: &'a str, verbatim: bool) -> Option<&'a str> {
        let rest = path.strip_prefix(self.prefix)?;
        match self.suffix {
            None => rest.is_empty().then_some(rest),
            Some("") => Some(rest),
            // With `verbatim`, the end of the path belongs to the name, so no action matches.
            Some(_) if verbatim => None,
            Some(action) => rest.strip_suffix(action),
        }
    }

    /// Selects the route for the method, and decodes the `captured` part of the path.
    fn resolve(&self, method: &str, captured: &str, verbatim: bool) -> Result<Found<H>, Problem> {
        let action = self.suffix.and_then(|suffix| suffix.strip_prefix('/'));
        let route = choose_by_method(&self.routes, method).map_err(|allowed| match action {
            Some(action) => action_not_allowed(action, &allowed),
            None => Problem::method_not_allowed(&allowed),
        });

        // The prefix of the path says what kind of thing the captured part names.
        let subject = match self.prefix {
            _ if self.suffix.is_none() => Ok(Subject::Nothing),
            FILES if action.is_none() && !verbatim => {
                decode_plain_name(captured).map(Subject::File)
            }
            LOCKS => decode_lock_name(captured).map(Subject::File),
            UPLOAD => decode_upload(captured).map(Subject::Upload),
            prefix if names_credential(prefix) => decode(captured).map(Subject::AccessKey),
            _ => decode_name(captured).map(Subject::File),
        };

        match (route, subject) {
            (Err(_), Err(bad_name)) if self.reports_name_first(captured) => Err(bad_name),
            (route, subject) => Ok((route?, subject?)),
        }
    }

    /// Chooses the error for a request that has both a wrong method and a bad name. Returns true to
    /// report the name, and false to report the method.
    ///
    /// The paths differ in this only for compatibility: each keeps the status code that it had in
    /// earlier releases.
    fn reports_name_first(&self, captured: &str) -> bool {
        match self.prefix {
            // Report the name only if its sole fault is a trailing `/`. `decode_name` tolerates
            // that fault, and no other.
            FILES => decode_name(captured).is_ok(),
            prefix => prefix != LOCKS && !names_credential(prefix),
        }
    }
}

impl Subject {
    /// Returns the name of the file or lock in the path. Panics if the route's path has no such
    /// name.
    pub fn file(&self) -> &FileName {
        let Self::File(name) = self else { unreachable!("invariant: the path names a file") };
        name
    }

    /// Returns the multipart upload in the path. Panics if the route's path names no upload.
    pub fn upload(&self) -> &Multipart {
        let Self::Upload(upload) = self else { unreachable!("invariant: the path has an upload") };
        upload
    }

    /// Returns the access key's ID or the token's name in the path. Panics if the route's path has
    /// neither.
    pub fn key_id(&self) -> &str {
        let Self::AccessKey(id) = self else { unreachable!("invariant: the path names a key") };
        id
    }
}

/// Returns the problem for a path that ends in an action, when the request's method is not among
/// the `methods` of that action.
fn action_not_allowed(action: &str, methods: &str) -> Problem {
    let detail = format!(
        "`/{action}` at the end of a path is an action that accepts only {methods}; if it is part \
         of the file name, add `?verbatim=true`"
    );
    Problem::new(Code::MethodNotAllowed, detail).with_header(ALLOW, methods)
}

/// Decodes the file name in a part of a path, once. An encoded `/` counts as a `/`.
///
/// The name is validated by the *extended* rules, which S3 objects need: it may end in `/`, and its
/// first segment does not count towards its length if that segment is short enough for a bucket.
pub fn decode_name(encoded: &str) -> Result<FileName, Problem> {
    FileName::extended(&decode(encoded)?).map_err(bad_name)
}

fn decode(encoded: &str) -> Result<String, Problem> {
    percent_decode(encoded).map_err(|detail| Problem::new(Code::BadName, detail))
}

/// Decodes a file name that must not end in `/`. A name with a trailing `/` is a *folder marker*,
/// as S3 clients create to represent a folder. But far more often it is the result of an unset
/// shell variable, as in `logs/$NAME`.
fn decode_plain_name(encoded: &str) -> Result<FileName, Problem> {
    let name = decode_name(encoded)?;
    let detail = "the name ends in `/`: to address a folder marker, add `?verbatim=true`";
    if name.as_str().ends_with('/') { Err(Problem::new(Code::BadName, detail)) } else { Ok(name) }
}

/// Decodes `ID/NAME`, which identifies a multipart upload.
fn decode_upload(encoded: &str) -> Result<Multipart, Problem> {
    let parts = encoded.split_once('/').and_then(|(id, name)| Some((id.parse().ok()?, name)));
    let (id, name) = parts.ok_or_else(|| {
        Problem::new(
            Code::NoSuchRoute,
            format!("the path of a multipart upload must be {UPLOAD}ID/NAME"),
        )
    })?;
    Ok(Multipart::new(decode_name(name)?.as_str(), id))
}

/// Decodes the name of a lock. The rules are stricter than for files, whose names may be longer and
/// may end in `/` for the sake of S3.
fn decode_lock_name(encoded: &str) -> Result<FileName, Problem> {
    FileName::new(decode_name(encoded)?.as_str()).map_err(bad_name)
}

fn bad_name(reason: NameError) -> Problem {
    Problem::new(Code::BadName, format!("the file name is not valid: {reason}"))
}

/// Checks a file name from a query or a body.
pub fn checked_name(text: &str) -> Result<FileName, Problem> {
    FileName::extended(text).map_err(|reason| {
        let detail = format!("`{}` is not a valid file name: {reason}", text.escape_debug());
        Problem::new(Code::BadName, detail)
    })
}

/// Returns whether `path` belongs to the routes for access keys or for tokens.
fn names_credential(path: &str) -> bool {
    path.starts_with(KEYS) || path.starts_with(TOKENS)
}
