//! The simulation's model of the S3 requests that browsers make: anonymous reads, form uploads and
//! CORS preflights. Each function returns an `Operation`: a request, together with the responses
//! that are correct for it.
//!
//! These methods of `Operation` specify the correct responses:
//!
//! - `refuses` and `refuses_if` give the error that a state of the store requires.
//! - `may_refuse_if` gives an error that a state permits, but does not require.
//! - `answers` gives the reply to a read in a state.
//! - `makes` recognizes the change that a write must cause, and gives the reply to the write.
//!
//! `now` is always the latest state of the store.

use std::time::Duration;

use http::Method;
use jangada_files::Attributes;
use tokio::time::Instant;

use super::checksum::plain_etag;
use super::object::{Object, etag, has_attributes, random_bucket};
use super::operation::{ACCESS_DENIED, NO_SUCH_KEY, Operation};
use super::reply::Expected;
use super::request::Sender;
use crate::history::State;
use crate::random::Rng;
use crate::users::names;

/// Generates an unsigned `GetObject`, which must not reveal whether a private object exists.
pub(super) fn get(rng: &mut Rng, now: &State) -> Operation {
    let object = Object::random_from(rng, now);
    let mut get = Operation::anonymous(Method::GET, &object.name);
    let name = object.name.clone();
    get.refuses(move |state| {
        if object.is_public(state) {
            state.file(&object.name).is_none().then_some(NO_SUCH_KEY)
        } else {
            Some(ACCESS_DENIED)
        }
    });
    get.answers(move |state| {
        let file = state.file(&name)?;
        Some(Expected::status(200).with("etag", etag(file)).with_body(file.content.clone()))
    })
}

/// Generates a `PostObject`, the upload of an HTML form. The file either has exactly the maximum
/// size that the form's policy allows, or is one byte too large.
pub(super) fn post(rng: &mut Rng) -> Operation {
    let object = Object::random(rng);
    let content = names::content(rng);
    let size = content.len();
    let most_bytes = size.saturating_sub(usize::from(rng.chance(0.1)));
    let mut post = Operation::within(object.bucket, Method::POST, object.bucket);
    post.request.sender = Sender::Form { key: object.key().to_owned(), most_bytes };
    post.request.body = content.clone();

    post.refuses_if((400, "EntityTooLarge"), move |_| size > most_bytes);
    // The store's limit for one file and the bucket's quota apply too.
    post.needs_size(move |_| Some(size as u64));

    let mut attributes = Attributes::default();
    attributes.etag = Some(plain_etag(&content));
    post.makes(move |transition| {
        let file = transition.writes(&object.name, &content)?;
        has_attributes(file, attributes.clone())
            .then(|| Expected::status(204).with("etag", etag(file)))
    })
}

/// Generates a CORS preflight. A server that cannot reach its leader within `TIMEOUT` uses its
/// local CORS rules, which may be stale.
pub(super) fn preflight(rng: &mut Rng, now: &State) -> Operation {
    const TIMEOUT: Duration = Duration::from_secs(1);

    // Usually ask for an origin that the bucket's rules list.
    let bucket = random_bucket(rng);
    let origins =
        move |state: &State| state.settings(bucket).cors.into_iter().flat_map(|it| it.origins);
    let origin =
        origins(now).find(|_| rng.chance(0.8)).unwrap_or("https://other.example.org".to_owned());
    let mut preflight = Operation::anonymous(Method::OPTIONS, bucket);
    let method = *rng.pick(&["GET", "GET", "PUT"]);
    preflight.request.header("origin", &origin).header("access-control-request-method", method);

    // The simulated users' CORS rules allow only `GET`.
    let allowed = Expected::status(200).with("access-control-allow-origin", &origin);
    let is_allowed = method == "GET" && origins(now).any(|it| it == origin);

    // Even an allowed request may be refused: if it took so long that the server may have used
    // stale rules, or if the origin was removed from the rules meanwhile.
    let began = Instant::now();
    preflight.may_refuse_if((403, "AccessForbidden"), move |state| {
        !is_allowed || began.elapsed() >= TIMEOUT || origins(state).all(|it| it != origin)
    });
    preflight.answers(move |_| is_allowed.then(|| allowed.clone()))
}
