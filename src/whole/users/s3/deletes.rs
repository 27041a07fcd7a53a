//! The simulation's model of `DeleteObject` and `DeleteObjects`: the requests, and the responses
//! that are correct for them.
//!
//! A bucket's *record* is the empty file `BUCKET/`. A deletion creates the record if it is missing,
//! so that the bucket does not disappear with its last object.

use std::collections::BTreeMap;
use std::rc::Rc;

use http::Method;

use super::User;
use super::buckets::creates_record;
use super::conditions::{Conditions, PRECONDITION_FAILED, Version, random_etag};
use super::object::{Object, has_bucket, random_bucket, record};
use super::operation::{NO_SUCH_KEY, Operation};
use super::reply::{Expected, Refusal};
use crate::history::{File, State};
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// The deletion of one object.
#[derive(Clone)]
struct Deletion {
    object: Object,
    conditions: Conditions,
    /// The size that the object must have, as a further precondition.
    size: Option<u64>,
}

impl Deletion {
    /// Creates a deletion that sometimes also has a size precondition. That size is either the
    /// object's size in `now`, the latest state, or one byte more.
    fn random(rng: &mut Rng, now: &State, object: Object, conditions: Conditions) -> Self {
        let size = now.file(&object.name).map_or(0, File::size) + rng.below(2);
        Self { object, conditions, size: rng.chance(0.1).then_some(size) }
    }

    /// Returns the error for this deletion in `state`, if any. Deleting a missing object succeeds,
    /// unless the request has `If-Match`.
    fn refusal(&self, state: &State) -> Option<Refusal> {
        match (state.file(&self.object.name), &self.conditions.is) {
            (None, Some(Version::Any | Version::Etag(_))) => Some(NO_SUCH_KEY),
            (None, _) => None,
            (Some(file), _) if self.size.is_some_and(|it| it != file.size()) => {
                Some(PRECONDITION_FAILED)
            }
            (file, _) => self.conditions.refusal(file),
        }
    }

    fn has_effect(&self, state: &State) -> bool {
        state.file(&self.object.name).is_some() && self.refusal(state).is_none()
    }

    fn to_xml(&self) -> String {
        let key = self.object.key().replace('&', "&amp;").replace('<', "&lt;");
        let size = self.size.map(|size| format!("<Size>{size}</Size>")).unwrap_or_default();
        let etag = match &self.conditions.is {
            Some(Version::Etag(etag)) => format!("<ETag>{etag}</ETag>"),
            _ => String::new(),
        };
        format!("<Object><Key>{key}</Key>{etag}{size}</Object>")
    }
}

impl User<'_> {
    /// Deletes one or several objects, and checks that their bucket has a record, which keeps it in
    /// existence. A bucket that was created through another API has no record at first.
    pub(super) async fn delete(&mut self) -> Check {
        let history = &self.cluster.history;
        let bucket = random_bucket(self.rng);
        let now = history.latest();
        let generate = if self.rng.chance(0.7) { delete_object } else { delete_objects };
        let operation = generate(self.rng, &now, bucket);
        let has_succeeded = self.call(operation).await?.is_some();
        // If the run has filled a disk, there may have been no space for the record.
        if !has_succeeded || self.cluster.has_happened("fill-disk") {
            return Ok(());
        }

        // The bucket must have a record by now, unless the store had no room for another file, or
        // the bucket only appeared during the call.
        let has_room = |state: &Rc<State>| state.usage.files < state.usage.capacity.files;
        let states_during_call = history.states_since(now.index);
        let bucket_appeared = states_during_call
            .windows(2)
            .any(|pair| !has_bucket(&pair[0], bucket) && has_bucket(&pair[1], bucket));
        // Accept a record at any time in the past. A server that is behind may still see a record
        // that somebody has deleted since, and then creates none.
        let had_record =
            history.states_since(0).iter().any(|it| it.file(&record(bucket)).is_some());
        ensure!(
            had_record || bucket_appeared || !states_during_call.iter().all(has_room),
            "bucket_outlasts_its_objects",
            "S3 has deleted from `{bucket}`, which has no record, and so ends with its last object"
        );
        Ok(())
    }
}

