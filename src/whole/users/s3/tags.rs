//! The simulation's model of the S3 operations on the tags and the ACL of an object. Each operation
//! is a random request, together with the responses that are correct for it.

use http::Method;
use jangada_files::{Attributes, Tags};

use super::object::{Object, etag};
use super::operation::{NOT_IMPLEMENTED, Operation};
use super::reply::Expected;
use crate::history::State;
use crate::random::Rng;

/// Draws an operation on the tags or the ACL of an object. `now` is the latest state of the store.
pub(super) fn any(rng: &mut Rng, now: &State) -> Operation {
    let object = Object::random_from(rng, now);
    match rng.below(10) {
        0..2 => get(object),
        2..5 => set_acl(now, object, rng.chance(0.7)),
        5 => {
            let mut delete = Operation::on(Method::DELETE, &object);
            delete.request.parameter("tagging", "");
            with_attribute_change(delete, now, object, 204, |it| set_tags(it, &Tags::new()))
        }
        _ => {
            let mut put = Operation::on(Method::PUT, &object);
            let (tags, tag_xml) = random_tag(rng);
            let document = format!("<Tagging><TagSet>{tag_xml}</TagSet></Tagging>");
            put.request.parameter("tagging", "").body = document.into();
            with_attribute_change(put, now, object, 200, move |it| set_tags(it, &tags))
        }
    }
}

/// Draws one tag, and returns it with its XML.
pub(super) fn random_tag(rng: &mut Rng) -> (Tags, String) {
    let value = *rng.pick(&["draft", "draft", "draft", "a+b=c d"]);
    let xml = format!("<Tag><Key>kind</Key><Value>{value}</Value></Tag>");
    (Tags::from([("kind".to_owned(), value.to_owned())]), xml)
}

fn set_tags(attributes: &mut Attributes, tags: &Tags) {
    attributes.set_tags(tags).expect("invariant: the users draw valid tags");
}

fn get(object: Object) -> Operation {
    let mut get = Operation::on(Method::GET, &object);
    get.request.parameter("tagging", "");
    get.needs_object(&object);
    get.answers(move |state| {
        let tags = state.file(&object.name)?.attributes.tags();
        let expected = Expected::status(200).with_all("TagSet/Tag/Key", tags.keys());
        Some(expected.with_all("TagSet/Tag/Value", tags.values()))
    })
}

fn set_acl(now: &State, object: Object, is_public: bool) -> Operation {
    let mut put = Operation::on(Method::PUT, &object);
    let bucket = object.bucket;
    let acl = if is_public { "public-read" } else { "private" };
    put.request.parameter("acl", "").header("x-amz-acl", acl);
    put.may_refuse_if((400, "AccessControlListNotSupported"), move |state| {
        is_public && !state.settings(bucket).public_acls
    });
    with_attribute_change(put, now, object, 200, move |it| it.set_public_acl(is_public))
}

/// Adds the expected effect to an operation that applies `change` to an object's attributes. The
/// modification time and the ETag must stay the same. `status` is the status of a successful reply.
///
/// At a feature level without tags and ACLs, a request for the default values (no tags, or a
/// private ACL) succeeds without a change, and any other request is refused.
fn with_attribute_change(
    mut operation: Operation,
    now: &State,
    object: Object,
    status: u16,
    change: impl Fn(&mut Attributes) + 'static,
) -> Operation {
    let supports_tags_and_acls = now.has_settings();
    let mut wanted = Attributes::default();
    change(&mut wanted);
    let is_default = wanted == Attributes::default();

    operation.needs_object(&object);
    operation.refuses_if(NOT_IMPLEMENTED, move |state| !is_default && !state.has_settings());
    operation = operation.makes(move |transition| {
        let old = transition.before.file(&object.name)?;
        let new = transition.after.file(&object.name)?;

        // Expect the new attributes to contain the old ETag. A file without a stored ETag derives
        // one from its revision, and this change increases the revision. So the server can keep the
        // ETag the same only by storing it.
        let mut attributes = old.attributes.clone();
        attributes.etag = Some(etag(old).trim_matches('"').to_owned());
        change(&mut attributes);

        let is_requested_change = transition.changes_exactly([&object.name])
            && (new.uuid, &new.content, &new.attributes) == (old.uuid, &old.content, &attributes);
        is_requested_change.then(|| Expected::status(status))
    });
    // At a lower feature level, the request never reaches the log, so the store has no outcome to
    // remember for a retry.
    operation.is_remembered = supports_tags_and_acls;

    let succeeds_without_change = is_default && !supports_tags_and_acls;
    operation.answers(move |_| succeeds_without_change.then(|| Expected::status(status)))
}
