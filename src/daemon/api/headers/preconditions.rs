//! Parses and evaluates the preconditions of a request, such as `If-Match` (RFC 9110, section 13).
//!
//! The server evaluates the preconditions of a read itself. The preconditions of a change travel
//! with its command, so that the store checks them atomically with the change.

use actix_web::http::header::{
    HeaderMap, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
};
use jangada_client::internal::api::{Version, etag};
use jangada_files::{Command, Condition, Test, Timestamp};
use jangada_host::internal::{Code, Problem, Versions};
use uuid::Uuid;

use super::dates::{LastModified, date_in};

/// The conditions under which a request is carried out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Preconditions {
    pub(crate) if_match: Option<Versions>,
    pub(crate) if_none_match: Option<Versions>,
    /// The date of `If-Unmodified-Since`, in seconds since the Unix epoch. It is `None` if the
    /// request also has `If-Match`.
    pub(crate) if_unmodified_since: Option<i64>,
    /// The date of `If-Modified-Since`, which only reads use. It is `None` if the request also has
    /// `If-None-Match`.
    if_modified_since: Option<i64>,
}

impl Preconditions {
    /// Reads the conditions from the headers.
    ///
    /// # Errors
    /// Fails if an ETag precondition is malformed. Ignoring it would treat it as fulfilled.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Result<Self, Problem> {
        let versions = |name| Versions::in_header(headers, &name);
        let if_match = versions(IF_MATCH)?;
        let if_none_match = versions(IF_NONE_MATCH)?;

        // A date is ignored if the request also has the corresponding ETag precondition, which is
        // more exact (section 13.2.2).
        let if_unmodified_since = match if_match {
            Some(_) => None,
            None => date_in(headers, &IF_UNMODIFIED_SINCE),
        };
        let if_modified_since = match if_none_match {
            Some(_) => None,
            None => date_in(headers, &IF_MODIFIED_SINCE),
        };
        Ok(Self { if_match, if_none_match, if_unmodified_since, if_modified_since })
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Wraps a command so that it is applied only if the conditions hold for the file at that time.
    pub(crate) fn guard(self, file: &str, command: Command) -> Command {
        let mut command = match self.if_unmodified_since.map(Timestamp::from_seconds) {
            Some(date) => {
                let file = file.to_owned();
                let test = Test::UnmodifiedSince(date);
                command.when(vec![Condition::File { file, test }])
            }
            None => command,
        };

        for (versions, must_match) in [(self.if_none_match, false), (self.if_match, true)] {
            let versions = match versions {
                None => continue,
                // To the store, an empty list means any version.
                Some(Versions::Any) => Vec::new(),
                // The header has ETags, but none in jangada's format, so it matches no file. An
                // empty list would match every file, so send a version that no file has.
                Some(Versions::These(versions)) if versions.is_empty() => vec![(Uuid::nil(), 0)],
                Some(Versions::These(versions)) => versions,
            };
            command = command.if_version(file, versions, must_match);
        }
        command
    }

    /// Evaluates the preconditions for a read that found the version `found`, which was last
    /// modified on `date`. Returns true if the client already has that version, so that the
    /// response is 304 Not Modified.
    ///
    /// # Errors
    /// If `If-Match` or `If-Unmodified-Since` does not hold.
    pub(crate) fn evaluate(
        &self,
        found: Version,
        date: Option<LastModified>,
    ) -> Result<bool, Problem> {
        if self.if_match.as_ref().is_some_and(|versions| !versions.include(found)) {
            let detail = format!(
                "the file's version is now {}, which does not match `If-Match`",
                etag(found)
            );
            return Err(Problem::new(Code::PreconditionFailed, detail));
        }
        if let Some(since) = self.if_unmodified_since
            && let Some(date) = date
            && date.seconds > since
        {
            let detail = format!("the file was changed after `If-Unmodified-Since`, on {date}");
            return Err(Problem::new(Code::PreconditionFailed, detail));
        }

        let is_unmodified = match (self.if_modified_since, date) {
            (Some(since), Some(date)) => date.seconds <= since,
            _ => false,
        };
        let has_matching_etag =
            self.if_none_match.as_ref().is_some_and(|versions| versions.include(found));
        Ok(is_unmodified || has_matching_etag)
    }
}

/// Returns whether the header `Range` applies. It does if `If-Range` is absent, or names the
/// version `found` by its ETag or by its date. A date counts only if it is *strong*: its second has
/// passed, so no later version can have the same date.
pub(crate) fn if_range_matches(
    headers: &HeaderMap,
    found: Version,
    date: Option<LastModified>,
) -> bool {
    let Some(if_range) = headers.get(IF_RANGE) else { return true };
    let matches_date =
        |date: LastModified| date.is_strong && date_in(headers, &IF_RANGE) == Some(date.seconds);
    if_range.as_bytes() == etag(found).as_bytes() || date.is_some_and(matches_date)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use actix_web::http::header::{HeaderName, HeaderValue};
    use jangada_files::MAX_VERSIONS;

    use super::*;

    const A: Version = (Uuid::from_u128(0xa), 3);
    const B: Version = (Uuid::from_u128(0xb), 1);

    #[test]
    fn etag_lists_are_parsed() {
        let a = etag(A);
        let b = etag(B);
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
