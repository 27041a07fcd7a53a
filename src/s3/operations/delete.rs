//! The S3 operations that delete one object or many. A missing object counts as deleted, unless
//! `If-Match` requires that it exists: if clients race to delete a version, only one may be told
//! that it has succeeded.
//!
//! The store takes a `Deletion` for each object, whose `tests` are its preconditions, and returns a
//! `Removal` that says what happened to the object.

use http02::StatusCode;
use jangada_files::{Deletion, MAX_DELETIONS, Removal, Test};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::conditions::{Conditions, timestamp, unquoted};
use super::{Call, lookup_name};
use crate::codes::{S3Result, s3_error};
use crate::error::{OrS3, no_such_key, precondition_failed};
use crate::response::{Response, document, empty};
use crate::text::{number, parse_date};
use crate::xml::{self, Invalid, Parsed, Parser};

/// An `Object` element in the XML body of a `DeleteObjects` request.
pub(super) struct ObjectToDelete {
    key: String,
    version: Option<String>,
    tests: Vec<Test>,
}

impl Call<'_> {
    pub(super) async fn delete_object(&self) -> S3Result<Response> {
        let head = self.head;
        let mut deletion = Deletion::new(self.lookup_name()?);
        deletion.tests.extend(Conditions::of(head, "")?.tests());
        if let Some(size) = head.number_header("x-amz-if-match-size")? {
            deletion.tests.push(Test::Size(size));
        }
        if let Some(time) = head.header("x-amz-if-match-last-modified-time") {
            let invalid = || s3_error!(InvalidArgument, "{time:?} is not a valid date");
            deletion.tests.extend(modified_at(time).ok_or_else(invalid)?);
        }

        let removals = self.delete_each(vec![deletion.clone()], &[]).await?;
        outcome(removals.first().copied(), &deletion.tests)?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Deletes all listed objects with one command, and reports a result for each.
    pub(super) async fn delete_objects(&self, body: &[u8]) -> S3Result<Response> {
        let (objects, is_quiet) = parse(body)?;

        // An invalid object gets its own error, and is left out of the command.
        let mut deletions = Vec::new();
        let mut validations = Vec::new();
        for object in &objects {
            match object.deletion(&self.head.bucket) {
                Ok(deletion) => {
                    deletions.push(deletion);
                    validations.push(Ok(()));
                }
                Err(error) => validations.push(Err(error)),
            }
        }

        // `removals` has one result for each valid object, in the same order.
        let mut removals = self.delete_each(deletions, body).await?.into_iter();
        Ok(document("DeleteResult", |xml| {
            for (object, validation) in objects.iter().zip(validations) {
                let error = match validation {
                    Ok(()) => outcome(removals.next(), &object.tests).err(),
                    Err(error) => Some(error),
                };
                if is_quiet && error.is_none() {
                    continue;
                }
                xml.element(if error.is_some() { "Error" } else { "Deleted" }, |xml| {
                    xml.text("Key", &object.key);
                    xml.optional("VersionId", object.version.as_ref());
                    if let Some(error) = error {
                        xml.text("Code", error.code.as_str());
                        xml.text("Message", &error.message);
                    }
                });
            }
        }))
    }

    /// Sends the deletions as one idempotent command, and makes sure that the bucket outlives its
    /// last object. The request's `body` helps to recognize a retry.
    async fn delete_each(&self, deletions: Vec<Deletion>, body: &[u8]) -> S3Result<Vec<Removal>> {
        let delete = async { self.once(self.writer()?, body).delete_each(deletions).await.or_s3() };
        self.keeping_bucket(delete).await
    }
}

impl ObjectToDelete {
    fn parse(parser: &mut Parser<'_>) -> Parsed<Self> {
        let mut key = None;
        let mut version = None;
        let mut etag = None;
        let mut size = None;
        let mut time = None;
        parser.for_each_element(|parser, name| match name {
            b"Key" => xml::field(parser, &mut key, xml::any),
            b"VersionId" => xml::field(parser, &mut version, xml::any),
            b"ETag" => xml::field(parser, &mut etag, |etag| match unquoted(etag) {
                etag if etag == "*" => Some(Test::Exists),
                etag => Some(Test::EtagIn(vec![etag])),
            }),
            b"Size" => xml::field(parser, &mut size, |size| number(size).map(Test::Size)),
            b"LastModifiedTime" => xml::field(parser, &mut time, modified_at),
            _ => Err(Invalid::Structure),
        })?;

        // Each of the three optional conditions has been parsed into preconditions for the store.
        let tests = etag.into_iter().chain(size).chain(time.into_iter().flatten()).collect();
        Ok(Self { key: key.ok_or(Invalid::Structure)?, version, tests })
    }

    /// Validates this object's key and version, and converts it into the store's `Deletion`.
    fn deletion(&self, bucket: &str) -> S3Result<Deletion> {
        if !matches!(self.version.as_deref(), None | Some("" | "null")) {
            return Err(s3_error!(NoSuchVersion, "every object has only one version, `null`"));
        }
        let mut deletion = Deletion::new(lookup_name(bucket, &self.key)?);
        deletion.tests.clone_from(&self.tests);
        Ok(deletion)
    }
}

/// Returns the objects of a `Delete` document, and whether only errors are to be reported.
pub(super) fn parse(body: &[u8]) -> S3Result<(Vec<ObjectToDelete>, bool)> {
    let mut objects = Vec::new();
    let mut is_quiet = None;
    let parsed = xml::parse(body, "Delete", |parser, name| match name {
        // Accept one object more than the limit, so that the check below can report the excess.
        b"Object" if objects.len() <= MAX_DELETIONS => {
            ObjectToDelete::parse(parser).map(|object| objects.push(object))
        }
        b"Quiet" => xml::field(parser, &mut is_quiet, |text| match text.trim() {
            "0" => Some(false),
            "1" => Some(true),
            word => word.to_lowercase().parse().ok(),
        }),
        _ => Err(Invalid::Structure),
    });
    if objects.len() > MAX_DELETIONS || (parsed.is_ok() && objects.is_empty()) {
        return Err(s3_error!(
            MalformedXML,
            "a delete request must list from 1 to {MAX_DELETIONS} objects"
        ));
    }
    parsed.map(|()| (objects, is_quiet.unwrap_or(false)))
}

/// Returns the preconditions that an object was last modified in exactly this second: after the
/// previous second, and not after this one. Returns `None` if `date` is not a valid date.
fn modified_at(date: &str) -> Option<[Test; 2]> {
    let second = parse_date(date)?;
    let before = timestamp(second.saturating_sub(1));
    Some([Test::ModifiedSince(before), Test::UnmodifiedSince(timestamp(second))])
}

/// Converts the store's result for one object into an S3 result. `tests` are the preconditions of
/// that deletion. `removal` is `None` if the store returned no result for it.
fn outcome(removal: Option<Removal>, tests: &[Test]) -> S3Result {
    if is_on(Bug::DeleteMatchesMissing) && removal == Some(Removal::Missing) {
        return Ok(());
    }
    let must_exist = tests.iter().any(|test| matches!(test, Test::Exists | Test::EtagIn(_)));
    match removal {
        Some(Removal::Missing) if must_exist => Err(no_such_key()),
        Some(Removal::Deleted | Removal::Missing) => Ok(()),
        Some(Removal::ConditionFailed) => Err(precondition_failed()),
        _ => Err(s3_error!(
            InternalError,
            "the cluster did not report whether the object was deleted"
        )),
    }
}
