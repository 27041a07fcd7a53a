//! The simulation's model of the S3 operations on buckets, and on the settings that always keep
//! their defaults. Each function returns an `Operation`: a request, together with the responses
//! that are correct for it.
//!
//! These methods of `Operation` specify the correct responses:
//!
//! - `refuses` and the `needs_` methods give the errors that a state of the store requires.
//! - `answers` gives the reply for a state in which the request succeeds without a change.
//! - `makes` recognizes the *transition*, the step from one state to the next, that the request
//!   must cause, and gives the reply for it.
//! - `may_also` permits a further transition as a side effect of each attempt.
//!
//! A bucket's *record* is the empty file `BUCKET/`, which keeps an empty bucket in existence.

use std::collections::BTreeSet;

use http::Method;
use jangada_client::AccessKey;
use jangada_files::Access;

use super::object::{Object, SMALL_BUCKET, has_bucket, record};
use super::operation::{ACCESS_DENIED, NOT_IMPLEMENTED, Operation};
use super::reply::{Expected, Refusal};
use crate::history::{State, Transition};
use crate::random::Rng;
use crate::users::names::BUCKET;

/// A request for a setting that never changes, with its expected outcome. The fields are the
/// method, the subresource (such as `acl` in `?acl`), the body, and the success status or the
/// error.
type Setting = (Method, &'static str, &'static str, Result<u16, Refusal>);

const NO_TAGS: &str = "<Tagging><TagSet></TagSet></Tagging>";
const OWN_ACL: &str = "<AccessControlPolicy><Owner><ID>jangada</ID></Owner></AccessControlPolicy>";
const SUSPEND: &str =
    "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
const IN_REGION: &str = "<CreateBucketConfiguration><LocationConstraint>sa-east-1\
    </LocationConstraint></CreateBucketConfiguration>";

static BUCKET_SETTINGS: [Setting; 8] = [
    (Method::GET, "acl", "", Ok(200)),
    (Method::GET, "location", "", Ok(200)),
    (Method::GET, "metrics", "", Ok(200)),
    (Method::PUT, "acl", OWN_ACL, Ok(200)),
    (Method::PUT, "acl", "", Err((400, "MissingSecurityHeader"))),
    (Method::PUT, "tagging", NO_TAGS, Ok(204)),
    (Method::PUT, "policy", "{}", Err((400, "MalformedPolicy"))),
    (Method::DELETE, "logging", "", Err(NOT_IMPLEMENTED)),
];

static OBJECT_SETTINGS: [Setting; 2] = [
    (Method::GET, "retention", "", Err((400, "InvalidRequest"))),
    (Method::PUT, "legal-hold", "", Err(NOT_IMPLEMENTED)),
];

/// Draws an operation on a bucket.
pub(super) fn any(rng: &mut Rng, key: &AccessKey) -> Operation {
    let bucket = *rng.pick(&[BUCKET, SMALL_BUCKET]);
    match rng.below(12) {
        0..3 => create(bucket, key),
        3..5 => delete(bucket),
        5 => {
            Operation::within(bucket, Method::HEAD, bucket).answers(|_| Some(Expected::status(200)))
        }
        6 => list(rng, key),
        7 => suspend_versioning(bucket),
        8 => get_versioning(bucket),
        _ => setting(rng, bucket),
    }
}

/// Generates a `CreateBucket`. Creating a new bucket needs admin rights. If the bucket exists, the
/// request succeeds even with a key that may only write to it.
pub(super) fn create(bucket: &'static str, key: &AccessKey) -> Operation {
    let mut create = Operation::new(Method::PUT, bucket);
    create.needs_right(bucket, Access::Write);
    if bucket == SMALL_BUCKET {
        create.request.body = IN_REGION.into();
    }

    if !covers(&key.admin, bucket) {
        create.refuses_if(ACCESS_DENIED, move |state| !has_bucket(state, bucket));
        return create.answers(|_| Some(Expected::status(200)));
    }

    // With admin rights, the request either finds the bucket's record or creates it.
    create
        .answers(move |state| state.file(&record(bucket)).map(|_| Expected::status(200)))
        .makes(move |it| creates_record(it, bucket).then(|| Expected::status(200)))
}

/// Returns whether the only change of `transition` is to create the record of `bucket`.
pub(super) fn creates_record(transition: &Transition, bucket: &str) -> bool {
    let record = record(bucket);
    transition.before.file(&record).is_none() && transition.writes(&record, b"").is_some()
}

