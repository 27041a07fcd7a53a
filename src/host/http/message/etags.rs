//! Parses the ETags in `If-Match` and `If-None-Match` (RFC 9110, section 13). Only files have
//! ETags, but every route must honour these headers. A file's ETag is its version, written as
//! `"UUID.REVISION"`.

use actix_web::HttpRequest;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use jangada_client::internal::api::Version;
use jangada_files::MAX_VERSIONS;
use uuid::Uuid;

use crate::http::problem::{Code, Problem};

/// The file versions that an `If-Match` or `If-None-Match` header names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Versions {
    /// The header is `*`, which matches any version.
    Any,
    /// The listed versions. ETags that are not in this server's format are left out.
    These(Vec<Version>),
}

impl Versions {
    /// Parses the value of `If-Match` or `If-None-Match`: `*`, or ETags separated by commas.
    /// Returns `None` if the value is neither. A weak tag (`W/…`) counts as the version that it
    /// names.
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
            let (tag, after_tag) = tag.split_once('"')?;
            if !after_tag.is_empty() && !after_tag.starts_with(separators) {
                return None;
            }
            if let Some(version) = parse_version(tag) {
                versions.push(version);
            }
            rest = after_tag.trim_start_matches(separators);
        }
        Some(Versions::These(versions))
    }

    /// Reads the header with this name, if the request has it.
    ///
    /// # Errors
    /// If the header is malformed, or names too many versions.
    pub fn in_header(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Problem> {
        if !headers.contains_key(name) {
            return Ok(None);
        }

        // If the header is repeated, its lines together form one list (RFC 9110, section 5.3).
        let lines = headers.get_all(name).map(HeaderValue::to_str);
        let lines = lines.collect::<Result<Vec<_>, _>>().ok();
        let versions = lines.and_then(|lines| Versions::parse(&lines.join(",")));

        let is_valid = match &versions {
            Some(Versions::Any) => true,
            Some(Versions::These(listed)) => listed.len() <= MAX_VERSIONS,
            None => false,
        };
        if !is_valid {
            let detail =
                format!("`{name}` must be * or a list of at most {MAX_VERSIONS} quoted ETags");
            return Err(Problem::new(Code::BadHeader, detail));
        }
        Ok(versions)
    }

    /// Returns whether the header matches the version `found`.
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
        // Without an ETag, only `*` can match the resource.
        (_, if_none_match) => Ok(if_none_match == Some(Versions::Any)),
    }
}
