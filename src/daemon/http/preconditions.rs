//! Versions of files as ETags, and conditional requests (RFC 9110, section 13).

use actix_web::HttpRequest;
use actix_web::http::header::{
    HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE,
    IF_UNMODIFIED_SINCE,
};
use jangada_client::api::{Version, etag};
use jangada_files::{Command, Condition, MAX_VERSIONS, Test, Timestamp};
use uuid::Uuid;

use super::dates::{LastModified, date_in};
use super::problem::{Code, Problem};

/// The versions that a header names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Versions {
    /// `*`: any.
    Any,
    /// These. ETags that no file here can have are left out.
    These(Vec<Version>),
}

/// The conditions under which a request is carried out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Preconditions {
    pub(super) if_match: Option<Versions>,
    pub(super) if_none_match: Option<Versions>,
    /// In seconds since the Unix epoch; only without `if_match`.
    pub(super) if_unmodified_since: Option<i64>,
    /// The same for reads; only without `if_none_match`.
    if_modified_since: Option<i64>,
}

impl Versions {
    /// Parses the value of `If-Match` or `If-None-Match`: `*`, or ETags separated by commas. `None`
    /// if it is neither. A weak tag (`W/…`) counts as the version that it names.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text == "*" {
            return Some(Versions::Any);
        }
        let separators = [' ', '\t', ','];
        let mut versions = Vec::new();
        let mut rest = text.trim_start_matches(separators);
        while !rest.is_empty() {
            let tag = rest.strip_prefix("W/").unwrap_or(rest).strip_prefix('"')?;
            // It ends at the quote, not at a comma: tags of other servers may contain commas.
            let (tag, behind) = tag.split_once('"')?;
            if !behind.is_empty() && !behind.starts_with(separators) {
                return None;
            }
            versions.extend(parse_version(tag));
            rest = behind.trim_start_matches(separators);
        }
        Some(Versions::These(versions))
    }

    fn include(&self, found: Version) -> bool {
        match self {
            Versions::Any => true,
            Versions::These(versions) => versions.contains(&found),
        }
    }
}

/// Parses the version in an ETag, given without its quotes.
pub(super) fn parse_version(tag: &str) -> Option<Version> {
    let (uuid, revision) = tag.split_once('.')?;
    Some((Uuid::try_parse(uuid).ok()?, revision.parse().ok()?))
}

impl Preconditions {
    /// Reads the conditions from the headers.
    ///
    /// # Errors
    /// If one is malformed: ignoring it would treat it as fulfilled.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Self, Problem> {
        let versions = |name: HeaderName| -> Result<Option<Versions>, Problem> {
            if !headers.contains_key(&name) {
                return Ok(None);
            }
            // Several lines are one list (RFC 9110, section 5.3).
            let lines = headers.get_all(&name).map(HeaderValue::to_str);
            let lines = lines.collect::<Result<Vec<_>, _>>().ok();
            let versions = lines.and_then(|lines| Versions::parse(&lines.join(",")));
            let is_allowed = |versions: &Versions| match versions {
                Versions::Any => true,
                Versions::These(versions) => versions.len() <= MAX_VERSIONS,
            };
            versions.filter(is_allowed).map(Some).ok_or_else(|| {
                let detail =
                    format!("`{name}` must be * or ETags in quotes, {MAX_VERSIONS} at the most");
                Problem::new(Code::BadHeader, detail)
            })
        };
        let (if_match, if_none_match) = (versions(IF_MATCH)?, versions(IF_NONE_MATCH)?);
        // An ETag is more exact (section 13.2.2).
        let if_unmodified_since =
            date_in(headers, &IF_UNMODIFIED_SINCE).filter(|_| if_match.is_none());
        let if_modified_since =
            date_in(headers, &IF_MODIFIED_SINCE).filter(|_| if_none_match.is_none());
        Ok(Self { if_match, if_none_match, if_unmodified_since, if_modified_since })
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Wraps a command so that it is applied only if the conditions hold for the file at that time.
    pub(super) fn guard(self, file: &str, command: Command) -> Command {
        let command = match self.if_unmodified_since.map(Timestamp::from_seconds) {
            Some(date) => {
                let (file, test) = (file.to_owned(), Test::UnmodifiedSince(date));
                command.when(vec![Condition::File { file, test }])
            }
            None => command,
        };
        let conditions = [(self.if_none_match, false), (self.if_match, true)];
        conditions.into_iter().fold(command, |command, (versions, is)| match versions {
            None => command,
            Some(Versions::Any) => command.if_version(file, Vec::new(), is),
            // None of the ETags can belong to a file. An empty list would match any version, so use
            // one that no file has.
            Some(Versions::These(versions)) if versions.is_empty() => {
                command.if_version(file, vec![(Uuid::nil(), 0)], is)
            }
            Some(Versions::These(versions)) => command.if_version(file, versions, is),
        })
    }

