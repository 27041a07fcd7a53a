//! Parses the ETags in `If-Match` and `If-None-Match` (RFC 9110, section 13). Only files have
//! ETags, but every route must honour these headers.

use actix_web::HttpRequest;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use jangada_client::internal::api::Version;
use jangada_files::MAX_VERSIONS;
use uuid::Uuid;

use crate::http::problem::{Code, Problem};

/// The versions that a header names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Versions {
    /// `*`: any.
    Any,
    /// The listed versions. ETags that are not in this server's format are left out.
    These(Vec<Version>),
}

impl Versions {
    /// Parses the value of `If-Match` or `If-None-Match`: `*`, or ETags separated by commas. `None`
    /// if it is neither. A weak tag (`W/…`) counts as the version that it names.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text == "*" {
            return Some(Versions::Any);
        }
        let separators = [' ', '\t', ','];
        let mut versions = Vec::new();
        let mut rest = text.trim_start_matches(separators);
        while !rest.is_empty() {
            let tag = rest.strip_prefix("W/").unwrap_or(rest).strip_prefix('"')?;
            // A tag ends at its quote, not at a comma: tags of other servers may contain commas.
            let (tag, behind) = tag.split_once('"')?;
            if !behind.is_empty() && !behind.starts_with(separators) {
                return None;
            }
            versions.extend(parse_version(tag));
            rest = behind.trim_start_matches(separators);
        }
        Some(Versions::These(versions))
    }

    /// Reads the header with this name, if the request has it.
    ///
    /// # Errors
    /// If it is malformed, or names too many versions.
    pub fn in_header(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Problem> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        // Several lines are one list (RFC 9110, section 5.3).
        let lines = headers.get_all(name).map(HeaderValue::to_str);
        let lines = lines.collect::<Result<Vec<_>, _>>().ok();
        let versions = lines.and_then(|lines| Versions::parse(&lines.join(",")));
        let is_allowed = |versions: &Versions| match versions {
            Versions::Any => true,
            Versions::These(versions) => versions.len() <= MAX_VERSIONS,
        };
        versions.filter(is_allowed).map(Some).ok_or_else(|| {
            let detail =
                format!("`{name}` must be * or a list of at most {MAX_VERSIONS} quoted ETags");
            Problem::new(Code::BadHeader, detail)
        })
    }

    /// Whether the header matches this version.
    pub fn include(&self, found: Version) -> bool {
        match self {
            Versions::Any => true,
            Versions::These(versions) => versions.contains(&found),
        }
    }
}

/// Parses the version in an ETag, given without its quotes.
pub fn parse_version(tag: &str) -> Option<Version> {
    let (uuid, revision) = tag.split_once('.')?;
    Some((Uuid::try_parse(uuid).ok()?, revision.parse().ok()?))
}

/// Evaluates the preconditions of a request for a resource that always exists and has no ETag.
/// Returns whether the response is `304 Not Modified`.
///
/// # Errors
/// If a condition is malformed or does not hold.
pub(crate) fn is_not_modified(request: &HttpRequest) -> Result<bool, Problem> {
    let failed = |detail| Err(Problem::new(Code::PreconditionFailed, detail));
    let versions = |name| Versions::in_header(request.headers(), &name);
    match (versions(IF_MATCH)?, versions(IF_NONE_MATCH)?) {
        (Some(Versions::These(_)), _) => {
            failed("only files have ETags, so `If-Match` always fails on this path")
        }
        (_, Some(Versions::Any)) if !request.method().is_safe() => {
            failed("this resource always exists, so `If-None-Match: *` always fails")
        }
        (_, if_none_match) => Ok(if_none_match == Some(Versions::Any)),
    }
}