/// Generates a `DeleteBucket`, which may remove no file other than the bucket's record.
fn delete(bucket: &'static str) -> Operation {
    let mut delete = Operation::new(Method::DELETE, bucket);
    let prefix = record(bucket);
    delete.needs_bucket(bucket, Access::Admin);
    let has_objects = move |state: &State| state.files_in(&prefix).any(|(name, _)| name != prefix);
    delete.refuses_if((409, "BucketNotEmpty"), has_objects);
    delete.makes(move |transition| {
        let deletes_bucket = !has_bucket(&transition.after, bucket)
            && transition.names.iter().all(|name| *name == record(bucket));
        deletes_bucket.then(|| Expected::status(204))
    })
}

/// Generates a `ListBuckets`, which shows only the buckets that the key has a right to.
fn list(rng: &mut Rng, key: &AccessKey) -> Operation {
    let limit = rng.range(1..4) as usize;
    let after = *rng.pick(&["", "", BUCKET]);
    let readable = [&*key.read, &key.write, &key.admin].concat();
    // The name of `SMALL_BUCKET` begins with that of `BUCKET`, so the prefix selects both.
    let mut list = Operation::new(Method::GET, "");
    list.request.parameter("prefix", BUCKET).parameter("max-buckets", limit);
    list.request.parameter("continuation-token", after);
    list.answers(move |state| {
        // A bucket exists if it has files or settings.
        let folders = state.files_in(BUCKET).filter_map(|(name, _)| Some(name.split_once('/')?.0));
        let folders = folders.chain(state.buckets.keys().map(String::as_str));
        let all: BTreeSet<_> = folders.filter(|it| *it > after && covers(&readable, it)).collect();

        // If more pages follow, the continuation token is the last name on this page.
        let has_more = all.len() > limit;
        let token = if has_more { all.iter().nth(limit - 1) } else { None };
        let expected = Expected::status(200).with_all("ContinuationToken", token);
        Some(expected.with_all("Buckets/Bucket/Name", all.iter().take(limit)))
    })
}

/// Returns whether `rights`, one of a key's lists of buckets, includes `bucket`.
pub(super) fn covers(rights: &[String], bucket: &str) -> bool {
    rights.iter().any(|it| it == bucket || it == "*")
}

/// Generates a `PutBucketVersioning`. Each attempt may create the bucket's record, and store the
/// setting in the record's metadata.
fn suspend_versioning(bucket: &'static str) -> Operation {
    let mut put = Operation::new(Method::PUT, bucket);
    put.request.parameter("versioning", "").body = SUSPEND.into();
    put.needs_bucket(bucket, Access::Admin);
    put.may_also(move |it| creates_record(it, bucket));
    put.may_also(move |transition| {
        transition.changes_exactly([record(bucket)])
            && versioning(&transition.after, bucket).is_some()
    });
    put.answers(move |state| versioning(state, bucket).map(|_| Expected::status(200)))
}

fn get_versioning(bucket: &'static str) -> Operation {
    let mut get = Operation::within(bucket, Method::GET, bucket);
    get.request.parameter("versioning", "");
    get.answers(move |it| Some(Expected::status(200).with_all("Status", versioning(it, bucket))))
}

/// Returns the bucket's versioning status, or `None` if it was never set.
fn versioning<'a>(state: &'a State, bucket: &str) -> Option<&'a String> {
    state.file(&record(bucket))?.attributes.metadata.get("versioning")
}

/// Generates a request that reads or tries to change a setting that always has its default. The
/// setting belongs to the bucket, or sometimes to an object in it. No file may change.
fn setting(rng: &mut Rng, bucket: &'static str) -> Operation {
    let object = rng.chance(0.2).then(|| Object::random_in(rng, bucket));
    let (path, settings) = match &object {
        Some(object) => (object.name.as_str(), &OBJECT_SETTINGS[..]),
        None => (bucket, &BUCKET_SETTINGS[..]),
    };
    let (method, subresource, body, outcome) = rng.pick(settings).clone();

    let mut operation = Operation::within(bucket, method, path);
    operation.request.parameter(subresource, "").body = body.into();
    if let Some(object) = &object {
        operation.needs_object(object);
    }
    operation.refuses(move |_| outcome.err());
    operation.answers(move |_| outcome.ok().map(Expected::status))
}