/// Generates a `DeleteObject`. `now` is the latest state of the store.
fn delete_object(rng: &mut Rng, now: &State, bucket: &'static str) -> Operation {
    let object = Object::random_in(rng, bucket);
    let mut delete = Operation::on(Method::DELETE, &object);
    let conditions = Conditions::random(rng, now.file(&object.name), "", &mut delete.request);
    let deletion = Deletion::random(rng, now, object, conditions);
    if let Some(size) = deletion.size {
        delete.request.header("x-amz-if-match-size", size);
    }
    let deletions = vec![deletion.clone()];
    delete.refuses(move |state| deletion.refusal(state));
    with_deletions(delete, deletions, |_, _| Expected::status(204))
}

/// Generates a `DeleteObjects` for up to five objects. `now` is the latest state of the store.
fn delete_objects(rng: &mut Rng, now: &State, bucket: &'static str) -> Operation {
    let is_quiet = rng.chance(0.3);
    let mut by_name = BTreeMap::new();
    for _ in 0..rng.range(1..6) {
        let object = Object::random_in(rng, bucket);
        let is = rng.chance(0.3).then(|| Version::Etag(random_etag(rng, now.file(&object.name))));
        let conditions = Conditions { is, is_not: None };
        by_name.insert(object.name.clone(), Deletion::random(rng, now, object, conditions));
    }

    let objects: String = by_name.values().map(Deletion::to_xml).collect();
    let document = format!("<Delete><Quiet>{is_quiet}</Quiet>{objects}</Delete>");
    let mut delete = Operation::within(bucket, Method::POST, bucket);
    delete.request.parameter("delete", "").content(rng, document.into(), None);

    // The reply lists the outcome for each key. In quiet mode, it lists only the errors.
    with_deletions(delete, by_name.into_values().collect(), move |deletions, state| {
        let outcomes = || deletions.iter().map(|it| (it.object.key(), it.refusal(state)));
        let deleted = outcomes().filter(|(_, refusal)| refusal.is_none() && !is_quiet);
        let failed = || outcomes().filter_map(|(key, refusal)| Some((key, refusal?.1)));
        Expected::status(200)
            .with_all("Deleted/Key", deleted.map(|(key, _)| key))
            .with_all("Error/Key", failed().map(|(key, _)| key))
            .with_all("Error/Code", failed().map(|(_, code)| code))
    })
}

/// Adds the expected effect to `operation`: a single log entry makes all `deletions` that have an
/// effect. If none has, the store does not change. `reply` computes the expected response from the
/// state before the deletions.
fn with_deletions(
    mut operation: Operation,
    deletions: Vec<Deletion>,
    reply: impl Fn(&[Deletion], &State) -> Expected + Copy + 'static,
) -> Operation {
    let bucket = deletions[0].object.bucket;
    let all = deletions.clone();
    // Each attempt may also create the bucket's record, in a log entry of its own.
    operation.may_also(move |it| creates_record(it, bucket));
    let reply_without_effect = move |state: &State| {
        (!all.iter().any(|it| it.has_effect(state))).then(|| reply(&all, state))
    };
    // `answers` covers the states in which there is nothing to delete. `makes` recognizes the
    // transition, from one state to the next, that makes the deletions.
    operation.answers(reply_without_effect).makes(move |transition| {
        let effective = deletions.iter().filter(|deletion| deletion.has_effect(&transition.before));
        let is_requested_change = !transition.names.is_empty()
            && transition.changes_exactly(effective.map(|deletion| &deletion.object.name))
            && transition.names.iter().all(|name| transition.after.file(name).is_none());
        is_requested_change.then(|| reply(&deletions, &transition.before))
    })
}