    /// Evaluates the conditions for a read of this version. Returns whether the client has it
    /// already.
    ///
    /// # Errors
    /// If `If-Match` or `If-Unmodified-Since` does not hold.
    pub(super) fn evaluate(
        &self,
        found: Version,
        date: Option<LastModified>,
    ) -> Result<bool, Problem> {
        if self.if_match.as_ref().is_some_and(|versions| !versions.include(found)) {
            let detail = format!("the file is now {}, which `If-Match` does not name", etag(found));
            return Err(Problem::new(Code::PreconditionFailed, detail));
        }
        if let Some((since, date)) = self.if_unmodified_since.zip(date)
            && date.seconds > since
        {
            let detail = format!("the file was changed after `If-Unmodified-Since`, on {date}");
            return Err(Problem::new(Code::PreconditionFailed, detail));
        }
        let is_old =
            self.if_modified_since.zip(date).is_some_and(|(since, it)| it.seconds <= since);
        Ok(is_old || self.if_none_match.as_ref().is_some_and(|versions| versions.include(found)))
    }

    /// The same for a request for something that always exists, and has no ETag.
    ///
    /// # Errors
    /// If a condition does not hold, except that a read is answered with 304 then.
    pub(super) fn evaluate_without_version(request: &HttpRequest) -> Result<bool, Problem> {
        let failed = |detail| Err(Problem::new(Code::PreconditionFailed, detail));
        match Self::from_headers(request.headers())? {
            Self { if_match: Some(Versions::These(_)), .. } => {
                failed("only files have ETags, so `If-Match` cannot hold here")
            }
            Self { if_none_match: Some(Versions::Any), .. } if !request.method().is_safe() => {
                failed("this always exists, so `If-None-Match: *` cannot hold here")
            }
            Self { if_none_match, .. } => Ok(if_none_match == Some(Versions::Any)),
        }
    }
}

/// Whether `Range` applies to this version: `If-Range` names no other.
pub(super) fn if_range_matches(
    headers: &HeaderMap,
    found: Version,
    date: Option<LastModified>,
) -> bool {
    let is_date =
        |date: LastModified| date.is_strong && date_in(headers, &IF_RANGE) == Some(date.seconds);
    headers.get(IF_RANGE).is_none_or(|tag| tag.as_bytes() == etag(found).as_bytes())
        || date.is_some_and(is_date)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const A: Version = (Uuid::from_u128(0xa), 3);
    const B: Version = (Uuid::from_u128(0xb), 1);

    #[test]
    fn etag_lists_are_parsed() {
        let (a, b) = (etag(A), etag(B));
        let these = |versions: &[Version]| Some(Versions::These(versions.to_vec()));
        assert_eq!(Versions::parse(&a), these(&[A]));
        assert_eq!(Versions::parse(&format!(" {a} ,\t{b},")), these(&[A, B]));
        assert_eq!(Versions::parse(&format!("W/{a}")), these(&[A]));
        assert_eq!(Versions::parse("\"foreign\", \"1.2\""), these(&[]));
        assert_eq!(Versions::parse(&format!("\"a,b\", {b}")), these(&[B]));
        assert_eq!(Versions::parse(" * "), Some(Versions::Any));
        for bad in ["x", "\"x", "x\"", "*, \"a\"", "\"a\"\"b\"", "'a'"] {
            assert_eq!(Versions::parse(bad), None, "{bad}");
        }
    }

    fn headers(all: &[(HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in all {
            headers.append(name.clone(), HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    #[test]
    fn malformed_precondition_is_rejected() {
        let many = vec![etag(A); MAX_VERSIONS + 1].join(",");
        for value in ["x", "", many.as_str()] {
            let found = Preconditions::from_headers(&headers(&[(IF_MATCH, value)]));
            match value {
                "" => assert!(found.is_ok(), "no tag at all never matches"),
                _ => assert_eq!(found.unwrap_err().code, Code::BadHeader, "{value}"),
            }
        }
        let several = headers(&[(IF_MATCH, "*"), (IF_MATCH, "*")]);
        assert_eq!(Preconditions::from_headers(&several).unwrap_err().code, Code::BadHeader);
    }

    #[test]
    fn range_is_ignored_unless_if_range_matches() {
        assert!(if_range_matches(&headers(&[]), A, None));
        assert!(if_range_matches(&headers(&[(IF_RANGE, &etag(A))]), A, None));
        assert!(!if_range_matches(&headers(&[(IF_RANGE, &etag(B))]), A, None));
        let by_date = headers(&[(IF_RANGE, "Thu, 01 Jan 1970 00:00:07 GMT")]);
        assert!(!if_range_matches(&by_date, A, None));
        for (seconds, is_strong, matches) in [(7, true, true), (7, false, false), (6, true, false)]
        {
            let date = Some(LastModified { seconds, is_strong });
            assert_eq!(if_range_matches(&by_date, A, date), matches, "{date:?}");
        }
    }

    proptest! {
        #[test]
        fn any_etag_round_trips(uuid in any::<u128>(), revision in any::<u64>()) {
            let version = (Uuid::from_u128(uuid), revision);
            prop_assert_eq!(Versions::parse(&etag(version)), Some(Versions::These(vec![version])));
        }
    }
}
